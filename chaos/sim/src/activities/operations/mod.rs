//! What operators do and no other load has.
//!
//! - `settings`: applies and deletes each kind of definition, and pauses, drains and overrides.
//! - `runs`: budgets, pools, checkpoints, dead letters, remarks, dry runs and parked runs.
//!
//! The invariants judge the runs. What only the answers show is checked here, and counted as `operations.checked`.

pub(super) mod runs;
pub(super) mod settings;

use crate::story::Story;

/// Checks one fact. `wrong` says what it means if the fact does not hold.
fn expect(story: &Story, holds: bool, wrong: impl std::fmt::Display) {
    story.count("operations.checked", 1);
    if !holds {
        story.find(format!("operations: {wrong}"));
    }
}
