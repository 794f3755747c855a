//! Pauses that double while something keeps failing.

use std::time::Duration;

/// The pause after `earlier` other failures in a row: `first`, twice as long each time, and at most `longest`.
pub fn doubling_pause(first: Duration, longest: Duration, earlier: u32) -> Duration {
    first.saturating_mul(2_u32.saturating_pow(earlier)).min(longest)
}

/// The pauses between the tries of one task, see [`doubling_pause`].
#[derive(Clone, Debug)]
pub struct Backoff {
    first: Duration,
    longest: Duration,
    failures: u32,
}

impl Backoff {
    /// Pauses from `first` to `longest`.
    pub fn new(first: Duration, longest: Duration) -> Self {
        Self { first, longest, failures: 0 }
    }

    /// Counts a failure, and returns the pause after it.
    pub fn failed(&mut self) -> Duration {
        self.failures = self.failures.saturating_add(1);
        doubling_pause(self.first, self.longest, self.failures - 1)
    }

    /// Like [`Backoff::failed`], but between half of the pause and all of it. `jitter` is a random number from 0 to 1.
    pub fn failed_with(&mut self, jitter: f64) -> Duration {
        self.failed().mul_f64(0.5 + 0.5 * jitter.clamp(0.0, 1.0))
    }

    /// True if a failure was counted since the last reset.
    pub fn has_failed(&self) -> bool {
        self.failures > 0
    }

    /// Begins again with the first pause.
    pub fn reset(&mut self) {
        self.failures = 0;
    }
}
