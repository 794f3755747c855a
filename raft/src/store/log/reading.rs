//! Reads entries of a log: recent ones from its cache, the others from disk.
//!
//! Invariant: a read gives the entries that the log had when the read began, as openraft demands. So it copies the cached entries
//! and takes a view of the disk under one lock. The view is read without the lock, and no purge or truncation changes it.
//!
//! Only entries before the cache are known to be on disk. For later ones, the disk may have nothing yet, or an entry whose truncation
//! is still queued.

use std::ops::{ControlFlow, Range};

use bytes::Bytes;

use super::{Shared, read_entry};
use crate::{
    GroupId, Index,
    disk::{Order, Table, View},
    store::{StoreError, keys, tail::cost},
    types::RaftEntry,
};

impl Shared {
    /// Reads the entries that the log has from `from` (included) to `to` (excluded). Stops early once they have more
    /// than `bytes_max` bytes, but returns at least one entry if there is one.
    pub(super) fn read(&self, from: Index, to: Index, bytes_max: usize) -> Result<Vec<RaftEntry>, StoreError> {
        let tail = self.tail.lock();
        let from = from.max(tail.first);
        let on_disk = from..to.min(tail.cached_from());
        let cached = within(bytes_max, tail.cached(from..to).cloned());
        if on_disk.is_empty() {
            return Ok(cached);
        }
        let view = self.disk.view();
        drop(tail);
        let stored = read_disk(&*view, self.group, on_disk, bytes_max)?;
        Ok(within(bytes_max, stored.into_iter().chain(cached)))
    }
}

/// The first entries, up to the one with which they have more than `bytes_max` bytes.
fn within(bytes_max: usize, entries: impl Iterator<Item = RaftEntry>) -> Vec<RaftEntry> {
    let mut bytes = 0;
    let has_room = |entry: &RaftEntry| {
        let before = bytes;
        bytes += cost(entry);
        before <= bytes_max
    };
    entries.take_while(has_room).collect()
}

