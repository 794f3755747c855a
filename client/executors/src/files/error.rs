//! Why a file can't be fetched or stored.

use std::{error::Error, io, path::Path};

use quorus_sdk::TaskError;
use serde::{Deserialize, Serialize};

/// The cause of a [`FileError`]. Its name is the type of the step's failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum FileErrorKind {
    /// `files` has a wrong name, or a value that is no file.
    InvalidInput,
    /// The step did not make an output that it names.
    OutputMissing,
    /// The storage does not have an input.
    FileMissing,
    /// The storage has other bytes than those that were stored.
    FileDamaged,
    /// A file belongs to another namespace, leads out of its folder, or is of a kind that can't be stored.
    FileRefused,
    /// A file in the step's folder can't be read or written.
    FileUnusable,
    /// The disk of the step's folder or of the storage is full.
    DiskFull,
    /// There is no storage, or it does not answer, or it refuses a request.
    StorageUnavailable,
}

/// Why a file can't be fetched or stored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{message}")]
pub struct FileError {
    /// The cause.
    pub kind: FileErrorKind,
    /// The cause and the remedy, for people.
    pub message: String,
}

impl FileError {
    pub(super) fn new(kind: FileErrorKind, message: impl Into<String>) -> Self {
        Self { kind, message: message.into() }
    }

    /// An error of this machine's disk. `action` is a verb.
    pub(crate) fn local(action: &str, path: &Path, error: &io::Error) -> Self {
        let kind = if is_full(error) { FileErrorKind::DiskFull } else { FileErrorKind::FileUnusable };
        Self::new(kind, format!("can't {action} {}: {error}", path.display()))
    }

    /// An error of the storage. `action` is a verb.
    pub(super) fn of_storage(action: &str, url: &str, error: &object_store::Error) -> Self {
        let first: &(dyn Error + 'static) = error;
        let causes: Vec<_> = std::iter::successors(Some(first), |&cause| cause.source()).collect();
        let is_disk_full = causes.iter().any(|cause| cause.downcast_ref::<io::Error>().is_some_and(is_full));
        let mut message = format!("can't {action} {url}: {error}");
        // The error of a request leaves out its last cause, such as a refused connection.
        if let Some(last) = causes.last().map(ToString::to_string).filter(|last| !message.contains(last.as_str())) {
            message = format!("{message}: {last}");
        }
        Self::new(if is_disk_full { FileErrorKind::DiskFull } else { FileErrorKind::StorageUnavailable }, message)
    }

    /// Names the input or output that the error is about.
    pub(super) fn about(self, subfolder: &str, name: &str) -> Self {
        Self { message: format!("{subfolder}/{name}: {}", self.message), ..self }
    }
}

fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

impl From<FileError> for TaskError {
    fn from(error: FileError) -> Self {
        use FileErrorKind::{
            DiskFull, FileDamaged, FileMissing, FileRefused, FileUnusable, InvalidInput, OutputMissing, StorageUnavailable,
        };
        let failure = Self::failed(format!("{:?}", error.kind), error.message);
        match error.kind {
            InvalidInput | OutputMissing | FileDamaged | FileRefused => failure.non_retryable(),
            // A shared folder may show a new file late, and another worker may have another disk.
            FileMissing | FileUnusable | DiskFull | StorageUnavailable => failure,
        }
    }
}
