//! Which limits a task counts against, and the permits of such tasks in a node's report to the limit
//! coordinator.

use std::sync::Arc;

/// One limit that a task counts against, with the task's value of the limit's key.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LimitRef {
    /// Name of the limit that the permits belong to.
    pub limit: String,
    /// The task's value of the limit's key. Empty if the limit has no key.
    pub key: String,
}

impl LimitRef {
    /// Marks a task as a compensation: no budget stops it. The marker stands beside the task's real
    /// limits. Its limit name is empty, which no real limit has.
    pub fn compensation_marker() -> Self {
        Self { limit: String::new(), key: "undoing".to_owned() }
    }

    /// Stands for all buckets of a limit's rate. Its limit name is empty, which no real limit has.
    pub(crate) fn all_keys_of(limit: &str) -> Self {
        Self { limit: String::new(), key: limit.to_owned() }
    }
}

/// All limits that a task counts against, sorted. Usually empty.
pub type LimitRefs = Arc<[LimitRef]>;

/// The tasks that count against the same limits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PermitGroup {
    /// Number of permits that the tasks of this group use.
    pub held: u32,
    /// Number of tasks of this group that wait for a permit.
    pub wanted: u32,
    /// Rank of the first task that waits for a permit. The lowest rank is served first.
    pub rank: i64,
    /// Permits that have ended since the last report.
    pub ended: EndedPermits,
}

/// Permits that have ended since the last report to the limit coordinator.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct EndedPermits {
    /// Permits that no attempt has used.
    pub unused: u32,
    /// Number of permits whose attempts succeeded.
    pub succeeded: u32,
    /// Permits whose attempts failed or timed out.
    pub failed: u32,
    /// The sum of the durations of the attempts that succeeded, in milliseconds.
    pub succeeded_ms: u64,
}
