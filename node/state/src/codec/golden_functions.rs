//! Golden bytes of durable functions.

use super::*;

pub(super) fn suspension() -> quorus_engine::Suspension {
    let entry = quorus_engine::JournalEntry {
        kind: quorus_engine::JournalKind::Wait,
        name: "reply".into(),
        call: 3,
        after: 2,
        fingerprint: Bytes::from_static(b"f"),
        value: Some(payload()),
        failure: Some(failure()),
        started_at: Some(Timestamp(1)),
        ended_at: Some(Timestamp(2)),
        undo: "release".into(),
        signal: "go".into(),
        sender: "ada".into(),
        child_run_id: "child-1".into(),
        ..Default::default()
    };
    let (time, signals) = (Some(quorus_engine::WaitTime::For(Millis(5))), vec!["go".into()]);
    quorus_engine::Suspension { journal_length: 2, entry, time, signals, child: "ship".into(), child_input: Some(payload()), several: None }
}

/// The events and the state of a function with all that format 6 has brought.
#[test]
fn newer_functions_keep_their_bytes() {
    use quorus_engine::{
        ChildNews, FunctionChange, FunctionChild, JournalEntry, JournalKind, JournalState, NextRound, OpenWait, OpenWaits, PendingEnd,
        Suspension,
    };
    let step = || quorus_engine::StepId::from("main");
    let (child, signal_id) = ("ship".to_owned(), "s-1".to_owned());
    let entry =
        JournalEntry { kind: JournalKind::Begin, begin: 4, child, signal_id, repairable: true, tidies_up: true, ..suspension().entry };
    let waits = vec![OpenWait { entry: entry.clone(), time: suspension().time, signals: vec!["go".into()] }];
    let wait = Suspension { several: Some(OpenWaits { waits, children: vec![4] }), ..Suspension::default() };
    let end = PendingEnd { status: StepStatus::Failed, output: Some(payload()), failure: Some(failure()), skip: Some(SkipCause::Operator) };
    let ended = ChildNews::Ended { status: RunStatus::Failed, output: Some(payload()), failure: Some(failure()), unknown_result: true };
    let news = [ChildNews::Requested, ChildNews::Started, ChildNews::CancelRequested("why".into()), ended];
    let changes = news.map(|news| FunctionChange::Child { seq: 7, name: "ship".into(), uid: RunUid(9), run_id: "child-9".into(), news });
    let forgotten = FunctionChange::SignalsForgotten(vec![(SignalKey { name: "go".into(), seq: 3 }, "s-1".into())]);
    let changes = changes.into_iter().chain([FunctionChange::Closing(end.clone()), forgotten]);
    let next = NextRound { input: Some(payload()), repairable: true, tidies_up: true };
    let outcomes = [Outcome::Blocked(failure()), Outcome::Continued(next), Outcome::Suspended(Box::new(wait.clone()))];
    let (repair, reason) = (Repair::Retry, String::new());
    let kinds = changes
        .map(|change| EventKind::FunctionChanged { step: step(), change: Box::new(change) })
        .chain(outcomes.map(|outcome| EventKind::AttemptEnded { step: step(), attempt: 2, outcome, retry_at: None, in_doubt: false }))
        .chain([
            EventKind::StepReopened { step: step(), generation: 1, epoch: 0, in_doubt: true, keeps_child: false, keeps_journal: true },
            EventKind::Repaired {
                repair,
                step: None,
                principal: principal(),
                reason,
                overrides: false,
                addresses: None,
                keeps_journals: true,
            },
        ]);
    let events: Vec<_> = kinds.map(|kind| encode_event(&Event { time: Timestamp(5), kind })).collect();
    check("events_of_functions_v6", &events.concat());
    let journal = JournalState {
        wait: Some(wait),
        joined_waits: 1,
        polled: 2,
        repairable: true,
        blocked: 3,
        tidies_up: true,
        is_tidying: true,
        round: 4,
        input: Some(payload()),
        children: vec![FunctionChild { seq: 7, entry, run: Some(ChildState { uid: RunUid(9), ..ChildState::default() }) }],
        closing: Some(end),
        ..JournalState::default()
    };
    let state = StepState { journal: Some(Box::new(journal)), kept_generations: 2, ..StepState::default() };
    check("state_step_of_function_v6", &encode_step(state, StepValues::default()));
    check("state_head_blocked_v6", &encode_head(&RunHead { blocked: 2, keeps_journals: true, ..RunHead::default() }, HeadNotes::default()));
}

#[test]
fn signals_with_a_start_and_values_of_approvals_keep_their_bytes() {
    let (name, id) = ("go".to_owned(), "s1".to_owned());
    let kinds = [
        EventKind::SignalReceived { name, id, payload: None, principal: principal(), with_start: true },
        EventKind::ApprovalRecorded { step: "ok".into(), approval: Approval { values: Some(payload()), ..approval() } },
    ];
    check("events_of_people_v6", &kinds.map(|kind| encode_event(&Event { time: Timestamp(5), kind })).concat());
    check("state_signal_with_start_v6", &encode_signal(&SignalState { with_start: true, ..SignalState::default() }));
    let entry = quorus_engine::JournalEntry { missed_signals: vec!["go".into()], ..suspension().entry };
    let journal = Some(Box::new(quorus_engine::JournalState { timed_out: Some((7, entry)), ..Default::default() }));
    check("state_step_timed_out_v6", &encode_step(StepState { journal, ..StepState::default() }, StepValues::default()));
}
