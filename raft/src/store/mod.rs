//! The two stores that openraft needs for a replica: the log with the vote, and the state with its
//! snapshots.

mod deferred;
mod installation;
mod loading;
mod log;
mod opening;
mod outgoing;
mod shared_state;
mod sizes;
mod snapshot;
mod staging;
mod state;
mod tail;

pub(crate) use deferred::DeferralTimer;
pub(crate) use installation::finish_installation;
pub(crate) use log::LogStore;
pub(crate) use outgoing::{Outgoing, Position, Progress, Transfer};
pub(crate) use shared_state::StateShared;
pub(crate) use sizes::Sizes;
pub(crate) use snapshot::{SnapshotData, SnapshotView};
pub(crate) use staging::{Arrival, Contents};
pub(crate) use state::StateStore;

use std::io;

use crate::{Error, GroupId, ReplicaId, codec::Malformed, disk::DiskError};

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
