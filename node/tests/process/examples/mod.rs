//! Tests that execute the examples, and imported workflows.

mod imported;
mod observability;
pub mod scenarios;
mod small;
