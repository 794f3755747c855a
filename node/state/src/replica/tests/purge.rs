//! Tests that nothing of a removed run is left except its stored requests.

use std::{collections::BTreeSet, ops::ControlFlow};

use bytes::Bytes;
use proptest::prelude::*;
use quorus_engine::{Event, EventKind, Millis, Payload, RunUid, StepStatus, Timestamp};
use quorus_proto::log;
use quorus_raft::{
    StateMachine,
    disk::{Batch, Durability, Op, Table},
};

use super::{
    requests::{apply, run, shard},
    shard::{GROUP, Shard, entry},
    world::{NAMESPACE, World, ops},
};
use crate::{
    codec::{encode_event, encode_event_of},
    query::RunFilter,
    replica::{BatchAnswer, RecordAnswer},
    store::{
        RemovedRuns,
        index::place::{self, PlaceIndex},
        key::prefix_end,
        reader::Reader,
    },
};

/// Returns all keys that contain a uid.
pub(super) fn keys_of(shard: &Shard, uid: RunUid) -> Vec<Bytes> {
    let prefix = GROUP.to_be_bytes();
    let mut keys = Vec::new();
    let visit = |key: &[u8], _: &[u8]| {
        if key.windows(16).any(|window| window == uid.to_bytes()) {
            keys.push(Bytes::copy_from_slice(key));
        }
        Ok(ControlFlow::Continue(()))
    };
    shard.disk.view().visit(&(Bytes::copy_from_slice(&prefix), prefix_end(&prefix)), visit).unwrap();
    keys
}

fn purge(shard: &mut Shard, uid: u128, expected_seq: u64) -> BatchAnswer {
    let purges = vec![log::PurgeRun { run_uid: Bytes::copy_from_slice(&RunUid(uid).to_bytes()), expected_seq, counted_bytes: None }];
    match shard.apply(&[entry(9, &log::Record { term: 1, purges, ..log::Record::default() })]).remove(0) {
        RecordAnswer::Batches(answers) => answers[0],
        other => panic!("{other:?}"),
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 150, ..ProptestConfig::default() })]

    #[test]
    fn nothing_of_a_removed_run_is_left_and_all_of_the_others_is(ops in ops(90), size in 1usize..9) {
        let world = World::of(&ops);
        let mut shard = Shard::new();
        for chunk in world.entries.chunks(size) {
            shard.apply(chunk);
        }
        for uid in &world.purged {
            prop_assert_eq!(keys_of(&shard, *uid), Vec::<Bytes>::new());
        }
        for (uid, run) in world.runs.iter().filter(|(_, run)| run.head().seq > 0) {
            let loaded = shard.store.load_run(*uid).unwrap().unwrap();
            prop_assert_eq!(&loaded.head, run.head());
        }
        let listed = shard.store.list_runs(&RunFilter::all(NAMESPACE), None, 1_000).unwrap().runs;
        let listed: BTreeSet<RunUid> = listed.iter().map(|run| run.cursor.uid).collect();
        let kept: BTreeSet<RunUid> = world.runs.iter().filter(|(_, run)| run.head().seq > 0).map(|(uid, _)| *uid).collect();
        prop_assert_eq!(listed, kept);
        // The expiry index has every ended run and no other.
        let expiring = shard.store.expired_runs(Timestamp(i64::MIN)..=Timestamp(i64::MAX), Millis(0), None, 1_000).unwrap().runs;
        let expiring: BTreeSet<RunUid> = expiring.iter().map(|run| run.uid).collect();
        let ended: BTreeSet<RunUid> =
            world.runs.iter().filter(|(_, run)| run.head().status.is_final()).map(|(uid, _)| *uid).collect();
        prop_assert_eq!(expiring, ended);
    }
}

