//! The location of a secret, if its definition names one.
//!
//! Invariant: a definition can name only secrets. Anybody who may write definitions must not be
//! able to read other variables or files of a process.

use std::ffi::OsStr;

/// Prefix of all environment variables that contain secrets.
pub(crate) const VARIABLE_START: &str = "QUORUS_SECRET_";

/// Prefix of all environment variables with the settings of Vault. Some of them are credentials.
pub(crate) const VAULT_START: &str = "QUORUS_VAULT_";

/// The field of a secret in Vault if its location names none.
const VAULT_FIELD: &str = "value";

/// True for an environment variable that may contain a secret. Programs that a process starts must
/// not inherit these variables.
pub fn is_secret_variable(name: &OsStr) -> bool {
    [VARIABLE_START, VAULT_START].iter().any(|start| name.as_encoded_bytes().starts_with(start.as_bytes()))
}

/// The location of a secret: an environment variable, a file, or a field of a secret in Vault.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SecretLocation(pub(crate) Inner);

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Inner {
    Variable(String),
    File(String),
    Vault(VaultEntry),
}

/// A field of a secret in Vault.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct VaultEntry {
    /// The path of the secret below the mount.
    pub(crate) path: String,
    /// The name of the field.
    pub(crate) field: String,
}

impl SecretLocation {
    /// The location in an environment variable.
    ///
    /// # Errors
    /// Fails if the name is not allowed for secrets.
    pub fn variable(name: &str) -> Result<Self, String> {
        let rest = name.strip_prefix(VARIABLE_START).filter(|rest| !rest.is_empty());
        if rest.is_some_and(|rest| rest.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')) {
            return Ok(Self(Inner::Variable(name.to_owned())));
        }
        Err(format!("must begin with `{VARIABLE_START}`, so that no other variable is read, and continue with letters, digits and `_`"))
    }

    /// The location in a file in the folder of secrets.
    ///
    /// # Errors
    /// Fails if the name could lead out of the folder.
    pub fn file(name: &str) -> Result<Self, String> {
        let valid = !name.is_empty() && !name.starts_with('.') && name.bytes().all(|b| b.is_ascii_alphanumeric() || b"._-".contains(&b));
        if valid {
            return Ok(Self(Inner::File(name.to_owned())));
        }
        Err("must have letters, digits, `.`, `_` and `-`, and must not begin with `.`".to_owned())
    }

    /// The location in Vault, as `path#field`. Without a field it is `value`.
    ///
    /// # Errors
    /// Fails if the path could lead out of the mount, or if a part is empty.
    pub fn vault(text: &str) -> Result<Self, String> {
        let (path, field) = text.split_once('#').unwrap_or((text, VAULT_FIELD));
        let is_name = |name: &str| Self::file(name).is_ok();
        if path.split('/').all(is_name) && is_name(field) {
            return Ok(Self(Inner::Vault(VaultEntry { path: path.to_owned(), field: field.to_owned() })));
        }
        let why = "must be `path#field`, where the field and each part of the path have letters, digits, `.`, `_` and `-`, \
                   and don't begin with `.`";
        Err(why.to_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_secrets_can_be_named() {
        assert!(SecretLocation::variable("QUORUS_SECRET_API_1").is_ok());
        for name in ["PATH", "QUORUS_SECRET_", "QUORUS_SECRET_A=B", "quorus_secret_a"] {
            assert!(SecretLocation::variable(name).is_err(), "{name}");
        }
        assert!(SecretLocation::file("db.password").is_ok());
        for name in ["../passwd", "/etc/passwd", "..", "", "a b", ".ssh"] {
            assert!(SecretLocation::file(name).is_err(), "{name}");
        }
    }

    #[test]
    fn a_location_in_vault_is_a_path_and_a_field() {
        let entry = |text: &str| match SecretLocation::vault(text).unwrap().0 {
            Inner::Vault(entry) => (entry.path, entry.field),
            _ => unreachable!("vault() makes no other locations"),
        };
        assert_eq!(entry("shop/registry#token"), ("shop/registry".to_owned(), "token".to_owned()));
        assert_eq!(entry("registry"), ("registry".to_owned(), "value".to_owned()));
        for text in ["", "#a", "a#", "a//b", "/a", "a/", "../sys/raw", "a/../b", "a?version=1", "a#b#c", "a%2e"] {
            assert!(SecretLocation::vault(text).is_err(), "{text}");
        }
    }

    #[test]
    fn programs_inherit_no_credentials() {
        for name in ["QUORUS_SECRET_A", "QUORUS_VAULT_TOKEN", "QUORUS_VAULT_SECRET_ID"] {
            assert!(is_secret_variable(name.as_ref()), "{name}");
        }
        assert!(!is_secret_variable("QUORUS_RUN_ID".as_ref()));
    }
}
