//! Converts the entries and the state of journals.

use quorus_engine::{
    EventKind, FunctionChild, JournalEntry, JournalState, Millis, OpenWait, OpenWaits, StepId, Suspension, Timestamp, WaitTime,
};
use quorus_node_request::wire::SameName;
use quorus_proto::log::{self, suspension::Time};

use super::{
    CodecError, failure_from_proto, failure_to_proto,
    function::{end_from_proto, end_to_proto},
    lifecycle::{child_from_proto, child_to_proto},
    payload_from_proto, payload_to_proto,
    status::by_number,
};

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
        begin: entry.begin,
        child: entry.child.clone(),
        signal_id: entry.signal_id.clone(),
        repairable: entry.repairable,
        tidies_up: entry.tidies_up,
        missed_signals: entry.missed_signals.clone(),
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
        begin: proto.begin,
        child: proto.child,
        signal_id: proto.signal_id,
        repairable: proto.repairable,
        tidies_up: proto.tidies_up,
        missed_signals: proto.missed_signals,
    })
}

pub(super) fn journaled_from_proto(event: log::StepJournaled) -> Result<EventKind, CodecError> {
    let log::StepJournaled { step, attempt, previous, entry } = event;
    Ok(EventKind::StepJournaled { step: StepId(step.into()), attempt, previous, entry: Box::new(entry_from_proto(entry)?) })
}

fn wait_to_proto(entry: &JournalEntry, time: Option<WaitTime>, signals: &[String]) -> log::Suspension {
    let time = time.map(|time| match time {
        WaitTime::For(duration) => Time::ForMs(duration.0),
        WaitTime::Until(time) => Time::UntilMs(time.0),
    });
    log::Suspension { entry: Some(entry_to_proto(entry)), time, signals: signals.to_vec(), ..log::Suspension::default() }
}

pub(super) fn suspension_to_proto(wait: &Suspension) -> log::Suspension {
    log::Suspension {
        journal_length: wait.journal_length,
        child: wait.child.clone(),
        child_input: wait.child_input.as_ref().map(payload_to_proto),
        several: wait.several.as_ref().map(|several| log::OpenWaits {
            waits: several.waits.iter().map(|wait| wait_to_proto(&wait.entry, wait.time, &wait.signals)).collect(),
            children: several.children.clone(),
        }),
        ..wait_to_proto(&wait.entry, wait.time, &wait.signals)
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
        several: proto.several.map(several_from_proto).transpose()?,
    })
}

fn several_from_proto(proto: log::OpenWaits) -> Result<OpenWaits, CodecError> {
    let wait = |wait| suspension_from_proto(wait).map(|Suspension { entry, time, signals, .. }| OpenWait { entry, time, signals });
    Ok(OpenWaits { waits: proto.waits.into_iter().map(wait).collect::<Result<_, _>>()?, children: proto.children })
}

pub(super) fn state_to_proto(journal: JournalState) -> log::JournalState {
    let child = |child: &FunctionChild| log::FunctionChild {
        seq: child.seq,
        entry: Some(entry_to_proto(&child.entry)),
        run: child.run.as_ref().map(child_to_proto),
    };
    log::JournalState {
        length: journal.length,
        bytes: journal.bytes,
        waits: journal.waits,
        last: journal.last,
        attempt: journal.attempt,
        published: journal.published,
        wait: journal.wait.as_ref().map(suspension_to_proto),
        joined_waits: journal.joined_waits,
        polled: journal.polled,
        repairable: journal.repairable,
        blocked: journal.blocked,
        tidies_up: journal.tidies_up,
        is_tidying: journal.is_tidying,
        round: journal.round,
        input: journal.input.as_ref().map(payload_to_proto),
        children: journal.children.iter().map(child).collect(),
        closing: journal.closing.as_ref().map(end_to_proto),
        timed_out: journal.timed_out.as_ref().map(|(_, entry)| entry_to_proto(entry)),
        before_timed_out: journal.timed_out.as_ref().map_or(0, |(before, _)| *before),
    }
}

pub(super) fn state_from_proto(proto: log::JournalState) -> Result<JournalState, CodecError> {
    let child = |child: log::FunctionChild| {
        Ok(FunctionChild { seq: child.seq, entry: entry_from_proto(child.entry)?, run: child.run.map(child_from_proto).transpose()? })
    };
    Ok(JournalState {
        length: proto.length,
        bytes: proto.bytes,
        waits: proto.waits,
        last: proto.last,
        attempt: proto.attempt,
        published: proto.published,
        wait: proto.wait.map(suspension_from_proto).transpose()?,
        joined_waits: proto.joined_waits,
        polled: proto.polled,
        repairable: proto.repairable,
        blocked: proto.blocked,
        tidies_up: proto.tidies_up,
        is_tidying: proto.is_tidying,
        round: proto.round,
        input: proto.input.map(payload_from_proto),
        children: proto.children.into_iter().map(child).collect::<Result<_, CodecError>>()?,
        closing: proto.closing.map(end_from_proto).transpose()?,
        timed_out: proto.timed_out.map(|entry| entry_from_proto(Some(entry))).transpose()?.map(|entry| (proto.before_timed_out, entry)),
    })
}
