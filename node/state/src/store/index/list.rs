//! The list of runs, newest first.
//!
//! `[group]'I'[namespace 0][reversed start time][uid]` -> `log.RunListEntry`. The entry has
//! everything that a filter can ask for, so filtering reads nothing else. Written by the start and
//! by each change of the run's status, lives as long as the run is kept. Steps write nothing here.
//!
//! Every shard orders its runs by start time (newest first) and then by uid. So one [`RunCursor`]
//! is a position in the lists of all shards, and [`ListMerge`] merges these lists. If a filter
//! selects few runs, a smaller index leads to their entries: `lookup` chooses it, and `scan` reads it.

mod lookup;
mod merge;
mod scan;

use std::{collections::BTreeMap, ops::ControlFlow};

use bytes::Bytes;
use prost::{
    Message,
    encoding::{DecodeContext, decode_key, skip_field},
};
use quorus_engine::{RunHead, RunInfo, RunStatus, RunUid, Timestamp};
use quorus_proto::log;
use quorus_raft::GroupId;

pub use self::merge::ListMerge;
use self::scan::Scan;
use crate::{
    codec,
    query::{Condition, RunFilter, RunRow},
    store::{StoreError, head, index::rebuilt, info, key::KeyReader, reader::Reader, unless_damaged},
};

/// How many keys one call for one shard reads at most. If the filter matches few runs, the page may be short or even empty, and its
/// cursor is the position at which to continue.
pub const LIST_SCANNED_MAX: usize = 10_000;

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

/// Encodes the list entry of a run. It has the texts of errors only if the search index has the run.
pub(crate) fn encode(row: &RunRow, indexed: bool) -> Bytes {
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
        blocked: row.blocked,
        repaired: row.repaired,
        over_budget: indexed && row.over_budget,
        search: row.search.clone(),
        errors: if indexed { row.errors.clone() } else { String::new() },
        indexed,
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
        blocked: head.blocked > 0,
        repaired: !head.repairs.is_empty(),
        over_budget: is_over_budget(head),
        search: head.search.clone(),
        errors: errors_of(head),
    }
}

/// The texts of a run's failures, one in each line: why it failed, why it needs attention, and what its repairs addressed.
/// Replicas store the result, so it never changes.
pub(crate) fn errors_of(head: &RunHead) -> String {
    let attention = head.attention.as_ref();
    let failures = head.failure.iter().chain(attention.and_then(|attention| attention.failure.as_ref()));
    let mut lines: Vec<&str> = failures.flat_map(|failure| [failure.kind.as_str(), &failure.message]).collect();
    lines.extend(attention.and_then(|attention| attention.step.as_ref()).map(|step| step.as_str()));
    lines.extend(head.repairs.iter().flat_map(|repair| [repair.failure.step.as_str(), &repair.failure.kind]));
    lines.join("\n")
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
    page.next = Scan::new(reader, group, filter)?.run(after, extent, |row| {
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
    let keys = LIST_SCANNED_MAX.div_ceil(filter.weight());
    let mut extent = Extent { runs: usize::try_from(max).unwrap_or(usize::MAX), keys_left: keys };
    count.next = Scan::new(reader, group, filter)?.run(after, &mut extent, |row| {
        *by_status.entry(row.status).or_default() += 1;
        total += 1;
        Ok(if total < max { ControlFlow::Continue(()) } else { ControlFlow::Break(()) })
    })?;
    count.scanned = keys - extent.keys_left;
    Ok(count)
}

/// Returns a run without its payloads and steps.
pub fn summary(reader: &(impl Reader + ?Sized), group: GroupId, uid: RunUid) -> Result<Option<RunSummary>, StoreError> {
    let Some((head, _)) = head::get(reader, group, uid)? else { return Ok(None) };
    let info = info::get(reader, group, uid)?.ok_or(StoreError::Missing { what: "info", uid })?;
    Ok(Some(RunSummary { info, head }))
}

/// Like [`summary`], but the history replaces a damaged head.
pub(crate) fn shown(reader: &(impl Reader + ?Sized), group: GroupId, uid: RunUid) -> Result<Option<RunSummary>, StoreError> {
    if let Some(stored) = unless_damaged(summary(reader, group, uid))? {
        return Ok(stored);
    }
    let head = rebuilt::run(reader, group, uid)?.head;
    Ok(info::get(reader, group, uid)?.map(|info| RunSummary { info, head }))
}

/// Computes a list entry from its run.
fn computed_row(reader: &(impl Reader + ?Sized), group: GroupId, uid: RunUid) -> Result<RunRow, StoreError> {
    let RunSummary { info, head } = shown(reader, group, uid)?.ok_or(StoreError::Missing { what: "head or info", uid })?;
    Ok(row_of(&info, &head))
}

/// The parts of list entries that a filter reads. The others stay empty, because decoding them would take most of the time.
#[derive(Clone, Copy)]
struct Needed {
    labels: bool,
    search: bool,
    errors: bool,
}

impl Needed {
    fn by(filter: &RunFilter) -> Self {
        let errors = filter.words().next().is_some();
        let labels = errors || filter.conditions.iter().any(|condition| matches!(condition, Condition::Label { .. }));
        let search = errors || filter.conditions.iter().any(|condition| matches!(condition, Condition::SearchValue { .. }));
        Self { labels, search, errors }
    }

    fn decode(self, mut bytes: &[u8]) -> Result<log::RunListEntry, prost::DecodeError> {
        let mut entry = log::RunListEntry::default();
        while !bytes.is_empty() {
            let (number, wire_type) = decode_key(&mut bytes)?;
            // These are the numbers of the fields in `state.proto`.
            if [(5, self.labels), (9, self.search), (11, self.errors)].contains(&(number, false)) {
                skip_field(wire_type, number, &mut bytes, DecodeContext::default())?;
            } else {
                entry.merge_field(number, wire_type, &mut bytes, DecodeContext::default())?;
            }
        }
        Ok(entry)
    }
}

/// Decodes a list entry. Entries of older versions lack some fields, which are then read from the
/// head and the info of the run.
fn row(reader: &(impl Reader + ?Sized), group: GroupId, cursor: RunCursor, value: &[u8], needed: Needed) -> Result<RunRow, StoreError> {
    let entry = needed.decode(value).map_err(|source| codec::CodecError::Malformed { what: "run list entry", source })?;
    let has_errors = !entry.error_type.is_empty() || entry.repaired || entry.status() == log::RunStatus::NeedsAttention;
    if entry.run_id.is_empty() || (needed.errors && has_errors && !entry.indexed) {
        return computed_row(reader, group, cursor.uid);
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
        blocked: entry.blocked,
        repaired: entry.repaired,
        over_budget: entry.over_budget,
        search: entry.search,
        errors: entry.errors,
    })
}

/// Reads the position of a run from its key in the list, or in an index that leads to the list.
pub(super) fn position(key: &[u8]) -> Result<RunCursor, StoreError> {
    let mut reader = KeyReader::new(key)?.last_bytes(8 + 16);
    Ok(RunCursor { started_at: reader.time_reversed()?, uid: reader.uid()? })
}

/// True while a used-up budget holds a run.
pub(crate) fn is_over_budget(head: &RunHead) -> bool {
    head.spent.is_some() && !head.status.is_final()
}

#[cfg(test)]
mod tests;
