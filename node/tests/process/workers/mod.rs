//! Tests of how tasks reach workers.

mod budgets;
pub mod flow;
pub mod foreign_worker;
mod pools;
mod slots;
