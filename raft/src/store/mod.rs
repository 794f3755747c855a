//! The two stores that openraft needs for a replica: the log with the vote, and the state with its
//! snapshots.

pub(crate) mod applied;
pub(crate) mod codec;
mod deferred;
pub(crate) mod history;
mod installation;
pub(crate) mod keys;
mod loading;
mod log;
pub(crate) mod older;
mod opening;
mod outgoing;
pub(crate) mod shards;
mod shared_state;
mod sizes;
mod snapshot;
mod staging;
mod state;
mod tail;
pub(crate) mod trim;
pub(crate) mod writer;

use std::io;

use self::codec::Malformed;
use crate::{Error, GroupId, ReplicaId, disk::DiskError};
pub(crate) use deferred::DeferralTimer;
pub(crate) use installation::finish_installation;
pub(crate) use log::LogStore;
pub(crate) use outgoing::{Outgoing, Position, Progress, Transfer};
pub(crate) use shared_state::StateShared;
pub(crate) use sizes::Sizes;
pub(crate) use snapshot::{SnapshotData, SnapshotView};
pub(crate) use staging::{Arrival, Contents};
pub(crate) use state::StateStore;

/// Why a store can't be used: the disk failed, or the stored data are damaged or contradict
/// themselves.
#[derive(Debug, thiserror::Error)]
pub(crate) enum StoreError {
    #[error(transparent)]
    Disk(#[from] DiskError),
    #[error("{0}")]
    Corrupt(String),
}

impl StoreError {
    /// The error of the replica whose store it is. `replica` is 0 if it is not known.
    pub(crate) fn of(self, group: GroupId, replica: ReplicaId) -> Error {
        match self {
            Self::Disk(source) => Error::Disk { group, source },
            Self::Corrupt(reason) => Error::Corrupt { group, replica, reason },
        }
    }
}

impl From<Malformed> for StoreError {
    fn from(error: Malformed) -> Self {
        Self::Corrupt(error.to_string())
    }
}

impl From<StoreError> for io::Error {
    fn from(error: StoreError) -> Self {
        io::Error::other(error)
    }
}

#[cfg(test)]
mod tests;
