//! The dispatcher's state, which one lock protects, and the messages that inform gateways of it.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use quorus_engine::{RunUid, StepId};
use quorus_node_base::observe::names;
use quorus_node_request::wire::limits::short_reason;
use quorus_node_state::{limits::LimitRules, system::FlowState};
use quorus_proto::{
    peer::{self, LinkResponse, link_response::Message},
    v1,
};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::{
    LeaseEntry, LeaseName, Leases, LinkSender, Sessions, SubQueue, Waiting, WaitingTask, bound, name::slots_on_wire, permits::Permits,
    sub_queue::in_namespace,
};
use crate::mailboxes::{Ask, Credit, SessionKey};

#[derive(Default)]
pub(super) struct Tables {
    pub(super) sessions: Sessions,
    pub(super) waiting: Waiting,
    pub(super) leases: Leases,
    pub(super) terminated: super::terminated::Terminated,
    /// Leases whose tasks have not reached their workers, with the sessions to push them to. They wait here while their
    /// shards have no quorum.
    pub(super) undelivered: BTreeMap<(RunUid, StepId), (LeaseName, SessionKey)>,
    pub(super) permits: Permits,
    pub(super) links: BTreeMap<u64, Link>,
    /// The number of waiting tasks in the last message to the gateways, by sub-queue. Zeros are left out.
    pub(super) announced: BTreeMap<SubQueue, usize>,
    pub(super) flow: Arc<FlowState>,
    pub(super) rules: Arc<LimitRules>,
    /// Tasks on which the engine failed. They are queued again after a delay, so that a persistent
    /// fault does not cause a busy loop.
    pub(super) parked: Vec<Parked>,
    /// True once a worker has come that may execute only steps of some namespaces. Until then, tasks are not split by
    /// namespace.
    pub(super) by_namespace: bool,
    pub(super) shares: super::shares::Shares,
}

/// A link to a gateway, through which workers get their tasks.
pub(super) struct Link {
    pub(super) sender: LinkSender,
    /// Node id of the gateway. `None` until the gateway has sent it.
    pub(super) gateway: Option<u64>,
    /// This token is cancelled when the same gateway opens a newer link.
    pub(super) replaced: CancellationToken,
}

pub(super) struct Parked {
    pub(super) until: Instant,
    pub(super) term: u64,
    pub(super) task: WaitingTask,
}

impl Tables {
    /// True if the queue is paused: its tasks are not leased.
    pub(super) fn is_paused(&self, queue: &str) -> bool {
        self.flow.paused_queues.contains_key(queue)
    }

    /// True if each namespace has only a share of the queue's workers.
    pub(super) fn has_shares(&self, queue: &str) -> bool {
        self.flow.strict_rules && queue == quorus_engine::BUILTIN_QUEUE
    }

    /// True if the tasks of this queue have a sub-queue for each namespace.
    pub(super) fn splits(&self, queue: &str) -> bool {
        self.by_namespace || self.has_shares(queue)
    }

    /// False while the namespace of a sub-queue holds its whole share.
    pub(super) fn has_room(&self, sub_queue: &SubQueue) -> bool {
        !self.has_shares(&sub_queue.queue) || self.shares.allows(sub_queue.namespace())
    }

    /// Counts a task for the share of its namespace, until the result is dropped.
    pub(super) fn share(&mut self, queue: &str, namespace: &str) -> Option<Arc<()>> {
        self.has_shares(queue).then(|| self.shares.take(namespace))
    }

    /// Sets the part of the pool of built-in steps that this node divides. It leads `led` shards.
    pub(super) fn resize_shares(&mut self, led: usize) {
        if self.flow.strict_rules {
            let builtin = self.sessions.all().filter(|session| session.queues.iter().any(|queue| queue == quorus_engine::BUILTIN_QUEUE));
            let slots: usize = builtin.map(|session| session.slots as usize).sum();
            self.shares.resize(slots * led / self.flow.shard_count.max(1) as usize);
        }
    }

    /// Takes credits for the first task of a sub-queue, or for a new task if none waits there. A session keeps its credits
    /// for an earlier task with several slots that it can take. Otherwise smaller tasks could take each slot that comes
    /// free, and that task would wait for ever.
    pub(super) fn take_credit(&mut self, sub_queue: &SubQueue) -> Option<Credit> {
        if !self.has_room(sub_queue) {
            return None;
        }
        let (waiting, paused) = (&self.waiting, &self.flow.paused_queues);
        let credit = self.sessions.take(sub_queue, |session| {
            waiting.large_before(sub_queue).any(|large| session.can_take(large) && !paused.contains_key(&large.queue))
        })?;
        Some(Credit { share: self.share(&sub_queue.queue, sub_queue.namespace()), ..credit })
    }

