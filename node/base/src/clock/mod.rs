//! Wall time and random numbers as inputs, so that a simulation can control them.
//!
//! Durations within a process are measured with `tokio::time`, which a simulation can pause. This
//! trait is for times that are recorded.
//!
//! [`steady`] hides jumps of this clock, [`bound`] compares it with those of the other nodes, and [`zones`] finds the
//! time zones of the machine.

pub mod bound;
pub mod steady;
pub mod zones;

use std::{
    path::PathBuf,
    sync::Arc,
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use quorus_engine::Timestamp;

/// A source of wall time and unique ids.
pub trait Clock: Send + Sync + 'static {
    /// The current time, in milliseconds since the Unix epoch.
    fn now(&self) -> Timestamp;

    /// A unique number: 128 random bits.
    fn unique(&self) -> u128;
}

/// The clock and the random numbers of the machine.
#[derive(Clone, Copy, Debug, Default)]
pub struct SystemClock;

impl Clock for SystemClock {
    fn now(&self) -> Timestamp {
        let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
        Timestamp(i64::try_from(since.as_millis()).unwrap_or(i64::MAX))
    }

    fn unique(&self) -> u128 {
        rand::random()
    }
}

/// The environment variable with the path of a file. On a game day, this file contains the offset
/// of the node's clock.
const GAME_DAY_VARIABLE: &str = "QUORUS_GAME_DAY_CLOCK_FILE";
/// How often the file with the offset is read.
const GAME_DAY_READ_EVERY: Duration = Duration::from_millis(100);

/// The clock of this process: the machine's clock, or on a game day one that is wrong on purpose.
pub fn of_this_process() -> Arc<dyn Clock> {
    match std::env::var_os(GAME_DAY_VARIABLE).filter(|file| !file.is_empty()) {
        Some(file) => {
            tracing::warn!(file = %file.display(), "GAME DAY: this node's clock has the offset in the file of {GAME_DAY_VARIABLE}; never set this variable in production");
            Arc::new(GameDayClock::new(file.into()))
        }
        None => Arc::new(SystemClock),
    }
}

/// The machine's clock plus an offset in milliseconds, which is read from a file. The offset is 0
/// if there is no such file, or no number in it.
struct GameDayClock {
    file: PathBuf,
    read: Mutex<(Option<Instant>, i64)>,
}

impl GameDayClock {
    fn new(file: PathBuf) -> Self {
        Self { file, read: Mutex::new((None, 0)) }
    }

    fn offset(&self) -> i64 {
        let mut read = self.read.lock();
        if read.0.is_none_or(|at| at.elapsed() >= GAME_DAY_READ_EVERY) {
            let found = std::fs::read_to_string(&self.file).ok().and_then(|text| text.trim().parse().ok()).unwrap_or(0);
            if found != read.1 {
                tracing::warn!(offset_ms = found, was_ms = read.1, "GAME DAY: the offset of this node's clock was changed on purpose");
            }
            *read = (Some(Instant::now()), found);
        }
        read.1
    }
}

impl Clock for GameDayClock {
    fn now(&self) -> Timestamp {
        Timestamp(SystemClock.now().0.saturating_add(self.offset()))
    }

    fn unique(&self) -> u128 {
        SystemClock.unique()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_game_day_sets_the_clock_off_by_what_the_file_says() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("clock");
        let off_by = |clock: &GameDayClock| clock.now().0 - SystemClock.now().0;
        assert!(off_by(&GameDayClock::new(file.clone())).abs() < 1000, "no file, no offset");
        std::fs::write(&file, "-3600000\n").unwrap();
        assert!((off_by(&GameDayClock::new(file.clone())) + 3_600_000).abs() < 1000);
        std::fs::write(&file, "yesterday").unwrap();
        assert!(off_by(&GameDayClock::new(file)).abs() < 1000, "what is no number is no offset");
    }
}
