//! Tests that the cost of a decision depends neither on the size of its run nor on the number of
//! runs.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};

use bytes::Bytes;
use quorus_engine::{Event, EventKind, Millis, Payload, RunInfo, RunUid, StepId, Timestamp, Token};
use quorus_proto::log;
use quorus_raft::{
    Entry, StateMachine,
    disk::{Batch, Disk, DiskError, Durability, MemoryDisk, Order, Table, View, Visit},
};

use super::{
    shard::{Shard, entry},
    world::worker,
};
use crate::codec::encode_event;

/// A disk that counts reads.
#[derive(Default)]
struct CountingDisk {
    disk: MemoryDisk,
    reads: AtomicUsize,
    /// Calls that read several keys.
    batches: AtomicUsize,
}

impl Disk for CountingDisk {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Bytes>, DiskError> {
        self.reads.fetch_add(1, Ordering::Relaxed);
        Disk::get(&self.disk, table, key)
    }

    fn get_many(&self, table: Table, keys: &[Bytes]) -> Result<Vec<Option<Bytes>>, DiskError> {
        self.batches.fetch_add(1, Ordering::Relaxed);
        self.disk.get_many(table, keys)
    }

    fn scan(&self, table: Table, from: &[u8], to: &[u8], order: Order, visit: Visit<'_>) -> Result<(), DiskError> {
        Disk::scan(&self.disk, table, from, to, order, &mut |key, value| {
            self.reads.fetch_add(1, Ordering::Relaxed);
            visit(key, value)
        })
    }

    fn get_durable(&self, table: Table, key: &[u8]) -> Result<Option<Bytes>, DiskError> {
        self.disk.get_durable(table, key)
    }

    fn write(&self, batch: Batch, durability: Durability) -> Result<(), DiskError> {
        self.disk.write(batch, durability)
    }

    fn view(&self) -> Box<dyn View> {
        self.disk.view()
    }

    fn synced(&self) -> u64 {
        self.disk.synced()
    }

    fn born(&self) -> Option<u64> {
        self.disk.born()
    }
}

fn step(number: usize) -> StepId {
    format!("step{number}").as_str().into()
}

fn batch(uid: u128, expected_seq: u64, kinds: impl IntoIterator<Item = EventKind>) -> log::RunBatch {
    log::RunBatch {
        namespace: "ns".into(),
        run_id: format!("run-{uid}"),
        run_uid: Bytes::copy_from_slice(&RunUid(uid).to_bytes()),
        expected_seq,
        events: kinds.into_iter().map(|kind| encode_event(&Event { time: Timestamp(5), kind })).collect(),
        replaces_uid: Bytes::new(),
        ..log::RunBatch::default()
    }
}

fn start(uid: u128, steps: usize) -> log::RunBatch {
    let info =
        RunInfo { namespace: "ns".into(), run_id: format!("run-{uid}"), uid: RunUid(uid), request_id: "req".into(), ..RunInfo::default() };
    let queued = (0..steps).map(|number| EventKind::StepQueued {
        step: step(number),
        route: None,
        input: None,
        queue: "q".into(),
        priority: 3,
        schedule_deadline: None,
        step_deadline: Some(Timestamp(900)),
    });
    batch(uid, 0, std::iter::once(EventKind::RunStarted(Box::new(info))).chain(queued))
}

fn record(batches: Vec<log::RunBatch>) -> Entry {
    entry(2, &log::Record { term: 1, batches, ..log::Record::default() })
}

/// The first entry of a shard's log: it opens the epoch.
fn epoch() -> Entry {
    entry(1, &log::Record { term: 1, open_epoch: Some(log::OpenEpoch::default()), ..log::Record::default() })
}

fn lease(uid: u128, sequence: u64, number: usize) -> log::RunBatch {
    let leased = EventKind::StepLeased {
        step: step(number),
        route: None,
        attempt: 1,
        token: Token(sequence + 1),
        worker: worker(),
        queue: "q".into(),
        priority: 3,
        lease: Millis(30_000),
        input: None,
        step_deadline: None,
        attempt_deadline: None,
    };
    batch(uid, sequence, [leased])
}

/// Returns the reads and writes that leasing one step takes: first with a filled cache, then after
/// a restart.
fn cost(runs: u128, steps: usize) -> [(usize, usize); 2] {
    let disk = Arc::new(CountingDisk::default());
    let mut shard = Shard::on(disk.clone());
    shard.apply(&[epoch()]);
    for uid in 0..runs {
        shard.apply(&[record(vec![start(uid, steps)])]);
    }
    let uid = runs / 2;
    let mut measure = |sequence: u64, number: usize| {
        let before = disk.reads.load(Ordering::Relaxed);
        let mut batch_of_changes = Batch::new();
        shard.replica.apply(&[record(vec![lease(uid, sequence, number)])], &mut batch_of_changes).unwrap();
        let cost = (disk.reads.load(Ordering::Relaxed) - before, batch_of_changes.ops().len());
        disk.write(batch_of_changes, Durability::Buffered).unwrap();
        shard.replica.restored().unwrap();
        cost
    };
    let events = steps as u64 + 1;
    [measure(events, 0), measure(events + 1, 1)]
}

