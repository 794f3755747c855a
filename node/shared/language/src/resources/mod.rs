//! Checks definitions that are not workflows, with one module for each kind.
//!
//! The command line and the nodes share these checks.

pub(crate) mod access;
pub(crate) mod calendar;
pub(crate) mod limit;
pub(crate) mod notifier;
pub(crate) mod policy;
pub(crate) mod run_match;
pub(crate) mod slo;
