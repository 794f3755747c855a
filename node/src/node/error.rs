//! Why a node can't start, or stops by itself.

use std::{io, iter::successors};

use quorus_node_api::server;
use quorus_node_base::{
    config::Config,
    disk_space::DiskFull,
    folder::{FolderError, identity::IdentityError},
    trust,
};
use quorus_node_cluster::{bootstrap::BootstrapError, damaged_files::Removable, members::join::JoinError, restore::RestoreError};
use quorus_node_leader::traces;
use quorus_node_state::{archive::ArchiveError, codec::CodecError, store::StoreError};
use quorus_raft::disk::DiskError;

use crate::platform;

/// Why a node can't start, or has stopped by itself.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The port, the data folder or the folder for log lines can't be used.
    #[error(transparent)]
    Platform(#[from] platform::Error),
    /// The data folder belongs to another node, or its identity can't be read.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// The data folder is an old copy of this node's folder, or belongs to another cluster.
    #[error(transparent)]
    Folder(#[from] FolderError),
    /// The certificates of the node can't be used.
    #[error(transparent)]
    Trust(#[from] trust::Error),
    /// The node can't create a cluster.
    #[error(transparent)]
    Bootstrap(#[from] BootstrapError),
    /// The node can't join a cluster.
    #[error(transparent)]
    Join(#[from] JoinError),
    /// The backup can't be restored.
    #[error(transparent)]
    Restore(#[from] RestoreError),
    /// The receiver of traces can't be used.
    #[error(transparent)]
    Traces(#[from] traces::Error),
    /// The drill that has started the node does not listen.
    #[error("can't reach the drill")]
    Drill(#[source] io::Error),
    /// A replica can't be opened.
    #[error("can't open a replica")]
    Replica(#[from] quorus_raft::Error),
    /// The data folder has data of a newer format.
    #[error(
        "the data folder {path} can't be used by this program: what it holds was {reason}. Start the release that ran here last, or a newer one: \
         a cluster never goes back to an older format"
    )]
    NewerFormat {
        /// The path of the folder.
        path: std::path::PathBuf,
        /// The format that was found, and those that this program can read.
        reason: CodecError,
    },
    /// The state of group 0 can't be read.
    #[error("can't read the state of group 0")]
    Store(#[from] StoreError),
    /// The supervisor of the actors can't start.
    #[error("the node's supervisor failed: {0}")]
    Supervisor(String),
    /// A background task has ended that the node can't start again by itself.
    #[error("{0}. Start the node again, and report this as a bug")]
    Task(quorus_tasks::Failure),
    /// The disk has too little free space for the node to run.
    #[error(transparent)]
    DiskFull(#[from] DiskFull),
    /// Only the next start of the node can remove a damaged file of the database.
    #[error(transparent)]
    Removable(#[from] Removable),
    /// The gRPC server of the node has failed.
    #[error("the server failed")]
    Server(#[from] server::Error),
    /// This machine has a fault, such as a failed write. The node stops, because it might lose data if it continued.
    #[error("stopped by a fault of this node: {0}")]
    Fault(String),
}

impl Error {
    /// True if the node can't start with its data folder, because data in it are damaged or lost.
    pub fn is_damage(&self) -> bool {
        let is_damage = |error: &(dyn std::error::Error + 'static)| {
            matches!(error.downcast_ref::<DiskError>(), Some(DiskError::Damaged { .. } | DiskError::LostWrites { .. }))
                || matches!(error.downcast_ref::<quorus_raft::Error>(), Some(quorus_raft::Error::Corrupt { .. }))
        };
        self.causes().any(is_damage)
    }

    /// True if the operating system does not let the node use a file, a folder or a port.
    pub fn is_forbidden(&self) -> bool {
        self.causes().any(|error| match (error.downcast_ref::<io::Error>().map(io::Error::kind), error.downcast_ref::<DiskError>()) {
            (Some(kind), _) => {
                matches!(kind, io::ErrorKind::PermissionDenied | io::ErrorKind::ReadOnlyFilesystem | io::ErrorKind::NotADirectory)
            }
            // The database reports errors of the operating system only as text.
            (_, Some(DiskError::Failed { reason, .. })) => {
                ["Permission denied", "Read-only file system", "Not a directory"].iter().any(|text| reason.contains(*text))
            }
            _ => false,
        })
    }

    fn causes(&self) -> impl Iterator<Item = &(dyn std::error::Error + 'static)> {
        successors(Some(self as &(dyn std::error::Error + 'static)), |error| error.source())
    }

    /// True if the next start would fail in the same way: a setting, a token or the data folder is wrong or damaged, or the
    /// node lacks a permission.
    pub fn is_final(&self) -> bool {
        let is_wrong = match self {
            Self::NewerFormat { .. } | Self::Bootstrap(_) => true,
            Self::Identity(error) => !matches!(error, IdentityError::Disk(_)),
            Self::Folder(error) => matches!(error, FolderError::OldCopy { .. } | FolderError::OtherCluster { .. }),
            Self::Join(error) => matches!(error, JoinError::OtherCluster { .. } | JoinError::Refused { .. }),
            // A certificate's file that is missing is not among these: the program that writes it may start later than the node.
            Self::Trust(error) => matches!(
                error,
                trust::Error::Token
                    | trust::Error::TokenFile { .. }
                    | trust::Error::Credentials { .. }
                    | trust::Error::NoCommonRoot
                    | trust::Error::Certificate(_)
                    | trust::Error::Tls(_)
            ),
            Self::Traces(error) => matches!(error, traces::Error::File { .. } | traces::Error::Header { .. }),
            Self::Restore(RestoreError::Archive(ArchiveError::Mixed { .. })) => true,
            Self::Restore(error) => matches!(
                error,
                RestoreError::Format(_)
                    | RestoreError::Time { .. }
                    | RestoreError::Gap { .. }
                    | RestoreError::Interrupted(_)
                    | RestoreError::Trust(_)
            ),
            _ => false,
        };
        is_wrong || self.is_damage() || self.is_forbidden()
    }
}

/// Creates the error for a data folder in a newer format.
pub(super) fn newer_format(config: &Config, reason: CodecError) -> Error {
    Error::NewerFormat { path: config.node.data_dir.clone(), reason }
}

/// Creates the error for a node that can't join. A removed node ends in the same way however it learns of its removal.
pub(super) fn not_joined(config: &Config, error: JoinError) -> Error {
    match error {
        JoinError::Removed(node) => FolderError::Removed { node, folder: config.node.data_dir.display().to_string() }.into(),
        error => error.into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_start_with_damaged_data_is_not_tried_again_but_one_after_a_failed_write_is() {
        let damaged =
            || DiskError::Damaged { operation: "get", reason: "Corruption: block checksum mismatch in /data/db/000009.sst".into() };
        let failed = DiskError::Failed { operation: "write", reason: "Corruption: block checksum mismatch in /data/db/000009.sst".into() };
        let finals: [Error; 5] = [
            platform::Error::DataFolder { path: "/data/db".into(), source: damaged() }.into(),
            IdentityError::Disk(damaged()).into(),
            StoreError::Disk(damaged()).into(),
            quorus_raft::Error::Disk { group: 1, source: damaged() }.into(),
            quorus_raft::Error::Corrupt { group: 1, replica: 1, reason: "the log has a hole".into() }.into(),
        ];
        for error in finals {
            assert!(error.is_final() && error.is_damage(), "{error:?}");
        }
        assert!(!Error::from(FolderError::Disk(failed)).is_final());
    }

    #[test]
    fn a_start_is_not_tried_again_with_a_wrong_token_or_without_a_permission() {
        let folder = |reason: &str| platform::Error::DataFolder {
            path: "/data/db".into(),
            source: DiskError::Failed { operation: "open", reason: reason.to_owned() },
        };
        let file = |kind: io::ErrorKind| trust::Error::File { path: "/data/trust/node.pem".into(), source: kind.into() };
        let finals: [Error; 5] = [
            trust::Error::Token.into(),
            trust::Error::TokenFile { path: "/etc/quorus.token".into(), source: io::ErrorKind::NotFound.into() }.into(),
            JoinError::Refused { address: "node-1:7401".to_owned(), reason: "the join token was used already".to_owned() }.into(),
            folder("IO error: While open a file for appending: /data/db/LOG: Permission denied").into(),
            file(io::ErrorKind::ReadOnlyFilesystem).into(),
        ];
        for error in finals {
            assert!(error.is_final() && !error.is_damage(), "{error:?}");
        }
        let passing: [Error; 3] = [
            folder("IO error: While lock file: /data/db/LOCK: Resource temporarily unavailable").into(),
            file(io::ErrorKind::NotFound).into(),
            platform::listen_error(([127, 0, 0, 1], 7401).into(), io::ErrorKind::AddrInUse.into()).into(),
        ];
        for error in passing {
            assert!(!error.is_final(), "{error:?}");
        }
    }
}
