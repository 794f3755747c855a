//! Stores the access rules: keys, grants, issuers of tokens, and revocations. There are few, so every node
//! keeps all of them in memory, as one immutable [`AccessBook`].

use std::{collections::BTreeMap, ops::ControlFlow};

use bytes::Bytes;
use prost::Message;
use quorus_engine::Timestamp;
use quorus_proto::{
    log::{AccessChanged, ApiKey, ChangeAccess, StoredAccess, access_entry::Entry},
    v1::{Access, AccessGrant},
};

use super::{SYSTEM_GROUP, overlay::Overlay, replica::AppliedAt};
use crate::{
    codec,
    formats::Format,
    store::{
        StoreError,
        key::{Family, KeyReader, KeyWriter},
        reader::Reader,
    },
};

/// Prefixes of the names under which access rules are stored.
const KEY: &str = "key/";
const ACCESS: &str = "access/";
const REVOKED: &str = "revoked/";

/// What an entry of the access rules allows, as texts by their names.
pub(super) type Details = BTreeMap<&'static str, String>;

/// The claim that names the subjects of an issuer.
pub fn subject_claim(issuer: &quorus_proto::v1::TokenIssuer) -> &str {
    if issuer.subject_claim.is_empty() { "sub" } else { &issuer.subject_claim }
}

/// All access rules.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct AccessBook {
    /// API keys, by their ids.
    pub keys: BTreeMap<String, Entered<ApiKey>>,
    /// Grants and issuers, by the names of their resources.
    pub rules: BTreeMap<String, Entered<Access>>,
    /// Ids of credentials that are refused although they have not expired.
    pub revoked: BTreeMap<String, Entered<String>>,
}

impl AccessBook {
    /// The names of the other access rules whose issuer has the same URL as that of the rules `name`.
    pub fn other_names(&self, name: &str) -> Vec<String> {
        let url = |name: &str| Some(&self.rules.get(name)?.entry.spec.as_ref()?.issuer.as_ref()?.url);
        let Some(own) = url(name) else { return Vec::new() };
        self.rules.keys().filter(|other| *other != name && url(other.as_str()) == Some(own)).cloned().collect()
    }

    /// True if the access rules with these names accept the same people, but name them by different claims.
    pub fn name_people_differently(&self, one: &str, other: &str) -> bool {
        let issuer = |name: &str| self.rules.get(name)?.entry.spec.as_ref()?.issuer.as_ref().filter(|issuer| !issuer.programs);
        issuer(one).zip(issuer(other)).is_some_and(|(one, other)| one.url == other.url && subject_claim(one) != subject_claim(other))
    }
}

/// An entry of the access rules, and its last change.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Entered<T> {
    /// The content of the entry in the access rules, such as an API key.
    pub entry: T,
    /// When and by whom the entry in the access rules was last changed.
    pub change: StoredAccess,
}

/// The name of a key's entry.
pub fn key_entry(id: &str) -> String {
    format!("{KEY}{id}")
}

/// The name of the entry of an access resource.
pub fn rules_entry(name: &str) -> String {
    format!("{ACCESS}{name}")
}

/// The name of the entry that refuses a credential.
pub fn revoked_entry(credential: &str) -> String {
    format!("{REVOKED}{credential}")
}

pub(super) fn key(name: &str) -> Bytes {
    KeyWriter::new(SYSTEM_GROUP, Family::Access, name.len()).last(name.as_bytes()).finish()
}

/// Sets or deletes an entry of the access rules.
pub(super) fn change(overlay: &mut Overlay<'_>, at: AppliedAt, command: ChangeAccess) -> Result<AccessChanged, StoreError> {
    // Older formats can't store access rules.
    if at.format < Format::V3 {
        return Ok(AccessChanged { changed: false, revision: at.index });
    }
    let key = key(&command.name);
    let known = overlay.get(&key)?.map(|bytes| codec::decode::<StoredAccess>("access rule", bytes)).transpose()?;
    let changed = known.and_then(|known| known.entry) != command.entry;
    match command.entry {
        _ if !changed => {}
        Some(entry) => {
            let stored = StoredAccess { entry: Some(entry), changed_at_ms: at.time.0, changed_by: command.principal };
            overlay.put(key, stored.encode_to_vec().into());
        }
        None => overlay.delete(key),
    }
    Ok(AccessChanged { changed, revision: at.index })
}

