//! Stores the rules for secrets: where the value of a secret is, and who may use it. The values are
//! never stored. There are few rules, so every node keeps all of them in memory.

use std::{collections::BTreeMap, ops::ControlFlow};

use bytes::Bytes;
use prost::Message;
use quorus_engine::{Principal, Timestamp};
use quorus_proto::{
    log::{ChangeSecret, SecretChanged, StoredSecret},
    v1::Secret,
};

use super::{SYSTEM_GROUP, overlay::Overlay, replica::AppliedAt};
use crate::{
    codec::{self, CodecError},
    store::{
        StoreError,
        key::{Family, KeyReader, KeyWriter},
        reader::Reader,
    },
};

/// The rules for secrets, by the name of the secret.
pub type SecretBook = BTreeMap<String, SecretRules>;

/// The rules for a secret.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct SecretRules {
    /// Where the secret is, and who may use it.
    pub secret: Secret,
    /// When the rules were last changed.
    pub changed_at: Timestamp,
    /// Who last changed the rules.
    pub changed_by: Principal,
}

fn key(name: &str) -> Bytes {
    KeyWriter::new(SYSTEM_GROUP, Family::Secret, name.len()).last(name.as_bytes()).finish()
}

/// Sets or deletes the rules for a secret.
pub(super) fn change(overlay: &mut Overlay<'_>, at: AppliedAt, command: ChangeSecret) -> Result<SecretChanged, StoreError> {
    let key = key(&command.name);
    let known = overlay.get(&key)?.map(|bytes| codec::decode::<StoredSecret>("secret", bytes)).transpose()?;
    let changed = known.and_then(|known| known.secret) != command.secret;
    match command.secret {
        _ if !changed => {}
        Some(secret) => {
            let stored = StoredSecret { secret: Some(secret), changed_at_ms: at.time.0, changed_by: command.principal };
            overlay.put(key, stored.encode_to_vec().into());
        }
        None => overlay.delete(key),
    }
    Ok(SecretChanged { changed, revision: at.index })
}

/// Reads the rules for all secrets.
pub(super) fn read(reader: &(impl Reader + ?Sized)) -> Result<SecretBook, StoreError> {
    let mut book = SecretBook::new();
    reader.visit(&KeyWriter::new(SYSTEM_GROUP, Family::Secret, 0).range(), |key, value| {
        let name = KeyReader::new(key)?.last_text()?.to_owned();
        book.insert(name, decode_rules(Bytes::copy_from_slice(value))?);
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(book)
}

fn decode_rules(bytes: Bytes) -> Result<SecretRules, CodecError> {
    let proto: StoredSecret = codec::decode("secret", bytes)?;
    Ok(SecretRules {
        secret: codec::decode("secret", proto.secret.unwrap_or_default())?,
        changed_at: Timestamp(proto.changed_at_ms),
        changed_by: proto.changed_by.map(codec::principal_from_proto).unwrap_or_default(),
    })
}
