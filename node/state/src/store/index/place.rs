//! Three indexes of runs and steps. Each entry is a step, or without a step the run itself.
//!
//! - `[group]'X'[uid][step]` -> nothing: the outbox index. The step or run still has something to
//!   deliver to another run or to group 0, see `StepState::owes` and `RunHead::owes`. The leader's
//!   courier delivers it.
//! - `[group]'A'[uid][step]` -> nothing: steps that wait for a signal or for an approval.
//! - `[group]'B'[uid][step]` -> nothing: dead letters. With a step, an item that failed for good
//!   while its run went on; without a step, a run that needs attention.
//!
//! An entry is written and deleted together with the state that it is derived from.

use std::ops::ControlFlow;

use bytes::Bytes;
use quorus_engine::{RunUid, StepId};
use quorus_raft::GroupId;

use crate::store::{
    StoreError, info,
    key::{Family, KeyReader, KeyWriter},
    reader::Reader,
};

/// A run, or one of its steps.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RunPlace {
    /// Uid of the run.
    pub uid: RunUid,
    /// Id of the step; `None` for the run itself.
    pub step: Option<StepId>,
}

/// An index entry, with the namespace and the id of its run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlaceEntry {
    /// The run or step that the index entry is for.
    pub place: RunPlace,
    /// Namespace of the run.
    pub namespace: String,
    /// Id of the run.
    pub run_id: String,
}

/// Selects one of the three indexes of runs and steps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PlaceIndex {
    /// Runs and steps that still have something to deliver.
    Owed,
    /// Steps that wait for a signal or for an approval.
    Awaiting,
    /// Runs and items that need attention from a person.
    DeadLetter,
}

impl PlaceIndex {
    fn family(self) -> Family {
        match self {
            Self::Owed => Family::Owed,
            Self::Awaiting => Family::Awaiting,
            Self::DeadLetter => Family::DeadLetter,
        }
    }
}

pub fn key(group: GroupId, index: PlaceIndex, uid: RunUid, step: Option<&StepId>) -> Bytes {
    let step = step.map_or("", StepId::as_str);
    KeyWriter::new(group, index.family(), 16 + step.len()).uid(uid).last(step.as_bytes()).finish()
}

/// Returns the range of a run's entries in an index.
pub(crate) fn range_of_run(group: GroupId, index: PlaceIndex, uid: RunUid) -> (Bytes, Bytes) {
    KeyWriter::new(group, index.family(), 16).uid(uid).range()
}

pub(crate) fn parse(key: &[u8]) -> Result<RunPlace, StoreError> {
    let mut reader = KeyReader::new(key)?;
    let uid = reader.uid()?;
    Ok(RunPlace { uid, step: reader.last_step()? })
}

/// Returns at most `limit` runs and steps of an index following `after`.
pub(crate) fn places(
    reader: &(impl Reader + ?Sized),
    group: GroupId,
    index: PlaceIndex,
    after: Option<&RunPlace>,
    limit: usize,
) -> Result<Vec<RunPlace>, StoreError> {
    let (first, end) = KeyWriter::new(group, index.family(), 0).range();
    let from = match after {
        // A key followed by a zero byte is the smallest key after it.
        Some(place) => [key(group, index, place.uid, place.step.as_ref()).as_ref(), &[0]].concat().into(),
        None => first,
    };
    let mut found = Vec::new();
    if limit == 0 || from >= end {
        return Ok(found);
    }
    reader.visit(&(from, end), |key, _| {
        found.push(parse(key)?);
        Ok(if found.len() < limit { ControlFlow::Continue(()) } else { ControlFlow::Break(()) })
    })?;
    Ok(found)
}

/// Returns at most `limit` index entries following `after`. Reads the run of each of them. An entry of the outbox is logged
/// and left out if the name of its run is damaged.
pub(crate) fn page(
    reader: &(impl Reader + ?Sized),
    group: GroupId,
    index: PlaceIndex,
    after: Option<&RunPlace>,
    limit: usize,
) -> Result<Vec<PlaceEntry>, StoreError> {
    let mut found = places(reader, group, index, after, limit)?.into_iter();
    let mut entries = Vec::with_capacity(found.len());
    let mut last: Option<quorus_engine::RunInfo> = None;
    while let Some(place) = found.next() {
        let info = match last.take() {
            Some(info) if info.uid == place.uid => info,
            _ => match info::get(reader, group, place.uid) {
                Err(error) if error.is_damage() && index == PlaceIndex::Owed => {
                    tracing::error!(shard = group, uid = %place.uid, "a message of a damaged run waits until a good replica leads");
                    // Callers take a short page for the last one.
                    found = places(reader, group, index, Some(&place), limit - entries.len())?.into_iter();
                    continue;
                }
                info => info?.ok_or(StoreError::Missing { what: "info", uid: place.uid })?,
            },
        };
        entries.push(PlaceEntry { place, namespace: info.namespace.clone(), run_id: info.run_id.clone() });
        last = Some(info);
    }
    Ok(entries)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_place_survives_its_key_and_the_run_comes_before_its_steps() {
        let step = StepId::from("a[1].b:compensate");
        let of_step = key(4, PlaceIndex::Owed, RunUid(8), Some(&step));
        let of_run = key(4, PlaceIndex::Owed, RunUid(8), None);
        assert_eq!(parse(&of_step).unwrap(), RunPlace { uid: RunUid(8), step: Some(step) });
        assert_eq!(parse(&of_run).unwrap(), RunPlace { uid: RunUid(8), step: None });
        assert!(of_run < of_step);
        assert_ne!(of_run, key(4, PlaceIndex::Awaiting, RunUid(8), None));
    }
}
