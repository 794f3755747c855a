//! Decides how long a node must work before leaderships go back to it. The time grows with each failure, so that a node
//! that keeps failing does not interrupt the cluster each time.
//!
//! A new process begins without failures. An election replaces a leader that has ended within milliseconds, and
//! upgrades restart all nodes.

use std::time::Duration;

use tokio::time::Instant;

/// The time for a node that has failed at most once.
const STEADY_FOR: Duration = Duration::from_secs(5);
/// Each further failure multiplies it by this, up to the maximum.
const GROWTH: u32 = 3;
const STEADY_FOR_MAX: Duration = Duration::from_secs(600);
/// Failures no longer count after the node has worked for this long.
const FORGOTTEN_AFTER: Duration = Duration::from_secs(1_200);

/// The failures of one node.
#[derive(Default)]
pub(super) struct Steadiness {
    boot_id: u128,
    works_since: Option<Instant>,
    failures: u32,
}

impl Steadiness {
    /// Records that a process of the node answers, and can lead.
    pub(super) fn works(&mut self, boot_id: u128, now: Instant) {
        if self.boot_id != boot_id {
            *self = Self { boot_id, ..Self::default() };
        }
        self.works_since.get_or_insert(now);
    }

    /// Records that the node does not answer, or should not lead.
    pub(super) fn fails(&mut self, now: Instant) {
        if let Some(since) = self.works_since.take() {
            self.failures = if now - since >= FORGOTTEN_AFTER { 1 } else { self.failures.saturating_add(1) };
        }
    }

    pub(super) fn has_failed(&self, now: Instant) -> bool {
        self.failures > 0 && self.works_since.is_none_or(|since| now - since < FORGOTTEN_AFTER)
    }

    pub(super) fn is_steady(&self, now: Instant) -> bool {
        let needed = STEADY_FOR.saturating_mul(GROWTH.saturating_pow(self.failures.saturating_sub(1))).min(STEADY_FOR_MAX);
        self.works_since.is_some_and(|since| now - since >= needed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_failure_of_a_process_makes_it_wait_longer() {
        let (mut steadiness, mut now) = (Steadiness::default(), Instant::now());
        let mut waits = |boot_id, then_works: u64| {
            steadiness.works(boot_id, now);
            let waited = (0..).find(|seconds| steadiness.is_steady(now + Duration::from_secs(*seconds))).unwrap();
            now += Duration::from_secs(then_works);
            steadiness.fails(now);
            steadiness.fails(now);
            waited
        };
        assert_eq!([9; 8].map(|works| waits(1, works)), [5, 5, 15, 45, 135, 405, 600, 600]);
        assert_eq!([waits(1, 1_200), waits(1, 9), waits(1, 9), waits(2, 9)], [600, 5, 15, 5]);
    }
}
