//! A file that only takes up room. A node that starts on a full disk deletes it, and so has room to
//! open its database and to remove runs.

use std::{
    fs::{self, File},
    io,
    path::{Path, PathBuf},
    sync::atomic::{AtomicBool, Ordering},
};

/// The size of the reserve file, in bytes.
pub(super) const RESERVE_BYTES: u64 = 64 << 20;

/// Name of the file in the data folder.
const NAME: &str = "reserve";

/// The reserve of a data folder.
pub(super) struct Reserve {
    path: PathBuf,
    /// True once the file system has refused to allocate room in advance.
    unsupported: AtomicBool,
}

impl Reserve {
    pub(super) fn new(folder: &Path) -> Self {
        Self { path: folder.join(NAME), unsupported: AtomicBool::new(false) }
    }

    /// True if the reserve has its full size.
    pub(super) fn is_there(&self) -> bool {
        fs::metadata(&self.path).is_ok_and(|file| file.len() == RESERVE_BYTES)
    }

    /// Makes the reserve, unless it is there. A file system that can't allocate room in advance
    /// gets none.
    ///
    /// # Errors
    /// If the file can't be made. Then no part of it is left.
    pub(super) fn make(&self) -> io::Result<()> {
        if self.unsupported.load(Ordering::Relaxed) || self.is_there() {
            return Ok(());
        }
        let made = File::create(&self.path).and_then(|file| allocate(&file, RESERVE_BYTES));
        let Err(error) = made else { return Ok(()) };
        self.release()?;
        if error.kind() != io::ErrorKind::Unsupported {
            return Err(error);
        }
        self.unsupported.store(true, Ordering::Relaxed);
        tracing::info!(path = %self.path.display(), "this file system can't keep room in reserve");
        Ok(())
    }

    /// Deletes the reserve. Returns true if there was one.
    ///
    /// # Errors
    /// If the file can't be deleted.
    pub(super) fn release(&self) -> io::Result<bool> {
        match fs::remove_file(&self.path) {
            Ok(()) => Ok(true),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
            Err(error) => Err(error),
        }
    }
}

/// Allocates blocks for a file. Writing zeros would not do, because some file systems store them
/// without blocks.
#[cfg(target_os = "linux")]
fn allocate(file: &File, bytes: u64) -> io::Result<()> {
    // EOPNOTSUPP and ENOSYS have the kind `Unsupported`.
    Ok(rustix::fs::fallocate(file, rustix::fs::FallocateFlags::empty(), 0, bytes)?)
}

#[cfg(not(target_os = "linux"))]
fn allocate(_: &File, _: u64) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt as _;

    use super::*;

    #[test]
    fn the_reserve_takes_up_room_until_it_is_released() {
        let folder = tempfile::tempdir().unwrap();
        let reserve = Reserve::new(folder.path());
        assert!(!reserve.is_there() && !reserve.release().unwrap());
        reserve.make().unwrap();
        if reserve.unsupported.load(Ordering::Relaxed) {
            assert!(!folder.path().join(NAME).exists());
            return;
        }
        assert!(reserve.is_there());
        assert!(fs::metadata(folder.path().join(NAME)).unwrap().blocks() * 512 >= RESERVE_BYTES);
        reserve.make().unwrap();
        assert!(reserve.release().unwrap() && !reserve.is_there());
    }

    #[test]
    fn a_part_of_a_reserve_is_made_whole() {
        let folder = tempfile::tempdir().unwrap();
        let reserve = Reserve::new(folder.path());
        fs::write(folder.path().join(NAME), "x").unwrap();
        assert!(!reserve.is_there());
        reserve.make().unwrap();
        assert!(reserve.is_there() || reserve.unsupported.load(Ordering::Relaxed));
    }
}
