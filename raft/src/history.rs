//! Reads what a group has applied, for archives outside of the cluster: committed records from the
//! log, and copies of the state.
//!
//! Reading delays nothing: the log may be purged while it is read, and a copy is a view of the disk.

use std::ops::Range;

use bytes::Bytes;
use openraft::EntryPayload;

use crate::{Entry, Error, Group, GroupId, Index, ShardId, Term, applied_state, disk::View, store::SnapshotView};

/// What a replica's log holds from an index on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum History {
    /// The log still holds the entry at this index, or will hold it.
    Records {
        /// The records, in order. Entries that are no records are left out.
        records: Vec<Entry>,
        /// The index to go on with. The same as before if nothing more was applied yet.
        next: Index,
    },
    /// The entry at this index was purged. What it did is in a copy of the state.
    Purged,
}

impl Group {
    /// Reads applied records from the log of this replica, beginning with the entry `from`. Stops
    /// once they have more than `bytes_max` bytes.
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
        let next = entries.last().map_or(from, |last| last.log_id.index + 1);
        let records = entries.into_iter().filter_map(|entry| match entry.payload {
            EntryPayload::Normal(record) if record.splits_at().is_none() => {
                Some(Entry { index: entry.log_id.index, term: entry.log_id.leader_id.term, record: record.record() })
            }
            EntryPayload::Normal(_) | EntryPayload::Blank | EntryPayload::Membership(_) => None,
        });
        Ok(History::Records { records: records.collect(), next })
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
        let group = self.id();
        let rows = SnapshotView::new(group, self.inner().host().disk().view()).map_err(|source| Error::Disk { group, source })?;
        let applied = applied_state(rows.view(), group)?;
        let (term, index) = applied.map_or((0, 0), |applied| (applied.term, applied.index));
        Ok(StateCopy { group, term, index, rows })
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
