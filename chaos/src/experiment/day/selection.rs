//! Finds a team's own runs, waits for them, and reads their histories. It only reads, so a viewer's key is enough.
//!
//! Selected are the runs that match the filter and are in progress at some time between the begin and the first
//! [`Selection::advance`], and all their child runs. That needs no clock of this machine: the begin is a time of the cluster.
//!
//! Invariant: inputs, outputs and the messages of failures are not kept, so that the results can be handed on.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context as _, ensure};
use chrono::{DateTime, SecondsFormat, Utc};
use futures::future::try_join_all;
use quorus_check::record::{OwnRuns, RecordedRun, Replica};
use quorus_proto::v1::{EventType, Failure, GetRunHistoryRequest, GetRunRequest, HistoryEvent, ListRunsRequest, Run, RunStatus};
use quorus_sdk::{Client, Options, credential_problem, is_final};
use tonic::Code;

/// The largest number of runs that a game day reads.
const RUNS_MAX: usize = 10_000;
/// How many runs are read at a time.
const AT_ONCE: usize = 8;
const PAGE_SIZE: u32 = 1_000;
/// The states of runs that go on by themselves.
const IN_PROGRESS: [RunStatus; 5] =
    [RunStatus::Queued, RunStatus::Running, RunStatus::Failing, RunStatus::Cancelling, RunStatus::Compensating];

/// The selected runs.
pub(super) struct Selection {
    client: Client,
    /// None once the runs that started or went on after the begin are selected.
    begin: Option<Begin>,
    /// Ids of the runs that are still to be read, by uid.
    due: BTreeMap<String, String>,
    /// The runs that were read, by uid, each with its shard.
    read: BTreeMap<String, (u32, RecordedRun)>,
    /// Ids of the runs that were removed before they could be read.
    removed: BTreeSet<String>,
}

/// What tells the runs of the game day from older ones.
#[derive(Clone)]
struct Begin {
    /// The request for all runs that match.
    matching: ListRunsRequest,
    /// The time of the cluster, or a moment before.
    at: DateTime<Utc>,
    /// The runs that had ended in that moment, or needed attention, by uid.
    older: BTreeMap<String, Run>,
}

impl Begin {
    fn waiting(&self) -> ListRunsRequest {
        ListRunsRequest { statuses: vec![RunStatus::NeedsAttention.into()], ..self.matching.clone() }
    }

    fn ended(&self) -> ListRunsRequest {
        let filter = format!("{} ended>={}", self.matching.filter, self.at.to_rfc3339_opts(SecondsFormat::Secs, true));
        ListRunsRequest { filter, ..self.matching.clone() }
    }

    fn in_progress(&self) -> ListRunsRequest {
        ListRunsRequest { statuses: IN_PROGRESS.map(i32::from).to_vec(), ..self.matching.clone() }
    }
}

enum Found {
    InProgress,
    Removed,
    Unchanged,
    Read(u32, RecordedRun),
}

impl Selection {
    /// Connects with the key and the certificates that the environment names, and selects the runs that are in progress.
    pub(super) async fn begin(endpoints: &[String], own: &OwnRuns) -> anyhow::Result<Self> {
        if let Some(problem) = credential_problem() {
            anyhow::bail!(problem);
        }
        let client = Client::new(Options { endpoints: endpoints.to_vec(), namespace: own.namespace.clone(), ..Options::default() })?;
        let matching = ListRunsRequest {
            filter: own.filter.clone(),
            page_size: PAGE_SIZE,
            max_staleness: Some(Default::default()),
            ..Default::default()
        };
        let as_of = client.list_runs(ListRunsRequest { page_size: 1, ..matching.clone() }).await.context("listing runs")?.as_of;
        let at = as_of.and_then(|time| DateTime::from_timestamp(time.seconds, 0)).context("the cluster did not say its time")?;
        let mut begin = Begin { matching, at, older: BTreeMap::new() };
        for request in [begin.ended(), begin.waiting()] {
            begin.older.extend(list(&client, request, RUNS_MAX).await?.into_iter().map(|run| (run.run_uid.clone(), run)));
        }
        let open = list(&client, begin.in_progress(), RUNS_MAX + 1).await?;
        let mut selection = Self { client, begin: Some(begin), due: BTreeMap::new(), read: BTreeMap::new(), removed: BTreeSet::new() };
        selection.select(open.into_iter().map(|run| (run.run_uid, run.run_id)))?;
        Ok(selection)
    }

    /// How many runs are still to be read.
    pub(super) fn due(&self) -> usize {
        self.due.len()
    }

    /// Reads the runs that are due. If it `waits`, it returns at the first run that is in progress, which stays due.
    pub(super) async fn advance(&mut self, waits: bool) -> anyhow::Result<()> {
        if let Some(begin) = self.begin.clone() {
            // In this order, a run that gets on meanwhile is in a later list.
            for request in [begin.in_progress(), begin.waiting(), begin.ended()] {
                for run in list(&self.client, request, RUNS_MAX + begin.older.len() + 1).await? {
                    if self.has_moved(&begin, &run).await? {
                        self.select([(run.run_uid, run.run_id)])?;
                    }
                }
            }
            self.begin = None;
        }
        let mut goes_on = true;
        while goes_on && !self.due.is_empty() {
            let batch: Vec<(String, String)> = self.due.iter().take(AT_ONCE).map(|(uid, id)| (uid.clone(), id.clone())).collect();
            let found = try_join_all(batch.iter().map(|(uid, id)| self.fetch(uid, id, waits))).await?;
            for ((uid, id), found) in batch.into_iter().zip(found) {
                match found {
                    Found::InProgress => {
                        goes_on = false;
                        continue;
                    }
                    Found::Removed => self.removed.extend((!self.read.contains_key(&uid)).then_some(id)),
                    Found::Unchanged => {}
                    Found::Read(shard, run) => {
                        self.select(children(&run.events))?;
                        self.read.insert(uid.clone(), (shard, run));
                    }
                }
                self.due.remove(&uid);
            }
        }
        Ok(())
    }

