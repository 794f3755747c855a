//! The lines that say what the rollback of a run has undone, and what remains.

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

const HEADINGS: [(RollbackLine, &str); 9] = [
    (RollbackLine::RolledBack, "rolled back; undone: "),
    (RollbackLine::UndoneSoFar, "undone so far: "),
    (RollbackLine::BeingUndone, "being undone: "),
    (RollbackLine::NotUndone, "remains, because the compensation did not succeed: "),
    (RollbackLine::Due, "still to be undone: "),
    (RollbackLine::NotRolledBack, "remains, not rolled back: "),
    (RollbackLine::Kept, "remains, because the compensation was skipped: "),
    (RollbackLine::Done, "remains, has no compensation: "),
    (RollbackLine::InDoubt, "may have had an effect, has no compensation: "),
];

impl RollbackLine {
    /// The line about these steps.
    pub fn with(self, steps: &str) -> String {
        HEADINGS.iter().filter(|(line, _)| *line == self).map(|(_, heading)| *heading).chain([steps]).collect()
    }

    /// True if a reason of a run is one of these lines.
    pub fn is_one(reason: &str) -> bool {
        HEADINGS.iter().any(|(_, heading)| reason.starts_with(heading))
    }
}
