//! Tests of reads, decisions and removals on a RocksDB whose files have a flipped bit.

use std::{fs, ops::ControlFlow, sync::Arc};

use bytes::Bytes;
use proptest::prelude::*;
use prost::Message as _;
use quorus_engine::{Event, EventKind, Failure, Payload, RunInfo, RunStatus, RunUid, SignalKey, TimerKind, Timestamp};
use quorus_proto::log;
use quorus_raft::disk::{Batch, Disk, Durability, RocksDisk, RocksOptions, Table};

use super::{
    purge::keys_of,
    requests::run,
    shard::{GROUP, Shard, entry},
    world::{World, ops},
};
use crate::{
    codec::{HeadNotes, encode_event_of},
    query::RunFilter,
    replica::{BatchAnswer, RecordAnswer},
    store::{
        Timer, definition, head,
        index::{listed::ListIndex, place, rebuilt, timer},
        info,
        key::{Family, KeyWriter},
        neighbours::between,
        reader::Reader,
        signal, step,
    },
    system::SYSTEM_GROUP,
};

fn uid(number: u32) -> RunUid {
    RunUid::counted(number, 7)
}

/// An ended run whose info, head, history, input and signal are large enough for a blob file.
fn large_run(uid: RunUid) -> log::RunBatch {
    let (mut whole, text) = (run(uid.0, &uid.to_string(), "", 10, None), "1".repeat(2000));
    let payload = Payload { data: text.clone().into(), encoding: String::new() };
    let labels = [("long".to_owned(), text.clone())].into();
    let info = RunInfo { namespace: "ns".into(), run_id: uid.to_string(), uid, labels, input: payload.clone(), ..RunInfo::default() };
    let signal = EventKind::SignalReceived {
        name: "go".into(),
        id: String::new(),
        payload: Some(payload),
        principal: Default::default(),
        with_start: false,
    };
    let failure = Some(Failure { message: text, ..Failure::default() });
    let ended = EventKind::RunEnded {
        status: RunStatus::Failed,
        output: None,
        failure,
        principal: None,
        reason: String::new(),
        unknown_result: false,
    };
    let kinds = [vec![EventKind::RunStarted(Box::new(info))], vec![signal; 16], vec![ended]].concat();
    whole.events = kinds.into_iter().map(|kind| encode_event_of(&Event { time: Timestamp(10), kind }, &mut whole.values)).collect();
    whole
}

fn decision(uid: RunUid, expected_seq: u64, kinds: Vec<EventKind>) -> log::RunBatch {
    let mut batch = log::RunBatch { expected_seq, ..run(uid.0, &uid.to_string(), "", 10, None) };
    batch.events = kinds.into_iter().map(|kind| encode_event_of(&Event { time: Timestamp(10), kind }, &mut batch.values)).collect();
    batch
}

/// An open run of 6 events. Its info, its signal and the second of its three queued steps are large enough for a blob file.
fn open_run(uid: RunUid) -> log::RunBatch {
    let payload = Payload { data: "1".repeat(2000).into(), encoding: String::new() };
    let labels = [("long".to_owned(), "1".repeat(2000))].into();
    let info = RunInfo { namespace: "ns".into(), run_id: uid.to_string(), uid, labels, ..RunInfo::default() };
    let queued = |step: &str| EventKind::StepQueued {
        step: step.into(),
        route: None,
        input: Some(payload.clone()),
        queue: "q".into(),
        priority: 3,
        schedule_deadline: None,
        step_deadline: None,
    };
    let signal = EventKind::SignalReceived {
        name: "go".into(),
        id: String::new(),
        payload: Some(payload.clone()),
        principal: Default::default(),
        with_start: false,
    };
    let checkpoint = EventKind::StepCheckpointed { step: "b".into(), attempt: 1, checkpoint: payload.clone() };
    decision(uid, 0, vec![EventKind::RunStarted(Box::new(info)), signal, queued("a"), queued("b"), queued("c"), checkpoint])
}

/// The same with a seventh event, and a head that is large enough for a blob file.
fn failing_run(uid: RunUid) -> log::RunBatch {
    let (mut whole, failure) = (open_run(uid), Failure { message: "1".repeat(2000), ..Failure::default() });
    whole.events.extend(decision(uid, 6, vec![EventKind::RunFailing { failure }]).events);
    whole
}

