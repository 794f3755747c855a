//! Reads the secrets of triggers. They are read for each request, and never kept.

use std::path::{Path, PathBuf};

use quorus_node_access::Permission;
use quorus_node_service::ServiceContext;
use quorus_node_state::system::{SecretBook, owner_of};
use quorus_proto::{
    log::Principal,
    v1::{SecretSource, TriggerAuth, secret_source::Source, secret_spec::Source as Ruled},
};
use quorus_secrets::{FileError, read_file};

use super::auth::SECRET_PREFIX;

/// Why a secret can't be read. Messages say where the secret should be, but never contain it.
#[derive(Debug, thiserror::Error)]
pub enum SecretError {
    /// The environment variable is not set.
    #[error("the environment variable {0} is not set on this node")]
    NoVariable(String),
    /// The file can't be read, or it is not allowed.
    #[error("the file {path} can't be used on this node")]
    NoFile {
        /// Path of the file.
        path: String,
        /// Why the file can't be used.
        #[source]
        source: FileError,
    },
    /// The variable or the file is empty.
    #[error("the secret of {0} is empty")]
    Empty(String),
    /// The definition names neither a variable nor a file.
    #[error("the secret has no source")]
    NoSource,
}

/// Says which place of a trigger's secrets is not one for its namespace. The answer to an event would confirm a guess of what is
/// there. A place is allowed if the rule of a secret has it and names the namespace, or if the owner is a cluster-admin.
pub fn not_allowed(
    context: &ServiceContext,
    rules: &SecretBook,
    namespace: &str,
    applied_by: Option<&Principal>,
    auth: &TriggerAuth,
) -> Option<String> {
    let is_ruled = |place: &Source| {
        rules.iter().any(|(name, rule)| {
            let Some(spec) = rule.secret.spec.as_ref().filter(|spec| spec.namespaces.iter().any(|own| own == namespace)) else {
                return false;
            };
            let in_folder = |file: &str, path: &str| context.secrets.folder().is_some_and(|folder| folder.join(file) == Path::new(path));
            match (place, &spec.source) {
                (Source::Env(variable), None) => *variable == quorus_secrets::variable(name),
                (Source::Env(variable), Some(Ruled::Env(own))) => variable == own,
                (Source::File(path), None) => in_folder(name, path),
                (Source::File(path), Some(Ruled::File(own))) => in_folder(own, path),
                _ => false,
            }
        })
    };
    let place = auth.signature.iter().chain(&auth.bearer).filter_map(|secret| secret.source.as_ref()).find(|place| !is_ruled(place))?;
    if owner_of(applied_by).is_some() && context.access.decide_for_owner(applied_by, namespace, &[Permission::ClusterAdmin]).is_ok() {
        return None;
    }
    let (Source::Env(name) | Source::File(name)) = place;
    Some(format!("`{name}` is not the place of a secret whose rule names namespace `{namespace}`"))
}

/// Reads a secret. If there is a `folder`, files must be in it.
pub(crate) async fn read(source: &SecretSource, folder: Option<&Path>) -> Result<Vec<u8>, SecretError> {
    let (bytes, name) = match &source.source {
        Some(Source::Env(name)) => {
            let value = std::env::var_os(name).ok_or_else(|| SecretError::NoVariable(name.clone()))?;
            (value.into_encoded_bytes(), name)
        }
        Some(Source::File(path)) => {
            let (file, folder) = (PathBuf::from(path), folder.map(Path::to_owned));
            let read = tokio::task::spawn_blocking(move || read_file(&file, folder.as_deref())).await;
            let read = read.unwrap_or_else(|error| Err(FileError::Io(error.into())));
            (read.map_err(|source| SecretError::NoFile { path: path.clone(), source })?.into_bytes(), path)
        }
        None => return Err(SecretError::NoSource),
    };
    let secret = bytes.trim_ascii_end();
    // `whsec_$KEY` with an empty `KEY` is only the prefix, and so an empty secret.
    if secret.is_empty() || secret == SECRET_PREFIX { Err(SecretError::Empty(name.clone())) } else { Ok(secret.to_vec()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_file_without_an_end_is_no_secret() {
        let read = async |path: &Path, folder: Option<&Path>| {
            let source = SecretSource { source: Some(Source::File(path.display().to_string())) };
            super::read(&source, folder).await
        };
        let endless = read(Path::new("/dev/zero"), None).await.unwrap_err();
        assert!(matches!(endless, SecretError::NoFile { source: FileError::NotRegular, .. }), "{endless:?}");

        let (folder, elsewhere) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let path = folder.path().join("hook");
        std::fs::write(&path, "s3cret\n").unwrap();
        assert_eq!(read(&path, None).await.unwrap(), b"s3cret");
        assert_eq!(read(&path, Some(folder.path())).await.unwrap(), b"s3cret");
        let outside = read(&path, Some(elsewhere.path())).await.unwrap_err();
        assert!(matches!(outside, SecretError::NoFile { source: FileError::Outside(_), .. }), "{outside:?}");
        for nothing in ["\n", "\u{feff}\r\n", "whsec_\n"] {
            std::fs::write(&path, nothing).unwrap();
            assert!(matches!(read(&path, None).await, Err(SecretError::Empty(_))), "{nothing:?}");
        }
        for saved in ["s3cret\r\n", "\u{feff}s3cret\n"] {
            std::fs::write(&path, saved).unwrap();
            assert_eq!(read(&path, None).await.unwrap(), b"s3cret", "{saved:?}");
        }
        std::fs::write(&path, b"s\0e\0").unwrap();
        let unmarked = read(&path, None).await.unwrap_err();
        assert!(matches!(unmarked, SecretError::NoFile { source: FileError::NotText(_), .. }), "{unmarked:?}");
    }
}
