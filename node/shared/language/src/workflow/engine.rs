//! The parts of the engine's planner that this crate uses.

pub use quorus_engine::{Plan, Problem};

use super::size::{Age, EXPRESSION_BYTES_MAX};
use crate::scale;

/// Plans a definition. Warnings are returned in either case.
pub(crate) fn plan(definition: &quorus_engine::Definition, age: Age) -> (Option<Plan>, Vec<Problem>) {
    match quorus_engine::plan_within(definition, if age == Age::New { scale::limit(EXPRESSION_BYTES_MAX) } else { usize::MAX }) {
        Ok(plan) => {
            let warnings = plan.warnings.clone();
            (Some(plan), warnings)
        }
        Err(problems) => (None, problems),
    }
}
