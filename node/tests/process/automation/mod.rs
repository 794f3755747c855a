//! Tests of what a cluster does without being asked.

mod consequences;
mod hooks;
mod notifiers;
pub mod objectives;
pub mod schedules;
