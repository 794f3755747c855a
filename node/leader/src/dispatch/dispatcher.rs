//! Matches waiting tasks with free workers, for all shards that this node leads.
//!
//! All state is in plain tables behind one lock, which is never held across an await or a decision. Run actors take
//! credits from the tables while they decide, links update them, and the ticker looks for overdue leases. Whatever must
//! happen to a run is sent to the run's actor as a [`Request`].
//!
//! Rules:
//! - Only a shard's leader renews leases, and only if a quorum acknowledged it lately.
//! - A task is delivered again only to the worker process that holds its lease.
//! - The decision that grants a lease spends a credit for each of the worker's slots that the task takes. The outcome
//!   of the attempt brings them back.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use parking_lot::Mutex;
use quorus_engine::Command;
use quorus_node_base::{
    clock::Clock,
    observe::{handles, names},
};
use quorus_node_state::limits::LimitRefs;
use quorus_proto::{
    peer::{self, link_response::Message},
    v1,
};
use tokio::time::Instant;

use super::{
    LeaseEntry, LeaseName, Overdue, PermitEnd, SubQueue, WaitingTask, may_serve,
    tables::{Tables, send},
};
use crate::mailboxes::{Ask, Credit, CreditOwner, LedShard, LedShards, Reply, Request, SessionKey};

/// Why an attempt is given up if a new process has replaced its worker.
pub(super) const STARTED_ANEW: &str = "a new process has replaced the worker";

/// Durations of leases, heartbeats and elections.
#[derive(Clone, Copy, Debug)]
pub struct Times {
    /// How long a lease lives without renewal. Longer than the outage that attempts must survive,
    /// see [`Times::new`].
    pub lease: Duration,
    /// How often workers send heartbeats.
    pub heartbeat: Duration,
    /// The longest time for which a replaced leader may still believe that it leads.
    pub election_max: Duration,
    /// The largest difference between the clocks of two machines.
    pub clock_offset_max: Duration,
}

impl Times {
    /// Computes the durations that let the attempts of healthy workers survive an `outage` in which
    /// no leader answers.
    ///
    /// At the start of the outage the last heartbeat may be one interval old, which is a sixth of
    /// the outage. After the outage, workers have another sixth to find the new leader.
    pub fn new(outage: Duration, election_max: Duration, clock_offset_max: Duration) -> Self {
        Self { lease: outage + outage / 3, heartbeat: outage / 6, election_max, clock_offset_max }
    }

    /// How long a lease can last that another leader has renewed until now.
    pub fn inherited(&self) -> Duration {
        self.lease.mul_f64(1.1) + self.election_max
    }

    /// How long a live worker may need to reach the leader through another node. It notices a silent
    /// node half an interval after its next heartbeat.
    pub fn reconnect(&self) -> Duration {
        2 * self.heartbeat
    }
}

/// The dispatcher of a node: matches waiting tasks with free workers. Cheap to clone.
#[derive(Clone, quorus_macros::SendSync)]
pub struct Dispatcher {
    pub(super) inner: Arc<Inner>,
}

pub(super) struct Inner {
    pub(super) times: Times,
    pub(super) clock: Arc<dyn Clock>,
    pub(super) shards: LedShards,
    pub(super) links_opened: AtomicU64,
    draining: AtomicBool,
    /// True while the node gives its leaderships away, to grant no lease that the next leader has
    /// to take over.
    held: AtomicBool,
    /// True once a limit has existed. While false, no task needs a permit.
    pub(super) limited: AtomicBool,
    pub(super) tables: Mutex<Tables>,
}

impl Inner {
    pub(super) fn grants_leases(&self) -> bool {
        !self.draining.load(Ordering::Acquire) && !self.held.load(Ordering::Acquire)
    }
}

impl CreditOwner for Inner {
    fn give_back(&self, credit: Credit) {
        let mut tables = self.tables.lock();
        let session = credit.session;
        tables.sessions.release(credit);
        tables.pay(session);
    }
}

impl Dispatcher {
    /// Creates a dispatcher that sends requests to the run actors of `shards`.
    pub fn new(times: Times, clock: Arc<dyn Clock>, shards: LedShards) -> Self {
        let inner = Inner {
            times,
            clock,
            shards,
            links_opened: AtomicU64::new(0),
            draining: AtomicBool::new(false),
            held: AtomicBool::new(false),
            limited: AtomicBool::new(false),
            tables: Mutex::default(),
        };
        Self { inner: Arc::new(inner) }
    }

