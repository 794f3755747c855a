//! The main loop of a worker. It passes messages, reports of attempts and the time to [`Leases`],
//! and carries out the actions that come back.

use std::{
    collections::BTreeMap,
    future::Future,
    pin::{Pin, pin},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use parking_lot::Mutex;
use quorus_lease::{Action, Leases, Moment, StopReason};
use quorus_proto::v1::{
    RegisterWorker, SetCapacity, Task, TaskCancelled, TaskOutcome, TaskReleased, WorkRequest, WorkerRegistered, task_outcome, work_request,
    work_response::Message,
};
use quorus_secrets::Resolved;
use tokio::{
    sync::{
        mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel},
        watch,
    },
    time::{Instant, MissedTickBehavior},
};
use tokio_util::task::TaskTracker;
use tonic::Code;
use tracing::{debug, info, warn};

use super::{
    CancelReason, Cancellation, TaskContext, WorkerError, WorkerState,
    attempt::{self, Shared},
    context::{Checkpoints, Report, Reported, Signal},
    link::{Link, LinkEvent, without_yield},
};
use crate::{ApiError, Error, error::NOT_TRUSTED};

/// Time that attempts have to stop when the worker stops, unless their tasks ask for more.
const STOP_GRACE: Duration = Duration::from_secs(5);
/// Further time for nodes to acknowledge the last outcomes.
const FLUSH_GRACE: Duration = Duration::from_secs(3);
/// Time for the node to see the end of the stream.
const CLOSE_GRACE: Duration = Duration::from_secs(1);
/// How often the loop runs at least, so that it can tell a pause from a quiet time.
const AWAKE_EVERY: Duration = Duration::from_secs(1);
/// A shorter time without running never counts as a pause.
const PAUSE_MIN: Duration = Duration::from_secs(2);

/// The worker's description of itself, which it sends when it registers.
#[derive(Debug)]
pub(super) struct Identity {
    pub(super) name: String,
    pub(super) incarnation: String,
    pub(super) queues: Vec<String>,
    pub(super) concurrency: u32,
    pub(super) labels: BTreeMap<String, String>,
    /// No earlier session of this incarnation had a higher number.
    pub(super) last_session: u64,
    /// It stays locked while the incarnation is in use.
    pub(super) state: Option<WorkerState>,
}

struct Running {
    /// Time that the attempt has to stop when the worker stops.
    stop_grace: Duration,
    signal: Signal,
    checkpoints: watch::Sender<Checkpoints>,
}

/// Stage of the worker's shutdown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Working,
    /// The worker takes no new tasks. Running attempts may finish until this time.
    Draining(Instant),
    /// The attempts were told to stop. Outcomes that are not acknowledged by this time are given
    /// up.
    Stopping(Instant),
}

pub(super) struct Driver {
    shared: Arc<Shared>,
    identity: Identity,
    shutdown_grace: Duration,
    session: u64,
    /// True once a node has accepted this worker. Its configuration is valid then, so a later
    /// refusal is not final.
    accepted: bool,
    /// True if the current loss of the connection was logged, so that each loss is logged only once
    /// as a warning.
    outage_told: bool,
    /// True if it was also logged that a node or a proxy refuses the worker, or has a certificate that the worker does not trust.
    refusal_told: bool,
    /// How many nodes in a row did not answer heartbeats. If a shard has no leader, none does, and the worker changes
    /// the node every few seconds. This is logged only once.
    silent_nodes: u32,
    /// How many nodes in a row had a certificate that this worker does not trust.
    distrusted: u32,
    leases: Leases,
    running: BTreeMap<Bytes, Running>,
    /// Tells attempts when their leases end. Only a worker with a state has attempts that outlive it, and need that.
    lease_ends: BTreeMap<Bytes, watch::Sender<Option<Instant>>>,
    /// Number of attempts that have not reported their end. It includes attempts whose lease has
    /// ended.
    live: usize,
    tracker: TaskTracker,
    reports: UnboundedSender<Report>,
    /// Attempts begin with it. Only those whose tasks name secrets get values of their own.
    no_secrets: Arc<Resolved>,
    began: Instant,
    /// When [`Self::leave_if_paused`] ran last.
    awake_at: Instant,
    /// After a longer pause, the stream is given up. The first deadline of a lease assumes that its task arrived within this time.
    pause_max: Duration,
    phase: Phase,
}

