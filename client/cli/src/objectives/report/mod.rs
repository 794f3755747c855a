//! `quorus report`: adds up the runs of a period, beside those of the period before.
//!
//! - [`quorus_views::report`] has the two periods and the sums, and `view.rs` prints them.
//! - The runs come from the cluster's list, or from the files that `exported.rs` reads.
//!
//! Invariant: if runs are known to be missing from the figures, a note in the report says so.

mod exported;
#[cfg(test)]
mod tests;
mod view;

use exported::Exported;
use indicatif::ProgressBar;
use quorus_language::DEFAULT_NAMESPACE;
use quorus_proto::time::{millis, timestamp};
use quorus_sdk::v1;
use quorus_views::report::{By, Period, Report, figure_notes, instant, removed_notes};

use crate::{
    base::{Failure, Globals, args::key_value, client},
    output::{
        render, term,
        text::{now, plural},
    },
    runs::select::Select,
};

/// Number of runs in a page. Nodes return no more.
const PAGE: u32 = 1000;

pub(crate) const EXAMPLES: &str = "Examples:
  quorus report                                  the last 7 days, by workflow
  quorus report --since 30d --by label.team
  quorus report --since 2027-03-01 --until 2027-04-01 -f archive.jsonl -o json";

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Runs that started since then: a duration ago, a date, or an RFC 3339 time
    #[arg(long, default_value = "7d", value_name = "TIME")]
    since: String,
    /// Runs that started before then; a date means the begin of its day in UTC [default: now]
    #[arg(long, value_name = "TIME")]
    until: Option<String>,
    /// A row for each workflow, or for each value of a label: workflow or label.NAME
    #[arg(long, default_value = "workflow", value_name = "GROUP", value_parser = By::parse)]
    by: By,
    /// Only runs of this workflow; several separated by commas
    #[arg(long, short, value_delimiter = ',', value_name = "NAME")]
    workflow: Vec<String>,
    /// Only runs with this label; may be repeated
    #[arg(long, short, value_name = "KEY=VALUE", value_parser = key_value)]
    label: Vec<(String, String)>,
    /// Read an export instead of the cluster: a file, a folder, or - for stdin; may be repeated
    #[arg(long, short, value_name = "PATH")]
    file: Vec<String>,
}

impl Args {
    pub(crate) fn asks_a_cluster(&self) -> bool {
        self.file.is_empty()
    }

    fn selects_workflow(&self, workflow: &String) -> bool {
        self.workflow.is_empty() || self.workflow.contains(workflow)
    }
}

pub(crate) async fn run(args: Args, globals: &Globals) -> Result<(), Failure> {
    let mut report =
        Report::new(args.by.clone(), Period::of(&args.since, args.until.as_deref(), millis(now()), "--").map_err(Failure::usage)?);
    let (mut notes, mut removed) = (Vec::new(), Vec::new());
    if args.asks_a_cluster() {
        let last = add_listed(&mut report, &args, globals).await?;
        removed = last.removed;
        removed.retain(|runs| args.selects_workflow(&runs.workflow));
        notes.extend(removed_notes(&report, &removed, "Use -f to report from an export"));
        if last.removed_left_out > 0 {
            notes.push(format!("runs of up to {} more workflows were removed", last.removed_left_out));
        }
    } else {
        let mut exported = Exported::new(report.whole());
        args.file.iter().try_for_each(|file| exported.read_argument(file))?;
        notes.extend(export_notes(&report, &exported));
        add_exported(&mut report, exported, &args, globals.namespace.as_deref());
    }
    notes.extend(figure_notes(&report));
    let value = || {
        let mut value = view::value(&report, &notes);
        value["removed"] = removed.iter().map(render::value).collect();
        value
    };
    term::print_as(globals, value, || view::text(&report, &notes))
}

/// Adds the runs of the cluster. Returns the last page, which knows of all runs that were removed meanwhile.
async fn add_listed(report: &mut Report, args: &Args, globals: &Globals) -> Result<v1::ListRunsResponse, Failure> {
    let client = client::connect(globals)?;
    let mut request = v1::ListRunsRequest {
        filter: Select { workflow: args.workflow.clone(), label: args.label.clone(), ..Select::default() }.text(),
        started_after: Some(timestamp(report.whole().since)),
        started_before: Some(timestamp(report.whole().until)),
        page_size: PAGE,
        for_report: true,
        ..Default::default()
    };
    let bar = if globals.quiet { ProgressBar::hidden() } else { ProgressBar::new_spinner() };
    let mut read = 0;
    loop {
        let page = client.list_runs(request.clone()).await?;
        page.runs.iter().for_each(|run| report.add(run));
        if page.next_page_token.is_empty() {
            bar.finish_and_clear();
            return Ok(page);
        }
        read += page.runs.len();
        bar.set_message(plural(read, "run"));
        request.page_token = page.next_page_token;
    }
}

/// Adds the exported runs of a namespace, or of all namespaces. Then a workflow outside of the default one is called
/// `NAMESPACE/NAME`.
fn add_exported(report: &mut Report, exported: Exported, args: &Args, namespace: Option<&str>) {
    for mut run in exported.into_runs() {
        let has_labels = args.label.iter().all(|(name, value)| run.labels.get(name) == Some(value));
        if !(has_labels && args.selects_workflow(&run.workflow) && namespace.is_none_or(|namespace| namespace == run.namespace)) {
            continue;
        }
        if namespace.is_none() && run.namespace != DEFAULT_NAMESPACE {
            run.workflow = format!("{}/{}", run.namespace, run.workflow);
        }
        report.add(&run);
    }
}

fn export_notes(report: &Report, exported: &Exported) -> Vec<String> {
    let mut notes = Vec::new();
    if let Some(first) = exported.first_start.filter(|first| *first > report.previous.since) {
        notes.push(format!("the export has no run that started before {}", instant(first)));
    }
    if exported.incomplete() > 0 {
        let runs = plural(exported.incomplete(), "run");
        notes.push(format!("the export of {runs} is incomplete, and is not counted. `quorus runs export --resume` continues an export"));
    }
    notes
}
