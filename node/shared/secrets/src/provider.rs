//! Finds the values of secrets.

use std::{collections::BTreeMap, fmt, path::PathBuf, sync::Arc};

use quorus_proto::v1::{Task, secret_place};

use crate::{
    FileError, Resolved,
    file::read_file,
    place::{Inner, SecretLocation, VARIABLE_START},
    vault::Vault,
};

/// Finds secrets in the environment, then in a folder. The variable is `QUORUS_SECRET_<NAME>`, in
/// upper case and with `_` for all characters but letters and digits. The file is `<name>`.
///
/// Secrets whose rule names a place in Vault are read there. The settings of Vault are the variables
/// `QUORUS_VAULT_...`.
#[derive(Clone, Default)]
pub struct Secrets {
    folder: Option<PathBuf>,
    fixed: BTreeMap<String, String>,
    /// The client of Vault, or why there is none. `None` without settings.
    vault: Option<Result<Arc<Vault>, String>>,
}

/// What to do if a secret is in Vault, but there are no settings for it.
const NO_VAULT: &str = "it is in Vault: set QUORUS_VAULT_ADDR and a way to log in, where the step is executed";

/// Why a secret can't be used. Contains its name, but never its value.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("secret `{name}` is not available here: {why}")]
pub struct Unavailable {
    /// Name of the secret.
    pub name: String,
    /// What is missing, and how to provide it.
    pub why: String,
}

impl Secrets {
    /// Looks for secrets in the environment, and in Vault if the environment has its settings.
    pub fn from_environment() -> Self {
        Self { vault: Vault::from_environment().transpose(), ..Self::default() }
    }

    /// Like [`Secrets::from_environment`], and then looks in this folder.
    pub fn with_folder(folder: Option<PathBuf>) -> Self {
        Self { folder, ..Self::from_environment() }
    }

    /// The folder with a file for each secret.
    pub fn folder(&self) -> Option<&std::path::Path> {
        self.folder.as_deref()
    }

    /// Returns the first mistake in the settings of Vault. Secrets in other places can still be used.
    pub fn mistake(&self) -> Option<&str> {
        self.vault.as_ref()?.as_ref().err().map(String::as_str)
    }

    /// Adds a value, which takes precedence over the environment.
    pub fn with_value(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.fixed.insert(name.into(), value.into());
        self
    }

    /// Finds the values of all secrets of a task. Needs a tokio runtime.
    ///
    /// # Errors
    /// Returns the first secret that is missing, empty or not readable.
    pub async fn resolve(&self, task: &Task) -> Result<Resolved, Unavailable> {
        let mut values = BTreeMap::new();
        for name in &task.secrets {
            let place = task.secret_places.iter().find(|place| place.name == *name).and_then(|place| place.place.as_ref());
            let place = match place {
                Some(secret_place::Place::Env(variable)) => SecretLocation::variable(variable).map(Some),
                Some(secret_place::Place::File(file)) => SecretLocation::file(file).map(Some),
                Some(secret_place::Place::Vault(entry)) => SecretLocation::vault(entry).map(Some),
                None => Ok(None),
            };
            let value = match place {
                Ok(place) => self.find(name, place).await,
                Err(why) => Err(why),
            };
            values.insert(name.clone(), value.map_err(|why| Unavailable { name: name.clone(), why })?);
        }
        Ok(Resolved::new(values))
    }

    /// Reads the value at a location. Needs a tokio runtime.
    ///
    /// # Errors
    /// Returns what is missing, and how to provide it.
    pub async fn read(&self, location: &SecretLocation) -> Result<String, String> {
        self.find("", Some(location.clone())).await
    }

    async fn find(&self, name: &str, place: Option<SecretLocation>) -> Result<String, String> {
        if let Some(SecretLocation(Inner::Vault(entry))) = &place
            && !self.fixed.contains_key(name)
        {
            return match &self.vault {
                Some(Ok(vault)) => vault.read(entry).await,
                Some(Err(why)) => Err(why.clone()),
                None => Err(NO_VAULT.to_owned()),
            };
        }
        // Reading a file blocks.
        let (secrets, name) = (self.clone(), name.to_owned());
        let found = tokio::task::spawn_blocking(move || secrets.value(&name, place.as_ref())).await;
        found.unwrap_or_else(|error| Err(error.to_string()))
    }

