//! The steps that have succeeded, but are not shown so because of a rollback. All views take this from the graph.

use std::collections::BTreeMap;

use quorus_proto::v1::{self, CompensationState, PlannedStep, StepState};

use super::{Subject, graph::plan, story::undone};
use crate::{
    graph::{Outline, Progress},
    parts::Tone,
    visitor::Visitor,
};

/// The tone and the words that replace "succeeded", by the path of the step.
pub(crate) type Rollbacks = BTreeMap<String, (Tone, String)>;

/// `unlisted` has items, and steps in them, that the run does not list. Reads the plan only if it matters.
pub(crate) async fn read(visitor: &Visitor, run: &v1::Run, unlisted: &[StepState]) -> Rollbacks {
    let has_containers = run.steps.iter().any(|step| step.scope.is_some());
    let subject = Subject { namespace: &run.namespace, run_id: &run.run_id, run_uid: run.run_uid.clone() };
    // Without the plan, only the compensation of a step itself counts.
    let plan = if has_containers && has_begun(run) { Box::pin(plan(visitor, &subject, run)).await.ok() } else { None };
    of(run, &plan.unwrap_or_default(), unlisted)
}

pub(crate) fn of(run: &v1::Run, plan: &[PlannedStep], unlisted: &[StepState]) -> Rollbacks {
    if !has_begun(run) {
        return Rollbacks::new();
    }
    let outline = Outline::new(plan);
    let mut progress = Progress::new(run, &outline, undone(run));
    progress.add(unlisted);
    progress.in_place_of_success()
}

fn has_begun(run: &v1::Run) -> bool {
    let mut compensations = run.steps.iter().map(StepState::compensation).chain([run.compensation()]);
    compensations.any(|compensation| compensation != CompensationState::Unspecified)
}
