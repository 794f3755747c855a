//! Reads the list of one shard, newest first: directly, or through the positions that an index has.

use std::ops::ControlFlow;

use bytes::Bytes;
use quorus_raft::GroupId;

use super::{Extent, Needed, RunCursor, computed_row, position, row};
use crate::{
    query::{RunFilter, RunRow},
    store::{
        StoreError,
        index::{
            listed::ListIndex,
            search::{self, Coverage},
        },
        key::{Family, KeyReader, KeyWriter},
        reader::Reader,
        unless_damaged,
    },
};

/// How many list entries are read together if a smaller index leads to them. The number rises with each part, because
/// a page often needs only a few.
const READ_TOGETHER_MIN: usize = 32;
const READ_TOGETHER_MAX: usize = 1024;

/// Gets each matching run, and says whether it wants more.
pub(super) trait Visit: FnMut(RunRow) -> Result<ControlFlow<()>, StoreError> {}

impl<F: FnMut(RunRow) -> Result<ControlFlow<()>, StoreError>> Visit for F {}

/// A search in one shard. Its methods visit the matching runs following `after`, until the visitor stops or the extent has no
/// keys left. They return where to continue, if there is more.
pub(super) struct Scan<'a, R: ?Sized> {
    pub(super) reader: &'a R,
    pub(super) group: GroupId,
    pub(super) filter: &'a RunFilter,
    /// True if the search index has all runs.
    pub(super) is_indexed: bool,
    pub(super) needed: Needed,
}

impl<'a, R: Reader + ?Sized> Scan<'a, R> {
    pub(super) fn new(reader: &'a R, group: GroupId, filter: &'a RunFilter) -> Result<Self, StoreError> {
        let can_use_index = filter.words().next().is_some() || super::lookup::of(filter).next().is_some();
        Ok(Self {
            reader,
            group,
            filter,
            needed: Needed::by(filter),
            is_indexed: can_use_index && search::coverage(reader, group)? == Coverage::AllRuns,
        })
    }

    /// Scans the list, or an index that has its order.
    pub(super) fn in_order(
        &self,
        source: ListIndex<'_>,
        after: Option<RunCursor>,
        extent: &mut Extent,
        mut visit: impl Visit,
    ) -> Result<Option<RunCursor>, StoreError> {
        if source != ListIndex::List {
            return self.at_positions(after, extent, |after, count| self.positions(source, after, count), visit);
        }
        let (mut next, mut last, mut enough) = (None, None, false);
        let scanned = self.keys(source, after, |cursor, entry| {
            if enough || extent.keys_left == 0 {
                next = last;
                return Ok(ControlFlow::Break(()));
            }
            if let Some(row) = self.matching(cursor, entry)? {
                enough = visit(row)?.is_break();
            }
            extent.keys_left -= 1;
            last = Some(cursor);
            Ok(ControlFlow::Continue(()))
        });
        match unless_damaged(scanned)? {
            Some(()) => Ok(next),
            None if enough || extent.keys_left == 0 => Ok(last),
            None => self.at_positions(last.or(after), extent, |after, count| self.positions_by_workflow(after, count), visit),
        }
    }

    /// The next positions of the list, from the index by workflow. A scan of the list can't pass a damaged entry.
    fn positions_by_workflow(&self, after: Option<RunCursor>, count: usize) -> Result<Vec<RunCursor>, StoreError> {
        let (mut from, end) = KeyWriter::new(self.group, Family::WorkflowRun, 0).text(&self.filter.namespace).range();
        let mut runs = Vec::new();
        loop {
            let mut next: Option<String> = None;
            self.reader.visit(&(from, end.clone()), |key, _| {
                let mut parts = KeyReader::new(key)?;
                parts.text()?;
                next = Some(parts.text()?);
                Ok(ControlFlow::Break(()))
            })?;
            let Some(workflow) = next else { return Ok(runs) };
            let source = ListIndex::Workflow(&workflow);
            runs.extend(self.positions(source, after, count)?);
            runs.sort_unstable();
            runs.truncate(count);
            (_, from) = source.prefix(self.group, &self.filter.namespace).range();
        }
    }

