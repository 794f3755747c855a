//! A disk in memory that loses its unsynced and unlogged writes in a simulated crash. For simulations
//! and tests.
//!
//! Model of a crash: the batches up to a certain one had been flushed to files, and survive. Of the
//! later ones, those survive that are in the write-ahead log, up to where it had reached the disk, and all that were
//! loaded.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Bound,
    ops::ControlFlow,
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use futures::future::BoxFuture;
use parking_lot::{Condvar, Mutex};
use tokio::sync::watch;

use super::{Batch, Disk, DiskError, Durability, Op, Order, Table, View, Visit};

type Rows = BTreeMap<Bytes, Bytes>;

/// The tables are flushed after this many batches, if there are unlogged ones among them. A real disk
/// flushes them when they have reached a size.
const FLUSHED_AFTER: usize = 100;

/// An in-memory disk: three sorted maps, and the batches that a crash could lose.
///
/// It outlives the host that uses it. When a simulated host dies, the simulation calls
/// [`MemoryDisk::crash`] and gives the disk to the next host.
#[derive(Default)]
pub struct MemoryDisk {
    inner: Mutex<Inner>,
    /// Wakes the syncs that hang.
    released: Condvar,
}

#[derive(Default)]
struct Inner {
    /// How long a sync of the writer takes in a simulation.
    sync_time: Duration,
    /// The content that reads see.
    current: Tables,
    /// The content that survives every crash.
    durable: Tables,
    /// Number of batches in `durable`, including those that a crash has lost before them.
    settled: u64,
    /// Batches that are in `current` but not in `durable`, in the order of their writes.
    later: Vec<Written>,
    /// The write-ahead log is synced up to this number of batches in `later`.
    synced: usize,
    /// How many times this content was copied: 0 for an original disk, 1 for a copy of it, 2 for a
    /// copy of a copy.
    born: u64,
    /// If true, every write fails.
    broken: bool,
    /// If true, syncs do nothing but report success.
    lying: bool,
    /// If true, syncs wait.
    hanging: bool,
    /// How long the disk needs between two batches of state.
    pause: Duration,
    /// `None` unless [`MemoryDisk::report_flushes`] was called.
    flushed: Option<watch::Sender<()>>,
}

struct Written {
    batch: Batch,
    kind: Kind,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    /// The batch is in the write-ahead log.
    Logged,
    Unlogged,
    /// See [`Disk::load`].
    Loaded,
}

impl Inner {
    /// The content after a crash. The first `flushed` batches of `later` had been flushed, and the
    /// write-ahead log had reached the disk up to the first `logged` ones.
    fn after_crash(&self, flushed: usize, logged: usize) -> Tables {
        let mut tables = self.durable.clone();
        for (number, written) in self.later.iter().enumerate() {
            let survives = match written.kind {
                Kind::Logged => number < logged,
                Kind::Unlogged => number < logged.min(flushed),
                Kind::Loaded => true,
            };
            if survives {
                tables.write(&written.batch);
            }
        }
        tables
    }

    /// Moves the first batches of `later` to `durable`.
    fn settle(&mut self, batches: usize) {
        for written in self.later.drain(..batches) {
            self.durable.write(&written.batch);
        }
        self.settled += batches as u64;
        self.synced = self.synced.saturating_sub(batches);
    }

    fn crash(&mut self, flushed: usize, logged: usize) {
        self.durable = self.after_crash(flushed, logged);
        self.current = self.durable.clone();
        self.settled += logged as u64;
        self.later.clear();
        (self.synced, self.broken) = (0, false);
    }
}

/// The content of the three tables. Views share the maps. While a view exists, the first write to a
/// map copies it.
#[derive(Clone, Default)]
struct Tables {
    rows: [Arc<Rows>; 3],
    /// Keys of indexes for which [`Batch::delete_single`] is not allowed. It leaves such a key, as RocksDB might, so that tests fail.
    not_single: Arc<BTreeSet<Bytes>>,
}

impl MemoryDisk {
    /// An empty disk.
    pub fn new() -> Self {
        Self::default()
    }

    /// A disk that reports every sync as successful but never syncs. Tests use it to prove that
    /// they would notice lost writes.
    pub fn lying() -> Self {
        Self { inner: Mutex::new(Inner { lying: true, ..Inner::default() }), ..Self::default() }
    }

