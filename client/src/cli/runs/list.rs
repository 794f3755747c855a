//! `quorus runs list`: lists, filters and counts runs.

use std::time::Duration;

use quorus_client::v1;
use serde_json::json;

use super::select::{Pages, Select};
use crate::cli::{
    base::{
        Failure, Globals,
        args::{Shape, Staleness},
        client,
    },
    output::{
        render, table, term,
        text::{age, between, cut, failure, now, painted, plural, run_status, run_style, span, time},
    },
};

/// Time between two updates of a watched list.
const REDRAW: Duration = Duration::from_secs(2);
/// Longest text for labels in the table, in characters.
const LABELS_WIDTH: usize = 40;
/// Longest failure in the wide table, in characters.
const FAILURE_WIDTH: usize = 60;

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    select: Select,
    /// At most this many [default: 50; with -o jsonl all]
    #[arg(long, value_name = "NUMBER", conflicts_with = "count")]
    limit: Option<usize>,
    /// Only how many there are, by status
    #[arg(long)]
    count: bool,
    /// With --count: stop counting here
    #[arg(long, default_value_t = 10_000, value_name = "NUMBER", requires = "count")]
    max: u64,
    #[command(flatten)]
    staleness: Staleness,
    /// Draw the list again every two seconds
    #[arg(long)]
    watch: bool,
}

pub(crate) async fn run(args: Args, globals: &Globals) -> Result<(), Failure> {
    if !args.watch {
        return once(&args, globals).await;
    }
    loop {
        term::clear()?;
        once(&args, globals).await?;
        tokio::time::sleep(REDRAW).await;
    }
}

async fn once(args: &Args, globals: &Globals) -> Result<(), Failure> {
    let client = client::connect(globals)?;
    let (filter, max_staleness) = (args.select.text(), args.staleness.wire());
    if args.count {
        let counted = client.count_runs(v1::CountRunsRequest { filter, max: args.max, max_staleness, ..Default::default() }).await?;
        return term::print_as(globals, || render::value(&counted), || counts(&counted));
    }
    let limit = args.limit.unwrap_or(if globals.shape == Shape::Jsonl { usize::MAX } else { 50 });
    let mut pages = Pages::new(filter, limit).max_staleness(max_staleness);
    let mut runs = Vec::new();
    while let Some(page) = pages.next(&client).await? {
        if globals.shape == Shape::Jsonl {
            // Print each page at once, because all runs together may not fit into memory.
            term::print(&page.iter().map(|run| format!("{}\n", render::value(run))).collect::<String>())?;
        } else {
            runs.extend(page);
        }
    }
    match globals.shape {
        Shape::Jsonl => return Ok(()),
        Shape::Table | Shape::Wide if runs.is_empty() => {
            let what = if args.select.is_empty() { "no runs" } else { "no such runs" };
            term::remark(globals, &format!("{what} in namespace {}", client.options().namespace));
        }
        Shape::Table | Shape::Wide if pages.more() => {
            term::remark(globals, &format!("the newest {} are shown; see --limit and --count", plural(runs.len(), "run")));
        }
        Shape::Table | Shape::Wide | Shape::Json | Shape::Yaml => {}
    }
    let text = || if globals.shape == Shape::Wide { wide_table(&runs) } else { rows(&runs) };
    term::print_as(globals, || json!({"runs": runs.iter().map(render::value).collect::<Vec<_>>()}), text)
}

/// A table with a line for each run.
pub(crate) fn rows(runs: &[v1::Run]) -> String {
    let row = |run: &v1::Run| {
        [
            run.run_id.clone(),
            run.workflow.clone(),
            status(run),
            format!("{}/{}", run.steps_ended, run.steps_total),
            age(run.started_at.as_ref()),
            duration(run),
            cut(&labels(run), LABELS_WIDTH),
        ]
    };
    table::table(["RUN", "WORKFLOW", "STATUS", "STEPS", "AGE", "DURATION", "LABELS"], runs.iter().map(row))
}

fn wide_table(runs: &[v1::Run]) -> String {
    let row = |run: &v1::Run| {
        [
            run.run_id.clone(),
            format!("{}@{}", run.workflow, run.workflow_version),
            status(run),
            format!("{}/{}", run.steps_ended, run.steps_total),
            time(run.started_at.as_ref()),
            time(run.ended_at.as_ref()),
            duration(run),
            run.started_by.as_ref().map(|principal| principal.subject.clone()).unwrap_or_default(),
            run.shard.to_string(),
            labels(run),
            cut(&failure(run.failure.as_ref()), FAILURE_WIDTH),
        ]
    };
    let header = ["RUN", "WORKFLOW", "STATUS", "STEPS", "STARTED", "ENDED", "DURATION", "BY", "SHARD", "LABELS", "FAILURE"];
    table::table(header, runs.iter().map(row))
}

fn counts(counted: &v1::CountRunsResponse) -> String {
    let row = |part: &v1::RunStatusCount| [painted(run_style(part.status()), &run_status(part.status())), part.count.to_string()];
    let bound = if counted.more { "at least " } else { "" };
    let total = ["total".to_owned(), format!("{bound}{}", counted.count)];
    table::table(["STATUS", "RUNS"], counted.by_status.iter().map(row).chain([total]))
}

/// The status of a run, and whether it is late or a dry run.
fn status(run: &v1::Run) -> String {
    let status = painted(run_style(run.status()), &run_status(run.status()));
    if run.dry_run {
        return format!("{status}, dry run");
    }
    if run.late_since.is_some() && run.ended_at.is_none() { format!("{status}, late") } else { status }
}

fn duration(run: &v1::Run) -> String {
    let ended = run.ended_at.unwrap_or_else(now);
    between(run.started_at.as_ref(), Some(&ended)).map(span).unwrap_or_default()
}

/// The labels of a run as text, for example `a=1,b=2`.
fn labels(run: &v1::Run) -> String {
    run.labels.iter().map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>().join(",")
}
