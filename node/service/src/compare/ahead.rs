//! Finds the steps that a run will need if nothing fails. Pure.

use std::collections::BTreeSet;

use quorus_engine::{Plan, PlannedStep, RunOn, StepStatus};
use quorus_node_state::store::LoadedRun;

/// The steps with a task that has still to find a worker, without those whose failure would not end the run.
pub fn tasks_ahead<'p>(plan: &'p Plan, run: &LoadedRun) -> Vec<&'p PlannedStep> {
    let waits = |step: &PlannedStep| {
        run.steps
            .get(&step.id)
            .is_none_or(|state| matches!(state.status, StepStatus::Pending | StepStatus::Queued | StepStatus::BackingOff))
    };
    let is_optional =
        |step| std::iter::successors(Some(step), |step: &&PlannedStep| plan.steps.get(step.parent?)).any(|step| step.continue_on_error.any);
    steps_ahead(plan, run).into_iter().filter(|step| step.kind.task().is_some() && waits(step) && !is_optional(*step)).collect()
}

/// The steps that have not ended, without those that still depend on a condition or on a failure.
pub(super) fn steps_ahead<'p>(plan: &'p Plan, run: &LoadedRun) -> Vec<&'p PlannedStep> {
    let mut found = Vec::new();
    add_scope(plan, run, &plan.body, &mut found);
    found
}

fn add_scope<'p>(plan: &'p Plan, run: &LoadedRun, scope: &[usize], found: &mut Vec<&'p PlannedStep>) {
    let mut steps: Vec<&PlannedStep> = scope.iter().map(|index| &plan.steps[*index]).collect();
    // A step has a higher level than all that it needs.
    steps.sort_by_key(|step| step.level);
    // The steps that will be reached, and those of them that will be executed.
    let (mut reached, mut executed) = (BTreeSet::new(), BTreeSet::new());
    for step in steps {
        let status = run.steps.get(&step.id).map_or(StepStatus::Pending, |state| state.status);
        let is_met = |index: usize, succeeded: bool, skipped: bool| {
            succeeded && if skipped { reached.contains(&index) } else { executed.contains(&index) }
        };
        let is_reached = match step.run_on {
            RunOn::Success => step.needs.iter().all(|need| is_met(need.index, need.accept.succeeded, need.accept.skipped)),
            RunOn::Always => true,
            RunOn::Failure => false,
        };
        let is_executed = match status {
            StepStatus::Pending => is_reached && step.condition().is_none(),
            status => status != StepStatus::Skipped,
        };
        reached.extend((is_reached || is_executed).then_some(step.index));
        executed.extend(is_executed.then_some(step.index));
        if is_executed && !status.is_final() {
            found.push(step);
            add_scope(plan, run, &step.body, found);
        }
    }
}

#[cfg(test)]
mod tests {
    use quorus_engine::StepState;

    use super::*;

    const WORKFLOW: &str = "
api_version: quorus/v1
kind: Workflow
metadata: {name: w}
spec:
  steps:
    - {id: build, task: {type: t}, compensate: {task: {type: t}}}
    - {id: rare, needs: [build], if: input.rare, task: {type: t}}
    - {id: after_rare, needs: [{step: rare, accept: [succeeded]}], task: {type: t}}
    - {id: optional, needs: [build], continue_on_error: true, task: {type: t}}
    - {id: page, needs: [build], run_on: failure, task: {type: t}}
    - {id: after_page, needs: [page], task: {type: t}}
    - {id: hosts, needs: [rare], for_each: {in: '${[1]}', steps: [{id: deploy, task: {type: t}}]}}
";

    fn ahead(states: &[(&str, StepStatus)]) -> Vec<String> {
        let plan = quorus_language::check(&quorus_language::load(WORKFLOW, "w.yaml").unwrap().workflow).0.unwrap();
        let mut run =
            LoadedRun { info: Default::default(), head: Default::default(), steps: Default::default(), signals: Default::default() };
        for (step, status) in states {
            run.steps.insert((*step).into(), Box::new(StepState { status: *status, ..StepState::default() }));
        }
        let mut ids: Vec<_> = tasks_ahead(&plan, &run).iter().map(|step| step.id.to_string()).collect();
        ids.sort();
        ids
    }

    #[test]
    fn only_tasks_that_a_good_run_still_needs_are_ahead() {
        use StepStatus::{Leased, Queued, Skipped, Succeeded};
        assert_eq!(ahead(&[("build", Queued)]), ["build", "deploy"]);
        assert_eq!(ahead(&[("build", Leased)]), ["deploy"]);
        assert_eq!(ahead(&[("build", Succeeded), ("rare", Queued)]), ["after_rare", "deploy", "rare"]);
        assert_eq!(ahead(&[("build", Succeeded), ("rare", Skipped)]), ["deploy"]);
        assert_eq!(ahead(&[("build", Succeeded), ("rare", Skipped), ("hosts", Succeeded)]), [""; 0]);
    }
}
