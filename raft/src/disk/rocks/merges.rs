//! Spreads a merge of the state over the time that it has.
//!
//! A merge at full speed takes a whole core and much of the disk for seconds. Even at the lowest priority, runs then take twice as
//! long. So it proceeds as fast as state is written, and otherwise mostly rests. A filter that keeps every row is the only place
//! where code runs during a merge; RocksDB's own limit can't be changed through its C interface.

use std::{
    ffi::CStr,
    sync::Arc,
    time::{Duration, Instant},
};

use rocksdb::{
    CompactionDecision, Options,
    compaction_filter::CompactionFilter,
    compaction_filter_factory::{CompactionFilterContext, CompactionFilterFactory},
};

use crate::disk::pace::Unmerged;

const NAME: &CStr = c"quorus.pace";

/// A merge that is ahead of the writers works and rests for these times in turn.
const WORK: Duration = Duration::from_millis(1);
const REST: Duration = Duration::from_millis(7);

/// For each byte of state that is written, a merge reads this many without a rest. So it ends within about three further flushes.
const READ_FOR_EACH: u64 = 8;
/// A merge that got too little CPU time makes up for this many bytes at most. The load may have fallen meanwhile.
const CREDIT_MAX: u64 = 16 << 20;

/// Writers count as active for this many rests after a write. A follower may write its state only once a second.
const RESTS_AFTER_WRITE: u32 = 200;

/// The clock is read whenever this many bytes were merged.
const LOOK_EVERY: u64 = 16 << 10;

/// Paces the merges of a column family.
pub(super) fn pace(family: &mut Options, unmerged: &Arc<Unmerged>) {
    family.set_compaction_filter_factory(Merges(Arc::clone(unmerged)));
    // With a filter, RocksDB would write all files again every 30 days.
    family.set_periodic_compaction_seconds(0);
}

struct Merges(Arc<Unmerged>);

impl CompactionFilterFactory for Merges {
    type Filter = Merge;

    fn create(&mut self, _: CompactionFilterContext) -> Merge {
        let progress = Progress { written: self.0.written(), ..Progress::default() };
        Merge { unmerged: Arc::clone(&self.0), progress, bytes: 0, rested: Instant::now() }
    }

    fn name(&self) -> &CStr {
        NAME
    }
}

struct Merge {
    unmerged: Arc<Unmerged>,
    progress: Progress,
    /// Bytes of the rows that `progress` does not know yet.
    bytes: u64,
    rested: Instant,
}

impl CompactionFilter for Merge {
    fn filter(&mut self, _level: u32, key: &[u8], value: &[u8]) -> CompactionDecision {
        self.bytes += (key.len() + value.len()) as u64;
        if self.bytes >= LOOK_EVERY {
            let may_rest = self.rested.elapsed() >= WORK && !self.unmerged.is_urgent();
            if self.progress.rests(std::mem::take(&mut self.bytes), self.unmerged.written(), may_rest) {
                std::thread::sleep(REST);
                self.rested = Instant::now();
            }
        }
        CompactionDecision::Keep
    }

    fn name(&self) -> &CStr {
        NAME
    }
}

/// Compares the progress of a merge with that of the writers.
#[derive(Default)]
struct Progress {
    /// The bytes of state that were written up to the last look.
    written: u64,
    /// The rests that may follow if nothing more is written.
    rests_left: u32,
    /// The bytes that the merge may read without a rest.
    credit: u64,
}

impl Progress {
    /// Counts the bytes that were read, and returns true if the merge rests now. Without writers it soon stops doing so.
    fn rests(&mut self, read: u64, written: u64, may_rest: bool) -> bool {
        let earned = (written - std::mem::replace(&mut self.written, written)).saturating_mul(READ_FOR_EACH);
        self.credit = self.credit.saturating_add(earned).min(CREDIT_MAX).saturating_sub(read);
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

    /// How often a merge rests at 100 looks, if this many bytes are written between two of them.
    fn rests(progress: &mut Progress, written: u64) -> usize {
        (0..100).filter(|_| progress.rests(1 << 20, progress.written + written, true)).count()
    }

    #[test]
    fn a_merge_rests_only_beside_writers_that_it_is_ahead_of() {
        assert_eq!([0, 100, 100 << 10, 200 << 10].map(|written| rests(&mut Progress::default(), written)), [0, 100, 100, 0]);
    }

    #[test]
    fn a_merge_rests_between_the_rare_writes_of_a_follower() {
        let mut progress = Progress::default();
        assert!(progress.rests(1 << 20, 1, true));
        assert_eq!([rests(&mut progress, 0), rests(&mut progress, 0), rests(&mut progress, 0)], [100, 99, 0]);
    }

    #[test]
    fn a_merge_slows_down_soon_after_the_writers() {
        let mut progress = Progress::default();
        assert_eq!([rests(&mut progress, 64 << 20), rests(&mut progress, 1)], [0, 85]);
    }
}
