//! Reads of runs, from replicas that are fresh enough.
//!
//! - [`fresh`]: brings a replica up to date for a read; whether a run has ended.
//! - [`list_runs`]: lists runs over all shards.
//! - [`approvals`]: finds the steps that wait for an approval.

pub(crate) mod approvals;
pub(crate) mod fresh;
pub(crate) mod list_runs;
