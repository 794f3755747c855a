//! Options of a [`crate::Host`]. Every node of a cluster has the same ones, except for the node id.

use std::time::Duration;

use quorus_tasks::Tasks;
use tokio::runtime::Handle;

use crate::NodeId;

/// Where the code runs that writes votes and log entries to disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriterMode {
    /// The writer has its own thread, because an fsync blocks. For production.
    Thread,
    /// The writer is a tokio task. For simulations: they run everything on one thread, and their
    /// disk never blocks.
    Task {
        /// Each sync takes a random part of this time. Meanwhile other writes happen, and the
        /// simulated power may fail.
        sync_max: Duration,
    },
}

/// Options of a [`crate::Host`].
///
/// Required: `heartbeat < election_min < election_max`. A follower must answer heartbeats within four fifths of
/// `election_min`. It does so without waiting for its disk, but not if its node has too little CPU time.
#[derive(Clone, Debug)]
pub struct Options {
    /// Id of this node.
    pub node_id: NodeId,
    /// Id of the cluster, random, chosen at bootstrap. Calls from nodes of another cluster are
    /// refused.
    pub cluster_id: String,
    /// Interval between a leader's heartbeats.
    pub heartbeat: Duration,
    /// Lower end of the random election timeout. A follower waits for this timeout after the lease
    /// of its leader has ended.
    pub election_min: Duration,
    /// Upper end of the random election timeout, and also the length of the lease that a follower
    /// grants to its leader. A narrow range between the two ends makes failover fast.
    pub election_max: Duration,
    /// Number of entries between two snapshots of a group. Entries that a snapshot includes may be
    /// purged. A snapshot costs almost nothing, because it is only a view of the disk. The log has up to
    /// this many entries above `keep_logs`.
    pub snapshot_every: u64,
    /// Number of entries that stay in the log after a snapshot, for followers that lag a little.
    pub keep_logs: u64,
    /// Approximate limit for the bytes of a group's log. If the entries since the last snapshot have
    /// more, a snapshot is made, and old entries are purged.
    pub log_bytes_max: u64,
    /// The limit instead of `log_bytes_max` and `keep_logs`, as long as a replica still needs older
    /// entries: one that is in contact but lags, or one that receives a snapshot.
    pub needed_log_bytes_max: u64,
    /// After a flush of the state, the entries that all replicas have are purged regardless of these limits, if they have at least
    /// this many bytes. See [`crate::Host::keep_history`].
    pub early_purge_bytes_min: u64,
    /// Maximum number of entries in one append.
    pub append_entries_max: u64,
    /// Approximate limit for the bytes of all entries in one append.
    pub append_bytes_max: usize,
    /// Size of the cache of recent entries, in bytes per group. Replication and apply read from it
    /// instead of the disk. Opening a group fills it.
    pub log_cache_bytes: usize,
    /// Number of snapshots that are sent at the same time, and likewise of snapshots that are
    /// received.
    pub snapshots_at_once: usize,
    /// The transfer of a snapshot is aborted if the receiver accepts no data for this time. The
    /// whole transfer may take any time.
    pub snapshot_timeout: Duration,
    /// Maximum number of bytes that this node sends for snapshots in a second, all transfers together. 0 means no
    /// limit. Without one, the receivers' fsyncs take long, because they share the disk.
    pub snapshot_bytes_per_second: u64,
    /// How long [`crate::Group::read_barrier`] waits for a leader that a quorum confirms.
    pub read_timeout: Duration,
    /// Where the code runs that writes votes and log entries.
    pub writer: WriterMode,
    /// A runtime with several threads for the Raft cores and their connections, so that they don't wait behind other tasks.
    /// `None`: they share the runtime of the caller.
    pub runtime: Option<Handle>,
    /// Starts the background tasks. The caller must watch [`Tasks::fatal`].
    pub tasks: Tasks,
}

impl Options {
    /// For how long a leader without the answers of a quorum goes on as if they were only late. Its followers still get its
    /// heartbeats, so they elect no other leader.
    pub(crate) fn quorum_patience(&self) -> Duration {
        3 * self.election_max
    }
}

impl Default for Options {
    fn default() -> Self {
        Self {
            node_id: 1,
            cluster_id: String::new(),
            heartbeat: Duration::from_millis(100),
            election_min: Duration::from_millis(300),
            election_max: Duration::from_millis(450),
            snapshot_every: 5_000,
            keep_logs: 20_000,
            log_bytes_max: 256 << 20,
            needed_log_bytes_max: 1 << 30,
            early_purge_bytes_min: 1 << 20,
            append_entries_max: 4096,
            append_bytes_max: 1 << 20,
            log_cache_bytes: 512 << 10,
            snapshots_at_once: 2,
            snapshot_timeout: Duration::from_secs(30),
            snapshot_bytes_per_second: 50 << 20,
            read_timeout: Duration::from_secs(5),
            writer: WriterMode::Thread,
            runtime: None,
            tasks: Tasks::default(),
        }
    }
}
