//! Retry: continues a run from the steps that failed. If the run undid its work, the undone steps
//! run again, too. [`super::reopen`] has the rules.

use super::{super::Decider, Justification};
use crate::{AttentionCause, Rejection, Repair, RunStatus};

pub(in super::super) fn retry(
    decider: &mut Decider<'_, '_, '_>,
    why: Justification<'_>,
    raise_budget: f64,
    keep_journal: bool,
) -> Result<(), Rejection> {
    let head = decider.draft.head();
    let cause = head.attention.as_ref().map(|attention| attention.cause);
    match head.status {
        RunStatus::Failed | RunStatus::Cancelled | RunStatus::Terminated | RunStatus::NeedsAttention => {}
        status @ RunStatus::Succeeded => return Err(Rejection::NothingToRetry(status)),
        status => return Err(Rejection::RunActive(status)),
    }
    let goes_forward = !matches!(cause, Some(AttentionCause::CompensationFailed | AttentionCause::CompensationTimeout));
    if goes_forward || raise_budget > 0.0 {
        decider.may_raise_budget(raise_budget)?;
    }
    if let Some(why) = (keep_journal && goes_forward).then(|| decider.objection_to_journals(&None, false)).flatten() {
        return Err(Rejection::JournalNotKept(format!("{why}. A plain retry calls all its steps again")));
    }
    decider.may_retake_slot()?;
    decider.raise_budget(raise_budget, why);
    // A retry that only goes on with an undo is a part of the repair before it.
    let keeps_journals = keep_journal || !goes_forward && decider.draft.head().keeps_journals;
    decider.record_repair(Repair::Retry, None, why, false, keeps_journals);
    match cause {
        Some(AttentionCause::CompensationFailed | AttentionCause::CompensationTimeout) => decider.go_on_back(),
        Some(AttentionCause::Hold | AttentionCause::NoReturn) | None => decider.go_forward(),
    }
    decider.review_everything();
    decider.catch_up()?;
    decider.settle();
    Ok(())
}
