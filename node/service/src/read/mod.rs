//! Reads of runs, from replicas that are fresh enough.

pub(crate) mod approvals;
pub(crate) mod fresh;
pub(crate) mod list_runs;
