//! The journal of a durable function: what its calls have returned, and what it waits for (ADR 0119).
//!
//! Each entry is an event that names the event of the entry before it. So the state of a step has only the end of that
//! chain, and does not grow with the journal.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::{Failure, Millis, Payload, Timestamp};

/// Maximum number of entries of a journal.
pub const JOURNAL_ENTRIES_MAX: u32 = 25_000;
/// Maximum size of a journal. The entry that ends a wait is added even if it exceeds this.
pub const JOURNAL_BYTES_MAX: u64 = 16 * 1024 * 1024;
/// Maximum number of names under which a function publishes values.
pub const PUBLISHED_NAMES_MAX: usize = 100;

/// What an entry records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum JournalKind {
    /// A step of the function has returned or failed.
    #[default]
    Step,
    /// A wait for a time, a signal or a child run has ended.
    Wait,
    /// The function has published a value.
    Publish,
}

/// The end of one call of a function.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct JournalEntry {
    /// What was called.
    pub kind: JournalKind,
    /// Name of the call.
    pub name: String,
    /// Number of the call. Only workers read it.
    pub call: u32,
    /// How many entries the function had got when it made the call. Only workers read it.
    pub after: u32,
    /// Tells calls with the same name apart. Only workers read it.
    pub fingerprint: Bytes,
    /// The result, the payload of the signal, the output of the child run, or the published value.
    pub value: Option<Payload>,
    /// Why the step or the child run has failed.
    pub failure: Option<Failure>,
    /// When the call was made.
    pub started_at: Option<Timestamp>,
    /// When the call ended.
    pub ended_at: Option<Timestamp>,
    /// Name of the function that undoes the call. May be empty.
    pub undo: String,
    /// The signal that ended a wait. Empty if none did.
    pub signal: String,
    /// Who sent that signal.
    pub sender: String,
    /// The child run that a wait was for.
    pub child_run_id: String,
}

impl JournalEntry {
    /// What the entry counts for against [`JOURNAL_BYTES_MAX`].
    pub fn bytes(&self) -> u64 {
        const OTHER_FIELDS_BYTES: usize = 100;
        let failure = self.failure.iter().flat_map(|failure| [&failure.kind, &failure.message]);
        let texts = [&self.name, &self.undo, &self.signal, &self.sender, &self.child_run_id].into_iter().chain(failure).map(String::len);
        let payloads = self.value.iter().chain(self.failure.iter().filter_map(|failure| failure.details.as_ref()));
        (OTHER_FIELDS_BYTES + texts.chain(payloads.map(|payload| payload.data.len() + payload.encoding.len())).sum::<usize>()) as u64
    }
}

/// When a wait ends at the latest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WaitTime {
    /// This long after the suspension.
    For(Millis),
    /// At this time.
    Until(Timestamp),
}

/// What a suspended function waits for: a time, signals, the first of both, or a child run.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Suspension {
    /// The length of the journal, as the worker knows it.
    pub journal_length: u32,
    /// The entry that will end the wait, without the answer.
    pub entry: JournalEntry,
    /// When the wait ends at the latest.
    pub time: Option<WaitTime>,
    /// Names of the signals that end the wait.
    pub signals: Vec<String>,
    /// Workflow of the child run. Empty if there is none.
    pub child: String,
    /// Input of the child run.
    pub child_input: Option<Payload>,
}

/// What the entry of a step knows of its journal.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct JournalState {
    /// Number of entries.
    pub length: u32,
    /// Size of the entries.
    pub bytes: u64,
    /// Number of the waits that have ended. Each has led to an attempt that is no retry.
    pub waits: u32,
    /// Sequence of the event with the last entry; 0 if there is none.
    pub last: u64,
    /// Number of the attempt that the last entry belongs to.
    pub attempt: u32,
    /// For each name, the sequence of the event with the newest published value.
    pub published: BTreeMap<String, u64>,
    /// Set while the function is suspended.
    pub wait: Option<Suspension>,
}

impl crate::StepState {
    /// What the step waits for, if it is a suspended function.
    pub fn suspension(&self) -> Option<&Suspension> {
        self.journal.as_ref()?.wait.as_ref()
    }

    /// The input of the step's child run.
    pub fn child_input(&self) -> Option<&Payload> {
        match &self.journal {
            Some(_) => self.suspension()?.child_input.as_ref(),
            None => self.input.as_ref(),
        }
    }
}
