//! Shows what a dry run has executed, what it would have executed with which input, and where it has stopped.
//!
//! The steps are read from the history, because a run shows neither the steps in its items nor those of its child runs.

use std::{collections::BTreeSet, fmt::Write};

use quorus_engine::{SkipCause, failed_step, why_stopped_at};
use quorus_sdk::{
    Client,
    v1::{self, EventType, HistoryEvent, StepStatus},
};
use quorus_text::{Would, would};
use serde_json::{Value, json};

use super::watch::{self, Show};
use crate::{
    base::{Failure, Format, Globals},
    output::{
        escape, render, term,
        text::{failure, named, payload, step_status},
    },
};

/// The steps of a dry run and of its child runs, in the order of their ends.
pub(crate) struct Report(Vec<Entry>);

/// What became of a step.
struct Entry {
    /// The step, after those that started the child runs above it.
    step: String,
    /// One word for programs.
    result: String,
    text: String,
    /// The members of the input that the step would have had.
    input: Vec<(String, String)>,
    /// The recorded description of what the step would have done.
    would: Value,
}

/// A run whose history is being read.
struct Reading {
    /// The steps that started the run and those above it, each with a slash.
    prefix: String,
    events: std::vec::IntoIter<HistoryEvent>,
    /// The steps that had an attempt.
    attempted: BTreeSet<String>,
}

impl Report {
    pub(crate) async fn read(client: &Client, run: &v1::Run) -> Result<Self, Failure> {
        let open = |prefix, events: Vec<HistoryEvent>| Reading { prefix, events: events.into_iter(), attempted: BTreeSet::new() };
        let mut runs = vec![open(String::new(), history(client, &run.namespace, &run.run_id, &run.run_uid).await?)];
        let mut entries = Vec::new();
        while let Some(reading) = runs.last_mut() {
            let Some(event) = reading.events.next() else {
                runs.pop();
                continue;
            };
            let step = format!("{}{}", reading.prefix, named(&event.step, &event.item_name));
            match event.r#type() {
                EventType::StepLeased => drop(reading.attempted.insert(event.step)),
                EventType::StepEnded => entries.extend(Entry::of_end(step, &event, reading.attempted.contains(&event.step))),
                EventType::PolicyViolated if !event.step.is_empty() => {
                    entries.push(Entry::new(step, "violation", quorus_text::event(&event)));
                }
                EventType::ChildRequested => {
                    let mut entry = Entry::new(step.clone(), "child", format!("started {}", event.child_run_id));
                    entry.input.extend(event.payload.as_ref().map(|input| ("with".to_owned(), whole(input))));
                    entries.push(entry);
                    match history(client, &run.namespace, &event.child_run_id, &event.child_run_uid).await {
                        Ok(events) => runs.push(open(format!("{step}/"), events)),
                        // The child run was refused, which the end of its step says, or it has not started yet.
                        Err(error) if error.reason() == "RUN_NOT_FOUND" => {}
                        Err(error) => return Err(error.into()),
                    }
                }
                _ => {}
            }
        }
        Ok(Self(entries))
    }

    pub(crate) fn text(&self) -> String {
        let mut text = String::new();
        for entry in &self.0 {
            let _ = writeln!(text, "{}: {}", escape::first_line(&entry.step), escape::continued(&entry.text, "    | "));
            for (name, value) in &entry.input {
                let _ = writeln!(text, "    {}: {}", escape::first_line(name), escape::continued(value, "      | "));
            }
        }
        let count = |result: &str| self.0.iter().filter(|entry| entry.result == result).count();
        let stopped: Vec<_> = self.0.iter().filter(|entry| entry.result == "stopped").collect();
        let end = match stopped.as_slice() {
            [] => String::new(),
            [only] => format!("; it stopped at {}", escape::first_line(&only.step)),
            [first, more @ ..] => format!("; it stopped at {} and {} more", escape::first_line(&first.step), more.len()),
        };
        let _ = writeln!(text, "dry run: {} executed, {} not executed{end}", count("executed"), count("would"));
        text
    }

    /// The run as JSON, with these steps.
    fn value(&self, run: &v1::Run) -> Value {
        let entry = |entry: &Entry| json!({"step": entry.step, "result": entry.result, "text": entry.text, "would": entry.would});
        let mut value = render::value(run);
        value["dry_run_steps"] = self.0.iter().map(entry).collect();
        value
    }
}

