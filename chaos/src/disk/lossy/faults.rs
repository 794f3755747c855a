//! The faults of a disk that has power.

use std::time::Duration;

use serde::{Deserialize, Serialize};

/// The faults in force on a disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Faults {
    /// Additional duration of each sync, in milliseconds.
    pub slow_fsync_ms: u64,
    /// Additional duration of each write, in milliseconds.
    pub slow_write_ms: u64,
    /// Additional duration of each read, in milliseconds.
    pub slow_read_ms: u64,
    /// Limit for the total size of all files, in bytes. Writes beyond it fail with "no space left".
    pub full_at: Option<u64>,
    /// The share of the disk that is reported as free, whatever its files take.
    pub free_percent: Option<u64>,
    /// True if every sync fails. Changes that a failed sync should have covered are lost at the
    /// next loss of power, even if a later sync succeeds.
    pub eio_on_fsync: bool,
}

impl Faults {
    pub(super) fn fsync_delay(&self) -> Duration {
        Duration::from_millis(self.slow_fsync_ms)
    }

    pub(super) fn read_delay(&self) -> Duration {
        Duration::from_millis(self.slow_read_ms)
    }

    pub(super) fn write_delay(&self) -> Duration {
        Duration::from_millis(self.slow_write_ms)
    }
}