    /// Simulates a loss of power that loses as much as possible: all unsynced writes, and all unlogged
    /// ones since the last flush.
    pub fn crash(&self) {
        let mut inner = self.inner.lock();
        let synced = inner.synced;
        inner.crash(0, synced);
    }

    /// Simulates a loss of power in which the first `batches` unsynced batches had already reached
    /// the disk. With [`usize::MAX`] it is the death of a process, which loses nothing that is in the
    /// write-ahead log. A part of the unlogged writes is lost, which depends on what was written.
    pub fn crash_keeping(&self, batches: usize) {
        let mut inner = self.inner.lock();
        let logged = inner.synced.saturating_add(batches).min(inner.later.len());
        // A disk that never syncs flushes nothing either.
        let flushed = if inner.lying { 0 } else { part_of(logged, inner.settled) };
        inner.crash(flushed, logged);
    }

    /// A second disk with the content that this one would have after a crash, as a backup would.
    pub fn copy(&self) -> Self {
        let inner = self.inner.lock();
        let durable = inner.after_crash(0, inner.synced);
        let (current, settled, born) = (durable.clone(), inner.settled + inner.synced as u64, inner.born + 1);
        Self { inner: Mutex::new(Inner { current, durable, settled, born, ..Inner::default() }), ..Self::default() }
    }

    /// True if a batch that is not synced has written this row.
    pub fn is_unsynced(&self, table: Table, key: &[u8]) -> bool {
        let inner = self.inner.lock();
        let mut ops = inner.later[inner.synced..].iter().flat_map(|written| written.batch.ops());
        ops.any(|op| matches!(op, Op::Put(of, written, _) if *of == table && **written == *key))
    }

    /// Number of batches after the last one that is synced.
    pub fn unsynced_batches(&self) -> usize {
        let inner = self.inner.lock();
        inner.later.len() - inner.synced
    }

    /// Lets everything that writes state wait for this time after each batch, as a real disk does if its merges lag.
    pub fn lag(&self, pause: Duration) {
        self.inner.lock().pause = pause;
    }

    /// Lets hosts that are made from now on see [`Disk::state_flushes`]. They purge their logs after every few records then.
    pub fn report_flushes(&self) {
        self.inner.lock().flushed.get_or_insert_default();
    }

    /// Lets all syncs wait until this is called with `false`. They block their thread, so this is not for simulations.
    pub fn hang(&self, hangs: bool) {
        self.inner.lock().hanging = hangs;
        self.released.notify_all();
    }

    /// Lets each sync of a simulated writer take this long, also the one that is in progress.
    pub fn slow_down(&self, sync_time: Duration) {
        self.inner.lock().sync_time = sync_time;
    }

    /// Makes every write fail until the next crash.
    pub fn fail_writes(&self) {
        self.inner.lock().broken = true;
    }
}

/// A number from 0 to `most` that looks random, but is always the same for the same arguments.
fn part_of(most: usize, seed: u64) -> usize {
    let mixed = (seed ^ most as u64).wrapping_add(1).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 33;
    mixed as usize % (most + 1)
}

impl Tables {
    fn write(&mut self, batch: &Batch) {
        for op in batch.ops() {
            match op {
                Op::Put(table, key, value) => {
                    let old = self.rows_mut(*table).insert(key.clone(), value.clone());
                    self.hide(key, old);
                }
                Op::Delete(table, key) => {
                    let old = self.rows_mut(*table).remove(key);
                    self.hide(key, old);
                }
                Op::DeleteSingle(_, key) if self.not_single.contains(key) => {}
                Op::DeleteSingle(table, key) => {
                    self.rows_mut(*table).remove(key);
                }
                Op::DeleteRange(table, from, to) => {
                    let rows = self.rows_mut(*table);
                    let doomed: Vec<Bytes> = range(rows, from, to).map(|(key, _)| key.clone()).collect();
                    for key in doomed {
                        rows.remove(&key);
                    }
                    if *table == Table::State && from < to && self.not_single.range(from.clone()..to.clone()).next().is_some() {
                        Arc::make_mut(&mut self.not_single).retain(|key| !(from..to).contains(&key));
                    }
                }
            }
        }
    }

    /// Notes that a write has hidden an older value. Only entries of indexes count, which are empty.
    fn hide(&mut self, key: &Bytes, old: Option<Bytes>) {
        if old.is_some_and(|old| old.is_empty()) {
            Arc::make_mut(&mut self.not_single).insert(key.clone());
        }
    }