    /// Makes all runs due again: an ended run goes on if it is repaired, or compensated by its parent.
    pub(super) fn look_again(&mut self) {
        self.due.extend(self.read.iter().map(|(uid, (_, run))| (uid.clone(), run.run_id.clone())));
    }

    /// The histories by shard, and a sentence if some are missing.
    pub(super) fn into_evidence(self) -> (Vec<Replica>, Option<String>) {
        let mut shards: BTreeMap<u32, Vec<RecordedRun>> = BTreeMap::new();
        self.read.into_values().for_each(|(shard, run)| shards.entry(shard).or_default().push(run));
        let missing = self.removed.first().map(|first| {
            format!("{} selected runs were removed before they were read, such as {first}; raise their `retention`", self.removed.len())
        });
        (shards.into_iter().map(|(shard, runs)| Replica { shard, runs, ..Replica::default() }).collect(), missing)
    }

    /// False if the run stands where it stood at the begin.
    async fn has_moved(&self, begin: &Begin, run: &Run) -> anyhow::Result<bool> {
        if begin.older.get(&run.run_uid).is_none_or(|older| (older.status, older.ended_at) != (run.status, run.ended_at)) {
            return Ok(true);
        }
        if run.status() != RunStatus::NeedsAttention || !run.repaired {
            return Ok(false);
        }
        // Only the history shows whether it needs attention again after a repair.
        let events = self.history(run).await.with_context(|| format!("reading the run {}", run.run_id))?;
        let repaired = events.iter().rfind(|event| event.r#type() == EventType::Repaired).and_then(|event| event.time);
        Ok(repaired.is_some_and(|time| time.seconds >= begin.at.timestamp()))
    }

    /// Adds runs, each as uid and id.
    fn select(&mut self, runs: impl IntoIterator<Item = (String, String)>) -> anyhow::Result<()> {
        let new: Vec<_> = runs.into_iter().filter(|(uid, _)| !self.read.contains_key(uid) && !self.due.contains_key(uid)).collect();
        let known = self.read.len().max(self.due.len());
        ensure!(known + new.len() <= RUNS_MAX, "more than {RUNS_MAX} runs are selected; choose fewer with --runs-of FILTER");
        self.due.extend(new);
        Ok(())
    }

    async fn fetch(&self, uid: &str, id: &str, waits: bool) -> anyhow::Result<Found> {
        let fetch = async {
            let run =
                self.client.run_outline(GetRunRequest { run_id: id.to_owned(), run_uid: uid.to_owned(), ..Default::default() }).await?;
            if waits && !is_final(run.status()) && run.status() != RunStatus::NeedsAttention {
                return Ok(Found::InProgress);
            }
            if self.read.get(uid).is_some_and(|(_, known)| known.events.len() as u64 == run.sequence) {
                return Ok(Found::Unchanged);
            }
            let events = self.history(&run).await?;
            Ok::<_, quorus_sdk::Error>(Found::Read(run.shard, RecordedRun { events, ..RecordedRun::of(run) }))
        };
        match fetch.await {
            Err(error) if error.api().is_some_and(|api| api.code == Code::NotFound) => Ok(Found::Removed),
            found => found.with_context(|| format!("reading the run {id}")),
        }
    }

    async fn history(&self, run: &Run) -> Result<Vec<HistoryEvent>, quorus_sdk::Error> {
        let mut request =
            GetRunHistoryRequest { run_id: run.run_id.clone(), run_uid: run.run_uid.clone(), page_size: PAGE_SIZE, ..Default::default() };
        let mut events = Vec::new();
        loop {
            let page = self.client.run_history(request.clone()).await?;
            events.extend(page.events.into_iter().map(without_data));
            if page.next_page_token.is_empty() {
                return Ok(events);
            }
            request.page_token = page.next_page_token;
        }
    }
}

/// Reads pages until there are `enough` runs, or no more.
async fn list(client: &Client, mut request: ListRunsRequest, enough: usize) -> anyhow::Result<Vec<Run>> {
    let mut runs = Vec::new();
    loop {
        let page = client.list_runs(request.clone()).await.context("listing runs")?;
        runs.extend(page.runs);
        if page.next_page_token.is_empty() || runs.len() >= enough {
            return Ok(runs);
        }
        request.page_token = page.next_page_token;
    }
}

/// Uid and id of each child run that was accepted.
fn children(events: &[HistoryEvent]) -> Vec<(String, String)> {
    let mut requested = BTreeMap::new();
    let mut children = Vec::new();
    for event in events {
        match event.r#type() {
            EventType::ChildRequested => drop(requested.insert(&event.step, (event.child_run_uid.clone(), event.child_run_id.clone()))),
            EventType::ChildStarted => children.extend(requested.remove(&event.step)),
            _ => {}
        }
    }
    children
}

fn without_data(event: HistoryEvent) -> HistoryEvent {
    let failure = event.failure.map(|failure| Failure { message: String::new(), details: None, ..failure });
    HistoryEvent { payload: None, failure, ..event }
}
