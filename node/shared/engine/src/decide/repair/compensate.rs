//! Compensate: undoes the work of a run that is held for attention or has ended. Both people and a
//! parent run can ask for it.

use super::{super::Decider, Justification};
use crate::{AttentionCause, EventKind, Phase, Rejection, Repair, RunStatus, StepId};

pub(in super::super) fn compensate(
    decider: &mut Decider<'_, '_, '_>,
    notify: Option<&StepId>,
    why: Justification<'_>,
) -> Result<(), Rejection> {
    let head = decider.draft.head();
    let status = head.status;
    let cause = head.attention.as_ref().map(|attention| attention.cause);
    match (status, cause) {
        (RunStatus::NeedsAttention, Some(AttentionCause::Hold | AttentionCause::NoReturn)) => {}
        (status, _) if status.is_final() => {}
        (status, _) => return Err(Rejection::RunActive(status)),
    }
    if head.no_return > 0 {
        return Err(Rejection::PastNoReturn(decider.bound_step().unwrap_or_else(|| StepId::from(""))));
    }
    let nothing = decider.draft.index.undo_in(&None).next().is_none();
    // A parent sends its request again if it has not recorded the answer.
    let is_repeated = notify == decider.draft.head().notify.as_ref();
    if nothing && status.is_final() && (notify.is_none() || is_repeated) {
        return Err(Rejection::NothingToCompensate(status));
    }
    decider.may_retake_slot()?;
    decider.repaired(Repair::Compensate, None, why, false);
    if status == RunStatus::Succeeded {
        // A run whose work was undone must not count as succeeded, so it ends as cancelled.
        let (principal, reason) = (why.principal.clone(), why.reason.to_owned());
        decider.push(EventKind::RunCancelRequested { principal, reason, compensate: true });
    }
    decider.reopen_run_for(Phase::Compensating, notify.cloned());
    decider.settle();
    Ok(())
}

impl Decider<'_, '_, '_> {
    fn bound_step(&self) -> Option<StepId> {
        self.draft.index.bound.first().cloned()
    }
}
