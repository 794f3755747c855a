//! The decisions about the attempts of a task, from its queue to its outcome.

pub(super) mod attempt;
pub(super) mod backoff;
pub(super) mod checkpoint;
pub(super) mod complete;
mod errors;
pub(super) mod lease;
pub(super) mod limit_exceeded;
mod once;
mod policies;
pub(super) mod schedule;
pub(super) mod schedule_timeout;
