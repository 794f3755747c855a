//! Golden bytes: examples of stored values in their released encoding. Stored data must stay
//! readable, and every replica must give the same value the same bytes.
//!
//! Each file of `golden/` holds the bytes of one value in hex. If a test here fails, an encoding
//! changed: add a new field or a new kind instead. To add the bytes of new values, run the tests
//! once with `QUORUS_GOLDEN=write`, and review the files like code.

#[path = "golden_functions.rs"]
mod functions;

use self::functions::suspension;
use super::{StepValues, ValueAt, *};
use std::{collections::BTreeSet, fs, path::PathBuf};

use bytes::Bytes;
use data_encoding::HEXLOWER;
use proptest::{
    strategy::{Strategy, ValueTree},
    test_runner::TestRunner,
};
use quorus_engine::{
    Ancestry, Approval, Attention, AttentionCause, ChildState, Compensation, Event, EventKind, Failure, FailureKey, Lease, Migrated,
    Millis, OnConflict, Outcome, OutcomeKind, Parent, Payload, Phase, Principal, RecordedOutcome, RecordedRepair, Repair, RootRun, RunHead,
    RunInfo, RunStatus, RunUid, ScopeState, SignalKey, SignalState, SkipCause, SlotState, Spent, StepState, StepStatus, StepUsage,
    Timestamp, Token, WorkerId,
};
use quorus_node_request::wire::history_event;

/// Compares `bytes` with `golden/<name>.hex`. If `QUORUS_GOLDEN` is set and there is no such file
/// yet, writes it first.
pub(crate) fn check(name: &str, bytes: &[u8]) {
    let path = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("src/codec/golden").join(format!("{name}.hex"));
    let hex = HEXLOWER.encode(bytes);
    if std::env::var_os("QUORUS_GOLDEN").is_some() && !path.exists() {
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(&path, format!("{hex}\n")).unwrap();
    }
    let golden = fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    assert_eq!(golden.trim(), hex, "the encoding of {name} changed: old data would be read wrongly");
}

fn payload() -> Payload {
    Payload { data: Bytes::from_static(b"{\"a\":1}"), encoding: "json".into() }
}

fn failure() -> Failure {
    Failure {
        kind: "Broken".into(),
        message: "it broke".into(),
        details: Some(payload()),
        non_retryable: true,
        nothing_done: true,
        retry_after: None,
    }
}

fn principal() -> Principal {
    Principal { subject: "ada".into(), roles: vec!["ops".into()], issuer: "idp".into(), verified: true, ..Principal::default() }
}

fn worker() -> WorkerId {
    WorkerId { name: "w1".into(), incarnation: "i1".into() }
}

fn info() -> RunInfo {
    RunInfo {
        namespace: "default".into(),
        run_id: "run-1".into(),
        uid: RunUid(0x0102_0304_0506_0708_090a_0b0c_0d0e_0f10),
        workflow: "deploy".into(),
        version: 3,
        digest: [7; 32],
        input: payload(),
        labels: [("team".to_owned(), "core".to_owned())].into(),
        principal: principal(),
        request_id: "req-1".into(),
        traceparent: "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01".into(),
        tracestate: "k=v".into(),
        steps_total: 4,
        deadline: Some(Timestamp(9_000)),
        ..RunInfo::default()
    }
}

fn parent() -> Parent {
    Parent { namespace: "default".into(), run_id: "parent".into(), uid: RunUid(5), step: "child".into() }
}

fn approval() -> Approval {
    Approval { principal: principal(), approve: true, reason: "looks good".into(), time: Timestamp(3_000), digest: [9; 32], values: None }
}

fn usage(usd: f64) -> quorus_engine::Usage {
    [("usd".to_owned(), usd), ("tokens".to_owned(), 1_000.0)].into()
}

