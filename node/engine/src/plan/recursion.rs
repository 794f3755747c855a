//! Finds workflows that start themselves, directly or through others, without a `max_depth`.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use crate::{DEPTH_MAX_DEFAULT, Plan, PlannedKind, PlannedStep, Problem};

/// The warning for the `workflow` at `path`. `through` names the workflows that start each other, and ends with its own.
pub(super) fn starts_itself(path: &str, through: &[&str]) -> Problem {
    let (code, how) = match through {
        [] | [_] => ("starts-itself", String::new()),
        [others @ .., _] => ("starts-itself-indirectly", format!(" through `{}`", others.join("`, `"))),
    };
    let message = format!("the workflow starts itself{how}: if nothing ends that, it fails at a depth of {DEPTH_MAX_DEFAULT} runs");
    Problem::error(format!("{path}.name"), code, message).with_hint("set `max_depth` to the depth that you expect").as_warning()
}

/// A warning for each step through which a workflow starts itself by way of other workflows. `find` returns the latest
/// version of a workflow. The plan itself has the warnings about steps that name their own workflow.
pub fn indirect_recursions(plan: &Plan, mut find: impl FnMut(&str) -> Option<Arc<Plan>>) -> Vec<Problem> {
    let mut warnings = Vec::new();
    // Workflows that are known not to lead back stay in this set, so each is read once.
    let mut seen = BTreeSet::new();
    for (step, first) in unlimited(plan).filter(|(_, name)| *name != plan.name) {
        let mut ways = VecDeque::from([vec![first.to_owned()]]);
        while let Some(way) = ways.pop_front() {
            let Some(last) = way.last() else { continue };
            if *last == plan.name {
                let through: Vec<&str> = way.iter().map(String::as_str).collect();
                warnings.push(starts_itself(&format!("{}.workflow", step.path), &through));
                seen.clear();
                break;
            }
            if seen.insert(last.clone())
                && let Some(next) = find(last)
            {
                ways.extend(unlimited(&next).map(|(_, name)| way.iter().cloned().chain([name.to_owned()]).collect::<Vec<_>>()));
            }
        }
    }
    warnings
}

/// The steps that start a workflow and have no `max_depth`, with the name of that workflow.
fn unlimited(plan: &Plan) -> impl Iterator<Item = (&PlannedStep, &str)> {
    plan.steps.iter().filter_map(|step| match &step.kind {
        PlannedKind::Workflow(child) if child.max_depth.is_none() => Some((step, child.name.as_str())),
        _ => None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{ChildDefinition, Definition, Kind, StepDefinition, plan};

    fn starting(name: &str, child: &str, max_depth: u32) -> Arc<Plan> {
        let kind = Some(Kind::Workflow(ChildDefinition { name: child.into(), max_depth, ..ChildDefinition::default() }));
        let steps = vec![StepDefinition { id: "next".into(), kind, ..StepDefinition::default() }];
        Arc::new(plan(&Definition { name: name.into(), steps, ..Definition::default() }).unwrap())
    }

    #[test]
    fn a_workflow_that_starts_itself_gets_a_warning_unless_it_names_a_depth() {
        assert_eq!(starting("a", "a", 0).warnings.iter().map(|warning| warning.code).collect::<Vec<_>>(), ["starts-itself"]);
        assert!(starting("a", "a", 5).warnings.is_empty());
    }

    #[test]
    fn a_recursion_through_other_workflows_is_found_and_one_among_them_is_not_followed_for_ever() {
        let warnings = |last: &str, max_depth| {
            let others = [starting("b", "c", 0), starting("c", last, max_depth)];
            indirect_recursions(&starting("a", "b", 0), |name| others.iter().find(|other| other.name == name).cloned())
        };
        assert!(warnings("a", 0)[0].message.starts_with("the workflow starts itself through `b`, `c`:"));
        assert!(warnings("a", 9).is_empty() && warnings("b", 0).is_empty() && warnings("unknown", 0).is_empty());
    }
}
