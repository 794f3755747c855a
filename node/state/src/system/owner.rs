//! The owners of schedules and triggers. The owner is the person or program that applied the definition last, if
//! their identity was verified. A definition that was applied in an open cluster has no owner.

use std::ops::ControlFlow;

use bytes::Bytes;
use quorus_proto::log::{Principal, StoredSchedule, StoredTrigger};

use super::SYSTEM_GROUP;
use crate::{
    codec,
    store::{
        StoreError,
        key::{Family, KeyReader, KeyWriter},
        reader::Reader,
    },
};

/// The owner of a schedule or trigger; `None` if it has none. `applied_by` is the principal who applied it last.
pub fn owner_of(applied_by: Option<&Principal>) -> Option<&Principal> {
    applied_by.filter(|principal| principal.verified && !principal.issuer.is_empty())
}

/// True if applying an unchanged definition again gives it another owner.
pub(super) fn is_taken_over(applied_by: Option<&Principal>, again_by: Option<&Principal>) -> bool {
    let new = owner_of(again_by).map(name_of);
    new.is_some() && new != owner_of(applied_by).map(name_of)
}

fn name_of(principal: &Principal) -> (&str, &str) {
    (&principal.issuer, &principal.subject)
}

/// At most `limit` schedules and triggers without an owner, in the form `schedule NAMESPACE/NAME`.
pub(super) fn unowned(reader: &(impl Reader + ?Sized), limit: usize) -> Result<Vec<String>, StoreError> {
    let mut found = Vec::new();
    for (kind, family) in [("schedule", Family::Schedule), ("trigger", Family::Trigger)] {
        reader.visit(&KeyWriter::new(SYSTEM_GROUP, family, 0).range(), |key, value| {
            if found.len() >= limit {
                return Ok(ControlFlow::Break(()));
            }
            let bytes = Bytes::copy_from_slice(value);
            let applied_by = if family == Family::Schedule {
                codec::decode::<StoredSchedule>("schedule", bytes)?.applied_by
            } else {
                codec::decode::<StoredTrigger>("trigger", bytes)?.applied_by
            };
            if owner_of(applied_by.as_ref()).is_none() {
                let mut key = KeyReader::new(key)?;
                let namespace = key.text()?;
                found.push(format!("{kind} {namespace}/{}", key.last_text()?));
            }
            Ok(ControlFlow::Continue(()))
        })?;
    }
    Ok(found)
}