#[test]
fn a_decision_costs_the_same_in_a_large_run_and_among_many_runs() {
    let small = cost(1, 3);
    // Three writes: history, head and step. No reads with a filled cache, and five after a
    // restart: mark, needed revision, epoch, head and step.
    assert_eq!(small, [(0, 3), (5, 3)]);
    assert_eq!(cost(20, 40), small, "many runs");
    let [(reads, writes), after_restart] = cost(1, 3000);
    assert!(reads <= 1, "a run too large for the cache is read where it is touched, not as a whole");
    assert_eq!((writes, after_restart), (3, small[1]), "large run");
}

/// Followers apply many records in one call, so a run that several of them change is written only once.
#[test]
fn a_run_that_several_records_of_a_call_change_is_written_once() {
    let checkpoint = || EventKind::StepCheckpointed { step: step(0), attempt: 1, checkpoint: Payload::default() };
    let records = || {
        let checkpoints = (4..8).map(|sequence| record(vec![batch(0, sequence, [checkpoint()])]));
        std::iter::once(record(vec![lease(0, 3, 0)])).chain(checkpoints).collect::<Vec<_>>()
    };
    let writes = |calls: &[Vec<Entry>]| {
        let mut shard = Shard::new();
        shard.apply(&[epoch(), record(vec![start(0, 2)])]);
        let mut writes = 0;
        for entries in calls {
            let mut changed = Batch::new();
            shard.replica.apply(entries, &mut changed).unwrap();
            writes += changed.ops().len();
            shard.disk.write(changed, Durability::Buffered).unwrap();
        }
        writes
    };
    // Each of the five decisions writes its history. The head and the step are written once per call.
    let one_by_one: Vec<_> = records().into_iter().map(|record| vec![record]).collect();
    assert_eq!(writes(&one_by_one), 5 * 3);
    assert_eq!(writes(&[records()]), 5 + 2);
}

#[test]
fn the_starts_of_a_call_are_looked_up_together() {
    let disk = Arc::new(CountingDisk::default());
    let mut shard = Shard::on(disk.clone());
    shard.apply(&[epoch(), record(vec![start(0, 1)])]);
    let count = || [&disk.reads, &disk.batches].map(|counter| counter.swap(0, Ordering::Relaxed));
    count();
    shard.replica.apply(&[record((1..50).map(|uid| start(uid, 1)).collect())], &mut Batch::new()).unwrap();
    assert_eq!(count(), [0, 1]);
}

#[test]
fn runs_that_wait_take_no_memory_from_those_at_work() {
    let disk = Arc::new(CountingDisk::default());
    let mut shard = Shard::on(disk.clone());
    shard.apply(&[epoch(), record(vec![start(0, 2)])]);
    for uid in 1..=5_000 {
        let mut waits = start(uid, 0);
        let awaiting = EventKind::StepAwaiting { step: step(0), step_deadline: None, restores: 0 };
        waits.events.push(encode_event(&Event { time: Timestamp(5), kind: awaiting }));
        shard.apply(&[record(vec![waits])]);
    }
    let before = disk.reads.load(Ordering::Relaxed);
    shard.replica.apply(&[record(vec![lease(0, 3, 0)])], &mut Batch::new()).unwrap();
    assert_eq!(disk.reads.load(Ordering::Relaxed), before, "it is in memory");
}

#[test]
fn the_bytes_of_a_namespace_are_read_once_and_stay_right_beside_many_others() {
    let disk = Arc::new(CountingDisk::default());
    let mut shard = Shard::on(disk.clone());
    shard.apply(&[epoch()]);
    let mut expected = std::collections::BTreeMap::<String, u64>::new();
    let mut whole_run = |uid: u128, namespace: String| {
        let info = RunInfo { namespace: namespace.clone(), run_id: format!("run-{uid}"), uid: RunUid(uid), ..RunInfo::default() };
        let status = quorus_engine::RunStatus::Succeeded;
        let ended =
            EventKind::RunEnded { status, output: None, failure: None, principal: None, reason: String::new(), unknown_result: false };
        let run = log::RunBatch { namespace: namespace.clone(), ..batch(uid, 0, [EventKind::RunStarted(Box::new(info)), ended]) };
        *expected.entry(namespace).or_default() += run.events.iter().map(|event| event.len() as u64).sum::<u64>();
        entry(2, &log::Record { term: 1, counts_bytes: true, batches: vec![run], ..log::Record::default() })
    };
    shard.apply(&[whole_run(1, "team-0".into())]);
    let before = disk.reads.load(Ordering::Relaxed);
    let mut changes = Batch::new();
    shard.replica.apply(&[whole_run(2, "team-0".into())], &mut changes).unwrap();
    assert_eq!(disk.reads.load(Ordering::Relaxed), before);
    disk.write(changes, Durability::Buffered).unwrap();

    for uid in 3..100 {
        shard.apply(&[whole_run(uid, format!("team-{}", uid % 20))]);
    }
    assert_eq!(crate::store::stored_bytes::all(shard.store.disk(), shard.store.group()).unwrap(), expected);
}
