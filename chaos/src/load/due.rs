//! `quorus-chaos due`: starts many runs that are due at the same time, and counts them afterwards.
//!
//! | figure | meaning |
//! |---|---|
//! | `due.open_runs` | the runs that were still open when `start` returned |
//! | `due.missing_runs` | the runs that `count` did not find as succeeded |
//!
//! The runs are not in the workload's records. They stay, so the replicas must also agree on them.

use std::{process::ExitCode, time::Duration};

use anyhow::{Context as _, ensure};
use chrono::Utc;
use futures::{StreamExt as _, TryStreamExt as _};
use quorus_check::record::figure;
use quorus_proto::v1::{self, apply_workflow_request::Definition};
use quorus_sdk::Client;
use serde_json::json;
use tokio::time::{Instant, sleep};

use crate::stage::target::TargetArgs;

/// Name of the workflow of these runs.
const WORKFLOW: &str = "unrecorded-due";
/// How many runs are started at a time.
const AT_A_TIME: usize = 256;
/// Pause between two counts.
const COUNT_EVERY: Duration = Duration::from_secs(1);
/// The count is final when it has not risen for this long.
const PATIENCE: Duration = Duration::from_secs(30);

/// Start many runs that are due at the same time, or count those that have succeeded
#[derive(Clone, Debug, clap::Args)]
pub struct Args {
    /// What to do
    action: Action,
    /// How many runs
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..=1_000_000))]
    runs: u64,
    /// For `start`: the time until the runs are due. All must be started by then
    #[arg(long, default_value = "100s", value_parser = crate::fault::command::duration)]
    after: Duration,
    #[command(flatten)]
    target: TargetArgs,
}

#[derive(Clone, Copy, Debug, clap::ValueEnum)]
enum Action {
    /// Start the runs, and return when a quarter of them has ended
    Start,
    /// Wait until all have succeeded, and record how many are missing
    Count,
}

/// Runs the command, and prints its figure.
pub async fn run(args: Args) -> anyhow::Result<ExitCode> {
    let client = Client::with_endpoints(args.target.endpoints()?)?;
    let (name, awaited) = match args.action {
        Action::Start => {
            start(&client, &args).await?;
            ("due.open_runs", args.runs.div_ceil(4))
        }
        Action::Count => ("due.missing_runs", args.runs),
    };
    let left = args.runs.abs_diff(succeeded(&client, awaited).await?);
    if let Some(folder) = args.target.folder() {
        figure::add(folder, [(name.to_owned(), left)])?;
    }
    anstream::println!("{}", json!({ name: left }));
    Ok(ExitCode::SUCCESS)
}

/// Starts the runs, and waits until they are due.
async fn start(client: &Client, args: &Args) -> anyhow::Result<()> {
    let (due, until) = (Instant::now() + args.after, (Utc::now() + args.after).to_rfc3339());
    let spec = json!({"steps": [{"id": "midnight", "wait": {"until": until}}]});
    let text = json!({"api_version": "quorus/v1", "kind": "Workflow", "metadata": {"name": WORKFLOW}, "spec": spec}).to_string();
    let definition = Some(Definition::Source(v1::Source { text, name: WORKFLOW.to_owned() }));
    let min_revision = client.apply_workflow(v1::ApplyWorkflowRequest { definition, ..Default::default() }).await?.revision;
    let request = v1::StartRunRequest { workflow: WORKFLOW.to_owned(), min_revision, ..Default::default() };
    let starts = futures::stream::iter(0..args.runs).map(|_| client.start_run(request.clone())).buffer_unordered(AT_A_TIME);
    starts.try_for_each(|_| std::future::ready(Ok(()))).await.context("starting a run")?;
    ensure!(Instant::now() < due, "the starts took {} s longer than --after; raise it, or lower --runs", due.elapsed().as_secs() + 1);
    tokio::time::sleep_until(due).await;
    Ok(())
}

/// The number of runs that have succeeded, as soon as it has reached `awaited` or is final.
async fn succeeded(client: &Client, awaited: u64) -> anyhow::Result<u64> {
    let request = v1::CountRunsRequest { filter: format!("workflow={WORKFLOW} status=succeeded"), max: 1_000_000, ..Default::default() };
    let mut last = (0, Instant::now());
    loop {
        let count = client.count_runs(request.clone()).await.context("counting the runs")?.count;
        if count > last.0 {
            last = (count, Instant::now());
        }
        if count >= awaited || last.1.elapsed() >= PATIENCE {
            return Ok(count);
        }
        sleep(COUNT_EVERY).await;
    }
}
