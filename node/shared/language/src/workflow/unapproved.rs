//! Warns of steps that wait for an approval in a real run, but not in a dry run.

use std::collections::BTreeSet;

use quorus_engine::{Plan, PlannedStep, Problem, after_approval};

use crate::templates::origins::Traced;

const HINT: &str = "if only approved runs may execute it, write `if: \"!run.dry_run\"`; otherwise put it before the approval";

pub(crate) fn warnings(plan: &Plan) -> Vec<Traced> {
    let approved = after_approval(plan);
    let mut written = BTreeSet::new();
    for step in plan.steps.iter().filter(|step| step.read_only && approved[step.index]) {
        let outwards = || std::iter::successors(Some(step), |step| step.parent.map(|parent| &plan.steps[parent]));
        let is_shipped = |step: &PlannedStep| step.parameters().is_some_and(|used| used.template.starts_with("quorus/"));
        // Shipped templates only read in such steps, for example the plan of Terraform. That is what a dry run is for.
        let is_harmless = outwards().any(is_shipped) && step.kind.task().is_none_or(|task| task.secrets.names(None).is_empty());
        let is_decided = outwards().any(|step| step.condition().is_some_and(|condition| condition.contains("run.dry_run")));
        // The approval may be a part of the same template, where the remedy of the warning does not help.
        let place = outwards().filter(|step| step.parameters().is_some()).last().unwrap_or(step);
        if !is_harmless && !is_decided && approved[place.index] {
            written.insert(place.index);
        }
    }
    let warning = |index: usize| {
        let PlannedStep { id, path, read_only, .. } = &plan.steps[index];
        let what = if *read_only { format!("`{id}`") } else { format!("the steps of `{id}` that have `read_only`") };
        let message = format!("a dry run executes {what} without the approval before it, also with secrets");
        let problem = Problem::error(format!("{path}.id"), "unapproved-dry-run", message).with_hint(HINT).as_warning();
        Traced { problem, within: None, unknown: None, is_misspelt: false }
    };
    written.into_iter().map(warning).collect()
}
