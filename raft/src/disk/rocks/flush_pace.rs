//! Spreads a flush of the state over the time that it has.
//!
//! At full speed, a flush takes most of a core for a third of a second, and the slowest runs take up to 1.5 times as long (measured).
//! So it mostly rests, until something waits for it or the next memtable is a sixth full. The entries of the log that arrive during a
//! flush can't be purged in time, so they are written to a file.

use std::{
    sync::atomic::{AtomicUsize, Ordering},
    time::{Duration, Instant},
};

use parking_lot::Mutex;

/// A flush that has time works and rests for these times in turn.
const WORK: Duration = Duration::from_millis(1);
const REST: Duration = Duration::from_millis(3);

/// Flushes may rest for this long after the memtables were measured. Only writers measure them, so flushes don't rest on an idle node.
const MEASURED_FOR: Duration = Duration::from_secs(3);

static PACE: Pace = Pace::new();

/// Called by a flush that has worked for this time. Returns true if it has rested.
pub(super) fn rest(worked: Duration) -> bool {
    let rests = worked >= WORK && PACE.has_time(Instant::now());
    if rests {
        std::thread::sleep(REST);
    }
    rests
}

/// Takes the size of all memtables of a state, and the size at which one is full.
pub(super) fn measured(bytes: u64, full: u64) {
    PACE.measured(bytes, full, Instant::now());
}

/// No flush rests while the result lives.
pub(super) fn waiting() -> Waiting<'static> {
    PACE.waiting()
}

/// Ends the rests when it is dropped, because closing a database waits for a flush.
pub(super) struct Closing;

impl Drop for Closing {
    fn drop(&mut self) {
        *PACE.rests_until.lock() = None;
    }
}

struct Pace {
    rests_until: Mutex<Option<Instant>>,
    waiters: AtomicUsize,
}

impl Pace {
    const fn new() -> Self {
        Self { rests_until: Mutex::new(None), waiters: AtomicUsize::new(0) }
    }

    fn measured(&self, bytes: u64, full: u64, now: Instant) {
        *self.rests_until.lock() = (bytes < full + full / 6).then_some(now + MEASURED_FOR);
    }

    fn waiting(&self) -> Waiting<'_> {
        self.waiters.fetch_add(1, Ordering::Relaxed);
        Waiting(self)
    }

    fn has_time(&self, now: Instant) -> bool {
        self.waiters.load(Ordering::Relaxed) == 0 && self.rests_until.lock().is_some_and(|until| now < until)
    }
}

/// See [`waiting`].
#[must_use]
pub(super) struct Waiting<'a>(&'a Pace);

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.waiters.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flush_rests_only_beside_writers_while_nothing_waits_and_the_next_memtable_has_room() {
        let (pace, now) = (Pace::new(), Instant::now());
        assert!(!pace.has_time(now));
        pace.measured(69, 60, now);
        assert!(pace.has_time(now) && !pace.has_time(now + MEASURED_FOR));
        let waiting = pace.waiting();
        assert!(!pace.has_time(now));
        drop(waiting);
        assert!(pace.has_time(now));
        pace.measured(70, 60, now);
        assert!(!pace.has_time(now));
    }
}
