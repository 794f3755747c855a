//! The credentials that a secure cluster gets before it exists, so that it starts without a person. They are files in one
//! folder, which every node can read, such as a Secret of Kubernetes.
//!
//! | file | content |
//! |---|---|
//! | `ca.pem`, `ca.key` | the root. Its key is needed to make the cluster, and to replace its issuer |
//! | `join.secret` | a random text with which nodes join |
//! | `admin.key`, `metrics.key`, `worker.key` | API keys; each may be missing |
//! | `worker.queues` | the queues of `worker.key`, one on each line |
//!
//! Invariant: the files are read each time they are needed, so a replaced file takes effect without a restart.

use std::{
    fs,
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
};

use data_encoding::HEXLOWER;
use quorus_engine::Timestamp;
use quorus_proto::log::ApiKey;
use quorus_tls::{certificates, key_hash, pem};
use rustls::pki_types::CertificateDer;

use super::{Error, JoinToken, authority::Authority, store::Store};
use crate::api_key;

const ROOT: &str = "ca.pem";
const ROOT_KEY: &str = "ca.key";
const JOIN_SECRET: &str = "join.secret";
const QUEUES: &str = "worker.queues";
/// The owner of the key for workers, and its role.
const WORKER: &str = "worker";
/// The owners of the keys, with their roles. The key of an owner is in the file `OWNER.key`.
const KEYS: [(&str, &[&str]); 3] = [("admin", &["cluster-admin", "owner"]), ("metrics", &["cluster-viewer"]), (WORKER, &[WORKER])];
/// The fewest characters of a secret. A shorter one might be guessed.
const SECRET_CHARS_MIN: usize = 32;

/// The folder with the credentials.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Credentials(Store);

/// An API key of the folder.
#[derive(Clone, Debug, PartialEq)]
pub struct ProvidedKey {
    /// The id of the key.
    pub id: String,
    /// The key as the cluster stores it, without an expiry.
    pub key: ApiKey,
}

impl Credentials {
    /// The name under which nodes add the keys of the folder to the access rules.
    pub const AUTHOR: &str = "credentials_dir";

    /// The credentials in this folder. Nothing is read yet.
    pub fn in_folder(folder: &Path) -> Self {
        Self(Store::at(folder))
    }

    /// Writes the files that are missing, and returns their paths. `queues` replace those of the key for workers, unless
    /// there are none.
    ///
    /// # Errors
    /// If a file can't be written, or one that exists is wrong.
    pub fn create(&self, queues: &[String], now: Timestamp) -> Result<Vec<PathBuf>, Error> {
        let mut files = Vec::new();
        if self.0.read(ROOT)?.is_none() {
            if self.0.read(ROOT_KEY)?.is_some() {
                return Err(self.wrong(ROOT, "is missing, but ca.key is there: bring it back, or delete ca.key to get a new root"));
            }
            let root = Authority::root(now)?;
            files.extend([(ROOT_KEY.to_owned(), root.key_pem()), (ROOT.to_owned(), pem([&root.certificate]))]);
        }
        let keys = KEYS.map(|(owner, _)| (format!("{owner}.key"), api_key::new(rand::random(), rand::random()).1));
        let join_secret = (JOIN_SECRET.to_owned(), HEXLOWER.encode(&rand::random::<[u8; 32]>()));
        for (name, secret) in std::iter::once(join_secret).chain(keys) {
            if self.0.read(&name)?.is_none() {
                files.push((name, format!("{secret}\n")));
            }
        }
        let listed: String = queues.iter().flat_map(|queue| [queue.as_str(), "\n"]).collect();
        match self.0.read(QUEUES)? {
            None if queues.is_empty() => files.push((QUEUES.to_owned(), "default\n".to_owned())),
            Some(known) if queues.is_empty() || known == listed => {}
            _ => files.push((QUEUES.to_owned(), listed)),
        }
        let mut written = Vec::new();
        for (name, text) in files {
            self.0.write(&name, &text)?;
            let path = self.0.path(&name);
            if name == ROOT {
                fs::set_permissions(&path, fs::Permissions::from_mode(0o644))
                    .map_err(|source| Error::File { path: path.clone(), source })?;
            }
            written.push(path);
        }
        self.check()?;
        Ok(written)
    }

    /// Reads all files that every node needs.
    ///
    /// # Errors
    /// If one is missing or wrong.
    pub fn check(&self) -> Result<(), Error> {
        self.token()?;
        self.keys().into_iter().try_for_each(|key| key.map(drop))
    }

    /// The token with which nodes join.
    ///
    /// # Errors
    /// If the root or the secret is missing or wrong.
    pub fn token(&self) -> Result<JoinToken, Error> {
        let (root, secret) = (self.root()?, self.required(JOIN_SECRET)?);
        if secret.trim().len() < SECRET_CHARS_MIN {
            return Err(self.wrong(JOIN_SECRET, &format!("needs at least {SECRET_CHARS_MIN} random characters")));
        }
        let root = key_hash(&root).map_err(|error| self.wrong(ROOT, &format!("can't be used: {error}")))?;
        Ok(JoinToken::of_text(root, secret.trim()))
    }

    /// The API keys. A file that is wrong does not hide the others.
    pub fn keys(&self) -> Vec<Result<ProvidedKey, Error>> {
        KEYS.into_iter().filter_map(|(owner, roles)| self.key(owner, roles).transpose()).collect()
    }

