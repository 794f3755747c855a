//! Finds the workers that can take a task, and checks whether the worker of a step is missing. This explains to users
//! why a run does not continue.
//!
//! Every gateway reports all its workers to every leader, so no other node has to be asked.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorus_engine::{RunUid, StepId, WorkerId};
use quorus_node_state::{limits::LimitRefs, system::FlowState};
use tokio::time::Instant;

use super::{Dispatcher, SubQueue, may_serve};

/// The workers that serve the queue of a sub-queue.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct QueueWorkers {
    /// Number of workers that serve the queue.
    pub of_queue: usize,
    /// The types that these workers know, if none of them knows that of the sub-queue's tasks.
    pub other_types: BTreeSet<String>,
    /// Number of the workers that serve the queue and know the type.
    pub of_type: usize,
    /// Names of those workers that also have the labels and the slots which the sub-queue demands.
    pub fitting: Vec<String>,
    /// The drained regions that have such workers. These are not among `fitting`.
    pub drained_regions: BTreeSet<String>,
    /// The slots of the largest worker with these labels, if none of them has enough for a task of the sub-queue.
    pub too_few_slots: Option<u32>,
}

/// The worker of an attempt is missing: it has stopped renewing the lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Absence {
    /// True if the worker has no connection to the cluster. False if it is connected, but silent.
    pub gone: bool,
    /// Time until the attempt is given up, unless the worker renews its lease before.
    pub given_up_in: Duration,
}

impl Dispatcher {
    /// The workers that serve the queue of a sub-queue, and have a stream to any node.
    pub fn workers_for(&self, sub_queue: &SubQueue) -> QueueWorkers {
        let tables = self.inner.tables.lock();
        let serve = || tables.sessions.all().filter(|session| session.queues.contains(&sub_queue.queue));
        let able = serve().filter(|session| session.can_take(sub_queue));
        let (drained, open): (Vec<_>, Vec<_>) = able.partition(|session| tables.sessions.is_drained(session));
        let fitting: Vec<_> = open.iter().map(|session| session.worker.name.clone()).collect();
        let drained_regions = drained.iter().map(|session| session.region.clone()).collect();
        let labelled = serve()
            .filter(|session| fitting.is_empty() && drained.is_empty() && session.knows(sub_queue) && sub_queue.fits(&session.labels));
        let too_few_slots = labelled.map(|session| session.slots).max();
        let of_type = serve().filter(|session| session.knows(sub_queue)).count();
        // The types of workers for other namespaces are not for this caller.
        let others = serve().filter(|session| of_type == 0 && may_serve(&session.labels, sub_queue.namespace()));
        let other_types = others.flat_map(|session| session.task_types.iter().cloned()).collect();
        QueueWorkers { of_queue: serve().count(), other_types, of_type, fitting, drained_regions, too_few_slots }
    }

    /// True if no worker can take the tasks of a sub-queue, however long they wait.
    pub fn has_no_worker(&self, sub_queue: &SubQueue, flow: &FlowState) -> bool {
        self.workers_for(sub_queue).fitting.iter().all(|worker| flow.drained_workers.contains_key(worker))
    }

    /// The number of such tasks in each queue that has some.
    pub fn without_worker(&self, flow: &FlowState) -> BTreeMap<String, u64> {
        let waiting = self.inner.tables.lock().waiting.by_namespace();
        let mut counts = BTreeMap::new();
        for (sub_queue, tasks) in waiting.into_iter().filter(|(sub_queue, _)| self.has_no_worker(sub_queue, flow)) {
            *counts.entry(sub_queue.queue).or_default() += tasks;
        }
        counts
    }

    /// The limits for whose permits a step's task waits. `None` if it waits for none.
    pub fn awaited_limits(&self, uid: RunUid, step: &StepId) -> Option<LimitRefs> {
        self.inner.tables.lock().waiting.awaited_limits(uid, step).cloned()
    }

    /// The slots that the leases of each worker take, in the shards that this node leads.
    pub fn leased_slots(&self) -> BTreeMap<WorkerId, u32> {
        let mut slots = BTreeMap::<WorkerId, u32>::new();
        for lease in self.inner.tables.lock().leases.all() {
            match slots.get_mut(&lease.worker) {
                Some(sum) => *sum += lease.name.slots,
                None => drop(slots.insert(lease.worker.clone(), lease.name.slots)),
            }
        }
        slots
    }

    /// Tells whether the worker that executes a step is missing. `None` if it is connected and not
    /// silent, or if no worker executes the step.
    pub fn absence(&self, uid: RunUid, step: &StepId) -> Option<Absence> {
        let tables = self.inner.tables.lock();
        let lease = tables.leases.of_step(uid, step)?;
        // After a change of the leader, a worker's session may be known before its leases are.
        let gone = tables.sessions.of_worker(&lease.worker).is_none();
        let until = lease.inherited_until.unwrap_or(lease.expires_at);
        let given_up_in = until.saturating_duration_since(Instant::now());
        // Three heartbeats may be missing: one may be on its way, and one may have been lost.
        let silent = given_up_in + 3 * self.inner.times.heartbeat < self.inner.times.lease;
        (gone || silent).then_some(Absence { gone, given_up_in })
    }
}

