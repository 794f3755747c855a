//! The current state of a watched run, and its events as lines of text. It does no IO: the caller
//! passes everything that the watch receives.

use std::{collections::BTreeMap, time::Duration};

use prost_types::Timestamp;
use quorus_sdk::v1::{EventType, HistoryEvent, Run, StepStatus, WatchRunResponse};
use quorus_views::states;

use crate::output::{
    escape,
    text::{self, between, clock, named, painted, run_status, run_style, span, step_status, step_style},
};

/// The state of a step that has not ended.
#[derive(Clone, Debug, Default, PartialEq)]
struct Step {
    status: StepStatus,
    attempt: u32,
    worker: String,
    item_name: String,
    since: Option<Timestamp>,
    due: Option<Timestamp>,
}

/// The current state of a watched run.
#[derive(Debug, Default)]
pub(crate) struct View {
    active: BTreeMap<String, Step>,
    run: Option<Run>,
    started: Option<Timestamp>,
}

impl View {
    /// Updates the state with a message of the watch.
    pub(crate) fn apply(&mut self, item: &WatchRunResponse) {
        for event in &item.events {
            self.event(event);
        }
        if let Some(run) = &item.run {
            self.started = run.started_at.or(self.started);
            self.run = Some(run.clone());
        }
    }

    fn event(&mut self, event: &HistoryEvent) {
        match event.r#type() {
            EventType::RunStarted => self.started = event.time,
            EventType::StepQueued => self.enter(event, StepStatus::Queued),
            EventType::StepLeased => self.enter(event, StepStatus::Leased),
            EventType::StepWaiting => self.enter(event, StepStatus::Waiting),
            EventType::StepAwaiting => self.enter(event, StepStatus::Awaiting),
            // The function goes on beside this child run.
            EventType::ChildRequested if event.journal.is_some() => {}
            EventType::StepClosing => self.enter(event, StepStatus::Awaiting),
            EventType::ScopeStarted | EventType::ScopeReopened | EventType::ChildRequested => self.enter(event, StepStatus::Running),
            EventType::ScopeRetried => self.enter(event, StepStatus::BackingOff),
            EventType::AttemptEnded if event.journal.is_some() => self.enter(event, event.step_status()),
            EventType::AttemptEnded if event.due_at.is_some() => self.enter(event, StepStatus::BackingOff),
            EventType::StepEnded => drop(self.active.remove(&event.step)),
            EventType::RunEnded => self.active.clear(),
            _ => {}
        }
    }

    fn enter(&mut self, event: &HistoryEvent, status: StepStatus) {
        let step = self.active.entry(event.step.clone()).or_default();
        step.status = status;
        step.attempt = event.attempt.max(step.attempt);
        step.since = event.time;
        step.due = event.due_at.filter(|_| status != StepStatus::Leased);
        step.worker.clone_from(&event.worker);
        step.item_name.clone_from(&event.item_name);
    }

    /// Number of ended steps, and of all steps.
    pub(crate) fn counts(&self) -> (u64, u64) {
        self.run.as_ref().map_or((0, 0), |run| (run.steps_ended.into(), run.steps_total.into()))
    }

    /// The status of the run, with its colour.
    pub(crate) fn status(&self) -> String {
        self.run.as_ref().map(|run| painted(run_style(run.status()), &states::of_run(run, false))).unwrap_or_default()
    }

    /// Time since the start of the run.
    pub(crate) fn elapsed(&self, now: &Timestamp) -> Duration {
        between(self.started.as_ref(), Some(now)).unwrap_or_default()
    }

    /// A line for each active step. Steps that are being executed come first. The items of a
    /// container are only counted, because there may be thousands.
    pub(crate) fn lines(&self, now: &Timestamp) -> Vec<String> {
        let mut items: BTreeMap<&str, usize> = BTreeMap::new();
        for container in self.active.keys().filter_map(|name| item_of(name)) {
            *items.entry(container).or_default() += 1;
        }
        let mut steps: Vec<_> = self.active.iter().filter(|(name, _)| item_of(name).is_none()).collect();
        steps.sort_by_key(|(_, step)| step.status != StepStatus::Leased);
        let width = steps.iter().map(|(name, step)| named(name, &step.item_name).chars().count()).max().unwrap_or_default();
        let line = |(name, step): (&String, &Step)| {
            let items = items.get(name.as_str()).map(|count| format!("  {count} items under way")).unwrap_or_default();
            format!("{}{items}", step.line(&named(name, &step.item_name), width, now))
        };
        steps.into_iter().map(line).collect()
    }
}

impl Step {
    fn line(&self, name: &str, width: usize, now: &Timestamp) -> String {
        let status = painted(step_style(self.status), &format!("{:<11}", states::step_status(self.status, "")));
        let attempt = if self.attempt == 0 { String::new() } else { format!("attempt {}  ", self.attempt) };
        let mut text = format!("{name:width$}  {status}  {attempt}");
        if let Some(since) = between(self.since.as_ref(), Some(now)) {
            text.push_str(&span(since));
        }
        if let Some(left) = between(Some(now), self.due.as_ref()) {
            text.push_str(&format!(", {} left", span(left)));
        }
        if !self.worker.is_empty() {
            text.push_str(&format!("  {}", self.worker));
        }
        text
    }
}

