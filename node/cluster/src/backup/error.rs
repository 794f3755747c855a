//! Errors of backups.

use quorus_node_state::{
    archive::{ArchiveError, ClusterFile, SupersededFile},
    codec::CodecError,
    store::StoreError,
};

/// Why a group can't be archived now, or why an archive can't be used.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    /// The archive can't be read or written.
    #[error(transparent)]
    Archive(#[from] ArchiveError),
    /// This node's replica can't be read.
    #[error("the replica can't be read: {0}")]
    Replica(#[from] quorus_raft::Error),
    /// The state of the group can't be read.
    #[error("the state can't be read: {0}")]
    Store(#[from] StoreError),
    /// A log record can't be read.
    #[error("a log record can't be read: {0}")]
    Codec(#[from] CodecError),
    /// The archive does not have the file with which each backup begins.
    #[error(
        "{url} is empty on this node, but the backup has begun: mount the disk or the share that all nodes use. If the files were deleted, repeat `quorus backup start`"
    )]
    Empty {
        /// The URL of the archive.
        url: String,
    },
    /// The archive belongs to another cluster.
    #[error("{url} has the backup of cluster {}, which is another one: choose an empty place", .found.cluster_id)]
    OtherCluster {
        /// The URL of the archive.
        url: String,
        /// The cluster that the archive belongs to.
        found: ClusterFile,
    },
    /// Another cluster was restored from the archive.
    #[error("cluster {} was restored from {url}: choose another place for the backup of this one", .by.by)]
    Superseded {
        /// The URL of the archive.
        url: String,
        /// The cluster that was restored from the backup.
        by: SupersededFile,
    },
    /// The archive has records that the cluster does not have.
    #[error("{url} has records that this cluster has lost, as after `quorusd recover`: begin a new backup in another place")]
    LostRecords {
        /// The URL of the archive.
        url: String,
    },
    /// No majority confirms that this node leads the group.
    #[error("no majority of the shard's nodes answers")]
    NoQuorum,
    /// A task of the backup has failed by a bug.
    #[error("a task of the backup has failed: {0}")]
    Task(#[from] tokio::task::JoinError),
}

impl BackupError {
    /// True if this node does not see an archive from which this cluster can be restored.
    pub(super) fn is_wrong_archive(&self) -> bool {
        matches!(self, Self::Empty { .. } | Self::OtherCluster { .. } | Self::Archive(ArchiveError::Mixed { .. }))
    }
}