    /// The configured durations of leases, heartbeats and elections.
    pub fn times(&self) -> Times {
        self.inner.times
    }

    /// Stops granting leases, because the node is about to stop.
    pub fn drain(&self) {
        self.inner.draining.store(true, Ordering::Release);
    }

    /// Stops granting leases, or grants them again from the next tick on.
    pub fn hold(&self, held: bool) {
        self.inner.held.store(held, Ordering::Release);
    }

    // --- Start and end of a leadership.

    /// Starts a leadership: takes over the waiting tasks and leases from the shard's state, and
    /// announces the leadership to every gateway. All of this happens under one lock, so that no
    /// gateway asks about a lease that this leader does not know yet.
    pub fn adopt(&self, led: LedShard, waiting: Vec<WaitingTask>, leases: Vec<(LeaseEntry, LimitRefs)>) {
        let (shard, term) = (led.shard, led.term);
        let wall = self.inner.clock.now();
        let until = Instant::now() + self.inner.times.inherited();
        // Another machine's clock set the deadlines below, so they are extended by the largest
        // difference.
        let offset = u64::try_from(self.inner.times.clock_offset_max.as_millis()).unwrap_or(0);
        let mut sub_queues = Vec::new();
        let mut tables = self.inner.tables.lock();
        if self.inner.shards.get(shard).is_some() {
            tables.remove_shard(shard, self.permits_linger());
        }
        for (mut lease, limits) in leases {
            tables.permits.inherit(lease.name.uid, lease.name.attempt.step.clone(), shard, limits);
            // If a lease has no time of its own, its worker has until `until` to reconnect.
            let until = *lease.inherited_until.get_or_insert(until);
            lease.expires_at = until;
            lease.attempt_deadline = lease.attempt_deadline.map(|deadline| deadline.plus(quorus_engine::Millis(offset)));
            tables.leases.insert(lease, wall);
        }
        for mut task in waiting {
            task.expires_at = task.expires_at.map(|expires_at| expires_at.plus(quorus_engine::Millis(offset)));
            sub_queues.extend(tables.wait(task));
        }
        self.inner.shards.begin(led);
        for link in tables.links.values() {
            send(&link.sender, Message::Leading(peer::Leading { shard, term }));
        }
        drop(tables);
        // Workers may have had credits on this node before it led the shard.
        self.serve_sub_queues(sub_queues);
    }

    /// Ends a leadership, and forgets the shard's tasks and leases. Does nothing if a newer
    /// leadership of the same shard has begun.
    pub fn abandon_shard(&self, shard: u32, term: u64) {
        let led = {
            let mut tables = self.inner.tables.lock();
            let Some(led) = self.inner.shards.take(shard, term) else { return };
            tables.remove_shard(shard, self.permits_linger());
            led
        };
        // Call this without the lock: dropped requests return their worker credits, which takes the lock.
        led.end();
    }

    /// Until when nothing may end the inherited leases of a run, because their workers may not have
    /// found this leader yet. `None` if the run has no such lease.
    pub fn inherited_until(&self, uid: quorus_engine::RunUid) -> Option<Instant> {
        self.inner.tables.lock().leases.inherited_until(uid)
    }

    // --- Called by run actors.

    /// What the command of an attempt wrote last, as far as its worker has told this leader.
    pub fn last_lines(&self, uid: quorus_engine::RunUid, step: &quorus_engine::StepId, attempt: u32) -> Option<quorus_engine::Payload> {
        self.inner.tables.lock().leases.of_step(uid, step).filter(|lease| lease.name.attempt.attempt == attempt)?.last_lines.clone()
    }

    /// Counts an inherited lease for the share of its namespace, see [`Credit::share`].
    pub fn share(&self, queue: &str, namespace: &str) -> Option<Arc<()>> {
        self.inner.tables.lock().share(queue, namespace)
    }

    /// Takes a credit for a decision. `None` if other tasks of the sub-queue already wait, if the
    /// queue is paused, if no worker is free, or if the node grants no leases now. `namespace` is that
    /// of the run.
    pub fn take(&self, sub_queue: &SubQueue, namespace: &str) -> Option<Credit> {
        self.take_after(sub_queue, namespace, None)
    }

