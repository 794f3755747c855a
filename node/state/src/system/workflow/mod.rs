//! Stores workflows: a small record for each name, and one for each version.
//!
//! The record of a name is kept after a deletion, so that no version number is used twice. Runs
//! refer to the version of their workflow by its number, which must always mean the same
//! definition.

mod cache;

use std::ops::ControlFlow;

use bytes::Bytes;
use prost::Message;
use quorus_engine::{Principal, Timestamp};
use quorus_proto::{log, v1};
use quorus_raft::{Index, disk::DiskError};

pub(super) use self::cache::WorkflowCache;
use super::SYSTEM_GROUP;
pub(super) use crate::store::definition::version_key;
use crate::{
    codec::{self, CodecError},
    store::{
        StoreError,
        key::{Family, KeyReader, KeyWriter},
        reader::Reader,
    },
};

/// A stored version of a workflow.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct WorkflowVersion {
    /// Namespace of the workflow.
    pub namespace: String,
    /// Name of the workflow.
    pub name: String,
    /// The number of the version: 1 for the first, then rising.
    pub version: u64,
    /// The definition, as an encoded `v1.Workflow`.
    pub workflow: Bytes,
    /// SHA-256 of the encoded workflow.
    pub digest: [u8; 32],
    /// When the version was applied.
    pub applied_at: Timestamp,
    /// Who applied the version.
    pub applied_by: Principal,
    /// The log index of the change that created the version.
    pub revision: Index,
    /// Why the version was applied. Empty if no reason was given, and before format 4.
    pub reason: String,
}

impl WorkflowVersion {
    /// True if this only stands for a version that can't be read. Then `reason` has the error.
    pub fn is_damaged(&self) -> bool {
        self.digest == [0; 32]
    }
}

/// A page of the list of workflows.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct WorkflowPage {
    /// The latest version of each workflow, by name.
    pub workflows: Vec<WorkflowVersion>,
    /// The next page begins after this name; `None` at the end.
    pub next: Option<String>,
}

/// A page of the versions of a workflow.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct VersionPage {
    /// The versions, the newest first. Empty if there is no such workflow.
    pub versions: Vec<WorkflowVersion>,
    /// The next page begins before this version; `None` at the end.
    pub next: Option<u64>,
}

/// The record of a workflow's name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct WorkflowName {
    pub(super) latest_version: u64,
    /// Digest of the latest version's definition; `None` while the workflow is deleted.
    pub(super) latest_digest: Option<[u8; 32]>,
    /// The oldest version that still exists. Those before it were deleted.
    pub(super) first_version: u64,
}

pub(super) fn name_key(namespace: &str, name: &str) -> Bytes {
    KeyWriter::new(SYSTEM_GROUP, Family::Workflow, namespace.len() + 1 + name.len()).text(namespace).last(name.as_bytes()).finish()
}

pub(super) fn encode_name(name: &WorkflowName) -> Bytes {
    log::StoredWorkflow {
        latest_version: name.latest_version,
        latest_digest: name.latest_digest.map(|digest| Bytes::copy_from_slice(&digest)).unwrap_or_default(),
        deleted: name.latest_digest.is_none(),
        first_version: name.first_version,
    }
    .encode_to_vec()
    .into()
}

pub(super) fn decode_name(bytes: Bytes) -> Result<WorkflowName, CodecError> {
    let proto: log::StoredWorkflow = codec::decode("workflow", bytes)?;
    let latest_digest = if proto.deleted { None } else { Some(codec::digest_from_proto(&proto.latest_digest)?) };
    Ok(WorkflowName { latest_version: proto.latest_version, latest_digest, first_version: proto.first_version })
}

pub(super) fn encode_version(version: &WorkflowVersion) -> Bytes {
    log::StoredWorkflowVersion {
        version: version.version,
        workflow: version.workflow.clone(),
        digest: Bytes::copy_from_slice(&version.digest),
        applied_at_ms: version.applied_at.0,
        applied_by: Some(codec::principal_to_proto(&version.applied_by)),
        revision: version.revision,
        reason: version.reason.clone(),
    }
    .encode_to_vec()
    .into()
}

pub(super) fn decode_version(namespace: &str, name: &str, bytes: Bytes) -> Result<WorkflowVersion, CodecError> {
    let proto: log::StoredWorkflowVersion = codec::decode("workflow version", bytes)?;
    Ok(WorkflowVersion {
        namespace: namespace.to_owned(),
        name: name.to_owned(),
        version: proto.version,
        digest: codec::digest_from_proto(&proto.digest)?,
        workflow: proto.workflow,
        applied_at: Timestamp(proto.applied_at_ms),
        applied_by: proto.applied_by.map(codec::principal_from_proto).unwrap_or_default(),
        revision: proto.revision,
        reason: proto.reason,
    })
}

/// Reads a version of a workflow; 0 is the latest.
pub(super) fn get(
    reader: &(impl Reader + ?Sized),
    namespace: &str,
    name: &str,
    version: u64,
) -> Result<Option<WorkflowVersion>, StoreError> {
    let version = if version == 0 {
        let Some(bytes) = reader.read(&name_key(namespace, name))? else { return Ok(None) };
        let name = decode_name(bytes)?;
        if name.latest_digest.is_none() {
            return Ok(None);
        }
        name.latest_version
    } else {
        version
    };
    let bytes = reader.read(&version_key(namespace, name, version)).map_err(|error| match error {
        StoreError::Disk(source @ DiskError::Damaged { .. }) => {
            StoreError::DamagedWorkflow(format!("version {version} of workflow {namespace}/{name}"), source)
        }
        other => other,
    })?;
    Ok(bytes.map(|bytes| decode_version(namespace, name, bytes)).transpose()?)
}

