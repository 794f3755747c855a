//! The words for the states of runs and steps. The command line and the web console both take them from here.
//!
//! The status in the API is not all that people need: a step that succeeded may have been undone, and a failed item
//! may have been redriven. Filters and JSON have the names of the API, see [`quorus_text::run_status`].
//!
//! - `outline.rs`: which steps a container holds.
//! - `rollback.rs`: how far each step is undone.
//! - `repairs.rs`: what became of failed items.
//! - `tolerated.rs`: the failures that a run has gone on after.

mod outline;
mod repairs;
mod rollback;
mod tolerated;

use quorus_engine::{KindName, RoleName};
use quorus_proto::v1::{Run, RunStatus, StepState, StepStatus};
use quorus_text as text;

pub use self::{
    outline::{Outline, is_loop, workflow_of_run},
    repairs::{Items, Settled, mark_repairs},
    rollback::{Rollback, States, compensation_inside, lists_remaining, needs_plan, rollbacks, scope_compensation},
    tolerated::{tolerant_loops, tolerated, tolerated_steps},
};

/// The state of a run or a step that waits for the decision of people.
pub const WAITS_FOR_APPROVAL: &str = "waits for approval";

/// The state of a durable function that waits for other code.
pub const BLOCKED: &str = "blocked";

/// The words for a status: `needs attention`.
pub fn run_status(status: RunStatus) -> String {
    text::run_status(status).replace('_', " ")
}

/// The state of a run. `waits_for_approval` is true if one of its steps does.
pub fn of_run(run: &Run, waits_for_approval: bool) -> String {
    match run.status() {
        status if run.paused => format!("{}, paused", run_status(status)),
        RunStatus::Running if waits_for_approval => WAITS_FOR_APPROVAL.to_owned(),
        status => run_status(status),
    }
}

/// The words for a step of which only the status and the kind are known. The kind can be empty.
pub fn step_status(status: StepStatus, kind: &str) -> String {
    match status {
        StepStatus::Awaiting if kind == KindName::Approval.name() => WAITS_FOR_APPROVAL.to_owned(),
        StepStatus::Leased => "running".to_owned(),
        status => text::step_status(status).replace('_', " "),
    }
}

/// The state of a step or an item.
pub fn of_step(state: &StepState, rollback: Rollback) -> String {
    match (state.status(), Settled::of(state), rollback.words()) {
        (StepStatus::Failed, Some(Settled::Redriven), _) => Settled::Redriven.word().to_owned(),
        (StepStatus::Failed, Some(settled), _) => format!("failed, {}", settled.word()),
        (StepStatus::Failed, _, Some(words)) => format!("failed, {words}"),
        (_, _, Some(words)) => words.to_owned(),
        (StepStatus::BackingOff, ..) if is_blocked(state) => BLOCKED.to_owned(),
        (StepStatus::Cancelled, ..) if !has_begun(state) => "not executed".to_owned(),
        // A guard never succeeds. It is stopped when the steps of its group have ended.
        (StepStatus::Cancelled, ..) if state.role == RoleName::Guard => "stopped".to_owned(),
        (status, ..) => step_status(status, &state.kind),
    }
}

/// True if the step was executed, or waits or works now.
pub fn has_begun(state: &StepState) -> bool {
    match state.status() {
        StepStatus::Pending | StepStatus::Unspecified | StepStatus::Skipped => false,
        // The API calls each step of an ended run that never began cancelled.
        StepStatus::Cancelled => state.ready_at.is_some(),
        _ => true,
    }
}

/// True if the step is a durable function that waits for other code.
pub fn is_blocked(step: &StepState) -> bool {
    step.ended_at.is_none() && step.journal.as_ref().is_some_and(|journal| journal.blocked > 0)
}

/// True if a step waits for the decision of people.
pub fn asks_people(step: &StepState) -> bool {
    step.approval.is_some() && step.status() == StepStatus::Awaiting
}