/// The definition of all runs.
fn large_definition() -> log::StoredDefinition {
    log::StoredDefinition { digest: vec![0_u8; 32].into(), workflow: (0..=u8::MAX).cycle().take(2000).collect(), shard_offset: 0 }
}

fn with_runs(mut shard: Shard, make: fn(RunUid) -> log::RunBatch) -> Shard {
    let record = log::Record { term: 1, ..log::Record::default() };
    shard.apply(&[
        entry(1, &log::Record { open_epoch: Some(log::OpenEpoch::default()), ..record.clone() }),
        entry(2, &log::Record { index_runs: Some(log::IndexRuns::default()), definitions: vec![large_definition()], ..record.clone() }),
        entry(3, &log::Record { batches: (1..=20).map(uid).map(make).collect(), counts_bytes: true, ..record }),
    ]);
    shard
}

/// A replica that can't read these rows of run 5.
fn damaged(folder: &tempfile::TempDir, families: &[Family], make: fn(RunUid) -> log::RunBatch) -> Shard {
    let open = || -> Arc<dyn Disk> { Arc::new(RocksDisk::open(folder.path(), &RocksOptions::default()).unwrap()) };
    with_runs(Shard::on(open()), make).disk.write(Batch::new(), Durability::Flushed).unwrap();
    let only = |key: Bytes| (key.clone(), Bytes::from([&key[..], &[0]].concat()));
    let range = |family: &Family| match family {
        Family::List => only(ListIndex::List.key(GROUP, "ns", Timestamp(10), uid(5))),
        Family::Definition => only(definition::key(GROUP, &[0; 32])),
        _ => between(GROUP, *family, uid(5), uid(5)),
    };
    let ranges = || families.iter().map(range);
    let mut files = fs::read_dir(folder.path()).unwrap().map(|entry| entry.unwrap().path());
    let file = files.find(|file| file.extension().is_some_and(|end| end == "blob")).unwrap();
    let mut content = fs::read(&file).unwrap();
    for (prefix, _) in ranges() {
        // A blob file has each value after its key.
        let at = content.windows(prefix.len()).position(|bytes| *bytes == prefix[..]).unwrap();
        content[at + prefix.len() + 15] ^= 1;
    }
    fs::write(file, content).unwrap();
    let shard = Shard::on(open());
    assert!(ranges().all(|range| shard.store.disk().visit(&range, |_, _| Ok(ControlFlow::Continue(()))).unwrap_err().is_damage()));
    shard
}

fn removal(leader: &Shard, runs: &[u32]) -> log::Record {
    let runs = leader.store.without_deliveries(runs.iter().copied().map(uid).collect()).unwrap();
    let purges = runs.iter().map(crate::store::RemovableRun::removal).collect();
    log::Record { term: 1, purges, remembers_purges: true, ..log::Record::default() }
}

#[test]
#[ignore = "slow"]
fn a_damaged_run_and_its_neighbours_are_removed_with_the_same_result_as_on_a_good_replica() {
    let around: Vec<u32> = (1..20).filter(|run| *run != 5).collect();
    for family in [Family::History, Family::Payload, Family::Signal, Family::Info, Family::Head] {
        for rounds in [vec![(1..20).collect()], vec![around.clone(), vec![5]]] {
            let folder = tempfile::tempdir().unwrap();
            let (mut bad, mut good) = (damaged(&folder, &[family], large_run), with_runs(Shard::new(), large_run));
            for runs in rounds {
                let record = removal(&bad, &runs);
                assert_eq!(record, removal(&good, &runs), "{family:?}");
                let stale = record.purges.iter().map(|purge| log::PurgeRun { expected_seq: 1, ..purge.clone() }).collect();
                let entries = [entry(8, &log::Record { purges: stale, ..record.clone() }), entry(9, &record)];
                assert_eq!(bad.apply(&entries), good.apply(&entries), "{family:?}");
            }
            assert!(keys_of(&bad, uid(5)).is_empty(), "{family:?}");
            assert_eq!(bad.digest(), good.digest(), "{family:?}");
        }
    }
}

