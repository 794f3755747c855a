//! `quorusd dev`: runs a cluster of real processes on loopback.
//!
//! Each node is a child process that runs `quorusd serve`. So people try the program that they will
//! use later, and `kill -9` of a node is a real failure. This process only starts, watches and
//! stops the nodes: see [`cluster`].

#![expect(clippy::disallowed_methods, reason = "this process starts nodes, and is none itself")]

mod card;
mod child;
mod cluster;
mod console;
mod layout;
mod ports;
pub mod probe;
mod worker;

use std::path::PathBuf;

use anyhow::Context as _;

/// The options of `quorusd dev`.
#[derive(Clone, Debug)]
pub struct Options {
    /// Number of nodes.
    pub nodes: u16,
    /// The folder for data and logs; `None` for a temporary folder that is deleted at the end.
    pub data: Option<PathBuf>,
    /// gRPC port of the first node; 0 for free ports.
    pub port: u16,
    /// HTTP port of the first node; 0 for free ports.
    pub http_port: u16,
    /// Encrypt all connections.
    pub secure: bool,
    /// Restart nodes that died.
    pub restart: bool,
    /// Write the logs of the nodes to files only.
    pub quiet: bool,
    /// The queues of a worker for commands. Empty for no worker.
    pub worker_queues: Vec<String>,
    /// Serve the program that started this one: write the cluster's description as a line of JSON in place of the
    /// banner, and kill the nodes when standard input ends.
    pub attached: bool,
    /// Additional flags for each node.
    pub flags: Vec<String>,
}

/// Runs a cluster until the user stops it.
pub fn run(options: Options) -> anyhow::Result<()> {
    // Use one thread, because the kernel ends a child together with the thread that started it.
    // This thread lives as long as the process.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().context("starting the runtime")?;
    runtime.block_on(cluster::run(options))
}
