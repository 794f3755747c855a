//! Spreads a merge of the state over the time that it has.
//!
//! A merge at full speed takes a whole core and much of the disk for seconds. Even at the lowest priority, runs then take twice as
//! long. So it proceeds as fast as rows are written, and otherwise mostly rests. RocksDB's own limit can't be changed through its
//! C interface.

use std::{
    sync::atomic::{AtomicBool, AtomicU64, Ordering},
    time::Duration,
};

/// A merge that is ahead of the writers works and rests for these times in turn.
const WORK: Duration = Duration::from_millis(1);
const REST: Duration = Duration::from_millis(7);

/// For each row that is written or deleted, this many are merged without a rest. So a merge ends within a few further flushes.
const MERGED_FOR_EACH: u64 = 8;
/// A merge that got too little CPU time makes up for this many rows at most. The load may have fallen meanwhile.
const CREDIT_MAX: u64 = 1 << 17;

/// Writers count as active for this many rests after a write. A follower may write its state only once a second.
const RESTS_AFTER_WRITE: u32 = 200;

/// The number of rows that the process has written or deleted.
static WRITTEN: AtomicU64 = AtomicU64::new(0);
static IS_URGENT: AtomicBool = AtomicBool::new(false);

pub(super) fn count_written(rows: usize) {
    WRITTEN.fetch_add(rows as u64, Ordering::Relaxed);
}

/// Urgent merges don't rest.
pub(super) fn set_urgent(is_urgent: bool) {
    IS_URGENT.store(is_urgent, Ordering::Relaxed);
}

/// Compares the progress of merges with that of the writers.
#[derive(Default)]
pub(super) struct Progress {
    /// The rows that were written up to the last look.
    written: u64,
    /// The rests that may follow if nothing more is written.
    rests_left: u32,
    /// The rows that may be merged without a rest.
    credit: u64,
}

impl Progress {
    /// Counts the merged rows, and rests if the merge is ahead and has worked long enough. Returns true if it has rested.
    pub(super) fn rest(&mut self, merged: u64, worked: Duration) -> bool {
        let rests = self.rests(merged, WRITTEN.load(Ordering::Relaxed), worked >= WORK && !IS_URGENT.load(Ordering::Relaxed));
        if rests {
            std::thread::sleep(REST);
        }
        rests
    }

    /// Without writers, a merge soon stops resting.
    fn rests(&mut self, merged: u64, written: u64, may_rest: bool) -> bool {
        let earned = (written - std::mem::replace(&mut self.written, written)).saturating_mul(MERGED_FOR_EACH);
        self.credit = self.credit.saturating_add(earned).min(CREDIT_MAX).saturating_sub(merged);
        if earned > 0 {
            self.rests_left = RESTS_AFTER_WRITE;
        }
        let rests = may_rest && self.credit == 0 && self.rests_left > 0;
        self.rests_left -= u32::from(rests);
        rests
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// How often a merge rests at 100 looks, if this many rows are written between two of them.
    fn rests(progress: &mut Progress, written: u64) -> usize {
        (0..100).filter(|_| progress.rests(1 << 13, progress.written + written, true)).count()
    }

    #[test]
    fn a_merge_rests_only_beside_writers_that_it_is_ahead_of() {
        assert_eq!([0, 1, 800, 1600].map(|written| rests(&mut Progress::default(), written)), [0, 100, 100, 0]);
    }

    #[test]
    fn a_merge_rests_between_the_rare_writes_of_a_follower() {
        let mut progress = Progress::default();
        assert!(progress.rests(1 << 13, 1, true));
        assert_eq!([rests(&mut progress, 0), rests(&mut progress, 0), rests(&mut progress, 0)], [100, 99, 0]);
    }

    #[test]
    fn a_merge_slows_down_soon_after_the_writers() {
        let mut progress = Progress::default();
        assert_eq!([rests(&mut progress, 1 << 20), rests(&mut progress, 1)], [0, 85]);
    }
}
