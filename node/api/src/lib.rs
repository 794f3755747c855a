//! The gRPC services. They check a request, forward it to the node that can answer it, and translate between
//! protobuf messages and engine types. They decide nothing.
//!
//! Invariant: protobuf types are used only up to the conversions of [`quorus_node_request::wire`].

// The futures of requests are nested deeper than the compiler's default limit.
#![recursion_limit = "256"]
#![cfg_attr(test, allow(clippy::unwrap_used))]

mod access_service;
mod approvals;
mod audit_log_service;
mod audit_service;
mod backup_service;
mod calendars;
mod change;
mod cluster_service;
mod concurrency_service;
mod courier_service;
mod dead_letter;
mod explain;
mod fan_out;
pub mod health;
mod history;
mod index_service;
mod items;
mod lifecycle_service;
mod limit_service;
mod log_service;
mod marks;
mod misdirected;
mod node_change;
mod node_service;
mod notifier_service;
mod queue_service;
mod reference;
mod replica_export;
mod restore_service;
mod rotation;
mod run_service;
mod run_view;
mod schedule_service;
mod secret_service;
pub mod server;
mod services;
mod shard_status;
mod slo_service;
mod steps;
mod tls_required;
mod trigger_service;
mod trust_service;
mod watch;
mod worker_admin;
mod worker_service;
mod workflow_service;
mod write_only;

pub use node_service::{Prober, Running};
pub use replica_export::{ExportError, Progress, ReplicaExport, export_replica};
pub use services::Api;
pub use worker_service::Workers;