/// The method that makes a change, and the name or id that it is about.
pub(super) fn audited_call(command: &ChangeAccess) -> (&'static str, &str) {
    let (kind, id) = command.name.split_at(command.name.find('/').map_or(0, |end| end + 1));
    let what = match (kind, &command.entry) {
        (ACCESS, Some(_)) => "ApplyAccess",
        (ACCESS, None) => "DeleteAccess",
        (KEY, Some(_)) => "CreateKey",
        _ => "RevokeCredential",
    };
    (what, id)
}

/// What the entry that a change sets or deletes allows. It has to be called before the change is applied.
pub(super) fn audited_details(overlay: &Overlay<'_>, command: &ChangeAccess) -> Result<Details, StoreError> {
    let known = overlay.get(&key(&command.name))?.map(|bytes| codec::decode::<StoredAccess>("access rule", bytes)).transpose()?;
    Ok(match command.entry.clone().or(known.and_then(|known| known.entry)).and_then(|entry| entry.entry) {
        Some(Entry::Key(key)) => key_details(&key),
        Some(Entry::Access(access)) => rules_details(codec::decode("access rule", access)?),
        Some(Entry::Revocation(_)) | None => Details::new(),
    })
}

/// What audits record of a key. It has nothing secret.
pub fn key_details(key: &ApiKey) -> BTreeMap<&'static str, String> {
    without_empty([
        ("owner", key.owner.clone()),
        ("roles", key.roles.join(",")),
        ("namespaces", list_or_all(&key.namespaces)),
        ("queues", key.queues.join(",")),
        ("name_prefix", key.name_prefix.clone()),
        ("expires_at", Timestamp(key.expires_ms).to_string()),
    ])
}

/// What audits record of grants and of an issuer.
fn rules_details(access: Access) -> Details {
    let spec = access.spec.unwrap_or_default();
    let issuer = spec.issuer.unwrap_or_default();
    let given = |to: &str, roles: &[String], namespaces: &[String]| format!("{to}: {} in {}", roles.join(","), list_or_all(namespaces));
    let grants = spec.grants.iter().map(|AccessGrant { who, roles, namespaces }| given(&who.join(","), roles, namespaces));
    let rules = issuer.rules.iter().map(|rule| given(&rule.when, &rule.roles, &rule.namespaces));
    without_empty([
        ("grants", grants.collect::<Vec<_>>().join("; ")),
        ("rules", rules.collect::<Vec<_>>().join("; ")),
        ("url", issuer.url.clone()),
    ])
}

fn without_empty(details: impl IntoIterator<Item = (&'static str, String)>) -> Details {
    details.into_iter().filter(|(_, text)| !text.is_empty()).collect()
}

fn list_or_all(namespaces: &[String]) -> String {
    if namespaces.is_empty() { "*".to_owned() } else { namespaces.join(",") }
}

/// Reads all access rules.
pub(super) fn read(reader: &(impl Reader + ?Sized)) -> Result<AccessBook, StoreError> {
    let mut book = AccessBook::default();
    reader.visit(&KeyWriter::new(SYSTEM_GROUP, Family::Access, 0).range(), |key, value| {
        let name = KeyReader::new(key)?.last_text()?.to_owned();
        let mut change: StoredAccess = codec::decode("access rule", Bytes::copy_from_slice(value))?;
        let entry = change.entry.take().and_then(|entry| entry.entry);
        let id = name.split_once('/').map(|(_, id)| id.to_owned()).unwrap_or_default();
        match entry {
            Some(Entry::Key(entry)) => drop(book.keys.insert(id, Entered { entry, change })),
            Some(Entry::Access(access)) => {
                drop(book.rules.insert(id, Entered { entry: codec::decode("access rule", access)?, change }));
            }
            Some(Entry::Revocation(revocation)) => drop(book.revoked.insert(id, Entered { entry: revocation.reason, change })),
            // A newer version wrote this entry. It is safe to ignore: an entry that takes rights away has a
            // newer format, which stops this version.
            None => {}
        }
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(book)
}
