//! Workflow definitions that the runs of a shard use, stored once for each digest.
//!
//! `[group]'D'[digest 32]` -> encoded `v1.Workflow`. Written by the first record that needs the
//! definition. The key is the digest of the value, so the value never changes. Lives until a [`sweep`] finds it unused.

pub mod sweep;

use std::ops::ControlFlow;

use bytes::Bytes;
use quorus_proto::log;
use quorus_raft::GroupId;

use super::{
    StoreError,
    key::{Family, KeyReader, KeyWriter},
    reader::Reader,
};
use crate::{codec, store::SYSTEM_GROUP};

pub fn key(group: GroupId, digest: &[u8; 32]) -> Bytes {
    KeyWriter::new(group, Family::Definition, 32).last(digest).finish()
}

pub fn get(reader: &(impl Reader + ?Sized), group: GroupId, digest: &[u8; 32]) -> Result<Option<Bytes>, StoreError> {
    reader.read(&key(group, digest))
}

/// Searches all versions of workflows in group 0, which is on the same disk.
pub(crate) fn original(reader: &(impl Reader + ?Sized), digest: &[u8; 32]) -> Result<Option<Bytes>, StoreError> {
    let mut found = None;
    visit_versions(reader, None, |row| {
        let version: log::StoredWorkflowVersion = codec::decode("workflow version", row)?;
        found = (version.digest[..] == digest[..]).then_some(version.workflow);
        Ok(if found.is_some() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
    })?;
    Ok(found)
}

/// The key of a workflow's version in group 0.
pub(crate) fn version_key(namespace: &str, name: &str, version: u64) -> Bytes {
    let key = KeyWriter::new(SYSTEM_GROUP, Family::WorkflowVersion, namespace.len() + name.len() + 10);
    key.text(namespace).text(name).number(version).finish()
}

/// Visits the readable versions of workflows in group 0. Each is read by its key, because a scan would end at a damaged one.
pub(crate) fn visit_versions(
    reader: &(impl Reader + ?Sized),
    namespace: Option<&str>,
    mut visitor: impl FnMut(Bytes) -> Result<ControlFlow<()>, StoreError>,
) -> Result<(), StoreError> {
    let names = namespace.into_iter().fold(KeyWriter::new(SYSTEM_GROUP, Family::Workflow, 0), KeyWriter::text);
    reader.visit(&names.range(), |key, value| {
        let mut key = KeyReader::new(key)?;
        let (namespace, name) = (key.text()?, key.last_text()?);
        let known: log::StoredWorkflow = codec::decode("workflow", Bytes::copy_from_slice(value))?;
        for version in (known.first_version..=known.latest_version).take_while(|_| !known.deleted) {
            let row = match reader.read(&version_key(&namespace, name, version)) {
                Err(error) if error.is_damage() => None,
                row => row?,
            };
            if row.map(&mut visitor).transpose()?.is_some_and(|flow| flow.is_break()) {
                return Ok(ControlFlow::Break(()));
            }
        }
        Ok(ControlFlow::Continue(()))
    })
}

/// Returns at most `limit` digests of stored definitions.
pub(crate) fn digests(reader: &(impl Reader + ?Sized), group: GroupId, limit: usize) -> Result<Vec<[u8; 32]>, StoreError> {
    digests_from(reader, group, &[], limit)
}

fn digests_from(reader: &(impl Reader + ?Sized), group: GroupId, from: &[u8], limit: usize) -> Result<Vec<[u8; 32]>, StoreError> {
    let (_, end) = KeyWriter::new(group, Family::Definition, 0).range();
    let mut digests = Vec::new();
    reader.visit(&(KeyWriter::new(group, Family::Definition, 32).last(from).finish(), end), |key, _| {
        digests.push(KeyReader::new(key)?.digest()?);
        Ok(if digests.len() < limit { ControlFlow::Continue(()) } else { ControlFlow::Break(()) })
    })?;
    Ok(digests)
}
