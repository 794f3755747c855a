//! The credential that requests carry, so that a cluster with access rules knows who sends them.

use std::{fmt, path::PathBuf, sync::Arc};

use tonic::metadata::{AsciiMetadataValue, MetadataMap};

/// Variable with a key, or with a token of an issuer that the cluster accepts.
const KEY: &str = "QUORUS_KEY";
/// Variable with the path of a file that has one. It is read for each request, so it can be replaced at any time.
const KEY_FILE: &str = "QUORUS_KEY_FILE";
/// The metadata entry that carries the credential of a request.
pub(crate) const CREDENTIAL_METADATA: &str = "authorization";

/// Returns the key or token for a request. It is called for each request, so the credential can be renewed while a client is
/// in use.
pub type CredentialSource = Arc<dyn Fn() -> String + Send + Sync>;

/// A key or token, or the source that returns it.
#[derive(Clone, Default)]
pub(crate) enum Credential {
    #[default]
    None,
    Value(AsciiMetadataValue),
    File(PathBuf),
    Source(CredentialSource),
}

impl fmt::Debug for Credential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::None => "None",
            Self::Value(_) => "Value",
            Self::File(_) => "File",
            Self::Source(_) => "Source",
        })
    }
}

impl Credential {
    /// The given credential, or that of the environment.
    pub(crate) fn new(given: Option<&str>) -> Self {
        let value = |text: &str| metadata(text).map_or(Self::None, Self::Value);
        match (given, std::env::var(KEY), std::env::var_os(KEY_FILE)) {
            (Some(given), _, _) => value(given),
            (None, Ok(key), _) if !key.trim().is_empty() => value(&key),
            (None, _, Some(path)) if !path.is_empty() => Self::File(path.into()),
            _ => Self::None,
        }
    }

    /// True if there is one.
    pub(crate) fn is_some(&self) -> bool {
        !matches!(self, Self::None)
    }

    /// Adds the credential to the metadata of a request.
    pub(crate) fn add_to(&self, request: &mut MetadataMap) {
        let value = match self {
            Self::None => None,
            Self::Value(value) => Some(value.clone()),
            // If the file can't be read, the request has no credential. The cluster then refuses it and names the
            // remedy.
            Self::File(path) => quorus_secrets::read_text(path).ok().and_then(|text| metadata(&text)),
            Self::Source(source) => metadata(&source()),
        };
        if let Some(value) = value {
            request.insert(CREDENTIAL_METADATA, value);
        }
    }
}

/// Says why the credential that the environment names can't be sent. `None` if it can be sent, or if there is none.
pub fn credential_problem() -> Option<String> {
    match (std::env::var(KEY), std::env::var_os(KEY_FILE)) {
        (Ok(key), _) if !key.trim().is_empty() => no_credential(KEY, &key),
        (_, Some(path)) if !path.is_empty() => match quorus_secrets::read_text(path.as_ref()) {
            Ok(text) => no_credential(&path.to_string_lossy(), &text),
            Err(error) => Some(format!("{KEY_FILE} names {}, which can't be read: {error}", path.to_string_lossy())),
        },
        _ => None,
    }
}

fn no_credential(place: &str, text: &str) -> Option<String> {
    let is_one = !text.trim().is_empty() && metadata(text).is_some();
    (!is_one).then(|| format!("{place} has no key: a key is one line without spaces"))
}

fn metadata(credential: &str) -> Option<AsciiMetadataValue> {
    // A variable that was filled from a file has the byte-order mark of that file.
    let mut value: AsciiMetadataValue = format!("Bearer {}", credential.trim_start_matches('\u{feff}').trim()).parse().ok()?;
    // Logs leave such values out, and connections don't compress them.
    value.set_sensitive(true);
    Some(value)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_credential_is_sent_as_a_bearer_token_and_not_shown() {
        let credential = Credential::new(Some("quorus_ab_cd\n"));
        let mut request = MetadataMap::new();
        credential.add_to(&mut request);
        assert_eq!(request.get("authorization").unwrap().to_str().unwrap(), "Bearer quorus_ab_cd");
        assert!(!format!("{credential:?}").contains("ab_cd"));
    }

    #[test]
    fn more_than_a_key_is_no_credential() {
        assert_eq!(no_credential("QUORUS_KEY", "quorus_ab_cd\n"), None);
        for text in ["", "key ab of ada:\nquorus_ab_cd"] {
            assert!(no_credential("QUORUS_KEY", text).unwrap().starts_with("QUORUS_KEY has no key"), "{text}");
        }
    }

    #[test]
    fn a_key_may_be_saved_as_windows_does_it() {
        let text = "\u{feff}quorus_ab_cd\r\n";
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), text.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<u8>>()).unwrap();
        for credential in [Credential::new(Some(text)), Credential::File(file.path().to_owned())] {
            let mut request = MetadataMap::new();
            credential.add_to(&mut request);
            assert_eq!(request.get("authorization").unwrap(), "Bearer quorus_ab_cd");
        }
    }
}
