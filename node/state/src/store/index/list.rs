//! The list of runs, newest first.
//!
//! `[group]'I'[namespace 0][reversed start time][uid]` -> `log.RunListEntry`. The entry has
//! everything that a filter can ask for, so filtering reads nothing else. Written by the start and
//! by each change of the run's status, lives as long as the run is kept. Steps write nothing here.
//!
//! Every shard orders its runs by start time (newest first) and then by uid. So one [`RunCursor`]
//! is a position in the lists of all shards, and [`ListMerge`] merges these lists. If a filter
//! selects few runs, a smaller index leads to their entries: see [`ListIndex`].

mod merge;

use std::{collections::BTreeMap, ops::ControlFlow};

use bytes::Bytes;
use prost::Message;
use quorus_engine::{RunHead, RunInfo, RunStatus, RunUid, Timestamp};
use quorus_proto::log;
use quorus_raft::GroupId;

pub use self::merge::ListMerge;
use super::listed::ListIndex;
use crate::{
    codec,
    query::{RunFilter, RunRow},
    store::{StoreError, head, info, key::KeyReader, reader::Reader},
};

/// How many keys one call for one shard reads at most. If the filter matches few runs, the page may be short or even empty, and its
/// cursor is the position at which to continue.
pub const LIST_SCANNED_MAX: usize = 10_000;
/// How many list entries are read together if a smaller index leads to them. The number rises with each part, because
/// a page often needs only a few.
const READ_TOGETHER_MIN: usize = 32;
const READ_TOGETHER_MAX: usize = 512;

/// A position in the list of runs: after this run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RunCursor {
    /// Start time of the run.
    pub started_at: Timestamp,
    /// Uid of the run.
    pub uid: RunUid,
}

/// A run in the list of its shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ListedRun {
    /// The shard of the run.
    pub shard: GroupId,
    /// The position of the run, with its uid.
    pub cursor: RunCursor,
}

/// A run without its payloads and steps.
#[derive(Clone, Debug, PartialEq)]
pub struct RunSummary {
    /// The part that never changes, without the input.
    pub info: RunInfo,
    /// The part that decisions change, without the output.
    pub head: RunHead,
}

/// A page of the list of runs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RunPage {
    /// The runs of the page, newest first.
    pub runs: Vec<ListedRun>,
    /// Where the next page begins; `None` if this is the last one.
    pub next: Option<RunCursor>,
}

/// The number of matching runs in a part of the list.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RunCount {
    /// Number of runs for each status.
    pub by_status: BTreeMap<RunStatus, u64>,
    /// Where to continue counting; `None` if the whole list was counted.
    pub next: Option<RunCursor>,
    /// How many keys were read, whether their runs match or not.
    pub scanned: usize,
}

/// How much of a list a scan reads.
struct Extent {
    /// How many matching runs the visitor wants.
    runs: usize,
    /// How many keys the scan may still read. It lowers this number, which must not begin at 0.
    keys_left: usize,
}

impl RunCount {
    /// Returns the number of runs of all statuses.
    pub fn total(&self) -> u64 {
        self.by_status.values().sum()
    }
}

impl PartialOrd for RunCursor {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for RunCursor {
    /// Compares positions in the order of the list: newest first.
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        other.started_at.cmp(&self.started_at).then(self.uid.cmp(&other.uid))
    }
}

impl RunCursor {
    /// Encodes the position as a page token of the API.
    pub fn to_token(self) -> String {
        format!("{:x}.{}", self.started_at.0, self.uid)
    }

    /// Decodes a page token of the API; `None` if it is malformed.
    pub fn from_token(token: &str) -> Option<Self> {
        let (time, uid) = token.split_once('.')?;
        let started_at = Timestamp(u64::from_str_radix(time, 16).ok()? as i64);
        Some(Self { started_at, uid: RunUid(u128::from_str_radix(uid, 16).ok()?) })
    }
}

/// Encodes the list entry of a run.
pub(crate) fn encode(row: &RunRow) -> Bytes {
    let entry = log::RunListEntry {
        workflow: row.workflow.clone(),
        status: codec::run_status_to_proto(row.status).into(),
        run_id: row.run_id.clone(),
        version: row.version,
        labels: row.labels.clone(),
        ended_at_ms: row.ended_at.map(|time| time.0),
        error_type: row.error_type.clone(),
        parent: row.parent.clone(),
        dry_run: row.dry_run,
        late: row.late,
        repaired: row.repaired,
    };
    entry.encode_to_vec().into()
}

