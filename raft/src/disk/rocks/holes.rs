//! Makes RocksDB stop at a hole in its write-ahead log.
//!
//! A loss of power can keep a later page of the log without an earlier one, which then reads as zeros. RocksDB takes zeros
//! for padding, and goes on with the next block. If a record begins there, it would keep a batch without the one before it.
//! So before the database is opened, a hole gets a header with a wrong checksum. Recovery ends at such a record, and the
//! file `SYNCED` then tells whether the lost end had been synced.

use std::{
    fs::File,
    io::{self, Read},
    os::unix::fs::FileExt,
    path::Path,
};

use super::padding::{BLOCK, logs};

/// The header of a record: four bytes of checksum, two of length, and the type.
const HEADER: usize = 7;
/// The header of a whole, empty record, with another checksum than such a record has.
const DAMAGED: [u8; HEADER] = [0xff, 0xff, 0xff, 0xff, 0, 0, 1];

/// Marks the first hole of each log in the folder. Does nothing while the database is open.
pub(super) fn mark(folder: &Path) -> io::Result<()> {
    for (_, path) in logs(folder) {
        // The log of an open database grows while it is read, which can look like a hole. It may also be deleted.
        if !matches!(first_hole(&path), Ok(Some(_))) {
            continue;
        }
        let Some(_lock) = lock(folder)? else { return Ok(()) };
        if let Some(offset) = first_hole(&path)? {
            tracing::warn!(log = %path.display(), offset, "the write-ahead log has a hole, as after a loss of power; it ends there");
            let file = File::options().write(true).open(&path)?;
            file.write_all_at(&DAMAGED, offset)?;
            file.sync_data()?;
        }
    }
    Ok(())
}

/// The offset of the first header of zeros, if anything but zeros follows it.
fn first_hole(log: &Path) -> io::Result<Option<u64>> {
    let mut file = File::open(log)?;
    let (mut block, mut hole) = (Vec::new(), None);
    for begin in (0..).map(|number| number * BLOCK) {
        block.clear();
        if file.by_ref().take(BLOCK).read_to_end(&mut block)? == 0 {
            break;
        }
        let mut at = 0;
        while let (None, Some(header)) = (hole, block.get(at..at + HEADER)) {
            if header == [0; HEADER] {
                hole = Some(begin + at as u64);
            }
            at += HEADER + usize::from(u16::from_le_bytes([header[4], header[5]]));
        }
        if hole.is_some() && block[at..].iter().any(|byte| *byte != 0) {
            return Ok(hole);
        }
    }
    Ok(None)
}

/// Takes the lock that RocksDB holds while the database is open. `None` if another process has it.
#[expect(unsafe_code, reason = "the standard library has only flock, which does not see the locks of RocksDB")]
fn lock(folder: &Path) -> io::Result<Option<File>> {
    use std::os::fd::AsRawFd as _;
    let file = File::options().write(true).create(true).truncate(false).open(folder.join("LOCK"))?;
    // SAFETY: the call takes only numbers, and `file` keeps the descriptor open.
    let is_locked = unsafe { libc::lockf(file.as_raw_fd(), libc::F_TLOCK, 0) } == 0;
    Ok(is_locked.then_some(file))
}