    /// Takes the first task out of a sub-queue, with the credits for it. `None` if no worker can take one now.
    pub(super) fn match_first(&mut self, sub_queue: &SubQueue) -> Option<(WaitingTask, Credit)> {
        if self.is_paused(&sub_queue.queue) || self.waiting.len(sub_queue) == 0 {
            return None;
        }
        let credit = self.take_credit(sub_queue)?;
        let Some(task) = self.waiting.pop(sub_queue) else {
            self.sessions.release(credit);
            return None;
        };
        self.sessions.serve(credit.session, &task.key.namespace);
        Some((task, credit))
    }

    /// True if workers keep their credits for this task until they have enough.
    pub(super) fn has_credits_kept(&self, uid: RunUid, step: &StepId) -> bool {
        let large = self.waiting.large_with_first(uid, step).filter(|large| !self.is_paused(&large.queue));
        large.is_some_and(|large| self.sessions.all().any(|session| session.can_take(large)))
    }

    /// True if the worker of this session holds the lease. The name of a lease proves nothing, because
    /// everybody who reads the history of a run can make it up.
    pub(super) fn is_held_by(&self, session: SessionKey, name: &LeaseName) -> bool {
        let lease = self.leases.get(name.uid, &name.attempt);
        self.sessions.worker(session).zip(lease).is_some_and(|(worker, lease)| bound::is_holder(&lease.worker, worker))
    }

    /// Splits the tasks by namespace from now on. Call this before a worker of some namespaces gets credits.
    pub(super) fn split_by_namespace(&mut self) {
        if !std::mem::replace(&mut self.by_namespace, true) {
            self.waiting.change_selectors(|task| in_namespace(&task.selectors, &task.key.namespace));
        }
    }

    /// Adds a waiting task. If limits apply to the task, it waits for permits first. Returns its
    /// sub-queue if the task is the only one there.
    pub(super) fn wait(&mut self, mut task: WaitingTask) -> Option<SubQueue> {
        if self.splits(&task.queue) {
            task.selectors = in_namespace(&task.selectors, &task.key.namespace);
        }
        if task.limits.iter().any(|limit| self.rules.get(&limit.limit).is_some()) {
            self.permits.end(task.uid, &task.step, super::PermitEnd::Unused);
            self.waiting.push_limited(task);
            self.permits.changed().notify_one();
            return None;
        }
        self.waiting.push(task)
    }

    /// Forgets the tasks and leases of a shard. Its permits still count for the time `linger`,
    /// until the shard's next leader has counted them.
    pub(super) fn remove_shard(&mut self, shard: u32, linger: Duration) {
        self.waiting.remove_shard(shard);
        self.leases.remove_shard(shard);
        self.permits.shard_lost(shard, linger);
        self.parked.retain(|parked| parked.task.shard != shard);
    }

    /// Forgets a link and its sessions. The leases stay, because their workers will reach this node
    /// by another link.
    pub(super) fn remove_link(&mut self, link: u64) -> Option<Link> {
        self.sessions.close_link(link);
        self.leases.detach_link(link);
        self.links.remove(&link)
    }

    /// Takes the undelivered tasks of the shards that have a quorum, as requests to their runs. Forgets those whose lease
    /// or session has ended, and those that have arrived meanwhile.
    pub(super) fn take_redeliveries(&mut self, has_quorum: impl Fn(u32) -> bool) -> Vec<(LeaseName, Ask)> {
        let mut requests = Vec::new();
        self.undelivered.retain(|_, (name, session)| {
            let is_missing = self.leases.get(name.uid, &name.attempt).is_some_and(|lease| lease.session != Some(*session));
            if !is_missing || self.sessions.get(*session).is_none() {
                return false;
            }
            if !has_quorum(name.shard) {
                return true;
            }
            requests.push((name.clone(), Ask::Redeliver { step: name.attempt.step.clone(), token: name.attempt.token, session: *session }));
            false
        });
        requests
    }

    /// Tells a worker to stop an attempt at once, because its lease has ended.
    pub(super) fn tell_to_stop(&self, lease: &LeaseEntry, reason: &str) {
        if let Some(session) = lease.session {
            self.cancel(session, &lease.name, reason, Duration::ZERO);
        }
    }

    /// Tells a session's worker to stop an attempt within `grace`. A worker that does not have the
    /// attempt gives it back.
    pub(super) fn cancel(&self, session: SessionKey, name: &LeaseName, reason: &str, grace: Duration) {
        let Some(known) = self.sessions.get(session) else { return };
        let grace_ms = u64::try_from(grace.as_millis()).unwrap_or(u64::MAX);
        let cancel = v1::CancelTask { lease: name.encode(), reason: short_reason(reason), grace_ms };
        send(&known.link, Message::Cancel(peer::CancelPushed { session: session.session, cancel: Some(cancel) }));
    }

    /// Sends the answer to a poll, if the worker of the lease has a session.
    pub(super) fn answer(&self, name: &LeaseName, answer: v1::JournalAnswer) {
        let session = self.leases.get(name.uid, &name.attempt).and_then(|lease| lease.session);
        if let Some((key, known)) = session.and_then(|key| Some((key, self.sessions.get(key)?))) {
            send(&known.link, Message::Answered(peer::AnsweredPoll { session: key.session, answer: Some(answer) }));
        }
    }

