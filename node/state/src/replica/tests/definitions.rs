//! Tests that a sweep deletes the unused definitions, and no others.

use bytes::Bytes;
use quorus_engine::{EventKind, RunInfo, RunUid, Timestamp};
use quorus_proto::log;
use quorus_raft::Entry;

use super::{
    fencing::{batch, epoch, record},
    shard::{Shard, entry},
};
use crate::{
    replica::{BatchAnswer, RecordAnswer},
    store::definition::sweep,
};

fn definition(digest: u8) -> log::StoredDefinition {
    log::StoredDefinition { digest: Bytes::from(vec![digest; 32]), workflow: Bytes::from_static(b"text"), shard_offset: 0 }
}

fn start(uid: u128, digest: u8) -> log::RunBatch {
    let info = RunInfo { namespace: "ns".into(), run_id: uid.to_string(), uid: RunUid(uid), digest: [digest; 32], ..RunInfo::default() };
    log::RunBatch { run_id: uid.to_string(), ..batch(uid, 0, &[EventKind::RunStarted(Box::new(info))]) }
}

fn migrate(uid: u128, digest: u8) -> log::RunBatch {
    batch(uid, 1, &[EventKind::RunMigrated { version: 2, digest: [digest; 32], steps_total: 1 }])
}

/// A shard with the definitions 1 to 6, of which runs use 1, 2 and 5.
struct Swept {
    shard: Shard,
    entries: Vec<Entry>,
}

impl Swept {
    fn new() -> Self {
        let mut swept = Self { shard: Shard::new(), entries: Vec::new() };
        swept.apply(&epoch(1));
        let runs = record(1, vec![start(10, 1), start(11, 2), migrate(11, 5)]);
        swept.apply(&log::Record { definitions: (1..=6).map(definition).collect(), ..runs });
        swept
    }

    /// Applies a record after a restart.
    fn apply(&mut self, record: &log::Record) -> RecordAnswer {
        let position = self.entries.len();
        self.entries.push(entry(position as u64 + 1, record));
        self.shard = Shard::on(self.shard.disk.clone());
        self.shard.apply(&self.entries[position..]).remove(0)
    }

    fn next_step(&self, erasure: i64) -> Option<log::Record> {
        let step = sweep::next(&self.shard.store, Timestamp(erasure)).unwrap()?;
        Some(log::Record { term: 1, sweep: Some(step), ..log::Record::default() })
    }

    fn advance(&mut self, erasure: i64, steps: usize) {
        for _ in 0..steps {
            let Some(step) = self.next_step(erasure) else { return };
            self.apply(&step);
        }
    }

    fn stored(&self) -> Vec<u8> {
        self.shard.store.definitions(9).unwrap().iter().map(|digest| digest[0]).collect()
    }
}

#[test]
fn a_run_keeps_its_definition_whenever_it_meets_a_sweep() {
    let only = |answer| RecordAnswer::Batches(vec![answer]);
    for decision in [start(1, 3), migrate(10, 3)] {
        // Each of the two rounds has four steps.
        for steps in 0..8 {
            let mut swept = Swept::new();
            swept.advance(7, steps);
            let under_way = swept.next_step(7).unwrap();
            let mut racing = record(1, vec![decision.clone()]);
            if steps >= 4 {
                assert_eq!(swept.apply(&racing), only(BatchAnswer::StaleSequence));
                racing.definitions.push(definition(3));
            }
            assert_eq!(swept.apply(&racing), only(BatchAnswer::Applied));
            swept.apply(&under_way);
            swept.advance(7, 20);
            assert_eq!(swept.next_step(7), None);
            assert_eq!(swept.stored(), [1, 2, 3, 5], "after {steps} steps");

            let mut at_once = Shard::new();
            at_once.apply(&swept.entries);
            assert_eq!(at_once.digest(), swept.shard.digest());
        }
    }
}

#[test]
fn a_late_step_of_an_earlier_sweep_deletes_nothing() {
    let mut swept = Swept::new();
    swept.advance(7, 3);
    let late = swept.next_step(7).unwrap();
    assert!(late.sweep.as_ref().unwrap().deletes);
    swept.apply(&record(1, vec![start(1, 3)]));
    swept.advance(8, 1);
    swept.apply(&late);
    swept.advance(8, 20);
    assert_eq!(swept.stored(), [1, 2, 3, 5]);
}