    /// Like [`Self::take`], but prefers the worker of a step that has just succeeded.
    pub(super) fn take_after(
        &self,
        sub_queue: &SubQueue,
        namespace: &str,
        succeeded: Option<(quorus_engine::RunUid, quorus_engine::StepId)>,
    ) -> Option<Credit> {
        if !self.inner.grants_leases() {
            return None;
        }
        let mut tables = self.inner.tables.lock();
        let part = tables.splits(&sub_queue.queue).then(|| sub_queue.of_namespace(namespace));
        let sub_queue = part.as_ref().unwrap_or(sub_queue);
        if tables.waiting.len(sub_queue) > 0 || tables.is_paused(&sub_queue.queue) {
            return None;
        }
        if let Some(session) = succeeded.and_then(|(uid, step)| tables.leases.of_step(uid, &step)?.session) {
            tables.sessions.prefer(session, &sub_queue.queue);
        }
        tables.take_credit(sub_queue).inspect(|credit| tables.sessions.serve(credit.session, namespace))
    }

    /// Returns a credit that a decision did not spend, and offers it to waiting tasks.
    pub fn release(&self, credit: Credit) {
        let session = credit.session;
        self.inner.give_back(credit);
        self.serve_session(session);
    }

    /// Adds a task that an applied decision has queued. Does nothing if the decision's `term` is
    /// over.
    pub fn queued(&self, term: u64, task: WaitingTask) {
        let first = {
            let mut tables = self.inner.tables.lock();
            if !self.inner.shards.is_led(task.shard, term) {
                return;
            }
            tables.wait(task)
        };
        // Only the first task of a sub-queue needs a match now. The others are matched after it.
        if let Some(sub_queue) = first {
            self.serve_sub_queue(&sub_queue);
        }
    }

    /// Removes a task that does not wait any more, because it was leased or has ended.
    pub fn dequeued(&self, uid: quorus_engine::RunUid, step: &quorus_engine::StepId) {
        let mut tables = self.inner.tables.lock();
        if tables.waiting.remove(uid, step).is_some() {
            // The task was still waiting, so no attempt has used its permit.
            tables.permits.end(uid, step, PermitEnd::Unused);
        }
    }

    /// Watches a lease that an applied decision has granted, and pushes its task to the worker.
    pub fn leased(&self, term: u64, mut lease: LeaseEntry, session: SessionKey, task: v1::Task) {
        let wall = self.inner.clock.now();
        let mut tables = self.inner.tables.lock();
        if !self.inner.shards.is_led(lease.name.shard, term) {
            return;
        }
        // The worker may have opened a new session since the decision took the credit, which is
        // lost with the old session. Then the task is pushed to the new one.
        let there = tables.sessions.get(session).map(|known| (session, known));
        let newer = || tables.sessions.of_worker(&lease.worker).filter(|(_, known)| may_serve(&known.labels, &lease.name.key.namespace));
        if let Some((key, known)) = there.or_else(newer) {
            lease.session = Some(key);
            let push = peer::PushTask { session: key.session, task: Some(task), again: key != session };
            send(&known.link, Message::Push(push));
        }
        tables.permits.leased(lease.name.uid, &lease.name.attempt.step);
        tables.leases.insert(lease, wall);
    }

    /// Records how an attempt ended, for the limits that it counts against. Call this before
    /// [`Dispatcher::closed`] and [`Dispatcher::cut`], which record a neutral end.
    pub fn attempt_ended(&self, uid: quorus_engine::RunUid, step: &quorus_engine::StepId, how: PermitEnd) {
        if self.inner.limited.load(Ordering::Acquire) {
            self.inner.tables.lock().permits.end(uid, step, how);
        }
    }

    /// Sends the answer to a poll to the worker that holds the lease. It may be lost.
    pub fn answer(&self, name: &LeaseName, answer: v1::JournalAnswer) {
        self.inner.tables.lock().answer(name, answer);
    }

    /// Pushes the task of a lease again, if the worker still has this session.
    pub fn redeliver(&self, name: &LeaseName, session: SessionKey, task: v1::Task) {
        let wall = self.inner.clock.now();
        let mut tables = self.inner.tables.lock();
        let lease = self.inner.times.lease;
        let Some(link) = tables.sessions.get(session).map(|known| known.link.clone()) else { return };
        if tables.leases.renew(name.uid, &name.attempt, session, lease, wall) {
            tracing::info!(run = %name.key, step = %name.attempt.step, attempt = name.attempt.attempt, "task is delivered again");
            send(&link, Message::Push(peer::PushTask { session: session.session, task: Some(task), again: true }));
        }
    }

    /// Forgets a lease that an applied decision has ended. Does not tell the worker, see
    /// [`Dispatcher::cut`].
    pub fn closed(&self, uid: quorus_engine::RunUid, step: &quorus_engine::StepId) {
        let mut tables = self.inner.tables.lock();
        tables.leases.remove(uid, step);
        tables.permits.end(uid, step, PermitEnd::Neutral);
    }

