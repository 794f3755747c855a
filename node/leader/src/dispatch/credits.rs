//! The credits that one decision has taken. A credit is a free slot of a worker. Credits that the decision
//! does not spend are returned when this value is dropped.

use quorus_engine::{Credits, PlannedStep, PlannedTask, Route, RunInfo, RunUid, StepId, WorkerId};

use super::{Dispatcher, Selectors, SubQueue};
use crate::mailboxes::{Credit, ReservedCredit};

/// The credits that one decision takes. Each credit names the worker's session that granted it. Dropping this value
/// returns the credits that were not spent.
pub struct CreditDraw<'a> {
    dispatcher: &'a Dispatcher,
    /// The namespace of the run.
    namespace: &'a str,
    taken: Vec<Credit>,
    succeeded: Option<(RunUid, StepId)>,
}

impl<'a> CreditDraw<'a> {
    /// A new decision has no worker credits yet. `namespace` is that of the run.
    pub fn new(dispatcher: &'a Dispatcher, namespace: &'a str) -> Self {
        Self { dispatcher, namespace, taken: Vec::new(), succeeded: None }
    }

    /// Prefers the worker of this step for the next task. One packet then has both the answer to its outcome and that task.
    pub fn follow(&mut self, uid: RunUid, step: &StepId) {
        self.succeeded = Some((uid, step.clone()));
    }

    /// Adds a worker's credit that was reserved for this decision.
    pub fn add(&mut self, reserved: Option<ReservedCredit>) {
        self.taken.extend(reserved.and_then(ReservedCredit::take));
    }

    /// Removes a credit of this worker, to spend it on the lease of a task with these slots. `None` if the decision has no
    /// credit of this worker.
    pub fn spend(&mut self, worker: &WorkerId, slots: u32) -> Option<Credit> {
        let exact = self.taken.iter().position(|credit| credit.worker == *worker && credit.slots == slots);
        // A lease must not stay without a task if the run was migrated after its credit was taken.
        let place = exact.or_else(|| self.taken.iter().position(|credit| credit.worker == *worker))?;
        Some(self.taken.remove(place))
    }
}

impl Credits for CreditDraw<'_> {
    /// Takes no credit for a task that may count against limits: such a task is queued first, and
    /// waits for its permits.
    fn take(&mut self, queue: &str, route: Option<&Route>, step: &PlannedStep, task: &PlannedTask, info: &RunInfo) -> Option<WorkerId> {
        if self.dispatcher.is_limited(step, task, info) {
            return None;
        }
        let selectors = if task.selectors.is_empty() { Selectors::default() } else { task.selectors(route).clone().into() };
        let sub_queue = SubQueue { queue: queue.to_owned(), selectors, slots: task.slots, task_type: task.task_type.clone() };
        let credit = self.dispatcher.take_after(&sub_queue, self.namespace, self.succeeded.take())?;
        let worker = credit.worker.clone();
        self.taken.push(credit);
        Some(worker)
    }
}

impl Drop for CreditDraw<'_> {
    fn drop(&mut self) {
        for credit in self.taken.drain(..) {
            self.dispatcher.release(credit);
        }
    }
}
