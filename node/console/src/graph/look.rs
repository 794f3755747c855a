//! How the state of a step looks, in all views. Its words are those of the command line.

use quorus_engine::KindName;
use quorus_proto::v1::{StepState, StepStatus};
use quorus_views::states::{self, Rollback, Settled, has_begun};

use crate::parts::{Tone, step_tone};

/// What is shown in place of "succeeded".
pub(crate) fn look_of_rollback(rollback: Rollback) -> Option<(Tone, &'static str)> {
    let effects_remain = matches!(rollback, Rollback::Failed | Rollback::Partial | Rollback::Incomplete);
    rollback.words().map(|words| (if effects_remain { Tone::Unsure } else { Tone::Undone }, words))
}

/// The colour, the icon and the words for a state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Look {
    pub(crate) tone: Tone,
    pub(crate) words: String,
}

impl Look {
    pub(crate) fn of(state: &StepState, rollback: Rollback) -> Self {
        let has_failures = state.scope.as_ref().is_some_and(|scope| scope.failed > 0);
        let tone = match (state.status(), Settled::of(state), look_of_rollback(rollback)) {
            (StepStatus::Failed, Some(Settled::Redriven), _) => Tone::Good,
            (StepStatus::Failed, Some(_), _) => Tone::Quiet,
            (StepStatus::Failed, ..) => Tone::Bad,
            (_, _, Some((tone, _))) => tone,
            (StepStatus::Succeeded, None, _) if has_failures => Tone::Unsure,
            (StepStatus::BackingOff, ..) if states::is_blocked(state) => Tone::Unsure,
            (StepStatus::Awaiting, ..) if state.kind == KindName::Approval => Tone::Approval,
            (StepStatus::Cancelled, ..) if !has_begun(state) => Tone::Pending,
            (status, ..) => step_tone(status),
        };
        Self { tone, words: states::of_step(state, rollback) }
    }
}
