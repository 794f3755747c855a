//! The folder of an attempt in the worker's state. It outlives the worker.
//!
//! | file | content |
//! |---|---|
//! | `deadline` | when it was written, and when the container must go, in microseconds of the machine's monotonic clock |
//! | `notes` | the lines that the worker itself wrote to the step's log |

use std::{
    fs::{self, DirBuilder, OpenOptions, Permissions},
    io::{self, Write},
    os::unix::fs::{DirBuilderExt, PermissionsExt},
    path::{Path, PathBuf},
    time::Duration,
};

use quorus_sdk::monotonic_us;

use crate::files::FileError;

const ATTEMPTS: &str = "attempts";
const DEADLINE: &str = "deadline";
const NOTES: &str = "notes";
/// Time that it may take to kill a container. With more, containers would not survive a shard without a leader for 30 s.
const KILL_TAKES: Duration = Duration::from_secs(4);

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Folder(PathBuf);

impl Folder {
    /// Makes the folder if it is missing.
    pub(super) fn open(state: &Path, name: &str) -> io::Result<Self> {
        let path = state.join(ATTEMPTS).join(name);
        DirBuilder::new().recursive(true).mode(0o700).create(&path)?;
        Ok(Self(path))
    }

    pub(super) fn all(state: &Path) -> Vec<Self> {
        fs::read_dir(state.join(ATTEMPTS)).into_iter().flatten().flatten().map(|entry| Self(entry.path())).collect()
    }

    pub(super) fn path(&self) -> &Path {
        &self.0
    }

    pub(super) fn name(&self) -> String {
        self.0.file_name().unwrap_or_default().to_string_lossy().into_owned()
    }

    /// Records how long the lease lasts from now on.
    pub(super) fn set_lease(&self, left: Duration) -> io::Result<()> {
        let (now, left) = (monotonic_us(), left - KILL_TAKES.min(left / 4));
        let new = self.0.join("deadline.new");
        fs::write(&new, format!("{now} {}", now + left.as_micros() as u64))?;
        fs::rename(new, self.0.join(DEADLINE))
    }

    /// True if the lease is about to end, or if the machine was started again.
    pub(super) fn is_expired(&self) -> bool {
        let text = fs::read_to_string(self.0.join(DEADLINE)).unwrap_or_default();
        match text.split_once(' ').and_then(|(written, deadline)| written.parse::<u64>().ok().zip(deadline.parse::<u64>().ok())) {
            Some((written, deadline)) => !(written..deadline).contains(&monotonic_us()),
            // A new folder gets its deadline at once.
            None => fs::metadata(&self.0)
                .and_then(|folder| folder.modified())
                .is_ok_and(|time| time.elapsed().is_ok_and(|age| age.as_secs() > 60)),
        }
    }

    pub(super) fn add_note(&self, line: &str) -> io::Result<()> {
        writeln!(OpenOptions::new().create(true).append(true).open(self.0.join(NOTES))?, "{}", line.replace('\n', " "))
    }

    pub(super) fn notes(&self) -> String {
        fs::read_to_string(self.0.join(NOTES)).unwrap_or_default()
    }

    pub(super) fn remove(&self) {
        if let Err(error) = fs::remove_dir_all(&self.0)
            && error.kind() != io::ErrorKind::NotFound
        {
            tracing::warn!(%error, folder = %self.0.display(), "the folder of an attempt can't be deleted");
        }
    }
}

/// Lets each user read and change these folders and all in them, because the user of an image is not known.
pub(super) async fn open_to_all(folders: Vec<PathBuf>) -> Result<(), FileError> {
    let first = folders.first().cloned().unwrap_or_default();
    let open = move || -> io::Result<()> {
        let mut paths = folders;
        while let Some(path) = paths.pop() {
            let entry = fs::symlink_metadata(&path)?;
            if !entry.is_symlink() {
                let is_executable = entry.is_dir() || entry.permissions().mode() & 0o100 != 0;
                fs::set_permissions(&path, Permissions::from_mode(if is_executable { 0o777 } else { 0o666 }))?;
            }
            if entry.is_dir() {
                for below in fs::read_dir(&path)? {
                    paths.push(below?.path());
                }
            }
        }
        Ok(())
    };
    let opened = tokio::task::spawn_blocking(open).await.unwrap_or_else(|error| Err(io::Error::other(error)));
    opened.map_err(|error| FileError::local("change the rights in", &first, &error))
}
