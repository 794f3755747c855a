use std::sync::Arc;

use super::*;
use crate::{
    disk::{Durability, MemoryDisk, RocksDisk, RocksOptions},
    testing::{GROUP, open, records},
    types::Record,
};

fn founders() -> Membership {
    let nodes: BTreeMap<ReplicaId, ReplicaLocation> = [10, 20, 30].map(|replica| (replica, ReplicaLocation { node: replica / 10 })).into();
    Membership::new(vec![nodes.keys().copied().collect()], nodes).unwrap()
}

/// Writes a replica with the id 10 of a group with three voters. Its log has the membership of the
/// group and `records` records. If `applied` is given, its state includes that entry of term 3.
fn write(disk: &dyn Disk, records: u64, applied: Option<Index>) {
    let mut batch = Batch::new();
    let mut put = |index: Index, payload| {
        let entry = RaftEntry { log_id: log_id(if index == 0 { 0 } else { 3 }, index), payload };
        batch.put(Table::Log, keys::log(GROUP, index), codec::encode_entry(&entry));
    };
    put(0, EntryPayload::Membership(founders()));
    for index in 1..=records {
        put(index, EntryPayload::Normal(Record::new(3, format!("r{index}").as_bytes())));
    }
    batch.put(Table::Meta, keys::meta(GROUP, Meta::Replica), 10_u64.to_be_bytes().to_vec());
    batch.put(Table::Meta, keys::meta(GROUP, Meta::Vote), codec::encode_vote(&Vote::new_committed(3, 20)));
    if let Some(index) = applied {
        let membership = StoredMembership::new(Some(log_id(0, 0)), founders());
        batch.put(Table::Meta, keys::meta(GROUP, Meta::Applied), codec::encode_applied(Some(log_id(3, index)), &membership));
    }
    disk.write(batch, Durability::Synced).unwrap();
}

fn recover(disk: &dyn Disk) {
    let mut batch = Batch::new();
    lead_alone(disk, GROUP, 1, 5, &mut batch).unwrap();
    disk.write(batch, Durability::Synced).unwrap();
}

async fn goes_on_alone(disk: Arc<dyn Disk>, before: &[&str]) {
    for start in ["first", "second"] {
        let (host, group) = open(&disk).await;
        let term = group.leadership().wait_for(|now| now.here).await.unwrap().term;
        assert!(term > 5, "it was elected after the recovery");
        group.propose(term, Bytes::from(start)).await.unwrap();
        assert_eq!(group.status().voters, [(10, 1)]);
        host.shutdown().await;
    }
    assert_eq!(records(&*disk), [before, &["first", "second"]].concat());
}

#[tokio::test]
async fn the_only_voter_has_all_its_records_and_accepts_new_ones() {
    let folder = tempfile::tempdir().unwrap();
    let rocks = RocksDisk::open(folder.path(), &RocksOptions::default()).unwrap();
    let disks: [Arc<dyn Disk>; 2] = [Arc::new(MemoryDisk::new()), Arc::new(rocks)];
    for disk in disks {
        write(&*disk, 3, None);
        recover(&*disk);
        goes_on_alone(disk, &["r1", "r2", "r3"]).await;
    }
}

#[tokio::test]
async fn a_log_that_its_state_has_overtaken_goes_on_after_the_state() {
    let disk: Arc<dyn Disk> = Arc::new(MemoryDisk::new());
    write(&*disk, 3, Some(8));
    assert_eq!(stored(&*disk, GROUP).unwrap().unwrap().last, Some((3, 8)));
    recover(&*disk);
    assert_eq!(stored(&*disk, GROUP).unwrap().unwrap().last, Some((5, 9)));
    goes_on_alone(disk, &[]).await;
}

#[test]
fn a_replica_tells_of_a_split_in_its_log_and_gives_up_shards() {
    let (disk, mut batch) = (MemoryDisk::new(), Batch::new());
    write(&disk, 1, None);
    let split = RaftEntry { log_id: log_id(3, 2), payload: EntryPayload::Normal(Record::split(3, GROUP + 2)) };
    batch.put(Table::Log, keys::log(GROUP, 2), codec::encode_entry(&split));
    Shards { end: GROUP + 4, split: None }.write(GROUP, &mut batch);
    let rows = [GROUP + 2, GROUP + 3, GROUP + 4].map(|shard| [&shard.to_be_bytes()[..], b"row"].concat());
    for row in &rows {
        batch.put(Table::State, row.clone(), "value");
    }
    disk.write(batch, Durability::Synced).unwrap();
    let found = stored(&disk, GROUP).unwrap().unwrap();
    assert_eq!((found.shards, found.splits), (GROUP..GROUP + 4, [GROUP + 2].into()));

    let mut batch = Batch::new();
    give_up_shards(&disk, GROUP, GROUP + 3, &mut batch).unwrap();
    disk.write(batch, Durability::Synced).unwrap();
    assert_eq!(stored(&disk, GROUP).unwrap().unwrap().shards, GROUP..GROUP + 3);
    assert_eq!(rows.map(|row| disk.get(Table::State, &row).unwrap().is_some()), [true, false, true]);
}

#[test]
fn a_stored_replica_tells_its_end_and_its_voters() {
    let disk = MemoryDisk::new();
    assert_eq!(stored(&disk, GROUP).unwrap(), None);
    write(&disk, 4, Some(2));
    let found = stored(&disk, GROUP).unwrap().unwrap();
    assert_eq!((found.replica, found.term, found.last, found.applied), (10, 3, Some((3, 4)), Some(2)));
    assert_eq!((found.voters, found.nodes), (vec![[10, 20, 30].into()], [(10, 1), (20, 2), (30, 3)].into()));
    let mut records = Vec::new();
    visit_records(&disk, GROUP, &mut |entry| {
        records.push(entry.index);
        ControlFlow::Continue(())
    })
    .unwrap();
    assert_eq!(records, [4, 3, 2, 1]);

    assert!(lead_alone(&disk, GROUP, 1, 3, &mut Batch::new()).is_err(), "somebody may have led in this term");
    recover(&disk);
    let found = stored(&disk, GROUP).unwrap().unwrap();
    assert_eq!((found.term, found.last, found.voters), (5, Some((5, 5)), vec![[10].into()]));
}