/// Like [`get`], for lists. A damaged version has only its name, and the error as its description.
pub(super) fn listed(
    reader: &(impl Reader + ?Sized),
    namespace: &str,
    name: &str,
    version: u64,
) -> Result<Option<WorkflowVersion>, StoreError> {
    let description = match get(reader, namespace, name, version) {
        Err(error @ StoreError::DamagedWorkflow(..)) => error.to_string(),
        read => return read,
    };
    let (namespace, name, reason) = (namespace.to_owned(), name.to_owned(), description.clone());
    let metadata = Some(v1::Metadata { namespace: namespace.clone(), name: name.clone(), description, ..Default::default() });
    let workflow = v1::Workflow { metadata, ..Default::default() }.encode_to_vec().into();
    Ok(Some(WorkflowVersion { namespace, name, version, workflow, reason, ..WorkflowVersion::default() }))
}

/// True if a workflow has or had this version; 0 means any version. No number is used twice.
pub(super) fn existed(reader: &(impl Reader + ?Sized), namespace: &str, name: &str, version: u64) -> Result<bool, StoreError> {
    let known = reader.read(&name_key(namespace, name))?.map(decode_name).transpose()?;
    Ok(known.is_some_and(|known| version <= known.latest_version))
}

/// The namespaces that have workflows, schedules or triggers.
pub(super) fn namespaces(reader: &(impl Reader + ?Sized)) -> Result<std::collections::BTreeSet<String>, StoreError> {
    let of = |family| crate::store::index::listed::namespaces(reader, SYSTEM_GROUP, family);
    let mut names = std::collections::BTreeSet::from_iter([of(Family::Schedule)?, of(Family::Trigger)?].concat());
    for name in of(Family::Workflow)? {
        // A deleted workflow keeps its key.
        if !page(reader, &name, None, 1)?.workflows.is_empty() {
            names.insert(name);
        }
    }
    Ok(names)
}

/// Returns at most `limit` workflows whose names come after `after`.
pub(super) fn page(
    reader: &(impl Reader + ?Sized),
    namespace: &str,
    after: Option<&str>,
    limit: usize,
) -> Result<WorkflowPage, StoreError> {
    let (first, end) = KeyWriter::new(SYSTEM_GROUP, Family::Workflow, namespace.len() + 1).text(namespace).range();
    let from = after.map_or(first, |after| [name_key(namespace, after).as_ref(), &[0]].concat().into());
    let mut page = WorkflowPage::default();
    if limit == 0 {
        return Ok(page);
    }
    reader.visit(&(from, end), |key, value| {
        let mut key = KeyReader::new(key)?;
        key.text()?;
        let name = key.last_text()?;
        let known = decode_name(Bytes::copy_from_slice(value))?;
        if known.latest_digest.is_none() {
            return Ok(ControlFlow::Continue(()));
        }
        if is_full(&page.workflows, limit, |version| version.workflow.len()) {
            page.next = page.workflows.last().map(|workflow| workflow.name.clone());
            return Ok(ControlFlow::Break(()));
        }
        page.workflows.extend(listed(reader, namespace, name, known.latest_version)?);
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(page)
}

/// Returns at most `limit` versions older than `before` (0: all), the newest first. Versions are
/// numbered without gaps, so each is read by its key.
pub(super) fn versions(
    reader: &(impl Reader + ?Sized),
    namespace: &str,
    name: &str,
    before: u64,
    limit: usize,
) -> Result<VersionPage, StoreError> {
    let mut page = VersionPage::default();
    let Some(known) = reader.read(&name_key(namespace, name))?.map(decode_name).transpose()? else { return Ok(page) };
    if known.latest_digest.is_none() {
        return Ok(page);
    }
    let mut number = if before == 0 { known.latest_version } else { known.latest_version.min(before - 1) };
    while number >= known.first_version.max(1) {
        if is_full(&page.versions, limit, |version| version.workflow.len()) {
            page.next = page.versions.last().map(|version| version.version);
            break;
        }
        page.versions.extend(listed(reader, namespace, name, number)?);
        number -= 1;
    }
    Ok(page)
}

/// True if a page has `limit` definitions, or more than an answer can hold. The first one may be shown in part.
pub(super) fn is_full<T>(page: &[T], limit: usize, bytes: impl Fn(&T) -> usize) -> bool {
    page.len() == limit || page.iter().skip(1).map(bytes).sum::<usize>() > quorus_node_request::wire::MESSAGE_BYTES_MAX
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_ends_at_its_count_or_at_the_size_of_an_answer() {
        let full = |mebibytes: &[usize]| is_full(mebibytes, 5, |size| *size << 20);
        assert!(!full(&[]) && !full(&[9]) && !full(&[9, 4, 4]));
        assert!(full(&[0, 4, 5]) && full(&[0; 5]));
    }
}