    fn key(&self, owner: &str, roles: &[&str]) -> Result<Option<ProvidedKey>, Error> {
        let name = format!("{owner}.key");
        let Some(text) = self.0.read(&name)? else { return Ok(None) };
        let text = text.trim();
        let is_long = text.rsplit('_').next().is_some_and(|secret| secret.len() >= SECRET_CHARS_MIN);
        let Some(id) = api_key::id(text).filter(|_| is_long) else {
            return Err(self.wrong(&name, "has no key: delete it, and let `quorusd trust new` write another one"));
        };
        let mut key = ApiKey {
            hash: api_key::hash(text).to_vec().into(),
            owner: owner.to_owned(),
            roles: roles.iter().map(|role| (*role).to_owned()).collect(),
            ..ApiKey::default()
        };
        if owner == WORKER {
            let listed = self.required(QUEUES)?;
            key.queues = listed.lines().map(str::trim).filter(|queue| !queue.is_empty()).map(str::to_owned).collect();
            key.name_prefix = owner.to_owned();
            if key.queues.is_empty() {
                return Err(self.wrong(QUEUES, "names no queue: write one on each line"));
            }
        }
        Ok(Some(ProvidedKey { id: id.to_owned(), key }))
    }

    /// The key of the root in PEM, if the folder has it.
    pub(super) fn root_key(&self) -> Result<Option<String>, Error> {
        self.0.read(ROOT_KEY)
    }

    /// The root with its key.
    pub(super) fn authority(&self) -> Result<Authority, Error> {
        let authority = Authority::read(self.root()?, &self.required(ROOT_KEY)?).ok();
        let authority = authority.filter(|authority| authority.has_own_key().unwrap_or(false));
        authority.ok_or_else(|| self.wrong(ROOT_KEY, "is not the key of the first certificate in ca.pem"))
    }

    fn root(&self) -> Result<CertificateDer<'static>, Error> {
        let found = certificates(self.required(ROOT)?.as_bytes()).ok().and_then(|found| found.into_iter().next());
        found.ok_or_else(|| self.wrong(ROOT, "has no certificate in PEM format"))
    }

    fn required(&self, name: &str) -> Result<String, Error> {
        self.0.read(name)?.ok_or_else(|| self.wrong(name, "is missing: `quorusd trust new` writes the files of a new cluster"))
    }

    fn wrong(&self, name: &str, what: &str) -> Error {
        Error::Credentials { path: self.0.path(name), what: what.to_owned() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::trust::{Options, Security, Trust};

    const NOW: Timestamp = Timestamp(1_800_000_000_000);

    fn made() -> (tempfile::TempDir, Credentials) {
        let folder = tempfile::tempdir().unwrap();
        let credentials = Credentials::in_folder(folder.path());
        assert_eq!(credentials.create(&[], NOW).unwrap().len(), 7);
        (folder, credentials)
    }

    fn keys(credentials: &Credentials) -> Vec<ProvidedKey> {
        credentials.keys().into_iter().map(Result::unwrap).collect()
    }

    #[test]
    fn only_missing_credentials_are_written() {
        let (folder, credentials) = made();
        let (token, before) = (credentials.token().unwrap(), keys(&credentials));
        assert!(credentials.create(&[], NOW).unwrap().is_empty());
        fs::remove_file(folder.path().join("admin.key")).unwrap();
        let written = credentials.create(&["build".to_owned(), "gpu".to_owned()], NOW).unwrap();
        assert_eq!(written, ["admin.key", QUEUES].map(|name| folder.path().join(name)));
        let after = keys(&credentials);
        assert!(after[0].id != before[0].id && after[1] == before[1] && after[2].id == before[2].id);
        assert_eq!(after[2].key.queues, ["build", "gpu"]);
        assert_eq!(credentials.token().unwrap(), token);
    }

    #[test]
    fn credentials_may_be_saved_as_windows_does_it() {
        let (folder, credentials) = made();
        let (token, before) = (credentials.token().unwrap(), keys(&credentials));
        for entry in fs::read_dir(folder.path()).unwrap() {
            let path = entry.unwrap().path();
            let text = format!("\u{feff}{}", fs::read_to_string(&path).unwrap().replace('\n', "\r\n"));
            fs::write(path, text.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<u8>>()).unwrap();
        }
        assert_eq!((credentials.token().unwrap(), keys(&credentials)), (token, before));
        assert!(credentials.authority().is_ok());
    }

    #[test]
    fn wrong_credentials_are_named_by_their_files() {
        let wrong = [(JOIN_SECRET, "password"), ("admin.key", "quorus_0123456789abcdef_1"), (QUEUES, "\n"), (ROOT, "text")];
        for (name, text) in wrong {
            let (folder, credentials) = made();
            fs::write(folder.path().join(name), text).unwrap();
            let error = credentials.check().unwrap_err().to_string();
            assert!(error.contains(name), "{error}");
        }
        let ((folder, credentials), (other, _)) = (made(), made());
        fs::copy(other.path().join(ROOT_KEY), folder.path().join(ROOT_KEY)).unwrap();
        assert!(matches!(credentials.authority(), Err(Error::Credentials { .. })));
    }

    #[test]
    fn a_cluster_has_the_root_of_its_credentials_and_keeps_no_copy_of_its_key() {
        let ((folder, credentials), data) = (made(), tempfile::tempdir().unwrap());
        let options = Options { data_dir: data.path().to_owned(), credentials: Some(credentials.clone()), ..Options::default() };
        let trust = Trust::open(options).unwrap();
        trust.found(Security::Secure, NOW).unwrap();
        assert_eq!(trust.root(), Some(credentials.token().unwrap().root));
        assert_eq!(trust.next_issuer(1, NOW).unwrap().0, 2);
        fs::remove_file(folder.path().join(ROOT_KEY)).unwrap();
        assert!(!trust.has_root_key());
    }
}