impl Entry {
    fn new(step: String, result: &str, text: String) -> Self {
        Self { step, result: result.to_owned(), text, input: Vec::new(), would: Value::Null }
    }

    /// `None` for an end that says nothing new, such as that of a container.
    fn of_end(step: String, event: &HistoryEvent, was_attempted: bool) -> Option<Self> {
        let status = step_status(event.step_status());
        let why = event.failure.as_ref().map(|cause| format!(": {}", failure(Some(cause)))).unwrap_or_default();
        let entry = match (event.step_status(), SkipCause::from_name(&event.outcome), &event.failure) {
            (StepStatus::Skipped, Some(SkipCause::DryRun), _) => {
                let output = event.payload.as_ref()?;
                let Would { action, input } = would(output);
                Self { input, would: serde_json::from_slice(&output.data).unwrap_or_default(), ..Self::new(step, "would", action) }
            }
            (StepStatus::Skipped, Some(SkipCause::DryRunStop), None) => Self::new(step, "not_reached", "not reached".to_owned()),
            (StepStatus::Skipped, Some(SkipCause::DryRunStop), Some(cause)) => {
                let lacks = why_stopped_at(&event.step, &cause.message)?;
                Self::new(step, "stopped", format!("the dry run stops here: {lacks}"))
            }
            (StepStatus::Skipped, ..) => Self::new(step, "skipped", format!("skipped because of {}", event.outcome)),
            _ if was_attempted => Self::new(step, "executed", format!("executed, {status}{why}")),
            (StepStatus::Failed, _, Some(cause)) if failed_step(&cause.message).is_none() => {
                Self::new(step, "failed", format!("failed{why}"))
            }
            _ => return None,
        };
        Some(entry)
    }
}

fn whole(value: &v1::Payload) -> String {
    serde_json::from_slice::<Value>(&value.data).map_or_else(|_| payload(value, usize::MAX), |value| value.to_string())
}

async fn history(client: &Client, namespace: &str, run_id: &str, run_uid: &str) -> Result<Vec<HistoryEvent>, quorus_sdk::Error> {
    let (namespace, run_id, run_uid) = (namespace.to_owned(), run_id.to_owned(), run_uid.to_owned());
    let mut request = v1::GetRunHistoryRequest { namespace, run_id, run_uid, page_size: 1_000, ..Default::default() };
    let mut events = Vec::new();
    loop {
        let page = client.run_history(request.clone()).await?;
        events.extend(page.events);
        if page.next_page_token.is_empty() {
            return Ok(events);
        }
        request.page_token = page.next_page_token;
    }
}

/// Starts a run, or a dry run.
pub(crate) async fn start(client: &Client, request: v1::StartRunRequest, dry_run: bool) -> Result<v1::StartRunResponse, quorus_sdk::Error> {
    if !dry_run {
        return client.start_run(request).await;
    }
    let v1::StartDryRunResponse { run, existing, warnings } = client.start_dry_run(request).await?;
    Ok(v1::StartRunResponse { run, existing, warnings })
}

/// Prints the end of a dry run. Returns an error unless it succeeded.
pub(crate) fn conclude(globals: &Globals, run: &v1::Run, report: &Report, show: Show) -> Result<(), Failure> {
    // A program that has read the events expects nothing else.
    if globals.output == Format::Table || show == Show::Nothing {
        term::print_as(globals, || report.value(run), || report.text())?;
    }
    watch::conclude(globals, run, Show::Events)
}
