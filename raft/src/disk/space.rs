//! The room of a file system.

use std::{ffi::CString, io, mem::MaybeUninit, os::unix::ffi::OsStrExt as _, path::Path};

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
#[expect(unsafe_code, reason = "the standard library does not tell how much room a file system has")]
pub fn space_of(folder: &Path) -> io::Result<Space> {
    let path = CString::new(folder.as_os_str().as_bytes())?;
    let mut answer = MaybeUninit::<libc::statvfs>::uninit();
    // SAFETY: the path ends with a zero byte, and the answer is large enough; both live until the function returns.
    if unsafe { libc::statvfs(path.as_ptr(), answer.as_mut_ptr()) } != 0 {
        return Err(io::Error::last_os_error());
    }
    // SAFETY: the function succeeded, so it has filled the answer.
    let answer = unsafe { answer.assume_init() };
    let bytes = |blocks: u64| blocks.saturating_mul(wide(answer.f_frsize));
    Ok(Space { free: bytes(wide(answer.f_bavail)), total: bytes(wide(answer.f_blocks)) })
}

/// Converts the numbers of the system's library, whose types depend on the system.
fn wide(number: impl Into<u64>) -> u64 {
    number.into()
}
