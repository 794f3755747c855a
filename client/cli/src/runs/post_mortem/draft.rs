//! The text of a report. Every text that people or workers have chosen passes `markdown.rs`.

use quorus_engine::{KindName, PolicyVerdict};
use quorus_views::states::run_status;
use std::collections::{BTreeMap, BTreeSet};

use quorus_sdk::v1::{self, CompensationState, EventType, RunStatus, StepStatus};
use similar::TextDiff;

use super::{
    markdown::{block, code},
    material::{Event, Material, is_failed_attempt},
};
use crate::output::text::{between, cut, named, span, usage, utc_time as time};

/// Maximum number of entries of the timeline, and of each other list that grows with the items of a run.
const ENTRIES_MAX: usize = 200;
/// Longest entry of these lists, in characters.
const ENTRY_CHARS_MAX: usize = 1_000;
/// Maximum number of lines that show how the definition has changed.
const DIFF_LINES_MAX: usize = 100;

const NOT_READ: &str = "Not known: the last section says why.\n";

pub(super) fn draft(material: &Material) -> String {
    let run = &material.run;
    let events = |wanted: fn(&v1::HistoryEvent) -> bool, chars_max: usize| -> Vec<String> {
        material.events.iter().filter(|event| wanted(&event.event)).map(|event| entry(run, event, chars_max)).collect()
    };
    let missing = material.missing.iter().map(|(what, why)| format!("{what}: {}", code(why)));
    let sections = [
        ("Summary", for_people("What happened, in two sentences.")),
        ("Impact", for_people("Who was affected, how badly, and for how long.")),
        ("State of the run", list(shortened(state(material)))),
        ("Failures", list(shortened(failures(material)))),
        ("Approvals", list(events(|event| event.r#type() == EventType::ApprovalRecorded, usize::MAX))),
        ("Repairs and other interventions", list(events(is_intervention, usize::MAX))),
        ("Overrides", list(events(is_override, usize::MAX))),
        ("Effects that remain", list(shortened(remaining(run)))),
        ("Last log lines", logs(material)),
        ("Timeline", list(shortened(events(|_| true, ENTRY_CHARS_MAX)))),
        ("Last change of the definition", last_change(material)),
        ("Changes since the day before the run", changes(material)),
        ("Causes", for_people("Why it happened, and why nothing prevented it.")),
        ("What went well, and what did not", for_people("Detection, response and recovery.")),
        ("Actions", for_people("What will be changed, by whom, and until when.")),
        ("Not in this report", list(missing.collect())),
    ];
    let mut text = format!("# Post-mortem of run {}\n\n{}", code(&run.run_id), list(facts(run)));
    text.extend(sections.map(|(heading, body)| format!("\n## {heading}\n\n{body}")));
    text
}

/// A section that people fill in. Readers of Markdown don't show the hint.
fn for_people(hint: &str) -> String {
    format!("<!-- {hint} -->\n")
}

fn list(entries: Vec<String>) -> String {
    if entries.is_empty() { "None.\n".to_owned() } else { entries.iter().map(|entry| format!("- {entry}\n")).collect() }
}

/// The text of an empty section. It must not say that there is nothing if something could not be read.
fn none_unless_missing(material: &Material, what: &str) -> String {
    if material.missing.iter().any(|(missing, _)| missing.starts_with(what)) { NOT_READ.to_owned() } else { list(Vec::new()) }
}

/// Leaves out the middle of a long list. Most of what is kept is from its end.
fn shortened(mut entries: Vec<String>) -> Vec<String> {
    let (first, left_out) = (ENTRIES_MAX / 4, entries.len().saturating_sub(ENTRIES_MAX));
    if left_out > 0 {
        entries.drain(first..first + left_out);
        entries.insert(first, format!("Entries that are left out here: {left_out}. `quorus runs history` has all events."));
    }
    entries
}

fn facts(run: &v1::Run) -> Vec<String> {
    let duration = between(run.started_at.as_ref(), run.ended_at.as_ref()).map(span).unwrap_or_default();
    let labels: Vec<_> = run.labels.iter().map(|(name, value)| code(&format!("{name}={value}"))).collect();
    let trace = run.traceparent.split('-').nth(1).unwrap_or(&run.run_uid);
    let facts = [
        Some(format!("Workflow: {}, version {}, in namespace {}", code(&run.workflow), run.workflow_version, code(&run.namespace))),
        Some(format!("Status: {}{}", run_status(run.status()), if run.dry_run { " (dry run)" } else { "" })),
        Some(format!("Started: {} by {}", time(run.started_at.as_ref()), who(run.started_by.as_ref()))),
        run.ended_at.as_ref().map(|ended| format!("Ended: {}, after {duration}", time(Some(ended)))),
        run.parent.as_ref().map(|parent| format!("Parent: run {}, step {}", code(&parent.run_id), code(&parent.step))),
        (!labels.is_empty()).then(|| format!("Labels: {}", labels.join(", "))),
        (!run.usage.is_empty()).then(|| format!("Used: {}", code(&usage(&run.usage)))),
        Some(format!("Trace id: {}", code(trace))),
    ];
    facts.into_iter().flatten().collect()
}

fn who(principal: Option<&v1::Principal>) -> String {
    let Some(principal) = principal.filter(|principal| !principal.subject.is_empty()) else { return "somebody".to_owned() };
    format!("{}{}", code(&principal.subject), if principal.verified { "" } else { " (unverified)" })
}

/// What `quorus runs why` says.
fn state(material: &Material) -> Vec<String> {
    let why = &material.why;
    let waits = |waiting: &v1::WaitingReason| {
        format!("Step {} waits for {}", code(&named(&waiting.step, &waiting.item_name)), code(&cut(&waiting.reason, ENTRY_CHARS_MAX)))
    };
    let mut entries = vec![format!("Its status is {}.", run_status(material.run.status()))];
    entries.extend(why.run_reasons.iter().map(|reason| code(&cut(reason, ENTRY_CHARS_MAX))));
    entries.extend(why.waiting.iter().map(waits));
    entries.extend((why.waiting_left_out > 0).then(|| format!("Further steps that wait: {}", why.waiting_left_out)));
    entries
}

/// Failed attempts, failed tries of containers, and steps that have failed in another way than their last attempt.
fn failures(material: &Material) -> Vec<String> {
    let mut last_failures = BTreeMap::new();
    let mut entries = Vec::new();
    for of in &material.events {
        let event = &of.event;
        let has_failed = event.r#type() == EventType::StepEnded && event.step_status() == StepStatus::Failed;
        if has_failed || is_failed_attempt(event) || event.r#type() == EventType::ScopeRetried {
            let before = last_failures.insert((&of.run, &event.step), (has_failed, &event.failure));
            if !has_failed || before != Some((false, &event.failure)) {
                entries.push(entry(&material.run, of, ENTRY_CHARS_MAX));
            }
        }
    }
    entries
}

/// True for all that people have done to a run, apart from starting it, signals and approvals.
fn is_intervention(event: &v1::HistoryEvent) -> bool {
    event.principal.is_some() && !matches!(event.r#type(), EventType::RunStarted | EventType::SignalReceived | EventType::ApprovalRecorded)
}

/// True if a person has passed an approval without it, or if an override or an exception has let something pass a policy.
fn is_override(event: &v1::HistoryEvent) -> bool {
    let verdict = event.violation.as_ref().and_then(|violation| PolicyVerdict::from_name(&violation.verdict));
    event.r#override || matches!(verdict, Some(PolicyVerdict::Overridden | PolicyVerdict::Excepted))
}

/// An event with its time and place. Events of children name their run.
fn entry(run: &v1::Run, of: &Event, chars_max: usize) -> String {
    let event = &of.event;
    let mut text = quorus_text::event(event);
    // The usual text of a terminated run and of a lost attempt has no person and no reason.
    if matches!(event.r#type(), EventType::RunEnded | EventType::AttemptEnded) {
        text.extend(event.principal.as_ref().map(|principal| format!(" by {}", principal.subject)));
        text.extend((!event.reason.is_empty()).then(|| format!(" ({})", event.reason)));
    }
    let child = if of.run.uid == run.run_uid { String::new() } else { format!(", child run {}", code(&of.run.id)) };
    let step = if event.step.is_empty() { String::new() } else { format!(", step {}", code(&named(&event.step, &event.item_name))) };
    format!("{}{child}{step}: {}", time(event.time.as_ref()), code(&cut(&text, chars_max)))
}

/// What the steps of a run that has failed or was stopped have left behind.
fn remaining(run: &v1::Run) -> Vec<String> {
    let has_stopped = run.ended_at.is_some() || run.status() == RunStatus::NeedsAttention;
    if !has_stopped || run.status() == RunStatus::Succeeded {
        return vec![format!("All so far, because the status of the run is {}.", run_status(run.status()))];
    }
    let steps: BTreeMap<&str, &v1::StepState> = run.steps.iter().map(|state| (state.step.as_str(), state)).collect();
    let undone: BTreeSet<&str> = run.undone.iter().map(String::as_str).collect();
    let entry =
        |id: &str, what: &str| format!("Step {} {what}", code(&named(id, steps.get(id).map_or("", |state| state.item_name.as_str()))));
    let not_undone = run.undone.iter().map(|id| match steps.get(id.as_str()) {
        Some(state) if state.status() != StepStatus::Succeeded => entry(id, "may have had an effect, and was not undone"),
        _ => entry(id, "was executed, and was not undone"),
    });
    // The compensation of a container stands for the steps in it.
    let is_covered = |state: &v1::StepState| {
        let mut around = std::iter::successors(steps.get(state.step.as_str()), |state| steps.get(state.parent.as_str()));
        around.any(|state| state.compensation() != CompensationState::Unspecified || undone.contains(state.step.as_str()))
    };
    let has_acted = |state: &v1::StepState| {
        state.status() == StepStatus::Succeeded
            && state.role.is_empty()
            && matches!(KindName::from_name(&state.kind), Some(KindName::Task | KindName::Http | KindName::Emit | KindName::Workflow))
    };
    let others = run.steps.iter().filter(|state| has_acted(state) && !is_covered(state));
    not_undone.chain(others.map(|state| entry(&state.step, "was executed, and has no compensation"))).collect()
}

fn logs(material: &Material) -> String {
    let mut parts = Vec::new();
    for log in &material.logs {
        let child = if log.run.uid == material.run.run_uid { String::new() } else { format!(" of child run {}", code(&log.run.id)) };
        let attempt = format!("Step {}{child}, attempt {}", code(&log.step), log.attempt);
        parts.push(match log.lines.is_empty() {
            true => format!("{attempt}: the nodes have no lines.\n"),
            false => format!("{attempt}:\n\n{}", block("text", &log.lines.join("\n"))),
        });
    }
    if parts.is_empty() { none_unless_missing(material, "Log lines") } else { parts.join("\n") }
}

fn last_change(material: &Material) -> String {
    let Some(version) = &material.version else { return NOT_READ.to_owned() };
    let (at, by) = (time(version.applied_at.as_ref()), who(version.applied_by.as_ref()));
    let mut text = format!("Version {} was applied at {at} by {by}{}\n", version.version, because(&version.reason));
    let yaml =
        |version: &v1::WorkflowVersion| version.workflow.as_ref().filter(|_| version.left_out_bytes == 0).map(quorus_language::to_yaml);
    if let Some((old, new)) = material.version_before.as_ref().and_then(yaml).zip(yaml(version)) {
        let diff = TextDiff::from_lines(old.as_str(), new.as_str()).unified_diff().context_radius(3).to_string();
        let lines: Vec<String> = diff.lines().map(|line| cut(line, ENTRY_CHARS_MAX)).collect();
        text.push_str(&format!("\n{}", block("diff", &lines[..lines.len().min(DIFF_LINES_MAX)].join("\n"))));
        if lines.len() > DIFF_LINES_MAX {
            let left_out = lines.len() - DIFF_LINES_MAX;
            text.push_str(&format!("\nLines that are left out: {left_out}. `quorus workflows get --version` shows each version.\n"));
        }
    }
    text
}

fn because(reason: &str) -> String {
    if reason.is_empty() { String::new() } else { format!(": {}", code(reason)) }
}

fn changes(material: &Material) -> String {
    let of_run = |run: &v1::Run| {
        let (by, status) = (who(run.started_by.as_ref()), run_status(run.status()));
        (run.started_at, format!("{by} started run {} of {}, whose status is {status}", code(&run.run_id), code(&run.workflow)))
    };
    let of_entry = |entry: &v1::AuditEntry| {
        let by = who(Some(&v1::Principal { subject: entry.subject.clone(), verified: !entry.claimed, ..Default::default() }));
        let object: Vec<_> = entry.object.iter().map(|(name, text)| format!(" {name}={text}")).collect();
        let method = entry.method.rsplit('/').next().unwrap_or_default();
        (entry.time, format!("{by} called {}{}", code(&format!("{method}{}", object.concat())), because(&entry.reason)))
    };
    let mut changes: Vec<_> = material.change_runs.iter().map(of_run).chain(material.changes.iter().map(of_entry)).collect();
    changes.sort_by_key(|(at, _)| at.map(|at| (at.seconds, at.nanos)));
    if changes.is_empty() {
        return none_unless_missing(material, "Changes");
    }
    list(changes.into_iter().map(|(at, what)| format!("{}: {what}", time(at.as_ref()))).collect())
}
