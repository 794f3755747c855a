//! The temporary folder in which a command finds its inputs and leaves its outputs.
//!
//! The folder is locked while its attempt lasts. So one without a lock belongs to a worker that was killed.

use std::{
    fs::{self, File, Permissions},
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    sync::Once,
    time::Duration,
};

use super::FileError;

const PREFIX: &str = "quorus-step-";
/// A younger folder may be about to be locked.
const ABANDONED_AFTER: Duration = Duration::from_secs(60);

/// A folder that only this user can enter. It is deleted when the value is dropped.
#[derive(Debug)]
pub(crate) struct StepFolder {
    path: PathBuf,
    _lock: File,
}

impl StepFolder {
    /// Makes a folder in `TMPDIR`. The first call also deletes those that killed workers have left.
    pub(crate) fn create() -> Result<Self, FileError> {
        static SWEEP: Once = Once::new();
        let parent = std::env::temp_dir();
        SWEEP.call_once(|| drop(tokio::task::spawn_blocking(|| remove_abandoned(&std::env::temp_dir()))));
        let create = || -> std::io::Result<Self> {
            let folder = tempfile::Builder::new().prefix(PREFIX).permissions(Permissions::from_mode(0o700)).tempdir_in(&parent)?;
            let lock = File::open(folder.path())?;
            // Where locks don't work, no folder counts as abandoned.
            let _ = lock.try_lock();
            Ok(Self { path: folder.keep(), _lock: lock })
        };
        create().map_err(|error| FileError::local("make the step's folder in", &parent, &error))
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }
}

impl Drop for StepFolder {
    fn drop(&mut self) {
        let removal = Removal(std::mem::take(&mut self.path));
        // A large folder takes seconds, in which this thread may have to renew leases.
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            runtime.spawn_blocking(move || drop(removal));
        }
    }
}

/// Deletes a folder when it is dropped. A runtime that is shutting down drops a new task without running it.
struct Removal(PathBuf);

impl Drop for Removal {
    fn drop(&mut self) {
        remove(&self.0);
    }
}

pub(super) fn remove_abandoned(parent: &Path) {
    for entry in fs::read_dir(parent).into_iter().flatten().flatten() {
        let is_old = |folder: fs::Metadata| {
            folder.is_dir() && folder.modified().is_ok_and(|time| time.elapsed().is_ok_and(|age| age > ABANDONED_AFTER))
        };
        if entry.file_name().as_encoded_bytes().starts_with(PREFIX.as_bytes())
            && entry.metadata().is_ok_and(is_old)
            && File::open(entry.path()).is_ok_and(|folder| folder.try_lock().is_ok())
        {
            remove(&entry.path());
        }
    }
}

fn remove(path: &Path) {
    if fs::remove_dir_all(path).is_ok() {
        return;
    }
    // Some programs make folders that can't be written, such as the module cache of Go.
    let mut folders = vec![path.to_owned()];
    while let Some(folder) = folders.pop() {
        // If this fails, so does the removal, which is logged.
        let _ = fs::set_permissions(&folder, Permissions::from_mode(0o700));
        let entries = fs::read_dir(&folder).into_iter().flatten().flatten();
        folders.extend(entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir())).map(|entry| entry.path()));
    }
    if let Err(error) = fs::remove_dir_all(path)
        && path.exists()
    {
        tracing::warn!(%error, folder = %path.display(), "the folder of a step can't be deleted");
    }
}
