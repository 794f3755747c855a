//! `quorus-chaos conformance`: the program through which the conformance suite drives the Rust library.
//!
//! `client/conformance/README.md` says what its commands and tasks do. The other libraries have the same program.

mod tasks;

use std::{io, path::PathBuf, process::ExitCode, sync::Arc};

use anyhow::Context as _;
use quorus_sdk::{
    Client, Encryption, Error, Ledger, Options, Worker,
    v1::{self, RunStatus, apply_workflow_request::Definition},
};
use quorus_workload::{self, site::Clock, tasks::LedgerWriter};
use serde_json::{Value, json};
use tokio::signal::unix::{SignalKind, signal};

/// The program through which the conformance suite drives the Rust library
#[derive(Clone, Debug, clap::Args)]
pub struct Args {
    /// Nodes, separated by commas
    #[arg(long, env = "QUORUS_ENDPOINTS", value_delimiter = ',', required = true, value_name = "ADDRESS")]
    endpoints: Vec<String>,
    /// File with the keys of encrypted values
    #[arg(long, env = "QUORUS_ENCRYPTION_KEYS", value_name = "FILE")]
    keys: Option<PathBuf>,
    /// Fields to encrypt, separated by commas
    #[arg(long, env = "QUORUS_ENCRYPT", value_delimiter = ',', value_name = "FIELD")]
    encrypt: Vec<String>,
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Clone, Debug, clap::Subcommand)]
enum Verb {
    /// Execute the tasks of the suite until SIGTERM
    Worker(WorkerArgs),
    /// Apply the definition on stdin
    Apply,
    /// Start a run with the input on stdin
    Start { workflow: String, run_id: String, request_id: String },
    /// Wait for the end of a run, and print its result
    Result { run_id: String },
    /// Print the sequence of each event of a run
    Watch { run_id: String },
    /// Cancel a run
    Cancel { run_id: String },
}

#[derive(Clone, Debug, clap::Args)]
struct WorkerArgs {
    /// Queue from which the worker takes tasks
    #[arg(long, default_value = quorus_workload::tasks::QUEUE)]
    queue: String,
    /// Number of tasks that the worker executes concurrently
    #[arg(long, default_value_t = 16)]
    concurrency: usize,
    /// Path of the ledger. The tasks of game days need one
    #[arg(long, value_name = "FILE")]
    ledger: Option<PathBuf>,
    /// Name of the worker [default: one that its key allows]
    #[arg(long, env = "QUORUS_WORKER_NAME")]
    name: Option<String>,
}

/// Carries out a command. The runtime has several threads, because a task blocks one.
pub fn run(args: Args) -> anyhow::Result<ExitCode> {
    // The suite reads the warnings of the library.
    tracing_subscriber::fmt().with_max_level(tracing_subscriber::filter::LevelFilter::WARN).with_writer(io::stderr).with_ansi(false).init();
    let runtime = tokio::runtime::Runtime::new().context("starting the runtime")?;
    let Err(error) = runtime.block_on(carry_out(args)) else { return Ok(ExitCode::SUCCESS) };
    let Some(Error::Api(refusal)) = error.downcast_ref::<Error>() else { return Err(error) };
    anstream::println!("{}", json!({"error": refusal.reason}));
    Ok(ExitCode::FAILURE)
}

async fn carry_out(args: Args) -> anyhow::Result<()> {
    let encryption = args.keys.as_ref().map(Encryption::from_file).transpose()?.map(|keys| keys.fields(&args.encrypt));
    let client = Client::new(Options { endpoints: args.endpoints, encryption, ..Options::default() })?;
    match args.verb {
        Verb::Worker(worker) => work(worker, &client).await?,
        Verb::Apply => {
            let source = v1::Source { text: io::read_to_string(io::stdin())?, name: "stdin".to_owned() };
            client.apply_workflow(v1::ApplyWorkflowRequest { definition: Some(Definition::Source(source)), ..Default::default() }).await?;
        }
        Verb::Start { workflow, run_id, request_id } => {
            let input: Value = serde_json::from_str(&io::read_to_string(io::stdin())?)?;
            let input = Some(v1::Payload { data: input.to_string().into(), encoding: "json".to_owned() });
            client.start_run(v1::StartRunRequest { workflow, run_id, request_id, input, ..Default::default() }).await?;
        }
        Verb::Result { run_id } => {
            let result = result_of(client.wait_run("default", &run_id).await?)?;
            anstream::println!("{result}");
        }
        Verb::Watch { run_id } => {
            let mut watch = client.watch_run(v1::WatchRunRequest { run_id, ..Default::default() });
            while let Some(part) = watch.next().await? {
                for event in part.events {
                    anstream::println!("{}", event.sequence);
                }
            }
        }
        Verb::Cancel { run_id } => {
            client.cancel_run(v1::CancelRunRequest { run_id, ..Default::default() }).await?;
        }
    }
    Ok(())
}

fn result_of(run: v1::Run) -> anyhow::Result<Value> {
    Ok(match run.status() {
        RunStatus::Succeeded => {
            let output: Value = serde_json::from_slice(&run.output.context("the run has no output")?.data)?;
            json!({"status": "succeeded", "output": output})
        }
        RunStatus::Failed => {
            let failure = run.failure.unwrap_or_default();
            json!({"status": "failed", "type": failure.r#type, "message": failure.message})
        }
        RunStatus::Cancelled => json!({"status": "cancelled"}),
        other => anyhow::bail!("no scenario ends with {other:?}"),
    })
}

async fn work(args: WorkerArgs, client: &Client) -> anyhow::Result<()> {
    let mut terminate = signal(SignalKind::terminate()).context("listening to SIGTERM")?;
    let name = match args.name {
        Some(name) => name,
        None => format!("{}rust-{}", client.who_am_i().await?.name_prefix, std::process::id()),
    };
    let options = client.options();
    let mut worker = Worker::builder(options.endpoints.clone()).name(name.as_str()).queue(args.queue).concurrency(args.concurrency);
    if let Some(encryption) = &options.encryption {
        worker = worker.encryption(encryption.clone());
    }
    if let Some(ledger) = &args.ledger {
        let writer = LedgerWriter { ledger: Ledger::open(ledger)?, clock: Clock::of_machine(), worker: Arc::from(name.as_str()) };
        worker = crate::load::register(worker, &writer, 0.0);
    }
    let stop = async move {
        terminate.recv().await;
    };
    tasks::register(worker).build()?.run(stop).await?;
    Ok(())
}
