//! The activities for what the leader of group 0 decides: when runs start, how many may run, and which definitions exist.

pub(super) mod denials;
pub(super) mod keys;
pub(super) mod limits;
pub(super) mod pruning;
pub(super) mod schedules;
pub(super) mod sets;
pub(super) mod triggers;

use std::time::Duration;

use quorus_check::record::automation::Span;

use super::Caller;
use crate::story;

const SUCCEEDED: &str = "RUN_STATUS_SUCCEEDED";
/// The steps of a workflow with one task, which works as long as the input says.
const ONE_TASK: &str = "steps: [{id: a, task: {type: work}, with: {ms: '${input.ms}'}}]";
/// How long a driver waits after the faults for what the cluster still owes. The invariants then name what is missing.
const PATIENCE: Duration = Duration::from_secs(180);

/// Makes a call, and returns when it was under way.
async fn timed<T>(call: impl Future<Output = T>) -> (Span, T) {
    let from_us = story::now_us().cast_signed();
    let answer = call.await;
    (Span { from_us, to_us: story::now_us().cast_signed() }, answer)
}

/// Sleeps for a second. False once the patience is over.
async fn waits(caller: &Caller) -> bool {
    tokio::time::sleep(Duration::from_secs(1)).await;
    story::now() < caller.story.look(|told| told.faults_began).unwrap_or_default() + caller.scene.turmoil + PATIENCE
}
