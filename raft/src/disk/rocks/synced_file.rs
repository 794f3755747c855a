//! Remembers how much of the write-ahead log was synced, see [`super`].

use std::{
    fs::File,
    os::unix::fs::FileExt,
    path::Path,
    sync::atomic::{AtomicU64, Ordering},
};

use super::failed;
use crate::disk::DiskError;

/// Name of the file in the data folder that holds the number of the last synced write.
const SYNCED_FILE: &str = "SYNCED";

/// The file `SYNCED`: the sequence number of the last synced write, followed by its complement as a
/// check.
pub(super) struct SyncedFile {
    pub(super) file: File,
    pub(super) last: AtomicU64,
}

impl SyncedFile {
    pub(super) fn exists(folder: &Path) -> std::io::Result<bool> {
        folder.join(SYNCED_FILE).try_exists()
    }

    /// Opens the file, or creates it durably. The database must be complete by then.
    pub(super) fn open(folder: &Path) -> Result<Self, DiskError> {
        let is_new = !Self::exists(folder).map_err(|error| failed("look for the file SYNCED", &error))?;
        let file = File::options()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .open(folder.join(SYNCED_FILE))
            .map_err(|error| failed("open the file SYNCED", &error))?;
        let mut stored = [0; 16];
        let last = match file.read_exact_at(&mut stored, 0) {
            Ok(()) => {
                let [value, check] = [0, 8].map(|at| u64::from_be_bytes(std::array::from_fn(|i| stored[at + i])));
                // A loss of power can tear the two numbers apart. Then the value is unknown, and 0
                // refuses nothing.
                if value == !check { value } else { 0 }
            }
            Err(_) => 0,
        };
        if is_new {
            file.sync_all().and_then(|()| File::open(folder)?.sync_all()).map_err(|error| failed("sync the file SYNCED", &error))?;
        }
        Ok(Self { file, last: AtomicU64::new(last) })
    }

    pub(super) fn set(&self, sequence: u64) -> Result<(), DiskError> {
        if self.last.fetch_max(sequence, Ordering::Relaxed) >= sequence {
            return Ok(());
        }
        let mut stored = [0; 16];
        stored[..8].copy_from_slice(&sequence.to_be_bytes());
        stored[8..].copy_from_slice(&(!sequence).to_be_bytes());
        self.file.write_all_at(&stored, 0).map_err(|error| failed("write the file SYNCED", &error))
    }
}