fn events() -> Vec<(&'static str, EventKind)> {
    let ended =
        |outcome| EventKind::AttemptEnded { step: "build".into(), attempt: 2, outcome, retry_at: Some(Timestamp(5_000)), in_doubt: false };
    vec![
        ("run_started_v1", EventKind::RunStarted(Box::new(info()))),
        (
            "step_queued_v1",
            EventKind::StepQueued {
                step: "build".into(),
                route: None,
                input: Some(payload()),
                queue: "linux".into(),
                priority: 2,
                schedule_deadline: Some(Timestamp(6_000)),
                step_deadline: Some(Timestamp(7_000)),
            },
        ),
        (
            "step_leased_v1",
            EventKind::StepLeased {
                step: "build".into(),
                route: None,
                attempt: 1,
                token: Token(17),
                worker: worker(),
                queue: "linux".into(),
                priority: 2,
                lease: Millis(30_000),
                input: Some(payload()),
                step_deadline: Some(Timestamp(7_000)),
                attempt_deadline: Some(Timestamp(8_000)),
            },
        ),
        ("step_checkpointed_v1", EventKind::StepCheckpointed { step: "build".into(), attempt: 1, checkpoint: payload() }),
        ("attempt_succeeded_v1", ended(Outcome::Succeeded(Some(payload())))),
        ("attempt_failed_v1", ended(Outcome::Failed(failure()))),
        ("attempt_timed_out_v1", ended(Outcome::TimedOut(failure()))),
        ("attempt_abandoned_v1", ended(Outcome::Abandoned("lost".into()))),
        ("attempt_released_v1", ended(Outcome::Released(Some(payload())))),
        ("attempt_cancelled_v1", ended(Outcome::Cancelled { nothing_done: true })),
        ("step_waiting_v1", EventKind::StepWaiting { step: "nap".into(), until: Timestamp(4_000), step_deadline: Some(Timestamp(7_000)) }),
        (
            "step_cancel_requested_v1",
            EventKind::StepCancelRequested { step: "build".into(), deadline: Timestamp(6_500), reason: "run failed".into(), timeout: None },
        ),
        (
            "step_ended_v1",
            EventKind::StepEnded {
                step: "build".into(),
                status: StepStatus::Skipped,
                output: Some(payload()),
                failure: Some(failure()),
                skip: Some(SkipCause::Upstream),
                handled: false,
                undo: false,
                keeps_items: false,
            },
        ),
        ("run_failing_v1", EventKind::RunFailing { failure: failure() }),
        ("run_cancel_requested_v1", EventKind::RunCancelRequested { principal: principal(), reason: "enough".into(), compensate: false }),
        (
            "run_ended_v1",
            EventKind::RunEnded {
                status: RunStatus::Failed,
                output: Some(payload()),
                failure: Some(failure()),
                principal: Some(principal()),
                reason: "because".into(),
                unknown_result: false,
            },
        ),
    ]
}

