//! Builds an immutable plan from a definition, or reports all mistakes in it.
//!
//! A plan is built once and shared by all runs of a definition. Its steps keep the order of the
//! definition. Steps that become ready together start in this order. `check_*` find mistakes,
//! `build` fills in defaults and compiles expressions. The work is linear in the number of steps
//! and dependencies.

mod behind;
mod braces;
mod build;
mod builtin;
mod check_approvals;
mod check_constants;
mod check_fields;
mod check_graph;
mod check_names;
mod critical_path;
mod descriptions;
mod expressions;
mod flatten;
mod kinds;
mod matrix;
mod outputs;
mod problem;
mod reads;
mod recursion;
mod route;
mod search;
mod stop;
mod task;
mod types;

pub use behind::{ApprovalsBehind, FoundDefinition, WorkflowApprovals, approvals_behind};
pub use build::{plan, plan_within};
pub use builtin::{BUILTIN_QUEUE, BuiltIn, SECRET_MARKER};
pub use flatten::STEPS_MAX;
pub use kinds::{COMMAND_MEMBERS, STDIN_VARIABLE, container_cpu, container_memory};
pub use matrix::{FIELDS, KINDS};
pub(crate) use problem::did_you_mean;
pub use problem::{COMPARED_BYTES_MAX, Hint, Problem};
pub use recursion::indirect_recursions;
pub use route::Route;
pub(crate) use route::is_computed;
pub(crate) use search::SearchValue;
pub use stop::{stop_point, stoppable};
pub use task::{PlannedPool, PlannedTask, RetryPolicy, SLOTS_MAX};
pub use types::*;