/// Returns what a filter can ask for about a run.
pub fn row_of(info: &RunInfo, head: &RunHead) -> RunRow {
    RunRow {
        uid: info.uid,
        run_id: info.run_id.clone(),
        workflow: info.workflow.clone(),
        version: head.migrated.as_ref().map_or(info.version, |migrated| migrated.version),
        status: head.status,
        labels: info.labels.clone(),
        dry_run: info.dry_run,
        started_at: head.started_at,
        ended_at: head.ended_at,
        error_type: head.failure.as_ref().map(|failure| failure.kind.clone()).unwrap_or_default(),
        parent: info.parent.as_ref().map(|parent| parent.run_id.clone()).unwrap_or_default(),
        late: head.late_since.is_some(),
        repaired: !head.repairs.is_empty(),
    }
}

/// Returns at most `limit` matching runs following `after`.
pub(crate) fn page(
    reader: &(impl Reader + ?Sized),
    group: GroupId,
    filter: &RunFilter,
    after: Option<RunCursor>,
    limit: usize,
) -> Result<RunPage, StoreError> {
    page_within(reader, group, filter, after, &mut Extent { runs: limit, keys_left: LIST_SCANNED_MAX })
}

fn page_within(
    reader: &(impl Reader + ?Sized),
    group: GroupId,
    filter: &RunFilter,
    after: Option<RunCursor>,
    extent: &mut Extent,
) -> Result<RunPage, StoreError> {
    let (mut page, limit) = (RunPage::default(), extent.runs);
    if limit == 0 {
        return Ok(page);
    }
    let runs = &mut page.runs;
    page.next = scan(reader, group, filter, after, extent, |row| {
        runs.push(ListedRun { shard: group, cursor: RunCursor { started_at: row.started_at, uid: row.uid } });
        Ok(if runs.len() < limit { ControlFlow::Continue(()) } else { ControlFlow::Break(()) })
    })?;
    Ok(page)
}

/// Counts at most `max` matching runs following `after`.
pub(crate) fn count(
    reader: &(impl Reader + ?Sized),
    group: GroupId,
    filter: &RunFilter,
    after: Option<RunCursor>,
    max: u64,
) -> Result<RunCount, StoreError> {
    let mut count = RunCount::default();
    let mut total = 0;
    let by_status = &mut count.by_status;
    let mut extent = Extent { runs: usize::try_from(max).unwrap_or(usize::MAX), keys_left: LIST_SCANNED_MAX };
    count.next = scan(reader, group, filter, after, &mut extent, |row| {
        *by_status.entry(row.status).or_default() += 1;
        total += 1;
        Ok(if total < max { ControlFlow::Continue(()) } else { ControlFlow::Break(()) })
    })?;
    count.scanned = LIST_SCANNED_MAX - extent.keys_left;
    Ok(count)
}