#[test]
fn a_leader_leaves_out_only_the_run_whose_removal_it_could_not_apply() {
    for families in [[Family::Head, Family::History], [Family::Info, Family::History]] {
        let folder = tempfile::tempdir().unwrap();
        let mut shard = damaged(&folder, &families, large_run);
        let record = removal(&shard, &Vec::from_iter(1..=20));
        shard.apply(&[entry(9, &record)]);
        let left = (1..=20).filter(|run| shard.store.current_uid("ns", &uid(*run).to_string()).unwrap().is_some());
        assert_eq!(left.collect::<Vec<_>>(), [5], "{families:?}");
    }
}

#[test]
fn an_open_run_with_a_damaged_info_step_or_signal_goes_on_as_on_a_good_replica() {
    for family in [Family::Info, Family::Step, Family::Signal] {
        let folder = tempfile::tempdir().unwrap();
        let (mut bad, mut good) = (damaged(&folder, &[family], open_run), with_runs(Shard::new(), open_run));
        let read = |shard: &Shard| (shard.store.load_run(uid(5)).unwrap(), shard.store.open_steps_after(None, 100, false).unwrap());
        assert_eq!(read(&bad), read(&good), "{family:?}");
        let kinds = vec![
            EventKind::StepCheckpointed { step: "b".into(), attempt: 1, checkpoint: Payload::default() },
            EventKind::SignalConsumed { signal: SignalKey { name: "go".into(), seq: 2 }, step: "a".into() },
        ];
        let entries = [entry(9, &log::Record { term: 1, batches: vec![decision(uid(5), 6, kinds)], ..log::Record::default() })];
        assert_eq!(bad.apply(&entries), good.apply(&entries), "{family:?}");
        assert_eq!(read(&bad), read(&good), "{family:?}");
        // An info is never written again, so it stays damaged.
        assert!(family == Family::Info || bad.digest() == good.digest(), "{family:?}");
    }
}

#[test]
fn an_open_run_with_a_damaged_head_is_terminated_as_on_a_good_replica() {
    let folder = tempfile::tempdir().unwrap();
    let (mut bad, mut good) = (damaged(&folder, &[Family::Head], failing_run), with_runs(Shard::new(), failing_run));
    assert_eq!(bad.store.load_without_values(uid(5)).unwrap(), good.store.load_without_values(uid(5)).unwrap());
    assert_eq!(good.store.rebuilt_bytes(uid(5)).unwrap(), None);
    let (history_bytes, status) = (bad.store.rebuilt_bytes(uid(5)).unwrap(), RunStatus::Terminated);
    let ended = EventKind::RunEnded { status, output: None, failure: None, principal: None, reason: String::new(), unknown_result: false };
    let batches = [6, 7].map(|seq| log::RunBatch { history_bytes, ..decision(uid(5), seq, vec![ended.clone()]) }).to_vec();
    let entries = [entry(9, &log::Record { term: 1, batches, ..log::Record::default() })];
    assert_eq!(bad.apply(&entries), good.apply(&entries));
    assert_eq!(bad.store.run_head(uid(5)).unwrap().unwrap().status, status);
    assert_eq!(bad.digest(), good.digest());
}

#[test]
fn a_list_computes_a_damaged_entry_from_its_run() {
    let (folder, all) = (tempfile::tempdir().unwrap(), RunFilter::all("ns"));
    let (bad, good) = (damaged(&folder, &[Family::List, Family::Head], large_run), with_runs(Shard::new(), large_run));
    for limit in [1, 3, 4, 100] {
        let mut after = None;
        for _ in 0..20_usize.div_ceil(limit) {
            let page = bad.store.list_runs(&all, after, limit).unwrap();
            assert_eq!(page, good.store.list_runs(&all, after, limit).unwrap());
            after = page.next;
        }
    }
    assert_eq!(bad.store.count_runs(&all, None, 100).unwrap().total(), 20);
}

