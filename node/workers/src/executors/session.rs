//! The built-in worker's session at its own node's gateway. It starts, stops and reports attempts
//! as [`Leases`] decides, which has the rules for all workers.
//!
//! The session is in the node's own process, so it never breaks. If no leader answers, there is no other node to go to,
//! and the worker asks again here. The worker has no session while its node is drained.
//!
//! Invariant: the worker takes tasks whenever its node has no [`Obstacle`].

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use quorus_lease::{Action, Leases, Moment, StopReason};
use quorus_node_base::tasks::Restartable;
use quorus_proto::v1::{self, work_request::Message, work_response};
use quorus_tasks::Tasks;
use tokio::{
    sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel},
    time::Instant,
};
use tokio_util::sync::CancellationToken;

use super::{
    QUEUE, Services,
    attempt::{self, Attempt, AttemptHandle, Report, Stop},
};
use crate::gateway::{Gateway, Obstacle};

/// How long attempts may continue when the node is drained or about to stop. After that, they are given back.
const DRAIN_GRACE: Duration = Duration::from_secs(2);
/// Number of heartbeats during one lease. Enough that a few may stay without an answer, for example
/// while the leader has no quorum.
const BEATS_PER_LEASE: u32 = 6;

/// The dependencies of the built-in worker.
pub struct Arguments {
    /// This node's gateway.
    pub gateway: Gateway,
    /// HTTP client, secrets and signals for attempts.
    pub services: Arc<Services>,
    /// Id of this node.
    pub node_id: u64,
    /// The labels of this node, which steps can select.
    pub labels: BTreeMap<String, String>,
    /// Makes a random id for each start of the worker. Under its old id, leaders would send it tasks again that it has begun.
    pub incarnation: Box<dyn Fn() -> String + Send + Sync>,
    /// How many attempts may run at a time.
    pub concurrency: u32,
    /// How long a lease lives without renewal.
    pub lease: Duration,
    /// Ends the built-in worker and its attempts at once.
    pub stop: CancellationToken,
}

/// Starts the built-in worker. Only `stop` ends it.
pub fn start(arguments: Arguments, tasks: &Tasks) {
    tasks.restartable(Restartable::BuiltinWorker, &arguments.stop.clone(), arguments, |arguments| Box::pin(run(arguments)));
}

/// Dropping the future stops the attempts, because their handles are dropped with it.
async fn run(arguments: &Arguments) {
    let Arguments { gateway, services, node_id, labels, incarnation, concurrency, lease, .. } = arguments;
    let mut register = v1::RegisterWorker {
        name: format!("node-{node_id}/builtin"),
        incarnation: incarnation(),
        queues: vec![QUEUE.to_owned()],
        capacity: *concurrency,
        // Reserved labels would change which tasks leaders send.
        labels: labels.clone().into_iter().filter(|(name, _)| !name.starts_with("quorus.")).collect(),
        ..Default::default()
    };
    let (mut worker, mut reports) = BuiltinWorker::new(services.clone(), *lease, *concurrency);
    let mut obstacles = gateway.obstacles();
    while obstacles.wait_for(BTreeSet::is_empty).await.is_ok() {
        worker.follow(&BTreeSet::new());
        register.session += 1;
        let (sender, mut responses) = unbounded_channel();
        let session = OpenSession { gateway, number: gateway.open(register.clone(), sender) };
        while !worker.is_done() {
            let tick = worker.next_tick();
            tokio::select! {
                biased;
                Ok(()) = obstacles.changed() => worker.follow(&obstacles.borrow_and_update()),
                () = tokio::time::sleep_until(tick.unwrap_or_else(Instant::now)), if tick.is_some() => worker.tick(),
                Some(report) = reports.recv() => worker.report(report),
                response = responses.recv() => match response {
                    Some(Ok(v1::WorkResponse { message: Some(message) })) => worker.receive(message),
                    Some(_) => {}
                    None => return,
                },
            }
            for message in worker.take_outbox() {
                gateway.received(session.number, message);
            }
        }
    }
}

/// Closes a session when it is dropped.
struct OpenSession<'a> {
    gateway: &'a Gateway,
    number: u64,
}

impl Drop for OpenSession<'_> {
    fn drop(&mut self) {
        self.gateway.close(self.number);
    }
}

/// The leases and attempts of the built-in worker. Collects the messages to the gateway.
struct BuiltinWorker {
    services: Arc<Services>,
    began: Instant,
    leases: Leases,
    /// The attempts that have not ended, by lease.
    running: BTreeMap<Bytes, AttemptHandle>,
    reports: UnboundedSender<Report>,
    outbox: Vec<Message>,
    concurrency: u32,
    /// The slots that the worker offers now.
    capacity: u32,
    draining: bool,
}

impl BuiltinWorker {
    fn new(services: Arc<Services>, lease: Duration, concurrency: u32) -> (Self, UnboundedReceiver<Report>) {
        // The channel needs no bound: an attempt sends one report at a time.
        let (reports, receiver) = unbounded_channel();
        let mut leases = Leases::default();
        // Ignore the returned actions: there are none, because the worker holds no lease yet.
        leases.registered(Moment::ZERO, lease, lease / BEATS_PER_LEASE);
        let running = BTreeMap::new();
        let worker = Self {
            services,
            began: Instant::now(),
            leases,
            running,
            reports,
            outbox: Vec::new(),
            concurrency,
            capacity: concurrency,
            draining: false,
        };
        (worker, receiver)
    }