/// Reads entries that the view must have. Stops early once they have more than `bytes_max` bytes.
fn read_disk(view: &dyn View, group: GroupId, range: Range<Index>, bytes_max: usize) -> Result<Vec<RaftEntry>, StoreError> {
    let mut entries = Vec::new();
    let (mut next, mut bytes) = (range.start, 0);
    let mut problem = None;
    let (begin, end) = (keys::log(group, range.start), keys::log(group, range.end));
    view.scan(Table::Log, &begin, &end, Order::Forward, &mut |key, value| {
        match read_entry(key, Bytes::copy_from_slice(value)) {
            Ok(entry) if entry.log_id.index == next => {
                next += 1;
                bytes += cost(&entry);
                entries.push(entry);
            }
            Ok(entry) => problem = Some(StoreError::Corrupt(format!("the log has a hole: entry {} follows {next}", entry.log_id.index))),
            Err(error) => problem = Some(error),
        }
        if problem.is_some() || bytes > bytes_max { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    })?;
    match problem {
        Some(error) => Err(error),
        None if next < range.end && bytes <= bytes_max => Err(StoreError::Corrupt(format!("the log ends before entry {next}"))),
        None => Ok(entries),
    }
}

#[cfg(test)]
mod tests {
    use std::{sync::Arc, time::Duration};

    use futures::TryStreamExt as _;
    use openraft::{EntryPayload, RaftLogReader as _, entry::RaftEntry as _};
    use parking_lot::Mutex;

    use super::*;
    use crate::{
        Options, WriterMode,
        disk::{Batch, Disk, DiskError, Durability, MemoryDisk, Visit},
        store::{
            LogStore, codec,
            writer::{Alarm, Writer},
        },
        testing::GROUP,
        types::log_id,
    };

    /// What happens just before the next scan.
    #[derive(Clone, Default)]
    struct Race(Arc<Mutex<Option<Change>>>);
    type Change = Box<dyn FnOnce() + Send>;

    impl Race {
        fn happen(&self) {
            if let Some(change) = self.0.lock().take() {
                change();
            }
        }
    }

    struct RacingView(Box<dyn View>, Race);

    impl View for RacingView {
        fn get(&self, table: Table, key: &[u8]) -> Result<Option<Bytes>, DiskError> {
            self.0.get(table, key)
        }

        fn scan(&self, table: Table, from: &[u8], to: &[u8], order: Order, visit: Visit<'_>) -> Result<(), DiskError> {
            self.1.happen();
            self.0.scan(table, from, to, order, visit)
        }
    }

    #[derive(Default)]
    struct RacingDisk {
        disk: MemoryDisk,
        race: Race,
    }

    impl Disk for RacingDisk {
        fn scan(&self, table: Table, from: &[u8], to: &[u8], order: Order, visit: Visit<'_>) -> Result<(), DiskError> {
            self.race.happen();
            self.disk.scan(table, from, to, order, visit)
        }

        fn get(&self, table: Table, key: &[u8]) -> Result<Option<Bytes>, DiskError> {
            self.disk.get(table, key)
        }

        fn get_durable(&self, table: Table, key: &[u8]) -> Result<Option<Bytes>, DiskError> {
            self.disk.get_durable(table, key)
        }

        fn write(&self, batch: Batch, durability: Durability) -> Result<(), DiskError> {
            self.disk.write(batch, durability)
        }

        fn view(&self) -> Box<dyn View> {
            Box::new(RacingView(self.disk.view(), self.race.clone()))
        }

        fn synced(&self) -> u64 {
            self.disk.synced()
        }

        fn born(&self) -> Option<u64> {
            None
        }
    }

    fn entries(term: u64, range: Range<Index>) -> Vec<RaftEntry> {
        range.map(|index| RaftEntry::new(log_id(term, index), EntryPayload::Blank)).collect()
    }

    /// A log whose writes the test carries out itself. An entry leaves the cache as soon as it is written.
    #[derive(Clone)]
    struct Scene {
        log: LogStore,
        disk: Arc<RacingDisk>,
    }

    impl Scene {
        /// Six entries of term 2, of which the first ones are written.
        fn with_written(count: Index) -> Self {
            let disk = Arc::new(RacingDisk::default());
            let mode = WriterMode::Task { sync_max: Duration::ZERO };
            let writer = Writer::start(disk.clone(), mode, Alarm::new(), &quorus_tasks::Tasks::default()).unwrap();
            let log = LogStore::open(GROUP, disk.clone(), writer, &Options { log_cache_bytes: 0, ..Options::default() }).unwrap();
            let scene = Self { log, disk };
            scene.append(entries(2, 0..6));
            scene.write(0..count);
            scene
        }

        fn append(&self, entries: Vec<RaftEntry>) {
            let mut tail = self.log.shared.tail.lock();
            for entry in entries {
                assert!(tail.push(entry));
                tail.queue_append();
            }
        }

        fn put(&self, entries: &[RaftEntry]) {
            let mut batch = Batch::new();
            for entry in entries {
                batch.put(Table::Log, keys::log(GROUP, entry.log_id.index), codec::encode_entry(entry));
            }
            self.disk.write(batch, Durability::Buffered).unwrap();
        }

        fn write(&self, range: Range<Index>) {
            self.put(&entries(2, range.clone()));
            range.for_each(|_| self.log.shared.tail.lock().append_written());
        }

        fn delete(&self, range: Range<Index>) {
            let mut batch = Batch::new();
            self.log.shared.delete(range.start, range.end, &mut batch);
            self.disk.write(batch, Durability::Buffered).unwrap();
        }

        fn purge_through(&self, last: Index) {
            self.log.shared.tail.lock().purge(log_id(2, last));
            self.delete(0..last + 1);
        }

        fn during_next_read(&self, change: impl FnOnce(&Self) + Send + 'static) {
            let scene = self.clone();
            *self.disk.race.0.lock() = Some(Box::new(move || change(&scene)));
        }

        async fn read(&self, way: Way) -> Vec<RaftEntry> {
            let mut log = self.log.clone();
            let read = match way {
                Way::Whole => log.try_get_log_entries(0..6).await,
                Way::Limited => log.limited_get_log_entries(0, 6).await,
                Way::Stream => log.entries_stream(0..6).await.try_collect().await,
            };
            assert!(self.disk.race.0.lock().is_none(), "the change has happened");
            read.unwrap()
        }
    }

    /// The ways in which openraft reads.
    #[derive(Clone, Copy, Debug)]
    enum Way {
        Whole,
        Limited,
        Stream,
    }
    const WAYS: [Way; 3] = [Way::Whole, Way::Limited, Way::Stream];

    #[tokio::test]
    async fn unwritten_entries_are_read_although_others_leave_the_cache_meanwhile() {
        for written in 1..=6 {
            let scene = Scene::with_written(1);
            scene.during_next_read(move |scene| scene.write(1..written));
            assert_eq!(scene.read(Way::Whole).await, entries(2, 0..6), "{written}");
        }
    }

    #[tokio::test]
    async fn an_entry_whose_truncation_is_not_written_yet_is_never_read() {
        let scene = Scene::with_written(1);
        scene.put(&entries(1, 2..6));
        scene.during_next_read(|scene| scene.write(1..2));
        assert_eq!(scene.read(Way::Whole).await, entries(2, 0..6));
    }

    #[tokio::test]
    async fn a_purge_during_a_read_does_not_change_it() {
        for way in WAYS {
            // The purge ends on disk, in the cache, at the end of the log, and after it.
            for last in [1, 3, 5, 9] {
                let scene = Scene::with_written(3);
                scene.during_next_read(move |scene| scene.purge_through(last));
                assert_eq!(scene.read(way).await, entries(2, 0..6), "{way:?}, {last}");
                assert_eq!(scene.read(way).await, entries(2, last + 1..6), "the next read begins after the purge");
                assert_eq!(scene.log.entries(0, 6, usize::MAX).unwrap(), None);
            }
        }
    }

    #[tokio::test]
    async fn a_truncation_during_a_read_does_not_change_it() {
        for way in WAYS {
            let scene = Scene::with_written(4);
            scene.during_next_read(|scene| {
                scene.log.shared.tail.lock().truncate(Some(log_id(2, 1)));
                scene.delete(2..6);
                scene.append(entries(3, 2..6));
            });
            assert_eq!(scene.read(way).await, entries(2, 0..6), "{way:?}");
            assert_eq!(scene.read(way).await, [entries(2, 0..2), entries(3, 2..6)].concat(), "{way:?}");
        }
    }

    #[tokio::test]
    async fn a_limit_ends_a_read_without_a_gap_and_after_its_first_entry() {
        let size = cost(&entries(2, 0..1)[0]);
        for written in 0..=6 {
            let scene = Scene::with_written(written);
            for count in 1..=6 {
                let read = scene.log.entries(0, 9, (count as usize - 1) * size).unwrap();
                assert_eq!(read, Some(entries(2, 0..count)), "{written} are written");
            }
        }
    }

    #[tokio::test]
    async fn an_entry_that_the_disk_has_lost_is_an_error() {
        for lost in 0..3 {
            let scene = Scene::with_written(3);
            scene.delete(lost..lost + 1);
            assert!(matches!(scene.log.entries(0, 6, usize::MAX), Err(StoreError::Corrupt(_))), "{lost}");
        }
    }
}
