//! Keys of administrators that root makes on a node, with `quorusd trust admin`. A cluster gets its first administrator
//! by such a key, and a new one if all others were lost.
//!
//! Such a key is a file in the data folder with the hash of the key and the time when it expires. Only this node
//! accepts it, but it can change the access rules of the whole cluster. Who can write to the data folder could do that
//! anyway.

use std::{
    fs,
    io::{self, Write as _},
    os::unix::fs::{DirBuilderExt as _, MetadataExt as _, OpenOptionsExt as _, chown},
    path::{Path, PathBuf},
    time::Duration,
};

use quorus_engine::Timestamp;
use quorus_node_base::api_key;
use serde::{Deserialize, Serialize};

/// The longest life of a key.
pub const LIFE_MAX: Duration = Duration::from_secs(24 * 60 * 60);

/// The content of a file with the hash of a local administrator's key.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct LocalAdmin {
    /// SHA-256 of the key, in hexadecimal digits.
    hash: String,
    /// When the key expires, in milliseconds since the Unix epoch.
    expires_ms: i64,
    /// The operating-system user who made the key.
    pub(super) by: String,
}

impl LocalAdmin {
    pub(super) fn expires(&self) -> Timestamp {
        Timestamp(self.expires_ms)
    }
}

fn folder(data_dir: &Path) -> PathBuf {
    data_dir.join("admin")
}

/// Makes a key, and returns it. `by` names the person.
///
/// # Errors
/// If the data folder can't be written.
pub fn create(data_dir: &Path, now: Timestamp, life: Duration, by: &str) -> io::Result<String> {
    let (id, key) = api_key::new(rand::random(), rand::random());
    let life = i64::try_from(life.min(LIFE_MAX).as_millis()).unwrap_or(0);
    let admin = LocalAdmin { hash: data_encoding::HEXLOWER.encode(&api_key::hash(&key)), expires_ms: now.0 + life, by: by.to_owned() };
    let folder = folder(data_dir);
    fs::DirBuilder::new().recursive(true).mode(0o700).create(&folder)?;
    remove_expired(&folder, now);
    let path = folder.join(id);
    let mut file = fs::OpenOptions::new().write(true).create_new(true).mode(0o600).open(&path)?;
    file.write_all(&serde_json::to_vec(&admin)?)?;
    file.sync_all()?;
    // The node may run as another user than the one who makes the key.
    let owner = fs::metadata(data_dir)?;
    for made in [&folder, &path] {
        chown(made, Some(owner.uid()), Some(owner.gid()))?;
    }
    Ok(key)
}

/// Removes the files of keys that have expired. Files that can't be read stay for people to look at.
fn remove_expired(folder: &Path, now: Timestamp) {
    for entry in fs::read_dir(folder).into_iter().flatten().flatten() {
        let admin = fs::read(entry.path()).ok().and_then(|bytes| serde_json::from_slice::<LocalAdmin>(&bytes).ok());
        if admin.is_some_and(|admin| admin.expires() <= now) {
            // Errors are ignored: an expired key is refused even if its file remains.
            drop(fs::remove_file(entry.path()));
        }
    }
}

/// The file of a key; `None` if there is none, or if the key has expired.
pub(super) fn find(data_dir: &Path, key: &str, now: Timestamp) -> Option<LocalAdmin> {
    let bytes = fs::read(folder(data_dir).join(api_key::id(key)?)).ok()?;
    let admin: LocalAdmin = serde_json::from_slice(&bytes).ok()?;
    (admin.hash == data_encoding::HEXLOWER.encode(&api_key::hash(key)) && now < admin.expires()).then_some(admin)
}

/// True if the key with this id was neither removed nor has expired.
pub(super) fn is_valid(data_dir: &Path, id: &str, now: Timestamp) -> bool {
    let read = || serde_json::from_slice::<LocalAdmin>(&fs::read(folder(data_dir).join(id)).ok()?).ok();
    api_key::is_id(id) && read().is_some_and(|admin| now < admin.expires())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_of_root_works_until_it_expires() {
        let folder = tempfile::tempdir().unwrap();
        let key = create(folder.path(), Timestamp(1000), Duration::from_secs(1), "root").unwrap();
        let found = |key: &str, now| find(folder.path(), key, Timestamp(now)).map(|admin| admin.by);
        assert_eq!(found(&key, 1999).as_deref(), Some("root"));
        assert_eq!(found(&key, 2000), None, "expired");
        assert_eq!(found(&format!("{key}0"), 1000), None, "another secret");
        let id = api_key::id(&key).unwrap();
        assert!(is_valid(folder.path(), id, Timestamp(1500)) && !is_valid(folder.path(), "../admin", Timestamp(1500)));
        create(folder.path(), Timestamp(5000), Duration::from_secs(1), "root").unwrap();
        assert!(!folder.path().join("admin").join(id).exists(), "what has expired is removed");
    }
}
