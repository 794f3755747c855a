//! Collects what happens in a run and in the children that it waits for: events, and the log lines between them.
//!
//! Invariant: a parent is read before its children, and the events of a run before its log lines. So when an end is
//! shown, everything that led to it has been shown.

use std::collections::{BTreeMap, VecDeque};

use anstyle::{AnsiColor, Style};
use quorus_engine::OutcomeKind;
use quorus_sdk::{
    Client,
    v1::{self, EventType},
};
use quorus_text::named;

use crate::{
    base::Failure,
    output::{
        escape,
        text::{self, painted},
    },
    runs::view,
};

/// Something that happened.
pub(crate) enum Seen {
    /// An event or a log line, for people.
    Line(String),
    /// A step waits for an approval or a signal.
    Waits { run_id: String, step: String },
    /// A run does not continue until a person repairs it.
    NeedsAttention { run_id: String },
}

pub(crate) struct Follower {
    /// The uid of the run that was started.
    root: String,
    /// All runs that were seen, by their uids.
    runs: BTreeMap<String, Followed>,
}

/// How far a run was read.
#[derive(Default)]
struct Followed {
    id: String,
    uid: String,
    /// The step that started the run, with a slash. Empty for the root.
    prefix: String,
    sequence: u64,
    /// The time of the last event, in seconds and nanoseconds.
    time: (i64, i32),
    has_ended: bool,
    /// The attempt that is being executed, by step.
    attempts: BTreeMap<String, u32>,
    /// The position of the next log line, by step and attempt.
    positions: BTreeMap<(String, u32), u32>,
    /// The uid and id of the child run that a step waits for, by step.
    children: BTreeMap<String, (String, String)>,
}

/// What was seen in one look, each with the time by which it is sorted.
type Found = Vec<((i64, i32), Seen)>;

impl Follower {
    pub(crate) fn new(run: &v1::Run) -> Self {
        let root = Followed { id: run.run_id.clone(), uid: run.run_uid.clone(), ..Followed::default() };
        Self { root: run.run_uid.clone(), runs: BTreeMap::from([(run.run_uid.clone(), root)]) }
    }

    pub(crate) fn has_ended(&self) -> bool {
        self.runs.get(&self.root).is_some_and(|root| root.has_ended)
    }

    /// Returns what has happened since the last call.
    pub(crate) async fn look(&mut self, client: &Client) -> Result<Vec<Seen>, Failure> {
        let mut found = Found::new();
        let mut waiting = VecDeque::from([self.root.clone()]);
        while let Some(run) = waiting.pop_front().and_then(|uid| self.runs.get_mut(&uid)) {
            let prefix = run.prefix.clone();
            for (uid, (id, step)) in run.look(client, &mut found).await? {
                let new = || Followed { id, uid: uid.clone(), prefix: format!("{prefix}{step}/"), ..Followed::default() };
                self.runs.entry(uid.clone()).or_insert_with(new);
                waiting.push_back(uid);
            }
        }
        found.sort_by_key(|(time, _)| *time);
        Ok(found.into_iter().map(|(_, seen)| seen).collect())
    }
}

impl Followed {
    /// Adds what is new to `found`. Returns the id and the step of each child that was waited for meanwhile, by its uid.
    async fn look(&mut self, client: &Client, found: &mut Found) -> Result<BTreeMap<String, (String, String)>, Failure> {
        let mut children: BTreeMap<_, _> =
            self.children.iter().map(|(step, (uid, id))| (uid.clone(), (id.clone(), step.clone()))).collect();
        for event in self.events(client).await? {
            self.sequence = event.sequence;
            let step = event.step.clone();
            // The lines of an attempt come before its end.
            let ended = match event.r#type() {
                EventType::AttemptEnded | EventType::StepEnded => self.attempts.remove_entry(&step).into_iter().collect(),
                EventType::RunEnded => std::mem::take(&mut self.attempts),
                _ => BTreeMap::new(),
            };
            self.lines(client, ended, found).await?;
            self.time = self.time.max(event.time.map(|time| (time.seconds, time.nanos)).unwrap_or_default());
            if is_shown(&event) {
                let subject = format!("{}{}", self.prefix, named(if step.is_empty() { "run" } else { &step }, &event.item_name));
                found.push((self.time, Seen::Line(view::line_about(&subject, &event))));
            }
            match event.r#type() {
                EventType::StepLeased => drop(self.attempts.insert(step, event.attempt)),
                EventType::ChildRequested | EventType::ChildCompensationRequested => {
                    children.insert(event.child_run_uid.clone(), (event.child_run_id.clone(), step.clone()));
                    self.children.insert(step, (event.child_run_uid, event.child_run_id));
                }
                EventType::StepEnded => drop(self.children.remove(&step)),
                EventType::StepAwaiting => found.push((self.time, Seen::Waits { run_id: self.id.clone(), step })),
                EventType::AttentionRequested | EventType::BudgetExceeded => {
                    found.push((self.time, Seen::NeedsAttention { run_id: self.id.clone() }));
                }
                EventType::RunEnded => self.has_ended = true,
                _ => {}
            }
        }
        self.lines(client, self.attempts.clone(), found).await?;
        Ok(children)
    }

    /// The events that were not read yet.
    async fn events(&self, client: &Client) -> Result<Vec<v1::HistoryEvent>, Failure> {
        // For the node of this version, the token of a page is the sequence of its first event.
        let (mut page_token, mut events) = ((self.sequence + 1).to_string(), Vec::new());
        while !page_token.is_empty() {
            let (run_id, run_uid) = (self.id.clone(), self.uid.clone());
            match client.run_history(v1::GetRunHistoryRequest { run_id, run_uid, page_token, ..Default::default() }).await {
                Ok(page) => {
                    events.extend(page.events);
                    page_token = page.next_page_token;
                }
                // A child that was requested may not have started yet.
                Err(error) if error.reason() == "RUN_NOT_FOUND" && !self.prefix.is_empty() => break,
                Err(error) => return Err(error.into()),
            }
        }
        Ok(events)
    }

    /// Adds the new log lines of attempts to `found`.
    async fn lines(&mut self, client: &Client, attempts: BTreeMap<String, u32>, found: &mut Found) -> Result<(), Failure> {
        for (step, attempt) in attempts {
            let request = v1::GetRunLogsRequest { run_uid: self.uid.clone(), step: step.clone(), attempt, ..Default::default() };
            let mut lines = client.get_run_logs(request).await?.lines;
            let subject = named(&step, lines.last().map_or("", |line| &line.item_name));
            // The lines are in the column of the texts of events.
            let origin = format!("{}  {:<20}  | ", text::clock(None), escape::first_line(&format!("{}{subject}", self.prefix)));
            let next = self.positions.entry((step, attempt)).or_default();
            lines.retain(|line| line.position >= *next);
            for line in lines {
                *next = (*next).max(line.position + 1);
                let style = if line.stream == "stderr" { AnsiColor::Yellow.on_default() } else { Style::new() };
                found.push((self.time, Seen::Line(format!("{origin}{}", painted(style, &escape::continued(&line.text, &origin))))));
            }
        }
        Ok(())
    }
}

/// False for events whose neighbours say the same.
fn is_shown(event: &v1::HistoryEvent) -> bool {
    match event.r#type() {
        EventType::AttemptEnded => event.outcome != OutcomeKind::Succeeded,
        EventType::ChildStarted | EventType::ChildEnded | EventType::ParentNotified => false,
        _ => true,
    }
}