impl Driver {
    pub(super) fn new(shared: Arc<Shared>, identity: Identity, shutdown_grace: Duration) -> (Self, UnboundedReceiver<Report>) {
        // The channel has no limit but stays short: each attempt has at most one unfinished
        // checkpoint, and reports its end once.
        let (reports, receiver) = unbounded_channel();
        let leases = if shared.encryption.is_some() { Leases::without_last_lines() } else { Leases::default() };
        let driver = Self {
            session: identity.last_session,
            shared,
            identity,
            shutdown_grace,
            accepted: false,
            outage_told: false,
            refusal_told: false,
            silent_nodes: 0,
            distrusted: 0,
            leases,
            running: BTreeMap::new(),
            lease_ends: BTreeMap::new(),
            live: 0,
            tracker: TaskTracker::new(),
            reports,
            no_secrets: Arc::default(),
            began: Instant::now(),
            awake_at: Instant::now(),
            pause_max: Duration::MAX,
            phase: Phase::Working,
        };
        (driver, receiver)
    }

    /// Works until `shutdown` completes, and then shuts down in order.
    pub(super) async fn run(
        mut self,
        mut link: Link,
        mut reports: UnboundedReceiver<Report>,
        shutdown: Pin<Box<dyn Future<Output = ()> + Send>>,
    ) -> Result<(), WorkerError> {
        let mut shutdown = pin!(shutdown);
        // One timer for all ticks. It rarely changes, while a new one for each message would have to be registered.
        let mut timer = pin!(tokio::time::sleep(Duration::ZERO));
        let mut awake = tokio::time::interval(AWAKE_EVERY);
        awake.set_missed_tick_behavior(MissedTickBehavior::Delay);
        while !self.finished() {
            let tick = self.leases.next_tick().map(|tick| self.began + tick);
            if let Some(tick) = tick.filter(|tick| *tick != timer.deadline()) {
                timer.as_mut().reset(tick);
            }
            let phase_end = match self.phase {
                Phase::Working => None,
                Phase::Draining(until) | Phase::Stopping(until) => Some(until),
            };
            tokio::select! {
                // Check the time first. Otherwise a flood of messages could delay the stop of an
                // attempt whose lease ends.
                biased;
                () = &mut timer, if tick.is_some() => {
                    let actions = self.leases.tick(self.now());
                    self.carry_out(&mut link, actions);
                    self.tell_lease_ends();
                }
                _ = awake.tick() => {
                    self.leave_if_paused(&mut link);
                }
                () = until(phase_end) => self.next_phase(),
                Some(report) = std::future::poll_fn(|cx| without_yield(&mut reports, cx)) => self.on_report(&mut link, report),
                event = link.next() => self.on_link(&mut link, event)?,
                () = &mut shutdown, if self.phase == Phase::Working => self.begin_shutdown(&link),
            }
        }
        let _ = tokio::time::timeout(CLOSE_GRACE, link.close()).await;
        self.tracker.close();
        let _ = tokio::time::timeout(STOP_GRACE, self.tracker.wait()).await;
        info!(worker = self.identity.name, "worker stopped");
        Ok(())
    }

    fn now(&self) -> Moment {
        self.began.elapsed()
    }

    fn finished(&self) -> bool {
        match self.phase {
            Phase::Working => false,
            Phase::Draining(_) => self.leases.is_empty() && self.live == 0,
            Phase::Stopping(until) => (self.leases.is_empty() && self.live == 0) || until <= Instant::now(),
        }
    }

    /// Gives up the stream after a pause of the process, and returns true then. Tasks may have waited in it beyond their
    /// leases. The next stream brings those again that are still valid.
    fn leave_if_paused(&mut self, link: &mut Link) -> bool {
        let now = Instant::now();
        let pause = now.duration_since(std::mem::replace(&mut self.awake_at, now));
        if pause <= self.pause_max {
            return false;
        }
        warn!(seconds = pause.as_secs(), "the worker was paused or its runtime was blocked, connecting again");
        self.leases.disconnected();
        link.leave();
        true
    }

