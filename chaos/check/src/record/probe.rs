//! The measured availability of shards.
//!
//! A probe is a linearizable read by a client that may try each node. It needs a leader that a majority confirms, as the
//! renewal of a lease does. But it involves no lease and no worker, so a bug that drops leases does not look like an outage.
//!
//! Only probes without an answer excuse something. So a shard needs none while it has no open run, or long after any fault.

use std::time::Duration;

use serde::{Deserialize, Serialize};

/// One linearizable read, with all its tries. Or a write: a start in a game day, the wait of one entry for its commit in a simulation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Probe {
    /// The shard that was asked, and those that are known to be in its Raft group.
    pub shards: Vec<u32>,
    /// When the first try was sent.
    pub sent_us: u64,
    /// When the answer came, or the client gave up.
    pub ended_us: u64,
    /// True if the shard answered, if only with "not found".
    pub answered: bool,
}

impl Probe {
    /// The time from one probe of a shard to the next, and the timeout of each.
    pub fn interval(lease_ms: u64) -> Duration {
        Duration::from_millis(lease_ms / 5)
    }
}