    fn value(&self, name: &str, place: Option<&SecretLocation>) -> Result<String, String> {
        if let Some(value) = self.fixed.get(name) {
            return Ok(value.clone());
        }
        match place {
            Some(SecretLocation(Inner::Variable(variable))) => from_variable(variable).ok_or_else(|| format!("set {variable}")),
            Some(SecretLocation(Inner::File(file))) => self.read_file(file, ""),
            // `find` reads those of a configured Vault.
            Some(SecretLocation(Inner::Vault(_))) => Err(NO_VAULT.to_owned()),
            None => {
                SecretLocation::file(name).map_err(|why| format!("the name {why}"))?;
                let variable = variable(name);
                from_variable(&variable).map_or_else(|| self.read_file(name, &format!("set {variable}, or ")), Ok)
            }
        }
    }

    /// Reads a secret's file. `instead` is another way to provide the secret, for the error
    /// message.
    fn read_file(&self, name: &str, instead: &str) -> Result<String, String> {
        let folder = self.folder.as_ref().ok_or_else(|| format!("{instead}configure a folder of secrets"))?;
        let path = folder.join(name);
        let shown = path.display();
        let mut value = read_file(&path, None).map_err(|error| match error {
            FileError::Io(error) => format!("{instead}write {shown} ({error})"),
            other => format!("{shown} can't be used: {other}"),
        })?;
        // Remove the line break that an editor or `echo` adds.
        if value.ends_with('\n') {
            value.pop();
        }
        if value.is_empty() { Err(format!("{shown} is empty")) } else { Ok(value) }
    }
}

impl fmt::Debug for Secrets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Secrets").field("folder", &self.folder).finish_non_exhaustive()
    }
}

fn from_variable(variable: &str) -> Option<String> {
    std::env::var(variable).ok().filter(|value| !value.is_empty())
}

/// The name of the environment variable for a secret.
pub fn variable(name: &str) -> String {
    let upper = |c: char| if c.is_ascii_alphanumeric() { c.to_ascii_uppercase() } else { '_' };
    format!("{VARIABLE_START}{}", name.chars().map(upper).collect::<String>())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_read_without_its_last_line_end() {
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join("db.password"), "s3cret\nline\n").unwrap();
        let secrets = Secrets::with_folder(Some(folder.path().to_owned()));
        assert_eq!(secrets.value("db.password", None).unwrap(), "s3cret\nline");
        std::fs::write(folder.path().join("db.password"), "rotated").unwrap();
        assert_eq!(secrets.value("db.password", None).unwrap(), "rotated", "nothing is kept");
    }

    #[tokio::test]
    async fn what_is_missing_is_named_with_what_to_do() {
        let task = Task { secrets: vec!["no-such-secret".to_owned()], ..Task::default() };
        let error = Secrets::default().resolve(&task).await.unwrap_err();
        assert!(error.to_string().contains("secret `no-such-secret`"), "{error}");
        assert!(error.to_string().contains("QUORUS_SECRET_NO_SUCH_SECRET"), "{error}");
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join("empty"), "\n").unwrap();
        let secrets = Secrets::with_folder(Some(folder.path().to_owned()));
        assert!(secrets.value("empty", None).unwrap_err().contains("is empty"));
    }

    #[test]
    fn a_secret_can_have_another_file_than_its_name_says() {
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join("shared"), "s3cret\n").unwrap();
        let secrets = Secrets::with_folder(Some(folder.path().to_owned()));
        assert_eq!(secrets.value("token", Some(&SecretLocation::file("shared").unwrap())).unwrap(), "s3cret");
        let missing = SecretLocation::variable("QUORUS_SECRET_NO_SUCH").unwrap();
        assert_eq!(secrets.value("shared", Some(&missing)).unwrap_err(), "set QUORUS_SECRET_NO_SUCH", "there and nowhere else");
    }

    #[tokio::test]
    async fn a_place_in_vault_needs_its_settings() {
        let place = secret_place::Place::Vault("shop/db#password".to_owned());
        let places = vec![quorus_proto::v1::SecretPlace { name: "db".to_owned(), place: Some(place), hosts: Vec::new() }];
        let task = Task { secrets: vec!["db".to_owned()], secret_places: places, ..Task::default() };
        let error = Secrets::default().resolve(&task).await.unwrap_err();
        assert!(error.to_string().contains("set QUORUS_VAULT_ADDR"), "{error}");
        let given = Secrets::default().with_value("db", "s3cret").resolve(&task).await.unwrap();
        assert_eq!(given.mask_text("a s3cret"), "a ***", "a value from Vault is masked like any other");
    }

    #[test]
    fn a_name_never_leaves_the_folder() {
        let folder = tempfile::tempdir().unwrap();
        let secrets = Secrets::with_folder(Some(folder.path().to_owned()));
        for name in ["../passwd", "/etc/passwd", "..", "", "a b"] {
            assert!(secrets.value(name, None).unwrap_err().contains("the name must"), "{name}");
        }
    }
}
