//! When the removed runs of each workflow had started, so that a report can say that it lacks runs.
//!
//! `[group]'d'[namespace 0][workflow]` -> the first and the last start, 8 bytes each. Written when a run is removed,
//! since format 4. Never deleted: there is one key for each name of a workflow.

use std::ops::ControlFlow;

use bytes::Bytes;
use quorus_engine::Timestamp;
use quorus_raft::GroupId;

use super::{
    StoreError,
    key::{Family, KeyReader, KeyWriter},
    overlay::Overlay,
    reader::Reader,
};
use crate::{codec::CodecError, query::RunFilter};

/// The time in which the removed runs of a workflow had started. Other runs of that time may still be there.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RemovedRuns {
    /// The earliest start of a removed run.
    pub first: Timestamp,
    /// The latest start of a removed run.
    pub last: Timestamp,
}

impl RemovedRuns {
    /// The shortest time that includes both.
    #[must_use]
    pub fn with(self, other: Self) -> Self {
        Self { first: self.first.min(other.first), last: self.last.max(other.last) }
    }
}

fn prefix(group: GroupId, namespace: &str) -> KeyWriter {
    KeyWriter::new(group, Family::Removed, 64).text(namespace)
}

/// Records that a run with this start was removed.
pub(crate) fn add(overlay: &mut Overlay<'_>, group: GroupId, namespace: &str, workflow: &str, start: Timestamp) -> Result<(), StoreError> {
    let key = prefix(group, namespace).last(workflow.as_bytes()).finish();
    let known = overlay.get(&key)?.map(|bytes| decode(&bytes)).transpose()?;
    let new = RemovedRuns { first: start, last: start };
    overlay.put(key, encode(known.map_or(new, |known| known.with(new))));
    Ok(())
}

/// Returns the workflows of the filter's namespace of which removed runs may have started in the filter's time.
pub(crate) fn within(
    reader: &(impl Reader + ?Sized),
    group: GroupId,
    filter: &RunFilter,
) -> Result<Vec<(String, RemovedRuns)>, StoreError> {
    let (youngest, oldest) = filter.started_between();
    let mut found = Vec::new();
    reader.visit(&prefix(group, &filter.namespace).range(), |key, value| {
        let removed = decode(value)?;
        if oldest.is_none_or(|oldest| removed.last >= oldest) && youngest.is_none_or(|youngest| removed.first <= youngest) {
            let mut key = KeyReader::new(key)?;
            key.text()?;
            found.push((key.last_text()?.to_owned(), removed));
        }
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(found)
}

fn encode(removed: RemovedRuns) -> Bytes {
    [removed.first.0.to_be_bytes(), removed.last.0.to_be_bytes()].concat().into()
}

fn decode(bytes: &[u8]) -> Result<RemovedRuns, StoreError> {
    match bytes.as_chunks::<8>() {
        ([first, last], []) => Ok(RemovedRuns { first: Timestamp(i64::from_be_bytes(*first)), last: Timestamp(i64::from_be_bytes(*last)) }),
        _ => Err(CodecError::Length { what: "starts of removed runs", expected: 16, actual: bytes.len() }.into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_starts_of_removed_runs_keep_their_bytes() {
        let removed = RemovedRuns { first: Timestamp(1), last: Timestamp(258) };
        let bytes = [0, 0, 0, 0, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 1, 2];
        assert_eq!(encode(removed).to_vec(), bytes);
        assert_eq!(decode(&bytes).unwrap(), removed);
        assert!(decode(&bytes[1..]).is_err());
    }
}
