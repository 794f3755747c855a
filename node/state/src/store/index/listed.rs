//! Smaller indexes of the list of runs, so that a filter finds few runs without reading all of
//! them.
//!
//! - `[group]'a'[namespace 0][reversed start time][uid]` -> nothing, while the run has not ended.
//! - `[group]'J'[namespace 0][workflow 0][reversed start time][uid]` -> nothing, as long as the run
//!   is kept.
//!
//! The fields that filters ask for are only in the list entry, which these keys lead to. The
//! indexes are cheap: a start writes two more keys of about 60 bytes, and an end deletes one, in
//! batches that are written anyway. Without them, a search for the few active runs, or for the runs
//! of a rare workflow, reads the entries of all stored runs (see docs/performance.md,
//! "Lists and retention").

use std::{collections::BTreeMap, ops::ControlFlow};

use bytes::Bytes;
use quorus_engine::{RunUid, Timestamp};
use quorus_raft::GroupId;

use super::search::Field;
use crate::{
    query::RunFilter,
    store::{
        StoreError,
        key::{Family, KeyReader, KeyWriter},
        reader::Reader,
    },
};

/// The index that a filter reads. The keys of all indexes end with the same parts, so a cursor is a
/// position in each of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ListIndex<'a> {
    /// The list of all runs.
    List,
    /// The index of runs that have not ended.
    Open,
    /// The index of the runs of this workflow.
    Workflow(&'a str),
    /// The part of the search index with the runs that have this value.
    Search(Field<'a>, &'a str),
}

impl<'a> ListIndex<'a> {
    /// Returns the smallest index with all runs that can match, apart from the search index. Active runs are few compared to
    /// stored ones, so their index is preferred.
    pub(crate) fn of(filter: &'a RunFilter) -> Self {
        if filter.only_open() {
            Self::Open
        } else if let Some(workflow) = filter.only_workflow() {
            Self::Workflow(workflow)
        } else {
            Self::List
        }
    }

    /// Returns the beginning of the index's keys for a namespace.
    pub(crate) fn prefix(self, group: GroupId, namespace: &str) -> KeyWriter {
        let begin = |family, more: usize| KeyWriter::new(group, family, namespace.len() + 1 + more + 24).text(namespace);
        match self {
            Self::List => begin(Family::List, 0),
            Self::Open => begin(Family::OpenRun, 0),
            Self::Workflow(workflow) => begin(Family::WorkflowRun, workflow.len() + 1).text(workflow),
            Self::Search(field, value) => field.prefix(group, namespace, value).byte(0),
        }
    }

    /// Returns the key of a run in this index.
    pub(crate) fn key(self, group: GroupId, namespace: &str, started_at: Timestamp, uid: RunUid) -> Bytes {
        self.prefix(group, namespace).time_reversed(started_at).uid(uid).finish()
    }
}

/// Counts the runs of a namespace that have not ended, up to `max`. Reads one key for each.
pub(crate) fn count_open(reader: &(impl Reader + ?Sized), group: GroupId, namespace: &str, max: u64) -> Result<u64, StoreError> {
    let mut count = 0;
    reader.visit(&ListIndex::Open.prefix(group, namespace).range(), |_, _| {
        if count == max {
            return Ok(ControlFlow::Break(()));
        }
        count += 1;
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(count)
}

/// Counts the runs that have not ended by namespace, up to `max` of each namespace.
pub(crate) fn count_open_by_namespace(
    reader: &(impl Reader + ?Sized),
    group: GroupId,
    max: u64,
) -> Result<BTreeMap<String, u64>, StoreError> {
    let count = |namespace: String| count_open(reader, group, &namespace, max).map(|count| (namespace, count));
    namespaces(reader, group, Family::OpenRun)?.into_iter().map(count).collect()
}

/// The namespaces in a family whose keys begin with one. Reads one key of each.
pub(crate) fn namespaces(reader: &(impl Reader + ?Sized), group: GroupId, family: Family) -> Result<Vec<String>, StoreError> {
    let (mut from, end) = KeyWriter::new(group, family, 0).range();
    let mut found = Vec::new();
    loop {
        let mut next = None;
        reader.visit(&(from, end.clone()), |key, _| {
            next = Some(KeyReader::new(key)?.text()?);
            Ok(ControlFlow::Break(()))
        })?;
        let Some(namespace) = next else { return Ok(found) };
        (_, from) = KeyWriter::new(group, family, namespace.len() + 1).text(&namespace).range();
        found.push(namespace);
    }
}

#[cfg(test)]
mod tests {
    use quorus_raft::disk::MemoryDisk;

    use super::*;
    use crate::store::overlay::Overlay;

    #[test]
    fn open_runs_are_counted_by_namespace() {
        let disk = MemoryDisk::new();
        let mut overlay = Overlay::new(&disk);
        for (group, namespace, uid) in [(7, "bank", 1), (7, "shop", 2), (7, "shop", 3), (7, "shops", 4), (8, "shop", 5)] {
            overlay.put(ListIndex::Open.key(group, namespace, Timestamp(9), RunUid(uid)), Bytes::new());
        }
        assert_eq!([1, 9].map(|max| count_open(&overlay, 7, "shop", max).unwrap()), [1, 2]);
        let by_namespace = count_open_by_namespace(&overlay, 7, 9).unwrap();
        assert_eq!(by_namespace, BTreeMap::from([("bank".to_owned(), 1), ("shop".to_owned(), 2), ("shops".to_owned(), 1)]));
        assert!(count_open_by_namespace(&overlay, 9, 9).unwrap().is_empty());
    }
}
