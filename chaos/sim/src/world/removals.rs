//! Keeps each run just before a disk deletes it, so that all invariants can judge it. In the end, scans the keys that are left.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::ControlFlow,
    sync::Arc,
    time::Duration,
};

use anyhow::Context as _;
use bytes::Bytes;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use quorus_check::record::{
    RecordedRun, RemovedRun, Stored,
    stored::{LogPurge, Rows},
};
use quorus_engine::RunUid;
use quorus_node_request::wire::{history_event, to_proto};
use quorus_node_state::store::{Coverage, ShardStore, key::Family};
use quorus_raft::disk::{Batch, Disk, DiskError, Durability, MemoryDisk, Op, Order, Table, View, Visit};
use tokio::sync::watch;

use super::World;
use crate::{
    harvest,
    story::{self, Story},
};

/// A key begins with four bytes for its shard and one for its family.
const PARTS_AT: usize = 5;
const UID_BYTES: usize = 16;
/// The last byte of the key that has a group's last purged entry. Its value ends with the index.
const PURGED: u8 = 3;

/// These are global, since a process has only one simulated world.
static REMOVED: Mutex<BTreeMap<RunUid, RemovedRun>> = Mutex::new(BTreeMap::new());
static HARMED: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());
static LOG_PURGES: Mutex<Vec<LogPurge>> = Mutex::new(Vec::new());

/// A disk that notes the runs and log entries which its batches remove.
pub(super) struct WatchedDisk {
    pub(super) disk: Arc<MemoryDisk>,
    pub(super) story: Story,
}

impl WatchedDisk {
    fn note_removals(&self, batch: &Batch) -> anyhow::Result<()> {
        let is_head = |key: &[u8]| key.get(PARTS_AT - 1) == Some(&(Family::Head as u8));
        let (mut removed, mut ranges) = (BTreeSet::new(), Vec::new());
        for op in batch.ops() {
            match op {
                Op::Delete(Table::State, key) if is_head(key) => removed.extend(run_of(key)),
                // A range without a run at its beginning removes a whole replica.
                Op::DeleteRange(Table::State, from, to) if run_of(from).is_some() => {
                    let runs: BTreeSet<_> = keys(&*self.disk, from, to)?.iter().filter_map(|key| run_of(key)).collect();
                    if is_head(from) {
                        self.story.count("retention.ranges", 1);
                        removed.extend(&runs);
                    }
                    ranges.extend(run_of(from).map(|first| (first, runs)));
                }
                _ => {}
            }
        }
        for (_, runs) in ranges.iter().filter(|(first, _)| removed.contains(first)) {
            HARMED.lock().extend(runs.difference(&removed).map(|(_, uid)| uid.to_string()));
        }
        removed.into_iter().try_for_each(|(shard, uid)| self.keep(batch, shard, uid))
    }

    fn note_log_purge(&self, pair: &[Op]) {
        let [Op::Put(Table::Meta, key, value), Op::Delete(Table::Log, _) | Op::DeleteRange(Table::Log, ..)] = pair else {
            return;
        };
        let (Some((group, [PURGED])), Some(index)) = (key.split_first_chunk(), value.last_chunk()) else { return };
        let (group, index) = (u32::from_be_bytes(*group), u64::from_be_bytes(*index));
        // A replica that is removed, or installs a snapshot, needs no entries.
        if let Ok(Some(applied)) = quorus_raft::applied_state(&AfterCrash(self.disk.clone()), group) {
            LOG_PURGES.lock().push(LogPurge { group, at_us: story::now_us(), index, durable_index: applied.index });
        }
    }

    fn keep(&self, batch: &Batch, shard: u32, uid: RunUid) -> anyhow::Result<()> {
        if REMOVED.lock().contains_key(&uid) {
            return Ok(());
        }
        // The last events of the run may be in the batch that removes it.
        let (copy, mut rows) = (MemoryDisk::new(), Batch::new());
        for family in [Family::Info, Family::Head, Family::Payload, Family::History] {
            let of = |uid: RunUid| [&shard.to_be_bytes()[..], &[family as u8], &uid.to_bytes()].concat();
            self.disk.scan(Table::State, &of(uid), &of(RunUid(uid.0 + 1)), Order::Forward, &mut |key, value| {
                rows.put(Table::State, key.to_vec(), value.to_vec());
                ControlFlow::Continue(())
            })?;
        }
        for op in batch.ops() {
            if let Op::Put(Table::State, key, value) = op {
                rows.put(Table::State, key.clone(), value.clone());
            }
        }
        copy.load(rows)?;
        let store = ShardStore::new(Arc::new(copy), shard);
        let summary = store.run_summary(uid)?.with_context(|| format!("run {uid} has no head"))?;
        let mut run = RecordedRun::of(to_proto::run_summary(shard, &summary.info, &summary.head));
        let events = store.history(uid, 1, usize::try_from(summary.head.seq)?)?;
        run.events = events.iter().map(|(sequence, event)| history_event::event(*sequence, event)).collect();
        self.story.note(format_args!("run {} is removed", run.run_id));
        self.story.count("retention.removed", 1);
        REMOVED.lock().insert(uid, RemovedRun { run, shard, removed_us: story::now_us() });
        Ok(())
    }
}

