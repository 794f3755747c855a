//! The certificates of a cluster that is restored from a backup.
//!
//! A backup has the certificates of the roots, but no keys. If the operator has the key of the newest root, the root
//! stays, and clients notice nothing. The issuer is always new, so the nodes of the old cluster are not accepted.

use std::path::Path;

use quorus_engine::Timestamp;

use super::{
    Error, Roots, Security, State, Trust,
    authority::Authority,
    keys::{found, write_issuer},
};

/// The root of the old cluster, with its key.
pub struct KeptRoot {
    authority: Authority,
    roots: Roots,
}

impl KeptRoot {
    /// `None` if `key` is not the key of the newest root, in PEM.
    fn of(roots: Roots, key: &str) -> Option<Self> {
        let authority = Authority::read(roots.newest().clone(), key).ok()?;
        authority.has_own_key().ok()?.then_some(Self { authority, roots })
    }
}

impl Trust {
    /// Finds the key of the newest of the old cluster's `roots`: in `key_file`, or else in the data folder or among the
    /// credentials. `None` if no file is named, and neither has the key.
    ///
    /// # Errors
    /// If a file can't be read, or `key_file` has something else.
    pub fn kept_root(&self, roots: Option<Roots>, key_file: Option<&Path>) -> Result<Option<KeptRoot>, Error> {
        let Some(path) = key_file else {
            let Some(store) = self.0.store.as_ref().filter(|_| self.0.files.is_none()) else { return Ok(None) };
            return Ok(self.root_keys(store)?.iter().find_map(|key| KeptRoot::of(roots.clone()?, key)));
        };
        let key = quorus_secrets::read_text(path).map_err(|source| Error::File { path: path.to_owned(), source })?;
        let kept = roots.and_then(|roots| KeptRoot::of(roots, &key));
        kept.map(Some).ok_or_else(|| Error::OtherRootKey(path.to_owned()))
    }

    /// Replaces the certificates in the data folder by those of a restored cluster: an issuer with the number `issuer`
    /// below the kept root, or else a new root with its first issuer. The key of a kept root is not stored.
    ///
    /// # Errors
    /// If a file can't be written.
    pub fn found_restored(&self, security: Security, kept: Option<KeptRoot>, issuer: u32, now: Timestamp) -> Result<(), Error> {
        if self.0.files.is_some() {
            return self.found(security, now);
        }
        let store = self.0.store.as_ref().ok_or(Error::NoIssuer)?;
        let issuers = store.issuers()?.into_iter().flat_map(|number| [format!("issuer-{number}.key"), format!("issuer-{number}.pem")]);
        for name in ["node.pem", "node.key", "link.pem"].map(str::to_owned).into_iter().chain(issuers) {
            store.remove(&name)?;
        }
        if let Some(KeptRoot { authority, roots }) = kept {
            let made = authority.issuer(issuer, now)?;
            roots.write(store)?;
            store.write("security", &security.to_string())?;
            write_issuer(store, issuer, &made.certificate, &made.key_pem())?;
        } else {
            // This may be the only copy of the key.
            if let Some(key) = store.read("ca.key")? {
                store.write(&format!("former-ca-{}.key", now.0), &key)?;
            }
            found(store, self.credentials(), security, now)?;
        }
        *self.0.state.lock() = State::default();
        self.read()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::trust::Options;

    const NOW: Timestamp = Timestamp(1_800_000_000_000);

    fn node(folder: &Path) -> Trust {
        Trust::open(Options { data_dir: folder.to_owned(), ..Options::default() }).unwrap()
    }

    /// The first node of a secure cluster, and its roots.
    fn founder(folder: &Path) -> (Trust, Option<Roots>) {
        let trust = node(folder);
        trust.found(Security::Secure, NOW).unwrap();
        trust.certify(1, None, NOW).unwrap();
        let roots = trust.share().map(|(roots, _)| roots);
        (trust, roots)
    }

    #[test]
    fn only_the_key_of_the_newest_root_keeps_it() {
        let [old, other, new] = [(); 3].map(|()| tempfile::tempdir().unwrap());
        let (before, roots) = founder(old.path());
        founder(other.path());
        let restored = node(new.path());
        for wrong in [other.path().join("trust/ca.key"), old.path().join("trust/ca.pem")] {
            assert!(matches!(restored.kept_root(roots.clone(), Some(&wrong)), Err(Error::OtherRootKey(_))));
        }
        assert!(matches!(restored.kept_root(roots.clone(), Some(&new.path().join("missing"))), Err(Error::File { .. })));
        let kept = restored.kept_root(roots, Some(&old.path().join("trust/ca.key"))).unwrap();
        restored.found_restored(Security::Secure, kept, 2, NOW).unwrap();
        assert!(restored.certify(1, None, NOW).unwrap());
        assert_eq!((restored.root(), restored.security(), restored.progress()), (before.root(), Security::Secure, (2, 2)));
        assert!(!restored.has_root_key(), "the key stays where the operator keeps it");
    }

    #[test]
    fn a_folder_with_old_certificates_keeps_its_root_key_but_no_issuer() {
        let folder = tempfile::tempdir().unwrap();
        let (trust, roots) = founder(folder.path());
        let (root, key) = (trust.root(), std::fs::read_to_string(folder.path().join("trust/ca.key")).unwrap());
        trust.found_restored(Security::Secure, trust.kept_root(roots, None).unwrap(), 2, NOW).unwrap();
        assert_eq!((trust.root(), trust.issuer(1), trust.is_certified()), (root, None, false));

        trust.found_restored(Security::Mixed, None, 3, NOW).unwrap();
        assert!(trust.root() != root && trust.has_root_key());
        assert_eq!((trust.security(), trust.progress()), (Security::Mixed, (1, 0)));
        assert_eq!(std::fs::read_to_string(folder.path().join(format!("trust/former-ca-{}.key", NOW.0))).unwrap(), key);
    }
}
