//! Tests that the random histories contain every kind of event and every kind of refusal. Otherwise
//! the other tests would prove little.

use std::{
    collections::{BTreeSet, HashMap},
    mem::discriminant,
};

use proptest::{
    strategy::{Strategy, ValueTree},
    test_runner::TestRunner,
};
use prost::Message as _;
use quorus_engine::TimerKind;
use quorus_proto::log::{self, event::Kind};

use super::world::{World, ops};
use crate::{
    codec::kinds,
    replica::{BatchAnswer, RecordAnswer},
};

#[test]
fn random_histories_reach_every_event_timer_and_refusal() {
    let mut runner = TestRunner::deterministic();
    // An example of each kind of event and outcome.
    let (mut events, mut outcomes) = (HashMap::new(), HashMap::new());
    let (mut answers, mut timers, mut replaced) = (BTreeSet::new(), BTreeSet::new(), 0);
    for _ in 0..400 {
        let world = World::of(&ops(200).new_tree(&mut runner).unwrap().current());
        for entry in &world.entries {
            let record = log::Record::decode(entry.record.clone()).unwrap();
            for batch in record.batches {
                replaced += usize::from(!batch.replaces_uid.is_empty());
                for bytes in batch.events {
                    let kind = log::Event::decode(bytes.clone()).unwrap().kind.unwrap();
                    events.entry(discriminant(&kind)).or_insert(bytes);
                    if let Kind::AttemptEnded(log::AttemptEnded { outcome: Some(outcome), .. }) = kind {
                        let kind = discriminant(outcome.kind.as_ref().unwrap());
                        outcomes.entry(kind).or_insert_with(|| outcome.encode_to_vec());
                    }
                }
            }
        }
        for answer in world.answers {
            if let RecordAnswer::Batches(batches) = answer {
                answers.extend(batches.iter().map(|batch| format!("{batch:?}")));
            }
        }
        for run in world.runs.values() {
            timers.extend(run.head().timers().map(|(kind, _)| kind));
            timers.extend(run.steps().values().flat_map(|state| state.timers().map(|(kind, _)| kind)));
        }
    }
    let events: BTreeSet<_> = events.values().map(|event| kinds::of(kinds::EVENT, event)).collect();
    assert_eq!(events, kinds::all(kinds::EVENT));
    let outcomes: BTreeSet<_> = outcomes.values().map(|outcome| kinds::of(kinds::OUTCOME, outcome)).collect();
    assert_eq!(outcomes, kinds::all(kinds::OUTCOME));
    use BatchAnswer::*;
    let expected_answers: BTreeSet<_> = [Applied, IdTaken, StaleSequence, StaleTerm].map(|answer| format!("{answer:?}")).into();
    assert_eq!(answers, expected_answers);
    use TimerKind::*;
    assert_eq!(timers, [RunTimeout, Due, StepTimeout, CancelGrace, CompensationTimeout, SlotTimeout, Late].into());
    assert!(replaced > 20, "{replaced}");
}
