//! What operators do and no other load has.
//!
//! - `settings`: applies and deletes each kind of definition, and pauses, drains and overrides.
//! - `runs`: budgets, pools, checkpoints, dead letters, remarks, dry runs and parked runs.
//!
//! The invariants judge the runs. What only the answers show is checked here, and counted as `operations.checked`.

pub(super) mod runs;
pub(super) mod settings;

use std::time::Duration;

use tokio::time::Instant;

use super::Caller;
use crate::{gate, story::Story};

/// Pauses for a moment, and then until a leader has a fault, or this time is over. So few calls are enough to meet faults.
async fn await_fault(caller: &Caller, at_most: Duration) {
    let until = Instant::now() + at_most;
    while caller.pause(100).await && Instant::now() < until && !caller.story.look(|told| gate::is_under_fault(&told.faults)) {}
}

/// Checks one fact. `wrong` says what it means if the fact does not hold.
fn expect(story: &Story, holds: bool, wrong: impl std::fmt::Display) {
    story.count("operations.checked", 1);
    if !holds {
        story.find(format!("operations: {wrong}"));
    }
}
