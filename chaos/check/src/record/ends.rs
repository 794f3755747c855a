//! The record of processes and background tasks that ended by themselves.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

/// What ended by itself during an experiment. A process that a fault has killed is not listed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Ends {
    /// The processes whose ends would have been noticed: `node-1`, `worker-2`.
    pub watched: BTreeSet<String>,
    /// The ends that were noticed.
    pub seen: Vec<End>,
}

/// The end of a process or of a background task, or a panic.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct End {
    /// The process.
    pub who: String,
    /// When it was noticed, in microseconds.
    pub at_us: u64,
    /// The exit status, the error, or the line of the log.
    pub how: String,
    /// Why the manual allows this end; None if it does not.
    pub cause: Option<EndCause>,
}

/// Why a node may stop itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum EndCause {
    /// The test asked for it.
    Asked,
    /// A fault has filled or broken its disk, or damaged a file.
    Disk,
    /// It is no member of the cluster any more.
    Removed,
    /// A fault has started it with data or an address that it must refuse.
    Refused,
}
