//! A breaker counts the outcomes of attempts. If too many fail, it stops new attempts for a while.
//! Then it lets a few through, and closes if they succeed.

use std::collections::VecDeque;

use quorus_engine::Millis;

use super::BreakerSpec;

/// The breaker's window is counted in this many parts. When the window moves on, the oldest part is dropped as a whole.
const PARTS: u64 = 10;

/// The state of a breaker. Times are milliseconds of the coordinator's monotonic clock.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum BreakerState {
    /// The breaker is closed, so attempts may begin.
    #[default]
    Closed,
    /// No attempt may begin before this time.
    Open(Millis),
    /// Only a few attempts may run at a time, to test the called service. This many of them have succeeded.
    HalfOpen(u32),
}

/// The breaker of a limit, for one value of its key.
#[derive(Clone, Debug, Default)]
pub struct Breaker {
    state: BreakerState,
    /// For each part of the breaker's window: its begin, and the attempts that succeeded and that failed.
    parts: VecDeque<(Millis, u32, u32)>,
}

impl Breaker {
    /// A breaker that an earlier coordinator has opened.
    pub(super) fn open_until(time: Millis) -> Self {
        Self { state: BreakerState::Open(time), parts: VecDeque::new() }
    }

    /// The state at the time `now`.
    pub fn state(&mut self, now: Millis) -> BreakerState {
        if let BreakerState::Open(until) = self.state
            && now >= until
        {
            self.state = BreakerState::HalfOpen(0);
        }
        self.state
    }

    /// True if another attempt may begin while `in_use` are under way.
    pub fn admits(&mut self, spec: &BreakerSpec, now: Millis, in_use: u32) -> bool {
        match self.state(now) {
            BreakerState::Closed => true,
            BreakerState::Open(_) => false,
            BreakerState::HalfOpen(_) => in_use < spec.probes,
        }
    }

    /// Counts attempts that have ended, and opens or closes the breaker.
    pub fn ended(&mut self, spec: &BreakerSpec, now: Millis, succeeded: u32, failed: u32) {
        match self.state(now) {
            // Don't count attempts that end while the breaker is open: they began before it opened.
            BreakerState::Open(_) => {}
            BreakerState::HalfOpen(_) if failed > 0 => self.open(spec, now),
            BreakerState::HalfOpen(before) if before + succeeded >= spec.probes => self.reset(),
            BreakerState::HalfOpen(before) => self.state = BreakerState::HalfOpen(before + succeeded),
            BreakerState::Closed => {
                self.count(spec, now, succeeded, failed);
                let (succeeded, failed) = self.counts(spec, now);
                let ended = succeeded + failed;
                let by_number = spec.failures > 0 && failed >= spec.failures;
                let enough = ended as usize >= BreakerSpec::RATIO_FROM;
                let by_ratio = spec.ratio > 0.0 && enough && f64::from(failed) >= spec.ratio * f64::from(ended);
                if by_number || by_ratio {
                    self.open(spec, now);
                }
            }
        }
    }

    /// The number of attempts that succeeded and that failed, within the breaker's window.
    pub fn counts(&mut self, spec: &BreakerSpec, now: Millis) -> (u32, u32) {
        while self.parts.pop_front_if(|(begin, ..)| begin.0 + spec.window.0 <= now.0).is_some() {}
        self.parts.iter().fold((0, 0), |(succeeded, failed), part| (succeeded + part.1, failed + part.2))
    }

    /// True if the breaker is like a new one.
    pub(super) fn is_idle(&mut self, spec: &BreakerSpec, now: Millis) -> bool {
        self.state == BreakerState::Closed && self.counts(spec, now) == (0, 0)
    }

    /// Closes the breaker, and forgets what it has counted.
    pub fn reset(&mut self) {
        *self = Self::default();
    }

    fn open(&mut self, spec: &BreakerSpec, now: Millis) {
        self.parts.clear();
        self.state = BreakerState::Open(Millis(now.0 + spec.open_for.0));
    }

    fn count(&mut self, spec: &BreakerSpec, now: Millis, succeeded: u32, failed: u32) {
        let length = (spec.window.0 / PARTS).max(1);
        match self.parts.back_mut().filter(|(begin, ..)| now.0 < begin.0 + length) {
            Some(part) => {
                part.1 += succeeded;
                part.2 += failed;
            }
            None => self.parts.push_back((now, succeeded, failed)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn spec(failures: u32, ratio: f64) -> BreakerSpec {
        BreakerSpec { failures, ratio, window: Millis(1_000), open_for: Millis(500), probes: 2 }
    }

    #[test]
    fn it_opens_by_number_probes_and_closes() {
        let (spec, mut breaker) = (spec(3, 0.0), Breaker::default());
        breaker.ended(&spec, Millis(0), 5, 2);
        assert!(breaker.admits(&spec, Millis(1), 100));
        breaker.ended(&spec, Millis(10), 0, 1);
        assert_eq!(breaker.state(Millis(10)), BreakerState::Open(Millis(510)));
        assert!(!breaker.admits(&spec, Millis(509), 0));
        breaker.ended(&spec, Millis(400), 9, 9);
        assert!(
            breaker.admits(&spec, Millis(510), 1) && !breaker.admits(&spec, Millis(510), 2),
            "a half-open breaker lets two attempts probe at a time"
        );
        breaker.ended(&spec, Millis(520), 1, 0);
        assert_eq!(breaker.state(Millis(520)), BreakerState::HalfOpen(1));
        breaker.ended(&spec, Millis(530), 1, 0);
        assert_eq!(breaker.state(Millis(530)), BreakerState::Closed);
        assert_eq!(breaker.counts(&spec, Millis(530)), (0, 0));
    }

    #[test]
    fn a_probe_that_fails_opens_it_again() {
        let (spec, mut breaker) = (spec(1, 0.0), Breaker::default());
        breaker.ended(&spec, Millis(0), 0, 1);
        assert_eq!(breaker.state(Millis(500)), BreakerState::HalfOpen(0));
        breaker.ended(&spec, Millis(600), 1, 1);
        assert_eq!(breaker.state(Millis(600)), BreakerState::Open(Millis(1_100)));
        breaker.reset();
        assert!(breaker.admits(&spec, Millis(600), 0));
    }

    #[test]
    fn a_ratio_counts_from_ten_attempts_on_and_old_ones_are_forgotten() {
        let (spec, mut breaker) = (spec(0, 0.5), Breaker::default());
        breaker.ended(&spec, Millis(0), 0, 9);
        assert_eq!(breaker.state(Millis(0)), BreakerState::Closed, "nine attempts are too few for a ratio");
        breaker.ended(&spec, Millis(1_100), 6, 4);
        assert_eq!(breaker.counts(&spec, Millis(1_100)), (6, 4));
        breaker.ended(&spec, Millis(1_150), 0, 2);
        assert_eq!(breaker.state(Millis(1_150)), BreakerState::Open(Millis(1_650)));
    }
}
