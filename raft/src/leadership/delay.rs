//! Measures how long the disk of this node lets its replicas wait.
//!
//! One figure covers a disk that is slow and one that hangs: the duration of the calls that make up the slowest second
//! of its recent work. One call of a second gives a second, five of 200 ms give 200 ms, and a single one of 200 ms
//! among quick ones does not count. Calls that are in progress count with their age.

use std::{
    collections::VecDeque,
    sync::atomic::{AtomicU32, Ordering},
    time::Duration,
};

use parking_lot::Mutex;
use tokio::time::Instant;

/// This much time must have been spent in slow calls. A single call of this length hangs.
const COUNTED: Duration = Duration::from_secs(1);
/// Number of the last syncs that count.
const SYNCS: usize = 16;
/// They are forgotten if no other one follows for this long.
const FORGOTTEN_AFTER: Duration = Duration::from_secs(10);
/// A call stays the worst one for at least this long.
const WORST_FOR: Duration = Duration::from_secs(2);
/// A disk with a shorter delay is never slow.
const SLOW_FROM: Duration = Duration::from_millis(50);
/// A disk is slower than another one if its delay is this many times the other one's worst call.
const SLOWER_TIMES: u32 = 4;
/// A shorter worst call is not reported to other nodes, because it could change no comparison.
const REPORTED_FROM: Duration = Duration::from_millis(10);

/// How long a disk has let its callers wait lately.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DiskDelay {
    /// The duration of the calls that make up the slowest second.
    pub usual: Duration,
    /// The longest recent call.
    pub worst: Duration,
    /// True if a call has been in progress for a second or longer.
    pub hangs: bool,
}

impl DiskDelay {
    /// True if this disk is clearly slower than one with this worst call. The comparison favours this disk, so that a
    /// stall of a device that both share makes neither the slower one.
    pub fn is_slower_than(&self, worst: Duration) -> bool {
        self.usual >= SLOW_FROM.max(worst.saturating_mul(SLOWER_TIMES))
    }
}

/// Collects the durations of a disk's calls.
#[derive(Default)]
pub(crate) struct DelayMeter {
    timings: Mutex<Timings>,
    worst_ms: AtomicU32,
}

impl DelayMeter {
    /// Records how long a round of the writer has taken, with its sync.
    pub(crate) fn synced(&self, took: Duration) {
        self.timings.lock().synced(took);
    }

    /// Takes the numbers of the writer's round and of the oldest other call, if these are in progress. Call it several times
    /// a second.
    pub(crate) fn look(&self, open: [Option<u64>; 2]) -> DiskDelay {
        let delay = self.timings.lock().look(open, Instant::now());
        let worst = if delay.worst < REPORTED_FROM { 0 } else { delay.worst.as_millis() };
        self.worst_ms.store(u32::try_from(worst).unwrap_or(u32::MAX), Ordering::Relaxed);
        delay
    }

    /// The worst call at the last look, for other nodes.
    pub(crate) fn worst_ms(&self) -> u32 {
        self.worst_ms.load(Ordering::Relaxed)
    }
}

#[derive(Default)]
struct Timings {
    syncs: VecDeque<Duration>,
    /// The longest sync since the last look.
    longest_new: Option<Duration>,
    /// The longest call of each recent look.
    longest: VecDeque<(Instant, Duration)>,
    /// The calls in progress, and when they were first seen.
    open: [Option<(u64, Instant)>; 2],
    looked: Option<Instant>,
    synced: Option<Instant>,
    /// When this process last went on after it had been stopped.
    resumed: Option<Instant>,
}

impl Timings {
    fn synced(&mut self, took: Duration) {
        if self.syncs.len() == SYNCS {
            self.syncs.pop_front();
        }
        self.syncs.push_back(took);
        self.longest_new = self.longest_new.max(Some(took));
    }

