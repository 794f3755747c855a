//! The regular scans of the indexes by time: of timers, and of runs to remove.

mod due;
mod start;

pub(super) use due::{DueTimers, Verdict};
pub(super) use start::ScanStart;