    /// Scans the runs that `following` names. It returns at most so many positions after one, in the order of the list.
    pub(super) fn at_positions(
        &self,
        mut after: Option<RunCursor>,
        extent: &mut Extent,
        following: impl Fn(Option<RunCursor>, usize) -> Result<Vec<RunCursor>, StoreError>,
        mut visit: impl Visit,
    ) -> Result<Option<RunCursor>, StoreError> {
        let mut together = extent.runs.clamp(1, READ_TOGETHER_MIN);
        loop {
            together = together.min(extent.keys_left);
            // Find one more run, to know whether there are more.
            let mut runs = following(after, together + 1)?;
            let more = runs.len() > together;
            runs.truncate(together);
            extent.keys_left -= runs.len();
            let Some(last) = runs.last().copied() else { return Ok(None) };
            let rows = self.rows(&runs)?;
            together = if rows.is_empty() { READ_TOGETHER_MAX } else { (together * 2).clamp(READ_TOGETHER_MIN, READ_TOGETHER_MAX) };
            for row in rows {
                let run = RunCursor { started_at: row.started_at, uid: row.uid };
                if visit(row)?.is_break() {
                    return Ok(Some(run).filter(|run| more || *run != last));
                }
            }
            if !more || extent.keys_left == 0 {
                return Ok(more.then_some(last));
            }
            after = Some(last);
        }
    }

    /// The first `count` positions of an index after `after`. `count` is not 0.
    pub(super) fn positions(&self, source: ListIndex<'_>, after: Option<RunCursor>, count: usize) -> Result<Vec<RunCursor>, StoreError> {
        let mut runs = Vec::with_capacity(count);
        self.keys(source, after, |run, _| {
            runs.push(run);
            Ok(if runs.len() < count { ControlFlow::Continue(()) } else { ControlFlow::Break(()) })
        })?;
        Ok(runs)
    }

    /// Visits the keys of an index after `after`, within the start times of the filter.
    fn keys(
        &self,
        source: ListIndex<'_>,
        after: Option<RunCursor>,
        mut visit: impl FnMut(RunCursor, &[u8]) -> Result<ControlFlow<()>, StoreError>,
    ) -> Result<(), StoreError> {
        let prefix = || source.prefix(self.group, &self.filter.namespace);
        let (mut from, end) = prefix().range();
        let (youngest, oldest) = self.filter.started_between();
        if let Some(youngest) = youngest {
            from = from.max(prefix().time_reversed(youngest).finish());
        }
        if let Some(RunCursor { started_at, uid }) = after {
            from = from.max(prefix().time_reversed(started_at).uid(uid).byte(0).finish());
        }
        if from >= end {
            return Ok(());
        }
        self.reader.visit(&(from, end), |key, value| {
            let run = position(key)?;
            if oldest.is_some_and(|oldest| run.started_at < oldest) { Ok(ControlFlow::Break(())) } else { visit(run, value) }
        })
    }

    /// The row of a list entry, if its run meets the filter.
    fn matching(&self, run: RunCursor, entry: &[u8]) -> Result<Option<RunRow>, StoreError> {
        // Most entries lack a word altogether, and decoding takes longer than reading them.
        if self.is_indexed && !self.filter.words().all(|word| word.may_be_in(entry)) {
            return Ok(None);
        }
        let row = row(self.reader, self.group, run, entry, self.needed)?;
        Ok(self.filter.matches(&row).then_some(row))
    }

    /// Reads the list entries of these runs, which are in the order of the list. Returns those that meet the filter.
    fn rows(&self, runs: &[RunCursor]) -> Result<Vec<RunRow>, StoreError> {
        let key = |run: &RunCursor| ListIndex::List.key(self.group, &self.filter.namespace, run.started_at, run.uid);
        let mut rows = Vec::with_capacity(runs.len());
        let (Some(first), Some(last)) = (runs.first(), runs.last()) else { return Ok(rows) };
        // A part of the list is read several times as fast as single entries, unless it has many other runs.
        let (mut left, mut others) = (runs, 0);
        let end: Bytes = [key(last).as_ref(), &[0]].concat().into();
        let scanned = self.reader.visit(&(key(first), end), |key_found, value| {
            let Some((run, rest)) = left.split_first() else { return Ok(ControlFlow::Break(())) };
            if position(key_found)? == *run {
                rows.extend(self.matching(*run, value)?);
                left = rest;
            } else {
                others += 1;
            }
            Ok(if left.is_empty() || others > runs.len() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
        });
        unless_damaged(scanned)?;
        for run in left {
            rows.extend(match unless_damaged(self.reader.read(&key(run)))? {
                Some(entry) => self.matching(*run, &entry.ok_or(StoreError::Missing { what: "list entry", uid: run.uid })?)?,
                None => Some(computed_row(self.reader, self.group, run.uid)?).filter(|row| self.filter.matches(row)),
            });
        }
        Ok(rows)
    }
}
