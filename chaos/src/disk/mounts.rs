//! Mounts and unmounts file systems by system calls.

use std::{fs, path::Path};

use anyhow::Context as _;

/// True if something is mounted at a folder, even a dead mount.
pub fn mounted_at(at: &Path) -> bool {
    let wanted = at.to_string_lossy().replace(' ', "\\040");
    fs::read_to_string("/proc/mounts").is_ok_and(|mounts| mounts.lines().any(|line| line.split(' ').nth(1) == Some(&wanted)))
}

/// Unmounts everything that is mounted at a folder, even if it is dead or in use. Does nothing if
/// nothing is mounted there.
#[cfg(target_os = "linux")]
pub fn detach(at: &Path) -> anyhow::Result<()> {
    use rustix::mount::{UnmountFlags, unmount};
    while mounted_at(at) {
        unmount(at, UnmountFlags::DETACH).with_context(|| format!("unmounting {}", at.display()))?;
    }
    Ok(())
}

/// Mounts a file system in memory or, with `again`, changes the size of the mounted one.
#[cfg(target_os = "linux")]
pub(super) fn mount_tmpfs(at: &Path, bytes: u64, again: bool) -> anyhow::Result<()> {
    use rustix::mount::{MountFlags, mount, mount_remount};
    let options = std::ffi::CString::new(format!("size={bytes}"))?;
    let mounted = match again {
        true => mount_remount(at, MountFlags::empty(), options),
        false => mount("quorus-full", at, "tmpfs", MountFlags::empty(), options.as_c_str()),
    };
    mounted.with_context(|| format!("mounting {bytes} bytes of memory at {}", at.display()))
}
