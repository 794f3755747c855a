//! The background tasks of this crate, each with what depends on it.

use quorus_tasks::{RestartableKind, VitalKind};
use strum::{IntoStaticStr, VariantNames};

#[derive(Clone, Copy, Debug, IntoStaticStr, VariantNames)]
#[strum(serialize_all = "kebab-case")]
pub(crate) enum Restartable {
    /// The gradual deletion of obsolete files.
    DatabaseTrash,
    /// Merges that free room on the disk.
    DatabaseUpkeep,
    /// The early removal of log entries that all replicas have.
    EarlyPurge,
    /// The check of older log entries after a start.
    LogReader,
    /// The limit for the length of a group's log.
    LogTrim,
    /// The gauges of Raft, and the sign that the node does not hang.
    RaftObserver,
}

impl RestartableKind for Restartable {}

#[derive(Clone, Copy, Debug, IntoStaticStr, VariantNames)]
#[strum(serialize_all = "kebab-case")]
pub(crate) enum Vital {
    /// Log entries that a follower applies later.
    DeferredEntries,
    /// The heartbeats of Raft.
    Heartbeats,
    /// The restarts of a group's Raft core, and news of its leader.
    RaftSupervisor,
    /// The writes of logs and votes.
    RaftWriter,
}

impl VitalKind for Vital {}

/// The names of this crate's tasks that are started again.
pub const RESTARTABLE_TASKS: &[&str] = Restartable::VARIANTS;
/// The names of this crate's tasks whose end is fatal.
pub const VITAL_TASKS: &[&str] = Vital::VARIANTS;
