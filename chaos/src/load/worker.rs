//! `quorus-chaos worker`: a workload's worker in a process of its own, for game days.

use std::{path::PathBuf, process::ExitCode, sync::Arc};

use anyhow::Context as _;
use quorus_sdk::{Ledger, Worker};
use quorus_workload::{
    site::Clock,
    tasks::{self, LedgerWriter},
};

/// How many tasks a worker executes concurrently by default.
pub const SLOTS: usize = 16;

/// Executes the tasks of a workload, and records every execution in a ledger
#[derive(Clone, Debug, clap::Args)]
pub struct Args {
    /// Nodes, separated by commas
    #[arg(long, env = "QUORUS_ENDPOINTS", value_delimiter = ',', required = true, value_name = "ADDRESS")]
    pub endpoints: Vec<String>,
    /// Queue from which the worker takes tasks
    #[arg(long, default_value = tasks::QUEUE)]
    pub queue: String,
    /// Number of tasks that the worker executes concurrently
    #[arg(long, default_value_t = SLOTS)]
    pub concurrency: usize,
    /// Path of the ledger. Each line is on disk before the task continues
    #[arg(long, value_name = "FILE")]
    pub ledger: PathBuf,
    /// Name of the worker, which must be unique
    #[arg(long, env = "QUORUS_WORKER_NAME")]
    pub name: String,
    /// Factor for the recorded durations of imported scientific workflows
    #[arg(long, default_value_t = 0.01, value_name = "FACTOR")]
    pub time_scale: f64,
}

/// Works until Ctrl-C or SIGTERM.
pub async fn run(args: Args) -> anyhow::Result<ExitCode> {
    let ledger_writer =
        LedgerWriter { ledger: Ledger::open(&args.ledger)?, clock: Clock::of_machine(), worker: Arc::from(args.name.as_str()) };
    let builder = Worker::builder(args.endpoints).name(args.name).queue(args.queue).concurrency(args.concurrency);
    let worker = super::register(builder, &ledger_writer, args.time_scale).build()?;
    let mut terminate = tokio::signal::unix::signal(tokio::signal::unix::SignalKind::terminate()).context("listening to SIGTERM")?;
    let stop = async move {
        tokio::select! {
            _ = terminate.recv() => {}
            _ = tokio::signal::ctrl_c() => {}
        }
    };
    worker.run(stop).await?;
    Ok(ExitCode::SUCCESS)
}
