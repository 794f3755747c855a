//! Tests that entries are deferred only while they are not needed, and that none is lost.

use std::{
    sync::{Arc, OnceLock, Weak},
    time::Duration,
};

use bytes::Bytes;
use openraft::{
    EntryPayload, RaftSnapshotBuilder, StorageHelper,
    entry::RaftEntry as _,
    storage::{RaftLogStorage, RaftStateMachine},
};
use tokio::time::{Instant, sleep, timeout};

use super::{append, apply, record, rows, stores, stores_of, stores_with_shared, task_options};
use crate::{
    ApplyError, Entry, Index, StateMachine,
    disk::{Batch, MemoryDisk},
    store::{StateShared, StateStore},
    testing::Records,
    types::{RaftEntry, Vote, log_id},
};

fn records(indexes: std::ops::Range<Index>) -> Vec<RaftEntry> {
    indexes.map(|index| record(1, index, "x")).collect()
}

fn count(disk: &Arc<MemoryDisk>) -> usize {
    rows(disk.as_ref()).len()
}

#[tokio::test(start_paused = true)]
async fn deferred_entries_are_applied_together_when_their_time_is_over() {
    let disk = Arc::new(MemoryDisk::new());
    let (shared, _log, mut state) = stores_with_shared(disk.clone(), &task_options()).await.unwrap();
    let mut timer = state.allow_deferral();
    let began = Instant::now();
    let ended = tokio::spawn(async move {
        assert!(timer.ended().await);
        (began.elapsed(), timer)
    });
    let before = disk.unsynced_batches();
    for index in 1..10 {
        apply(&mut state, records(index..index + 1)).await;
        sleep(Duration::from_millis(1)).await;
    }
    assert_eq!((count(&disk), *shared.applied().borrow()), (0, 0));
    let (elapsed, mut timer) = ended.await.unwrap();
    assert!((1000..1005).contains(&elapsed.as_millis()), "{elapsed:?}");
    state.apply_deferred().unwrap();
    assert_eq!((count(&disk), *shared.applied().borrow()), (9, 9));
    assert_eq!(disk.unsynced_batches(), before + 1, "they are written at once");

    // The timer does not run while nothing is deferred.
    assert!(timeout(Duration::from_secs(3600), timer.ended()).await.is_err());
    apply(&mut state, records(10..11)).await;
    assert!(timer.ended().await);
    drop(state);
    assert!(!timer.ended().await, "the store is gone");
}

#[tokio::test(start_paused = true)]
async fn a_waiting_reader_ends_the_deferral() {
    let disk = Arc::new(MemoryDisk::new());
    let (shared, _log, mut state) = stores_with_shared(disk.clone(), &task_options()).await.unwrap();
    let mut timer = state.allow_deferral();
    // The entry is deferred already.
    apply(&mut state, records(1..3)).await;
    let asked = Instant::now();
    shared.want(2);
    assert!(timer.ended().await);
    assert_eq!(asked.elapsed(), Duration::ZERO);
    state.apply_deferred().unwrap();
    assert_eq!(count(&disk), 2);

    // The entry is not committed yet.
    shared.want(4);
    apply(&mut state, records(3..4)).await;
    apply(&mut state, records(4..5)).await;
    assert_eq!(count(&disk), 4);
    apply(&mut state, records(5..6)).await;
    assert_eq!(count(&disk), 4, "nobody waits for this one");
}

/// A state machine for whose records something begins to wait when it was just asked about them.
struct WaitedForLate {
    shared: Arc<OnceLock<Weak<StateShared>>>,
}

impl StateMachine for WaitedForLate {
    fn apply(&mut self, entries: &[Entry], batch: &mut Batch) -> Result<Vec<Bytes>, ApplyError> {
        Records.apply(entries, batch)
    }

    fn is_urgent(&mut self, _entry: &Entry) -> bool {
        // This is what `Group::apply_known` does.
        let shared = self.shared.get().and_then(Weak::upgrade).unwrap();
        if let Some(last) = shared.last_deferred() {
            shared.want(last);
        }
        false
    }

    fn applied(&mut self, _index: Index) {}

    fn restored(&mut self) -> Result<(), ApplyError> {
        Ok(())
    }
}

#[tokio::test(start_paused = true)]
async fn what_begins_to_wait_while_an_entry_is_being_deferred_ends_the_deferral() {
    let known = Arc::new(OnceLock::new());
    let machine = WaitedForLate { shared: known.clone() };
    let (shared, _log, mut state) = stores_of(Box::new(machine), Arc::new(MemoryDisk::new()), &task_options()).await.unwrap();
    known.set(Arc::downgrade(&shared)).unwrap();
    let mut timer = state.allow_deferral();
    apply(&mut state, records(1..2)).await;
    let deferred = Instant::now();
    assert!(timer.ended().await);
    assert_eq!(deferred.elapsed(), Duration::ZERO);
}