    /// Returns the credits that a worker's session owes to its gateway, as far as the session has unspent ones.
    pub(super) fn pay(&mut self, key: SessionKey) {
        let credits = self.sessions.pay(key);
        if let Some(session) = self.sessions.get(key).filter(|_| credits > 0) {
            send(&session.link, Message::Returned(peer::ReturnCredits { session: key.session, credits }));
        }
    }

    /// Tells every gateway how many tasks wait, for each sub-queue where the number has changed.
    pub(super) fn announce(&mut self) {
        for sub_queue in self.waiting.take_changed() {
            let waiting = if self.is_paused(&sub_queue.queue) { 0 } else { self.waiting.len(&sub_queue) };
            let before = self.announced.get(&sub_queue).copied().unwrap_or(0);
            if before == waiting {
                continue;
            }
            for link in self.links.values() {
                send(&link.sender, Message::Demand(demand(&sub_queue, waiting)));
            }
            metrics::gauge!(names::QUEUE_DEPTH, "queue" => sub_queue.queue.clone()).increment(waiting as f64 - before as f64);
            if waiting == 0 {
                self.announced.remove(&sub_queue);
            } else {
                self.announced.insert(sub_queue, waiting);
            }
        }
    }
}

pub(super) fn demand(sub_queue: &SubQueue, waiting: usize) -> peer::Demand {
    peer::Demand {
        queue: sub_queue.queue.clone(),
        waiting: u32::try_from(waiting).unwrap_or(u32::MAX),
        selectors: BTreeMap::clone(&sub_queue.selectors),
        slots: slots_on_wire(sub_queue.slots),
        task_type: sub_queue.task_type.clone(),
    }
}

pub(super) fn send(link: &LinkSender, message: Message) {
    // An error means that the link is closed. The task that reads from it removes its worker sessions.
    link.send(LinkResponse { message: Some(message) }).ok();
}

#[cfg(test)]
mod tests {
    use quorus_engine::{Timestamp, WorkerId};
    use quorus_node_request::routing::RunKey;

    use super::*;
    use crate::dispatch::Session;

    const KEY: SessionKey = SessionKey { link: 1, session: 1 };

    /// Tables with one worker that has these slots, and three credits.
    fn tables(slots: u32) -> Tables {
        let (link, _) = tokio::sync::mpsc::unbounded_channel();
        let worker = WorkerId { name: "w".into(), incarnation: "i".into() };
        let session = Session {
            worker,
            worker_session: 1,
            queues: vec!["q".into()],
            labels: BTreeMap::new(),
            slots,
            region: String::new(),
            task_types: Vec::new(),
            credits: 0,
            owed: 0,
            link,
        };
        let mut tables = Tables::default();
        tables.sessions.open(KEY, session);
        tables.sessions.grant(KEY, 3);
        tables
    }

    fn wait(tables: &mut Tables, step: &str, slots: u32, since: i64) {
        tables.wait(WaitingTask {
            shard: 1,
            task_type: String::new(),
            run_since: None,
            key: RunKey::new("default", "r"),
            uid: RunUid(1),
            step: step.into(),
            queue: "q".into(),
            selectors: Default::default(),
            slots,
            limits: Default::default(),
            priority: 3,
            since: Timestamp(since),
            deadline: None,
            expires_at: None,
        });
    }

    fn take(tables: &mut Tables, slots: u32) -> Option<u32> {
        tables.take_credit(&SubQueue { slots, ..SubQueue::plain("q") }).map(|credit| credit.slots)
    }

    #[test]
    fn a_worker_keeps_its_slots_for_a_large_task_unless_an_earlier_task_waits() {
        let mut tables = tables(4);
        wait(&mut tables, "large", 4, 10);
        assert_eq!([4, 2, 1].map(|slots| take(&mut tables, slots)), [None; 3], "new tasks");
        wait(&mut tables, "later", 1, 11);
        assert_eq!(take(&mut tables, 1), None);
        wait(&mut tables, "earlier", 1, 9);
        assert_eq!(take(&mut tables, 1), Some(1));
        tables.sessions.grant(KEY, 2);
        assert_eq!(take(&mut tables, 4), Some(4));
        assert_eq!(tables.sessions.get(KEY).unwrap().credits, 0);
    }

    #[test]
    fn no_slots_are_kept_for_a_task_that_is_too_large_or_has_left() {
        let mut tables = tables(4);
        wait(&mut tables, "huge", 5, 10);
        assert_eq!(take(&mut tables, 1), Some(1));
        wait(&mut tables, "large", 4, 10);
        wait(&mut tables, "next", 4, 11);
        assert_eq!(["huge", "large", "next"].map(|step| tables.has_credits_kept(RunUid(1), &step.into())), [false, true, false]);
        tables.waiting.remove_run(RunUid(1));
        assert_eq!(take(&mut tables, 2), Some(2));
    }
}
