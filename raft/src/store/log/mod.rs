//! The log and the vote of one replica.
//!
//! Appends and votes go through the shared [`Writer`] in the order in which openraft makes them. An
//! append returns as soon as its entries are readable in memory, and reports later that they are
//! synced. Truncations and purges are queued in the same order. They need no sync, because
//! everything that depends on them is later in the same write-ahead log.
//!
//! Invariant: entries are deleted on disk only if no crash can take the state back to before them. Purged
//! entries that the durable state does not include yet stay on disk until a later purge.

mod reading;

use std::{
    io,
    ops::{Bound, ControlFlow, RangeBounds},
    sync::Arc,
};

use bytes::{BufMut, Bytes, BytesMut};
use futures::Stream;
use openraft::{
    LogState, OptionalSend, RaftLogReader,
    storage::{IOFlushed, RaftLogStorage},
};
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::{
    StoreError, opening,
    sizes::Sizes,
    tail::{Tail, cost},
};
use crate::{
    GroupId, Index, Options,
    disk::{Batch, Disk, DiskError, Durability, Table},
    store::{
        applied::{stored_applied, unlogged_key},
        codec,
        keys::{self, Meta},
        writer::{Progress, Writer},
    },
    types::{LogId, RaftEntry, Types, Vote},
};

/// Up to this many keys are deleted one by one. Above it, one range deletion is used, which slows
/// down later reads.
const POINT_DELETES_MAX: u64 = 500;

/// [`LogStore::read_older`] reads about this many bytes, which takes about a millisecond.
const OLDER_BYTES: usize = 256 << 10;

/// The log and the vote of one replica. All clones share the same data.
#[derive(Clone)]
pub(crate) struct LogStore {
    shared: Arc<Shared>,
}

struct Shared {
    group: GroupId,
    disk: Arc<dyn Disk>,
    writer: Writer,
    read_bytes_max: usize,
    tail: Mutex<Tail>,
    /// Notified when an append was written, and when writing failed for good.
    progress: Notify,
}

impl LogStore {
    /// Reads the vote and the end of the log from disk. The writer's queue must hold nothing of this group.
    /// [`LogStore::read_older`] has to be called afterwards, until it returns false.
    pub(crate) fn open(group: GroupId, disk: Arc<dyn Disk>, writer: Writer, options: &Options) -> Result<Self, StoreError> {
        let mut tail = Tail::new(options.log_cache_bytes);
        let meta = |kind| disk.get(Table::Meta, &keys::meta(group, kind));
        tail.vote = meta(Meta::Vote)?.map(|vote| codec::decode_vote(&vote)).transpose()?;
        tail.committed = meta(Meta::Committed)?.map(|id| codec::decode_log_id(&id)).transpose()?;
        if let Some(purged) = meta(Meta::Purged)? {
            tail.purge(codec::decode_log_id(&purged)?);
        }
        let applied = match stored_applied(&*disk.view(), group)? {
            Some(applied) => codec::decode_applied(&applied)?.0,
            None => None,
        };
        opening::load_end(group, disk.as_ref(), applied, &mut tail)?;
        opening::check(&tail)?;
        tail.stored_from = tail.first;
        let read_bytes_max = options.append_bytes_max;
        Ok(Self { shared: Arc::new(Shared { group, disk, writer, read_bytes_max, tail: Mutex::new(tail), progress: Notify::new() }) })
    }

    /// Reads a part of the entries that are only on disk since the log was opened. Returns false if there are none.
    /// After an error the log can't be used, because an entry is missing or can't be read, unless
    /// [`LogStore::leave_out_older`] is called.
    pub(crate) fn read_older(&self) -> Result<bool, StoreError> {
        let shared = &self.shared;
        let (unread, leaves_out) = {
            let tail = shared.tail.lock();
            (tail.unread(), tail.leaves_out_older)
        };
        if unread.is_empty() || leaves_out {
            return Ok(false);
        }
        let (mut entries, mut bytes) = (Vec::new(), 0);
        let read = opening::read_back(shared.group, shared.disk.as_ref(), unread.clone(), &mut |entry| {
            if bytes >= OLDER_BYTES {
                return ControlFlow::Break(());
            }
            bytes += cost(&entry);
            entries.push(entry);
            ControlFlow::Continue(())
        });
        let mut tail = shared.tail.lock();
        // If entries were purged or truncated during the read, it is no error that they are missing.
        if tail.unread() == unread {
            read?;
            for entry in entries {
                tail.push_front(entry);
            }
        }
        Ok(true)
    }

