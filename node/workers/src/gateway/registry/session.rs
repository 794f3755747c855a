//! A worker's session in the registry: the leases that the worker holds, and the credits that
//! leaders have for it.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorus_node_leader::dispatch::{LeaseName, NAMESPACES, fits, knows, may_serve};
use quorus_proto::{
    peer::{self, LinkRequest, link_request::Message},
    v1,
};
use tokio::time::Instant;

use super::{Demands, WorkerSender, better_node::PassedOn, claims::Claims};

pub(super) struct Session {
    /// Its `capacity` is the last one above 0 that the worker has named.
    pub(super) register: v1::RegisterWorker,
    pub(super) capacity: u32,
    /// The worker's label `region`, or else that of this node.
    pub(super) region: String,
    /// True if an operator has drained the worker: it gets no new tasks, whatever its capacity.
    pub(super) drained: bool,
    /// When the worker's stream began.
    pub(super) since: Instant,
    /// When the worker was last sent a task or a sign of life.
    pub(super) alive_at: Instant,
    pub(super) held: BTreeMap<Bytes, Held>,
    /// The leases in `held` that no leader has confirmed.
    pub(super) claims: Claims,
    /// The slots of the leases in `held` that are being executed, by the leader that sent their tasks. `held`
    /// may be large, and each outcome needs this number.
    pub(super) executing: BTreeMap<Option<u64>, u32>,
    pub(super) idle: BTreeMap<u64, u32>,
    pub(super) recalled: BTreeMap<u64, u32>,
    /// The leader that got the last worker credit. The next credit goes to the leader after it.
    pub(super) last_granted: u64,
    /// While leaders take turns: it is the turn of the first one after this number that lacks credits.
    pub(super) turn: u64,
    pub(super) passed_on: PassedOn,
    pub(super) worker: WorkerSender,
}

pub(super) enum Held {
    Executing {
        /// The leader that sent the task. `None` if the worker had the task before its stream
        /// began, or if the link to the leader is down.
        by: Option<u64>,
        slots: u32,
    },
    Reported {
        outcome: v1::TaskOutcome,
        at: Instant,
    },
}

/// A worker's session, as operators see it.
pub struct SessionView {
    /// Name of the worker.
    pub name: String,
    /// Id of the worker's process.
    pub incarnation: String,
    /// Labels of the worker.
    pub labels: BTreeMap<String, String>,
    /// The worker's label `region`, or else that of this node.
    pub region: String,
    /// Types of the tasks that the worker can execute. Empty: all.
    pub task_types: Vec<String>,
    /// When the worker's stream began.
    pub since: Instant,
    /// True if an operator has drained the worker: it gets no new tasks.
    pub drained: bool,
    /// Queues that the worker serves.
    pub queues: Vec<String>,
    /// The worker's slots.
    pub capacity: u32,
    /// How many of them its tasks take now.
    pub in_use: u32,
}

impl Session {
    pub(super) fn executing(&self) -> u32 {
        self.executing.values().sum()
    }

    pub(super) fn offered(&self) -> u32 {
        if self.drained { 0 } else { self.capacity }
    }

    /// True if the API key of the worker is not valid for the namespace of a lease.
    pub(super) fn is_foreign(&self, lease: &Bytes) -> bool {
        let labels = &self.register.labels;
        labels.contains_key(NAMESPACES) && LeaseName::decode(lease).is_some_and(|name| !may_serve(labels, &name.key.namespace))
    }

    /// Records whether the worker executes a lease's task or has reported its outcome. Returns the
    /// previous record.
    pub(super) fn hold(&mut self, lease: Bytes, held: Held) -> Option<Held> {
        if let Held::Executing { by, slots } = held {
            *self.executing.entry(by).or_default() += slots;
        }
        let before = self.held.insert(lease, held);
        self.uncount(before.as_ref());
        before
    }

    /// Forgets a lease. Returns what was recorded about it.
    pub(super) fn let_go(&mut self, lease: &Bytes) -> Option<Held> {
        self.claims.remove(lease);
        let before = self.held.remove(lease);
        self.uncount(before.as_ref());
        before
    }

    pub(super) fn uncount(&mut self, held: Option<&Held>) {
        if let Some(Held::Executing { by, slots }) = held
            && let Some(count) = self.executing.get_mut(by)
        {
            *count = count.saturating_sub(*slots);
        }
    }

    /// Capacity that is neither in use nor granted to a leader. Negative if tasks were delivered
    /// again, or if the capacity was lowered.
    pub(super) fn free(&self) -> i64 {
        i64::from(self.offered()) - i64::from(self.executing()) - self.idle.values().map(|idle| i64::from(*idle)).sum::<i64>()
    }

    /// How many of the worker's credits a leader has: unspent ones, and those of tasks that the
    /// worker executes for it.
    pub(super) fn credits_of(&self, node: u64) -> u32 {
        self.executing.get(&Some(node)).copied().unwrap_or(0) + self.idle.get(&node).copied().unwrap_or(0)
    }

    pub(super) fn opened(&self, session: u64, shard: u32) -> LinkRequest {
        LinkRequest {
            message: Some(Message::SessionOpened(peer::SessionOpened {
                session,
                worker: self.register.name.clone(),
                incarnation: self.register.incarnation.clone(),
                worker_session: self.register.session,
                queues: self.register.queues.clone(),
                labels: self.register.labels.clone(),
                held: self.held.keys().filter(|lease| shard == 0 || LeaseName::decode_shard(lease) == Some(shard)).cloned().collect(),
                shard,
                region: self.region.clone(),
                slots: self.register.capacity,
                task_types: self.register.task_types.clone(),
            })),
        }
    }

    /// The slots of all tasks that wait at a leader, and that this worker could take.
    pub(super) fn wanted_by(&self, demands: Option<&Demands>) -> u32 {
        self.fitting(demands).fold(0, |sum, (slots, waiting)| sum.saturating_add(slots.saturating_mul(waiting)))
    }

    /// The slots of the largest such task. 0 if there is none.
    pub(super) fn largest_of(&self, demands: Option<&Demands>) -> u32 {
        self.fitting(demands).map(|(slots, _)| slots).max().unwrap_or(0)
    }

    /// The demands that this worker could meet: the slots of a task, and the number of tasks.
    fn fitting<'a>(&'a self, demands: Option<&'a Demands>) -> impl Iterator<Item = (u32, u32)> {
        let of_queue = self.register.queues.iter().filter_map(move |queue| demands?.get(queue)).flatten();
        of_queue.filter_map(move |((selectors, slots, task_type), waiting)| {
            let can_take = *slots <= self.register.capacity.max(1)
                && knows(&self.register.task_types, task_type)
                && (selectors.is_empty() || fits(selectors, &self.register.labels));
            can_take.then_some((*slots, *waiting))
        })
    }

    /// The worker's session, as operators see it.
    pub(super) fn view(&self) -> SessionView {
        SessionView {
            region: self.region.clone(),
            name: self.register.name.clone(),
            incarnation: self.register.incarnation.clone(),
            labels: self.register.labels.clone(),
            task_types: self.register.task_types.clone(),
            since: self.since,
            drained: self.drained,
            queues: self.register.queues.clone(),
            capacity: self.capacity,
            in_use: self.executing(),
        }
    }
}
