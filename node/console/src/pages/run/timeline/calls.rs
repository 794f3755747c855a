//! The calls of a durable function, as lines below that of its step.
//!
//! Calls with the same name share a line, unless they overlap.

use quorus_engine::OutcomeKind;
use quorus_proto::v1::{EventType, HistoryEvent, JournalKind, RunStatus};
use quorus_text as text;

use super::tries::{Bar, Kind, WORDS_MAX};

/// The largest number of lines for one function.
const LANES_MAX: usize = 30;

/// A line with calls that follow each other.
#[derive(Debug)]
pub(super) struct Lane {
    pub(super) name: String,
    /// Never empty.
    pub(super) bars: Vec<Bar>,
    /// The child run of the last bar, if that has begun beside other calls.
    child: String,
}

#[derive(Debug, Default)]
pub(super) struct Calls {
    pub(super) lanes: Vec<Lane>,
    /// The number of calls that have no line.
    pub(super) left_out: usize,
}

impl Calls {
    /// Adds what an event of the function's step says about its calls.
    pub(super) fn add(&mut self, event: &HistoryEvent, at_ms: i64) {
        let words = || text::brief(&text::event(event), WORDS_MAX);
        match (event.r#type(), event.journal.as_ref()) {
            (EventType::ChildRequested, Some(entry)) => {
                self.place(&entry.name, Bar { from_ms: at_ms, to_ms: None, kind: Kind::Running, words: words() }, &event.child_run_id);
            }
            (EventType::ChildEnded, _) if !event.child_run_id.is_empty() => {
                let kind = match event.run_status() {
                    RunStatus::Succeeded => Kind::Succeeded,
                    RunStatus::Cancelled | RunStatus::Terminated => Kind::Stopped,
                    _ => Kind::Failed,
                };
                let lane = self.lanes.iter_mut().find(|lane| lane.child == event.child_run_id);
                if let Some(bar) = lane.and_then(|lane| lane.bars.last_mut()) {
                    *bar = Bar { from_ms: bar.from_ms, to_ms: Some(at_ms), kind, words: words() };
                }
            }
            // A child run with a `begin` has its bar already.
            (EventType::StepJournaled, Some(entry)) if entry.begin == 0 || entry.child_run_id.is_empty() => {
                let kind = match entry.kind() {
                    JournalKind::Step | JournalKind::Wait if event.failure.is_some() => Kind::Failed,
                    JournalKind::Wait if entry.child_run_id.is_empty() => Kind::Waiting,
                    JournalKind::Step | JournalKind::Wait => Kind::Succeeded,
                    _ => return,
                };
                // The times of an entry may be from the clock of a worker, so only their difference is used.
                let took = text::between(entry.started_at.as_ref(), entry.ended_at.as_ref()).unwrap_or_default();
                let from_ms = at_ms.saturating_sub(i64::try_from(took.as_millis()).unwrap_or(0));
                self.place(&entry.name, Bar { from_ms, to_ms: Some(at_ms), kind, words: words() }, "");
            }
            (EventType::AttemptEnded, _) if event.outcome == OutcomeKind::Continued => {
                self.place("next round", Bar { from_ms: at_ms, to_ms: Some(at_ms), kind: Kind::Succeeded, words: words() }, "");
            }
            (EventType::StepEnded, _) => self.close(at_ms),
            _ => {}
        }
    }

    /// Ends the bars of child runs whose ends the history does not have.
    pub(super) fn close(&mut self, at_ms: i64) {
        for bar in self.lanes.iter_mut().filter_map(|lane| lane.bars.last_mut()).filter(|bar| bar.to_ms.is_none()) {
            (bar.to_ms, bar.kind) = (Some(at_ms), Kind::Stopped);
        }
    }

    fn place(&mut self, name: &str, bar: Bar, child: &str) {
        let is_free = |lane: &Lane| lane.name == name && lane.bars.last().and_then(|last| last.to_ms).is_some_and(|end| end <= bar.from_ms);
        match self.lanes.iter().position(is_free) {
            Some(free) => {
                self.lanes[free].bars.push(bar);
                child.clone_into(&mut self.lanes[free].child);
            }
            None if self.lanes.len() < LANES_MAX => {
                self.lanes.push(Lane { name: name.to_owned(), bars: vec![bar], child: child.to_owned() })
            }
            None => self.left_out += 1,
        }
    }
}