    /// Forgets a lease that an applied decision has ended without the worker's knowledge, and tells
    /// the worker to stop.
    pub fn cut(&self, uid: quorus_engine::RunUid, step: &quorus_engine::StepId, reason: &str) {
        let mut tables = self.inner.tables.lock();
        tables.permits.end(uid, step, PermitEnd::Neutral);
        if let Some(lease) = tables.leases.remove(uid, step) {
            tables.tell_to_stop(&lease, reason);
        }
    }

    /// Forgets the tasks, permits and leases of a run that has ended, and tells the workers to stop
    /// its attempts.
    pub fn run_ended(&self, uid: quorus_engine::RunUid, reason: &str) {
        let mut tables = self.inner.tables.lock();
        tables.waiting.remove_run(uid);
        tables.permits.end_run(uid);
        for lease in tables.leases.remove_run(uid) {
            tables.tell_to_stop(&lease, reason);
        }
    }

    /// Takes back an attempt that was asked to stop before its task reached the worker. The worker
    /// gives the attempt back, and drops the task if it still arrives. This does not renew the
    /// lease: a worker that does not answer loses the lease when it expires.
    pub fn take_back(&self, name: &LeaseName, session: SessionKey, grace: Duration) {
        self.inner.tables.lock().cancel(session, name, "the attempt was asked to stop before its task arrived", grace);
    }

    // --- Called by the ticker.

    /// Sends requests for overdue leases, undelivered tasks and expired tasks, tells gateways how many tasks wait, and
    /// matches waiting tasks with free workers.
    pub(super) fn tick(&self) {
        let wall = self.inner.clock.now();
        let mut requests = Vec::new();
        let expired;
        let led = self.inner.shards.terms().len();
        {
            let mut tables = self.inner.tables.lock();
            tables.resize_shares(led);
            tables.terminated.retain(|_, (at, _)| self.lease_left(*at, wall).is_some());
            for (why, lease) in tables.leases.overdue(wall) {
                let name = lease.name;
                let attempt = name.attempt.clone();
                let command = match why {
                    Overdue::Lease => abandon(&name, "the worker did not renew the lease in time"),
                    Overdue::Replaced => abandon(&name, STARTED_ANEW),
                    Overdue::Attempt => Command::AttemptTimeout { attempt },
                    Overdue::Heartbeat => Command::HeartbeatTimeout { attempt },
                };
                // Without a quorum nothing can be decided, and requests would pile up. Overdue leases
                // stay in the tables, and are found again later.
                if self.has_quorum(name.shard) {
                    requests.push((name, Ask::Command(command)));
                }
            }
            requests.extend(tables.take_redeliveries(|shard| self.has_quorum(shard)));
            expired = tables.waiting.expired(wall, |shard| self.permit_to_fail(shard));
            self.bring_back(&mut tables);
            tables.announce();
            metrics::gauge!(names::LEASES).set(tables.leases.count() as f64);
        }
        for (task, permit) in expired {
            handles::TIMER_DELAY.record(task.expires_at.map_or(0, |expired_at| wall.0.saturating_sub(expired_at.0)) as f64 / 1000.0);
            let deadline = task.deadline.unwrap_or(wall);
            let command = Command::ScheduleTimeout { step: task.step.clone(), deadline };
            self.ask_to_fail(task, command, permit);
        }
        self.send_all(requests);
        self.serve_all();
    }

    pub(super) fn shards(&self) -> &LedShards {
        &self.inner.shards
    }

    /// How long the permits of a lost shard still count on this node. By then the next leader of
    /// the shard has started and counted them.
    fn permits_linger(&self) -> Duration {
        self.inner.times.election_max * 8
    }

    /// True if this node leads the shard, and a quorum has acknowledged that lately.
    pub(super) fn has_quorum(&self, shard: u32) -> bool {
        self.inner.shards.get(shard).is_some_and(|led| led.has_quorum(self.inner.times.election_max))
    }

    pub(super) fn send_all(&self, requests: Vec<(LeaseName, Ask)>) {
        for (name, ask) in requests {
            let request = Request { uid: Some(name.uid), ask, credit: None, reply: Reply::nobody(), permit: None };
            self.inner.shards.deliver(name.shard, &name.key, request);
        }
    }
}

fn abandon(name: &LeaseName, reason: &str) -> Command {
    Command::Abandon { attempt: name.attempt.clone(), reason: reason.to_owned() }
}
