//! Tests of what workflows and their runs can do.

pub mod approvals;
mod builtin;
mod children;
mod definitions;
mod earlier_runs;
mod index;
mod items;
mod lifecycle;
mod paused_workflow;
mod redrive;
mod starts;
mod traces;
mod waits;