/// Events of scopes, approvals, child runs and the like, and later fields of the other events.
fn later_events() -> Vec<(&'static str, EventKind)> {
    let step = || "regions[3].deploy".into();
    let outcome = Outcome::Suspended(Box::new(suspension()));
    vec![
        ("step_journaled_v5", EventKind::StepJournaled { step: step(), attempt: 2, previous: 9, entry: Box::new(suspension().entry) }),
        ("attempt_suspended_v5", EventKind::AttemptEnded { step: step(), attempt: 2, outcome, retry_at: None, in_doubt: false }),
        (
            "step_ended_v2",
            EventKind::StepEnded {
                step: step(),
                status: StepStatus::Failed,
                output: None,
                failure: Some(Failure { retry_after: Some(Millis(250)), ..failure() }),
                skip: None,
                handled: true,
                undo: true,
                keeps_items: false,
            },
        ),
        (
            "step_ended_v3",
            EventKind::StepEnded {
                step: "regions".into(),
                status: StepStatus::Succeeded,
                output: Some(payload()),
                failure: None,
                skip: None,
                handled: false,
                undo: false,
                keeps_items: true,
            },
        ),
        (
            "attempt_released_v2",
            EventKind::AttemptEnded {
                step: "build".into(),
                attempt: 2,
                outcome: Outcome::Released(Some(payload())),
                retry_at: Some(Timestamp(5_000)),
                in_doubt: true,
            },
        ),
        ("run_cancel_requested_v2", EventKind::RunCancelRequested { principal: principal(), reason: "enough".into(), compensate: true }),
        (
            "run_started_v2",
            EventKind::RunStarted(Box::new(RunInfo {
                parent: Some(parent()),
                root_principal: Some(principal()),
                pinned: [("sub".to_owned(), 2)].into(),
                ..info()
            })),
        ),
        (
            "scope_started_v1",
            EventKind::ScopeStarted {
                step: "regions".into(),
                attempt: 1,
                input: Some(payload()),
                total: 3,
                step_deadline: Some(Timestamp(7_000)),
            },
        ),
        (
            "phase_changed_v1",
            EventKind::PhaseChanged {
                scope: Some("canary".into()),
                phase: Phase::Compensating,
                failure: Some(failure()),
                deadline: Some(Timestamp(8_000)),
            },
        ),
        ("phase_changed_run_v1", EventKind::PhaseChanged { scope: None, phase: Phase::Finally, failure: None, deadline: None }),
        ("scope_retried_v1", EventKind::ScopeRetried { step: "canary".into(), failure: failure(), retry_at: Timestamp(5_000) }),
        (
            "step_reopened_v1",
            EventKind::StepReopened { step: step(), generation: 2, epoch: 1, in_doubt: false, keeps_child: false, keeps_journal: false },
        ),
        (
            "step_reopened_v2",
            EventKind::StepReopened { step: step(), generation: 2, epoch: 1, in_doubt: true, keeps_child: false, keeps_journal: false },
        ),
        ("scope_reopened_v1", EventKind::ScopeReopened { step: "canary".into(), step_deadline: None }),
        ("scope_reopened_v2", EventKind::ScopeReopened { step: "canary".into(), step_deadline: Some(Timestamp(1_700_000_090_000)) }),
        ("step_withheld_v1", EventKind::StepAwaiting { step: "pay".into(), step_deadline: None, restores: 2 }),
        ("step_awaiting_v1", EventKind::StepAwaiting { step: "sign_off".into(), step_deadline: Some(Timestamp(7_000)), restores: 0 }),
        (
            "signal_received_v1",
            EventKind::SignalReceived {
                name: "go".into(),
                id: "s1".into(),
                payload: Some(payload()),
                principal: principal(),
                with_start: false,
            },
        ),
        ("signal_consumed_v1", EventKind::SignalConsumed { signal: SignalKey { name: "go".into(), seq: 4 }, step: "wait_go".into() }),
        ("approval_recorded_v1", EventKind::ApprovalRecorded { step: "sign_off".into(), approval: approval() }),
        (
            "child_requested_v1",
            EventKind::ChildRequested {
                step: "child".into(),
                attempt: 1,
                child: RunUid(77),
                run_id: "run-1.child".into(),
                workflow: "sub".into(),
                version: Some(0),
                again: false,
                input: Some(payload()),
                step_deadline: Some(Timestamp(7_000)),
            },
        ),
        (
            "step_reopened_v3",
            EventKind::StepReopened { step: step(), generation: 2, epoch: 1, in_doubt: false, keeps_child: true, keeps_journal: false },
        ),
        (
            "child_requested_v2",
            EventKind::ChildRequested {
                step: "child".into(),
                attempt: 1,
                child: RunUid(77),
                run_id: "run-1.child".into(),
                workflow: "sub".into(),
                version: None,
                again: true,
                input: None,
                step_deadline: None,
            },
        ),
        (
            "run_started_with_ancestry_v1",
            EventKind::RunStarted(Box::new(RunInfo {
                parent: Some(parent()),
                ancestry: Some(Box::new(Ancestry { first: None, depth: 2, root: Some(RootRun { run_id: "top".into(), uid: RunUid(4) }) })),
                ..info()
            })),
        ),
        ("dry_run_started_v1", EventKind::RunStarted(Box::new(RunInfo { dry_run: true, ..info() }))),
        ("child_started_v1", EventKind::ChildStarted { step: "child".into() }),
        ("child_cancel_requested_v1", EventKind::ChildCancelRequested { step: "child".into(), reason: "the run failed".into() }),
        (
            "child_compensation_requested_v1",
            EventKind::ChildCompensationRequested { step: "child:compensate".into(), child: RunUid(77), run_id: "run-1.child".into() },
        ),
        (
            "child_ended_v1",
            EventKind::ChildEnded { step: "child".into(), status: RunStatus::Failed, failure: Some(failure()), unknown_result: false },
        ),
        ("parent_notified_v1", EventKind::ParentNotified),
        (
            "slot_requested_v1",
            EventKind::SlotRequested { key: "api".into(), limit: 1, on_conflict: OnConflict::Replace, deadline: Some(Timestamp(6_000)) },
        ),
        ("slot_granted_v1", EventKind::SlotGranted),
        ("slot_released_v1", EventKind::SlotReleased),
        ("run_paused_v1", EventKind::RunPaused { principal: principal(), reason: "lunch".into() }),
        ("run_resumed_v1", EventKind::RunResumed { principal: principal(), reason: "back".into() }),
        ("no_return_bound_v1", EventKind::NoReturnBound { step: "cut_over".into() }),
        ("no_return_lifted_v1", EventKind::NoReturnLifted { step: "cut_over".into() }),
        (
            "attention_requested_v1",
            EventKind::AttentionRequested {
                cause: AttentionCause::CompensationFailed,
                step: Some("shift:compensate".into()),
                failure: Some(failure()),
                amends: false,
            },
        ),
        (
            "repaired_v1",
            EventKind::Repaired {
                keeps_journals: false,
                repair: Repair::RestartFrom,
                step: Some("canary".into()),
                principal: principal(),
                reason: "again".into(),
                overrides: true,
                addresses: None,
            },
        ),
        (
            "run_reopened_v1",
            EventKind::RunReopened { phase: Phase::Rewinding, deadline: Some(Timestamp(9_000)), notify: Some("child".into()) },
        ),
        ("run_migrated_v1", EventKind::RunMigrated { version: 4, digest: [8; 32], steps_total: 5 }),
        (
            "run_annotated_v1",
            EventKind::RunAnnotated { principal: principal(), text: "see the post-mortem".into(), incident: false, kind: None },
        ),
        ("pool_changed_v1", EventKind::PoolChanged { step: "build".into(), pool: 1 }),
        ("usage_reported_v1", EventKind::UsageReported { step: "build".into(), attempt: 2, usage: usage(1.5) }),
        ("budget_exceeded_v1", EventKind::BudgetExceeded { unit: "usd".into(), used: 10.5, limit: 10.0 }),
        ("budget_raised_v1", EventKind::BudgetRaised { by: 5.0, principal: principal(), reason: "nearly done".into() }),
        ("run_started_v3", EventKind::RunStarted(Box::new(RunInfo { expected_by: Some(Timestamp(8_000)), ..info() }))),
        ("run_late_v1", EventKind::RunLate),
        (
            "search_values_set_v5",
            EventKind::SearchValuesSet { values: [("a".into(), "b".into())].into(), problems: [("c".into(), "d".into())].into() },
        ),
        (
            "repaired_v2",
            EventKind::Repaired {
                keeps_journals: false,
                repair: Repair::Retry,
                step: None,
                principal: principal(),
                reason: "again".into(),
                overrides: false,
                addresses: Some(Box::new(FailureKey { step: "push".into(), kind: "Down".into() })),
            },
        ),
        ("policy_violated_v1", EventKind::PolicyViolated { step: Some("deploy".into()), violation: Box::new(violation()) }),
        (
            "run_annotated_v2",
            EventKind::RunAnnotated { principal: principal(), text: "see the post-mortem".into(), incident: true, kind: None },
        ),
    ]
}

