//! Runs openraft's test suite for stores on both kinds of disks, and tests what the suite does not
//! cover.

mod deferral;
mod opening;
mod unlogged;

use std::{sync::Arc, time::Duration};

use openraft::{
    EntryPayload, RaftLogReader, StorageHelper,
    entry::RaftEntry as _,
    storage::{IOFlushed, RaftLogStorage, RaftStateMachine},
    testing::log::{StoreBuilder, Suite},
    type_config::TypeConfigExt,
};
use quorus_proto::peer::RaftSnapshotEnd;
use tokio::time::Instant;

use super::{
    DeferralTimer, LogStore, Outgoing, Progress, SnapshotData, StateShared, StateStore, StoreError, Transfer,
    staging::{Arrival, StagingLock},
};
use crate::{
    Index, Options, StateMachine, WriterMode, applied_state,
    disk::{Batch, Disk, Durability, MemoryDisk, RocksDisk, RocksOptions, Table},
    log_holds_state,
    store::{
        keys::{self, Meta},
        writer::{Alarm, Writer},
    },
    testing::{GROUP, Records},
    types::{RaftEntry, Record, Types, Vote, log_id},
};

async fn stores(disk: Arc<dyn Disk>, options: &Options) -> Result<(LogStore, StateStore), StoreError> {
    let (_, log, state) = stores_with_shared(disk, options).await?;
    Ok((log, state))
}

async fn stores_with_shared(disk: Arc<dyn Disk>, options: &Options) -> Result<(Arc<StateShared>, LogStore, StateStore), StoreError> {
    stores_of(Box::new(Records), disk, options).await
}

async fn stores_of(
    machine: Box<dyn StateMachine>,
    disk: Arc<dyn Disk>,
    options: &Options,
) -> Result<(Arc<StateShared>, LogStore, StateStore), StoreError> {
    let alarm = Alarm::new();
    let writer = Writer::start(Arc::clone(&disk), options.writer, alarm.clone(), &quorus_tasks::Tasks::default()).unwrap();
    let log = LogStore::open(GROUP, Arc::clone(&disk), writer, options)?;
    let shared = StateShared::new(GROUP..GROUP + 1, disk, alarm, machine, Default::default());
    let state = StateStore::open(&shared, log.clone()).await?;
    Ok((shared, log, state))
}

struct OnMemory;
struct OnRocks;
struct Deferring;

impl StoreBuilder<Types, LogStore, StateStore> for OnMemory {
    async fn build(&self) -> Result<((), LogStore, StateStore), openraft::StorageError<Types>> {
        // The cache holds almost nothing, so that reads need the disk.
        let options = Options { log_cache_bytes: 200, writer: WriterMode::Task { sync_max: Duration::ZERO }, ..Options::default() };
        let (log, state) = stores(Arc::new(MemoryDisk::new()), &options).await.unwrap();
        Ok(((), log, state))
    }
}

impl StoreBuilder<Types, LogStore, StateStore, tempfile::TempDir> for OnRocks {
    async fn build(&self) -> Result<(tempfile::TempDir, LogStore, StateStore), openraft::StorageError<Types>> {
        let folder = tempfile::tempdir().unwrap();
        let disk = RocksDisk::open(folder.path(), &RocksOptions::default()).unwrap();
        let (log, state) = stores(Arc::new(disk), &Options::default()).await.unwrap();
        Ok((folder, log, state))
    }
}

