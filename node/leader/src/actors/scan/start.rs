//! Where the regular scan of an index by time begins.
//!
//! The database keeps deleted keys until it has merged them into its lowest level, which takes hours if it is large. A scan from
//! the beginning of the index would pass all of them each time.

use std::time::Duration;

use quorus_engine::Timestamp;
use tokio::time::Instant;

/// A scan begins this many milliseconds early, because an entry is written a moment after its time was chosen.
const MARGIN_MS: i64 = 30_000;
/// How often a scan reads the whole index. It finds entries that were written even later than the margin allows.
const WHOLE_EVERY: Duration = Duration::from_mins(10);

const BEGINNING: Timestamp = Timestamp(i64::MIN);

/// The time before which an index has no entry.
#[derive(Debug)]
pub(in crate::actors) struct ScanStart {
    time: Timestamp,
    /// When a scan last read the whole index.
    whole_at: Instant,
}

impl ScanStart {
    /// The first scan reads the whole index.
    pub(in crate::actors) fn new() -> Self {
        Self { time: BEGINNING, whole_at: Instant::now() }
    }

    /// The time at which the next scan begins.
    pub(in crate::actors) fn next(&mut self) -> Timestamp {
        if self.whole_at.elapsed() >= WHOLE_EVERY {
            *self = Self::new();
        }
        self.time
    }

    /// Records that a scan has left no entry before `time`, apart from those that can wait for a scan of the whole index.
    pub(in crate::actors) fn empty_before(&mut self, time: Timestamp) {
        self.time = Timestamp(time.0.saturating_sub(MARGIN_MS));
    }

    /// Records that the index has got an entry.
    pub(in crate::actors) fn added(&mut self, time: Timestamp) {
        self.time = self.time.min(time);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn scans_skip_the_past_but_no_entry_is_missed_for_good() {
        let mut start = ScanStart::new();
        assert_eq!(start.next(), BEGINNING);
        start.empty_before(Timestamp(100_000));
        start.added(Timestamp(200_000));
        assert_eq!(start.next(), Timestamp(70_000));
        start.added(Timestamp(5));
        assert_eq!(start.next(), Timestamp(5), "an entry that is due already is found at once");
        tokio::time::advance(WHOLE_EVERY).await;
        assert_eq!(start.next(), BEGINNING);
        start.empty_before(Timestamp(40_000));
        assert_eq!(start.next(), Timestamp(10_000), "the clock may go back");
    }
}
