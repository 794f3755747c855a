//! How long writers of state wait between two batches, so that RocksDB can merge its files in time.
//!
//! RocksDB has a protection of its own: if a table has too many files that are not merged, it lets the threads sleep
//! that write, to whichever table. Among them are the threads that send heartbeats, and the one that writes votes. So
//! a node that gets much data would lose the leaderships of all its groups. Therefore the tasks that write state wait,
//! long before RocksDB would intervene. This also bounds how fast clients can write: they get their answers later.

use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

/// Writers of state wait only if more files than this are not merged.
const FILES_FREE: u64 = 16;

/// A memtable that waits to be flushed counts as this many files, because few of them fit into memory.
const MEMTABLE_FILES: u64 = 7;

/// With a few more files than [`FILES_FREE`], each writer may write this many bytes in a second. Each further
/// [`FILES_HALVING`] files halve this speed.
const BYTES_PER_SECOND: u64 = 64 << 20;
const FILES_HALVING: u64 = 4;

/// The longest wait after one batch.
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// The files are counted whenever this many bytes were written. A new file has several times as many. RocksDB locks the whole
/// database to count them.
const COUNT_EVERY: u64 = 4 << 20;

/// What waits to be flushed and merged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Backlog {
    /// Files above the number that is usual for their table.
    pub(super) files: u64,
    pub(super) memtables: u64,
}

impl Backlog {
    pub(super) fn as_files(self) -> u64 {
        self.files + self.memtables * MEMTABLE_FILES
    }

    /// True if writers will soon have to wait for merges.
    pub(super) fn is_urgent(self) -> bool {
        self.files >= FILES_FREE
    }
}

/// The backlog, counted now and then.
#[derive(Default)]
pub(super) struct Unmerged {
    files: AtomicU64,
    /// Number of bytes that were written.
    written: AtomicU64,
}

impl Unmerged {
    /// How long to wait after a batch of this length.
    pub(super) fn pause_after(&self, bytes: usize, count: impl FnOnce() -> Backlog) -> Duration {
        let before = self.written.fetch_add(bytes as u64, Ordering::Relaxed);
        if before / COUNT_EVERY < (before + bytes as u64) / COUNT_EVERY {
            self.files.store(count().as_files(), Ordering::Relaxed);
        }
        pause(self.files.load(Ordering::Relaxed), bytes)
    }
}

fn pause(files: u64, bytes: usize) -> Duration {
    if files <= FILES_FREE {
        return Duration::ZERO;
    }
    let halvings = u32::try_from((files - FILES_FREE) / FILES_HALVING).unwrap_or(u32::MAX);
    let per_second = BYTES_PER_SECOND.checked_shr(halvings).unwrap_or(0).max(1);
    PAUSE_MAX.min(Duration::from_micros((bytes as u64).saturating_mul(1_000_000) / per_second))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writers_wait_longer_the_more_files_there_are() {
        let pauses = [0, 16, 17, 20, 24, 32, 64, 1_000].map(|files| pause(files, 1 << 20).as_millis());
        assert_eq!(pauses, [0, 0, 15, 31, 62, 250, 1_000, 1_000]);
        assert_eq!(pause(24, 1 << 10).as_micros(), 61, "who writes little waits little");
    }

    #[test]
    fn files_are_counted_every_few_batches() {
        let (unmerged, mut counts) = (Unmerged::default(), 0);
        let mut pauses = (0..8).map(|_| {
            unmerged.pause_after(1 << 20, || {
                counts += 1;
                Backlog { files: 20, memtables: 0 }
            })
        });
        assert!(pauses.by_ref().take(3).all(|pause| pause.is_zero()));
        assert!(pauses.all(|pause| !pause.is_zero()));
        assert_eq!(counts, 2);
    }

    #[test]
    fn merges_stop_resting_before_writers_wait_for_them() {
        let judge = |(files, memtables)| {
            let backlog = Backlog { files, memtables };
            (backlog.is_urgent(), !Unmerged::default().pause_after(4 << 20, || backlog).is_zero())
        };
        assert_eq!([(8, 1), (16, 0), (17, 0), (0, 3)].map(judge), [(false, false), (true, false), (true, true), (false, true)]);
    }
}
