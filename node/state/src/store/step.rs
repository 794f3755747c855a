//! The states of the steps of a run.
//!
//! `[group]'S'[uid][step]` -> `log.StepState`. Written by each event of the step, lives as long as
//! the run is kept. A pending step has no key. A large input or output is a value of the run, see
//! `payload.rs`.
//!
//! The history would give the same states. But each new leader and each read of a run would have to fold all of it.

use std::ops::ControlFlow;

use bytes::Bytes;
use quorus_engine::{RunUid, StepEntries, StepId, StepState};
use quorus_raft::GroupId;

use super::{
    StoreError,
    index::rebuilt,
    key::{Family, KeyReader, KeyWriter},
    payload,
    reader::Reader,
    unless_damaged,
};
use crate::codec::{self, StepValues};

pub fn key(group: GroupId, uid: RunUid, step: &StepId) -> Bytes {
    KeyWriter::new(group, Family::Step, 16 + step.as_str().len()).uid(uid).last(step.as_str().as_bytes()).finish()
}

/// Returns the state of a step with all its data. The reader must be a view.
pub fn get(reader: &(impl Reader + ?Sized), group: GroupId, uid: RunUid, step: &StepId) -> Result<Option<StepState>, StoreError> {
    row(reader, group, uid, step)?.map(|row| with_values(reader, group, uid, row)).transpose()
}

/// Returns the state of a step without the data of its values.
pub(crate) fn row(
    reader: &(impl Reader + ?Sized),
    group: GroupId,
    uid: RunUid,
    step: &StepId,
) -> Result<Option<(StepState, StepValues)>, StoreError> {
    Ok(encoded(reader, group, uid, step)?.map(codec::decode_step).transpose()?)
}

fn encoded(reader: &(impl Reader + ?Sized), group: GroupId, uid: RunUid, step: &StepId) -> Result<Option<Bytes>, StoreError> {
    match unless_damaged(reader.read(&key(group, uid, step)))? {
        Some(row) => Ok(row),
        None => Ok(rebuilt::run(reader, group, uid)?.steps.remove(step).map(|(state, values)| codec::encode_step(state, values))),
    }
}

/// Reads the data that the row of a step refers to.
pub(crate) fn with_values(
    reader: &(impl Reader + ?Sized),
    group: GroupId,
    uid: RunUid,
    (mut state, values): (StepState, StepValues),
) -> Result<StepState, StoreError> {
    for (payload, at) in [(&mut state.input, values.input), (&mut state.output, values.output)] {
        if let Some((payload, at)) = payload.as_mut().zip(at) {
            payload.data = payload::value(reader, group, uid, at)?;
        }
    }
    Ok(state)
}

/// Returns the range of all keys of a run's steps.
pub(crate) fn range(group: GroupId, uid: RunUid) -> (Bytes, Bytes) {
    KeyWriter::new(group, Family::Step, 16).uid(uid).range()
}

/// True for the key of each item of a `for_each` or `repeat`.
pub(crate) fn is_of_item(key: &[u8]) -> bool {
    key.ends_with(b"]")
}

/// A page of the items of a `for_each` or `repeat`, in their order.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ItemPage {
    /// The items that have begun, and the compensations of these items.
    pub entries: StepEntries,
    /// The position of the first item after this page; `None` if no further item has begun.
    pub next: Option<u32>,
}

/// A page ends before the item that would make it larger than this many bytes, but has at least one
/// item.
const ITEMS_BYTES_MAX: usize = 4 * 1024 * 1024;

/// Returns at most `limit` items of a `for_each` or `repeat`, beginning with position `from`. Items
/// begin in their order, so the first position without a state ends the search.
pub(crate) fn items(
    reader: &(impl Reader + ?Sized),
    group: GroupId,
    uid: RunUid,
    container: &StepId,
    from: u32,
    limit: usize,
) -> Result<ItemPage, StoreError> {
    let mut page = ItemPage::default();
    let Some(generation) = get(reader, group, uid, container)?.map(|state| state.generation) else { return Ok(page) };
    let (mut count, mut bytes) = (0, 0);
    for position in from.. {
        let id = container.item(position);
        let Some(stored) = encoded(reader, group, uid, &id)? else { break };
        let (size, row) = (stored.len(), codec::decode_step(stored)?);
        let in_row = payload_bytes(&row.0);
        let state = with_values(reader, group, uid, row)?;
        let size = size + payload_bytes(&state) - in_row;
        // This item and all later ones belong to an earlier generation of the container.
        if state.epoch != generation {
            break;
        }
        if count == limit || (count > 0 && bytes + size > ITEMS_BYTES_MAX) {
            page.next = Some(position);
            break;
        }
        (count, bytes) = (count + 1, bytes + size);
        let undoing = id.compensation();
        if let Some(state) = get(reader, group, uid, &undoing)? {
            page.entries.insert(undoing, Box::new(state));
        }
        page.entries.insert(id, Box::new(state));
    }
    Ok(page)
}

fn payload_bytes(state: &StepState) -> usize {
    state.input.iter().chain(&state.output).map(|payload| payload.data.len()).sum()
}

/// Visits the rows of all steps of a run. Pending steps have none.
pub(crate) fn visit(
    reader: &(impl Reader + ?Sized),
    group: GroupId,
    uid: RunUid,
    mut visit: impl FnMut(StepId, (StepState, StepValues)) -> Result<ControlFlow<()>, StoreError>,
) -> Result<(), StoreError> {
    let (mut visited, mut has_visitor_failed) = (0, false);
    let scanned = reader.visit(&range(group, uid), |key, value| {
        let mut key = KeyReader::new(key)?;
        key.uid()?;
        let flow = visit(StepId::from(key.last_text()?), codec::decode_step(Bytes::copy_from_slice(value))?);
        visited += 1;
        has_visitor_failed = flow.is_err();
        flow
    });
    if has_visitor_failed || !scanned.as_ref().is_err_and(StoreError::is_damage) {
        return scanned;
    }
    let mut rows: Vec<_> = rebuilt::run(reader, group, uid)?.steps.into_iter().collect();
    rows.sort_by_cached_key(|(step, _)| key(group, uid, step));
    for (step, row) in rows.into_iter().skip(visited) {
        if visit(step, row)?.is_break() {
            break;
        }
    }
    Ok(())
}

/// Returns all steps of a run except the pending ones.
pub(crate) fn all(reader: &(impl Reader + ?Sized), group: GroupId, uid: RunUid) -> Result<StepEntries, StoreError> {
    let mut steps = StepEntries::new();
    visit(reader, group, uid, |step, row| {
        steps.insert(step, Box::new(with_values(reader, group, uid, row)?));
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(steps)
}
