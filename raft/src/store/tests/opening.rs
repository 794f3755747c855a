//! Tests that only the end of a long log is read when it is opened, and that nothing is missed.

use std::{
    ops::Range,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
};

use openraft::{RaftLogReader, StorageHelper, storage::RaftLogStorage};
use tokio::task::yield_now;

use super::{append, apply, record, stores, task_options};
use crate::{
    Index, Options,
    disk::{Batch, Disk, Durability, MemoryDisk, Table},
    store::{LogStore, keys},
    testing::GROUP,
    types::{RaftEntry, Vote, log_id},
};

fn entries(indexes: Range<Index>) -> Vec<RaftEntry> {
    indexes.map(|index| record(1, index, &"x".repeat(1000))).collect()
}

/// The cache has room for less than 20 of the entries.
fn options() -> Options {
    Options { log_cache_bytes: 20_000, ..task_options() }
}

/// Writes a log of 1,000 entries, of which the first `applied` ones are in the state.
async fn write(disk: &Arc<MemoryDisk>, applied: Index) -> LogStore {
    let (mut log, mut state) = stores(disk.clone(), &options()).await.unwrap();
    log.save_vote(&Vote::new_committed(1, 1)).await.unwrap();
    append(&mut log, entries(0..1000)).await;
    apply(&mut state, entries(0..applied)).await;
    log
}

fn size(log: &LogStore) -> (Index, u64) {
    log.measure(|first, sizes| (first, sizes.since(first)))
}

#[tokio::test]
async fn the_old_part_of_a_log_is_measured_after_the_start() {
    let disk = Arc::new(MemoryDisk::new());
    let expected = size(&write(&disk, 1000).await);
    let (mut log, _state) = stores(disk, &options()).await.unwrap();
    assert!(!log.is_measured());
    assert_eq!(log.try_get_log_entries(0..1000).await.unwrap(), entries(0..1000), "all entries can be read");
    append(&mut log, entries(1000..1001)).await;

    assert!(log.read_older().unwrap());
    assert!(!log.is_measured(), "it is read in parts");
    while log.read_older().unwrap() {}
    assert!(log.is_measured());
    assert_eq!(size(&log), (0, expected.1 / 1000 * 1001));
}

#[tokio::test]
async fn entries_that_are_purged_before_they_were_read_are_not_missing() {
    let disk = Arc::new(MemoryDisk::new());
    let (_, whole) = size(&write(&disk, 1000).await);
    let (mut log, _state) = stores(disk, &options()).await.unwrap();
    assert!(log.read_older().unwrap());
    log.purge(log_id(1, 299)).await.unwrap();
    log.settled().await.unwrap();
    while log.read_older().unwrap() {}
    assert!(log.is_measured());
    assert_eq!(size(&log), (300, whole / 1000 * 700));
}

#[tokio::test]
async fn a_hole_is_found_before_the_start_if_the_state_lacks_the_entry_and_otherwise_after_it() {
    for applied in [500, 1000] {
        let disk = Arc::new(MemoryDisk::new());
        drop(write(&disk, applied).await);
        let mut damage = Batch::new();
        damage.delete(Table::Log, keys::log(GROUP, 600));
        disk.write(damage, Durability::Synced).unwrap();
        let error = match stores(disk, &options()).await {
            Err(error) => {
                assert_eq!(applied, 500);
                error
            }
            Ok((log, _state)) => loop {
                match log.read_older() {
                    Ok(has_read) => assert!(has_read, "the hole was not found"),
                    Err(error) => break error,
                }
            },
        };
        assert!(error.to_string().contains("hole"), "{error}");
    }
}

/// Otherwise a node with one runtime thread would answer nothing meanwhile.
#[tokio::test]
async fn other_tasks_run_while_a_long_log_is_applied_again() {
    let disk = Arc::new(MemoryDisk::new());
    drop(write(&disk, 0).await);
    let (mut log, mut state) = stores(disk, &options()).await.unwrap();
    log.save_committed(Some(log_id(1, 999))).await.unwrap();
    let turns = Arc::new(AtomicUsize::new(0));
    let counted = turns.clone();
    let other = tokio::spawn(async move {
        loop {
            counted.fetch_add(1, Ordering::Relaxed);
            yield_now().await;
        }
    });
    let opened = StorageHelper::new(&mut log, &mut state).with_id(1).get_initial_state().await.unwrap();
    other.abort();
    assert_eq!(opened.snapshot_meta.last_log_id, Some(log_id(1, 999)), "all entries are applied");
    assert!(turns.load(Ordering::Relaxed) >= 10, "{turns:?}");
}
