//! Tests that execute the examples, and imported workflows.

mod drift;
mod git_sync;
mod imported;
mod observability;
pub mod scenarios;
mod small;
