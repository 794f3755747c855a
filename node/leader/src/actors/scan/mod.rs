//! The regular scans of the indexes by time: of timers, and of runs to remove.

mod due;
mod start;

pub(super) use due::{Cursor, PAGE, ScanEnd};
pub(super) use start::ScanStart;
