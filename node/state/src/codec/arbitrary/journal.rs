//! Random entries and states of journals.

use proptest::{
    collection::{btree_map, vec},
    option,
    prelude::*,
};
use quorus_engine::{
    ChildNews, EventKind, FunctionChange, FunctionChild, JournalEntry, JournalKind, JournalState, Millis, OpenWait, OpenWaits, Outcome,
    PendingEnd, RunUid, SignalKey, SkipCause, Suspension, WaitTime,
};

use super::{child, failure, payload, run_status, step_id, step_status, text, time};

fn entry() -> impl Strategy<Value = JournalEntry> {
    use JournalKind::{Begin, Cancel, Patch, Publish, Retry, Step, Stop, Wait};
    let kind = prop::sample::select(vec![Step, Wait, Publish, Begin, Cancel, Patch, Retry, Stop]);
    let (texts, times) = (std::array::from_fn::<_, 8, _>(|_| text()), [option::of(time()), option::of(time())]);
    (kind, texts, any::<[u32; 3]>(), any::<[bool; 2]>(), option::of(payload()), option::of(failure()), times)
        .prop_map(|(kind, texts, [call, after, begin], [repairable, tidies_up], value, failure, [started_at, ended_at])| {
            let [name, mark, undo, signal, sender, child_run_id, child, signal_id] = texts;
            JournalEntry {
                missed_signals: repairable.then(|| name.clone()).into_iter().collect(),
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
                begin,
                child,
                signal_id,
                repairable,
                tidies_up,
            }
        })
        .boxed()
}

fn wait() -> impl Strategy<Value = OpenWait> {
    let until = prop_oneof![any::<u64>().prop_map(|millis| WaitTime::For(Millis(millis))), time().prop_map(WaitTime::Until)];
    (entry(), option::of(until), vec(text(), 0..3)).prop_map(|(entry, time, signals)| OpenWait { entry, time, signals })
}

pub(super) fn suspension() -> impl Strategy<Value = Suspension> {
    let several = (vec(wait(), 0..2), vec(any::<u32>(), 0..3)).prop_map(|(waits, children)| OpenWaits { waits, children });
    (any::<u32>(), wait(), text(), option::of(payload()), option::of(several))
        .prop_map(|(journal_length, OpenWait { entry, time, signals }, child, child_input, several)| Suspension {
            journal_length,
            entry,
            time,
            signals,
            child,
            child_input,
            several,
        })
        .boxed()
}

fn pending_end() -> impl Strategy<Value = PendingEnd> {
    (step_status(), option::of(payload()), option::of(failure()), option::of(Just(SkipCause::Operator)))
        .prop_map(|(status, output, failure, skip)| PendingEnd { status, output, failure, skip })
}

pub(super) fn state() -> impl Strategy<Value = JournalState> {
    let begun = (any::<u64>(), entry(), option::of(child())).prop_map(|(seq, entry, run)| FunctionChild { seq, entry, run });
    let rest = (option::of(suspension()), option::of(payload()), vec(begun, 0..2), option::of(pending_end()));
    (any::<[u32; 6]>(), any::<[u64; 3]>(), any::<[bool; 3]>(), btree_map(text(), any::<u64>(), 0..3), rest)
        .prop_map(|(counts, [bytes, last, round], [repairable, tidies_up, is_tidying], published, (wait, input, children, closing))| {
            let [length, waits, attempt, joined_waits, polled, blocked] = counts;
            JournalState {
                timed_out: wait.as_ref().map(|wait| (last, wait.entry.clone())),
                length,
                waits,
                bytes,
                last,
                attempt,
                published,
                wait,
                joined_waits,
                polled,
                repairable,
                blocked,
                tidies_up,
                is_tidying,
                round,
                input,
                children,
                closing,
            }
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

pub(super) fn change() -> impl Strategy<Value = EventKind> {
    let ended = (run_status(), option::of(payload()), option::of(failure()), any::<bool>())
        .prop_map(|(status, output, failure, unknown_result)| ChildNews::Ended { status, output, failure, unknown_result });
    let news = prop_oneof![Just(ChildNews::Requested), Just(ChildNews::Started), text().prop_map(ChildNews::CancelRequested), ended];
    let child = (any::<u64>(), text(), any::<u128>(), text(), news).prop_map(|(seq, name, uid, run_id, news)| FunctionChange::Child {
        seq,
        name,
        uid: RunUid(uid),
        run_id,
        news,
    });
    let signal = (text(), any::<u64>(), text()).prop_map(|(name, seq, id)| (SignalKey { name: name.into(), seq }, id));
    let change =
        prop_oneof![child, pending_end().prop_map(FunctionChange::Closing), vec(signal, 0..3).prop_map(FunctionChange::SignalsForgotten)];
    (step_id(), change).prop_map(|(step, change)| EventKind::FunctionChanged { step, change: Box::new(change) })
}

pub(super) fn outcome() -> impl Strategy<Value = Outcome> {
    prop_oneof![
        suspension().prop_map(|wait| Outcome::Suspended(Box::new(wait))),
        failure().prop_map(Outcome::Blocked),
        (option::of(payload()), any::<[bool; 2]>())
            .prop_map(|(input, [repairable, tidies_up])| Outcome::Continued(quorus_engine::NextRound { input, repairable, tidies_up })),
    ]
}
