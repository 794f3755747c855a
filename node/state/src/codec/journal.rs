//! Converts the entries and the state of journals.

use quorus_engine::{EventKind, JournalEntry, JournalState, Millis, StepId, Suspension, Timestamp, WaitTime};
use quorus_node_request::wire::SameName;
use quorus_proto::log::{self, suspension::Time};

use super::{CodecError, failure_from_proto, failure_to_proto, payload_from_proto, payload_to_proto, status::by_number};

pub(super) fn entry_to_proto(entry: &JournalEntry) -> log::JournalEntry {
    log::JournalEntry {
        kind: SameName::<log::JournalKind>::to_proto(entry.kind).into(),
        name: entry.name.clone(),
        call: entry.call,
        after: entry.after,
        fingerprint: entry.fingerprint.clone(),
        value: entry.value.as_ref().map(payload_to_proto),
        failure: entry.failure.as_ref().map(failure_to_proto),
        started_at_ms: entry.started_at.map(|time| time.0),
        ended_at_ms: entry.ended_at.map(|time| time.0),
        undo: entry.undo.clone(),
        signal: entry.signal.clone(),
        sender: entry.sender.clone(),
        child_run_id: entry.child_run_id.clone(),
    }
}

fn entry_from_proto(proto: Option<log::JournalEntry>) -> Result<JournalEntry, CodecError> {
    let proto = proto.ok_or(CodecError::Missing { what: "journal", field: "entry" })?;
    Ok(JournalEntry {
        kind: by_number::<log::JournalKind, _>("kind of a journal's entry", proto.kind)?,
        name: proto.name,
        call: proto.call,
        after: proto.after,
        fingerprint: proto.fingerprint,
        value: proto.value.map(payload_from_proto),
        failure: proto.failure.map(failure_from_proto),
        started_at: proto.started_at_ms.map(Timestamp),
        ended_at: proto.ended_at_ms.map(Timestamp),
        undo: proto.undo,
        signal: proto.signal,
        sender: proto.sender,
        child_run_id: proto.child_run_id,
    })
}

pub(super) fn journaled_from_proto(event: log::StepJournaled) -> Result<EventKind, CodecError> {
    let log::StepJournaled { step, attempt, previous, entry } = event;
    Ok(EventKind::StepJournaled { step: StepId(step.into()), attempt, previous, entry: Box::new(entry_from_proto(entry)?) })
}

pub(super) fn suspension_to_proto(wait: &Suspension) -> log::Suspension {
    log::Suspension {
        journal_length: wait.journal_length,
        entry: Some(entry_to_proto(&wait.entry)),
        time: wait.time.map(|time| match time {
            WaitTime::For(duration) => Time::ForMs(duration.0),
            WaitTime::Until(time) => Time::UntilMs(time.0),
        }),
        signals: wait.signals.clone(),
        child: wait.child.clone(),
        child_input: wait.child_input.as_ref().map(payload_to_proto),
    }
}

pub(super) fn suspension_from_proto(proto: log::Suspension) -> Result<Suspension, CodecError> {
    Ok(Suspension {
        journal_length: proto.journal_length,
        entry: entry_from_proto(proto.entry)?,
        time: proto.time.map(|time| match time {
            Time::ForMs(duration) => WaitTime::For(Millis(duration)),
            Time::UntilMs(time) => WaitTime::Until(Timestamp(time)),
        }),
        signals: proto.signals,
        child: proto.child,
        child_input: proto.child_input.map(payload_from_proto),
    })
}

pub(super) fn state_to_proto(journal: JournalState) -> log::JournalState {
    let JournalState { length, bytes, waits, last, attempt, published, wait } = journal;
    log::JournalState { length, bytes, waits, last, attempt, published, wait: wait.as_ref().map(suspension_to_proto) }
}

pub(super) fn state_from_proto(proto: log::JournalState) -> Result<JournalState, CodecError> {
    let log::JournalState { length, bytes, waits, last, attempt, published, wait } = proto;
    Ok(JournalState { length, bytes, waits, last, attempt, published, wait: wait.map(suspension_from_proto).transpose()? })
}
