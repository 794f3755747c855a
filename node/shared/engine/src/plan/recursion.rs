//! Finds workflows that start themselves, directly or through others, with nothing that ends it.
//!
//! A child run is below its parent, so `max_depth` ends a recursion of children. A run that an `emit` step starts has depth 0,
//! so only an `if` ends a circle that has such a step.
//!
//! The depth is not counted across `emit`, because a long-lived workflow continues in this way. An hourly chain would
//! reach `max_depth` after six weeks.

use std::collections::{BTreeSet, VecDeque};
use std::iter::successors;
use std::sync::Arc;

use crate::{DEPTH_MAX_DEFAULT, Plan, PlannedKind, PlannedStep, Problem};

/// What ends a circle of starts. A way through several steps has the greatest of theirs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum End {
    /// The default of `max_depth`.
    DefaultDepth,
    /// A `max_depth` that the author has set.
    OwnDepth,
    /// Nothing, because the depth begins anew.
    Nothing,
}

/// A step that starts a workflow.
struct Start<'p> {
    step: &'p PlannedStep,
    workflow: &'p str,
    end: End,
}

/// The warning for the `workflow` at `path`. `through` names the workflows that start each other, and ends with its own.
pub(super) fn starts_itself(path: &str, through: &[&str]) -> Problem {
    let (code, how) = way_in_words(through);
    let message = format!("the workflow starts itself{how}: if nothing ends that, it fails at a depth of {DEPTH_MAX_DEFAULT} runs");
    Problem::error(format!("{path}.name"), code, message).with_hint("set `max_depth` to the depth that you expect").as_warning()
}

fn way_in_words(through: &[&str]) -> (&'static str, String) {
    match through {
        [] | [_] => ("starts-itself", String::new()),
        [others @ .., _] => ("starts-itself-indirectly", format!(" through `{}`", others.join("`, `"))),
    }
}

/// The warning for a circle that begins with `first`. `None` if its author has limited it.
fn warning(first: &Start<'_>, through: &[&str], end: End) -> Option<Problem> {
    let path = &first.step.path;
    match end {
        End::DefaultDepth => Some(starts_itself(&format!("{path}.workflow"), through)),
        End::OwnDepth => None,
        End::Nothing => {
            let field = if first.end == End::Nothing { "emit.signal.workflow" } else { "workflow.name" };
            let (code, how) = way_in_words(through);
            let message = format!("the workflow starts itself{how} without end: `max_depth` does not count runs that `emit` starts");
            let hint = "give the `emit` step an `if` that ends it; for work that repeats, use a schedule";
            Some(Problem::error(format!("{path}.{field}"), code, message).with_hint(hint).as_warning())
        }
    }
}

/// A warning for each `emit` step that always starts its own workflow.
pub(super) fn own_successors(name: &str, steps: &[PlannedStep]) -> Vec<Problem> {
    let own = starts(name, steps).filter(|start| start.workflow == name && start.end == End::Nothing);
    own.filter_map(|start| warning(&start, &[name], start.end)).collect()
}

/// A warning for each step through which a workflow starts itself by way of other workflows. `find` returns the latest
/// version of a workflow. The plan itself has the warnings about steps that name their own workflow.
pub fn indirect_recursions(plan: &Plan, mut find: impl FnMut(&str) -> Option<Arc<Plan>>) -> Vec<Problem> {
    let mut warnings = Vec::new();
    // Workflows that are known not to lead back stay in this set, so each is read at most once for each `End`.
    let mut seen = BTreeSet::new();
    for first in starts(&plan.name, &plan.steps).filter(|start| start.workflow != plan.name) {
        let mut ways = VecDeque::from([(vec![first.workflow.to_owned()], first.end)]);
        while let Some((way, end)) = ways.pop_front() {
            let Some(last) = way.last() else { continue };
            if *last == plan.name {
                let through: Vec<&str> = way.iter().map(String::as_str).collect();
                let Some(found) = warning(&first, &through, end) else { continue };
                warnings.push(found);
                seen.clear();
                break;
            }
            if seen.insert((last.clone(), end))
                && let Some(next) = find(last)
            {
                let longer = |start: Start<'_>| (way.iter().cloned().chain([start.workflow.to_owned()]).collect(), end.max(start.end));
                ways.extend(starts(&next.name, &next.steps).map(longer));
            }
        }
    }
    warnings
}

/// The steps of the workflow `name` that start a workflow, without the `emit` steps that an `if` can skip.
fn starts<'p>(name: &'p str, steps: &'p [PlannedStep]) -> impl Iterator<Item = Start<'p>> {
    let has_if = |step| successors(Some(step), |step: &&PlannedStep| steps.get(step.parent?)).any(|step| step.condition.is_some());
    steps.iter().filter_map(move |step| match &step.kind {
        PlannedKind::Workflow(child) => {
            Some(Start { step, workflow: &child.name, end: if child.max_depth.is_some() { End::OwnDepth } else { End::DefaultDepth } })
        }
        PlannedKind::Task(task) if !task.starts.is_empty() && !has_if(step) => {
            Some(Start { step, workflow: if task.starts == "${run.workflow}" { name } else { &task.starts }, end: End::Nothing })
        }
        _ => None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{ChildDefinition, Definition, EmitDefinition, Kind, SignalTarget, StepDefinition, plan};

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

    fn emitting(name: &str, next: &str, condition: &str) -> Arc<Plan> {
        let signal = Some(SignalTarget { run_id: "r".into(), name: "go".into(), start: true, workflow: next.into(), input: None });
        let kind = Some(Kind::Emit(EmitDefinition { event_type: "t".into(), signal, ..EmitDefinition::default() }));
        let steps = vec![StepDefinition {
            id: "next".into(),
            kind,
            condition: (!condition.is_empty()).then(|| condition.into()),
            ..StepDefinition::default()
        }];
        Arc::new(plan(&Definition { name: name.into(), steps, ..Definition::default() }).unwrap())
    }

    #[test]
    fn a_workflow_that_starts_itself_by_a_signal_gets_a_warning_unless_a_condition_can_end_that() {
        for name in ["a", "${run.workflow}"] {
            let warnings = &emitting("a", name, "").warnings;
            assert_eq!(warnings.iter().map(|warning| warning.code).collect::<Vec<_>>(), ["starts-itself"]);
            assert!(warnings[0].path.ends_with(".emit.signal.workflow"), "{}", warnings[0].path);
        }
        assert!(emitting("a", "a", "input.n < 9").warnings.is_empty() && emitting("a", "b", "").warnings.is_empty());
    }

    #[test]
    fn max_depth_does_not_end_a_circle_that_has_a_signal() {
        let warnings = |first: Arc<Plan>, second: Arc<Plan>| indirect_recursions(&first, |name| (name == "b").then(|| second.clone()));
        for found in [warnings(starting("a", "b", 5), emitting("b", "a", "")), warnings(emitting("a", "b", ""), starting("b", "a", 5))] {
            assert!(found[0].message.starts_with("the workflow starts itself through `b` without end"), "{found:?}");
        }
        assert!(warnings(starting("a", "b", 5), emitting("b", "a", "input.again")).is_empty());
    }
}
