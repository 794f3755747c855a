//! Notices that RocksDB has flushed the state: its memtables have shrunk. The crate has no listeners for events.

use std::sync::atomic::{AtomicU64, Ordering};

use tokio::sync::watch;

/// The memtables are measured whenever this many bytes were written. RocksDB locks the whole database for that.
const MEASURE_EVERY: u64 = 1 << 20;

/// See [`crate::disk::Disk::state_flushes`].
#[derive(Default)]
pub(super) struct StateFlushes {
    written: AtomicU64,
    memtable_bytes: AtomicU64,
    flushed: watch::Sender<()>,
}

impl StateFlushes {
    pub(super) fn subscribe(&self) -> watch::Receiver<()> {
        self.flushed.subscribe()
    }

    /// Counts a batch of state. `measure` returns the size of the memtables that are not flushed.
    pub(super) fn count(&self, bytes: usize, measure: impl FnOnce() -> Option<u64>) {
        let before = self.written.fetch_add(bytes as u64, Ordering::Relaxed);
        if before / MEASURE_EVERY == (before + bytes as u64) / MEASURE_EVERY {
            return;
        }
        let Some(now) = measure() else { return };
        // The size is approximate, and two threads may store theirs in the wrong order.
        if now < self.memtable_bytes.swap(now, Ordering::Relaxed) / 4 * 3 {
            self.flushed.send_replace(());
        }
    }
}
