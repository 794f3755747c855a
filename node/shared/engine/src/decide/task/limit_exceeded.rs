//! LimitExceeded: a queued task found no room in a limit that is set to `fail`. The step fails
//! without a retry and without doubt, since no attempt started.

use crate::decide::{Decider, reserved};
use crate::{Failure, Rejection, StepId, StepStatus, failure_type, run::States};

pub(in crate::decide) fn limit_exceeded(decider: &mut Decider<'_, '_, '_>, step: &StepId, limit: &str) -> Result<(), Rejection> {
    decider.alive()?;
    let instance = decider.instance(step)?;
    if decider.draft.current(&instance).is_none_or(|state| state.status != StepStatus::Queued) {
        return Err(Rejection::NotQueued(step.clone()));
    }
    decider.not_paused()?;
    if decider.withholds(&instance) {
        return Ok(());
    }
    let failure = reserved(failure_type::LIMIT_EXCEEDED, format!("the limit `{limit}` has no room"));
    decider.fail_step(&instance, Failure { non_retryable: true, nothing_done: true, ..failure });
    decider.settle();
    Ok(())
}
