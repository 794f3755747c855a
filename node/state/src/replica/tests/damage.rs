//! Tests of removals on a RocksDB whose files have a flipped bit.

use std::{fs, ops::ControlFlow, sync::Arc};

use proptest::prelude::*;
use quorus_engine::{Event, EventKind, Failure, Payload, RunHead, RunInfo, RunStatus, RunUid, Timestamp};
use quorus_proto::log;
use quorus_raft::disk::{Batch, Disk, Durability, RocksDisk, RocksOptions};

use super::{
    purge::keys_of,
    requests::run,
    shard::{GROUP, Shard, entry},
    world::{World, ops},
};
use crate::{
    codec::encode_event_of,
    formats::Format,
    store::{head, key::Family, neighbours::between, reader::Reader},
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
    let signal = EventKind::SignalReceived { name: "go".into(), id: String::new(), payload: Some(payload), principal: Default::default() };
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

fn with_runs(mut shard: Shard) -> Shard {
    let record = log::Record { term: 1, ..log::Record::default() };
    shard.apply(&[
        entry(1, &log::Record { open_epoch: Some(log::OpenEpoch::default()), ..record.clone() }),
        entry(2, &log::Record { index_runs: Some(log::IndexRuns::default()), ..record.clone() }),
        entry(3, &log::Record { batches: (1..=20).map(uid).map(large_run).collect(), counts_bytes: true, ..record }),
    ]);
    shard
}

/// A replica that can't read these rows of run 5.
fn damaged(folder: &tempfile::TempDir, families: &[Family]) -> Shard {
    let open = || -> Arc<dyn Disk> { Arc::new(RocksDisk::open(folder.path(), &RocksOptions::default()).unwrap()) };
    with_runs(Shard::on(open())).disk.write(Batch::new(), Durability::Flushed).unwrap();
    let ranges = || families.iter().map(|family| between(GROUP, *family, uid(5), uid(5)));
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

fn removal(leader: &Shard, runs: &[u32], format: Format) -> log::Record {
    let runs = leader.store.without_deliveries(runs.iter().copied().map(uid).collect()).unwrap();
    let purges = runs.iter().filter_map(|run| run.removal(format)).collect();
    log::Record { term: 1, purges, remembers_purges: true, ..log::Record::default() }
}

#[test]
fn a_damaged_run_and_its_neighbours_are_removed_with_the_same_result_as_on_a_good_replica() {
    let around: Vec<u32> = (1..20).filter(|run| *run != 5).collect();
    for family in [Family::History, Family::Payload, Family::Signal, Family::Info, Family::Head] {
        for rounds in [vec![(1..20).collect()], vec![around.clone(), vec![5]]] {
            let folder = tempfile::tempdir().unwrap();
            let (mut bad, mut good) = (damaged(&folder, &[family]), with_runs(Shard::new()));
            for runs in rounds {
                let record = removal(&bad, &runs, Format::V6);
                assert_eq!(record, removal(&good, &runs, Format::V6), "{family:?}");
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
    let cases = [
        (vec![Family::Head], Format::V5),
        (vec![Family::Head, Family::History], Format::V6),
        (vec![Family::Info, Family::History], Format::V6),
    ];
    for (families, format) in cases {
        let folder = tempfile::tempdir().unwrap();
        let mut shard = damaged(&folder, &families);
        let record = removal(&shard, &Vec::from_iter(1..=20), format);
        shard.apply(&[entry(9, &record)]);
        let left = (1..=20).filter(|run| shard.store.current_uid("ns", &uid(*run).to_string()).unwrap().is_some());
        assert_eq!(left.collect::<Vec<_>>(), [5], "{families:?}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 50, ..ProptestConfig::default() })]

    #[test]
    fn the_history_gives_the_stored_head(ops in ops(90)) {
        let (world, mut shard) = (World::of(&ops), Shard::new());
        shard.apply(&world.entries);
        for uid in world.runs.keys().chain(&world.purged) {
            let rebuilt = shard.store.rebuild_head(*uid).unwrap().map(|(head, _)| RunHead { output: None, ..head });
            prop_assert_eq!(rebuilt, head::get(shard.store.disk(), GROUP, *uid).unwrap().map(|(head, _)| head));
        }
    }
}
