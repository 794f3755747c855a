//! Repeats starts that a restore has lost, and compares the idempotency keys of their tasks and child runs (ADR 0132).

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use parking_lot::Mutex;
use quorus_check::record::RecordedRun;
use quorus_sdk::{Client, v1};

use crate::{load::work, plan::FaultKind, scene::Scene, story::Story};

const REPEATED_MAX: usize = 12;

/// The starts that are still to be sent. Global, since a process has only one simulated world.
static WANTED: Mutex<Vec<v1::StartRunRequest>> = Mutex::new(Vec::new());

/// Asks for some of the lost starts. Each fourth gets another request id, so it means a new run. Returns the run ids of those.
pub(crate) fn repeat_lost(story: &Story, restored: &[RecordedRun]) -> BTreeSet<String> {
    let mut lost = story.look(|told| told.starts.clone());
    lost.retain(|start| work::self_ending().any(|name| name == start.workflow) && restored.iter().all(|run| run.run_id != start.run_id));
    lost.truncate(REPEATED_MAX);
    let mut meant_as_new = BTreeSet::new();
    for start in lost.iter_mut().skip(1).step_by(4) {
        start.request_id.push_str("-new");
        meant_as_new.insert(start.run_id.clone());
    }
    *WANTED.lock() = lost;
    meant_as_new
}

/// True if no start is left to send.
pub(crate) fn are_sent() -> bool {
    WANTED.lock().is_empty()
}

/// Sends the starts that are asked for. Never returns.
pub(crate) async fn send(client: &Client, story: &Story) -> turmoil::Result {
    loop {
        tokio::time::sleep(Duration::from_millis(200)).await;
        let Some(start) = WANTED.lock().last().cloned() else { continue };
        // The restore may have lost the workflow, too.
        let is_started = client.start_run(start).await.is_ok();
        story.count("keys.starts", usize::from(is_started));
        WANTED.lock().pop();
    }
}

/// Compares the runs of the old cluster with those of the restored one. Returns what is wrong.
pub(crate) fn judge(scene: &Scene, story: &Story, runs: [Vec<&RecordedRun>; 2], meant_as_new: &BTreeSet<String>) -> Vec<String> {
    // A period of keys begins with the simulated time, so a clock that jumps back may be in another.
    let jumps_back = scene.faults.iter().any(|fault| matches!(fault.what, FaultKind::ClockJump(_, by) if by < 0));
    let keys = story.look(|told| told.keys.clone());
    let [old, new] = runs.map(|runs| {
        let ids: BTreeMap<&str, &str> = runs.iter().map(|run| (run.run_uid.as_str(), run.run_id.as_str())).collect();
        let mut found = BTreeMap::new();
        // A run of these workflows has at most one child, whose id is random.
        for run in runs.iter().filter(|run| work::self_ending().any(|name| name == run.workflow)) {
            let root = ids.get(run.parent_uid.as_str()).copied().unwrap_or(run.run_id.as_str());
            for (step, key) in keys.get(&run.run_uid).into_iter().flatten() {
                found.insert((root.to_owned(), format!("{}/{step}", run.workflow)), (run.run_uid.clone(), key.clone()));
            }
        }
        found
    });
    let mut wrong = Vec::new();
    for (place, (uid, key)) in &new {
        let Some((_, lost_key)) = old.get(place).filter(|(old_uid, _)| old_uid != uid) else { continue };
        let ((root, step), is_same) = (place, key == lost_key);
        story.count(if is_same { "keys.same" } else { "keys.new" }, 1);
        match (meant_as_new.contains(root), is_same) {
            (true, true) => wrong.push(format!("{step} of the new run {root} has the idempotency key of a lost run")),
            (false, false) if !jumps_back => wrong.push(format!("{step} of the repeated run {root} has another idempotency key")),
            _ => {}
        }
    }
    wrong
}
