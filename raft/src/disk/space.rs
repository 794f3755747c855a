//! The room of a file system.

use std::{io, path::Path};

/// The room of a file system, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Space {
    /// The free space, in bytes.
    pub free: u64,
    /// The size of the file system; 0 if it does not say.
    pub total: u64,
}

impl std::fmt::Display for Space {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} of {} free", text(self.free), text(self.total))
    }
}

fn text(bytes: u64) -> String {
    if bytes < 1 << 30 { format!("{} MiB", bytes >> 20) } else { format!("{:.1} GiB", bytes as f64 / f64::from(1_u32 << 30)) }
}

/// Asks the file system of a folder for its room.
///
/// # Errors
/// If the folder does not exist, or the file system does not answer.
pub fn space_of(folder: &Path) -> io::Result<Space> {
    let answer = rustix::fs::statvfs(folder)?;
    let bytes = |blocks: u64| blocks.saturating_mul(answer.f_frsize);
    Ok(Space { free: bytes(answer.f_bavail), total: bytes(answer.f_blocks) })
}