    fn rows_mut(&mut self, table: Table) -> &mut Rows {
        Arc::make_mut(&mut self.rows[table as usize])
    }

    fn get(&self, table: Table, key: &[u8]) -> Option<Bytes> {
        self.rows[table as usize].get(key).cloned()
    }

    fn scan(&self, table: Table, from: &[u8], to: &[u8], order: Order, visit: Visit<'_>) {
        let rows = range(&self.rows[table as usize], from, to);
        let mut step = |(key, value): (&Bytes, &Bytes)| visit(key, value);
        let _stopped_early: ControlFlow<()> = match order {
            Order::Forward => { rows }.try_for_each(&mut step),
            Order::Reverse => rows.rev().try_for_each(&mut step),
        };
    }
}

fn range<'a>(rows: &'a Rows, from: &[u8], to: &[u8]) -> impl DoubleEndedIterator<Item = (&'a Bytes, &'a Bytes)> + use<'a> {
    // If `to` is smaller than `from`, the range is empty. Without this line the map would panic.
    let to = to.max(from);
    rows.range::<[u8], _>((Bound::Included(from), Bound::Excluded(to)))
}

impl Disk for MemoryDisk {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Bytes>, DiskError> {
        Ok(self.inner.lock().current.get(table, key))
    }

    fn scan(&self, table: Table, from: &[u8], to: &[u8], order: Order, visit: Visit<'_>) -> Result<(), DiskError> {
        // Scan a copy, so that the visitor may use the disk while it runs.
        let tables = self.inner.lock().current.clone();
        tables.scan(table, from, to, order, visit);
        Ok(())
    }

    fn get_durable(&self, table: Table, key: &[u8]) -> Result<Option<Bytes>, DiskError> {
        Ok(self.inner.lock().durable.get(table, key))
    }

    fn write(&self, batch: Batch, durability: Durability) -> Result<(), DiskError> {
        let mut inner = self.inner.lock();
        if durability >= Durability::Synced {
            self.released.wait_while(&mut inner, |inner| inner.hanging);
        }
        if inner.broken {
            return Err(DiskError::Failed { operation: "write", reason: "the disk is broken".to_owned() });
        }
        let is_logged = durability != Durability::Unlogged;
        if !batch.is_empty() {
            inner.current.write(&batch);
            inner.later.push(Written { batch, kind: if is_logged { Kind::Logged } else { Kind::Unlogged } });
        }
        if inner.lying {
            return Ok(());
        }
        let written = inner.later.len();
        if durability == Durability::Flushed || (!is_logged && written >= FLUSHED_AFTER) {
            inner.settle(written);
            inner.flushed.iter().for_each(|flushed| flushed.send_replace(()));
        } else if durability == Durability::Synced {
            inner.synced = written;
            let first_unlogged = inner.later.iter().position(|written| written.kind == Kind::Unlogged);
            inner.settle(first_unlogged.unwrap_or(written));
        }
        Ok(())
    }

    fn load(&self, rows: Batch) -> Result<(), DiskError> {
        let mut inner = self.inner.lock();
        if inner.broken {
            return Err(DiskError::Failed { operation: "load", reason: "the disk is broken".to_owned() });
        }
        inner.current.write(&rows);
        let kind = if inner.lying { Kind::Logged } else { Kind::Loaded };
        inner.later.push(Written { batch: rows, kind });
        Ok(())
    }

    fn simulated_sync(&self) -> BoxFuture<'_, ()> {
        const LOOK_EVERY: Duration = Duration::from_millis(20);
        Box::pin(async {
            let began = tokio::time::Instant::now();
            while began.elapsed() < self.inner.lock().sync_time {
                tokio::time::sleep(LOOK_EVERY).await;
            }
        })
    }

    fn pause_after(&self, _bytes: usize) -> Duration {
        self.inner.lock().pause
    }

    fn state_flushes(&self) -> Option<watch::Receiver<()>> {
        self.inner.lock().flushed.as_ref().map(watch::Sender::subscribe)
    }

    fn view(&self) -> Box<dyn View> {
        Box::new(self.inner.lock().current.clone())
    }

    fn synced(&self) -> u64 {
        let inner = self.inner.lock();
        inner.settled + inner.synced as u64
    }

    fn born(&self) -> Option<u64> {
        Some(self.inner.lock().born)
    }
}

