//! Arranges the steps of a run as a tree. The steps of a container are below the container, and the
//! compensation of a step is below the step.

use std::collections::BTreeMap;

use quorus_engine::RoleName;
use quorus_proto::v1::{StepState, StepStatus};

/// Suffix of the id of a compensation. The rest of the id is the step that it undoes.
const COMPENSATION: &str = ":compensate";

/// All steps in the order in which they are shown, each with its depth in the tree.
///
/// Compensations, guards and the steps of `on_attention` are left out until they have begun.
pub fn ordered(steps: &[StepState]) -> Vec<(usize, &StepState)> {
    let known: BTreeMap<&str, &StepState> = steps.iter().map(|step| (step.step.as_str(), step)).collect();
    let mut children: BTreeMap<&str, Vec<&StepState>> = BTreeMap::new();
    for step in steps.iter().filter(|step| is_shown(step)) {
        // If the parent step is not in the list, the step is shown at the top level.
        let parent = parent_of(step);
        let parent = if known.contains_key(parent) { parent } else { "" };
        children.entry(parent).or_default().push(step);
    }
    let mut ordered = Vec::with_capacity(steps.len());
    let mut waiting: Vec<(usize, &StepState)> = roots(&children);
    while let Some((depth, step)) = waiting.pop() {
        ordered.push((depth, step));
        let below = children.get(step.step.as_str()).into_iter().flatten().rev();
        waiting.extend(below.map(|child| (depth + 1, *child)));
    }
    ordered
}

/// The name of a step without the part that repeats the step above it.
pub fn label(step: &StepState) -> String {
    if step.step.ends_with(COMPENSATION) {
        return "undo".to_owned();
    }
    match step.step.strip_prefix(&step.parent).and_then(|rest| rest.strip_prefix('.')) {
        Some(rest) => rest.to_owned(),
        None => super::named(&step.step, &step.item_name),
    }
}

fn roots<'a>(children: &BTreeMap<&str, Vec<&'a StepState>>) -> Vec<(usize, &'a StepState)> {
    children.get("").into_iter().flatten().rev().map(|step| (0, *step)).collect()
}

fn parent_of(step: &StepState) -> &str {
    step.step.strip_suffix(COMPENSATION).unwrap_or(&step.parent)
}

fn is_shown(step: &StepState) -> bool {
    let begun = !matches!(step.status(), StepStatus::Unspecified | StepStatus::Pending);
    match RoleName::from_name(&step.role) {
        Some(RoleName::Compensation | RoleName::Guard | RoleName::OnAttention) => {
            begun && !(step.status() == StepStatus::Cancelled && step.ready_at.is_none())
        }
        _ => true,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn step(id: &str, parent: &str) -> StepState {
        StepState { step: id.into(), parent: parent.into(), status: StepStatus::Succeeded as i32, ..StepState::default() }
    }

    #[test]
    fn what_a_container_holds_stands_under_it() {
        let undo = StepState { role: "compensation".into(), ..step("shift:compensate", "canary") };
        let pending = StepState { role: "compensation".into(), status: StepStatus::Pending as i32, ..step("first:compensate", "") };
        let steps = [
            step("first", ""),
            step("canary", ""),
            step("shift", "canary"),
            step("regions", ""),
            StepState { item_name: "eu".into(), ..step("regions[0]", "regions") },
            StepState { item_name: "eu".into(), ..step("regions[0].deploy", "regions[0]") },
            undo,
            pending,
            step("last", ""),
        ];
        let shown: Vec<_> = ordered(&steps).into_iter().map(|(depth, step)| format!("{}{}", " ".repeat(depth), label(step))).collect();
        assert_eq!(shown, ["first", "canary", " shift", "  undo", "regions", " regions[0] (eu)", "  deploy", "last"]);
    }

    #[test]
    fn a_step_whose_container_is_not_there_stands_at_the_root() {
        let steps = [step("a[5].b", "a[5]")];
        assert_eq!(ordered(&steps).len(), 1);
        assert_eq!(label(&steps[0]), "b");
    }
}
