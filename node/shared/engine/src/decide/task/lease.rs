//! Lease: a worker has room for a queued task and gets its lease.

use super::schedule::GenerationStart;
use crate::{Rejection, StepId, StepStatus, WorkerId, decide::Decider, run::States};

pub(in crate::decide) fn lease(decider: &mut Decider<'_, '_, '_>, step: &StepId, worker: &WorkerId) -> Result<(), Rejection> {
    decider.alive()?;
    let instance = decider.instance(step)?;
    let is_queued = decider.draft.current(&instance).is_some_and(|state| state.status == StepStatus::Queued);
    let task = instance.step.kind.task().filter(|_| is_queued).ok_or_else(|| Rejection::NotQueued(step.clone()))?;
    decider.not_paused()?;
    if decider.is_held_back(&instance) {
        return Err(Rejection::HeldBack(step.clone()));
    }
    if decider.fails_by_policy(&instance) {
        decider.settle();
        return Ok(());
    }
    if let Some(spent) = decider.spent(&instance) {
        if decider.draft.head().spent.is_some() {
            return Err(Rejection::BudgetSpent(spent));
        }
        decider.hold_for_budget(spent);
        decider.settle();
        return Ok(());
    }
    decider.lease(&instance, task, worker.clone(), GenerationStart::default());
    Ok(())
}
