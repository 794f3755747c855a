//! Adapts the concurrency of a limit to the outcomes and durations of its attempts.
//!
//! Each failure lowers the concurrency by one, so it falls to what a service accepts that refuses the excess. It rises with
//! successes, but only after [`SUCCESSES_PER_FAILURE`] of them for each failure. That bounds the share of attempts that fail
//! because a higher level is tried.

use std::ops::RangeInclusive;

use quorus_engine::Millis;

use super::EndedPermits;

const SUCCESSES_PER_FAILURE: u32 = 40;
/// The concurrency rises by one after this many successes.
const SUCCESSES_PER_RISE: u32 = 2;
/// Durations are averaged over as many successes as the concurrency allows, but at least this many.
const SAMPLES_MIN: u32 = 20;
/// The concurrency does not rise while attempts take this many percent of their usual duration, and [`NOISE`] more.
const SLOWER_PERCENT: u64 = 150;
/// The same for attempts that are slow, and let the concurrency fall.
const SLOW_PERCENT: u64 = 200;
/// Durations include the time for two decisions, which varies.
const NOISE: Millis = Millis(100);
/// Slow attempts take away one of this many parts of the concurrency.
const SLOW_PARTS: u32 = 4;

/// Why a concurrency was lowered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LoweredBy {
    /// Attempts failed or timed out.
    Failures,
    /// Attempts were slow.
    Durations {
        /// Their average duration.
        average: Millis,
        /// The average before.
        usual: Millis,
    },
}

/// The last time that a concurrency began to fall.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lowered {
    /// When that was.
    pub at: Millis,
    /// The concurrency before.
    pub from: u32,
    /// The cause.
    pub by: LoweredBy,
}

/// The adapted concurrency of a limit, for one value of its key.
#[derive(Clone, Debug, Default)]
pub(super) struct Adaptive {
    concurrency: u32,
    pub(super) lowered: Option<Lowered>,
    /// When attempts last ended.
    pub(super) used_at: Millis,
    /// The successes that are needed before the concurrency rises again.
    owed: u32,
    /// Successes that count for the next rise.
    earned: u32,
    /// The attempts that still have to end of those that were under way when the concurrency began to fall.
    earlier: u32,
    /// The successes since the last average: their number, and the sum of their milliseconds.
    samples: (u32, u64),
    usual: Option<Millis>,
    /// See [`SLOWER_PERCENT`].
    is_slower: bool,
}

impl Adaptive {
    /// `in_use` attempts are under way. An earlier coordinator may have found that number.
    pub(super) fn new(in_use: u32) -> Self {
        Self { concurrency: in_use, ..Self::default() }
    }

    /// How many attempts may be under way.
    pub(super) fn concurrency(&self, bounds: &RangeInclusive<u32>) -> u32 {
        self.concurrency.max(*bounds.start()).min(*bounds.end())
    }

    /// Takes note of attempts that have ended. `in_use` were under way, including these.
    pub(super) fn ended(&mut self, bounds: &RangeInclusive<u32>, now: Millis, ended: EndedPermits, in_use: u32) {
        (self.concurrency, self.used_at) = (self.concurrency(bounds), now);
        if ended.failed > 0 {
            self.lower(now, LoweredBy::Failures, in_use, ended.failed);
            self.owed = self.owed.saturating_add(ended.failed.saturating_mul(SUCCESSES_PER_FAILURE));
        } else if self.earlier == 0 {
            self.samples = (self.samples.0.saturating_add(ended.succeeded), self.samples.1.saturating_add(ended.succeeded_ms));
            match self.slowness(*bounds.start()) {
                Some(by) => {
                    self.lower(now, by, in_use, self.concurrency.div_ceil(SLOW_PARTS));
                    self.owed = SUCCESSES_PER_FAILURE;
                }
                // A concurrency that is not used says nothing about a higher one.
                None if self.owed == 0 && !self.is_slower && in_use.saturating_mul(2) >= self.concurrency => self.raise(ended.succeeded),
                None => {}
            }
        }
        self.owed = self.owed.saturating_sub(ended.succeeded);
        self.earlier = self.earlier.saturating_sub(ended.succeeded.saturating_add(ended.failed));
    }

    /// Lets the next successes raise the concurrency, whatever has failed before.
    pub(super) fn forget_failures(&mut self) {
        (self.owed, self.earlier, self.is_slower) = (0, 0, false);
    }

    fn lower(&mut self, now: Millis, by: LoweredBy, in_use: u32, steps: u32) {
        if self.earlier == 0 {
            self.concurrency = self.concurrency.min(in_use.saturating_mul(2));
            self.lowered = Some(Lowered { at: now, from: self.concurrency, by });
            (self.earlier, self.owed, self.earned, self.samples) = (in_use, 0, 0, (0, 0));
        }
        // An overloaded service may fail all calls, although it can take nearly as many.
        self.concurrency = self.concurrency.saturating_sub(steps).max(self.lowered.map_or(0, |lowered| lowered.from / 2));
    }

    fn raise(&mut self, succeeded: u32) {
        let earned = self.earned.saturating_add(succeeded);
        self.concurrency = self.concurrency.saturating_add(earned / SUCCESSES_PER_RISE);
        self.earned = earned % SUCCESSES_PER_RISE;
    }

