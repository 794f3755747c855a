//! Reads of runs, from replicas that are fresh enough.
//!
//! - [`fresh`]: brings a replica up to date for a read; whether a run has ended.
//! - [`list_runs`]: lists runs over all shards.
//! - [`namespaces`]: lists the namespaces, and serves a request in each of them.
//! - [`for_report`]: what such a list has in addition for a report.
//! - [`approvals`]: finds the steps that wait for an approval.
//! - [`captions`]: names of items and descriptions of approvals.

pub(crate) mod approvals;
pub mod captions;
mod for_report;
pub(crate) mod fresh;
pub(crate) mod list_runs;
pub mod namespaces;
