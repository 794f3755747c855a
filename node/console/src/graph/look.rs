//! How the state of a step looks, in all views.

use quorus_proto::v1::{StepState, StepStatus};
use quorus_spec::text;

use crate::parts::{Tone, step_tone};

/// How far a step is undone. For a container or an item, this includes the steps in it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Rollback {
    #[default]
    None,
    Running,
    /// Its compensation has failed, or was stopped.
    Failed,
    /// A restart undoes some of the steps in it, and keeps the others.
    Partial,
    /// The rollback of the steps in it has stopped, and effects remain.
    Incomplete,
    /// The rollback of the steps in it has ended. It is not known whether compensations were skipped.
    Ended,
    Complete,
}

impl Rollback {
    /// What is shown in place of "succeeded".
    pub(crate) fn look(self) -> Option<(Tone, &'static str)> {
        match self {
            Self::None => None,
            Self::Running => Some((Tone::Undone, "being undone")),
            Self::Failed => Some((Tone::Unsure, "not undone")),
            Self::Partial => Some((Tone::Unsure, "partly undone")),
            Self::Incomplete => Some((Tone::Unsure, "not fully undone")),
            Self::Ended => Some((Tone::Undone, "rolled back")),
            Self::Complete => Some((Tone::Undone, "undone")),
        }
    }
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
        let (tone, words) = match (state.status(), rollback.look()) {
            (StepStatus::Failed, Some((_, words))) => return Self { tone: Tone::Bad, words: format!("failed, {words}") },
            (_, Some(look)) => look,
            (StepStatus::Succeeded, _) if has_failures => (Tone::Unsure, "succeeded"),
            (StepStatus::Awaiting, _) if state.kind == "approval" => (Tone::Approval, "waits for approval"),
            (StepStatus::Leased, _) => (Tone::Busy, "running"),
            (StepStatus::Cancelled, _) if !has_begun(state) => (Tone::Pending, "not executed"),
            // A guard never succeeds. It is stopped when the steps of its group have ended.
            (StepStatus::Cancelled, _) if state.role == "guard" => (Tone::Quiet, "stopped"),
            (status, _) => return Self { tone: step_tone(status), words: text::step_status(status).replace('_', " ") },
        };
        Self { tone, words: words.to_owned() }
    }
}

/// True if the step was executed, or waits or works now.
pub(crate) fn has_begun(state: &StepState) -> bool {
    match state.status() {
        StepStatus::Pending | StepStatus::Unspecified | StepStatus::Skipped => false,
        // The API calls each step of an ended run that never began cancelled.
        StepStatus::Cancelled => state.ready_at.is_some(),
        _ => true,
    }
}