/// The single rows of a disk after a crash that keeps its write-ahead log, and loses the state since the last flush.
struct AfterCrash(Arc<MemoryDisk>);

impl View for AfterCrash {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Bytes>, DiskError> {
        // The row of the last applied entry is deleted only by logged writes.
        let current = self.0.get(table, key)?;
        if table == Table::State && current.is_some() { self.0.get_durable(table, key) } else { Ok(current) }
    }

    fn scan(&self, _: Table, _: &[u8], _: &[u8], _: Order, _: Visit<'_>) -> Result<(), DiskError> {
        unreachable!("the last applied entry is read without a scan")
    }
}

impl Disk for WatchedDisk {
    fn write(&self, batch: Batch, durability: Durability) -> Result<(), DiskError> {
        // A removal that is applied is committed, even if this write fails.
        if let Err(error) = self.note_removals(&batch) {
            self.story.find(format!("I29: a run can't be read before its removal: {error:#}"));
        }
        batch.ops().windows(2).for_each(|pair| self.note_log_purge(pair));
        self.disk.write(batch, durability)
    }

    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Bytes>, DiskError> {
        self.disk.get(table, key)
    }

    fn scan(&self, table: Table, from: &[u8], to: &[u8], order: Order, visit: Visit<'_>) -> Result<(), DiskError> {
        self.disk.scan(table, from, to, order, visit)
    }

    fn get_durable(&self, table: Table, key: &[u8]) -> Result<Option<Bytes>, DiskError> {
        self.disk.get_durable(table, key)
    }

    fn load(&self, rows: Batch) -> Result<(), DiskError> {
        self.disk.load(rows)
    }

    fn pause_after(&self, bytes: usize) -> Duration {
        self.disk.pause_after(bytes)
    }

    fn state_flushes(&self) -> Option<watch::Receiver<()>> {
        self.disk.state_flushes()
    }

    fn simulated_sync(&self) -> BoxFuture<'_, ()> {
        self.disk.simulated_sync()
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

/// The removed runs, and the rows of all shards.
pub(crate) fn evidence(world: &World) -> anyhow::Result<Stored> {
    let removed = REMOVED.lock();
    let mut stored = Stored {
        removed: removed.values().cloned().collect(),
        harmed: HARMED.lock().clone(),
        log_purges: LOG_PURGES.lock().clone(),
        ..Stored::default()
    };
    for shard in 1..=world.scene.shards {
        let Some(disk) = harvest::furthest(world, shard)? else { continue };
        let is_indexed = ShardStore::new(disk.clone(), shard).search_coverage()? == Coverage::AllRuns;
        let mut rows = Rows { indexed: is_indexed.then(BTreeMap::new), ..Rows::default() };
        for key in keys(&*disk, &shard.to_be_bytes(), &(shard + 1).to_be_bytes())? {
            // A notice is deleted when its turn comes.
            let Some(family) = key.get(PARTS_AT - 1).copied().filter(|family| *family != Family::Notice as u8) else { continue };
            for uid in key.windows(UID_BYTES).filter_map(RunUid::from_bytes).filter(|uid| removed.contains_key(uid)) {
                rows.left.entry(uid.to_string()).or_default().insert(family.into());
            }
            if family == Family::Search as u8
                && let Some((indexed, (uid, entry))) = rows.indexed.as_mut().zip(index_entry(&key))
            {
                indexed.entry(uid.to_string()).or_default().insert(entry);
            }
        }
        stored.rows.insert(shard, rows);
    }
    Ok(stored)
}

/// The shard of a key, and the uid that its parts begin with.
fn run_of(key: &[u8]) -> Option<(u32, RunUid)> {
    Some((u32::from_be_bytes(*key.first_chunk()?), RunUid::from_bytes(key.get(PARTS_AT..PARTS_AT + UID_BYTES)?)?))
}

/// Reads `[namespace 0][field][name 0][value 0][time][uid]`, if it is about an id or a search value.
fn index_entry(key: &[u8]) -> Option<(RunUid, String)> {
    let mut texts = key[PARTS_AT..].split(|byte| *byte == 0).skip(1).map(String::from_utf8_lossy);
    let (field, value) = (texts.next()?, texts.next()?);
    let entry = if field == "i" { format!("id={value}") } else { format!("search.{}={value}", field.strip_prefix('s')?) };
    Some((RunUid(u128::from_be_bytes(*key.last_chunk()?)), entry))
}

fn keys(disk: &dyn Disk, from: &[u8], to: &[u8]) -> Result<Vec<Vec<u8>>, DiskError> {
    let mut keys = Vec::new();
    disk.scan(Table::State, from, to, Order::Forward, &mut |key, _| {
        keys.push(key.to_vec());
        ControlFlow::Continue(())
    })?;
    Ok(keys)
}
