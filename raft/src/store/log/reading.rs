//! Reads entries of a log: recent ones from its cache, the others from disk.
//!
//! The disk is read without the lock of the cache, so the cache may drop entries meanwhile. Only entries before the cache are known
//! to be on disk. For later ones, the disk may have nothing yet, or an entry whose truncation is still queued.

use std::ops::ControlFlow;

use bytes::Bytes;

use super::{Shared, read_entry};
use crate::{
    Index,
    disk::{Order, Table},
    store::{StoreError, keys, tail::cost},
    types::RaftEntry,
};

impl Shared {
    /// Reads the entries from `from` (included) to `to` (excluded). Stops early once they have more
    /// than `bytes_max` bytes, but returns at least one entry if there is one.
    pub(super) fn read(&self, from: Index, to: Index, bytes_max: usize) -> Result<Vec<RaftEntry>, StoreError> {
        let (mut entries, mut bytes) = (Vec::new(), 0);
        let mut tail = self.tail.lock();
        let (mut next, to) = (from.max(tail.first), to.min(tail.next));
        while next < tail.cached_from() {
            let end = to.min(tail.cached_from());
            drop(tail);
            next = self.read_disk(next, end, bytes_max, &mut entries, &mut bytes)?;
            if next < end || next >= to || bytes > bytes_max {
                return Ok(entries);
            }
            tail = self.tail.lock();
        }
        tail.cached(next, to, bytes_max, &mut entries, &mut bytes);
        Ok(entries)
    }

    /// Reads entries from disk. Returns the index after the last one that was read.
    fn read_disk(
        &self,
        from: Index,
        to: Index,
        bytes_max: usize,
        into: &mut Vec<RaftEntry>,
        bytes: &mut usize,
    ) -> Result<Index, StoreError> {
        let mut next = from;
        let mut problem = None;
        let (begin, end) = (keys::log(self.group, from), keys::log(self.group, to));
        self.disk.scan(Table::Log, &begin, &end, Order::Forward, &mut |key, value| {
            if *bytes > bytes_max {
                return ControlFlow::Break(());
            }
            match read_entry(key, Bytes::copy_from_slice(value)) {
                Ok(entry) if entry.log_id.index == next => {
                    next += 1;
                    *bytes += cost(&entry);
                    into.push(entry);
                    ControlFlow::Continue(())
                }
                Ok(entry) => {
                    problem = Some(StoreError::Corrupt(format!("the log has a hole: entry {} follows {next}", entry.log_id.index)));
                    ControlFlow::Break(())
                }
                Err(error) => {
                    problem = Some(error);
                    ControlFlow::Break(())
                }
            }
        })?;
        if problem.is_none() && next < to && *bytes <= bytes_max {
            problem = Some(StoreError::Corrupt(format!("the log ends before entry {next}")));
        }
        match problem {
            // If the entries were purged or truncated during the read, it is no error that they are
            // missing.
            Some(error) if !self.moved(from, to) => Err(error),
            _ => Ok(next),
        }
    }

    fn moved(&self, from: Index, to: Index) -> bool {
        let tail = self.tail.lock();
        from < tail.first || to > tail.next
    }
}

#[cfg(test)]
mod tests {
    use std::{
        sync::{Arc, OnceLock, Weak},
        time::Duration,
    };

    use openraft::{EntryPayload, entry::RaftEntry as _};
    use parking_lot::Mutex;

    use super::*;
    use crate::{
        Options, WriterMode,
        disk::{Batch, Disk, DiskError, Durability, MemoryDisk, View, Visit},
        store::{
            LogStore, codec,
            writer::{Alarm, Writer},
        },
        testing::GROUP,
        types::log_id,
    };

    /// During each scan, the next queued append is written, and so leaves the cache.
    #[derive(Default)]
    struct Racing {
        disk: MemoryDisk,
        log: OnceLock<Weak<Shared>>,
        appends: Mutex<std::ops::Range<Index>>,
    }

    fn entry(term: u64, index: Index) -> RaftEntry {
        RaftEntry::new(log_id(term, index), EntryPayload::Blank)
    }

    impl Racing {
        fn put(&self, entry: &RaftEntry) {
            let mut batch = Batch::new();
            batch.put(Table::Log, keys::log(GROUP, entry.log_id.index), codec::encode_entry(entry));
            self.disk.write(batch, Durability::Buffered).unwrap();
        }

        fn write_next(&self) {
            let Some(index) = self.appends.lock().next() else { return };
            self.put(&entry(2, index));
            self.log.get().unwrap().upgrade().unwrap().tail.lock().append_written();
        }
    }

    impl Disk for Racing {
        fn scan(&self, table: Table, from: &[u8], to: &[u8], order: Order, visit: Visit<'_>) -> Result<(), DiskError> {
            self.disk.scan(table, from, to, order, visit).inspect(|()| self.write_next())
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
            self.disk.view()
        }

        fn synced(&self) -> u64 {
            self.disk.synced()
        }

        fn born(&self) -> Option<u64> {
            None
        }
    }

    /// Reads six entries of term 2. The first one is written before the read, and those before `written` during it.
    fn read_while_written(written: Index, still_on_disk: &[RaftEntry]) -> Vec<RaftEntry> {
        let disk = Arc::new(Racing::default());
        let writer =
            Writer::start(disk.clone(), WriterMode::Task { sync_max: Duration::ZERO }, Alarm::new(), &quorus_tasks::Tasks::default())
                .unwrap();
        let log = LogStore::open(GROUP, disk.clone(), writer, &Options { log_cache_bytes: 0, ..Options::default() }).unwrap();
        disk.log.set(Arc::downgrade(&log.shared)).unwrap();
        still_on_disk.iter().for_each(|entry| disk.put(entry));
        for index in 0..6 {
            let mut tail = log.shared.tail.lock();
            assert!(tail.push(entry(2, index)));
            tail.queue_append();
        }
        *disk.appends.lock() = 0..written;
        disk.write_next();
        log.entries(0, 6, usize::MAX).unwrap().unwrap()
    }

    #[tokio::test]
    async fn unwritten_entries_are_read_although_others_leave_the_cache_meanwhile() {
        for written in 1..=6 {
            assert_eq!(read_while_written(written, &[]), [0, 1, 2, 3, 4, 5].map(|index| entry(2, index)), "{written}");
        }
    }

    #[tokio::test]
    async fn an_entry_whose_truncation_is_not_written_yet_is_never_read() {
        let truncated = [2, 3, 4, 5].map(|index| entry(1, index));
        assert_eq!(read_while_written(2, &truncated), [0, 1, 2, 3, 4, 5].map(|index| entry(2, index)));
    }
}
