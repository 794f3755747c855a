//! The feature in which tasks of the load have `on_crash: fail`, so they meet all faults of the seed.
//!
//! None may be leased or begun twice. The invariant about compensations checks that an interrupted one counts as in doubt.

use std::collections::{BTreeMap, BTreeSet};

use quorus_check::record::Evidence;
use quorus_sdk::{LedgerEvent, v1::EventType};

use super::Feature;
use crate::scene::Scene;

/// The ids of these tasks. Their inputs plan no failures.
const STEPS: [&str; 7] = ["item", "join", "slow", "first", "before", "reserve", "charge"];

/// After a restore, the tasks would wait for a person, and the simulation has none.
pub(crate) fn is_active(scene: &Scene) -> bool {
    scene.features.has(Feature::Once) && !scene.features.has(Feature::Backup)
}

/// The steps of a workflow of the load, as this seed has them.
pub(crate) fn steps(scene: &Scene, steps: &str) -> String {
    let line = |line: &str| {
        let is_once = is_active(scene) && STEPS.iter().any(|id| line.contains(&format!("{{id: {id},")));
        line.replacen("{type: work}", "{type: work, on_crash: fail}", usize::from(is_once))
    };
    steps.split_inclusive('\n').map(line).collect()
}

/// Returns the violations.
pub(crate) fn judge(evidence: &Evidence, seen: &mut BTreeMap<String, u64>) -> Vec<String> {
    let is_once = |step: &str| step.rsplit('.').next().is_some_and(|id| STEPS.contains(&id));
    let (mut begun, mut interrupted, mut violations) = (BTreeSet::new(), 0, Vec::new());
    for entry in evidence.ledger.iter().filter(|entry| entry.event == LedgerEvent::Begin && is_once(&entry.step)) {
        if !begun.insert((&entry.run_uid, &entry.step)) || entry.attempt > 1 {
            violations.push(format!("once: step {} of {} began again, as attempt {}", entry.step, entry.run_id, entry.attempt));
        }
    }
    for run in evidence.histories().values() {
        let ends = run.events.iter().filter(|event| event.r#type() == EventType::StepEnded && is_once(&event.step));
        interrupted += ends.filter(|end| end.failure.as_ref().is_some_and(|failure| failure.r#type == "QuorusInterrupted")).count();
    }
    seen.extend([("once.begun".to_owned(), begun.len() as u64), ("once.interrupted".to_owned(), interrupted as u64)]);
    violations
}
