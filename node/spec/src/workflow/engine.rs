//! The parts of the engine's planner that this crate uses.

pub use quorus_engine::{Plan, Problem};

/// Plans a definition. Warnings are returned in either case.
pub(crate) fn plan(definition: &quorus_engine::Definition) -> (Option<Plan>, Vec<Problem>) {
    match quorus_engine::plan(definition) {
        Ok(plan) => {
            let warnings = plan.warnings.clone();
            (Some(plan), warnings)
        }
        Err(problems) => (None, problems),
    }
}
