//! The record of injected faults.

use serde::{Deserialize, Serialize};

/// A record about a fault. A fault that lasts has a record for its begin and one for its end, both
/// with the same id.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fault {
    /// Unique for each fault of an experiment.
    pub id: u64,
    /// The kind in the catalogue of faults: `kill`, `pause`, `partition`, `clock-offset`,
    /// `worker-kill`, ... Or [`Self::OWN`].
    pub kind: String,
    /// The targets: `node-1`, `worker-2`, `link-1-3` (from node 1 to node 3).
    pub targets: Vec<String>,
    /// What the record says: the fault began, ended, or could not be injected.
    pub phase: FaultPhase,
    /// Time of the record, in microseconds.
    pub at_us: u64,
    /// The shards that the targets led when the fault began.
    #[serde(default)]
    pub led_shards: Vec<u32>,
    /// Parameters and observations, as text for people.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub note: String,
}

impl Fault {
    /// The kind of a fault that an action of the experiment causes by itself. Its note is the name of the action.
    pub const OWN: &str = "own";
}

/// What a record says about its fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FaultPhase {
    /// The fault is in force or, for an event such as a kill, has happened.
    Installed,
    /// The fault is over.
    Healed,
    /// The fault was not injected.
    Skipped,
    /// The injection was tried, and it is not known whether the fault is in force.
    Indeterminate,
}
