//! Random entries and states of journals.

use proptest::{
    collection::{btree_map, vec},
    option,
    prelude::*,
};
use quorus_engine::{EventKind, JournalEntry, JournalKind, JournalState, Millis, Suspension, WaitTime};

use super::{failure, payload, step_id, text, time};

fn entry() -> impl Strategy<Value = JournalEntry> {
    let kind = prop::sample::select(vec![JournalKind::Step, JournalKind::Wait, JournalKind::Publish]);
    let texts = [text(), text(), text(), text(), text(), text()];
    (kind, texts, any::<[u32; 2]>(), option::of(payload()), option::of(failure()), [option::of(time()), option::of(time())])
        .prop_map(|(kind, [name, mark, undo, signal, sender, child_run_id], [call, after], value, failure, [started_at, ended_at])| {
            JournalEntry {
                kind,
                name,
                call,
                after,
                fingerprint: mark.into(),
                value,
                failure,
                started_at,
                ended_at,
                undo,
                signal,
                sender,
                child_run_id,
            }
        })
        .boxed()
}

pub(super) fn suspension() -> impl Strategy<Value = Suspension> {
    let until = prop_oneof![any::<u64>().prop_map(|millis| WaitTime::For(Millis(millis))), time().prop_map(WaitTime::Until)];
    (any::<u32>(), entry(), option::of(until), vec(text(), 0..3), text(), option::of(payload()))
        .prop_map(|(journal_length, entry, time, signals, child, child_input)| Suspension {
            journal_length,
            entry,
            time,
            signals,
            child,
            child_input,
        })
        .boxed()
}

pub(super) fn state() -> impl Strategy<Value = JournalState> {
    (any::<[u32; 3]>(), any::<[u64; 2]>(), btree_map(text(), any::<u64>(), 0..3), option::of(suspension()))
        .prop_map(|([length, waits, attempt], [bytes, last], published, wait)| JournalState {
            length,
            waits,
            bytes,
            last,
            attempt,
            published,
            wait,
        })
        .boxed()
}

pub(super) fn event() -> impl Strategy<Value = EventKind> {
    (step_id(), any::<u32>(), any::<u64>(), entry()).prop_map(|(step, attempt, previous, entry)| EventKind::StepJournaled {
        step,
        attempt,
        previous,
        entry: Box::new(entry),
    })
}
