//! Starts the tasks and threads of a node, so that none of them ends unnoticed. A lint forbids other ways.
//!
//! A task may be restartable only if its next start repairs whatever it has left half done. A task that hangs is not
//! noticed.
//!
//! - [`Tasks::restartable`]: the task is started again, after a growing pause.
//! - [`Tasks::vital`]: its end stops the node.
//! - [`short`]: the work of one request or connection, which ends by itself.
//!
//! The callers name their own kinds of tasks: [`RestartableKind`], [`VitalKind`].
//!
//! Invariant: a background task may end only after its token was cancelled. An earlier return is a failure, like a panic. A
//! task that can finish its work gets a token of its own, and cancels it.

#![cfg_attr(test, allow(clippy::unwrap_used))]
#![expect(clippy::disallowed_methods, reason = "all other crates of a node start their tasks through this one")]

mod record;
mod start;
#[cfg(test)]
mod tests;

pub use record::{Failure, PlannedEnd, Tasks, failing_sentence};
pub use start::short;

/// Names a task that is started again. Wherever it ends, it leaves nothing half changed that its next start does not repair.
pub trait RestartableKind: Into<&'static str> {}

/// Names a task whose end stops the node. It may leave shared state half changed, or the node is not safe without it.
pub trait VitalKind: Into<&'static str> {}
