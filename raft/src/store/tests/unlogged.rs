//! Tests of state that is written without the write-ahead log: a crash takes it back to an earlier entry, and the log
//! brings everything back.

use std::sync::Arc;

use openraft::{
    StorageHelper,
    storage::{RaftLogStorage, RaftStateMachine},
    testing::log::{StoreBuilder, Suite},
};

use super::{append, apply, record, stores, stores_of, task_options};
use crate::{
    Index,
    disk::{Batch, Disk, Durability, MemoryDisk, Table},
    store::{
        LogStore, StateStore,
        keys::{self, Meta},
    },
    testing::{GROUP, UnloggedRecords, records},
    types::{RaftEntry, Types, Vote, log_id},
};

async fn open(disk: &Arc<MemoryDisk>) -> (LogStore, StateStore) {
    let (_, log, state) = stores_of(Box::new(UnloggedRecords), disk.clone(), &task_options()).await.unwrap();
    (log, state)
}

/// Opens the stores as a Raft core does. openraft then applies what is known to be committed.
async fn start(disk: &Arc<MemoryDisk>) -> (LogStore, StateStore) {
    let (mut log, mut state) = open(disk).await;
    StorageHelper::new(&mut log, &mut state).with_id(1).get_initial_state().await.unwrap();
    (log, state)
}

fn entries(indexes: std::ops::Range<Index>) -> Vec<RaftEntry> {
    indexes.map(|index| record(1, index, &format!("r{index}"))).collect()
}

fn expected(indexes: std::ops::Range<Index>) -> Vec<String> {
    indexes.map(|index| format!("r{index}")).collect()
}

/// Writes a log of eleven entries, of which ten are committed and applied. Only the first one is applied in a logged
/// batch, because the state becomes unlogged with it.
async fn write(disk: &Arc<MemoryDisk>) -> (LogStore, StateStore) {
    let (mut log, mut state) = open(disk).await;
    log.save_vote(&Vote::new_committed(1, 1)).await.unwrap();
    append(&mut log, entries(0..10)).await;
    apply(&mut state, entries(0..1)).await;
    apply(&mut state, entries(1..6)).await;
    apply(&mut state, entries(6..10)).await;
    log.save_committed(Some(log_id(1, 9))).await.unwrap();
    append(&mut log, entries(10..11)).await;
    (log, state)
}

struct Unlogged;

impl StoreBuilder<Types, LogStore, StateStore> for Unlogged {
    async fn build(&self) -> Result<((), LogStore, StateStore), openraft::StorageError<Types>> {
        let (log, state) = open(&Arc::default()).await;
        Ok(((), log, state))
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn the_suite_of_openraft_passes_with_unlogged_state() {
    Suite::test_all(Unlogged).await.unwrap();
}

#[tokio::test]
async fn what_a_crash_loses_is_applied_again_once() {
    let disk = Arc::new(MemoryDisk::new());
    drop(write(&disk).await);
    disk.crash();
    assert_eq!(records(&*disk), ["r0"], "the rest was in memory only");
    let (_, mut state) = start(&disk).await;
    assert_eq!(state.applied_state().await.unwrap().0, Some(log_id(1, 9)));
    assert_eq!(records(&*disk), expected(0..10));

    // The process dies again and again, and each time another part of the state was flushed.
    for _ in 0..10 {
        disk.crash_keeping(usize::MAX);
        let (_, mut state) = start(&disk).await;
        assert_eq!(state.applied_state().await.unwrap().0, Some(log_id(1, 9)));
        assert_eq!(records(&*disk), expected(0..10));
    }
}

#[tokio::test]
async fn entries_are_deleted_on_disk_only_as_far_as_the_state_is_durable() {
    let disk = Arc::new(MemoryDisk::new());
    let (mut log, state) = write(&disk).await;
    log.purge(log_id(1, 5)).await.unwrap();
    assert_eq!(log.first(), 6);
    log.settled().await.unwrap();
    drop((log, state));
    disk.crash_keeping(usize::MAX);
    let (mut log, _state) = start(&disk).await;
    assert_eq!(records(&*disk), expected(0..10), "the log had all that the state lacked");
    assert_eq!(log.first(), 1, "the durable state included the first entry");

    disk.write(Batch::new(), Durability::Flushed).unwrap();
    log.purge(log_id(1, 7)).await.unwrap();
    log.settled().await.unwrap();
    disk.crash_keeping(usize::MAX);
    let (log, _state) = start(&disk).await;
    assert_eq!(log.first(), 8);
    assert_eq!(records(&*disk), expected(0..10));
}

#[tokio::test]
async fn logged_state_becomes_unlogged_and_stays_so() {
    let disk = Arc::new(MemoryDisk::new());
    {
        let (mut log, mut state) = stores(disk.clone(), &task_options()).await.unwrap();
        log.save_vote(&Vote::new_committed(1, 1)).await.unwrap();
        append(&mut log, entries(0..10)).await;
        apply(&mut state, entries(0..4)).await;
    }
    let in_old_place = || disk.get(Table::Meta, &keys::meta(GROUP, Meta::Applied)).unwrap().is_some();
    let (_, mut state) = open(&disk).await;
    assert_eq!(state.applied_state().await.unwrap().0, Some(log_id(1, 3)));
    assert!(in_old_place(), "opening changes nothing");
    apply(&mut state, entries(4..6)).await;
    assert!(!in_old_place());
    apply(&mut state, entries(6..8)).await;
    disk.write(Batch::new(), Durability::Synced).unwrap();
    disk.crash();
    assert_eq!(records(&*disk), expected(0..6));

    // This state machine does not ask for unlogged state.
    let (_, mut state) = stores(disk.clone(), &task_options()).await.unwrap();
    assert_eq!(state.applied_state().await.unwrap().0, Some(log_id(1, 5)));
    apply(&mut state, entries(6..9)).await;
    assert!(!in_old_place());
    assert_eq!(records(&*disk), expected(0..9));
}

#[tokio::test]
async fn an_installed_snapshot_is_durable_and_the_log_goes_on_after_it() {
    let (_, mut from) = stores(Arc::new(MemoryDisk::new()), &task_options()).await.unwrap();
    apply(&mut from, entries(0..21)).await;
    let snapshot = from.get_current_snapshot().await.unwrap().unwrap();

    let disk = Arc::new(MemoryDisk::new());
    let (mut log, mut state) = write(&disk).await;
    state.install_snapshot(&snapshot.meta, snapshot.snapshot).await.unwrap();
    // openraft purges the log as soon as the snapshot is installed.
    log.purge(log_id(1, 20)).await.unwrap();
    append(&mut log, entries(21..23)).await;
    drop((log, state));
    disk.crash();
    let (_, mut state) = start(&disk).await;
    assert_eq!(state.applied_state().await.unwrap().0, Some(log_id(1, 20)));
    assert_eq!(records(&*disk), expected(0..21));

    apply(&mut state, entries(21..22)).await;
    apply(&mut state, entries(22..23)).await;
    disk.write(Batch::new(), Durability::Synced).unwrap();
    disk.crash();
    assert_eq!(records(&*disk), expected(0..22), "the first entry after the snapshot is applied in a logged batch");
    let (mut log, _) = open(&disk).await;
    assert_eq!(log.get_log_state().await.unwrap().last_log_id, Some(log_id(1, 22)));
}