#[tokio::test]
async fn some_entries_are_applied_at_once_with_all_that_were_deferred() {
    let disk = Arc::new(MemoryDisk::new());
    let (_log, mut state) = stores(disk.clone(), &task_options()).await.unwrap();
    let _timer = state.allow_deferral();
    apply(&mut state, records(1..3)).await;
    assert_eq!(count(&disk), 0);
    apply(&mut state, vec![record(1, 3, "urgent")]).await;
    assert_eq!(count(&disk), 3);

    apply(&mut state, records(4..6)).await;
    assert_eq!(count(&disk), 3);
    apply(&mut state, vec![RaftEntry::new(log_id(2, 6), EntryPayload::Blank)]).await;
    assert_eq!(count(&disk), 5, "a new leader's first entry");

    for index in 7..7 + 128 {
        assert_eq!(count(&disk), 5);
        apply(&mut state, records(index..index + 1)).await;
    }
    assert_eq!(count(&disk), 5 + 128, "many entries");
    apply(&mut state, vec![record(1, 7 + 128, &"x".repeat(4 << 20))]).await;
    assert_eq!(count(&disk), 5 + 129, "many bytes");
}

#[tokio::test]
async fn openraft_sees_a_state_with_the_deferred_entries() {
    let disk = Arc::new(MemoryDisk::new());
    let (_log, mut state) = stores(disk.clone(), &task_options()).await.unwrap();
    let _timer = state.allow_deferral();
    apply(&mut state, records(1..3)).await;
    assert_eq!(state.applied_state().await.unwrap().0, Some(log_id(1, 2)));
    apply(&mut state, records(3..4)).await;
    assert_eq!(state.get_current_snapshot().await.unwrap().unwrap().meta.last_log_id, Some(log_id(1, 3)));
    apply(&mut state, records(4..5)).await;
    let mut builder = state.get_snapshot_builder().await;
    // The snapshot has the state as of now.
    apply(&mut state, vec![record(1, 5, "urgent")]).await;
    assert_eq!(builder.build_snapshot().await.unwrap().meta.last_log_id, Some(log_id(1, 4)));
}

/// Opens the stores as a Raft core does. openraft then applies what is known to be committed.
async fn start(disk: &Arc<MemoryDisk>) -> StateStore {
    let (mut log, mut state) = stores(disk.clone(), &task_options()).await.unwrap();
    let _timer = state.allow_deferral();
    StorageHelper::new(&mut log, &mut state).with_id(1).get_initial_state().await.unwrap();
    state
}

#[tokio::test]
async fn deferred_entries_that_a_crash_loses_are_applied_from_the_log() {
    let disk = Arc::new(MemoryDisk::new());
    {
        let (mut log, mut state) = stores(disk.clone(), &task_options()).await.unwrap();
        let _timer = state.allow_deferral();
        log.save_vote(&Vote::new_committed(1, 1)).await.unwrap();
        append(&mut log, records(0..6)).await;
        apply(&mut state, vec![record(1, 0, "urgent")]).await;
        apply(&mut state, records(1..6)).await;
        log.save_committed(Some(log_id(1, 5))).await.unwrap();
        append(&mut log, records(6..7)).await;
        assert_eq!(count(&disk), 1);
    }
    disk.crash();
    let mut state = start(&disk).await;
    assert_eq!(state.applied_state().await.unwrap().0, Some(log_id(1, 5)));
    assert_eq!(count(&disk), 6, "each record once");
    // Killed again, this time without a loss of power.
    drop(state);
    assert_eq!(start(&disk).await.applied_state().await.unwrap().0, Some(log_id(1, 5)));
    assert_eq!(count(&disk), 6);
}

/// A state machine that applies its entries only after another task has run.
struct WaitsForATask;

impl StateMachine for WaitsForATask {
    fn apply(&mut self, entries: &[Entry], batch: &mut Batch) -> Result<Vec<Bytes>, ApplyError> {
        let (has_run, wait) = std::sync::mpsc::channel();
        tokio::spawn(async move { has_run.send(()) });
        wait.recv_timeout(Duration::from_secs(30)).map_err(|_| ApplyError::new("no other task has run"))?;
        Records.apply(entries, batch)
    }

    fn applied(&mut self, _index: Index) {}

    fn restored(&mut self) -> Result<(), ApplyError> {
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn other_tasks_run_while_a_replica_catches_up() {
    let disk = Arc::new(MemoryDisk::new());
    let (_shared, _log, mut state) = stores_of(Box::new(WaitsForATask), disk.clone(), &task_options()).await.unwrap();
    tokio::spawn(async move { apply(&mut state, records(1..101)).await }).await.unwrap();
    assert_eq!(count(&disk), 100);
}
