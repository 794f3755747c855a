//! The file of `quorus audit export`. An export that fails or lacks lines leaves an earlier one as it was.

use std::{
    fs::{self, File, OpenOptions},
    io::{self, Write as _},
    os::unix::fs::OpenOptionsExt as _,
    path::{Path, PathBuf},
};

use tempfile::NamedTempFile;

pub(super) enum Destination {
    /// A new or empty file, a pipe or a device.
    Direct(File),
    /// Replaces the file at `path` when it is complete. `new` is beside it, unless that folder can't be written.
    Replacing { new: NamedTempFile, path: PathBuf },
}

impl Destination {
    pub(super) fn open(path: &Path) -> io::Result<Self> {
        let file = OpenOptions::new().create(true).write(true).truncate(false).mode(0o600).open(path)?;
        let old = file.metadata()?;
        if !old.is_file() || old.len() == 0 {
            return Ok(Self::Direct(file));
        }
        let path = fs::canonicalize(path)?;
        let new = path.parent().and_then(|folder| NamedTempFile::new_in(folder).ok()).map_or_else(NamedTempFile::new, Ok)?;
        Ok(Self::Replacing { new, path })
    }

    pub(super) fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        match self {
            Self::Direct(file) => file.write_all(bytes),
            Self::Replacing { new, .. } => new.write_all(bytes),
        }
    }

    pub(super) fn finish(self) -> io::Result<()> {
        let Self::Replacing { new, path } = self else { return Ok(()) };
        new.as_file().set_permissions(fs::metadata(&path)?.permissions())?;
        // A file that is mounted into a container can't be replaced.
        if let Err(failed) = new.persist(&path) {
            io::copy(&mut failed.file.reopen()?, &mut File::create(path)?)?;
        }
        Ok(())
    }

    /// Ends an export that lacks lines. If there is an earlier one, it stays, and this returns where the new lines are.
    pub(super) fn finish_partial(self) -> io::Result<Option<PathBuf>> {
        let Self::Replacing { new, path } = self else { return Ok(None) };
        let beside = path.with_added_extension("partial");
        match new.persist(&beside) {
            Ok(_) => Ok(Some(beside)),
            Err(failed) => Ok(Some(failed.file.keep()?.1)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_complete_export_replaces_an_earlier_one() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("audit.jsonl");
        for (text, is_complete, expected) in [("first", true, "first"), ("cut", false, "first"), ("new", true, "new")] {
            let mut file = Destination::open(&path).unwrap();
            file.write(text.as_bytes()).unwrap();
            if is_complete {
                file.finish().unwrap();
            }
            assert_eq!(fs::read_to_string(&path).unwrap(), expected);
        }
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 1);
    }
}