#[test]
fn a_damaged_definition_is_read_from_group_0_and_stops_no_start_after_a_sweep() {
    let folder = tempfile::tempdir().unwrap();
    let (mut shard, mut batch) = (damaged(&folder, &[Family::Definition], open_run), Batch::new());
    assert!(shard.store.definition(&[0; 32]).unwrap_err().is_damage());
    let log::StoredDefinition { digest, workflow, .. } = large_definition();
    let version = log::StoredWorkflowVersion { digest, workflow, ..Default::default() };
    let name = log::StoredWorkflow { first_version: 1, latest_version: 1, ..Default::default() };
    let key = KeyWriter::new(SYSTEM_GROUP, Family::Workflow, 4).text("ns").last(b"w").finish();
    batch.put(Table::State, key, Bytes::from(name.encode_to_vec()));
    batch.put(Table::State, definition::version_key("ns", "w", 1), Bytes::from(version.encode_to_vec()));
    shard.disk.write(batch, Durability::Buffered).unwrap();
    assert_eq!(shard.store.definition(&[0; 32]).unwrap(), Some(version.workflow));

    let record = log::Record { term: 1, ..log::Record::default() };
    let sweep = Some(log::DefinitionSweep { step: 1, begins: true, ..Default::default() });
    shard.apply(&[entry(8, &log::Record { sweep, ..record.clone() })]);
    let answers = shard.apply(&[entry(9, &log::Record { batches: vec![open_run(uid(30))], ..record.clone() })]);
    assert_eq!(answers, [RecordAnswer::Batches(vec![BatchAnswer::Applied])]);
    assert!(!shard.store.has_definition(&[0; 32]).unwrap());
    shard.apply(&[entry(10, &log::Record { definitions: vec![large_definition()], ..record })]);
    assert!(shard.store.has_definition(&[0; 32]).unwrap());
}

#[test]
fn a_run_without_a_readable_name_holds_up_no_other_timer_or_message() {
    let folder = tempfile::tempdir().unwrap();
    let (shard, mut batch) = (damaged(&folder, &[Family::Info, Family::History], large_run), Batch::new());
    for uid in (4..=8).map(uid) {
        batch.put(Table::State, timer::key(GROUP, &Timer { due: Timestamp(1), uid, kind: TimerKind::RunTimeout, step: None }), "");
        batch.put(Table::State, place::key(GROUP, place::PlaceIndex::Owed, uid, None), "");
    }
    shard.disk.write(batch, Durability::Buffered).unwrap();
    let timers: Vec<_> = shard.store.timers_after(None, Timestamp(1), 3).unwrap().iter().map(|entry| entry.timer.uid).collect();
    let owed: Vec<_> = shard.store.owed_after(None, 3).unwrap().iter().map(|entry| entry.place.uid).collect();
    assert_eq!(timers, [4, 6, 7].map(uid));
    assert_eq!(owed, timers);
}

#[test]
fn a_damaged_run_is_found_and_shown_with_the_remedy_that_works() {
    let check = |families: &[Family], make: fn(RunUid) -> log::RunBatch, remedy: &str| {
        let folder = tempfile::tempdir().unwrap();
        let shard = damaged(&folder, families, make);
        let found: Vec<String> = shard.store.damaged_runs(None).unwrap().0.iter().map(ToString::to_string).collect();
        assert!(found.len() == 1 && found[0].contains(&format!("ns/{}", uid(5))) && found[0].contains(remedy), "{found:?}");
        assert_eq!(shard.store.shown_summary(uid(5)).unwrap().unwrap().info.uid, uid(5));
    };
    check(&[Family::Head], large_run, "with `quorus runs purge`");
    check(&[Family::Head], failing_run, "with `quorus runs terminate`");
    check(&[Family::Step], open_run, "with `quorus runs terminate`");
    check(&[Family::Step, Family::History], open_run, "can't be removed");
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 50, ..ProptestConfig::default() })]

    #[test]
    fn the_history_gives_the_stored_rows(ops in ops(90)) {
        let (world, mut shard) = (World::of(&ops), Shard::new());
        shard.apply(&world.entries);
        for uid in world.runs.keys().chain(&world.purged) {
            let disk = shard.store.disk();
            let stored = head::get(disk, GROUP, *uid).unwrap().map(|(head, notes)| (head, HeadNotes { history_bytes: None, ..notes }));
            prop_assert_eq!(shard.store.exact_head(*uid).unwrap(), stored);
            let (rows, mut steps) = (rebuilt::run(disk, GROUP, *uid).unwrap(), std::collections::BTreeMap::new());
            step::visit(disk, GROUP, *uid, |step, row| {
                steps.insert(step, row);
                Ok(ControlFlow::Continue(()))
            })
            .unwrap();
            prop_assert_eq!(rows.steps, steps);
            prop_assert_eq!(rows.signals, signal::all(disk, GROUP, *uid).unwrap());
            prop_assert_eq!(rebuilt::info(disk, GROUP, *uid).unwrap(), info::get(disk, GROUP, *uid).unwrap());
        }
    }
}