    /// Lets [`crate::store::trim`] purge the entries that [`LogStore::read_older`] could not read, and those before them. This
    /// loses nothing, because the state includes all of them. Returns false if it was called before.
    pub(crate) fn leave_out_older(&self) -> bool {
        !std::mem::replace(&mut self.shared.tail.lock().leaves_out_older, true)
    }

    /// The last entry that has to be purged because of [`LogStore::leave_out_older`]. `None` if there is none.
    pub(crate) fn left_out(&self) -> Option<Index> {
        let tail = self.shared.tail.lock();
        if tail.leaves_out_older { tail.unread().next_back() } else { None }
    }

    /// Lets the log continue after the last applied entry, if the log does not hold this entry.
    ///
    /// This loses nothing, because the applied entry was committed. Entries that the log holds at
    /// this index or later can't be committed any more. Entries that it lacks before this index are
    /// included in the state. The log can be in this condition after a crash during the
    /// installation of a snapshot, or if applied state became durable before its log entries.
    pub(crate) async fn continue_after(&self, applied: Option<LogId>) -> Result<(), StoreError> {
        let Some(applied) = applied else { return Ok(()) };
        if self.shared.holds(applied)? {
            return Ok(());
        }
        let batch = {
            let mut tail = self.shared.tail.lock();
            let last = tail.last.map(|last| last.to_string());
            tracing::warn!(group = self.shared.group, last, %applied, "the log lacks the last applied entry; it continues after that entry");
            let mut batch = Batch::new();
            self.shared.delete(tail.stored_from, tail.next, &mut batch);
            batch.put(Table::Meta, keys::meta(self.shared.group, Meta::Purged), codec::encode_log_id(applied));
            tail.restart_after(applied);
            tail.stored_from = tail.first;
            batch
        };
        // This must be synced: from now on the leader may count these entries as stored on this
        // replica.
        self.shared.writer.write(batch, Durability::Synced).await.map_err(|_| write_failed())
    }

    /// Waits until an entry of the log is written. Returns at once if the log does not hold it. The
    /// entry need not be synced, because nothing that is written later can become durable without
    /// it.
    pub(crate) async fn written(&self, index: Index) -> Result<(), StoreError> {
        loop {
            let progress = self.shared.progress.notified();
            if !self.shared.tail.lock().is_unwritten(index) {
                return Ok(());
            }
            if self.shared.writer.alarm().raised() {
                return Err(write_failed());
            }
            progress.await;
        }
    }

    /// Queues a batch of the state behind all changes of the log that are queued, and at once. The
    /// future waits until the batch is synced.
    pub(super) fn queue_synced(&self, batch: Batch) -> impl Future<Output = Result<(), StoreError>> + Send + use<> {
        let synced = self.shared.writer.queue_and_wait(batch, Durability::Synced);
        async move { synced.await.map_err(|_| write_failed()) }
    }

    /// Deletes the purged entries that had to stay on disk until a flush of the state. Returns the first index that stays.
    pub(crate) fn delete_purged(&self) -> Result<Index, StoreError> {
        let purged = self.shared.tail.lock().purged;
        let last = purged.map(|purged| self.shared.deletable(purged)).transpose()?.flatten();
        let mut tail = self.shared.tail.lock();
        self.shared.delete_through(last, &mut tail);
        Ok(tail.stored_from)
    }

    /// Index of the first entry that was not purged.
    pub(super) fn first(&self) -> Index {
        self.shared.tail.lock().first
    }

    /// Returns true if the sizes of all entries are known.
    pub(crate) fn is_measured(&self) -> bool {
        self.shared.tail.lock().unread().is_empty()
    }

    /// Calls `measure` with the index of the first entry and the sizes of all entries that were read.
    pub(crate) fn measure<T>(&self, measure: impl FnOnce(Index, &Sizes) -> T) -> T {
        let tail = self.shared.tail.lock();
        measure(tail.first, &tail.sizes)
    }

    /// Waits until all queued changes of the log are written.
    pub(crate) async fn settled(&self) -> Result<(), StoreError> {
        self.shared.writer.write(Batch::new(), Durability::Buffered).await.map_err(|_| write_failed())
    }
}

fn write_failed() -> StoreError {
    StoreError::Disk(DiskError::Failed { operation: "write the log", reason: "an earlier write failed".to_owned() })
}

