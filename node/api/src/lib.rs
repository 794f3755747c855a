//! The gRPC services. They check a request, forward it to the node that can answer it, and translate between
//! protobuf messages and engine types. They decide nothing.
//!
//! - [`runs`], [`definitions`], [`flow`], [`cluster`], [`security`]: the services, by subject. [`Api`] implements nearly all.
//! - [`server`]: all of them on one port, behind the layers that each request passes.
//!
//! Invariant: no answer is larger than its caller accepts, and it says what was left out
//! (`node/request/src/wire/room.rs`).

// The futures of requests are nested deeper than the compiler's default limit.
#![recursion_limit = "256"]
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::disallowed_methods))]

mod admit;
mod cluster;
mod definitions;
mod fan_out;
mod file_service;
mod flow;
mod runs;
mod security;
pub mod server;
mod services;

pub use cluster::{
    last_mark::add_last_mark,
    node_service::{Prober, Running},
    replica_export::{ExportError, Progress, ReplicaExport, export_replica},
};
pub use flow::worker_service::Workers;
pub use services::Api;

/// What a method of a service returns.
type Reply<T> = Result<tonic::Response<T>, tonic::Status>;