/// An ended run with a row in each family that begins with its uid.
fn with_all_rows(uid: RunUid) -> (log::RunBatch, log::DiscardDeadLetter) {
    let output = Some(Payload { data: vec![b'1'; 600].into(), encoding: String::new() });
    let (step, status) = ("all[0]".into(), StepStatus::Failed);
    let kinds = [
        EventKind::StepEnded { step, status, output, failure: None, skip: None, handled: true, undo: false, keeps_items: false },
        EventKind::SignalReceived { name: "go".into(), id: String::new(), payload: None, principal: Default::default(), with_start: false },
    ];
    let mut whole = run(uid.0, &uid.to_string(), "", 10, None);
    let events = kinds.map(|kind| encode_event_of(&Event { time: Timestamp(10), kind }, &mut whole.values));
    whole.events.splice(1..1, events);
    let discard = log::DiscardDeadLetter { run_uid: whole.run_uid.clone(), step: "all[0]".into(), generation: 0 };
    (whole, discard)
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 40, ..ProptestConfig::default() })]

    /// Each run stays, is removed, or starts in the apply call of the removal: before it or after it.
    #[test]
    fn neighbours_are_removed_together_with_the_same_result(
        stretches in proptest::collection::vec((0usize..25, 0u8..3, prop_oneof![9 => 0usize..3, 1 => 50usize..70]), 1..5),
    ) {
        const REMOVED: u8 = 3;
        let fates = stretches.iter().flat_map(|(removed, fate, others)| [vec![REMOVED; *removed], vec![*fate; *others]].concat());
        let runs: Vec<_> = fates.zip(1..).map(|(fate, counter)| (fate, with_all_rows(RunUid::counted(counter, 7)))).collect();
        let of = |fates: &'static [u8]| runs.iter().filter(move |(fate, _)| fates.contains(fate)).map(|(_, run)| run.clone());
        let record = |record: log::Record| entry(9, &log::Record { term: 1, ..record });
        let starts = |fates| {
            let (batches, discards) = of(fates).unzip();
            record(log::Record { batches, discards, ..log::Record::default() })
        };
        let purges: Vec<_> = of(&[REMOVED]).map(|(run, _)| log::PurgeRun { run_uid: run.run_uid, expected_seq: 4, counted_bytes: None }).collect();
        let removal = |purges: &[log::PurgeRun]| record(log::Record { purges: purges.to_vec(), ..log::Record::default() });

        let (mut together, mut alone) = (shard(), shard());
        together.apply(&[starts(&[0, REMOVED])]);
        together.apply(&[starts(&[1]), removal(&purges), starts(&[2])]);
        alone.apply(&[starts(&[0, 1, 2, REMOVED])]);
        purges.chunks(1).for_each(|purge| drop(alone.apply(&[removal(purge)])));
        prop_assert_eq!(together.digest(), alone.digest());
        for purge in purges.iter().take(3) {
            prop_assert_eq!(keys_of(&together, RunUid::from_bytes(&purge.run_uid).unwrap()), Vec::<Bytes>::new());
        }
    }
}

#[test]
fn the_removal_of_neighbours_deletes_only_their_index_entries_one_by_one() {
    let mut shard = shard();
    let runs: Vec<_> = (1..=100).map(|counter| run(RunUid::counted(counter, 7).0, &counter.to_string(), "", 10, None)).collect();
    let purges = runs.iter().map(|run| log::PurgeRun { run_uid: run.run_uid.clone(), expected_seq: 2, counted_bytes: None }).collect();
    apply(&mut shard, runs);
    let mut batch = Batch::new();
    shard.replica.apply(&[entry(9, &log::Record { term: 1, purges, ..log::Record::default() })], &mut batch).unwrap();
    // Four entries for each run: id, list, workflow and expiry.
    assert_eq!(batch.ops().len(), 4 * 100 + 5);
}

#[test]
fn dead_letters_and_histories_of_any_length_are_removed() {
    for items in 0..20 {
        let failed = (0..items).map(|item| EventKind::StepEnded {
            step: format!("all[{item}]").as_str().into(),
            status: StepStatus::Failed,
            output: None,
            failure: None,
            skip: None,
            handled: true,
            undo: false,
            keeps_items: false,
        });
        let mut whole = run(1, "run", "", 10, None);
        whole.events.splice(1..1, failed.map(|kind| encode_event(&Event { time: Timestamp(10), kind })));
        let mut shard = shard();
        // With a decision for each event, the history has every key that it can have.
        for (event, expected_seq) in whole.events.iter().zip(0..) {
            apply(&mut shard, vec![log::RunBatch { events: vec![event.clone()], expected_seq, ..whole.clone() }]);
        }
        assert_eq!(shard.store.dead_letters_after(None, 100).unwrap().len(), items);
        assert_eq!(purge(&mut shard, 1, items as u64 + 2), BatchAnswer::Applied);
        assert_eq!(keys_of(&shard, RunUid(1)), Vec::<Bytes>::new(), "{items} items");
    }
}

