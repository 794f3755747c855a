//! Reads what a report tells: the run, its children, their histories and logs, and the changes before it.
//!
//! Only the run and its history are needed. Whatever else can't be read is named in the report.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use prost_types::Timestamp;
use quorus_engine::OutcomeKind;
use quorus_sdk::{
    Client, Error,
    v1::{self, EventType, RunStatus},
};

use crate::{base::Failure, output::text, runs::select::Pages};

/// Maximum number of child runs whose histories are read.
const CHILDREN_MAX: usize = 50;
/// Maximum number of steps whose log lines are shown.
const LOGS_MAX: usize = 3;
/// How many of the last lines of an attempt are shown.
const LINES_MAX: usize = 20;
/// Maximum number of changes of each kind that are shown.
const CHANGES_MAX: usize = 50;
const PAGE: u32 = 1_000;
const DAY_SECONDS: i64 = 24 * 3_600;

#[derive(Debug, Default)]
pub(super) struct Material {
    pub(super) run: v1::Run,
    /// The events of the run and its children that matter to people, by time. They have no payloads.
    pub(super) events: Vec<Event>,
    pub(super) why: v1::ExplainRunResponse,
    pub(super) logs: Vec<Log>,
    /// The version of the workflow that the run has, and the one before it.
    pub(super) version: Option<v1::WorkflowVersion>,
    pub(super) version_before: Option<v1::WorkflowVersion>,
    /// Other runs with the label `change`, from the day before the run until its end.
    pub(super) change_runs: Vec<v1::Run>,
    /// Changes of the run's namespace and of the cluster in that time.
    pub(super) changes: Vec<v1::AuditEntry>,
    /// What the report lacks, each with the reason.
    pub(super) missing: Vec<(&'static str, String)>,
}

/// A run whose history is read.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct RunName {
    pub(super) id: String,
    pub(super) uid: String,
}

#[derive(Debug)]
pub(super) struct Event {
    pub(super) run: RunName,
    pub(super) event: v1::HistoryEvent,
}

/// The last lines of an attempt.
#[derive(Debug)]
pub(super) struct Log {
    pub(super) run: RunName,
    pub(super) step: String,
    pub(super) attempt: u32,
    pub(super) lines: Vec<String>,
}

pub(super) async fn read(client: &Client, run_id: String, with_data: bool) -> Result<Material, Failure> {
    let run = client.run_outline(v1::GetRunRequest { run_id: run_id.clone(), ..Default::default() }).await?;
    let mut material = Material { run, ..Material::default() };
    material.read_histories(client).await?;
    let why = client.explain_run(v1::ExplainRunRequest { run_id, without_data: !with_data, ..Default::default() }).await;
    material.why = material.or_missing("The explanation of the run", why).unwrap_or_default();
    if with_data {
        material.read_logs(client).await;
    } else {
        material.events.iter_mut().for_each(|event| event.event.item_name.clear());
        material.run.steps.iter_mut().for_each(|step| step.item_name.clear());
        material.missing.push(("Log lines and other data of the run", "--no-data leaves them out".to_owned()));
    }
    material.read_versions(client).await;
    material.read_change_runs(client).await;
    material.read_changes(client).await;
    Ok(material)
}

impl Material {
    fn or_missing<T, E: Into<Failure>>(&mut self, what: &'static str, result: Result<T, E>) -> Option<T> {
        result.map_err(|error| self.missing.push((what, Into::<Failure>::into(error).text()))).ok()
    }