/// Visits the matching runs following `after`, newest first, until the visitor stops or
/// the extent has no keys left. Returns where to continue, if there is more.
fn scan(
    reader: &(impl Reader + ?Sized),
    group: GroupId,
    filter: &RunFilter,
    after: Option<RunCursor>,
    extent: &mut Extent,
    mut visit: impl FnMut(RunRow) -> Result<ControlFlow<()>, StoreError>,
) -> Result<Option<RunCursor>, StoreError> {
    let source = ListIndex::of(filter);
    let (mut from, end) = source.prefix(group, &filter.namespace).range();
    let (youngest, oldest) = filter.started_between();
    if let Some(youngest) = youngest {
        from = from.max(source.prefix(group, &filter.namespace).time_reversed(youngest).finish());
    }
    if let Some(RunCursor { started_at, uid }) = after {
        let seen = source.key(group, &filter.namespace, started_at, uid);
        from = from.max([seen.as_ref(), &[0]].concat().into());
    }
    if from >= end {
        return Ok(None);
    }
    if source != ListIndex::List {
        return scan_index(reader, group, filter, source, (from, end), extent, visit);
    }
    let (mut next, mut last, mut enough) = (None, None, false);
    reader.visit(&(from, end), |key, value| {
        if enough || extent.keys_left == 0 {
            next = last;
            return Ok(ControlFlow::Break(()));
        }
        let cursor = parse(source, key)?;
        if oldest.is_some_and(|oldest| cursor.started_at < oldest) {
            return Ok(ControlFlow::Break(()));
        }
        extent.keys_left -= 1;
        last = Some(cursor);
        let row = row(reader, group, cursor, value)?;
        if filter.matches(&row) {
            enough = visit(row)?.is_break();
        }
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(next)
}

/// Does the same as [`scan`] with a range of a smaller index, whose keys lead to the list entries.
fn scan_index(
    reader: &(impl Reader + ?Sized),
    group: GroupId,
    filter: &RunFilter,
    source: ListIndex<'_>,
    (mut from, end): (Bytes, Bytes),
    extent: &mut Extent,
    mut visit: impl FnMut(RunRow) -> Result<ControlFlow<()>, StoreError>,
) -> Result<Option<RunCursor>, StoreError> {
    let (_, oldest) = filter.started_between();
    let mut together = extent.runs.clamp(1, READ_TOGETHER_MIN);
    loop {
        together = together.min(extent.keys_left);
        // Find one more run, to know whether there are more.
        let mut runs = Vec::with_capacity(together + 1);
        reader.visit(&(from, end.clone()), |key, _| {
            let run = parse(source, key)?;
            if oldest.is_some_and(|oldest| run.started_at < oldest) {
                return Ok(ControlFlow::Break(()));
            }
            runs.push(run);
            Ok(if runs.len() > together { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
        })?;
        let more = runs.len() > together;
        runs.truncate(together);
        extent.keys_left -= runs.len();
        let Some(last) = runs.last().copied() else { return Ok(None) };
        for (run, row) in runs.iter().zip(rows(reader, group, &filter.namespace, &runs)?) {
            if filter.matches(&row) && visit(row)?.is_break() {
                return Ok(Some(*run).filter(|run| more || *run != last));
            }
        }
        if !more || extent.keys_left == 0 {
            return Ok(Some(last).filter(|_| more));
        }
        from = [source.key(group, &filter.namespace, last.started_at, last.uid).as_ref(), &[0]].concat().into();
        together = (together * 2).clamp(READ_TOGETHER_MIN, READ_TOGETHER_MAX);
    }
}

/// Reads the list entries of these runs, which are in the order of the list.
fn rows(reader: &(impl Reader + ?Sized), group: GroupId, namespace: &str, runs: &[RunCursor]) -> Result<Vec<RunRow>, StoreError> {
    let key = |run: &RunCursor| ListIndex::List.key(group, namespace, run.started_at, run.uid);
    let mut rows = Vec::with_capacity(runs.len());
    let (Some(first), Some(last)) = (runs.first(), runs.last()) else { return Ok(rows) };
    // A part of the list is read several times as fast as single entries, unless it has many other runs.
    let (mut left, mut wanted, mut others) = (runs, key(first), 0);
    let end = [key(last).as_ref(), &[0]].concat().into();
    reader.visit(&(wanted.clone(), end), |key_found, value| {
        let Some((run, rest)) = left.split_first() else { return Ok(ControlFlow::Break(())) };
        if wanted.as_ref() == key_found {
            rows.push(row(reader, group, *run, value)?);
            left = rest;
            wanted = rest.first().map(&key).unwrap_or_default();
        } else {
            others += 1;
        }
        Ok(if left.is_empty() || others > runs.len() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
    })?;
    for run in left {
        let entry = reader.read(&key(run))?.ok_or(StoreError::Missing { what: "list entry", uid: run.uid })?;
        rows.push(row(reader, group, *run, &entry)?);
    }
    Ok(rows)
}

/// Returns a run without its payloads and steps.
pub fn summary(reader: &(impl Reader + ?Sized), group: GroupId, uid: RunUid) -> Result<Option<RunSummary>, StoreError> {
    let Some((head, _)) = head::get(reader, group, uid)? else { return Ok(None) };
    let info = info::get(reader, group, uid)?.ok_or(StoreError::Missing { what: "info", uid })?;
    Ok(Some(RunSummary { info, head }))
}

/// Decodes a list entry. Entries of older versions lack some fields, which are then read from the
/// head and the info of the run.
fn row(reader: &(impl Reader + ?Sized), group: GroupId, cursor: RunCursor, value: &[u8]) -> Result<RunRow, StoreError> {
    let entry: log::RunListEntry = codec::decode("run list entry", Bytes::copy_from_slice(value))?;
    if entry.run_id.is_empty() {
        let RunSummary { info, head } =
            summary(reader, group, cursor.uid)?.ok_or(StoreError::Missing { what: "head or info", uid: cursor.uid })?;
        return Ok(row_of(&info, &head));
    }
    Ok(RunRow {
        uid: cursor.uid,
        run_id: entry.run_id,
        workflow: entry.workflow,
        version: entry.version,
        status: codec::run_status_from_proto(entry.status)?,
        labels: entry.labels,
        dry_run: entry.dry_run,
        started_at: cursor.started_at,
        ended_at: entry.ended_at_ms.map(Timestamp),
        error_type: entry.error_type,
        parent: entry.parent,
        late: entry.late,
        repaired: entry.repaired,
    })
}

fn parse(source: ListIndex<'_>, key: &[u8]) -> Result<RunCursor, StoreError> {
    let mut reader = KeyReader::new(key)?;
    reader.text()?;
    if matches!(source, ListIndex::Workflow(_)) {
        reader.text()?;
    }
    let started_at = reader.time_reversed()?;
    let uid = reader.uid()?;
    reader.end()?;
    Ok(RunCursor { started_at, uid })
}

#[cfg(test)]
mod tests;
