//! Makes RocksDB stop at a hole in its write-ahead log.
//!
//! A loss of power can keep a later page of the log without an earlier one, which then reads as zeros. RocksDB takes zeros
//! for padding, and goes on with the next block. If a record begins there, it would keep a batch without the one before it.
//! So before the database is opened, a hole gets a header with a wrong checksum. Recovery ends at such a record, and the
//! file `SYNCED` then tells whether the lost end had been synced.
//!
//! The same loss can keep a new file of the log without the end of the one before it. RocksDB notices that, because each file
//! begins with the size of the one before. So the padding of all files except the newest one is cut off.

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

/// What follows the records of a log.
enum Rest {
    Nothing,
    /// Only zeros, from this offset on.
    Padding(u64),
    /// A header of zeros at this offset, and other bytes after it.
    Hole(u64),
}

/// Marks the first hole of each log in the folder, and cuts padding off. Does nothing while the database is open.
pub(super) fn mark(folder: &Path) -> io::Result<()> {
    let newest = logs(folder).max().map(|(number, _)| number);
    for (number, path) in logs(folder) {
        // The log of an open database grows while it is read, which can look like a hole. It may also be deleted.
        match rest(&path) {
            Ok(Rest::Hole(_)) => {}
            Ok(Rest::Padding(_)) if Some(number) != newest => {}
            _ => continue,
        }
        let Some(_lock) = lock(folder)? else { return Ok(()) };
        let file = File::options().write(true).open(&path)?;
        match rest(&path)? {
            Rest::Nothing => continue,
            Rest::Padding(offset) => file.set_len(offset)?,
            Rest::Hole(offset) => {
                tracing::warn!(log = %path.display(), offset, "the write-ahead log has a hole, as after a loss of power; it ends there");
                file.write_all_at(&DAMAGED, offset)?;
            }
        }
        file.sync_data()?;
    }
    Ok(())
}

fn rest(log: &Path) -> io::Result<Rest> {
    let mut file = File::open(log)?;
    let (mut block, mut zeros, mut end, mut length) = (Vec::new(), None, 0, 0);
    for begin in (0..).map(|number| number * BLOCK) {
        block.clear();
        if file.by_ref().take(BLOCK).read_to_end(&mut block)? == 0 {
            break;
        }
        let mut at = 0;
        while let (None, Some(header)) = (zeros, block.get(at..at + HEADER)) {
            if header == [0; HEADER] {
                zeros = Some(begin + at as u64);
            } else {
                at += HEADER + usize::from(u16::from_le_bytes([header[4], header[5]]));
                end = begin + at as u64;
            }
        }
        length = begin + block.len() as u64;
        if let Some(offset) = zeros.filter(|_| block[at..].iter().any(|byte| *byte != 0)) {
            return Ok(Rest::Hole(offset));
        }
    }
    // Fewer bytes than a header are no record, whatever they are.
    Ok(if end < length { Rest::Padding(end) } else { Rest::Nothing })
}

/// Takes the lock that RocksDB holds while the database is open. `None` if another process has it.
fn lock(folder: &Path) -> io::Result<Option<File>> {
    let file = File::options().write(true).create(true).truncate(false).open(folder.join("LOCK"))?;
    // The standard library has only flock, which does not see the locks of RocksDB.
    let is_locked = rustix::fs::fcntl_lock(&file, rustix::fs::FlockOperation::NonBlockingLockExclusive).is_ok();
    Ok(is_locked.then_some(file))
}
