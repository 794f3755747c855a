//! `quorus runs list`: lists, filters and counts runs.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use quorus_sdk::v1;
use quorus_views::states::{self, run_status};
use serde_json::json;

use super::{
    approvals,
    select::{Pages, Select, searched},
};
use crate::{
    base::{
        Failure, Format, Globals,
        args::{Shape, Staleness},
        client,
        namespaces::Scope,
    },
    output::{
        render, table, term,
        text::{age, between, cut, failure, now, painted, plural, run_style, span, time},
    },
};

/// Time between two updates of a watched list.
const REDRAW: Duration = Duration::from_secs(2);
/// Longest text for labels or search values in the table, in characters.
const LABELS_WIDTH: usize = 40;
/// Longest failure in the table, in characters.
const FAILURE_WIDTH: usize = 60;
/// Where nodes stop counting the failed items of a run.
const FAILED_ITEMS_MAX: u32 = 100;
/// How many approvals are read to tell which runs wait for one. Further such runs are only shown as running.
const APPROVALS_MAX: usize = 1000;

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Words that must all occur in a run's id, workflow, labels, search values, failed step or error; or conditions of --filter
    #[arg(value_name = "WORD")]
    words: Vec<String>,
    #[command(flatten)]
    scope: Scope,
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
    let filter = args.words.iter().map(|word| searched(word)).chain([args.select.text()]).collect::<Vec<_>>().join(" ").trim().to_owned();
    let (scope, max_staleness, is_filtered) = (args.scope, args.staleness.wire(), !filter.is_empty());
    let namespace = if scope.all_namespaces { "*" } else { "" }.to_owned();
    if args.count {
        let counted = client.count_runs(v1::CountRunsRequest { namespace, filter, max: args.max, max_staleness }).await?;
        return term::print_as(globals, || render::value(&counted), || counts(&counted));
    }
    let limit = args.limit.unwrap_or(if globals.shape == Shape::Jsonl { usize::MAX } else { 50 });
    let mut pages = Pages::new(filter, limit).with_failed_items(namespace).max_staleness(max_staleness);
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
            let what = if is_filtered { "no such runs" } else { "no runs" };
            term::remark(globals, &format!("{what} {}", scope.place(&client)));
        }
        Shape::Table | Shape::Wide if pages.more() => {
            term::remark(globals, &format!("the newest {} are shown; see --limit and --count", plural(runs.len(), "run")));
        }
        Shape::Table | Shape::Wide | Shape::Json | Shape::Yaml => {}
    }
    let mut asking = BTreeSet::new();
    if globals.output == Format::Table
        && runs.iter().any(|run| run.status() == v1::RunStatus::Running)
        && let Ok(waiting) = approvals::waiting(&client, scope, "", APPROVALS_MAX).await
    {
        asking.extend(waiting.entries.into_iter().map(|approval| approval.run_uid));
    }
    let table = if globals.shape == Shape::Wide { wide_table } else { narrow_table };
    let text = || scope.table(table(&runs, &asking), runs.iter().map(|run| &run.namespace));
    term::print_as(globals, || json!({"runs": runs.iter().map(render::value).collect::<Vec<_>>()}), text)
}

/// A table with a line for each run.
pub(crate) fn rows(runs: &[v1::Run]) -> String {
    narrow_table(runs, &BTreeSet::new())
}

/// `asking` has the uids of runs that wait for an approval, because listed runs have no steps.
fn narrow_table(runs: &[v1::Run], asking: &BTreeSet<String>) -> String {
    let row = |run: &v1::Run| {
        [
            run.run_id.clone(),
            run.workflow.clone(),
            status(run, asking),
            format!("{}/{}", run.steps_ended, run.steps_total),
            age(run.started_at.as_ref()),
            duration(run),
            cut(&pairs(&run.labels), LABELS_WIDTH),
            cut(&pairs(&run.search), LABELS_WIDTH),
            // A dry run that has succeeded says there where it stopped.
            cut(&failure(run.failure.as_ref().filter(|_| run.status() != v1::RunStatus::Succeeded)), FAILURE_WIDTH),
        ]
    };
    let header = ["RUN", "WORKFLOW", "STATUS", "STEPS", "AGE", "DURATION", "LABELS", "SEARCH", "FAILURE"];
    table::table_with(header, &["SEARCH", "FAILURE"], runs.iter().map(row))
}

fn wide_table(runs: &[v1::Run], asking: &BTreeSet<String>) -> String {
    let row = |run: &v1::Run| {
        [
            run.run_id.clone(),
            format!("{}@{}", run.workflow, run.workflow_version),
            status(run, asking),
            format!("{}/{}", run.steps_ended, run.steps_total),
            time(run.started_at.as_ref()),
            time(run.ended_at.as_ref()),
            duration(run),
            run.started_by.as_ref().map(|principal| principal.subject.clone()).unwrap_or_default(),
            run.shard.to_string(),
            pairs(&run.labels),
            pairs(&run.search),
            cut(&failure(run.failure.as_ref()), FAILURE_WIDTH),
        ]
    };
    let header = ["RUN", "WORKFLOW", "STATUS", "STEPS", "STARTED", "ENDED", "DURATION", "BY", "SHARD", "LABELS", "SEARCH", "FAILURE"];
    table::table_with(header, &["SEARCH"], runs.iter().map(row))
}

fn counts(counted: &v1::CountRunsResponse) -> String {
    let row = |part: &v1::RunStatusCount| [painted(run_style(part.status()), &run_status(part.status())), part.count.to_string()];
    let bound = if counted.more { "at least " } else { "" };
    let total = ["total".to_owned(), format!("{bound}{}", counted.count)];
    table::table(["STATUS", "RUNS"], counted.by_status.iter().map(row).chain([total]))
}

/// The status of a run, its failed items, and whether it is late or a dry run.
fn status(run: &v1::Run, asking: &BTreeSet<String>) -> String {
    let asks_people = asking.contains(&run.run_uid) || run.steps.iter().any(states::asks_people);
    let status = painted(run_style(run.status()), &states::of_run(run, asks_people));
    let status = match run.failed_items {
        0 => status,
        FAILED_ITEMS_MAX.. => format!("{status}, {FAILED_ITEMS_MAX} or more failed items"),
        count => format!("{status}, {}", plural(count as usize, "failed item")),
    };
    if run.dry_run {
        return format!("{status}, dry run");
    }
    let is_over_budget = run.ended_at.is_none() && run.budget.as_ref().is_some_and(|budget| budget.exceeded);
    let status = if is_over_budget { format!("{status}, over budget") } else { status };
    let status = if run.blocked { format!("{status}, blocked") } else { status };
    if run.late_since.is_some() && run.ended_at.is_none() { format!("{status}, late") } else { status }
}

fn duration(run: &v1::Run) -> String {
    let ended = run.ended_at.unwrap_or_else(now);
    between(run.started_at.as_ref(), Some(&ended)).map(span).unwrap_or_default()
}

/// Labels or search values as text, for example `a=1,b=2`.
fn pairs(values: &BTreeMap<String, String>) -> String {
    values.iter().map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>().join(",")
}
