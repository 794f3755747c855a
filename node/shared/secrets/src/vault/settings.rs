//! The settings of Vault. They are environment variables, and the same for nodes and workers.

use std::path::{Path, PathBuf};

use reqwest::Url;

use crate::read_file;

/// Where Vault is, and how to log in.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Settings {
    /// The URL of the server, without a slash at its end.
    pub(crate) address: String,
    /// Where the engine of KV version 2 is mounted.
    pub(crate) mount: String,
    /// The namespace in Vault Enterprise, HCP or OpenBao. Empty for the root namespace.
    pub(crate) namespace: String,
    /// The file with the certificates of the authorities that are trusted. Without it, those of the
    /// machine are.
    pub(crate) authorities: Option<PathBuf>,
    /// How to log in.
    pub(crate) access: Access,
}

/// How to log in.
#[derive(Clone, PartialEq, Eq)]
pub(crate) enum Access {
    /// A token, which somebody else renews.
    Token(Credential),
    /// An AppRole.
    Role {
        /// Where the method AppRole is mounted.
        mount: String,
        /// The id of the role.
        id: String,
        /// The secret id. `None` if the role needs none.
        secret: Option<Credential>,
    },
}

/// A credential, or the file that has it. The file is read for each use, because agents replace it.
#[derive(Clone, PartialEq, Eq)]
pub(crate) enum Credential {
    Text(String),
    File(PathBuf),
}

impl Credential {
    /// The current value.
    pub(super) async fn read(&self) -> Result<String, String> {
        let file = match self {
            Self::Text(text) => return Ok(text.clone()),
            Self::File(file) => file.clone(),
        };
        let read = tokio::task::spawn_blocking(move || read_text(&file)).await;
        read.map_err(|_| "a credential for Vault can't be read".to_owned())?
    }
}

fn read_text(file: &Path) -> Result<String, String> {
    let unusable = |why: &str| format!("{} can't be used to log in to Vault: {why}", file.display());
    let text = read_file(file, None).map_err(|error| unusable(&error.to_string()))?;
    let text = text.trim();
    if text.is_empty() { Err(unusable("it is empty")) } else { Ok(text.to_owned()) }
}

impl Settings {
    /// Reads the settings. `None` if there is no address. `get` returns the value of a variable that
    /// is set and not empty.
    ///
    /// # Errors
    /// Returns the first mistake, with the name of its variable.
    pub(crate) fn read(get: impl Fn(&str) -> Option<String>) -> Result<Option<Self>, String> {
        let Some(address) = get("QUORUS_VAULT_ADDR") else { return Ok(None) };
        let credential =
            |name: &str| get(&format!("{name}_FILE")).map(|file| Credential::File(file.into())).or_else(|| get(name).map(Credential::Text));
        let access = match (credential("QUORUS_VAULT_TOKEN"), get("QUORUS_VAULT_ROLE_ID")) {
            (Some(_), Some(_)) => {
                return Err("QUORUS_VAULT_ROLE_ID and QUORUS_VAULT_TOKEN are two ways to log in: set one of them".to_owned());
            }
            (Some(token), None) => Access::Token(token),
            (None, Some(id)) => Access::Role {
                mount: path("QUORUS_VAULT_ROLE_MOUNT", get("QUORUS_VAULT_ROLE_MOUNT"), "approle")?,
                id,
                secret: credential("QUORUS_VAULT_SECRET_ID"),
            },
            (None, None) => {
                let why = "QUORUS_VAULT_ADDR is set, but no way to log in: \
                           set QUORUS_VAULT_TOKEN_FILE, QUORUS_VAULT_TOKEN or QUORUS_VAULT_ROLE_ID";
                return Err(why.to_owned());
            }
        };
        Ok(Some(Self {
            address: server(&address)?,
            mount: path("QUORUS_VAULT_MOUNT", get("QUORUS_VAULT_MOUNT"), "secret")?,
            namespace: get("QUORUS_VAULT_NAMESPACE").unwrap_or_default(),
            authorities: get("QUORUS_VAULT_CA").map(PathBuf::from),
            access,
        }))
    }
}

/// Checks the address of the server. The error does not repeat it, since it may have a password.
fn server(address: &str) -> Result<String, String> {
    let wrong = || "QUORUS_VAULT_ADDR must be a URL such as https://vault.example.org:8200, without credentials or a query".to_owned();
    let url = Url::parse(address).map_err(|_| wrong())?;
    let is_plain = url.username().is_empty() && url.password().is_none() && url.query().is_none() && url.fragment().is_none();
    if !is_plain || !matches!(url.scheme(), "http" | "https") {
        return Err(wrong());
    }
    Ok(url.as_str().trim_end_matches('/').to_owned())
}

/// Checks the path of a mount.
fn path(name: &str, text: Option<String>, default: &str) -> Result<String, String> {
    let text = text.unwrap_or_else(|| default.to_owned());
    let text = text.trim_matches('/');
    let is_part =
        |part: &str| !part.is_empty() && !part.starts_with('.') && part.bytes().all(|b| b.is_ascii_alphanumeric() || b"._-".contains(&b));
    if text.split('/').all(is_part) { Ok(text.to_owned()) } else { Err(format!("{name} must be the path of a mount, such as {default}")) }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    fn read(variables: &[(&str, &str)]) -> Result<Option<Settings>, String> {
        let variables: BTreeMap<_, _> = variables.iter().copied().collect();
        Settings::read(|name| variables.get(name).map(|value| (*value).to_owned()))
    }

    #[test]
    fn an_address_and_a_token_are_enough() {
        let settings = read(&[("QUORUS_VAULT_ADDR", "https://vault.test:8200/"), ("QUORUS_VAULT_TOKEN", "t")]).unwrap().unwrap();
        assert_eq!((settings.address.as_str(), settings.mount.as_str()), ("https://vault.test:8200", "secret"));
        assert!(matches!(settings.access, Access::Token(Credential::Text(token)) if token == "t"));
        assert!(read(&[("QUORUS_VAULT_TOKEN", "t")]).unwrap().is_none());
    }

    #[test]
    fn mistakes_name_their_variable_and_no_value() {
        let address = ("QUORUS_VAULT_ADDR", "http://127.0.0.1:8200");
        for (variables, name) in [
            (vec![address], "QUORUS_VAULT_TOKEN_FILE"),
            (vec![address, ("QUORUS_VAULT_TOKEN", "s3cret"), ("QUORUS_VAULT_ROLE_ID", "s3cret")], "QUORUS_VAULT_ROLE_ID"),
            (vec![("QUORUS_VAULT_ADDR", "http://ann:s3cret@vault.test"), ("QUORUS_VAULT_TOKEN", "t")], "QUORUS_VAULT_ADDR"),
            (vec![("QUORUS_VAULT_ADDR", "vault.test:8200"), ("QUORUS_VAULT_TOKEN", "t")], "QUORUS_VAULT_ADDR"),
            (vec![address, ("QUORUS_VAULT_TOKEN", "t"), ("QUORUS_VAULT_MOUNT", "../sys")], "QUORUS_VAULT_MOUNT"),
        ] {
            let why = read(&variables).err().unwrap();
            assert!(why.contains(name) && !why.contains("s3cret"), "{why}");
        }
    }
}