    fn on_link(&mut self, link: &mut Link, event: LinkEvent) -> Result<(), WorkerError> {
        match event {
            LinkEvent::Due => {
                self.session += 1;
                debug!(node = link.address(), session = self.session, "registering");
                link.open(self.register());
            }
            LinkEvent::Opened(registered) => self.on_registered(link, &registered),
            LinkEvent::Message(message) => {
                if !self.leave_if_paused(link) {
                    self.on_message(link, *message);
                }
            }
            LinkEvent::Closed(error) => self.on_closed(link, &error)?,
            LinkEvent::Nearer => {
                info!(left = link.address(), "a node of the worker's region serves, connecting to it");
                self.leases.disconnected();
                link.approach();
            }
            LinkEvent::Followed => {
                info!(node = link.address(), "the tasks come from another node, connecting to it");
                self.leases.disconnected();
            }
            LinkEvent::MovedOn => self.leases.disconnected(),
        }
        Ok(())
    }

    fn register(&self) -> RegisterWorker {
        RegisterWorker {
            name: self.identity.name.clone(),
            incarnation: self.identity.incarnation.clone(),
            session: self.session,
            queues: self.identity.queues.clone(),
            // A worker that is stopping can say 0 only after `registered`. Until then, a lease that it holds takes this slot.
            capacity: if self.phase == Phase::Working { self.identity.concurrency } else { 1 },
            labels: self.identity.labels.clone(),
            held: self.leases.inventory(),
            task_types: self.shared.registry.task_types(),
            // 0 means that tasks come as a whole. This worker accepts larger messages than the
            // largest task.
            max_message_bytes: 0,
            batches: false,
            follows_leaders: true,
            watches_node: true,
            reads_journals: true,
        }
    }

    fn on_registered(&mut self, link: &mut Link, registered: &WorkerRegistered) {
        if self.leases.is_empty() {
            // Nothing waits for a leader's answer.
            self.silent_nodes = 0;
        }
        if self.silent_nodes > 0 {
            debug!(node = registered.node, "worker registered again");
        } else {
            info!(worker = self.identity.name, node = registered.node, queues = ?self.identity.queues, "worker registered");
        }
        (self.accepted, self.outage_told, self.refusal_told) = (true, false, false);
        if self.phase != Phase::Working {
            link.send(capacity(0));
        }
        let millis = Duration::from_millis;
        self.pause_max = PAUSE_MIN.max(millis(registered.lease_ms) / 4);
        let actions = self.leases.registered(self.now(), millis(registered.lease_ms), millis(registered.heartbeat_interval_ms));
        self.carry_out(link, actions);
    }

    fn on_message(&mut self, link: &mut Link, message: Message) {
        if matches!(message, Message::Task(_) | Message::HeartbeatAck(_) | Message::OutcomeAck(_)) {
            self.silent_nodes = 0;
        }
        let actions = match message {
            Message::Task(task) => self.leases.task(self.now(), task),
            Message::HeartbeatAck(ack) => self.leases.heartbeat_ack(self.now(), ack),
            Message::OutcomeAck(ack) => {
                if !ack.accepted {
                    warn!(reason = ack.reason, why = ack.message, "an outcome was refused: its lease was no longer valid");
                }
                self.leases.outcome_ack(&ack);
                Vec::new()
            }
            Message::Cancel(cancel) if self.identity.last_session > 0 && self.leases.deadline(&cancel.lease).is_none() => {
                self.cancel_of_earlier_process(cancel.lease)
            }
            Message::Cancel(cancel) => self.leases.cancel(self.now(), cancel),
            Message::CheckpointRefused(refused) => {
                // If the checkpoint came with a heartbeat, the function waits for the result and
                // gets the error.
                if refused.heartbeat_id == 0 {
                    warn!(reason = refused.reason, why = refused.message, "the checkpoint of a returned task was refused");
                }
                self.leases.checkpoint_refused(refused)
            }
            // Nodes send these only to workers that ask for them, and this worker does not.
            Message::TaskPart(_) | Message::Batch(_) | Message::Journal(_) => Vec::new(),
            Message::BetterNode(better) => {
                if self.phase == Phase::Working {
                    link.consider(&better.address);
                }
                Vec::new()
            }
            Message::Drain(_) => {
                info!(node = link.address(), "the node is about to stop or is cut off, connecting to another one");
                self.leases.disconnected();
                link.leave();
                Vec::new()
            }
            // A second `registered` on the same stream has no meaning. The link has noted the sign of life.
            Message::Registered(_) | Message::Alive(_) => Vec::new(),
        };
        self.carry_out(link, actions);
        self.tell_lease_ends();
    }