    /// Compares the samples with the usual duration, once they are enough. At the `least` concurrency, any duration is usual.
    fn slowness(&mut self, least: u32) -> Option<LoweredBy> {
        if self.samples.0 < self.concurrency.max(SAMPLES_MIN) {
            return None;
        }
        let (count, sum) = std::mem::take(&mut self.samples);
        let average = Millis(sum / u64::from(count));
        let usual = self.usual.filter(|_| self.concurrency > least).unwrap_or(average);
        // It does not rise, or it would follow the durations of a service that gets slower with its load.
        self.usual = Some(Millis(usual.0 - usual.0.saturating_sub(average.0) / 4));
        let exceeds = |percent| average.0 > usual.0.saturating_mul(percent) / 100 + NOISE.0;
        self.is_slower = exceeds(SLOWER_PERCENT);
        exceeds(SLOW_PERCENT).then_some(LoweredBy::Durations { average, usual })
    }
}

#[cfg(test)]
mod tests {
    use std::{cmp::Reverse, collections::BinaryHeap};

    use super::*;

    const BOUNDS: RangeInclusive<u32> = 1..=200;

    /// Calls of a service, of which always more wait.
    #[derive(Default)]
    struct Calls {
        adaptive: Adaptive,
        now: u64,
        begun: u64,
        /// For each call under way: its end, whether it succeeds, and its duration.
        open: BinaryHeap<Reverse<(u64, bool, u64)>>,
    }

    impl Calls {
        /// Goes on for a minute. `serve` gets the number of a call, and that of the calls which the service executes. It returns
        /// the duration, or `None` for a failure. Returns the successes, and the share of failures.
        fn minute(&mut self, serve: impl Fn(u64, u64) -> Option<u64>) -> (u64, f64) {
            let (end, mut succeeded, mut failed) = (self.now + 60_000, 0, 0);
            while self.now < end {
                while self.open.len() < self.adaptive.concurrency(&BOUNDS) as usize {
                    self.begun += 1;
                    let took = serve(self.begun, self.open.iter().filter(|call| call.0.1).count() as u64);
                    self.open.push(Reverse((self.now + took.unwrap_or(10), took.is_some(), took.unwrap_or(0))));
                }
                let in_use = u32::try_from(self.open.len()).unwrap();
                let Reverse((now, is_ok, succeeded_ms)) = self.open.pop().unwrap();
                let ended = EndedPermits { unused: 0, succeeded: is_ok.into(), failed: (!is_ok).into(), succeeded_ms };
                self.adaptive.ended(&BOUNDS, Millis(now), ended, in_use);
                (self.now, succeeded, failed) = (now, succeeded + ended.succeeded, failed + ended.failed);
            }
            (succeeded.into(), f64::from(failed) / f64::from(succeeded + failed))
        }

        fn cause(&self) -> Option<LoweredBy> {
            self.adaptive.lowered.map(|lowered| lowered.by)
        }
    }

    #[test]
    fn failures_that_are_forgotten_do_not_keep_it_low() {
        let mut adaptive = Adaptive::default();
        adaptive.ended(&BOUNDS, Millis(0), EndedPermits { failed: 3, ..EndedPermits::default() }, 3);
        adaptive.forget_failures();
        adaptive.ended(&BOUNDS, Millis(1), EndedPermits { succeeded: 2, ..EndedPermits::default() }, 2);
        assert_eq!(adaptive.concurrency(&BOUNDS), 2);
    }

    #[test]
    fn it_follows_a_service_that_refuses_calls_beyond_its_capacity() {
        let mut calls = Calls::default();
        for capacity in [20, 5, 100] {
            let (succeeded, failed) = calls.minute(|_, open| (open < capacity).then_some(200));
            assert!(succeeded * 10 > capacity * 300 * 8 && failed < 0.04, "{capacity}: {succeeded}, {failed}");
        }
        assert_eq!(calls.cause(), Some(LoweredBy::Failures));
    }

    #[test]
    fn it_falls_to_the_lower_bound_in_an_outage_and_rare_failures_do_not_keep_it_there() {
        let mut calls = Calls::default();
        calls.minute(|_, _| Some(200));
        assert_eq!((calls.adaptive.concurrency(&BOUNDS), calls.cause()), (200, None));
        calls.minute(|_, _| None);
        assert_eq!(calls.adaptive.concurrency(&BOUNDS), 1);
        calls.minute(|number, _| (number % 100 != 0).then_some(200));
        let (succeeded, _) = calls.minute(|number, _| (number % 100 != 0).then_some(200));
        assert!(succeeded > 40 * 300, "{succeeded}");
    }

    #[test]
    fn it_stays_near_the_capacity_of_a_service_that_queues_calls() {
        let mut calls = Calls::default();
        for usual in [200, 200, 1_000, 1_000, 1_000] {
            calls.minute(|_, open| Some(usual * (open + 1).max(20) / 20));
            assert!(calls.adaptive.concurrency(&BOUNDS) < 150, "{:?}", calls.adaptive);
        }
        let (succeeded, _) = calls.minute(|_, open| Some(1_000 * (open + 1).max(20) / 20));
        assert!(succeeded > 20 * 60 * 9 / 10, "a service that has become slower for good is used in full again: {succeeded}");
        assert!(matches!(calls.cause(), Some(LoweredBy::Durations { .. })));
    }

    #[test]
    fn it_does_not_rise_while_it_is_not_used() {
        let mut adaptive = Adaptive::new(10);
        for _ in 0..100 {
            adaptive.ended(&BOUNDS, Millis(0), EndedPermits { succeeded: 1, ..EndedPermits::default() }, 2);
        }
        assert_eq!(adaptive.concurrency(&BOUNDS), 10);
    }
}
