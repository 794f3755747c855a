//! What operators see of a node: logs, metrics and probes.
//!
//! - [`logging`]: text for people on a terminal, JSON otherwise.
//! - [`names`]: every metric with its kind, unit and meaning. Code that records a metric takes the
//!   name from there, never from a literal.
//! - `handles`: the metrics that are recorded for each step.
//! - [`metrics`]: the recorder behind `/metrics`, with the buckets of its histograms.
//! - [`process`]: metrics of the process, such as its memory.
//! - [`readiness`]: named checks that the node updates when its parts start and stop.
//! - [`http`]: `/livez /readyz /metrics /version`.
//! - [`rpc`]: a tower layer that counts gRPC calls and measures their duration.
//!
//! Invariant: `/livez` says only that the process answers. It never needs a quorum; otherwise,
//! after the loss of a majority, a supervisor would also kill the remaining nodes.

pub mod diagnostics;
pub mod handles;
pub mod http;
pub mod logging;
pub mod metrics;
pub mod names;
pub mod process;
pub mod readiness;
#[cfg(test)]
mod recorded;
pub mod rpc;

pub use self::{
    http::{Guard, Http, Shown},
    readiness::{Check, Readiness},
    rpc::MeasureRpcs,
};
