//! Starts the tasks and threads of a node, so that none of them ends unnoticed. A lint forbids other ways.
//!
//! - [`Tasks::restartable`]: the task is started again, after a growing pause.
//! - [`Tasks::vital`]: its end stops the node.
//! - [`short`]: the work of one request or connection, which ends by itself.
//!
//! Invariant: a background task may end only after its token was cancelled. An earlier return is a failure, like a panic. A
//! task that can finish its work gets a token of its own, and cancels it.

#![cfg_attr(test, allow(clippy::unwrap_used))]
#![expect(clippy::disallowed_methods, reason = "all other crates of a node start their tasks through this one")]

mod kind;
mod record;
mod start;
#[cfg(test)]
mod tests;

pub use kind::{RESTARTABLE, Restartable, SHARD_ACTORS, VITAL, Vital};
pub use record::{Failure, PlannedEnd, Tasks, failing_sentence};
pub use start::short;