    /// A worker releases a task that it never got, which says that nothing was done. After a restart it can't know that.
    fn cancel_of_earlier_process(&mut self, lease: Bytes) -> Vec<Action> {
        // This only holds the lease, unless it is over. The attempt is not started.
        self.leases.task(self.now(), Task { lease: lease.clone(), ..Task::default() });
        let result = Some(task_outcome::Result::Cancelled(TaskCancelled { nothing_done: false }));
        self.leases.ended(TaskOutcome { lease, result, ..TaskOutcome::default() })
    }

    fn tell_lease_ends(&mut self) {
        let (leases, began) = (&self.leases, self.began);
        self.lease_ends.retain(|lease, told| {
            let end = leases.deadline(lease).map(|deadline| began + deadline);
            told.send_if_modified(|known| std::mem::replace(known, end) != end);
            end.is_some()
        });
    }

    fn on_closed(&mut self, link: &Link, error: &ApiError) -> Result<(), WorkerError> {
        self.leases.disconnected();
        let hopeless = matches!(error.code, Code::InvalidArgument | Code::PermissionDenied | Code::Unauthenticated | Code::Unimplemented);
        // A key that was revoked does not come back.
        let is_final = !self.accepted || error.code == Code::Unauthenticated;
        self.distrusted = if error.reason == NOT_TRUSTED { self.distrusted + 1 } else { 0 };
        let nodes = link.addresses();
        if !self.accepted && self.distrusted as usize >= nodes.len() {
            let (endpoints, tries, last) = (nodes.join(", "), self.distrusted, Box::new(error.clone()));
            return Err(WorkerError::Endpoint(Error::Unavailable { endpoints, tries, last }));
        }
        if hopeless && is_final && !error.from_transport {
            return Err(WorkerError::Refused(Box::new(error.clone())));
        }
        // These errors name a cause, so they are also logged if the loss of the connection was.
        let is_refusal = hopeless || self.distrusted > 0 || error.message.starts_with(crate::error::PROXY_ANSWERED);
        let is_told = if is_refusal { std::mem::replace(&mut self.refusal_told, true) } else { self.outage_told || self.silent_nodes > 0 };
        if is_told {
            debug!(%error, next = link.address(), "no connection");
        } else {
            warn!(%error, next = link.address(), held = self.leases.inventory().len(), "no connection, trying the next node");
            self.outage_told = true;
        }
        Ok(())
    }

    fn on_report(&mut self, link: &mut Link, report: Report) {
        let actions = match report {
            Report::Ended(outcome) => {
                self.live -= 1;
                self.running.remove(&outcome.lease);
                self.leases.ended(outcome)
            }
            Report::Checkpoint { lease, number, payload } => self.leases.checkpoint(self.now(), &lease, number, payload),
            Report::Log { lease, line } => self.leases.log(self.now(), &lease, line),
            Report::Usage { lease, usage } => self.leases.usage(self.now(), &lease, usage),
            Report::Progress { lease } => self.leases.progress(self.now(), &lease),
        };
        self.carry_out(link, actions);
    }