    fn look(&mut self, open: [Option<u64>; 2], now: Instant) -> DiskDelay {
        // A call that spans a pause of the whole process says nothing about the disk. It may end a moment after this look.
        if self.looked.is_some_and(|looked| now - looked >= COUNTED) {
            self.resumed = Some(now);
        }
        if self.resumed.is_some_and(|resumed| now - resumed < COUNTED / 4) {
            *self = Self { resumed: self.resumed, ..Self::default() };
        }
        self.looked = Some(now);
        if self.longest_new.is_some() {
            self.synced = Some(now);
        } else if self.synced.is_some_and(|synced| now - synced >= FORGOTTEN_AFTER) {
            self.syncs.clear();
        }
        for (known, number) in self.open.iter_mut().zip(open) {
            *known = number.map(|number| known.filter(|(known, _)| *known == number).unwrap_or((number, now)));
        }
        let age = self.open.iter().flatten().map(|(_, since)| now - *since).max().unwrap_or_default();
        self.longest.retain(|(at, _)| now - *at < WORST_FOR);
        self.longest.push_back((now, age.max(self.longest_new.take().unwrap_or_default())));
        let worst = self.longest.iter().map(|(_, took)| took).chain(&self.syncs).max().copied().unwrap_or_default();
        DiskDelay { usual: self.usual(age), worst, hangs: age >= COUNTED }
    }

    fn usual(&self, age: Duration) -> Duration {
        let mut calls: Vec<_> = self.syncs.iter().copied().chain([age]).collect();
        calls.sort_unstable_by(|one, other| other.cmp(one));
        let mut spent = Duration::ZERO;
        let in_slowest_second = calls.into_iter().find(|took| {
            spent += *took;
            spent >= COUNTED
        });
        let quickest = || self.syncs.iter().min().copied().filter(|_| self.syncs.len() == SYNCS);
        in_slowest_second.or_else(quickest).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LOOK: Duration = Duration::from_millis(100);

    fn after_syncs(ms: &[u64]) -> DiskDelay {
        let mut timings = Timings::default();
        ms.iter().for_each(|ms| timings.synced(Duration::from_millis(*ms)));
        timings.look([None, None], Instant::now())
    }

    #[test]
    fn a_disk_is_slow_if_a_second_was_spent_in_slow_calls_or_all_calls_are_slow() {
        let usual = |ms: &[u64]| after_syncs(ms).usual.as_millis();
        assert_eq!(usual(&[1, 900, 1, 1]), 0);
        assert_eq!(usual(&[1, 800, 800]), 800);
        assert_eq!(usual(&[200; 4]), 0);
        assert_eq!(usual(&[200; 5]), 200);
        assert_eq!(usual(&[55; 16]), 55);
        assert_eq!(usual(&[&[800; 4][..], &[2; 16]].concat()), 2);
    }

    #[test]
    fn equally_slow_disks_are_not_slower_than_each_other() {
        let (slow, quick) = (after_syncs(&[800, 900]), after_syncs(&[3; 16]));
        assert!(slow.is_slower_than(quick.worst));
        assert!(!slow.is_slower_than(after_syncs(&[2, 300, 2]).worst));
        assert!(!quick.is_slower_than(Duration::ZERO));
    }

    #[test]
    fn a_call_hangs_if_it_is_seen_for_a_second() {
        let began = Instant::now();
        for (is_same, open) in [(true, 0), (true, 1), (false, 0), (false, 1)] {
            let mut timings = Timings::default();
            let mut look = |count: u32| {
                let mut calls = [None, None];
                calls[open] = Some(if is_same { 7 } else { count.into() });
                timings.look(calls, began + LOOK * count)
            };
            assert!((0..10).all(|count| !look(count).hangs));
            let delay = look(10);
            assert_eq!((delay.hangs, delay.usual >= COUNTED), (is_same, is_same));
        }
    }

    #[test]
    fn a_pause_of_the_process_is_no_delay_of_the_disk() {
        let (mut timings, began, pause) = (Timings::default(), Instant::now(), Duration::from_secs(4));
        timings.look([Some(1), None], began);
        assert_eq!(timings.look([Some(1), None], began + pause), DiskDelay::default());
        timings.synced(pause);
        assert_eq!(timings.look([None, None], began + pause + LOOK), DiskDelay::default());
    }
}
