//! The feature in which tasks of the load have `on_crash: fail`. They meet all faults of the seed, and further faults of workers.
//!
//! I23 checks that none is repeated, and I7 that an interrupted one counts as in doubt.
//!
//! The feature `doubts` adds workflows in which a failed step stops such tasks. Neither a parent's retry nor a skip may repeat them.

use std::{collections::BTreeMap, time::Duration};

use quorus_chaos_base::random::Rng;
use quorus_check::{InvariantResult, invariants::i23_at_most_once, record::Evidence};
use quorus_sdk::{
    Client, LedgerEvent,
    v1::{self, EventType},
};

use super::Feature;
use crate::{
    plan::{FaultKind, Planned, QUIET_END},
    scene::Scene,
};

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

/// Draws faults that cost leases: the last worker is cut off for longer than a lease, and the others die again and again.
/// These leases end before the load does, so the seed need not wait for them.
pub(crate) fn draw(scene: &Scene, first: u64) -> Vec<Planned> {
    if !is_active(scene) {
        return Vec::new();
    }
    let mut dice = Rng::for_purpose(scene.seed, "once");
    let (mut faults, mut at) = (Vec::new(), Duration::from_secs(5));
    let cut = scene.lease + Duration::from_secs(5);
    for id in first.. {
        at += Duration::from_millis(dice.between(4_000, 9_000));
        if at + cut + QUIET_END > scene.turmoil {
            break;
        }
        let (lasts, what) = if id == first + 1 {
            (cut, FaultKind::WorkerCut(scene.workers))
        } else {
            (Duration::from_millis(dice.between(200, 1_000)), FaultKind::WorkerKill(dice.between(1, scene.workers - 1)))
        };
        faults.push(Planned { id, at, lasts, what });
    }
    faults
}

fn is_once(step: &str) -> bool {
    step.rsplit('.').next().is_some_and(|id| STEPS.contains(&id))
}

/// Judges these tasks, and counts how many began and how many were interrupted.
pub(crate) fn judge(evidence: &Evidence, seen: &mut BTreeMap<String, u64>) -> InvariantResult {
    let begun = evidence.ledger.iter().filter(|entry| entry.event == LedgerEvent::Begin && is_once(&entry.step)).count();
    let mut interrupted = 0;
    for run in evidence.histories().values() {
        let ends = run.events.iter().filter(|event| event.r#type() == EventType::StepEnded && is_once(&event.step));
        interrupted += ends.filter(|end| end.failure.as_ref().is_some_and(|failure| failure.r#type == "QuorusInterrupted")).count();
    }
    seen.extend([("once.begun".to_owned(), begun as u64), ("once.interrupted".to_owned(), interrupted as u64)]);
    i23_at_most_once::judge(evidence, is_once)
}

/// Two tasks with `on_crash: fail`, and one whose failure stops them.
macro_rules! stopped {
    () => {
        "
    - {id: pay, task: {type: work, on_crash: fail}, with: {ms: 9000}}
    - {id: mail, task: {type: work, on_crash: fail}, with: {ms: 9000}}
    - {id: fails, task: {type: work}, with: {ms: 2000, fails: 99}, retry: {max_attempts: 1}}"
    };
}

/// The workflow whose steps clients skip.
pub(crate) const HELD: &str = "held";
const DOUBTS: [(&str, &str); 3] = [
    ("stopped", stopped!()),
    ("retrying", " [{id: child, workflow: {name: stopped}, retry: {max_attempts: 3, initial_interval: 500ms, jitter: none}}]"),
    (HELD, concat!(stopped!(), "\n  on_failure: hold")),
];

/// Not with a restore, as in [`is_active`].
pub(crate) fn has_doubts(scene: &Scene) -> bool {
    scene.features.has(Feature::Doubts) && !scene.features.has(Feature::Backup)
}

/// The workflows that this seed adds to the load. Those that are listed twice are started more often.
pub(crate) fn workflows(scene: &Scene) -> Vec<(&'static str, &'static str)> {
    if has_doubts(scene) { [&DOUBTS[..], &DOUBTS[1..]].concat() } else { Vec::new() }
}

/// Skips the steps of a run of [`HELD`] one by one. Returns false if it is too early for that.
pub(crate) async fn skip_all(client: &Client, run_id: &str) -> bool {
    let Ok(run) = client.get_run(v1::GetRunRequest { run_id: run_id.to_owned(), ..Default::default() }).await else { return true };
    if run.status() != v1::RunStatus::NeedsAttention {
        return false;
    }
    for step in ["fails", "pay", "mail"] {
        let (run_id, step, reason) = (run_id.to_owned(), step.to_owned(), "checked".to_owned());
        if client.skip_step(v1::SkipStepRequest { run_id, step, reason, ..Default::default() }).await.is_ok() {
            // A task that the skip has started again gets the time to begin.
            tokio::time::sleep(Duration::from_millis(500)).await;
        }
    }
    true
}

/// Judges the stopped tasks. Counts their unknown results by the workflow that a client has started, and the skips.
pub(crate) fn judge_doubts(evidence: &Evidence, seen: &mut BTreeMap<String, u64>) -> InvariantResult {
    let (result, unknown) = i23_at_most_once::judge_unknown(evidence, |step| matches!(step, "pay" | "mail"));
    seen.extend(DOUBTS.map(|(name, _)| (format!("doubts.{name}"), unknown.get(name).copied().unwrap_or(0))));
    let events = evidence.histories().into_values().filter(|run| run.workflow == HELD).flat_map(|run| &run.events);
    seen.insert("doubts.skips".to_owned(), events.filter(|event| event.r#type() == EventType::Repaired).count() as u64);
    result
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn workers_lose_leases_in_each_seed_and_the_other_faults_stay() {
        // None of these seeds begins with the first format, which the feature would change.
        for seed in 31..=44 {
            let faults = |features: &str| Scene::with(seed, Duration::from_secs(120), features.parse().unwrap()).faults;
            let (plain, with) = (faults(""), faults("once"));
            assert!(with.starts_with(&plain), "seed {seed}");
            let count = |kind: &str| with[plain.len()..].iter().filter(|fault| fault.what.kind() == kind).count();
            assert!(count("worker-kill") >= 7 && count("worker-cut") == 1, "seed {seed}");
        }
    }
}
