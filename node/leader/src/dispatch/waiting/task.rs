//! A waiting task, and the compact form in which it is kept. A leader may have millions of them, so tasks share what they
//! have in common, and each index has only a pointer for each.

use std::{borrow::Borrow, cmp::Ordering, sync::Arc};

use quorus_engine::{RunUid, StepId, Timestamp};
use quorus_node_request::routing::RunKey;
use quorus_node_state::limits::LimitRefs;

use crate::dispatch::{Selectors, SubQueue};

/// The waiting time that outweighs one step of priority, in milliseconds.
pub const AGE: i64 = 60_000;
/// The most that a task gains by keeping the place of its run, in milliseconds. Less than a step of priority.
const HEAD_START_MAX: i64 = AGE / 2;

/// Number of priorities. Priority 1 is the first.
pub const PRIORITIES: usize = 5;

/// A task that waits for a worker or for permits.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WaitingTask {
    /// The shard that owns the run.
    pub shard: u32,
    /// Namespace and id of the run.
    pub key: RunKey,
    /// Unique id of the run. A run id can be used again, this id can't.
    pub uid: RunUid,
    /// The step that the task is for.
    pub step: StepId,
    /// The queue that workers must serve to get the task.
    pub queue: String,
    /// Labels that the worker must have.
    pub selectors: Selectors,
    /// How many of the worker's slots the task takes. At least 1.
    pub slots: u32,
    /// Type of the task, which the worker must know.
    pub task_type: String,
    /// Limits that the task counts against.
    pub limits: LimitRefs,
    /// Priority from 1 (first) to 5 (last).
    pub priority: u8,
    /// When the task began to wait.
    pub since: Timestamp,
    /// When the run started, if the task keeps the place of its run.
    pub run_since: Option<Timestamp>,
    /// When the task fails if no worker has leased it. `None`: never.
    pub deadline: Option<Timestamp>,
    /// When this node acts on the deadline. Later than `deadline` if the clock of another machine
    /// set it.
    pub expires_at: Option<Timestamp>,
}

impl WaitingTask {
    pub(super) fn rank(&self) -> i64 {
        let head_start = self.run_since.map_or(0, |started| self.since.0.saturating_sub(started.0).clamp(0, HEAD_START_MAX));
        (self.since.0 - head_start).saturating_add(AGE * i64::from(self.priority.saturating_sub(1)))
    }

    /// The sub-queue in which the task waits for a worker, once it has its permits.
    pub fn sub_queue(&self) -> SubQueue {
        SubQueue { queue: self.queue.clone(), selectors: self.selectors.clone(), slots: self.slots, task_type: self.task_type.clone() }
    }
}

pub(super) type TaskKey = (RunUid, StepId);
/// Rank of the task, then its number in the order of arrival. The lowest position is served first.
pub(in crate::dispatch) type QueuePosition = (i64, u64);

/// What many waiting tasks have in common.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Class {
    pub(super) shard: u32,
    pub(super) priority: u8,
    pub(super) awaits_permits: bool,
    pub(super) namespace: Arc<str>,
    pub(super) sub_queue: SubQueue,
}

/// A [`WaitingTask`] while it is kept.
#[derive(Debug)]
pub(super) struct Entry {
    pub(super) id: TaskKey,
    pub(super) class: Arc<Class>,
    pub(super) position: QueuePosition,
    pub(super) limits: LimitRefs,
    pub(super) since: Timestamp,
    pub(super) expires_at: Option<Timestamp>,
    run_id: Arc<str>,
    run_since: Option<Timestamp>,
    deadline: Option<Timestamp>,
}

impl Entry {
    /// `share` returns the one copy of a class.
    pub(super) fn new(task: WaitingTask, number: u64, awaits_permits: bool, share: impl FnOnce(Class) -> Arc<Class>) -> Self {
        let position = (task.rank(), number);
        let WaitingTask {
            shard,
            key,
            uid,
            step,
            queue,
            selectors,
            slots,
            task_type,
            limits,
            priority,
            since,
            run_since,
            deadline,
            expires_at,
        } = task;
        let sub_queue = SubQueue { queue, selectors, slots, task_type };
        let class = share(Class { shard, priority, awaits_permits, namespace: key.namespace, sub_queue });
        Self { id: (uid, step), class, position, limits, since, expires_at, run_id: key.run_id, run_since, deadline }
    }

    pub(super) fn task(&self) -> WaitingTask {
        let Class { shard, priority, namespace, sub_queue, .. } = &*self.class;
        let SubQueue { queue, selectors, slots, task_type } = sub_queue.clone();
        WaitingTask {
            shard: *shard,
            key: RunKey { namespace: namespace.clone(), run_id: self.run_id.clone() },
            uid: self.id.0,
            step: self.id.1.clone(),
            queue,
            selectors,
            slots,
            task_type,
            limits: self.limits.clone(),
            priority: *priority,
            since: self.since,
            run_since: self.run_since,
            deadline: self.deadline,
            expires_at: self.expires_at,
        }
    }
}

/// Defines a pointer to an entry that is ordered by a key.
macro_rules! ordered {
    ($(#[$doc:meta])* $name:ident, |$entry:ident| $key:expr) => {
        $(#[$doc])*
        #[derive(Debug)]
        pub(super) struct $name(pub(super) Arc<Entry>);

        impl Ord for $name {
            fn cmp(&self, other: &Self) -> Ordering {
                let [own, other] = [&*self.0, &*other.0].map(|$entry| $key);
                own.cmp(&other)
            }
        }

        impl PartialOrd for $name {
            fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
                Some(self.cmp(other))
            }
        }

        impl PartialEq for $name {
            fn eq(&self, other: &Self) -> bool {
                self.cmp(other).is_eq()
            }
        }

        impl Eq for $name {}
    };
}

ordered!(
    /// Ordered by run and step.
    ById,
    |entry| &entry.id
);
ordered!(
    /// The task that is served first comes first.
    ByPosition,
    |entry| entry.position
);
ordered!(
    /// The task that waits longest comes first.
    BySince,
    |entry| (entry.since, entry.position.1)
);
ordered!(
    /// The task that expires first comes first.
    ByExpiry,
    |entry| (entry.expires_at, entry.position.1)
);

impl Borrow<TaskKey> for ById {
    fn borrow(&self) -> &TaskKey {
        &self.0.id
    }
}
