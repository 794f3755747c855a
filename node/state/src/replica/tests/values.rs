//! Tests that a large input or output is stored once, and is read back wherever it belongs.

use std::ops::ControlFlow;

use bytes::Bytes;
use quorus_engine::{Event, EventKind, Outcome, Payload, Phase, RunInfo, RunStatus, RunUid, StepStatus, Timestamp};
use quorus_proto::log;

use super::{
    fencing::{batch, start},
    requests::{apply, shard},
    shard::{GROUP, Shard},
};
use crate::{codec::encode_event_of, store::reader::Reader};

fn payload(byte: u8, bytes: usize) -> Option<Payload> {
    Some(Payload { data: vec![byte; bytes].into(), encoding: "raw".into() })
}

fn queued(step: &str, input: Option<Payload>) -> EventKind {
    EventKind::StepQueued {
        step: step.into(),
        route: None,
        input,
        queue: "q".into(),
        priority: 3,
        schedule_deadline: None,
        step_deadline: None,
    }
}

fn decision(expected_seq: u64, kinds: &[EventKind]) -> log::RunBatch {
    let mut values = Vec::new();
    let events = kinds.iter().map(|kind| encode_event_of(&Event { time: Timestamp(1), kind: kind.clone() }, &mut values)).collect();
    log::RunBatch { events, values, ..batch(1, expected_seq, &[]) }
}

fn stored_bytes(shard: &Shard) -> usize {
    let mut stored = 0;
    let all = (Bytes::copy_from_slice(&GROUP.to_be_bytes()), Bytes::copy_from_slice(&(GROUP + 1).to_be_bytes()));
    let count = |_: &[u8], value: &[u8]| {
        stored += value.len();
        Ok(ControlFlow::Continue(()))
    };
    shard.disk.view().visit(&all, count).unwrap();
    stored
}

fn started(input: Option<Payload>) -> EventKind {
    let input = input.unwrap_or_default();
    EventKind::RunStarted(Box::new(RunInfo { namespace: "ns".into(), run_id: "run".into(), uid: RunUid(1), input, ..RunInfo::default() }))
}

fn ended(output: Option<Payload>) -> EventKind {
    EventKind::RunEnded {
        status: RunStatus::Succeeded,
        output,
        failure: None,
        principal: None,
        reason: String::new(),
        unknown_result: false,
    }
}

#[test]
fn the_input_and_the_output_of_a_run_are_stored_once() {
    const BYTES: usize = 100_000;
    let (mut shard, input, output) = (shard(), payload(1, BYTES), payload(2, BYTES));
    let last = [queued("b", payload(3, 600)), ended(output.clone())];
    apply(&mut shard, vec![decision(0, &[started(input.clone()), queued("a", input.clone())]), decision(2, &last)]);
    let stored = stored_bytes(&shard);
    assert!(stored < 2 * BYTES + BYTES / 10, "{stored} bytes");
    assert_eq!(shard.store.run_info(RunUid(1)).unwrap().map(|info| info.input), input);
    assert_eq!(shard.store.run_head(RunUid(1)).unwrap().unwrap().output, output);
}

#[test]
fn a_reopened_run_has_the_output_of_its_last_end_however_its_records_are_grouped() {
    let outputs = [None, payload(1, 3), payload(2, 600), payload(3, 700)];
    for (first, last) in outputs.iter().flat_map(|first| outputs.iter().map(move |last| (first, last))) {
        let reopened = EventKind::RunReopened { phase: Phase::default(), deadline: None, notify: None };
        let kinds = [started(None), ended(first.clone()), reopened, ended(last.clone())];
        let decisions: Vec<_> = (0..).zip(kinds).map(|(seq, kind)| decision(seq, &[kind])).collect();
        let stored = [1, 2, 3, 4].map(|at_once| {
            let mut shard = shard();
            for decisions in decisions.chunks(at_once) {
                apply(&mut shard, decisions.to_vec());
            }
            assert_eq!(&shard.store.run_head(RunUid(1)).unwrap().unwrap().output, last);
            stored_bytes(&shard)
        });
        assert_eq!(stored, [stored[0]; 4]);
    }
}

