//! Counts which kinds of steps the runs of a seed had, how these ended, and which rare paths were
//! taken.
//!
//! A load that never takes a path proves nothing about it. The sum over many seeds shows such a
//! path as a zero.

use std::collections::BTreeMap;

use quorus_check::{coverage::Coverage, in_shape, record::Evidence};
use quorus_sdk::v1::{EventType, StepStatus};

/// Kinds of steps with their usual outcome. They are always listed, so that a missing one shows as
/// zero.
const ENDS: [&str; 10] = [
    "task.succeeded",
    "wait.succeeded",
    "set.succeeded",
    "signal.succeeded",
    "approval.succeeded",
    "group.succeeded",
    "for_each.succeeded",
    "repeat.succeeded",
    "workflow.succeeded",
    "fail.failed",
];
/// Names in [`Coverage`] that count rare paths.
const PATHS: [&str; 11] = [
    "retries",
    "lease_expiries",
    "stale_completions_refused",
    "compensations",
    "compensations_under_fault",
    "timers",
    "signals",
    "approvals",
    "children",
    "attempts.released",
    "attempts.cancelled",
];

/// Counts steps by kind and outcome, and the rare paths.
pub(super) fn count(evidence: &Evidence, coverage: &Coverage) -> BTreeMap<String, u64> {
    let mut seen: BTreeMap<String, u64> = ENDS.iter().map(|end| ((*end).to_owned(), 0)).collect();
    for path in PATHS {
        seen.insert(path.to_owned(), coverage.get(path));
    }
    for run in evidence.histories().values() {
        let Some(shape) = evidence.shapes.get(&run.workflow) else { continue };
        let kinds: BTreeMap<&str, &str> = shape.steps.iter().map(|step| (step.step.as_str(), step.kind.as_str())).collect();
        for event in run.events.iter().filter(|event| event.r#type() == EventType::StepEnded) {
            let Some(kind) = kinds.get(in_shape(&event.step).as_str()) else { continue };
            let end = match event.step_status() {
                StepStatus::Succeeded => "succeeded",
                StepStatus::Failed => "failed",
                StepStatus::Skipped => "skipped",
                StepStatus::Cancelled => "cancelled",
                _ => continue,
            };
            *seen.entry(format!("{kind}.{end}")).or_default() += 1;
        }
    }
    seen
}
