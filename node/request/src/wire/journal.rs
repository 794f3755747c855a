//! Converts the entries of journals, and the waits of suspended functions.

use quorus_engine::{JournalEntry, JournalKind, JournalState, Millis, Suspension, WaitTime};
use quorus_proto::v1::{self, task_suspended::Time};

use super::{SameName, from_proto, to_proto};

/// Converts an entry that a worker has sent. It has none of the fields that only nodes set.
pub fn from_worker(entry: v1::JournalEntry) -> JournalEntry {
    JournalEntry {
        kind: JournalKind::from_proto(entry.kind()).unwrap_or_default(),
        name: entry.name,
        call: entry.call,
        after: entry.after,
        fingerprint: entry.fingerprint,
        value: entry.value.map(from_proto::payload),
        failure: entry.failure.map(from_proto::failure),
        started_at: entry.started_at.as_ref().map(from_proto::time),
        ended_at: entry.ended_at.as_ref().map(from_proto::time),
        undo: entry.undo,
        ..JournalEntry::default()
    }
}

pub(super) fn suspension(wait: v1::TaskSuspended) -> Suspension {
    Suspension {
        journal_length: wait.journal_length,
        entry: JournalEntry { value: None, failure: None, ended_at: None, ..from_worker(wait.entry.unwrap_or_default()) },
        time: wait.time.map(|time| match time {
            Time::ForMs(duration) => WaitTime::For(Millis(duration)),
            Time::Until(time) => WaitTime::Until(from_proto::time(&time)),
        }),
        signals: wait.signals,
        child: wait.child,
        child_input: wait.child_input.map(from_proto::payload),
    }
}

/// Converts a whole entry, for a task.
pub fn for_worker(entry: &JournalEntry) -> v1::JournalEntry {
    v1::JournalEntry {
        fingerprint: entry.fingerprint.clone(),
        value: entry.value.as_ref().map(to_proto::payload),
        failure: entry.failure.as_ref().map(to_proto::failure),
        ..for_history(entry)
    }
}

/// Converts an entry without its value and failure, which an event has in fields of its own.
pub(super) fn for_history(entry: &JournalEntry) -> v1::JournalEntry {
    v1::JournalEntry {
        kind: SameName::<v1::JournalKind>::to_proto(entry.kind).into(),
        name: entry.name.clone(),
        call: entry.call,
        after: entry.after,
        started_at: entry.started_at.map(to_proto::time),
        ended_at: entry.ended_at.map(to_proto::time),
        undo: entry.undo.clone(),
        signal: entry.signal.clone(),
        sender: entry.sender.clone(),
        child_run_id: entry.child_run_id.clone(),
        ..v1::JournalEntry::default()
    }
}

/// Converts what the state of a step knows of its journal.
pub fn state(journal: &JournalState) -> v1::JournalState {
    v1::JournalState {
        length: journal.length,
        bytes: journal.bytes,
        waits: journal.waits,
        published: journal.published.keys().cloned().collect(),
        wait: journal.wait.as_ref().map(|wait| wait.entry.name.clone()).unwrap_or_default(),
        signals: journal.wait.as_ref().map(|wait| wait.signals.clone()).unwrap_or_default(),
    }
}