#[test]
fn an_output_that_many_steps_get_is_stored_once() {
    const BYTES: usize = 100_000;
    let mut shard = shard();
    let (first, output) = (start(1), payload(1, BYTES));
    let seq = first.events.len() as u64;
    let outcome = Outcome::Succeeded(output.clone());
    let (status, step) = (StepStatus::Succeeded, || "out".into());
    let mut kinds = vec![
        EventKind::AttemptEnded { step: step(), attempt: 1, outcome, retry_at: None, in_doubt: false },
        EventKind::StepEnded {
            step: step(),
            status,
            output: output.clone(),
            failure: None,
            skip: None,
            handled: false,
            undo: false,
            keeps_items: false,
        },
    ];
    kinds.extend((0..20).map(|number| queued(&format!("in{number}"), output.clone())));
    apply(&mut shard, vec![first, decision(seq, &kinds)]);

    let stored = stored_bytes(&shard);
    assert!(stored < BYTES + BYTES / 10, "{stored} bytes");

    let steps = shard.store.load_run(RunUid(1)).unwrap().unwrap().steps;
    assert_eq!((&steps[&step()].output, &steps[&"in19".into()].input), (&output, &output));
    let history = shard.store.history(RunUid(1), seq + 1, 100).unwrap();
    assert_eq!(history.into_iter().map(|(_, event)| event.kind).collect::<Vec<_>>(), kinds);
    assert_eq!(shard.store.history_within(RunUid(1), seq + 1, 100, 3 * BYTES).unwrap().len(), 2, "a page counts each copy");
}

#[test]
fn the_only_value_of_a_small_decision_needs_no_row() {
    let inputs = [vec![600], vec![700, 800], vec![900], vec![9_000], vec![8_000], vec![3]];
    let (mut shard, first) = (shard(), start(1));
    let (from, mut all) = (first.events.len() as u64, Vec::new());
    apply(&mut shard, vec![first]);
    for sizes in &inputs {
        let kinds: Vec<_> = sizes.iter().map(|size| queued(&format!("s{size}"), payload((size / 100) as u8, *size))).collect();
        apply(&mut shard, vec![decision(from + all.len() as u64, &kinds)]);
        all.extend(kinds);
    }
    let has_row = |number| shard.disk.view().read(&crate::store::payload::value_key(GROUP, RunUid(1), number)).unwrap().is_some();
    assert_eq!([1, 2, 3, 4].map(has_row), [true, true, true, false]);
    assert_eq!(shard.store.history(RunUid(1), from + 1, 100).unwrap().into_iter().map(|(_, event)| event.kind).collect::<Vec<_>>(), all);
    for size in inputs.concat() {
        let step = shard.store.step(RunUid(1), &format!("s{size}").as_str().into()).unwrap().unwrap();
        assert_eq!(step.input, payload((size / 100) as u8, size));
    }
}

#[test]
fn an_input_that_replaces_a_value_is_read_back_whatever_its_size() {
    let inputs = [payload(1, 600), payload(2, 0), payload(3, 5_000), payload(4, 700), payload(5, 3), payload(6, 600), payload(7, 0)];
    let mut shard = shard();
    let first = start(1);
    let seq = first.events.len() as u64;
    apply(&mut shard, vec![first]);
    for (input, seq) in inputs.into_iter().zip((seq..).step_by(2)) {
        apply(&mut shard, vec![decision(seq, &[queued("b", input.clone())])]);
        // Only the first event of a generation has the input.
        apply(&mut shard, vec![decision(seq + 1, &[queued("b", None)])]);
        assert_eq!(shard.store.step(RunUid(1), &"b".into()).unwrap().unwrap().input, input);
    }
}
