//! The Rust library of Quorus: calls the API of a cluster, and executes its tasks.
//!
//! - [`Client`] calls every service of the API. It fails over between nodes, and repeats only calls
//!   that are safe to repeat.
//! - [`Worker`] registers functions for task types, and executes the attempts that nodes hand out
//!   under leases.
//! - [`Encryption`] encrypts values before they leave a client or a worker.
//! - [`Ledger`] is a durable record of what a worker really did. It is kept outside of the cluster,
//!   so that the cluster can be checked against it.
//!
//! ```no_run
//! use quorus_sdk::{Client, TaskContext, Worker, v1::StartRunRequest};
//! use serde_json::json;
//!
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! // A worker that executes tasks of type `db.migrate`.
//! let worker = Worker::builder(["127.0.0.1:7401", "127.0.0.1:7402"])
//!     .queue("deploy")
//!     .concurrency(4)
//!     .register("db.migrate", |context: TaskContext| async move {
//!         let version: String = context.input()?;
//!         context.try_checkpoint(json!({"at": "half-way"})).await?;
//!         Ok(json!({"migrated_to": version}))
//!     })
//!     .build()?;
//! tokio::spawn(worker.run(async { tokio::signal::ctrl_c().await.unwrap_or_default() }));
//!
//! // A client that starts a run and waits for its end.
//! let client = Client::with_endpoints(["127.0.0.1:7401", "127.0.0.1:7402"])?;
//! let run = client.start_and_wait(StartRunRequest { workflow: "release".to_owned(), ..Default::default() }).await?;
//! println!("{:?}", run.status());
//! # Ok(())
//! # }
//! ```
//!
//! The messages of the API are in [`quorus_proto::v1`]; their comments are the reference. Later
//! versions add fields, so end each message that you build with `..Default::default()`.

#![cfg_attr(test, allow(clippy::unwrap_used))]

mod backoff;
mod client;
mod credential;
mod encryption;
mod endpoint;
mod error;
mod health;
mod ledger;
mod nodes;
mod one_cluster;
mod tls;
mod worker;

pub use client::{Client, OnRetry, Options, Retrying, RunWatch, StartedRun, export_replica, is_final};
pub use credential::{CredentialSource, credential_problem};
pub use encryption::{Encryption, EncryptionError};
pub use endpoint::{Connect, DEFAULT_ENDPOINT, MESSAGE_BYTES_MAX, PAYLOAD_BYTES_MAX};
pub use error::{ApiError, Error, Violation, exit_code};
pub use ledger::{Ledger, LedgerEntry, LedgerError, LedgerEvent, content_digest, monotonic_us};
pub use quorus_proto::v1;
pub use quorus_secrets::Secrets;
pub use tls::Tls;
pub use worker::{
    CancelReason, Cancellation, CheckpointError, First, LeaseLost, Output, Price, PriceError, Received, StartedChild, TaskContext,
    TaskError, Worker, WorkerBuilder, WorkerError,
};

#[doc(hidden)]
pub use worker::WorkerState;
