//! The key families that are derived from the state of runs, to find them by something else than their id. Also the reads of damaged runs.

mod damaged;
pub(crate) mod expiry;
pub mod list;
pub(crate) mod listed;
pub(crate) mod open;
pub mod place;
pub(crate) mod rebuilt;
pub(crate) mod removable;
pub(crate) mod search;
pub(crate) mod timer;
