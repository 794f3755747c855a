//! Errors of reading the stored state.

use quorus_raft::{ApplyError, disk::DiskError};

use crate::codec::CodecError;

/// Why the store can't be read. This is always a fault of this node, never the answer to a client's
/// request.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// The disk can't be read or written.
    #[error("the disk failed")]
    Disk(#[from] DiskError),
    /// A stored value is damaged, or a newer version wrote it.
    #[error("a stored value can't be read")]
    Codec(#[from] CodecError),
    /// A stored key is damaged, or a newer version wrote it.
    #[error("the stored key {key} is malformed")]
    Key {
        /// The malformed key, in hex.
        key: String,
    },
    /// The disk has found a part of a run to be damaged.
    #[error("run {run} has damaged data. If no other node has a good replica, {remedy}")]
    DamagedRun {
        /// Its namespace and id, or its uid if these can't be read.
        run: String,
        /// What an operator can do.
        remedy: &'static str,
        /// The error of the disk.
        source: Box<dyn std::error::Error + Send + Sync>,
    },
    /// The disk has found a version of a workflow in group 0 to be damaged.
    #[error("{0} has damaged data. If no other node has a good replica, delete the workflow and apply it again")]
    DamagedWorkflow(String, #[source] DiskError),
    /// One stored value refers to another one that is missing.
    #[error("{what} of run {uid} is missing, but something refers to it")]
    Missing {
        /// Name of the missing value.
        what: &'static str,
        /// The run that the value belongs to.
        uid: quorus_engine::RunUid,
    },
}

impl StoreError {
    /// True if the disk has found stored bytes to be damaged.
    pub fn is_damage(&self) -> bool {
        matches!(self, Self::Disk(DiskError::Damaged { .. }) | Self::DamagedRun { .. } | Self::DamagedWorkflow(..))
    }

    /// True if the damage is in a blob file, so the key that was read exists. Only the text from RocksDB tells that.
    pub(crate) fn is_in_blob(&self) -> bool {
        matches!(self, Self::Disk(DiskError::Damaged { reason, .. }) if reason.to_lowercase().contains("blob") && !reason.contains(".sst"))
    }

    /// Returns true if `error` or one of its sources is a store error.
    pub fn is_behind(error: &(dyn std::error::Error + 'static)) -> bool {
        std::iter::successors(Some(error), |error| error.source()).any(|error| error.is::<Self>())
    }
}

impl From<StoreError> for ApplyError {
    fn from(error: StoreError) -> Self {
        Self::with_source("the state can't be read or written", error)
    }
}

/// The result of a read; `None` if it has met damaged data.
pub(crate) fn unless_damaged<T>(read: Result<T, StoreError>) -> Result<Option<T>, StoreError> {
    match read {
        Err(error) if error.is_damage() => Ok(None),
        read => read.map(Some),
    }
}
