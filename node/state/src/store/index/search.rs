//! The search index: finds runs by their id, their parent, a label or a search value. Since format 5.
//!
//! The keys are written in the same batch as the run, so a search never disagrees with the runs. Words have no index,
//! which would cost tens of keys for each run. They are searched in the list entries.
//!
//! - `[group]'2'[namespace 0][field][name 0][value 0][reversed start time][uid]` -> nothing, as long as the run is kept.
//! - `[group]'3'` -> the [`Coverage`], one byte.
//!
//! Older programs don't write these keys. So the leader of a shard begins the index with a record, and then adds the runs
//! that were started before it. Lists use the index only when it has all runs.

use std::{collections::BTreeMap, ops::ControlFlow};

use bytes::Bytes;
use quorus_engine::RunUid;
use quorus_proto::log;
use quorus_raft::GroupId;

use super::list::{self, LIST_SCANNED_MAX};
use crate::{
    codec,
    query::RunRow,
    store::{
        StoreError,
        key::{Family, KeyWriter},
        reader::Reader,
    },
};

/// A key has only so many characters of a name or a value. The filter checks the rest in the list entry.
const TEXT_CHARS_MAX: usize = 200;

/// Which runs of a shard the index has.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Coverage {
    /// It has none.
    NoRuns = 0,
    /// It has each run that starts, and some of the earlier ones.
    NewRuns = 1,
    /// It has all.
    AllRuns = 2,
}

/// What a run can be found by.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Field<'a> {
    RunId,
    Parent,
    Label(&'a str),
    SearchValue(&'a str),
}

impl Field<'_> {
    /// The beginning of the keys whose values begin with `text`.
    pub(crate) fn prefix(self, group: GroupId, namespace: &str, text: &str) -> KeyWriter {
        // These letters are on disk.
        let (letter, name) = match self {
            Self::RunId => (b'i', ""),
            Self::Parent => (b'p', ""),
            Self::Label(name) => (b'l', name),
            Self::SearchValue(name) => (b's', name),
        };
        let key = KeyWriter::new(group, Family::Search, namespace.len() + name.len() + text.len() + 28);
        key.text(namespace).byte(letter).text(cut(name)).text_prefix(cut(text))
    }
}

fn cut(text: &str) -> &str {
    text.char_indices().nth(TEXT_CHARS_MAX).map_or(text, |(end, _)| &text[..end])
}

/// The entries of a run, each as a field and its value. `values` are its search values.
pub(crate) fn entries<'a>(row: &'a RunRow, values: &'a BTreeMap<String, String>) -> impl Iterator<Item = (Field<'a>, &'a str)> {
    let parent = (!row.parent.is_empty()).then_some((Field::Parent, row.parent.as_str()));
    let labels = row.labels.iter().map(|(name, value)| (Field::Label(name), value.as_str()));
    let values = values.iter().map(|(name, value)| (Field::SearchValue(name), value.as_str()));
    [(Field::RunId, row.run_id.as_str())].into_iter().chain(parent).chain(labels).chain(values)
}

pub(crate) fn coverage_key(group: GroupId) -> Bytes {
    KeyWriter::new(group, Family::SearchCoverage, 0).finish()
}

pub(crate) fn encode(coverage: Coverage) -> Bytes {
    vec![coverage as u8].into()
}

pub(crate) fn coverage(reader: &(impl Reader + ?Sized), group: GroupId) -> Result<Coverage, StoreError> {
    Ok(match reader.read(&coverage_key(group))? {
        None => Coverage::NoRuns,
        Some(stored) if stored == encode(Coverage::AllRuns) => Coverage::AllRuns,
        Some(_) => Coverage::NewRuns,
    })
}

/// Runs that the index lacks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Unindexed {
    /// Their uids.
    pub runs: Vec<RunUid>,
    /// Where to look for more. `None` if there are no more.
    pub next: Option<Bytes>,
}

/// Finds at most `limit` runs that the index lacks, in all namespaces. `from` is the `next` of the call before.
pub(crate) fn unindexed(
    reader: &(impl Reader + ?Sized),
    group: GroupId,
    from: Option<Bytes>,
    limit: usize,
) -> Result<Unindexed, StoreError> {
    let (first, end) = KeyWriter::new(group, Family::List, 0).range();
    let (mut found, mut scanned) = (Unindexed::default(), 0);
    reader.visit(&(from.unwrap_or(first), end), |key, value| {
        if found.runs.len() == limit || scanned == LIST_SCANNED_MAX {
            found.next = Some(Bytes::copy_from_slice(key));
            return Ok(ControlFlow::Break(()));
        }
        scanned += 1;
        let entry: log::RunListEntry = codec::decode("run list entry", Bytes::copy_from_slice(value))?;
        if !entry.indexed {
            found.runs.push(list::position(key)?.uid);
        }
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(found)
}
