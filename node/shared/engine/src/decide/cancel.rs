//! Cancel: stops the run in order. It undoes its work unless the command says otherwise, and then
//! executes `finally`.

use super::Decider;
use crate::{AttentionCause, EventKind, OnFailure, Phase, Principal, Rejection, RunStatus};

/// Each step that is asked to stop gets a copy of the reason. The longest copy, in characters.
const COPY_CHARS_MAX: usize = 4096;
/// All these copies together, in characters.
const COPIES_CHARS_MAX: usize = 4 * 1024 * 1024;

/// Cancelling again, or while the run is already undoing its work, changes nothing. A run that was
/// held after a failure is cancelled like a running one.
pub(super) fn cancel(decider: &mut Decider<'_, '_, '_>, principal: &Principal, reason: &str, compensate: bool) -> Result<(), Rejection> {
    let head = decider.draft.head();
    match head.status {
        RunStatus::Running if head.phase() == Phase::Finally => return Ok(()),
        RunStatus::Running | RunStatus::Queued => {}
        RunStatus::NeedsAttention => {
            let cause = head.attention.as_ref().map(|attention| attention.cause).unwrap_or_default();
            match cause {
                AttentionCause::Hold => {}
                // Without the cancel, the run would go forward again after rewinding.
                _ if head.phase() == Phase::Rewinding => {}
                // Without compensation the run can end without going back past the point of no
                // return.
                AttentionCause::NoReturn if !compensate => {}
                AttentionCause::NoReturn | AttentionCause::CompensationFailed | AttentionCause::CompensationTimeout => return Ok(()),
            }
            let phase = if head.phase() == Phase::Rewinding { Phase::Rewinding } else { Phase::Forward };
            decider.push(EventKind::RunReopened { phase, deadline: None, notify: None });
        }
        // The run is stopping already, but has not yet decided whether to undo its work. This
        // cancel can still change that.
        RunStatus::Failing | RunStatus::Cancelling if decider.would_turn_otherwise(compensate) => {
            decider.push(EventKind::RunCancelRequested { principal: principal.clone(), reason: reason.to_owned(), compensate });
            return Ok(());
        }
        RunStatus::Compensating if head.phase() == Phase::Rewinding => {}
        RunStatus::Failing | RunStatus::Cancelling | RunStatus::Compensating | RunStatus::Cancelled => return Ok(()),
        status @ (RunStatus::Succeeded | RunStatus::Failed | RunStatus::Terminated) => return Err(Rejection::RunEnded(status)),
    }
    decider.push(EventKind::RunCancelRequested { principal: principal.clone(), reason: reason.to_owned(), compensate });
    let open = decider.draft.index.open.from(std::ops::Bound::Unbounded).count();
    let copy = quorus_rules::cut(reason, COPY_CHARS_MAX.min(COPIES_CHARS_MAX / open.max(1)));
    decider.stop_steps(&None, if reason.is_empty() { "the run was cancelled" } else { copy.as_str() });
    decider.settle();
    Ok(())
}

impl Decider<'_, '_, '_> {
    /// True if this cancel changes what a stopping run does next. Without it the run would be held
    /// for attention, or would undo work that the cancel wants to keep. If an earlier cancel keeps
    /// the work, a later one does not override that.
    fn would_turn_otherwise(&self, compensate: bool) -> bool {
        let head = self.draft.head();
        let is_held = head.cancelled_by.is_none() && self.draft.run.plan().on_failure == OnFailure::Hold;
        let undoes = head.cancelled_by.is_none() || head.cancel_compensates;
        matches!(head.phase(), Phase::Stopping | Phase::Observing) && (is_held || undoes && !compensate)
    }
}