#[test]
fn the_id_of_a_removed_run_is_free_and_its_request_is_remembered() {
    let mut shard = shard();
    apply(&mut shard, vec![run(1, "run", "req-1", 10, None)]);
    assert_eq!(purge(&mut shard, 1, 1), BatchAnswer::StaleSequence, "it has two events");
    assert_eq!(purge(&mut shard, 1, 2), BatchAnswer::Applied);
    assert_eq!(shard.store.current_uid("ns", "run").unwrap(), None);
    assert_eq!(shard.store.request("ns", "run", "req-1").unwrap().map(|request| request.uid), Some(RunUid(1)));
    apply(&mut shard, vec![run(2, "run", "req-2", 20, None)]);
    assert_eq!(shard.store.current_uid("ns", "run").unwrap(), Some(RunUid(2)));
}

#[test]
fn the_id_stays_with_the_newer_run_when_an_older_one_is_removed() {
    let mut shard = shard();
    apply(&mut shard, vec![run(1, "run", "req-1", 10, None), run(2, "run", "req-2", 20, Some(1))]);
    assert_eq!(purge(&mut shard, 1, 2), BatchAnswer::Applied);
    assert_eq!(shard.store.current_uid("ns", "run").unwrap(), Some(RunUid(2)));
    assert!(shard.store.load_run(RunUid(2)).unwrap().is_some());
}

#[test]
fn a_discard_is_remembered_with_its_generation_until_the_run_is_removed() {
    let record = |record: log::Record| entry(9, &log::Record { term: 1, ..record });
    let discard = |uid: u128| log::DiscardDeadLetter {
        run_uid: Bytes::copy_from_slice(&RunUid(uid).to_bytes()),
        step: "all[3]".into(),
        generation: 2,
    };
    let purge = log::PurgeRun { run_uid: Bytes::copy_from_slice(&RunUid(1).to_bytes()), expected_seq: 2, counted_bytes: None };
    let mut shard = shard();
    apply(&mut shard, vec![run(1, "run", "req-1", 10, None)]);
    let answers = shard.apply(&[record(log::Record { discards: vec![discard(1), discard(7)], ..log::Record::default() })]);
    assert_eq!(answers, [RecordAnswer::Batches(vec![BatchAnswer::Applied, BatchAnswer::StaleSequence])]);
    assert_eq!(shard.store.discarded_generation(RunUid(1), &"all[3]".into()).unwrap(), Some(2));
    // One discard in the same apply call before the removal of the run, and one after it.
    let answers = shard.apply(&[
        record(log::Record { discards: vec![discard(1)], ..log::Record::default() }),
        record(log::Record { purges: vec![purge], discards: vec![discard(1)], ..log::Record::default() }),
    ]);
    let expected = [vec![BatchAnswer::Applied], vec![BatchAnswer::Applied, BatchAnswer::StaleSequence]];
    assert_eq!(answers, expected.map(RecordAnswer::Batches));
    assert_eq!(keys_of(&shard, RunUid(1)), Vec::<Bytes>::new());
}

#[test]
fn the_starts_of_removed_runs_are_remembered_if_the_record_says_so() {
    let mut shard = shard();
    apply(&mut shard, (1..=5).map(|uid| run(uid, &format!("run-{uid}"), &format!("req-{uid}"), uid as i64 * 10, None)).collect());
    let removed = |shard: &Shard, namespace: &str, filter: &str| {
        shard.store.removed_runs(&crate::query::parse(namespace, filter, Timestamp(0)).unwrap()).unwrap()
    };
    assert_eq!(purge(&mut shard, 1, 2), BatchAnswer::Applied);
    assert!(removed(&shard, "ns", "").is_empty(), "older formats have no such row");

    let remembering = |uid: u128, expected_seq| {
        let purges = vec![log::PurgeRun { run_uid: Bytes::copy_from_slice(&RunUid(uid).to_bytes()), expected_seq, counted_bytes: None }];
        entry(9, &log::Record { term: 1, purges, remembers_purges: true, ..log::Record::default() })
    };
    // The last run has changed, so it stays.
    shard.apply(&[remembering(4, 2), remembering(2, 2)]);
    shard.apply(&[remembering(3, 2), remembering(5, 1)]);
    for filter in ["", "started>=@40", "started<@21"] {
        assert_eq!(removed(&shard, "ns", filter), [(String::new(), RemovedRuns { first: Timestamp(20), last: Timestamp(40) })], "{filter}");
    }
    for (namespace, filter) in [("ns", "started>@40"), ("ns", "started<@20"), ("n", "")] {
        assert!(removed(&shard, namespace, filter).is_empty(), "{namespace} {filter}");
    }
}