impl StoreBuilder<Types, LogStore, StateStore, DeferralTimer> for Deferring {
    async fn build(&self) -> Result<(DeferralTimer, LogStore, StateStore), openraft::StorageError<Types>> {
        let (log, mut state) = stores(Arc::new(MemoryDisk::new()), &task_options()).await.unwrap();
        Ok((state.allow_deferral(), log, state))
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn the_suite_of_openraft_passes_on_the_memory_disk() {
    Suite::test_all(OnMemory).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn the_suite_of_openraft_passes_on_the_rocks_disk() {
    Suite::test_all(OnRocks).await.unwrap();
}

/// For openraft, a replica that defers entries behaves like any other.
#[tokio::test]
#[ignore = "slow"]
async fn the_suite_of_openraft_passes_while_entries_are_deferred() {
    Suite::test_all(Deferring).await.unwrap();
}

fn record(term: u64, index: Index, record: &str) -> RaftEntry {
    RaftEntry::new(log_id(term, index), EntryPayload::Normal(Record::new(term, record.as_bytes())))
}

async fn append(log: &mut LogStore, entries: Vec<RaftEntry>) {
    let (sender, receiver) = Types::oneshot();
    log.append(entries, IOFlushed::signal(sender)).await.unwrap();
    receiver.await.unwrap().unwrap();
}

fn task_options() -> Options {
    Options { writer: WriterMode::Task { sync_max: Duration::ZERO }, ..Options::default() }
}

#[tokio::test]
async fn what_was_flushed_survives_a_loss_of_power() {
    let disk = Arc::new(MemoryDisk::new());
    let (mut log, _) = stores(disk.clone(), &task_options()).await.unwrap();
    let vote = Vote::new_committed(3, 1);
    log.save_vote(&vote).await.unwrap();
    append(&mut log, vec![record(3, 0, "a"), record(3, 1, "b")]).await;
    log.save_committed(Some(log_id(3, 1))).await.unwrap();
    append(&mut log, vec![record(3, 2, "c")]).await;
    disk.crash();

    let (mut log, _) = stores(disk, &task_options()).await.unwrap();
    assert_eq!(log.read_vote().await.unwrap(), Some(vote));
    assert_eq!(log.read_committed().await.unwrap(), Some(log_id(3, 1)));
    let entries = log.try_get_log_entries(0..).await.unwrap();
    assert_eq!(entries, [record(3, 0, "a"), record(3, 1, "b"), record(3, 2, "c")]);
}

#[tokio::test]
async fn a_truncated_end_does_not_come_back_when_its_write_ends_late() {
    let disk = Arc::new(MemoryDisk::new());
    let options = Options { log_cache_bytes: 0, ..task_options() };
    let (mut log, _) = stores(disk.clone(), &options).await.unwrap();
    log.save_vote(&Vote::new_committed(2, 1)).await.unwrap();
    // The writer does not run here before the test waits. So the appends are still queued when the
    // log is truncated.
    log.append(vec![record(1, 0, "a"), record(1, 1, "old"), record(1, 2, "older")], IOFlushed::noop()).await.unwrap();
    log.truncate_after(Some(log_id(1, 0))).await.unwrap();
    append(&mut log, vec![record(2, 1, "new")]).await;
    let expected = [record(1, 0, "a"), record(2, 1, "new")];
    assert_eq!(log.try_get_log_entries(0..9).await.unwrap(), expected);

    let (mut log, _) = stores(disk, &options).await.unwrap();
    assert_eq!(log.try_get_log_entries(0..9).await.unwrap(), expected);
}

#[tokio::test]
async fn a_hole_in_the_log_is_refused() {
    let disk = Arc::new(MemoryDisk::new());
    let (mut log, _) = stores(disk.clone(), &task_options()).await.unwrap();
    log.save_vote(&Vote::new_committed(1, 1)).await.unwrap();
    append(&mut log, (0..5).map(|index| record(1, index, "x")).collect()).await;
    let mut damage = Batch::new();
    damage.delete(Table::Log, keys::log(GROUP, 3));
    disk.write(damage, Durability::Synced).unwrap();
    let error = stores(disk, &task_options()).await.err().unwrap();
    assert!(error.to_string().contains("hole"), "{error}");
}

#[tokio::test]
async fn a_log_that_ends_before_what_was_committed_is_refused() {
    let disk = Arc::new(MemoryDisk::new());
    let (mut log, _) = stores(disk.clone(), &task_options()).await.unwrap();
    log.save_vote(&Vote::new_committed(1, 1)).await.unwrap();
    append(&mut log, (0..3).map(|index| record(1, index, "x")).collect()).await;
    log.save_committed(Some(log_id(1, 2))).await.unwrap();
    append(&mut log, vec![record(1, 3, "x")]).await;
    let mut damage = Batch::new();
    damage.delete(Table::Log, keys::log(GROUP, 3));
    damage.delete(Table::Log, keys::log(GROUP, 2));
    disk.write(damage, Durability::Synced).unwrap();
    let error = stores(disk, &task_options()).await.err().unwrap();
    assert!(error.to_string().contains("was committed"), "{error}");
}

#[tokio::test]
async fn a_failed_write_raises_the_alarm_and_is_not_tried_again() {
    let disk = Arc::new(MemoryDisk::new());
    let alarm = Alarm::new();
    let writer =
        Writer::start(disk.clone(), WriterMode::Task { sync_max: Duration::ZERO }, alarm.clone(), &quorus_tasks::Tasks::default()).unwrap();
    let mut log = LogStore::open(GROUP, disk.clone(), writer, &task_options()).unwrap();
    disk.fail_writes();
    assert!(log.save_vote(&Vote::new(1, 1)).await.is_err());
    assert!(alarm.raised());
    // The disk works again. But it may have lost earlier writes, so the writer must not use it.
    disk.crash();
    assert!(log.save_vote(&Vote::new(2, 1)).await.is_err());
}

/// Stages a snapshot of five records on a disk that holds another state. The power fails during the
/// installation, when `batches` unsynced batches have reached the disk.
#[tokio::test]
async fn an_interrupted_installation_is_finished_at_the_next_open() {
    for batches in 0..2 {
        let source = Arc::new(MemoryDisk::new());
        let (_, mut from) = stores(source, &task_options()).await.unwrap();
        let entries = (0..5).map(|index| Ok((record(1, index, &format!("new {index}")), None)));
        from.apply(futures::stream::iter(entries)).await.unwrap();
        let snapshot = from.get_current_snapshot().await.unwrap().unwrap();

        let disk = Arc::new(MemoryDisk::new());
        let (_, mut to) = stores(disk.clone(), &task_options()).await.unwrap();
        to.apply(futures::stream::iter((0..9).map(|index| Ok((record(1, index, "old"), None))))).await.unwrap();
        {
            // Do the first steps of an installation by hand: stage, sync the marker, delete the old
            // state. Then the power fails.
            let mut position = outgoing(snapshot.snapshot).start();
            let mut arrival = Arrival::begin(GROUP, disk.as_ref(), &StagingLock::default(), 0).unwrap().unwrap();
            while let Some(chunk) = position.next_chunk().unwrap() {
                arrival.stage(GROUP, disk.as_ref(), chunk).unwrap();
            }
            arrival.write_rest(disk.as_ref()).unwrap();
            let applied = crate::store::codec::encode_applied(snapshot.meta.last_log_id, &snapshot.meta.last_membership);
            let mut marker = Batch::new();
            marker.put(Table::Meta, keys::meta(GROUP, keys::Meta::Installing), applied);
            disk.write(marker, Durability::Synced).unwrap();
            let mut wipe = Batch::new();
            wipe.delete_range(Table::State, keys::state(GROUP), keys::state_end(GROUP));
            disk.write(wipe, Durability::Buffered).unwrap();
        }
        disk.crash_keeping(batches);

        let (_, mut state) = stores(disk.clone(), &task_options()).await.unwrap();
        assert_eq!(state.applied_state().await.unwrap().0, Some(log_id(1, 4)));
        let rows = rows(disk.as_ref());
        let expected: Vec<_> = (0..5_u64)
            .map(|index| ([&GROUP.to_be_bytes()[..], &index.to_be_bytes()].concat(), format!("new {index}").into_bytes()))
            .collect();
        assert_eq!(rows, expected, "nothing old, nothing staged is left");
    }
}

fn outgoing(data: SnapshotData) -> Arc<Outgoing> {
    let SnapshotData::View(outgoing) = data else { panic!("not a view") };
    outgoing
}

/// Entries whose state has several chunks.
fn large_records() -> Vec<RaftEntry> {
    (0..8).map(|index| record(1, index, &format!("{index}{}", "x".repeat(100_000)))).collect()
}

/// Lets an installation take more and more steps, until it ends. After each number of steps the
/// power fails, and some of the unsynced batches have reached the disk.
#[tokio::test]
async fn wherever_the_power_fails_a_snapshot_is_installed_whole_or_not_at_all() {
    let source = Arc::new(MemoryDisk::new());
    let (_, mut from) = stores(source.clone(), &task_options()).await.unwrap();
    apply(&mut from, large_records()).await;
    for steps in 0..200 {
        let disk = Arc::new(MemoryDisk::new());
        let (_, mut to) = stores(disk.clone(), &task_options()).await.unwrap();
        apply(&mut to, vec![record(1, 0, "old")]).await;
        disk.write(Batch::new(), Durability::Synced).unwrap();
        let before = rows(disk.as_ref());
        let snapshot = from.get_current_snapshot().await.unwrap().unwrap();
        let mut installing = Box::pin(to.install_snapshot(&snapshot.meta, snapshot.snapshot));
        let mut done = false;
        for _ in 0..steps {
            done = futures::poll!(&mut installing).is_ready();
            if done {
                break;
            }
            tokio::task::yield_now().await;
        }
        drop(installing);
        drop(to);
        // The writer ends when it has written what is queued.
        while Arc::strong_count(&disk) > 1 {
            tokio::task::yield_now().await;
        }
        disk.crash_keeping(steps % 4);

        let (_, mut to) = stores(disk.clone(), &task_options()).await.unwrap();
        let applied = to.applied_state().await.unwrap().0;
        let expected = if applied == Some(log_id(1, 0)) { before } else { rows(source.as_ref()) };
        assert!(rows(disk.as_ref()) == expected, "after {steps} steps the state at {applied:?} is another one");
        if done {
            assert_eq!(applied, Some(log_id(1, 7)));
            return;
        }
    }
    panic!("the installation does not end");
}

#[tokio::test]
async fn a_broken_transfer_goes_on_after_the_chunks_that_have_arrived() {
    let source = Arc::new(MemoryDisk::new());
    let (_, mut from) = stores(source.clone(), &task_options()).await.unwrap();
    apply(&mut from, large_records()).await;
    let expected = rows(source.as_ref());
    let disk = Arc::new(MemoryDisk::new());
    let (_, mut to) = stores(disk.clone(), &task_options()).await.unwrap();
    let staging_lock = StagingLock::default();
    {
        // Two chunks are sent, and one arrives.
        let outgoing = outgoing(from.get_current_snapshot().await.unwrap().unwrap().snapshot);
        let transfer = Transfer::new(Arc::clone(&outgoing), 2);
        assert!(!transfer.has_begun());
        let (mut position, progress) = (outgoing.start(), Progress::of(&transfer));
        let mut arrival = Arrival::begin(GROUP, disk.as_ref(), &staging_lock, outgoing.id()).unwrap().unwrap();
        arrival.stage(GROUP, disk.as_ref(), position.next_chunk().unwrap().unwrap()).unwrap();
        progress.passed(&position);
        position.next_chunk().unwrap().unwrap();
        progress.passed(&position);
    }

    apply(&mut from, vec![record(1, 8, "later")]).await;
    let snapshot = from.get_current_snapshot().await.unwrap().unwrap();
    assert_eq!(snapshot.meta.last_log_id, Some(log_id(1, 7)), "the state that was being sent");
    let outgoing = outgoing(snapshot.snapshot);
    let transfer = Transfer::new(Arc::clone(&outgoing), 2);
    assert!(transfer.has_begun());
    let staged = staging_lock.try_lock().unwrap().of(outgoing.id());
    assert_eq!(staged.chunks, 1);
    let other = RaftSnapshotEnd { bytes: staged.bytes + 1, ..staged.clone() };
    assert!(Arrival::resume(&staging_lock, outgoing.id(), &other).is_none(), "other chunks");
    assert!(Arrival::resume(&staging_lock, outgoing.id() ^ 2, &staged).is_none(), "another snapshot");
    assert_eq!(transfer.resume(&other).seal().chunks, 0, "chunks that were never sent");

    let mut position = transfer.resume(&staged);
    let mut arrival = Arrival::resume(&staging_lock, outgoing.id(), &staged).unwrap();
    while let Some(chunk) = position.next_chunk().unwrap() {
        arrival.stage(GROUP, disk.as_ref(), chunk).unwrap();
    }
    assert!(arrival.contents().is_sealed_by(&position.seal()));
    to.install_snapshot(&snapshot.meta, SnapshotData::Staged(arrival)).await.unwrap();
    assert!(rows(disk.as_ref()) == expected, "both replicas have the same state");

    transfer.installed();
    drop(outgoing);
    let next = from.get_current_snapshot().await.unwrap().unwrap();
    assert_eq!(next.meta.last_log_id, Some(log_id(1, 8)), "nothing keeps the old state any more");
}

/// All keys and values in the table `State`.
fn rows(disk: &dyn Disk) -> Vec<(Vec<u8>, Vec<u8>)> {
    let mut rows = Vec::new();
    disk.scan(Table::State, &[], &[0xff; 8], crate::disk::Order::Forward, &mut |key, value| {
        rows.push((key.to_vec(), value.to_vec()));
        std::ops::ControlFlow::Continue(())
    })
    .unwrap();
    rows
}

async fn apply(state: &mut StateStore, entries: Vec<RaftEntry>) {
    state.apply(futures::stream::iter(entries.into_iter().map(|entry| Ok((entry, None))))).await.unwrap();
}

/// Opens the stores as a Raft core does. Returns the index of the last log entry, and of the last
/// applied entry.
async fn opened(disk: &Arc<MemoryDisk>) -> (Option<Index>, Option<Index>) {
    let (mut log, mut state) = stores(disk.clone(), &task_options()).await.unwrap();
    StorageHelper::new(&mut log, &mut state).with_id(1).get_initial_state().await.unwrap();
    let (last, applied) = (log.get_log_state().await.unwrap().last_log_id, state.applied_state().await.unwrap().0);
    (last.map(|last| last.index), applied.map(|applied| applied.index))
}

/// A new leader replaces the end of this replica's log. The other replicas commit the new entry
/// before this replica has written it.
#[tokio::test(start_paused = true)]
async fn wherever_the_power_fails_the_state_has_the_log_that_it_stands_on() {
    let slow = Options { writer: WriterMode::Task { sync_max: Duration::from_secs(1) }, ..Options::default() };
    for kept in 0..4 {
        let disk = Arc::new(MemoryDisk::new());
        let mut made = Batch::new();
        made.put(Table::Meta, keys::meta(GROUP, Meta::Replica), 1_u64.to_be_bytes().to_vec());
        disk.write(made, Durability::Synced).unwrap();
        let (mut log, mut state) = stores(disk.clone(), &slow).await.unwrap();
        log.save_vote(&Vote::new_committed(1, 1)).await.unwrap();
        append(&mut log, (0..6).map(|index| record(1, index, "old")).collect()).await;
        log.save_vote(&Vote::new_committed(2, 2)).await.unwrap();
        log.truncate_after(Some(log_id(1, 2))).await.unwrap();
        log.append(vec![record(2, 3, "new")], IOFlushed::noop()).await.unwrap();
        apply(&mut state, (0..3).map(|index| record(1, index, "old")).chain([record(2, 3, "new")]).collect()).await;
        disk.crash_keeping(kept);
        // Check this before the disk is opened again, because opening adapts the log to the state.
        let state = applied_state(&*disk.view(), GROUP).unwrap().unwrap();
        assert!(
            log_holds_state(&*disk.view(), GROUP).unwrap(),
            "{kept} batches kept: the log lacks entry {} of term {}",
            state.index,
            state.term
        );
        let (last, applied) = opened(&disk).await;
        assert!(applied <= last, "{kept} batches kept: the state is at {applied:?}, the log ends at {last:?}");
    }
}

#[tokio::test]
async fn a_log_that_its_state_has_overtaken_goes_on_after_the_state() {
    // In the first case the log ends with entries that never committed. In the second case it ends
    // too early.
    for (last, applied) in [(6, log_id(2, 3)), (3, log_id(2, 5))] {
        let disk = Arc::new(MemoryDisk::new());
        let (mut log, mut state) = stores(disk.clone(), &task_options()).await.unwrap();
        log.save_vote(&Vote::new_committed(2, 1)).await.unwrap();
        append(&mut log, (0..last).map(|index| record(1, index, "old")).collect()).await;
        apply(&mut state, vec![record(2, applied.index, "new")]).await;
        for _ in 0..2 {
            assert_eq!(opened(&disk).await, (Some(applied.index), Some(applied.index)));
            disk.crash();
        }
        let (mut log, _) = stores(disk.clone(), &task_options()).await.unwrap();
        append(&mut log, vec![record(2, applied.index + 1, "next")]).await;
        assert_eq!(opened(&disk).await, (Some(applied.index + 1), Some(applied.index)));
    }
}

#[tokio::test]
async fn a_snapshot_of_which_a_row_is_missing_on_disk_is_not_installed() {
    let (_, mut from) = stores(Arc::new(MemoryDisk::new()), &task_options()).await.unwrap();
    apply(&mut from, (0..5).map(|index| record(1, index, "new")).collect()).await;
    let snapshot = from.get_current_snapshot().await.unwrap().unwrap();
    let mut position = outgoing(snapshot.snapshot).start();

    let disk = Arc::new(MemoryDisk::new());
    let (_, mut to) = stores(disk.clone(), &task_options()).await.unwrap();
    apply(&mut to, vec![record(1, 0, "old")]).await;
    let before = rows(disk.as_ref());
    let mut arrival = Arrival::begin(GROUP, disk.as_ref(), &StagingLock::default(), 0).unwrap().unwrap();
    arrival.stage(GROUP, disk.as_ref(), position.next_chunk().unwrap().unwrap()).unwrap();
    arrival.write_rest(disk.as_ref()).unwrap();
    let mut damage = Batch::new();
    damage.delete(Table::State, rows(disk.as_ref()).pop().unwrap().0);
    disk.write(damage, Durability::Synced).unwrap();
    let error = to.install_snapshot(&snapshot.meta, SnapshotData::Staged(arrival)).await.unwrap_err();
    assert!(error.to_string().contains("not installed"), "{error}");

    let (_, mut to) = stores(disk.clone(), &task_options()).await.unwrap();
    assert_eq!((to.applied_state().await.unwrap().0, rows(disk.as_ref())), (Some(log_id(1, 0)), before));
}

/// Votes and log entries don't wait, so that the group keeps its leader.
#[tokio::test(start_paused = true)]
async fn only_state_waits_for_a_disk_that_lags() {
    const PAUSE: Duration = Duration::from_secs(1);
    let (_, mut from) = stores(Arc::new(MemoryDisk::new()), &task_options()).await.unwrap();
    apply(&mut from, large_records()).await;
    let snapshot = from.get_current_snapshot().await.unwrap().unwrap();

    let disk = Arc::new(MemoryDisk::new());
    let (mut log, mut to) = stores(disk.clone(), &task_options()).await.unwrap();
    disk.lag(PAUSE);
    let began = Instant::now();
    apply(&mut to, vec![record(1, 0, "first")]).await;
    log.save_vote(&Vote::new_committed(3, 1)).await.unwrap();
    append(&mut log, vec![record(3, 0, "first"), record(3, 1, "second")]).await;
    assert_eq!(began.elapsed(), Duration::ZERO);
    apply(&mut to, vec![record(3, 1, "second")]).await;
    assert!((1_000..1_100).contains(&began.elapsed().as_millis()), "{:?}", began.elapsed());

    // Each chunk is written twice: when it arrives, and when it replaces the old state.
    let began = Instant::now();
    to.install_snapshot(&snapshot.meta, snapshot.snapshot).await.unwrap();
    assert!(began.elapsed() >= 4 * PAUSE, "{:?}", began.elapsed());
}

#[tokio::test]
async fn a_replica_that_is_deleted_takes_no_snapshot_any_more() {
    let state = StateShared::new(GROUP..GROUP + 1, Arc::new(MemoryDisk::new()), Alarm::new(), Box::new(Records), Default::default());
    let arrival = state.receive(1).unwrap().unwrap();
    let mut closing = Box::pin(state.close());
    assert!(futures::poll!(&mut closing).is_pending(), "one is arriving");
    drop(arrival);
    closing.await;
    assert!(state.receive(2).unwrap().is_none());
}
