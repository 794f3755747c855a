//! The part of the log that is in memory: its bounds, and its recent entries.
//!
//! The log consists of the entries `[first, next)`. The cache holds the last ones, `[next -
//! cache.len(), next)`. Invariant: the cache holds every entry that is not written to disk yet. So
//! an entry can be read as soon as it was appended.
//!
//! When the log is opened, only its end is read. [`Tail::read_from`] says which entries were read, and
//! falls to `first` later.

use std::{collections::VecDeque, ops::Range};

use openraft::EntryPayload;

use super::sizes::Sizes;
use crate::{
    Index,
    types::{LogId, RaftEntry, Vote},
};

/// Approximate size of an entry in memory without its record, in bytes.
const ENTRY_COST: usize = 96;

#[derive(Default)]
pub(super) struct Tail {
    pub(super) vote: Option<Vote>,
    /// The last entry that was purged.
    pub(super) purged: Option<LogId>,
    /// The last entry of the log, or the last purged one if the log is empty.
    pub(super) last: Option<LogId>,
    /// The last entry known to be committed.
    pub(super) committed: Option<LogId>,
    /// True if `committed` has changed since it was last written to disk.
    pub(super) committed_unwritten: bool,
    pub(super) first: Index,
    pub(super) next: Index,
    /// The disk may still have entries from this one on. It is before `first` if purged entries were not
    /// deleted on disk yet.
    pub(super) stored_from: Index,
    /// The entries from this one on were read or appended since the log was opened, so none of them is missing.
    /// Those before it are only on disk.
    pub(super) read_from: Index,
    /// True if one of the entries before `read_from` is missing or can't be read, and all of them are to be purged.
    pub(super) leaves_out_older: bool,
    /// The sizes of the entries from `read_from` on.
    pub(super) sizes: Sizes,
    cache: VecDeque<RaftEntry>,
    cache_bytes: usize,
    cache_bytes_max: usize,
    /// Entries before this index are written to disk, but maybe not synced.
    written: Index,
    /// For each queued append that is not written yet: the index after its last entry that is still
    /// in the log.
    queued: VecDeque<Index>,
}

impl Tail {
    pub(super) fn new(cache_bytes_max: usize) -> Self {
        Self { cache_bytes_max, ..Self::default() }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.first == self.next
    }

    /// Index of the first cached entry.
    pub(super) fn cached_from(&self) -> Index {
        self.next - self.cache.len() as u64
    }

    /// Adds an entry at the end. Returns `false` if its index does not follow the last one.
    #[must_use]
    pub(super) fn push(&mut self, entry: RaftEntry) -> bool {
        let index = entry.log_id.index;
        if self.is_empty() && index >= self.next {
            // The first entry of a new log, or the first one after a snapshot, may have any index.
            (self.first, self.next, self.read_from) = (index, index, index);
            self.sizes = Sizes::default();
        }
        if index != self.next {
            return false;
        }
        self.next += 1;
        self.last = Some(entry.log_id);
        self.sizes.push(index, cost(&entry));
        self.cache_bytes += cost(&entry);
        self.cache.push_back(entry);
        true
    }

    /// Called when all entries that were pushed since the last call are queued for writing.
    pub(super) fn queue_append(&mut self) {
        self.queued.push_back(self.next);
    }

    /// Called when the oldest queued append is written.
    pub(super) fn append_written(&mut self) {
        if let Some(until) = self.queued.pop_front() {
            self.written = self.written.max(until);
        }
        self.evict();
    }

    /// Called when the log is opened, with its first and last entry on disk. No entry is read yet.
    pub(super) fn found_on_disk(&mut self, first: Index, last: LogId) {
        (self.first, self.next, self.last) = (first, last.index + 1, Some(last));
        (self.written, self.read_from) = (self.next, self.next);
    }

    /// The entries that were not read since the log was opened.
    pub(super) fn unread(&self) -> Range<Index> {
        self.first..self.read_from
    }

    /// Adds the entry before `read_from`, which was read from disk.
    pub(super) fn push_front(&mut self, entry: RaftEntry) {
        let has_room = self.has_room(&entry);
        self.read_from -= 1;
        self.sizes.push_front(self.read_from, cost(&entry));
        if has_room {
            self.cache_bytes += cost(&entry);
            self.cache.push_front(entry);
        }
    }

    /// Returns true if the cache will keep the entry before `read_from`. It does so only if it has all later ones.
    pub(super) fn has_room(&self, entry: &RaftEntry) -> bool {
        self.cached_from() == self.read_from && self.cache_bytes + cost(entry) <= self.cache_bytes_max
    }

    /// Returns true if the log holds an entry that is not written yet.
    pub(super) fn is_unwritten(&self, index: Index) -> bool {
        (self.written.max(self.first)..self.next).contains(&index)
    }

    fn evict(&mut self) {
        while self.cache_bytes > self.cache_bytes_max && self.cached_from() < self.written {
            match self.cache.pop_front() {
                Some(entry) => self.cache_bytes -= cost(&entry),
                None => break,
            }
        }
    }

    /// Removes all entries after `last`. The entry `last` must be in the log, or purged.
    pub(super) fn truncate(&mut self, last: Option<LogId>) {
        let next = last.map_or(0, |last| last.index + 1).max(self.first);
        while self.next > next {
            self.next -= 1;
            if let Some(entry) = self.cache.pop_back() {
                self.cache_bytes -= cost(&entry);
            }
        }
        self.sizes.truncate(self.next);
        self.read_from = self.read_from.min(self.next);
        self.written = self.written.min(self.next);
        for until in &mut self.queued {
            *until = self.next.min(*until);
        }
        self.last = if self.is_empty() { self.purged } else { last };
    }

    /// Removes all entries up to `id`, which may be after the last entry.
    pub(super) fn purge(&mut self, id: LogId) {
        let first = id.index + 1;
        while self.cached_from() < first {
            match self.cache.pop_front() {
                Some(entry) => self.cache_bytes -= cost(&entry),
                None => break,
            }
        }
        self.purged = Some(id);
        self.first = self.first.max(first);
        self.sizes.purge(self.first);
        if self.next <= self.first {
            self.next = self.first;
            self.last = Some(id);
        }
        self.written = self.written.max(self.first);
    }

    /// Removes all entries. The next one must follow `id`.
    pub(super) fn restart_after(&mut self, id: LogId) {
        self.truncate(self.purged);
        self.purge(id);
    }

    /// The entries of this range that are in the cache.
    pub(super) fn cached(&self, range: Range<Index>) -> impl Iterator<Item = &RaftEntry> {
        let skip = range.start.saturating_sub(self.cached_from()) as usize;
        self.cache.iter().skip(skip).take_while(move |entry| entry.log_id.index < range.end)
    }
}

/// Approximate size of an entry in memory, in bytes.
pub(super) fn cost(entry: &RaftEntry) -> usize {
    ENTRY_COST
        + match &entry.payload {
            EntryPayload::Normal(record) => record.encoded().len(),
            EntryPayload::Blank | EntryPayload::Membership(_) => 0,
        }
}
