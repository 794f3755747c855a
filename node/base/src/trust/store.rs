//! The files with certificates and keys: `trust` in the data folder. Only the node's user may read them.
//!
//! | file | content |
//! |---|---|
//! | `ca.pem` | the certificate of the root, which clients need; while a root is replaced, also that of the old one |
//! | `ca.key` | its key, only where the cluster was made; it can be moved away |
//! | `former-ca-TIME.key` | a `ca.key` that was in the folder when a restore made a new root |
//! | `link.pem` | while a root is replaced: the new one's key, signed by the old one |
//! | `next-ca.pem`, `next-ca.key` | a new root that group 0 has not recorded yet |
//! | `issuer-N.pem`, `issuer-N.key` | the issuers, by number |
//! | `node.pem`, `node.key` | the node's own certificate, with those above it |
//! | `security` | the last known security of the cluster |
//! | `token` | a join token that is not used yet |

use std::{
    fs, io,
    os::unix::fs::DirBuilderExt as _,
    path::{Path, PathBuf},
};

use super::Error;

/// The folder `trust` in the data folder, which has the certificates and keys of the node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Store(PathBuf);

impl Store {
    /// The folder inside of a data folder. It is made when the first file is written.
    pub(super) fn of(data_dir: &Path) -> Self {
        Self(data_dir.join("trust"))
    }

    /// Another folder with keys.
    pub(super) fn at(folder: &Path) -> Self {
        Self(folder.to_owned())
    }

    /// The path of a file with keys or certificates.
    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.0.join(name)
    }

    /// Reads a file; `None` if there is none.
    pub(super) fn read(&self, name: &str) -> Result<Option<String>, Error> {
        let path = self.path(name);
        // People move the key of the root away, and bring it back.
        match quorus_secrets::read_text(&path) {
            Ok(text) => Ok(Some(text)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(source) => Err(Error::File { path, source }),
        }
    }

    /// Writes a file as a whole: a reader, or the node after a crash, finds the old or the new text.
    pub(super) fn write(&self, name: &str, text: &str) -> Result<(), Error> {
        let path = self.path(name);
        let write = || {
            fs::DirBuilder::new().recursive(true).mode(0o700).create(&self.0)?;
            quorus_secrets::replace_file(&path, text.as_bytes(), 0o600)
        };
        write().map_err(|source| Error::File { path: path.clone(), source })
    }

    /// Deletes a file, if it exists.
    pub(super) fn remove(&self, name: &str) -> Result<(), Error> {
        let path = self.path(name);
        match fs::remove_file(&path) {
            Err(source) if source.kind() != io::ErrorKind::NotFound => Err(Error::File { path, source }),
            _ => Ok(()),
        }
    }

    /// The numbers of the issuers that have a certificate here.
    pub(super) fn issuers(&self) -> Result<Vec<u32>, Error> {
        let entries = match fs::read_dir(&self.0) {
            Ok(entries) => entries,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            Err(source) => return Err(Error::File { path: self.0.clone(), source }),
        };
        let number = |name: &str| name.strip_prefix("issuer-")?.strip_suffix(".pem")?.parse().ok();
        Ok(entries.flatten().filter_map(|entry| number(entry.file_name().to_str()?)).collect())
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    #[test]
    fn only_the_user_of_the_node_reads_keys() {
        let folder = tempfile::tempdir().unwrap();
        let store = Store::of(folder.path());
        assert_eq!(store.read("node.key").unwrap(), None);
        store.write("node.key", "one").unwrap();
        store.write("node.key", "two").unwrap();
        assert_eq!(store.read("node.key").unwrap().as_deref(), Some("two"));
        let mode = |path: &Path| fs::metadata(path).unwrap().permissions().mode() & 0o777;
        assert_eq!((mode(&store.path("node.key")), mode(&folder.path().join("trust"))), (0o600, 0o700));
    }

    #[test]
    fn issuers_are_found_by_their_files() {
        let folder = tempfile::tempdir().unwrap();
        let store = Store::of(folder.path());
        assert!(store.issuers().unwrap().is_empty());
        for name in ["issuer-2.pem", "issuer-2.key", "node.pem"] {
            store.write(name, "").unwrap();
        }
        assert_eq!(store.issuers().unwrap(), [2]);
    }
}
