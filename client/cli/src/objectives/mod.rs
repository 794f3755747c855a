//! The commands for objectives, maintenance and reports.

pub(crate) mod maintenance;
pub(crate) mod report;
pub(crate) mod slo;
