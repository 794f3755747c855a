//! Reads the runs of a period and of the one before it, and adds them up. The reading is bounded.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};

use quorus_proto::{
    time::{millis, timestamp},
    v1,
};
use quorus_views::report::{By, Period, Report, figure_notes, removed_notes};
use tonic::Status;

use crate::{calls::Calls, params::ALL_NAMESPACES};

/// No further page of runs is read after this time.
const READ_TIME: Duration = Duration::from_millis(500);
/// The same, if the visitor has asked to count everything.
const WHOLE_READ_TIME: Duration = Duration::from_secs(30);
/// The number of runs in a page. Nodes return no more.
const PAGE: u32 = 1000;
pub(super) const MINUTE_MS: i64 = 60_000;

/// The name of a group of runs. `None` for the runs without the label.
pub(super) type Group = Option<String>;

/// The figures of the page.
#[derive(Debug)]
pub(super) struct Sums {
    pub(super) report: Report,
    /// The usage of this period by unit, group, and the minute in which the run started, in milliseconds since 1970.
    pub(super) usage: BTreeMap<String, BTreeMap<Group, BTreeMap<i64, f64>>>,
    /// The names of the labels that the runs have.
    pub(super) labels: BTreeSet<String>,
    /// If the reading was stopped: the start of the oldest run that was read. Older runs are not counted.
    pub(super) read_since: Option<i64>,
    /// True if histories were read. Only they have items, preemptions, repairs and denied steps.
    pub(super) has_counts: bool,
    /// What else the figures lack.
    pub(super) notes: Vec<String>,
}

impl Sums {
    pub(super) fn new(by: By, period: Period, has_counts: bool) -> Self {
        let (usage, labels, notes) = Default::default();
        Self { report: Report::new(by, period), usage, labels, read_since: None, has_counts, notes }
    }

    pub(super) fn add(&mut self, run: v1::Run) {
        self.report.add(&run);
        let started = millis(run.started_at.unwrap_or_default());
        if run.dry_run || !self.report.current.contains(started) {
            return;
        }
        let group = match &self.report.by {
            By::Workflow => Some(run.workflow),
            By::Label(name) => run.labels.get(name).cloned(),
        };
        for (unit, used) in run.usage {
            let minutes = self.usage.entry(unit).or_default().entry(group.clone()).or_default();
            *minutes.entry(started - started % MINUTE_MS).or_default() += used;
        }
        self.labels.extend(run.labels.into_keys());
    }

    /// True if all runs of the period before were read, so that it can be compared.
    pub(super) fn is_comparable(&self) -> bool {
        self.read_since.is_none()
    }

    /// The time before which the runs of this period are not counted. `None` if all are.
    pub(super) fn cut_at(&self) -> Option<i64> {
        self.read_since.filter(|since| *since >= self.report.current.since)
    }

    /// Reads the runs that a filter finds, the newest first, until all are read or the time is over.
    pub(super) async fn read(&mut self, api: &Calls, namespace: &str, filter: &str) -> Result<(), Status> {
        let deadline = Instant::now() + if self.has_counts { WHOLE_READ_TIME } else { READ_TIME };
        let whole = self.report.whole();
        let first = v1::ListRunsRequest {
            namespace: namespace.to_owned(),
            filter: filter.to_owned(),
            started_after: Some(timestamp(whole.since)),
            started_before: Some(timestamp(whole.until)),
            page_size: PAGE,
            for_report: self.has_counts,
            ..v1::ListRunsRequest::default()
        };
        let (mut request, mut oldest) = (first.clone(), whole.until);
        loop {
            let page = api.runs().list_runs(request.clone()).await?.into_inner();
            oldest = page.runs.last().and_then(|run| run.started_at).map_or(oldest, millis);
            for mut run in page.runs {
                if namespace == ALL_NAMESPACES {
                    run.workflow = format!("{}/{}", run.namespace, run.workflow);
                }
                self.add(run);
            }
            if page.next_page_token.is_empty() {
                break;
            }
            if Instant::now() >= deadline {
                self.read_since = Some(oldest);
                break;
            }
            request.page_token = page.next_page_token;
        }
        // Only a list for a report says which runs were removed. It reads the history of each of its runs.
        let request = v1::ListRunsRequest { page_size: 1, for_report: true, ..first };
        let removed = api.runs().list_runs(request).await?.into_inner();
        self.notes = removed_notes(&self.report, &removed.removed, "`quorus report -f` adds up exported runs");
        if removed.removed_left_out > 0 {
            self.notes.push(format!("runs of up to {} more workflows were removed", removed.removed_left_out));
        }
        self.notes.extend(figure_notes(&self.report));
        Ok(())
    }
}