impl View for Tables {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Bytes>, DiskError> {
        Ok(self.get(table, key))
    }

    fn scan(&self, table: Table, from: &[u8], to: &[u8], order: Order, visit: Visit<'_>) -> Result<(), DiskError> {
        Tables::scan(self, table, from, to, order, visit);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn put(disk: &MemoryDisk, key: &'static str, durability: Durability) {
        let mut batch = Batch::new();
        batch.put(Table::State, key, key);
        disk.write(batch, durability).unwrap();
    }

    fn keys(disk: &MemoryDisk, order: Order) -> Vec<String> {
        let mut keys = Vec::new();
        disk.scan(Table::State, b"", b"~", order, &mut |key, _| {
            keys.push(String::from_utf8(key.to_vec()).unwrap());
            ControlFlow::Continue(())
        })
        .unwrap();
        keys
    }

    #[test]
    fn a_crash_keeps_a_prefix_that_includes_what_was_synced() {
        let disk = MemoryDisk::new();
        put(&disk, "a", Durability::Buffered);
        put(&disk, "b", Durability::Synced);
        put(&disk, "c", Durability::Buffered);
        put(&disk, "d", Durability::Buffered);
        assert_eq!(keys(&disk, Order::Reverse), ["d", "c", "b", "a"]);
        assert_eq!(disk.unsynced_batches(), 2);
        disk.crash_keeping(1);
        assert_eq!(keys(&disk, Order::Forward), ["a", "b", "c"]);
        put(&disk, "e", Durability::Buffered);
        disk.crash();
        assert_eq!(keys(&disk, Order::Forward), ["a", "b", "c"]);
    }

    #[test]
    fn a_crash_loses_unlogged_batches_after_a_flush_and_keeps_the_logged_ones() {
        let disk = MemoryDisk::new();
        put(&disk, "a", Durability::Unlogged);
        put(&disk, "b", Durability::Flushed);
        put(&disk, "c", Durability::Unlogged);
        put(&disk, "d", Durability::Synced);
        put(&disk, "e", Durability::Unlogged);
        assert_eq!(disk.get_durable(Table::State, b"a").unwrap(), Some(Bytes::from("a")));
        assert_eq!(disk.get_durable(Table::State, b"c").unwrap(), None);
        let synced = disk.synced();
        assert_eq!(keys(&disk.copy(), Order::Forward), ["a", "b", "d"]);
        disk.crash();
        assert_eq!(keys(&disk, Order::Forward), ["a", "b", "d"]);
        assert!(disk.synced() >= synced, "the disk is no old copy");

        // How much of the unlogged batches is lost differs from crash to crash, but they are a prefix.
        let mut kept = std::collections::BTreeSet::new();
        for _ in 0..20 {
            for key in ["f", "g", "h"] {
                put(&disk, key, Durability::Unlogged);
            }
            put(&disk, "i", Durability::Buffered);
            disk.crash_keeping(usize::MAX);
            let mut left = keys(&disk, Order::Forward).split_off(3);
            assert_eq!(left.pop().unwrap(), "i", "it is in the log");
            assert_eq!(left, ["f", "g", "h"][..left.len()]);
            kept.insert(left.len());
            let mut batch = Batch::new();
            batch.delete_range(Table::State, "f", "~");
            disk.write(batch, Durability::Flushed).unwrap();
        }
        assert!(kept.len() > 1, "{kept:?}");
    }

    #[test]
    fn a_crash_keeps_what_was_loaded_and_may_lose_earlier_batches() {
        let disk = MemoryDisk::new();
        put(&disk, "a", Durability::Buffered);
        let mut rows = Batch::new();
        rows.put(Table::State, "b", "b");
        disk.load(rows).unwrap();
        put(&disk, "c", Durability::Buffered);
        disk.crash();
        assert_eq!(keys(&disk, Order::Forward), ["b"]);
    }

    #[test]
    fn a_view_does_not_see_later_writes() {
        let disk = MemoryDisk::new();
        put(&disk, "a", Durability::Buffered);
        let view = disk.view();
        let mut batch = Batch::new();
        batch.delete_range(Table::State, "", "~");
        disk.write(batch, Durability::Synced).unwrap();
        assert!(keys(&disk, Order::Forward).is_empty());
        assert_eq!(view.get(Table::State, b"a").unwrap(), Some(Bytes::from("a")));
    }
}