    /// True once the worker is draining and has given back all leases.
    fn is_done(&self) -> bool {
        self.draining && self.leases.is_empty()
    }

    fn take_outbox(&mut self) -> Vec<Message> {
        std::mem::take(&mut self.outbox)
    }

    fn now(&self) -> Moment {
        self.began.elapsed()
    }

    /// When [`BuiltinWorker::tick`] must be called next. `None` if there is nothing to wait for.
    fn next_tick(&self) -> Option<Instant> {
        self.leases.next_tick().map(|tick| self.began + tick)
    }

    /// Sends heartbeats that are due, and stops attempts whose lease ends.
    fn tick(&mut self) {
        let actions = self.leases.tick(self.now());
        self.carry_out(actions);
    }

    fn receive(&mut self, message: work_response::Message) {
        use work_response::Message;
        let now = self.now();
        let actions = match message {
            Message::Task(task) => self.leases.task(now, task),
            Message::HeartbeatAck(ack) => self.leases.heartbeat_ack(now, ack),
            Message::OutcomeAck(ack) => {
                if !ack.accepted {
                    // The leader may have ended the attempt earlier, for example because of its
                    // timeout. So a refused outcome is no error.
                    tracing::debug!(reason = ack.reason, "the outcome of a built-in attempt was refused, because its lease has ended");
                }
                self.leases.outcome_ack(&ack);
                Vec::new()
            }
            Message::Cancel(cancel) => self.leases.cancel(now, cancel),
            // This worker can't go to another node. It follows the obstacles instead.
            Message::Drain(_) => Vec::new(),
            // The built-in worker needs no answer to its registration, and keeps within the size limits by
            // itself. So these messages need no action.
            Message::Registered(_)
            | Message::Alive(_)
            | Message::CheckpointRefused(_)
            | Message::TaskPart(_)
            | Message::Journal(_)
            | Message::Batch(_)
            | Message::BetterNode(_) => Vec::new(),
        };
        self.carry_out(actions);
    }

    fn report(&mut self, report: Report) {
        let now = self.now();
        let actions = match report {
            Report::Ended { lease, ending } => {
                self.running.remove(&lease);
                self.leases.ended(v1::TaskOutcome { lease, result: Some(ending), ..v1::TaskOutcome::default() })
            }
            Report::Checkpoint { lease, number, payload } => self.leases.checkpoint(now, &lease, number, payload),
            Report::Progress { lease } => self.leases.progress(now, &lease),
            Report::Line { lease, stream, text } => {
                let time_ms = chrono::Utc::now().timestamp_millis();
                self.leases.log(now, &lease, v1::LogLine { time_ms, stream: stream.to_owned(), text, ..v1::LogLine::default() })
            }
        };
        self.carry_out(actions);
    }

    fn carry_out(&mut self, actions: Vec<Action>) {
        for action in actions {
            match action {
                Action::Start(task) => self.start(*task),
                Action::Send(request) => self.outbox.extend(request.message),
                Action::Cancel { lease, grace, .. } => self.stop(&lease, Stop::Cancelled { until: Instant::now() + grace }),
                Action::Stop { lease, why, .. } => {
                    if why == StopReason::Deadline {
                        tracing::warn!("a built-in attempt is stopped, because its lease was not renewed in time");
                    }
                    self.stop(&lease, Stop::LeaseLost);
                    self.running.remove(&lease);
                }
                Action::Committed { lease, number } => {
                    if let Some(handle) = self.running.get(&lease) {
                        handle.committed.send_modify(|committed| *committed = number.max(*committed));
                    }
                }
                // The built-in worker ignores these actions: its checkpoints are never refused, and
                // it can't connect to another node.
                Action::Refused { .. } | Action::LeaveNode | Action::Postponed { .. } => {}
            }
        }
    }

    fn start(&mut self, task: v1::Task) {
        tracing::debug!(run = task.run_id, step = task.step, attempt = task.attempt, r#type = task.r#type, "built-in attempt begins");
        let lease = task.lease.clone();
        let (attempt, handle) = Attempt::new(task, self.reports.clone());
        if self.draining {
            handle.stop.send_replace(Some(Stop::Draining { until: Instant::now() }));
        }
        self.running.insert(lease, handle);
        quorus_tasks::short("builtin-attempt", attempt::run(self.services.clone(), attempt));
    }

    fn stop(&self, lease: &Bytes, stop: Stop) {
        if let Some(handle) = self.running.get(lease) {
            handle.stop.send_replace(Some(stop));
        }
    }

    /// Offers slots only while there is no obstacle. If the worker has to leave, attempts may end by themselves until the
    /// grace period is over, and are then given back.
    fn follow(&mut self, obstacles: &BTreeSet<Obstacle>) {
        let capacity = if obstacles.is_empty() { self.concurrency } else { 0 };
        if std::mem::replace(&mut self.capacity, capacity) != capacity {
            self.outbox.push(Message::Capacity(v1::SetCapacity { capacity }));
        }
        self.draining = obstacles.iter().any(|obstacle| *obstacle != Obstacle::DiskHangs);
        if !self.draining {
            return;
        }
        let until = Instant::now() + DRAIN_GRACE;
        for handle in self.running.values() {
            handle.stop.send_if_modified(|stop| {
                let first = stop.is_none();
                if first {
                    *stop = Some(Stop::Draining { until });
                }
                first
            });
        }
    }
}

#[cfg(test)]
mod tests;
