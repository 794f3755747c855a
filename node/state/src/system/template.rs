//! Stores shared templates. Only `apply` reads them: a workflow has its own copies.

use std::ops::ControlFlow;

use bytes::Bytes;
use prost::Message as _;
use quorus_engine::{Principal, Timestamp};
use quorus_proto::{
    log::{ChangeTemplate, ResourceChanged, StoredResource},
    v1,
};

use super::{SYSTEM_GROUP, overlay::Overlay, replica::AppliedAt};
use crate::{
    codec,
    formats::Format,
    store::{
        StoreError,
        key::{Family, KeyWriter},
        reader::Reader,
    },
};

/// A template, and its last change.
#[derive(Clone, Debug, PartialEq)]
pub struct StoredTemplate {
    /// The definition. It names its namespace.
    pub template: v1::StepTemplate,
    /// When it was last changed.
    pub changed_at: Timestamp,
    /// Who last changed it.
    pub changed_by: Principal,
}

fn key(namespace: &str, name: &str) -> Bytes {
    KeyWriter::new(SYSTEM_GROUP, Family::Template, namespace.len() + 1 + name.len()).text(namespace).last(name.as_bytes()).finish()
}

/// Sets or deletes a template.
pub(super) fn change(overlay: &mut Overlay<'_>, at: AppliedAt, command: ChangeTemplate) -> Result<ResourceChanged, StoreError> {
    let key = key(&command.namespace, &command.name);
    let known = overlay.get(&key)?.map(|row| codec::decode::<StoredResource>("template", row)).transpose()?;
    let changed = at.format >= Format::V5 && known.unwrap_or_default().resource != command.template;
    if changed && command.template.is_empty() {
        overlay.delete(key);
    } else if changed {
        let stored = StoredResource { resource: command.template, changed_at_ms: at.time.0, changed_by: command.principal, revision: 0 };
        overlay.put(key, stored.encode_to_vec().into());
    }
    Ok(ResourceChanged { changed, revision: at.index })
}

pub(super) fn get(reader: &impl Reader, namespace: &str, name: &str) -> Result<Option<StoredTemplate>, StoreError> {
    reader.read(&key(namespace, name))?.map(decode).transpose()
}

/// The templates of a namespace, or of all namespaces.
pub(super) fn all(reader: &impl Reader, namespace: Option<&str>) -> Result<Vec<StoredTemplate>, StoreError> {
    let prefix = namespace.into_iter().fold(KeyWriter::new(SYSTEM_GROUP, Family::Template, 0), KeyWriter::text);
    let mut found = Vec::new();
    reader.visit(&prefix.range(), |_, row| {
        found.push(decode(Bytes::copy_from_slice(row))?);
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(found)
}

fn decode(row: Bytes) -> Result<StoredTemplate, StoreError> {
    let StoredResource { resource, changed_at_ms, changed_by, .. } = codec::decode("template", row)?;
    Ok(StoredTemplate {
        template: codec::decode("template", resource)?,
        changed_at: Timestamp(changed_at_ms),
        changed_by: changed_by.map(codec::principal_from_proto).unwrap_or_default(),
    })
}
