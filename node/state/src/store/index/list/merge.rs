//! Merges the lists of several shards into one page.
//!
//! Each shard is read in small parts, always the one that was read least far. So a page reads little more than it shows,
//! however many shards there are.

use std::collections::{BTreeMap, BTreeSet};

use quorus_raft::ShardId;

use super::{Extent, LIST_SCANNED_MAX, ListedRun, RunCursor, RunPage, page_within};
use crate::{
    query::RunFilter,
    store::{StoreError, reader::Reader},
};

/// How many keys a page reads at most, in all shards of the cluster together.
const PAGE_SCANNED_MAX: usize = 160_000;
/// A shard's share of these keys is read in at least this many parts.
const PARTS_MIN: usize = 4;
/// After this many keys, other tasks may run.
const KEYS_AT_ONCE: usize = 5_000;

/// A page of the list of runs that is being read.
pub struct ListMerge<'a> {
    filter: &'a RunFilter,
    after: Option<RunCursor>,
    limit: usize,
    /// How many matching runs a part has at most.
    runs_of_part: usize,
    /// How many keys a part has at most.
    keys_of_part: usize,
    keys_left: usize,
    /// The shards that have more runs, by the position up to which they were read.
    unread: BTreeSet<(Option<RunCursor>, ShardId)>,
    /// The newest matching runs so far. There is one more than the page takes, to know whether another page follows.
    found: BTreeMap<RunCursor, ShardId>,
}

impl<'a> ListMerge<'a> {
    /// Begins a page with at most `limit` runs of `shards`. The cluster has `shard_count` shards.
    pub fn new(shards: &[ShardId], shard_count: u32, filter: &'a RunFilter, after: Option<RunCursor>, limit: usize) -> Self {
        let count = shards.len().max(1);
        let keys_left = (PAGE_SCANNED_MAX * count / count.max(shard_count as usize)).max(LIST_SCANNED_MAX);
        Self {
            filter,
            after,
            limit,
            // Runs are spread evenly, so twice its share is enough for nearly every shard.
            runs_of_part: (2 * limit / count + 2).min(limit + 1),
            keys_of_part: (keys_left / count / PARTS_MIN).clamp(1, KEYS_AT_ONCE.div_ceil(filter.weight())),
            keys_left,
            unread: shards.iter().map(|shard| (after, *shard)).collect(),
            found: BTreeMap::new(),
        }
    }

    /// Reads some thousand keys. Returns the page, or `None` if it needs another call. If the filter matches few runs, the
    /// page may be short or empty although it is not the last one.
    ///
    /// # Errors
    /// If the disk fails, or holds data that this version can't read.
    pub fn read_on(&mut self, reader: &(impl Reader + ?Sized)) -> Result<Option<RunPage>, StoreError> {
        let before = self.keys_left;
        while let Some((from, shard)) = self.unread.first().copied() {
            let is_full = self.found.len() > self.limit && self.found.last_key_value().is_some_and(|(last, _)| Some(*last) <= from);
            if is_full || (self.keys_left == 0 && from != self.after) {
                return Ok(Some(self.page(from)));
            }
            if (before - self.keys_left) * self.filter.weight() >= KEYS_AT_ONCE {
                return Ok(None);
            }
            let keys = self.keys_of_part.min(self.keys_left).max(1);
            let mut extent = Extent { runs: self.runs_of_part, keys_left: keys };
            let part = page_within(reader, shard, self.filter, from, &mut extent)?;
            self.keys_left = self.keys_left.saturating_sub(keys - extent.keys_left);
            self.unread.pop_first();
            self.unread.extend(part.next.map(|next| (Some(next), shard)));
            self.found.extend(part.runs.into_iter().map(|run| (run.cursor, shard)));
            while self.found.len() > self.limit + 1 {
                self.found.pop_last();
            }
        }
        Ok(Some(self.page(None)))
    }

    /// The page up to the position to which all shards were read; `None` if they were read to their ends.
    fn page(&self, horizon: Option<RunCursor>) -> RunPage {
        let certain = self.found.iter().take_while(|(cursor, _)| horizon.is_none_or(|horizon| **cursor <= horizon));
        let mut runs: Vec<_> = certain.map(|(cursor, shard)| ListedRun { shard: *shard, cursor: *cursor }).collect();
        let is_cut = runs.len() > self.limit;
        runs.truncate(self.limit);
        let next = if is_cut { runs.last().map(|run| run.cursor) } else { horizon };
        RunPage { runs, next }
    }
}

#[cfg(test)]
impl ListMerge<'_> {
    pub(super) fn with_keys(self, keys: usize) -> Self {
        Self { keys_left: keys, keys_of_part: keys.div_ceil(PARTS_MIN), ..self }
    }
}
