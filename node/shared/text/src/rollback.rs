//! The lines that say what the rollback of a run has undone, and what remains.

use quorus_proto::v1::RunReasonKind;

use super::Reason;

/// The subject of a line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RollbackLine {
    /// The steps that were undone by a rollback that has ended.
    RolledBack,
    /// The steps that were undone by a rollback that has not ended.
    UndoneSoFar,
    /// The steps whose compensations are active.
    BeingUndone,
    /// The steps whose compensations have failed, or were stopped.
    NotUndone,
    /// The steps that the rollback has not reached yet.
    Due,
    /// The steps that could be undone, while no rollback is under way.
    NotRolledBack,
    /// The steps whose compensations were skipped.
    Kept,
    /// The steps that have succeeded, and have no compensation.
    Done,
    /// The steps that may have had an effect, and have no compensation.
    InDoubt,
}

impl RollbackLine {
    /// The line about these steps.
    pub fn with(self, steps: &str) -> Reason {
        let heading = match self {
            Self::RolledBack => "rolled back; undone",
            Self::UndoneSoFar => "undone so far",
            Self::BeingUndone => "being undone",
            Self::NotUndone => "remains, because the compensation did not succeed",
            Self::Due => "still to be undone",
            Self::NotRolledBack => "remains, not rolled back",
            Self::Kept => "remains, because the compensation was skipped",
            Self::Done => "remains, has no compensation",
            Self::InDoubt => "may have had an effect, has no compensation",
        };
        Reason::new(RunReasonKind::Rollback, format!("{heading}: {steps}"))
    }
}
