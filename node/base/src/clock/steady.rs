//! The clock that a node reads. It continues from the last time that was confirmed, by the
//! monotonic clock. So it hides jumps of the machine's clock.
//!
//! [`super::bound`] decides which time is right, and sets it here.
//!
//! **Invariant:** unless a new time is adopted, the clock runs as fast as the monotonic clock.

use std::sync::Arc;

use parking_lot::Mutex;
use quorus_engine::Timestamp;
use tokio::time::Instant;

use crate::clock::Clock;

/// A clock that hides jumps of the machine's clock until they are confirmed.
pub struct SteadyClock {
    machine: Arc<dyn Clock>,
    base: Mutex<(Timestamp, Instant)>,
}

impl SteadyClock {
    /// Starts with the current time of the machine's clock.
    pub fn new(machine: Arc<dyn Clock>) -> Self {
        let base = Mutex::new((machine.now(), Instant::now()));
        Self { machine, base }
    }

    /// The current time of the machine's clock.
    pub fn machine_now(&self) -> Timestamp {
        self.machine.now()
    }

    /// Sets the clock to this time.
    pub fn adopt(&self, now: Timestamp) {
        *self.base.lock() = (now, Instant::now());
    }
}

impl Clock for SteadyClock {
    fn now(&self) -> Timestamp {
        let (wall, at) = *self.base.lock();
        since(wall, at)
    }

    fn unique(&self) -> u128 {
        self.machine.unique()
    }
}

/// The current time of a clock that showed `wall` at the moment `at`.
pub(crate) fn since(wall: Timestamp, at: Instant) -> Timestamp {
    Timestamp(wall.0.saturating_add(i64::try_from(at.elapsed().as_millis()).unwrap_or(i64::MAX)))
}
