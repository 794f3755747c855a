//! Compares the speed of Quorus with that of another durable execution engine (Restate, a released
//! binary), on one machine and with the same work.
//!
//! - `compare.rs` runs the rounds. In each round both systems start, work and stop, in alternating
//!   order.
//! - `peer.rs` starts a cluster of the peer; `service.rs` is the service that the peer calls;
//!   `load.rs` has the clients of the peer.
//! - `ours.rs` starts the cluster, the worker and the clients of Quorus.
//! - `steady.rs` has the options and the figures of the long load; `payload.rs` has its values for the peer.
//! - `process.rs` has child processes that end with this process; `report.rs` has ratios, the table
//!   and the JSON.
//!
//! Both systems have three nodes, sync every record on a quorum, and use one process for the clients and one for the
//! work. Both execute the same number of runs or, in the long load, work for the same time. Quorus has its default
//! settings, and the peer [`PARTITIONS`] partitions.
//! Invariant: every run in a figure succeeded. A run that fails ends the comparison with an error.

#![cfg_attr(test, allow(clippy::unwrap_used))]

mod compare;
mod load;
mod ours;
mod payload;
mod peer;
mod process;
mod report;
mod service;
mod steady;

use std::{net::SocketAddr, process::ExitCode};

use clap::Parser;

/// Number of partitions of the peer. More of them share fewer writes, and a small machine can't use more.
const PARTITIONS: u32 = 4;

/// Compares the speed of Quorus with that of a peer.
#[derive(Debug, Parser)]
#[command(name = "quorus-bench-peer", version)]
enum Cli {
    /// Measure both sides in alternating rounds
    Compare(compare::Args),
    /// Run the service that the peer calls; `compare` starts this
    Service {
        /// The address to listen on
        #[arg(long)]
        listen: SocketAddr,
    },
}

#[tokio::main]
async fn main() -> ExitCode {
    let result = match Cli::parse() {
        Cli::Compare(args) => compare::run(args).await,
        Cli::Service { listen } => service::serve(listen).await,
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}