/// A queued append.
struct Append {
    shared: Arc<Shared>,
    callback: IOFlushed<Types>,
}

impl Progress for Append {
    fn written(&mut self) {
        self.shared.tail.lock().append_written();
        self.shared.progress.notify_waiters();
    }

    fn done(self: Box<Self>, result: io::Result<()>) {
        if result.is_err() {
            self.shared.progress.notify_waiters();
        }
        self.callback.io_completed(result);
    }
}

pub(super) fn read_entry(key: &[u8], value: Bytes) -> Result<RaftEntry, StoreError> {
    let index = keys::log_index(key).ok_or_else(|| StoreError::Corrupt("malformed key in the log".to_owned()))?;
    Ok(codec::decode_entry(index, value)?)
}

impl Shared {
    /// Returns true if the log holds this entry, or if the entry was purged.
    fn holds(&self, id: LogId) -> Result<bool, StoreError> {
        let (first, next) = {
            let tail = self.tail.lock();
            (tail.first, tail.next)
        };
        if id.index < first || id.index >= next {
            return Ok(id.index < first);
        }
        Ok(self.read(id.index, id.index + 1, usize::MAX)?.first().is_some_and(|entry| entry.log_id == id))
    }

    /// The last entry that can be deleted on disk when the log is purged up to `purged`. Every crash that keeps a later
    /// logged write leaves a state that includes it. `None` if there is no such entry.
    fn deletable(&self, purged: LogId) -> Result<Option<LogId>, StoreError> {
        if self.disk.get(Table::Meta, &keys::meta(self.group, Meta::Applied))?.is_some() {
            // The state is in the write-ahead log.
            return Ok(Some(purged));
        }
        let key = unlogged_key(&*self.disk.view(), self.group)?;
        let Some(applied) = self.disk.get_durable(Table::State, &key)? else { return Ok(None) };
        let (applied, _) = codec::decode_applied(&applied)?;
        Ok(applied.map(|applied| applied.min(purged)))
    }

    /// Queues the deletion of purged entries. The tail is locked meanwhile, so that the stored index never falls.
    fn delete_through(&self, last: Option<LogId>, tail: &mut Tail) {
        let Some(last) = last.filter(|last| last.index >= tail.stored_from) else { return };
        let mut batch = Batch::new();
        batch.put(Table::Meta, keys::meta(self.group, Meta::Purged), codec::encode_log_id(last));
        self.delete(tail.stored_from, last.index + 1, &mut batch);
        tail.stored_from = last.index + 1;
        self.writer.queue_unsynced(batch);
    }

    fn delete(&self, from: Index, to: Index, batch: &mut Batch) {
        if to.saturating_sub(from) > POINT_DELETES_MAX {
            batch.delete_range(Table::Log, keys::log(self.group, from), keys::log(self.group, to));
        } else {
            for index in from..to {
                batch.delete(Table::Log, keys::log(self.group, index));
            }
        }
    }
}

impl LogStore {
    /// Reads the entries from `from` (included) to `to` (excluded). Stops early once they have more
    /// than `bytes_max` bytes. `None` if the first of them was purged.
    pub(crate) fn entries(&self, from: Index, to: Index, bytes_max: usize) -> Result<Option<Vec<RaftEntry>>, StoreError> {
        let entries = if from < to { self.shared.read(from, to, bytes_max)? } else { Vec::new() };
        let is_there = entries.first().map_or_else(|| self.first() <= from, |first| first.log_id.index == from);
        Ok(is_there.then_some(entries))
    }

    /// Reads one entry. `None` if it was purged or does not exist yet. The entry need not be
    /// written: the cache has it, while the disk may still hold another entry that is about to be
    /// truncated.
    pub(crate) fn entry(&self, index: Index) -> Option<RaftEntry> {
        self.shared.read(index, index + 1, usize::MAX).ok()?.pop()
    }
}