/// The container to which an item belongs, for example `a` for `a[3]`. `None` if the name is not
/// that of an item.
fn item_of(name: &str) -> Option<&str> {
    let (container, position) = name.strip_suffix(']')?.rsplit_once('[')?;
    position.bytes().all(|byte| byte.is_ascii_digit()).then_some(container)
}

/// An event as a line: the time, the step (or `run`), and what happened.
pub(crate) fn line(event: &HistoryEvent) -> String {
    let subject = if event.step.is_empty() { "run".to_owned() } else { named(&event.step, &event.item_name) };
    line_about(&subject, event)
}

/// Like [`line()`], with another name for the step.
pub(crate) fn line_about(subject: &str, event: &HistoryEvent) -> String {
    let line = format!("{}  {:<20}  {}", clock(event.time.as_ref()), escape::first_line(subject), event_text(event));
    escape::continued(&line, &format!("{}{:24}| ", clock(None), ""))
}

/// The text of an event. If the event ends a step or a run, the status in it has its colour.
fn event_text(event: &HistoryEvent) -> String {
    let due = event.due_at.as_ref();
    let text = quorus_text::event(event).replacen(&text::utc_time(due), &text::time(due), 1);
    let (style, status) = match event.r#type() {
        EventType::StepEnded => (step_style(event.step_status()), step_status(event.step_status())),
        EventType::RunEnded => (run_style(event.run_status()), run_status(event.run_status())),
        _ => return text,
    };
    match text.strip_prefix(&status) {
        Some(rest) => format!("{}{rest}", painted(style, &status)),
        None => text,
    }
}

#[cfg(test)]
mod tests {
    use quorus_sdk::v1::{Failure, RunStatus};

    use super::*;

    fn at(seconds: i64) -> Option<Timestamp> {
        Some(Timestamp { seconds: 1_764_014_400 + seconds, nanos: 0 })
    }

    fn event(kind: EventType, seconds: i64) -> HistoryEvent {
        HistoryEvent { r#type: kind as i32, time: at(seconds), step: "a".to_owned(), attempt: 1, ..Default::default() }
    }

    fn plain(text: &str) -> String {
        anstream::adapter::strip_str(text).to_string()
    }

    #[test]
    fn a_failed_attempt_says_why_and_when_the_next_one_is_due() {
        let failure = Failure { r#type: "ExitCode".to_owned(), message: "exit code 1".to_owned(), ..Default::default() };
        let event =
            HistoryEvent { outcome: "failed".to_owned(), failure: Some(failure), due_at: at(5), ..event(EventType::AttemptEnded, 1) };
        let expected = "20:00:01.000Z  a                     attempt 1 failed: ExitCode: exit code 1, next at 2025-11-24 20:00:05Z";
        assert_eq!(plain(&line(&event)), expected);
    }

    #[test]
    fn ends_say_how() {
        let skipped =
            HistoryEvent { step_status: StepStatus::Skipped as i32, outcome: "upstream".to_owned(), ..event(EventType::StepEnded, 1) };
        assert_eq!(plain(&event_text(&skipped)), "skipped: upstream");
        let ended = HistoryEvent { run_status: RunStatus::Succeeded as i32, ..event(EventType::RunEnded, 1) };
        assert_eq!(plain(&event_text(&ended)), "succeeded");
    }

    #[test]
    fn items_are_counted_under_their_container() {
        let mut view = View::default();
        let of = |step: &str| HistoryEvent { step: step.to_owned(), attempt: 0, ..event(EventType::ScopeStarted, 1) };
        view.apply(&WatchRunResponse { events: vec![of("a"), of("a[0]"), of("a[1]")], ..WatchRunResponse::default() });
        let lines: Vec<_> = view.lines(&at(5).unwrap()).iter().map(|line| plain(line)).collect();
        assert_eq!(lines, ["a  running      4.0s  2 items under way"]);
    }

    #[test]
    fn the_view_shows_what_is_under_way() {
        let mut view = View::default();
        let leased = HistoryEvent { worker: "w1".to_owned(), ..event(EventType::StepLeased, 2) };
        let waiting = HistoryEvent { step: "b".to_owned(), attempt: 0, due_at: at(60), ..event(EventType::StepWaiting, 2) };
        let queued = event(EventType::StepQueued, 1);
        view.apply(&WatchRunResponse { events: vec![queued, waiting, leased], ..WatchRunResponse::default() });
        let lines: Vec<_> = view.lines(&at(5).unwrap()).iter().map(|line| plain(line)).collect();
        assert_eq!(lines, ["a  running      attempt 1  3.0s  w1", "b  waiting      3.0s, 55.0s left"]);
        view.apply(&WatchRunResponse { events: vec![event(EventType::StepEnded, 6)], ..WatchRunResponse::default() });
        assert_eq!(view.lines(&at(7).unwrap()).len(), 1);
    }

    #[test]
    fn a_reason_with_several_lines_is_not_taken_for_several_events() {
        let reason = "fine\n20:00:02.000  run  succeeded\u{202e}".to_owned();
        let shown = line(&HistoryEvent { reason, ..event(EventType::RunAnnotated, 1) });
        assert_eq!(shown.lines().nth(1).map(str::trim_start), Some("| 20:00:02.000  run  succeeded\\u202e"));
    }
}
