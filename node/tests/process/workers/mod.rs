//! Tests of how tasks reach workers.

mod budgets;
mod containers;
mod encrypted;
mod files;
pub mod flow;
pub mod foreign_worker;
pub mod once;
mod pools;
mod scripts;
mod slots;
mod slow_storage;
mod stopping;
mod task_types;
