//! The kinds of a node's background tasks, each with what depends on it. `quorus-raft` has its own.
//!
//! Logs, metrics and the status have their names in kebab case.

use quorus_tasks::{RestartableKind, VitalKind};
use strum::{IntoStaticStr, VariantNames};

/// A task that is started again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, IntoStaticStr, VariantNames)]
#[strum(serialize_all = "kebab-case")]
pub enum Restartable {
    /// Triggers that follow the ends of runs.
    AfterTriggers,
    /// The backup of one group.
    Archiver,
    /// Posts to `attention_url`.
    AttentionUrl,
    /// The warning that the audit log can't be written.
    AuditCheck,
    /// The compression of older files of the audit log.
    AuditCompression,
    /// The hashes that protect the audit log against changes.
    AuditHashes,
    /// The marks of the backup, and the starts of its archivers.
    Backup,
    /// Moves of leaderships to their preferred nodes.
    Balancer,
    /// Steps of the kinds `http`, `gate` and `emit`.
    BuiltinWorker,
    /// The renewal of the node's certificate.
    Certificates,
    /// The read that a repair waits for, and reports of copies that keep failing.
    CopyChecks,
    /// The effect of `quorus nodes drain`.
    Drain,
    /// The activation of a new format.
    Finalizer,
    /// The search for nodes whose address has changed.
    Finder,
    /// Reports of replicas that can't be read.
    Fitness,
    /// News of limits, pauses and drained workers.
    Flow,
    /// News that the cluster is held or released.
    HoldWatcher,
    /// The metrics of objectives.
    Indicators,
    /// News that this node leads a group.
    LeadershipWatcher,
    /// News of the addresses of other nodes.
    MemberAddresses,
    /// Reports of what budgets have used.
    Meters,
    /// The limit for the memory of metrics.
    MetricsUpkeep,
    /// Moves of replicas, and splits of groups.
    Mover,
    /// The messages of notifiers.
    Notifiers,
    /// Alarms for the error budgets of objectives.
    Objectives,
    /// The end of the warning that the cluster is open.
    OpenWarning,
    /// News of messages between runs.
    OutboxFeed,
    /// The record of this node's address and labels.
    OwnAddress,
    /// A new leader's first read of the paused workflows.
    Pauses,
    /// Plans for moves and repairs of replicas.
    Planner,
    /// Triggers that poll.
    Polls,
    /// The probes of one other node.
    Probes,
    /// The renewal of the keys in `credentials_dir`.
    ProvidedKeys,
    /// The record of the lost nodes after a recovery.
    RecoveryRecord,
    /// Alarms for runs that will probably fail.
    Risks,
    /// The starts of scheduled runs.
    Schedules,
    /// The search for damaged data, and `quorus cluster erase`.
    Scrub,
    /// News that a run has got its concurrency key.
    SlotFeed,
    /// The log lines of steps.
    StepLogs,
    /// The hold of a cluster that was restored elsewhere.
    SupersededCheck,
    /// The traces that a new leader sends again.
    TraceRepeater,
    /// The spans of runs.
    TraceSender,
}

impl RestartableKind for Restartable {}

/// A task whose end stops the node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, IntoStaticStr, VariantNames)]
#[strum(serialize_all = "kebab-case")]
pub enum Vital {
    /// The lines of the audit log.
    AuditWriter,
    /// The protection from a wrong clock.
    ClockGuard,
    /// The restart that removes damaged files.
    DamagedFiles,
    /// The protection from a full or slow disk.
    DiskGuard,
    /// Repeated outcomes, and signs of life for workers.
    GatewayTick,
    /// The API, and the calls of other nodes.
    GrpcServer,
    /// The checks of leaders and links.
    Health,
    /// Probes, metrics, webhooks and the console.
    HttpServer,
    /// The link from this node's workers to another node.
    Link,
    /// The opening and deletion of this node's replicas.
    LocalReplicas,
    /// The starts of probes and links for new nodes.
    OtherNodes,
    /// The leaders' end of the link within this node.
    OwnDispatcher,
    /// The workers' end of the link within this node.
    OwnLink,
    /// The permits of steps under limits.
    Permits,
    /// The records with the decisions of a group.
    Proposer,
    /// The messages of Raft from other nodes.
    RaftServer,
    /// The actors of the shards that this node leads.
    RootActor,
    /// The orderly stop after SIGTERM.
    Signals,
}

impl VitalKind for Vital {}

/// The actors of a shard. Their own supervisor starts them again, and only their failures are recorded here.
pub const SHARD_ACTORS: &str = "shard-actors";

/// The names of all tasks that are started again, including those of Raft.
pub fn restartable_names() -> Vec<&'static str> {
    [Restartable::VARIANTS, quorus_raft::RESTARTABLE_TASKS].concat()
}

/// The names of all tasks whose end stops the node, including those of Raft.
pub fn vital_names() -> Vec<&'static str> {
    [Vital::VARIANTS, quorus_raft::VITAL_TASKS].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_manual_lists_each_kind_under_its_rule() {
        let page = std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/operate/background-tasks.md")).unwrap();
        let (restartable, vital) = page.split_once("## Tasks whose end stops the node").unwrap();
        for (names, text) in [(restartable_names(), restartable), (vital_names(), vital)] {
            names.iter().for_each(|name| assert!(text.contains(&format!("| `{name}` |")), "the manual lacks {name}"));
        }
    }
}