fn violation() -> quorus_engine::PolicyViolation {
    quorus_engine::PolicyViolation {
        policy: "pinned".into(),
        revision: 7,
        mode: quorus_engine::PolicyMode::Enforce,
        verdict: quorus_engine::PolicyVerdict::Overridden,
        message: "the image is not pinned".into(),
        owner: "security".into(),
        runbook: "https://runbooks.example.org/pinned".into(),
        reason: "the fix".into(),
        by: Some(principal()),
    }
}

#[test]
fn events_keep_their_bytes() {
    for (name, kind) in events().into_iter().chain(later_events()) {
        let event = Event { time: Timestamp(1_700_000_000_123), kind };
        let bytes = encode_event(&event);
        check(name, &bytes);
        assert_eq!(decode_event(bytes).unwrap(), event);
    }
}

/// Fails if a new kind of event was forgotten: here, in `arbitrary`, or in the history of the API.
#[test]
fn every_kind_of_event_is_tested_and_has_its_name_in_the_api() {
    let all = kinds::all(kinds::EVENT);
    let stored = |event: &Event| kinds::of(kinds::EVENT, &encode_event(event));
    let mut golden = BTreeSet::new();
    for (name, kind) in events().into_iter().chain(later_events()) {
        let event = Event { time: Timestamp(1), kind };
        let shown = history_event::event(1, &event).r#type().as_str_name();
        assert_eq!(shown, format!("EVENT_TYPE_{}", stored(&event).to_uppercase()), "{name}");
        golden.insert(stored(&event));
    }
    // `newer_functions_keep_their_bytes` has this one. The API has a type for each kind of change.
    golden.insert("function_changed".to_owned());
    assert_eq!(golden, all);

    let (strategy, mut runner) = (arbitrary::event(), TestRunner::deterministic());
    let random: BTreeSet<_> = (0..2_000).map(|_| stored(&strategy.new_tree(&mut runner).unwrap().current())).collect();
    assert_eq!(random, all);
}

