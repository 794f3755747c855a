//! Simulates a full disk: mounts a small file system in memory under a node's data folder, and
//! enlarges it when the fault is over.
//!
//! Its content is in the machine's memory, so it should be small. Mounting needs root; where it is
//! not possible, the fault is skipped with the reason.

use std::{fs, io, path::Path};

use anyhow::{Context as _, bail};

use super::mounts::{detach, mount_tmpfs, mounted_at};

/// Mounts a file system of `bytes` in memory at a folder, which is created if necessary.
pub fn mount(at: &Path, bytes: u64) -> anyhow::Result<()> {
    if mounted_at(at) {
        bail!("something is mounted at {} already; use resize, or unmount it", at.display());
    }
    fs::create_dir_all(at).with_context(|| format!("making {}", at.display()))?;
    mount_tmpfs(at, bytes, false)
}

/// Changes the size of the file system and keeps its content. If the new size is smaller than the
/// content, the file system is full.
pub fn resize(at: &Path, bytes: u64) -> anyhow::Result<()> {
    if !mounted_at(at) {
        bail!("nothing is mounted at {}", at.display());
    }
    mount_tmpfs(at, bytes, true)
}

/// Unmounts the file system. Its content is lost.
pub fn unmount(at: &Path) -> anyhow::Result<()> {
    detach(at)
}

/// Fills the file system with one file, except for `leave` bytes. Returns the size of that file;
/// [`drain`] removes it.
pub fn fill(at: &Path, leave: u64) -> anyhow::Result<u64> {
    use io::Write as _;
    let path = at.join(BALLAST);
    let mut file = fs::File::create(&path).with_context(|| format!("making {}", path.display()))?;
    let block = vec![0xa5_u8; 64 << 10];
    let mut size = 0;
    loop {
        match file.write(&block) {
            Ok(0) => break,
            Ok(written) => size += written as u64,
            Err(error) if error.kind() == io::ErrorKind::StorageFull => break,
            Err(error) => return Err(error).with_context(|| format!("filling {}", path.display())),
        }
    }
    size = size.saturating_sub(leave);
    file.set_len(size)?;
    Ok(size)
}

/// Removes the file that [`fill`] created.
pub fn drain(at: &Path) -> anyhow::Result<()> {
    fs::remove_file(at.join(BALLAST)).with_context(|| format!("removing the ballast in {}", at.display()))
}

/// Name of the file that [`fill`] creates.
const BALLAST: &str = "quorus-chaos-ballast";

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::lossy::mount::unavailable;

    #[test]
    #[ignore = "needs mounts"]
    fn a_small_disk_is_full_until_it_is_made_larger() {
        assert_eq!(unavailable(), None);
        let folder = tempfile::tempdir().unwrap();
        let at = folder.path().join("disk");
        mount(&at, 1 << 20).unwrap();
        let full = fs::write(at.join("big"), vec![1; 2 << 20]).unwrap_err();
        assert_eq!(full.kind(), io::ErrorKind::StorageFull);
        resize(&at, 8 << 20).unwrap();
        fs::write(at.join("big"), vec![1; 2 << 20]).unwrap();
        let taken = fill(&at, 128 << 10).unwrap();
        assert!(taken > 5 << 20, "{taken}");
        fs::write(at.join("small"), vec![1; 64 << 10]).unwrap();
        fs::write(at.join("more"), vec![1; 256 << 10]).unwrap_err();
        drain(&at).unwrap();
        fs::write(at.join("more"), vec![1; 256 << 10]).unwrap();
        unmount(&at).unwrap();
        assert!(!mounted_at(&at) && fs::read_dir(&at).unwrap().next().is_none());
    }
}
