//! Converts the entries of journals, and the waits of suspended functions.

use quorus_engine::{JournalEntry, JournalKind, JournalState, Millis, OpenWait, OpenWaits, Suspension, WaitTime};
use quorus_proto::v1::{self, journal_wait, task_suspended::Time};

use super::{SameName, from_proto, to_proto};

/// How many child runs of a function the state of its step lists.
const CHILDREN_SHOWN_MAX: usize = 100;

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
        child: if entry.kind == i32::from(v1::JournalKind::Begin) { entry.child } else { String::new() },
        undo: entry.undo,
        begin: entry.begin,
        signal_id: entry.signal_id,
        repairable: entry.repairable,
        tidies_up: entry.tidies_up,
        ..JournalEntry::default()
    }
}

/// Converts the entry that will end a wait.
fn without_answer(entry: Option<v1::JournalEntry>) -> JournalEntry {
    let entry = from_worker(entry.unwrap_or_default());
    JournalEntry { value: None, failure: None, ended_at: None, child: String::new(), signal_id: String::new(), ..entry }
}

/// Converts the waits of a suspension or a poll.
pub fn open_waits(several: v1::JournalWaits) -> OpenWaits {
    let wait = |wait: v1::JournalWait| OpenWait {
        entry: without_answer(wait.entry),
        time: wait.time.map(|time| match time {
            journal_wait::Time::ForMs(duration) => WaitTime::For(Millis(duration)),
            journal_wait::Time::Until(time) => WaitTime::Until(from_proto::time(&time)),
        }),
        signals: wait.signals,
    };
    OpenWaits { waits: several.waits.into_iter().map(wait).collect(), children: several.children }
}

pub(super) fn suspension(wait: v1::TaskSuspended) -> Suspension {
    Suspension {
        journal_length: wait.journal_length,
        entry: without_answer(wait.entry),
        time: wait.time.map(|time| match time {
            Time::ForMs(duration) => WaitTime::For(Millis(duration)),
            Time::Until(time) => WaitTime::Until(from_proto::time(&time)),
        }),
        signals: wait.signals,
        child: wait.child,
        child_input: wait.child_input.map(from_proto::payload),
        several: wait.waits.map(open_waits),
    }
}

/// Converts a whole entry, for a task.
pub fn for_worker(entry: &JournalEntry) -> v1::JournalEntry {
    v1::JournalEntry {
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
        // It is computed from the arguments of the call.
        fingerprint: if to_proto::hides_data() { Default::default() } else { entry.fingerprint.clone() },
        begin: entry.begin,
        child: entry.child.clone(),
        signal_id: entry.signal_id.clone(),
        repairable: entry.repairable,
        tidies_up: entry.tidies_up,
        ..v1::JournalEntry::default()
    }
}

/// Converts what the state of a step knows of its journal.
pub fn state(journal: &JournalState) -> v1::JournalState {
    let children = journal.children.iter().filter_map(|child| child.run.as_ref());
    v1::JournalState {
        blocked: journal.blocked,
        children_count: u32::try_from(children.clone().count()).unwrap_or(u32::MAX),
        children: children.take(CHILDREN_SHOWN_MAX).map(to_proto::child_state).collect(),
        round: journal.round,
        tidying_up: journal.is_tidying,
        length: journal.length,
        bytes: journal.bytes,
        waits: journal.waits - journal.joined_waits,
        published: journal.published.keys().cloned().collect(),
        wait: journal.wait.as_ref().map(|wait| wait.entry.name.clone()).unwrap_or_default(),
        signals: journal.wait.as_ref().map(|wait| wait.signals.clone()).unwrap_or_default(),
    }
}