    async fn read_histories(&mut self, client: &Client) -> Result<(), Error> {
        let root = RunName { id: self.run.run_id.clone(), uid: self.run.run_uid.clone() };
        self.events = history(client, &root).await?;
        let mut waiting: VecDeque<_> = children(&self.events).into();
        for _ in 0..CHILDREN_MAX {
            let next = waiting.iter().position(|(_, succeeded)| !succeeded).unwrap_or(0);
            let Some((child, _)) = waiting.remove(next) else { break };
            if let Some(events) = self.or_missing("The history of a child run", history(client, &child).await) {
                waiting.extend(children(&events));
                self.events.extend(events);
            }
        }
        if !waiting.is_empty() {
            let why = format!("{} more, because {CHILDREN_MAX} are read, first those that did not succeed", waiting.len());
            self.missing.push(("Histories of child runs", why));
        }
        self.events.sort_by_key(|event| event.event.time.map(|time| (time.seconds, time.nanos)));
        Ok(())
    }

    /// Reads the logs of the steps that failed last. If no attempt has failed, it reads that of the last attempt.
    async fn read_logs(&mut self, client: &Client) {
        let mut seen = BTreeSet::new();
        let failed = self.events.iter().rev().filter(|event| is_failed_attempt(&event.event));
        let mut attempts: Vec<&Event> = failed.filter(|event| seen.insert((event.run.uid.clone(), event.event.step.clone()))).collect();
        if attempts.is_empty() {
            attempts.extend(self.events.iter().rfind(|event| event.event.r#type() == EventType::StepLeased));
        }
        let left_out = attempts.len().saturating_sub(LOGS_MAX);
        let log = |of: &Event| Log { run: of.run.clone(), step: of.event.step.clone(), attempt: of.event.attempt, lines: Vec::new() };
        let logs: Vec<Log> = attempts.into_iter().take(LOGS_MAX).rev().map(log).collect();
        for mut log in logs {
            let request = v1::GetRunLogsRequest {
                run_uid: log.run.uid.clone(),
                step: log.step.clone(),
                namespace: self.run.namespace.clone(),
                attempt: log.attempt,
            };
            let Some(answer) = self.or_missing("Log lines", client.get_run_logs(request).await) else { return };
            if !answer.missing_nodes.is_empty() {
                self.missing.push(("Log lines", format!("nodes {:?} did not answer", answer.missing_nodes)));
            }
            log.lines = answer.lines.into_iter().filter(|line| line.attempt == log.attempt).map(|line| line.text).collect();
            log.lines.drain(..log.lines.len().saturating_sub(LINES_MAX));
            // Logs are not replicated, but the last lines in a failure are.
            let is_kept = |last: &&v1::LastLines| log.run.uid == self.run.run_uid && last.step == log.step && last.attempt == log.attempt;
            if let Some(last) = self.why.last_lines.iter().find(is_kept).filter(|_| log.lines.is_empty()) {
                log.lines = last.stdout.iter().chain(&last.stderr).cloned().collect();
            }
            self.logs.push(log);
        }
        if left_out > 0 {
            self.missing.push(("Log lines", format!("of {} that failed earlier; see quorus runs logs", text::plural(left_out, "step"))));
        }
    }

    async fn read_versions(&mut self, client: &Client) {
        let (name, own) = (self.run.workflow.clone(), self.run.workflow_version);
        let get = |version| client.get_workflow(v1::GetWorkflowRequest { name: name.clone(), version, ..Default::default() });
        self.version = self.or_missing("The definition", get(own).await);
        if own > 1 && self.version.is_some() {
            self.version_before = self.or_missing("The previous definition", get(own - 1).await);
        }
    }

    /// From a day before the run's start until its end.
    fn period(&self) -> (Timestamp, Timestamp) {
        let started = self.run.started_at.unwrap_or_default();
        (Timestamp { seconds: started.seconds - DAY_SECONDS, ..started }, self.run.ended_at.unwrap_or_else(text::now))
    }

    async fn read_change_runs(&mut self, client: &Client) {
        const WHAT: &str = "Changes by runs";
        let (since, until) = self.period();
        let filter = format!("label.change parent=\"\" id!=\"{}\" started>={since} started<{until}", self.run.run_id);
        let mut pages = Pages::new(filter, CHANGES_MAX);
        while let Some(page) = self.or_missing(WHAT, pages.next(client).await).flatten() {
            self.change_runs.extend(page);
        }
        if pages.more() {
            self.missing.push((WHAT, format!("only the last {CHANGES_MAX} are listed")));
        }
        self.change_runs.reverse();
    }

    async fn read_changes(&mut self, client: &Client) {
        const WHAT: &str = "Changes of definitions and of the cluster";
        let (since, until) = self.period();
        let mut request =
            v1::ListAuditEntriesRequest { since: Some(since), until: Some(until), changes: true, page_size: PAGE, ..Default::default() };
        while let Some(page) = self.or_missing(WHAT, client.list_audit_entries(request.clone()).await) {
            let namespace = &self.run.namespace;
            self.changes.extend(page.entries.into_iter().filter(|entry| entry.object.get("namespace").is_none_or(|own| own == namespace)));
            if page.next_page_token.is_empty() {
                break;
            }
            request.page_token = page.next_page_token;
        }
        let earlier = self.changes.len().saturating_sub(CHANGES_MAX);
        if earlier > 0 {
            self.changes.drain(..earlier);
            self.missing.push((WHAT, format!("{earlier} earlier ones; see quorus audit list --changes")));
        }
    }
}

async fn history(client: &Client, run: &RunName) -> Result<Vec<Event>, Error> {
    let mut request = v1::GetRunHistoryRequest { run_id: run.id.clone(), run_uid: run.uid.clone(), page_size: PAGE, ..Default::default() };
    let mut events = Vec::new();
    loop {
        let page = client.run_history(request.clone()).await?;
        for mut event in page.events.into_iter().filter(matters) {
            event.payload = None;
            event.failure.iter_mut().for_each(|failure| failure.details = None);
            events.push(Event { run: run.clone(), event });
        }
        if page.next_page_token.is_empty() {
            return Ok(events);
        }
        request.page_token = page.next_page_token;
    }
}

/// False for events that only tell how the engine works, or that the next event repeats.
fn matters(event: &v1::HistoryEvent) -> bool {
    match event.r#type() {
        EventType::AttemptEnded => !matches!(
            OutcomeKind::from_name(&event.outcome),
            Some(OutcomeKind::Succeeded | OutcomeKind::Suspended | OutcomeKind::Continued)
        ),
        EventType::PhaseChanged => event.step.is_empty(),
        EventType::StepQueued
        | EventType::StepCheckpointed
        | EventType::StepJournaled
        | EventType::SignalsForgotten
        | EventType::SearchValuesSet
        | EventType::UsageReported
        | EventType::ChildStarted
        | EventType::ParentNotified
        | EventType::SlotReleased => false,
        _ => true,
    }
}

/// True if an attempt has failed, has timed out, or has lost its worker.
pub(super) fn is_failed_attempt(event: &v1::HistoryEvent) -> bool {
    event.r#type() == EventType::AttemptEnded && event.step_status() == v1::StepStatus::Failed
}

/// The child runs in the history of a run, and whether each has only succeeded.
fn children(events: &[Event]) -> Vec<(RunName, bool)> {
    let mut ends: BTreeMap<RunName, Option<bool>> = BTreeMap::new();
    let mut of_step: BTreeMap<&str, RunName> = BTreeMap::new();
    for Event { event, .. } in events {
        let child = RunName { id: event.child_run_id.clone(), uid: event.child_run_uid.clone() };
        if event.r#type() == EventType::ChildRequested {
            ends.entry(child.clone()).or_default();
            of_step.insert(&event.step, child);
        } else if event.r#type() == EventType::ChildEnded
            && let Some(end) = ends.get_mut(of_step.get(event.step.as_str()).filter(|_| child.uid.is_empty()).unwrap_or(&child))
        {
            *end = Some(end.unwrap_or(true) && event.run_status() == RunStatus::Succeeded);
        }
    }
    ends.into_iter().map(|(child, end)| (child, end == Some(true))).collect()
}
