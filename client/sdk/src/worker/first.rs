//! Child runs side by side, and the first of several waits.

use std::time::SystemTime;

use quorus_proto::v1::{Failure, JournalEntry, JournalKind, JournalWait, JournalWaits, TaskSuspended, journal_wait::Time};
use serde::Serialize;

use super::{
    Received, TaskContext, TaskError,
    journal::{json, parse},
};

/// A child run that a function has started. It is cancelled if it is still open when the function ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StartedChild {
    /// The position of its entry in the journal, from 1.
    begin: u32,
}

/// What has ended [`TaskContext::first`].
#[derive(Clone, Debug, PartialEq)]
pub enum First {
    /// This child run has ended, with its output or its failure.
    Child(StartedChild, Result<serde_json::Value, Failure>),
    /// A signal has come.
    Signal(Received),
    /// The time has come.
    Time,
}

impl TaskContext {
    /// Starts a child run, and does not wait for it. The workflow must be among the task's `children`.
    pub async fn start_child(&self, workflow: &str, input: &impl Serialize) -> Result<StartedChild, TaskError> {
        let input = json(workflow, input).and_then(|input| self.like_output(input));
        let before = self.next_recorded().map_or_else(|| self.journal_length(), |index| u32::try_from(index).unwrap_or(u32::MAX));
        let execute = async |entry: JournalEntry| {
            self.append(JournalEntry { child: workflow.to_owned(), value: Some(input?), ..entry.clone() }).await?;
            Ok(entry)
        };
        self.call(JournalKind::Begin, workflow, execute).await?;
        Ok(StartedChild { begin: before + 1 })
    }

    /// Waits for the first of these child runs, signals and a time. The others stay as they are. Compute the time in a step.
    pub async fn first(&self, children: &[StartedChild], signals: &[&str], until: Option<SystemTime>) -> Result<First, TaskError> {
        let before_own = &self.task.journal[..self.next_recorded().unwrap_or(self.task.journal.len())];
        if let Some(end) = before_own.iter().find(|entry| children.contains(&StartedChild { begin: entry.begin })) {
            self.reported.calls.lock().done += 1;
            let result = end.failure.clone().map_or_else(|| parse(end).map(Ok), |failure| Ok(Err(failure)))?;
            return Ok(First::Child(StartedChild { begin: end.begin }, result));
        }
        let signals: Vec<_> = signals.iter().map(|name| (*name).to_owned()).collect();
        let own = (until.is_some() || !signals.is_empty()).then(|| JournalWait {
            entry: None,
            time: until.map(|time| Time::Until(time.into())),
            signals,
        });
        let waits = JournalWaits { waits: own.into_iter().collect(), children: children.iter().map(|child| child.begin).collect() };
        let entry = self.suspend("first", Ok(TaskSuspended { waits: Some(waits), ..TaskSuspended::default() })).await?;
        Ok(Received::of(entry)?.map_or(First::Time, First::Signal))
    }
}