#[cfg(test)]
mod tests {
    use std::{collections::BTreeMap, sync::Arc};

    use quorus_engine::{AttemptRef, Timestamp, Token, WorkerId};
    use quorus_node_base::clock::SystemClock;
    use quorus_node_request::routing::RunKey;

    use super::*;
    use crate::{
        dispatch::{LeaseEntry, LeaseName, Session, Times},
        mailboxes::{LedShards, SessionKey},
    };

    const SECOND: Duration = Duration::from_secs(1);
    const KEY: SessionKey = SessionKey { link: 1, session: 1 };

    fn worker() -> WorkerId {
        WorkerId { name: "w".into(), incarnation: "i".into() }
    }

    /// A dispatcher that knows one worker of the queue `io`.
    fn dispatcher() -> Dispatcher {
        let dispatcher = Dispatcher::new(Times::new(30 * SECOND, SECOND, SECOND), Arc::new(SystemClock), LedShards::default());
        connect(&dispatcher, KEY);
        dispatcher
    }

    fn connect(dispatcher: &Dispatcher, key: SessionKey) {
        let (link, _) = tokio::sync::mpsc::unbounded_channel();
        let labels = BTreeMap::from([("gpu".to_owned(), "yes".to_owned())]);
        let session = Session {
            worker: worker(),
            worker_session: key.session,
            queues: vec!["io".into()],
            labels,
            slots: 2,
            region: String::new(),
            task_types: Vec::new(),
            credits: 0,
            owed: 0,
            link,
        };
        dispatcher.inner.tables.lock().sessions.open(key, session);
    }

    #[tokio::test]
    async fn workers_are_known_by_queue_and_labels() {
        let dispatcher = dispatcher();
        let sub_queue = |queue: &str, gpu: &str| SubQueue {
            selectors: Arc::new([("gpu".to_owned(), gpu.to_owned())].into()),
            ..SubQueue::plain(queue)
        };
        assert_eq!(
            dispatcher.workers_for(&SubQueue::plain("io")),
            QueueWorkers { of_queue: 1, of_type: 1, fitting: vec!["w".into()], ..QueueWorkers::default() }
        );
        assert_eq!(dispatcher.workers_for(&sub_queue("io", "yes")).fitting, ["w"]);
        assert_eq!(dispatcher.workers_for(&sub_queue("io", "no")), QueueWorkers { of_queue: 1, of_type: 1, ..QueueWorkers::default() });
        let large = |slots| dispatcher.workers_for(&SubQueue { slots, ..SubQueue::plain("io") });
        assert_eq!((large(2).fitting.len(), large(2).too_few_slots), (1, None));
        assert_eq!((large(3).fitting.len(), large(3).too_few_slots), (0, Some(2)));
        assert_eq!(dispatcher.workers_for(&SubQueue::plain("other")), QueueWorkers::default());
    }

    #[tokio::test(start_paused = true)]
    async fn a_worker_is_missing_when_its_stream_ended_or_it_is_silent() {
        let dispatcher = dispatcher();
        let (uid, step) = (RunUid(1), StepId::from("s"));
        let attempt = AttemptRef { step: step.clone(), attempt: 1, token: Token(5) };
        let name = LeaseName { shard: 1, key: RunKey::new("default", "r"), uid, attempt: attempt.clone(), slots: 1 };
        let lease = dispatcher.times().lease;
        assert_eq!(dispatcher.absence(uid, &step), None, "no worker executes the step");
        let mut entry = LeaseEntry::new(name, worker(), lease, None, None);
        entry.session = Some(KEY);
        dispatcher.inner.tables.lock().leases.insert(entry, Timestamp(0));
        assert_eq!(dispatcher.absence(uid, &step), None);

        tokio::time::advance(3 * dispatcher.times().heartbeat + SECOND).await;
        let silent = dispatcher.absence(uid, &step).unwrap();
        assert!(!silent.gone && silent.given_up_in < lease, "{silent:?}");
        dispatcher.inner.tables.lock().leases.renew(uid, &attempt, KEY, lease, Timestamp(0));
        assert_eq!(dispatcher.absence(uid, &step), None);

        dispatcher.session_closed(KEY);
        assert_eq!(dispatcher.absence(uid, &step), Some(Absence { gone: true, given_up_in: lease }));
        connect(&dispatcher, SessionKey { link: 2, session: 2 });
        assert_eq!(dispatcher.absence(uid, &step), None, "the worker is connected, and has yet to report its leases");
    }
}
