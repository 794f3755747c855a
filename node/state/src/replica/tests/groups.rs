//! Tests of a group with several shards.

use bytes::Bytes;
use quorus_engine::RunUid;
use quorus_proto::log;
use quorus_raft::{
    ShardId, StateMachine,
    disk::{Batch, Durability, Table},
};

use super::{
    fencing::{batch, cancel_requested, epoch, record, start},
    shard::{GROUP, Shard, entry},
};
use crate::{
    replica::{BatchAnswer::*, RecordAnswer, state_digest},
    store::ShardStore,
};

const TERM: u64 = 4;

/// Gives the group this number of shards, as Raft does when it makes the replica, and at a split.
fn set_shards(group: &mut Shard, count: u32) {
    let mut batch = Batch::new();
    // Key: `[group u32][kind u8]`. Value: the end of the shards.
    batch.put(Table::Meta, [&GROUP.to_be_bytes()[..], &[8]].concat(), (GROUP + count).to_be_bytes().to_vec());
    group.disk.write(batch, Durability::Buffered).unwrap();
    group.replica.restored().unwrap();
}

/// A group of three shards. The epochs of these are open.
fn group(open: &[u32]) -> Shard {
    let mut group = Shard::new();
    set_shards(&mut group, 3);
    for shard_offset in open.iter().copied() {
        assert_eq!(apply(&mut group, &log::Record { shard_offset, ..epoch(TERM) }), RecordAnswer::Epoch { opened: true });
    }
    group
}

fn apply(group: &mut Shard, record: &log::Record) -> RecordAnswer {
    group.apply(&[entry(9, record)]).remove(0)
}

fn of(shard_offset: u32, decision: log::RunBatch) -> log::RunBatch {
    log::RunBatch { shard_offset, ..decision }
}

fn stores(group: &Shard) -> [ShardStore; 3] {
    [0, 1, 2].map(|offset| ShardStore::new(group.disk.clone(), GROUP + offset))
}

fn digest(group: &Shard, shard: ShardId) -> [u8; 32] {
    state_digest(&*group.disk, shard).unwrap()
}

#[test]
fn each_decision_of_a_record_changes_its_own_shard_and_gets_its_own_answer() {
    let mut group = group(&[0, 2]);
    let without_epoch = digest(&group, GROUP + 1);
    let cancel = |uid| batch(uid, 1, &[cancel_requested()]);
    // All runs have the same id, which is taken only within a shard.
    let decisions = vec![of(2, start(1)), of(0, start(2)), of(1, start(3)), of(0, cancel(1)), of(2, cancel(1)), of(0, start(4))];
    let answers = apply(&mut group, &record(TERM, decisions));
    assert_eq!(answers, RecordAnswer::Batches(vec![Applied, Applied, StaleTerm, StaleSequence, Applied, IdTaken]));
    let has = |uid| stores(&group).map(|store| store.run_info(RunUid(uid)).unwrap().is_some());
    assert_eq!([has(1), has(2)], [[false, false, true], [true, false, false]]);
    assert_eq!(digest(&group, GROUP + 1), without_epoch);
}

#[test]
fn parts_of_shards_that_were_split_off_are_stale_and_change_nothing() {
    let mut group = group(&[0, 1, 2]);
    assert_eq!(apply(&mut group, &record(TERM, vec![of(2, start(1))])), RecordAnswer::Batches(vec![Applied]));
    set_shards(&mut group, 2);
    let before = digest(&group, GROUP + 2);

    let definition = log::StoredDefinition { digest: Bytes::from_static(&[1; 32]), workflow: Bytes::from_static(b"w"), shard_offset: 2 };
    let decisions = vec![of(2, batch(1, 1, &[cancel_requested()])), of(1, start(2))];
    let mixed = log::Record { definitions: vec![definition], mark: 7, ..record(TERM, decisions) };
    assert_eq!(apply(&mut group, &mixed), RecordAnswer::Batches(vec![StaleTerm, Applied]));
    let purge = log::Record { shard_offset: 2, purges: vec![log::PurgeRun::default()], ..record(TERM, Vec::new()) };
    assert_eq!(apply(&mut group, &purge), RecordAnswer::Batches(vec![StaleTerm]));
    assert_eq!(apply(&mut group, &log::Record { shard_offset: 2, ..epoch(TERM + 1) }), RecordAnswer::Epoch { opened: false });
    assert_eq!(digest(&group, GROUP + 2), before);
}

#[test]
fn each_shard_has_the_mark_and_the_needed_revision_because_it_may_become_a_group() {
    let mut group = group(&[0]);
    apply(&mut group, &log::Record { mark: 7, ..record(TERM, vec![start(1)]) });
    assert_eq!(stores(&group).map(|store| store.mark().unwrap()), [7, 7, 7]);
    for needed_revision in [9, 8] {
        apply(&mut group, &log::Record { needed_revision, ..record(TERM, Vec::new()) });
        assert_eq!(stores(&group).map(|store| store.needed_revision().unwrap()), [9, 9, 9]);
    }
}
