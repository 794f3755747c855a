//! The outcomes of an attempt, as its worker or the dispatcher reports them.

use crate::{Failure, NextRound, Payload, Suspension};

/// How an attempt ended, with the data of the report.
#[derive(Clone, Debug, PartialEq)]
pub enum Outcome {
    /// The attempt succeeded, with this output.
    Succeeded(Option<Payload>),
    /// The worker reported a failure.
    Failed(Failure),
    /// The attempt exceeded a timeout. The type of the failure says which one.
    TimedOut(Failure),
    /// The worker was lost, for this reason. Counts as a preemption.
    Abandoned(String),
    /// The worker gave the task back, with its last checkpoint. Counts as a preemption.
    Released(Option<Payload>),
    /// The function waits, and a later attempt continues it. Since format 5.
    Suspended(Box<Suspension>),
    /// The function waits for other code, for this reason. Since format 6.
    Blocked(Failure),
    /// The function begins again. Since format 6.
    Continued(NextRound),
    /// The attempt was asked to stop and did, or its grace period ended.
    Cancelled {
        /// True if the worker is sure that the attempt changed nothing.
        nothing_done: bool,
    },
}

impl Outcome {
    /// The kind of the outcome, without its data.
    pub fn kind(&self) -> OutcomeKind {
        match self {
            Self::Succeeded(_) => OutcomeKind::Succeeded,
            Self::Failed(_) => OutcomeKind::Failed,
            Self::TimedOut(_) => OutcomeKind::TimedOut,
            Self::Abandoned(_) => OutcomeKind::Abandoned,
            Self::Released(_) => OutcomeKind::Released,
            Self::Suspended(_) => OutcomeKind::Suspended,
            Self::Blocked(_) => OutcomeKind::Blocked,
            Self::Continued(_) => OutcomeKind::Continued,
            Self::Cancelled { .. } => OutcomeKind::Cancelled,
        }
    }
}

/// The kind of an outcome. Comparing it tells whether a repeated report agrees with the recorded
/// one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum OutcomeKind {
    /// The attempt succeeded.
    #[default]
    Succeeded,
    /// The worker reported a failure.
    Failed,
    /// The attempt exceeded a timeout.
    TimedOut,
    /// The worker was lost.
    Abandoned,
    /// The worker gave the task back.
    Released,
    /// The attempt was asked to stop and did.
    Cancelled,
    /// The function waits.
    Suspended,
    /// The function waits for other code.
    Blocked,
    /// The function begins again.
    Continued,
}
