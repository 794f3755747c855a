//! A temporary file through which a command passes data to its attempt.

use std::{
    fs::{self, File, OpenOptions},
    io,
    os::unix::fs::OpenOptionsExt,
    path::{Path, PathBuf},
};

/// Path of a temporary file. The file is deleted when the value is dropped.
#[derive(Debug)]
pub(super) struct TempFile(PathBuf);

impl TempFile {
    /// Creates an empty file that only this user can read. `what` becomes part of its name.
    pub(super) fn create(what: &str) -> io::Result<(Self, File)> {
        let path = std::env::temp_dir().join(format!("quorus-{what}-{}", uuid::Uuid::new_v4()));
        let file = OpenOptions::new().read(true).write(true).create_new(true).mode(0o600).open(&path)?;
        Ok((Self(path), file))
    }

    pub(super) fn path(&self) -> &Path {
        &self.0
    }
}

impl Drop for TempFile {
    fn drop(&mut self) {
        // This fails if the command has already deleted the file.
        let _ = fs::remove_file(&self.0);
    }
}
