//! Warns of steps that act without an approval because the approval was skipped.
//!
//! A step that is skipped by its `if` lets the steps after it run. That is right for "ask only in production", and wrong
//! for "ask, and then act, only if the disk is full". So the author has to say which is meant.

use super::{PlannedKind, Problem, flatten::Flat};
use crate::{Kind, RunOn};

/// Checks the step with this index, which has this kind.
pub(super) fn check(flat: &Flat<'_>, index: usize, kind: &PlannedKind, problems: &mut Vec<Problem>) {
    let vertex = &flat.vertices[index];
    let acts = match kind {
        PlannedKind::Task(task) => !task.only_reads,
        kind => kind.is_container() || matches!(kind, PlannedKind::Workflow(_)),
    };
    let Some(step) = vertex.step().filter(|step| acts && step.condition.is_none() && step.run_on == RunOn::Success) else { return };
    for (position, need) in step.needs.iter().enumerate().filter(|(_, need)| need.accept.is_empty()) {
        let needed = flat.by_id.get(need.step.as_str()).and_then(|needed| flat.vertices[*needed].step());
        if needed.is_some_and(|needed| needed.condition.is_some() && matches!(needed.kind, Some(Kind::Approval(_)))) {
            let (id, ask) = (&step.id, &need.step);
            let message = format!("`{id}` runs without an approval if the `if` of `{ask}` is false");
            let hint = format!(
                "to skip it then, write `needs: [{{step: {ask}, accept: [succeeded]}}]`; \
                 to run it then, add `if: steps.{ask}.status in ['succeeded', 'skipped']`"
            );
            let path = format!("{}.needs[{position}]", vertex.path);
            problems.push(Problem::error(path, "skipped-approval", message).with_hint(hint).as_warning());
        }
    }
}
