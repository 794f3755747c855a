//! Tests of how tasks reach workers.

mod budgets;
mod flow;
pub mod foreign_worker;
mod pools;
mod slots;
