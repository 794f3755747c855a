//! Reads what a group has applied, for archives outside of the cluster: committed records from the
//! log, and copies of the state.
//!
//! Reading delays nothing: the log may be purged while it is read, and a copy is a view of the disk.

use std::ops::Range;

use bytes::Bytes;
use futures::FutureExt;
use openraft::EntryPayload;
use tokio::sync::oneshot;

use crate::{Entry, Error, Group, GroupId, Index, ShardId, Term, applied_state, disk::View, group::GroupInner, store::SnapshotView};

/// What a replica's log holds from an index on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum History {
    /// The log still holds the entry at this index, or will hold it.
    Records {
        /// The records, in order. Entries that are no records are left out.
        records: Vec<Entry>,
        /// The index to go on with. The same as before if nothing more was applied yet.
        next: Index,
        /// The shard at which the group was split before the first of these records, if it was.
        split_at: Option<ShardId>,
    },
    /// The entry at this index was purged. What it did is in a copy of the state.
    Purged,
}

impl Group {
    /// Reads applied records from the log of this replica, beginning with the entry `from`. Stops
    /// once they have more than `bytes_max` bytes, and before a split: the group had the same shards at all of them.
    ///
    /// # Errors
    /// If the log can't be read, or the group stopped.
    pub fn history(&self, from: Index, bytes_max: usize) -> Result<History, Error> {
        let group = self.id();
        let log = self.inner().log.read().clone().ok_or_else(|| Error::Stopped { group, reason: "its log is closed".to_owned() })?;
        let end = *self.applied().borrow() + 1;
        let read = log.entries(from, end, bytes_max);
        let read = read.map_err(|error| Error::Corrupt { group, replica: self.replica(), reason: error.to_string() })?;
        let Some(entries) = read else { return Ok(History::Purged) };
        let (mut records, mut next, mut split_at) = (Vec::new(), from, None);
        for entry in entries {
            if let EntryPayload::Normal(record) = entry.payload {
                match record.splits_at() {
                    Some(_) if !records.is_empty() => break,
                    // A repeated split changes nothing, even after a later one.
                    Some(at) => split_at = Some(split_at.map_or(at, |before: ShardId| before.min(at))),
                    None => records.push(Entry { index: entry.log_id.index, term: entry.log_id.leader_id.term, record: record.record() }),
                }
            }
            next = entry.log_id.index + 1;
        }
        Ok(History::Records { records, next, split_at })
    }

    /// How many bytes the log of this replica has from an index on, committed or not. In the first seconds after a start,
    /// the result can be too low.
    pub fn log_bytes_since(&self, from: Index) -> u64 {
        self.inner().log.read().as_ref().map_or(0, |log| log.measure(|_, sizes| sizes.since(from)))
    }

    /// Makes a copy of the state as it is now. While the copy exists, the disk keeps rows that were
    /// changed or deleted later.
    ///
    /// # Errors
    /// If the disk can't be read, or a snapshot is being installed.
    pub fn copy_state(&self) -> Result<StateCopy, Error> {
        StateCopy::of(self.inner())
    }

    /// Waits for the entry with an index, and returns the disk as it is right after this replica has applied it. So
    /// replicas can be compared while the group goes on. `None` if the replica is past that entry, or if a later call has
    /// asked for another one.
    pub async fn view_at(&self, index: Index) -> Option<Box<dyn View>> {
        let (reader, view) = oneshot::channel();
        *self.inner().state().wanted_view.lock() = Some((index, reader));
        let mut view = std::pin::pin!(view);
        tokio::select! {
            biased;
            view = &mut view => return view.ok(),
            applied = self.wait_applied(index) => applied.ok()?,
        }
        let now = self.inner().host().disk().view();
        if applied_state(&*now, self.id()).ok()??.index == index {
            return Some(now);
        }
        // The view is sent before any later entry is applied.
        view.now_or_never()?.ok()
    }
}

/// The state of a group after one entry, read chunk by chunk.
pub struct StateCopy {
    group: GroupId,
    term: Term,
    index: Index,
    rows: SnapshotView,
}

impl StateCopy {
    fn of(replica: &GroupInner) -> Result<Self, Error> {
        let group = replica.id();
        let rows = SnapshotView::new(group, replica.host().disk().view()).map_err(|source| Error::Disk { group, source })?;
        let applied = applied_state(rows.view(), group)?;
        let (term, index) = applied.map_or((0, 0), |applied| (applied.term, applied.index));
        Ok(Self { group, term, index, rows })
    }

    /// Term of the last entry that the state includes.
    pub fn term(&self) -> Term {
        self.term
    }

    /// Index of the last entry that the state includes.
    pub fn index(&self) -> Index {
        self.index
    }

    /// The shards whose rows the copy has.
    pub fn shards(&self) -> Range<ShardId> {
        self.rows.shard_range()
    }

    /// The disk as it was when the copy was made.
    pub fn view(&self) -> &dyn View {
        self.rows.view()
    }

    /// Returns the next chunk, of about 256 KiB, or `None` after the last one.
    ///
    /// A chunk is a sequence of `[key length u32 BE][value length u32 BE][key][value]`. The keys of the
    /// first shard are without its number. Those of the others begin with the byte 0xff and the number.
    ///
    /// # Errors
    /// If the disk can't be read.
    pub fn next_chunk(&mut self) -> Result<Option<Bytes>, Error> {
        self.rows.next_chunk().map_err(|source| Error::Disk { group: self.group, source })
    }
}
