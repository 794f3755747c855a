//! Limits how fast the number of accepted starts grows during an overload.
//!
//! Waits tell of the past, and the starts that have piled up arrive all at once. Without this limit, one moment with short
//! waits would let in the work of many seconds.

use std::time::Duration;

use tokio::time::Instant;

/// Starts are counted for this time.
const PERIOD: Duration = Duration::from_millis(250);
/// The usual number of starts is an average over about this many periods.
const PERIODS: u64 = 4;
/// A period may have half as many starts again as is usual, and this many more.
const MORE: u64 = 24;

/// The starts that were accepted lately.
pub(super) struct Pace {
    began: Instant,
    accepted: u64,
    /// Starts that this node has accepted, and their leader has refused.
    refused: u64,
    usual: u64,
}

impl Pace {
    pub(super) fn new(now: Instant) -> Self {
        Self { began: now, accepted: 0, refused: 0, usual: 0 }
    }

    /// Counts a start. False if there have been enough for now.
    pub(super) fn take(&mut self, now: Instant) -> bool {
        if now.saturating_duration_since(self.began) >= PERIOD {
            let started = self.accepted.saturating_sub(self.refused);
            *self = Self { usual: (self.usual * (PERIODS - 1) + started) / PERIODS, ..Self::new(now) };
        }
        let has_room = self.accepted < self.usual + self.usual / 2 + MORE;
        self.accepted += u64::from(has_room);
        has_room
    }

    /// Records that the leader has refused a start. It makes no room in this period, and does not count as usual.
    pub(super) fn refused(&mut self) {
        self.refused += 1;
    }
}