#[test]
fn state_keeps_its_bytes() {
    let notes = HeadNotes { has_output: true, steps_open: None, history_bytes: None, indexed: false, values: 0 };
    let step = StepState {
        status: StepStatus::Leased,
        generation: 1,
        attempt: 2,
        failures: 1,
        preemptions: 1,
        in_doubt: true,
        ready_at: Some(Timestamp(1)),
        started_at: Some(Timestamp(2)),
        ended_at: Some(Timestamp(3)),
        queue: "linux".into(),
        priority: 2,
        input: Some(payload()),
        lease: Some(Lease {
            token: Token(17),
            leased_at: Timestamp(2),
            duration: Millis(30_000),
            attempt_deadline: Some(Timestamp(8_000)),
            timed_out: None,
        }),
        worker: Some(worker()),
        checkpoint: Some(payload()),
        due: Some(Timestamp(4)),
        step_deadline: Some(Timestamp(5)),
        schedule_deadline: Some(Timestamp(6)),
        cancel_deadline: Some(Timestamp(7)),
        output: Some(payload()),
        failure: Some(failure()),
        skip: Some(SkipCause::If),
        checkpoint_attempt: 1,
        outcomes: vec![RecordedOutcome { attempt: 1, token: Token(5), kind: OutcomeKind::Released }],
        ..StepState::default()
    };
    check("state_step_v1", &encode_step(step.clone(), StepValues::default()));

    let head = RunHead {
        status: RunStatus::Cancelling,
        seq: 9,
        started_at: Timestamp(1),
        deadline: Some(Timestamp(2)),
        ended_at: Some(Timestamp(3)),
        steps_ended: 2,
        failure: Some(failure()),
        cancelled_by: Some((principal(), "enough".into())),
        output: Some(payload()),
        ..RunHead::default()
    };
    check("state_head_v1", &encode_head(&head, notes));
    check("state_info_v1", &encode_info_without_input(&info()));
    check("state_payload_v1", &encode_payload(&payload(), None));
    check("state_payload_with_value_v5", &encode_payload(&payload(), Some(ValueAt::Row(7))));
    check("state_payload_with_chunk_v5", &encode_payload(&payload(), Some(ValueAt::Chunk(7))));

    let step = StepState {
        status: StepStatus::Awaiting,
        handled: true,
        epoch: 2,
        end_seq: 31,
        scope: Some(ScopeState { phase: Phase::Stopping, total: 3, failure: Some(failure()) }),
        child: Some(Box::new(ChildState {
            uid: RunUid(77),
            run_id: "run-1.child".into(),
            workflow: "sub".into(),
            version: Some(2),
            started: true,
            cancel: Some("enough".into()),
            ended: Some(RunStatus::Cancelled),
            compensates: true,
            again: false,
        })),
        approvals: vec![approval()],
        no_return: true,
        pool: 1,
        pool_preemptions: 3,
        ..step
    };
    let with = |input, output| encode_step(StepState::default(), StepValues { input: Some(input), output: Some(output) });
    check("state_step_with_values_v5", &with(ValueAt::Row(3), ValueAt::Row(4)));
    check("state_step_with_chunks_v5", &with(ValueAt::Chunk(3), ValueAt::Chunk(4)));
    check("state_step_v2", &encode_step(step.clone(), StepValues::default()));
    let (published, wait) = ([("status".to_owned(), 7)].into(), Some(suspension()));
    let journal =
        quorus_engine::JournalState { length: 2, bytes: 300, waits: 1, last: 9, attempt: 1, published, wait, ..Default::default() };
    check("state_step_v5", &encode_step(StepState { journal: Some(Box::new(journal)), ..step.clone() }, StepValues::default()));
    let of_attempts = StepUsage { total: usage(4.5), attempt: 2, of_attempt: usage(1.5) };
    check("state_step_v3", &encode_step(StepState { usage: Some(Box::new(of_attempts)), ..step }, StepValues::default()));

    let slot = SlotState {
        key: "api".into(),
        limit: 1,
        on_conflict: OnConflict::Queue,
        deadline: Some(Timestamp(4)),
        granted: true,
        released: true,
    };
    let head = RunHead {
        status: RunStatus::NeedsAttention,
        phase: Phase::Compensating,
        generation: 1,
        attentions: 2,
        attention: Some(Attention {
            cause: AttentionCause::Hold,
            step: Some("build".into()),
            failure: Some(failure()),
            since: Timestamp(5),
        }),
        paused_by: Some((principal(), "lunch".into())),
        cancel_compensates: true,
        compensation: Compensation::Running,
        compensation_deadline: Some(Timestamp(6)),
        rewinds_to: Some("canary".into()),
        no_return: 1,
        signals_unread: 4,
        slot: Some(slot),
        parent: Some(parent()),
        notify: Some("child".into()),
        parent_notified: true,
        migrated: Some(Migrated { version: 4, digest: [8; 32], steps_total: 5 }),
        ..head
    };
    check("state_head_v2", &encode_head(&head, notes));
    let spent = Spent { unit: "usd".into(), used: 10.5, limit: 10.0, since: Timestamp(8) };
    let head = RunHead { usage: usage(10.5), budget_raised: 2.5, spent: Some(spent), ..head };
    check("state_head_v3", &encode_head(&head, notes));
    check("state_head_v4", &encode_head(&head, HeadNotes { steps_open: Some(3), ..notes }));
    let head = RunHead { expected_by: Some(Timestamp(9)), late_since: Some(Timestamp(10)), ..head };
    check("state_head_v5", &encode_head(&head, HeadNotes { steps_open: Some(3), ..notes }));
    let head = RunHead { caused_incident: true, ..head };
    check("state_head_v6", &encode_head(&head, HeadNotes { steps_open: Some(3), ..notes }));
    let failure = FailureKey { step: "push".into(), kind: "Down".into() };
    let (by, reason) = ("ada".to_owned(), "not needed".to_owned());
    let repairs = vec![RecordedRepair { repair: Repair::Skip, step: Some("push".into()), failure, by, reason, time: Timestamp(11) }];
    check("state_head_repaired_v1", &encode_head(&RunHead { repairs, ..RunHead::default() }, notes));
    let head = RunHead { search: [("customer".into(), "acme".into())].into(), ..RunHead::default() };
    check("state_head_with_values_v5", &encode_head(&RunHead::default(), HeadNotes { values: 7, ..notes }));
    check("state_head_searched_v5", &encode_head(&head, HeadNotes { indexed: true, ..notes }));

    let signal = SignalState {
        with_start: false,
        id: "s1".into(),
        payload: Some(payload()),
        principal: principal(),
        received_at: Timestamp(7),
        consumed_by: Some("wait_go".into()),
    };
    check("state_signal_v1", &encode_signal(&signal));
}
