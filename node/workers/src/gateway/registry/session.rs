//! A worker's session in the registry: the leases that the worker holds, and the credits that
//! leaders have for it.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorus_node_leader::dispatch::{LeaseName, NAMESPACES, fits, may_serve};
use quorus_proto::{
    peer::{self, LinkRequest, link_request::Message},
    v1,
};
use tokio::time::Instant;

use super::{Demands, WorkerSender, claims::Claims};

pub(super) struct Session {
    pub(super) register: v1::RegisterWorker,
    pub(super) capacity: u32,
    /// True if an operator has drained the worker: it gets no new tasks, whatever its capacity.
    pub(super) drained: bool,
    /// When the worker's stream began.
    pub(super) since: Instant,
    pub(super) held: BTreeMap<Bytes, Held>,
    /// The leases in `held` that no leader has confirmed.
    pub(super) claims: Claims,
    /// How many leases in `held` are being executed, by the leader that sent their tasks. `held`
    /// may be large, and each outcome needs this number.
    pub(super) executing: BTreeMap<Option<u64>, u32>,
    pub(super) idle: BTreeMap<u64, u32>,
    pub(super) recalled: BTreeMap<u64, u32>,
    /// The leader that got the last worker credit. The next credit goes to the leader after it.
    pub(super) last_granted: u64,
    pub(super) worker: WorkerSender,
}

pub(super) enum Held {
    /// The worker executes the task that this leader sent. `None` if the worker had the task before
    /// its stream began, or if the link to the leader is down.
    Executing(Option<u64>),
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
    /// Types of the tasks that the worker can execute. Only for display.
    pub task_types: Vec<String>,
    /// When the worker's stream began.
    pub since: Instant,
    /// True if an operator has drained the worker: it gets no new tasks.
    pub drained: bool,
    /// Queues that the worker serves.
    pub queues: Vec<String>,
    /// How many tasks the worker takes at a time.
    pub capacity: u32,
    /// How many tasks the worker executes now.
    pub tasks: u32,
}

impl Session {
    pub(super) fn executing(&self) -> u32 {
        self.executing.values().sum()
    }

    /// True if the API key of the worker is not valid for the namespace of a lease.
    pub(super) fn is_foreign(&self, lease: &Bytes) -> bool {
        let labels = &self.register.labels;
        labels.contains_key(NAMESPACES) && LeaseName::decode(lease).is_some_and(|name| !may_serve(labels, &name.key.namespace))
    }

    /// Records whether the worker executes a lease's task or has reported its outcome. Returns the
    /// previous record.
    pub(super) fn hold(&mut self, lease: Bytes, held: Held) -> Option<Held> {
        if let Held::Executing(by) = held {
            *self.executing.entry(by).or_default() += 1;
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
        if let Some(Held::Executing(by)) = held
            && let Some(count) = self.executing.get_mut(by)
        {
            *count = count.saturating_sub(1);
        }
    }

    /// Capacity that is neither in use nor granted to a leader. Negative if tasks were delivered
    /// again, or if the capacity was lowered.
    pub(super) fn free(&self) -> i64 {
        let capacity = if self.drained { 0 } else { self.capacity };
        i64::from(capacity) - i64::from(self.executing()) - self.idle.values().map(|idle| i64::from(*idle)).sum::<i64>()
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
                held: self.held.keys().cloned().collect(),
                shard,
            })),
        }
    }

    /// How many of the tasks that wait at a leader this worker could take.
    pub(super) fn wanted_by(&self, demands: Option<&Demands>) -> u32 {
        let Some(demands) = demands else { return 0 };
        let of_queue = self.register.queues.iter().filter_map(|queue| demands.get(queue)).flatten();
        let fitting = of_queue.filter(|(selectors, _)| selectors.is_empty() || fits(selectors, &self.register.labels));
        fitting.fold(0, |sum, (_, waiting)| sum.saturating_add(*waiting))
    }

    /// The worker's session, as operators see it.
    pub(super) fn view(&self) -> SessionView {
        SessionView {
            name: self.register.name.clone(),
            incarnation: self.register.incarnation.clone(),
            labels: self.register.labels.clone(),
            task_types: self.register.task_types.clone(),
            since: self.since,
            drained: self.drained,
            queues: self.register.queues.clone(),
            capacity: self.capacity,
            tasks: self.executing(),
        }
    }
}
