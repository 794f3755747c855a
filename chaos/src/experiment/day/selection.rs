//! Finds a team's own runs, waits for them, and reads their histories. It only reads, so a viewer's key is enough.
//!
//! Selected are the runs that match the filter and are open at the begin, or start before the first [`Selection::advance`],
//! and all their child runs. That needs no clock of this machine: later runs are those after the newest one at the begin.
//!
//! Invariant: inputs, outputs and the messages of failures are not kept, so that the results can be handed on.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context as _, ensure};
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
    /// The request for the runs that start after the begin, with the uids of older ones that it finds, too. None once it is answered.
    later: Option<(ListRunsRequest, BTreeSet<String>)>,
    /// Ids of the runs that are still to be read, by uid.
    due: BTreeMap<String, String>,
    /// The runs that were read, by uid, each with its shard.
    read: BTreeMap<String, (u32, RecordedRun)>,
    /// Ids of the runs that were removed before they could be read.
    removed: BTreeSet<String>,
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
        let newest = list(&client, matching.clone(), 1).await?;
        let open =
            list(&client, ListRunsRequest { statuses: IN_PROGRESS.map(i32::from).to_vec(), ..matching.clone() }, RUNS_MAX + 1).await?;
        let later = ListRunsRequest { started_after: newest.first().and_then(|run| run.started_at), ..matching };
        let later = Some((later, newest.into_iter().map(|run| run.run_uid).collect()));
        let mut selection = Self { client, later, due: BTreeMap::new(), read: BTreeMap::new(), removed: BTreeSet::new() };
        selection.select(open.into_iter().map(|run| (run.run_uid, run.run_id)))?;
        Ok(selection)
    }

    /// How many runs are still to be read.
    pub(super) fn due(&self) -> usize {
        self.due.len()
    }

    /// Reads the runs that are due. If it `waits`, it returns at the first run that is in progress, which stays due.
    pub(super) async fn advance(&mut self, waits: bool) -> anyhow::Result<()> {
        if let Some((request, older)) = self.later.clone() {
            let runs = list(&self.client, request, RUNS_MAX + older.len() + 1).await?;
            self.select(runs.into_iter().filter(|run| !older.contains(&run.run_uid)).map(|run| (run.run_uid, run.run_id)))?;
            self.later = None;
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