#[test]
fn a_neighbour_stays_while_it_owes_something_or_a_trigger_follows_it() {
    let uid = |counter| RunUid::counted(counter, 7);
    let mut runs: Vec<_> = (1..=20).map(|counter| run(uid(counter).0, &counter.to_string(), "", 10, None)).collect();
    runs[4].notices = vec![log::Notice { cause: log::NoticeCause::Ended.into(), ..log::Notice::default() }];
    let purges: Vec<_> =
        runs.iter().map(|run| log::PurgeRun { run_uid: run.run_uid.clone(), expected_seq: 2, counted_bytes: None }).collect();
    let mut shard = shard();
    apply(&mut shard, runs);
    let mut owed = Batch::new();
    owed.put(Table::State, place::key(GROUP, PlaceIndex::Owed, uid(9), Some(&"child".into())), Bytes::new());
    shard.disk.write(owed, Durability::Buffered).unwrap();

    let removable = |counter| crate::store::RemovableRun {
        uid: uid(counter),
        seq: 2,
        ended_at: Some(Timestamp(10)),
        parent: None,
        counted_bytes: 0,
        is_rebuilt: false,
    };
    let free: Vec<_> = (1..=20).filter(|counter| ![5, 9].contains(counter)).map(removable).collect();
    assert_eq!(shard.store.without_deliveries((1..=21).map(uid).collect()).unwrap(), free);
    assert_eq!(shard.store.without_deliveries([9, 5, 1].map(uid).into()).unwrap(), [removable(1)], "too few for a scan");
    let answers = (1..=20).map(|counter| if counter == 9 { BatchAnswer::StaleSequence } else { BatchAnswer::Applied }).collect();
    assert_eq!(shard.apply(&[entry(9, &log::Record { term: 1, purges, ..log::Record::default() })]), [RecordAnswer::Batches(answers)]);
}

#[test]
fn only_a_run_that_was_in_memory_since_its_start_gets_single_deletes() {
    for (is_restarted, singles) in [(false, 2), (true, 0)] {
        let (input, schedule_deadline, step_deadline) = (None, None, None);
        let queued = EventKind::StepQueued {
            step: "a".into(),
            route: None,
            input,
            queue: "q".into(),
            priority: 3,
            schedule_deadline,
            step_deadline,
        };
        let (step, status) = ("a".into(), StepStatus::Succeeded);
        let ended =
            EventKind::StepEnded { step, status, output: None, failure: None, skip: None, handled: false, undo: false, keeps_items: false };
        let [queued, ended] = [queued, ended].map(|kind| encode_event(&Event { time: Timestamp(10), kind }));
        let whole = run(1, "run", "", 10, None);
        let mut shard = shard();
        apply(&mut shard, vec![log::RunBatch { events: vec![whole.events[0].clone(), queued], ..whole.clone() }]);
        if is_restarted {
            shard.replica.restored().unwrap();
        }
        let batches = vec![log::RunBatch { events: vec![ended, whole.events[1].clone()], expected_seq: 2, ..whole }];
        let mut batch = Batch::new();
        shard.replica.apply(&[entry(9, &log::Record { term: 1, batches, ..log::Record::default() })], &mut batch).unwrap();
        // The entries of the run with an open step, and of the open run.
        assert_eq!(batch.ops().iter().filter(|op| matches!(op, Op::DeleteSingle(..))).count(), singles);
    }
}
