//! Delays timers that were due while the cluster was held. A timer that had ten minutes left at the begin of the hold
//! has ten minutes left after the release. The state of the runs keeps the original times.
//!
//! A cluster can be held and released several times. Each release delays the timers that would fire before it,
//! including those that an earlier release has already delayed.

use quorus_engine::Timestamp;

/// The delay of timers because the cluster was held once.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TimerShift {
    /// When the cluster was released. Only timers that would fire earlier are delayed.
    pub released: Timestamp,
    /// How long the cluster was held, in milliseconds.
    pub by_ms: i64,
}

/// The delays because of all holds, in order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TimerShifts(pub Vec<TimerShift>);

/// A range of due times whose timers all have the same delay.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ShiftedRange {
    /// The first due time of the shifted timers.
    pub first: Timestamp,
    /// The last due time of the shifted timers.
    pub last: Timestamp,
    /// How much later the timers fire, in milliseconds.
    pub by_ms: i64,
}

impl TimerShifts {
    /// Returns when a timer with this due time fires.
    pub fn moved(&self, due: Timestamp) -> Timestamp {
        self.0.iter().fold(due, |due, shift| if due < shift.released { Timestamp(due.0.saturating_add(shift.by_ms)) } else { due })
    }

    /// Divides all due times into ranges, in order.
    pub fn ranges(&self) -> Vec<ShiftedRange> {
        let all = ShiftedRange { first: Timestamp(i64::MIN), last: Timestamp(i64::MAX), by_ms: 0 };
        self.0.iter().fold(vec![all], |ranges, shift| ranges.into_iter().flat_map(|range| range.divide(*shift)).collect())
    }
}

impl ShiftedRange {
    /// Splits the range at the time when the cluster was released once more: into timers that this release delays, and
    /// those that fire after it.
    fn divide(self, shift: TimerShift) -> impl Iterator<Item = Self> {
        // The first due time that the release does not delay.
        let stays = Timestamp(shift.released.0.saturating_sub(self.by_ms));
        let moves =
            Self { last: self.last.min(Timestamp(stays.0.saturating_sub(1))), by_ms: self.by_ms.saturating_add(shift.by_ms), ..self };
        [moves, Self { first: self.first.max(stays), ..self }].into_iter().filter(|range| range.first <= range.last)
    }

    /// The last due time in the range whose timer has fired by `now`. If there is none, a time before the range.
    pub fn due_until(self, now: Timestamp) -> Timestamp {
        Timestamp(now.0.saturating_sub(self.by_ms)).min(self.last)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The delays of a cluster that was held from 100 to 150, and again from 170 to 200.
    fn twice() -> TimerShifts {
        TimerShifts([(150, 50), (200, 30)].map(|(released, by_ms)| TimerShift { released: Timestamp(released), by_ms }).into())
    }

    #[test]
    fn a_second_release_adds_to_the_first() {
        let fires = |due: i64| twice().moved(Timestamp(due)).0;
        assert_eq!(fires(130), 210, "30 were left at 100, and 10 at 170");
        assert_eq!([170, 199, 200].map(fires), [200, 229, 200]);
    }

    #[test]
    fn ranges_have_the_timers_that_fire_by_now() {
        for shifts in [TimerShifts::default(), TimerShifts(twice().0[..1].into()), twice()] {
            let ranges = shifts.ranges();
            assert!(ranges.windows(2).all(|pair| pair[0].last.0 + 1 == pair[1].first.0), "{ranges:?}");
            for now in 90..300 {
                let fires = |due: &i64| shifts.moved(Timestamp(*due)).0 <= now;
                let in_range = |due: &i64| ranges.iter().any(|range| (range.first.0..=range.due_until(Timestamp(now)).0).contains(due));
                assert!((0..300).all(|due| fires(&due) == in_range(&due)), "at {now}: {ranges:?}");
            }
        }
    }
}
