//! The decisions about the attempts of a task, from its queue to its outcome.

pub(super) mod attempt;
pub(super) mod backoff;
pub(super) mod checkpoint;
pub(super) mod complete;
pub(super) mod lease;
mod once;
mod policies;
pub(super) mod schedule;
pub(super) mod schedule_timeout;