    fn carry_out(&mut self, link: &mut Link, actions: Vec<Action>) {
        for action in actions {
            match action {
                Action::Start(task) if self.phase == Phase::Working => self.start(link, *task),
                Action::Start(task) => {
                    let result = Some(task_outcome::Result::Released(TaskReleased { checkpoint: task.checkpoint }));
                    let actions = self.leases.ended(TaskOutcome { lease: task.lease, result, ..TaskOutcome::default() });
                    self.carry_out(link, actions);
                }
                Action::Send(request) => link.send(request),
                Action::Cancel { lease, reason, grace } => {
                    if let Some(running) = self.running.get(&lease) {
                        running.signal.cancel(Cancellation { reason: CancelReason::Requested(reason), grace });
                    }
                }
                Action::Stop { lease, grace, why } => self.stop(&lease, grace, why),
                Action::Committed { lease, number } => {
                    if let Some(running) = self.running.get(&lease) {
                        running.checkpoints.send_modify(|known| known.committed = number.max(known.committed));
                    }
                }
                Action::Refused { lease, number, why } => {
                    if let Some(running) = self.running.get(&lease) {
                        running.checkpoints.send_modify(|known| known.refused = Some((number, why)));
                    }
                }
                Action::Postponed { bytes, .. } => {
                    warn!(
                        node = link.address(),
                        "a checkpoint or an outcome of {bytes} bytes was lost with two streams, so a proxy may refuse it. It is tried \
                         again between other tasks. Raise the limit of the proxy; in nginx, set `client_max_body_size 0`"
                    );
                }
                Action::LeaveNode => {
                    self.silent_nodes += 1;
                    if self.silent_nodes == 1 {
                        warn!(
                            node = link.address(),
                            "heartbeats are not answered: the node hangs, or a shard has no leader. Trying the other nodes"
                        );
                    } else {
                        debug!(node = link.address(), "heartbeats are not answered here either");
                    }
                    link.move_on();
                }
            }
        }
    }

    fn start(&mut self, link: &Link, task: Task) {
        let (signal, checkpoints) = (Signal::new(), watch::Sender::new(Checkpoints::default()));
        let lease_end = self.identity.state.is_some().then(|| {
            let (sender, receiver) = watch::channel(self.leases.deadline(&task.lease).map(|deadline| self.began + deadline));
            self.lease_ends.insert(task.lease.clone(), sender);
            receiver
        });
        let context = TaskContext {
            lease_end,
            cluster: link.cluster(),
            signal: signal.clone(),
            reports: self.reports.clone(),
            checkpoints: checkpoints.subscribe(),
            reported: Arc::new(Reported { checkpoint: Mutex::new(task.checkpoint.clone()), ..Reported::default() }),
            secrets: self.no_secrets.clone(),
            encryption: self.shared.encryption.clone(),
            task: Arc::new(task),
        };
        let stop_grace = Duration::from_millis(context.task.cancel_grace_ms).max(STOP_GRACE);
        self.running.insert(context.task.lease.clone(), Running { stop_grace, signal, checkpoints });
        self.live += 1;
        self.tracker.spawn(attempt::execute(self.shared.clone(), context));
    }

    /// Removes the attempt and tells it to stop. The removal also ends all waits for a checkpoint
    /// of this attempt.
    fn stop(&mut self, lease: &Bytes, grace: Duration, why: StopReason) {
        let Some(running) = self.running.remove(lease) else { return };
        match why {
            StopReason::Lost => info!("a lease was lost, stopping its attempt"),
            StopReason::Deadline => warn!("no node renewed a lease in time, stopping its attempt"),
        }
        running.signal.cancel(Cancellation { reason: CancelReason::LeaseLost, grace });
    }

    fn begin_shutdown(&mut self, link: &Link) {
        info!(worker = self.identity.name, running = self.running.len(), "worker is stopping and takes no more tasks");
        self.phase = Phase::Draining(Instant::now() + self.shutdown_grace);
        link.send(capacity(0));
    }

    fn next_phase(&mut self) {
        if matches!(self.phase, Phase::Draining(_)) {
            let longest = self.running.values().map(|running| running.stop_grace).max().unwrap_or(STOP_GRACE);
            self.phase = Phase::Stopping(Instant::now() + longest + FLUSH_GRACE);
            for running in self.running.values() {
                running.signal.cancel(Cancellation { reason: CancelReason::Shutdown, grace: running.stop_grace });
            }
        }
    }
}

fn capacity(capacity: u32) -> WorkRequest {
    WorkRequest { message: Some(work_request::Message::Capacity(SetCapacity { capacity })) }
}

async fn until(at: Option<Instant>) {
    match at {
        Some(at) => tokio::time::sleep_until(at).await,
        None => std::future::pending().await,
    }
}