impl RaftLogReader<Types> for LogStore {
    async fn try_get_log_entries<R: RangeBounds<u64> + Clone + std::fmt::Debug + OptionalSend>(
        &mut self,
        range: R,
    ) -> io::Result<Vec<RaftEntry>> {
        // After a crash, openraft applies the log again in a loop that waits for nothing but this. With one runtime thread, the
        // node would not answer meanwhile.
        tokio::task::yield_now().await;
        let (from, to) = ends(&range);
        Ok(self.shared.read(from, to, usize::MAX)?)
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<RaftEntry>> {
        // Replication needs the entry `start`. openraft holds a purge back while replication may still read its entries.
        Ok(self.shared.read(start, end, self.shared.read_bytes_max)?)
    }

    async fn entries_stream<R>(&mut self, range: R) -> impl Stream<Item = io::Result<RaftEntry>> + OptionalSend
    where
        R: RangeBounds<u64> + Clone + std::fmt::Debug + OptionalSend,
    {
        // openraft reads the entries to apply with this. Unlike its default, this does not yield before each batch.
        let (from, to) = ends(&range);
        let (entries, error) = match self.shared.read(from, to, usize::MAX) {
            Ok(entries) => (entries, None),
            Err(error) => (Vec::new(), Some(io::Error::from(error))),
        };
        futures::stream::iter(entries.into_iter().map(Ok).chain(error.map(Err)))
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        Ok(self.shared.tail.lock().vote)
    }
}

fn ends(range: &impl RangeBounds<u64>) -> (Index, Index) {
    let from = match range.start_bound() {
        Bound::Included(from) => *from,
        Bound::Excluded(from) => from.saturating_add(1),
        Bound::Unbounded => 0,
    };
    let to = match range.end_bound() {
        Bound::Included(to) => to.saturating_add(1),
        Bound::Excluded(to) => *to,
        Bound::Unbounded => Index::MAX,
    };
    (from, to)
}

impl RaftLogStorage<Types> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<Types>> {
        let tail = self.shared.tail.lock();
        Ok(LogState { last_purged_log_id: tail.purged, last_log_id: tail.last })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        let mut batch = Batch::new();
        batch.put(Table::Meta, keys::meta(self.shared.group, Meta::Vote), codec::encode_vote(vote));
        self.shared.writer.write(batch, Durability::Synced).await?;
        self.shared.tail.lock().vote = Some(*vote);
        Ok(())
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        // The committed index only saves time at the next start, so it can wait for the next
        // append.
        let mut tail = self.shared.tail.lock();
        tail.committed = committed;
        tail.committed_unwritten = true;
        Ok(())
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        Ok(self.shared.tail.lock().committed)
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<Types>) -> io::Result<()>
    where
        I: IntoIterator<Item = RaftEntry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let group = self.shared.group;
        let mut batch = Batch::new();
        let mut key_bytes = BytesMut::new();
        {
            let mut tail = self.shared.tail.lock();
            for entry in entries {
                let id = entry.log_id;
                key_bytes.put_u32(group);
                key_bytes.put_u64(id.index);
                batch.put(Table::Log, key_bytes.split().freeze(), codec::encode_entry(&entry));
                if !tail.push(entry) {
                    return Err(StoreError::Corrupt(format!("entry {id} does not follow {:?}", tail.last)).into());
                }
            }
            if let Some(committed) = tail.committed
                && tail.committed_unwritten
                && tail.last.is_some_and(|last| last.index >= committed.index)
            {
                // The committed index is in the same batch as the entries up to it. So whenever it
                // is found on disk, these entries are found, too.
                batch.put(Table::Meta, keys::meta(group, Meta::Committed), codec::encode_log_id(committed));
                tail.committed_unwritten = false;
            }
            tail.queue_append();
        }
        self.shared.writer.queue(batch, Durability::Synced, Append { shared: Arc::clone(&self.shared), callback });
        Ok(())
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        let mut batch = Batch::new();
        {
            let mut tail = self.shared.tail.lock();
            let from = last.map_or(0, |last| last.index + 1).max(tail.first);
            if from >= tail.next {
                return Ok(());
            }
            self.shared.delete(from, tail.next, &mut batch);
            tail.truncate(last);
        }
        self.shared.writer.queue_unsynced(batch);
        Ok(())
    }

    async fn purge(&mut self, id: LogId) -> io::Result<()> {
        let deletable = self.shared.deletable(id)?;
        let mut tail = self.shared.tail.lock();
        if tail.purged.is_some_and(|purged| purged.index >= id.index) {
            return Ok(());
        }
        // An entry after the end of the log is the last one of an installed snapshot, which is synced.
        // The log must not keep older entries then, because there would be a hole after them.
        let last = if id.index >= tail.next { Some(id) } else { deletable };
        tail.purge(id);
        self.shared.delete_through(last, &mut tail);
        Ok(())
    }
}
