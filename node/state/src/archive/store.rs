//! Reads and writes the files of an archive, in a folder or an object storage.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures::TryStreamExt;
use object_store::{ObjectStore, ObjectStoreExt, PutMode, PutOptions, path::Path};
use quorus_node_base::config::setting::SHARDS_MAX;
use quorus_raft::{Entry, GroupId};
use serde::de::DeserializeOwned;

use super::{
    ClusterFile, CopyFile, CopyName, Damaged, LogName, SupersededFile,
    files::{decode_json, decode_log, encode_json, hex},
    layout::{CLUSTER, SUPERSEDED},
};

/// How often a file is sent to a storage that reports a conflict, but does not have the file.
const WRITES: u32 = 3;
/// Pause between two such writes.
const WRITE_AGAIN: Duration = Duration::from_millis(200);

/// Why an archive can't be used.
#[derive(Debug, thiserror::Error)]
pub enum ArchiveError {
    /// The URL names no place for an archive, or settings are missing.
    #[error("{url:?} can't be used for backups: {reason}")]
    Url {
        /// The address of the archive, as it was set.
        url: String,
        /// What is wrong with the address of the archive.
        reason: String,
    },
    /// The folder or the object storage has refused a request, or does not answer.
    #[error("can't {action} {name} in {url}: {reason}")]
    Store {
        /// The operation that failed, as a verb.
        action: &'static str,
        /// The name of the file.
        name: String,
        /// The URL of the archive.
        url: String,
        /// The error of the folder or the object storage.
        reason: Box<object_store::Error>,
    },
    /// A file was found that is not what was written.
    #[error("{name} in {url} is damaged: {reason}")]
    Damaged {
        /// The name of the file.
        name: String,
        /// The URL of the archive.
        url: String,
        /// What is wrong with the file.
        reason: Damaged,
    },
    /// A file of the archive is missing.
    #[error("{name} in {url} is missing")]
    Missing {
        /// The name of the file.
        name: String,
        /// The URL of the archive.
        url: String,
    },
    /// The storage does not list a file that it has just taken.
    #[error("{url} does not list {name}, which was just written: use a storage that lists new files at once")]
    NotListed {
        /// The name of the file.
        name: String,
        /// The URL of the archive.
        url: String,
    },
    /// Another cluster is about to begin its backup in the archive.
    #[error(
        "another cluster is beginning its backup in {url}: choose an empty folder or prefix. If it was interrupted, wait for an hour, or delete {name} there"
    )]
    Claimed {
        /// The name of the other cluster's claim.
        name: String,
        /// The URL of the archive.
        url: String,
    },
    /// The archive has files of a cluster that it does not belong to.
    #[error(
        "{url} has files of cluster {other}, so it is no backup of cluster {owner} that can be restored: begin a backup in an empty folder or prefix"
    )]
    Mixed {
        /// The URL of the archive.
        url: String,
        /// The id of the cluster that the archive is meant for.
        owner: String,
        /// The id of the other cluster.
        other: String,
    },
}

/// Where a node finds archives. The default is the folders and object storages that this machine reaches. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Storages(Option<Arc<dyn ObjectStore>>);

impl Storages {
    /// Every URL names this storage. For simulations.
    pub fn only(store: Arc<dyn ObjectStore>) -> Self {
        Self(Some(store))
    }

    /// Opens the archive at a URL.
    ///
    /// # Errors
    /// Those of [`Archive::open`].
    pub fn open(&self, url: &str) -> Result<Archive, ArchiveError> {
        match &self.0 {
            Some(store) => Ok(Archive::new(store.clone(), Path::ROOT, url)),
            None => Archive::open(url),
        }
    }
}

/// The files of an archive. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Archive {
    store: Arc<dyn ObjectStore>,
    prefix: Path,
    url: Arc<str>,
}

impl Archive {
    /// Opens the archive at `file:///FOLDER` or `s3://BUCKET/PREFIX`. This sends nothing. Credentials
    /// and the endpoint of an object storage come from the environment variables `AWS_*`.
    ///
    /// # Errors
    /// [`ArchiveError::Url`].
    pub fn open(url: &str) -> Result<Self, ArchiveError> {
        let (store, prefix) = quorus_storage::open(url).map_err(|reason| ArchiveError::Url { url: url.to_owned(), reason })?;
        Ok(Self::new(store, prefix, url))
    }

    pub(super) fn new(store: Arc<dyn ObjectStore>, prefix: Path, url: &str) -> Self {
        Self { store, prefix, url: url.trim_end_matches('/').into() }
    }

    /// The URL of the archive.
    pub fn url(&self) -> &str {
        &self.url
    }

    /// Writes a new file. Returns true if the file has this content now, and false if there is one with this name and another
    /// content. That one stays as it is, unless the storage ignores the condition of the write.
    ///
    /// # Errors
    /// [`ArchiveError::Store`].
    pub async fn create(&self, name: &str, content: Bytes) -> Result<bool, ArchiveError> {
        let mut writes = 0;
        loop {
            let conflict = match self.store.put_opts(&self.path(name), content.clone().into(), PutOptions::from(PutMode::Create)).await {
                Ok(_) => return Ok(true),
                Err(conflict @ object_store::Error::AlreadyExists { .. }) => conflict,
                Err(source) => return Err(self.error("write", name, source)),
            };
            // The status 409 arrives as this error, too. It only says that another request was under way.
            if let Some(found) = self.find(name).await? {
                return Ok(found == content);
            }
            writes += 1;
            if writes == WRITES {
                return Err(self.error("write", name, conflict));
            }
            tokio::time::sleep(WRITE_AGAIN).await;
        }
    }

    /// Reads a file. `None` if there is none with this name.
    ///
    /// # Errors
    /// [`ArchiveError::Store`].
    pub async fn find(&self, name: &str) -> Result<Option<Bytes>, ArchiveError> {
        let read = async { self.store.get(&self.path(name)).await?.bytes().await };
        match read.await {
            Ok(content) => Ok(Some(content)),
            Err(object_store::Error::NotFound { .. }) => Ok(None),
            Err(source) => Err(self.error("read", name, source)),
        }
    }

    /// Reads a file that has to be there.
    ///
    /// # Errors
    /// [`ArchiveError::Store`] and [`ArchiveError::Missing`].
    pub async fn read(&self, name: &str) -> Result<Bytes, ArchiveError> {
        self.find(name).await?.ok_or_else(|| self.missing(name))
    }

    /// Removes a file, if it is there.
    ///
    /// # Errors
    /// [`ArchiveError::Store`].
    pub async fn delete(&self, name: &str) -> Result<(), ArchiveError> {
        match self.store.delete(&self.path(name)).await {
            Ok(()) | Err(object_store::Error::NotFound { .. }) => Ok(()),
            Err(source) => Err(self.error("delete", name, source)),
        }
    }

    /// The names of all files in a folder and its subfolders, sorted. An empty name means the whole
    /// archive. With `after`, only names that sort after it.
    ///
    /// # Errors
    /// [`ArchiveError::Store`].
    pub async fn list(&self, folder: &str, after: Option<&str>) -> Result<Vec<String>, ArchiveError> {
        let path = self.path(folder);
        let found = match after {
            Some(after) => self.store.list_with_offset(Some(&path), &self.path(after)),
            None => self.store.list(Some(&path)),
        };
        let within: &str = self.prefix.as_ref();
        let name = |path: Path| path.as_ref().strip_prefix(within).map(|name| name.trim_start_matches('/').to_owned());
        let names = found.try_filter_map(|file| std::future::ready(Ok(name(file.location)))).try_collect();
        let mut names: Vec<String> = names.await.map_err(|source| self.error("list", folder, source))?;
        names.sort_unstable();
        Ok(names)
    }

    /// The cluster that the archive belongs to. `None` if the archive is new.
    ///
    /// # Errors
    /// [`ArchiveError::Store`] and [`ArchiveError::Damaged`].
    pub async fn cluster(&self) -> Result<Option<ClusterFile>, ArchiveError> {
        match self.find_json::<ClusterFile>(CLUSTER).await? {
            // The file has no checksum, and readers need memory for each shard.
            Some(ClusterFile { shards, .. }) if u64::from(shards) > SHARDS_MAX => {
                Err(self.damaged(CLUSTER, Damaged(format!("it names {shards} shards, but a cluster has at most {SHARDS_MAX}"))))
            }
            found => Ok(found),
        }
    }

    /// Which cluster was restored from the archive. `None` if none was.
    ///
    /// # Errors
    /// [`ArchiveError::Store`] and [`ArchiveError::Damaged`].
    pub async fn superseded(&self) -> Result<Option<SupersededFile>, ArchiveError> {
        self.find_json(SUPERSEDED).await
    }

    /// Returns the list of a backup copy's parts.
    ///
    /// # Errors
    /// [`ArchiveError::Store`], [`ArchiveError::Missing`] and [`ArchiveError::Damaged`].
    pub async fn copy(&self, group: GroupId, copy: CopyName) -> Result<CopyFile, ArchiveError> {
        let name = copy.done(group);
        let done: CopyFile = decode_json(&self.read(&name).await?).map_err(|reason| self.damaged(&name, reason))?;
        if (done.index, done.mark) != (copy.index, copy.mark) {
            return Err(self.damaged(&name, Damaged("it belongs to another copy".to_owned())));
        }
        Ok(done)
    }

    /// Reads a part of a backup copy, and checks it. `done` is what [`Self::copy`] has returned.
    ///
    /// # Errors
    /// [`ArchiveError::Store`], [`ArchiveError::Missing`] and [`ArchiveError::Damaged`].
    pub async fn part(&self, group: GroupId, copy: CopyName, done: &CopyFile, number: usize) -> Result<Bytes, ArchiveError> {
        let name = copy.part(group, number);
        let part = self.read(&name).await?;
        done.parts[number].check(&part).map_err(|reason| self.damaged(&name, reason))?;
        Ok(part)
    }

    /// Reads a file with log records.
    ///
    /// # Errors
    /// [`ArchiveError::Store`], [`ArchiveError::Missing`] and [`ArchiveError::Damaged`].
    pub async fn log(&self, group: GroupId, file: LogName) -> Result<Vec<Entry>, ArchiveError> {
        let name = file.path(group);
        decode_log(self.read(&name).await?).map_err(|reason| self.damaged(&name, reason))
    }

    /// Records that a cluster was restored from the archive. Returns false if another one was before. Its file stays.
    ///
    /// # Errors
    /// [`ArchiveError::Store`].
    pub async fn supersede(&self, file: &SupersededFile) -> Result<bool, ArchiveError> {
        Ok(self.find(SUPERSEDED).await?.is_none() && self.create(SUPERSEDED, encode_json(file)).await?)
    }

    /// Checks that files can be written, read and deleted. The name of the test file contains `unique`.
    ///
    /// # Errors
    /// What can't be done.
    pub async fn try_out(&self, unique: u128) -> Result<(), ArchiveError> {
        let name = format!("try-{}", hex(&unique.to_be_bytes()));
        let content = Bytes::from_static(b"Quorus checks that it can write, read and delete here.\n");
        self.create(&name, content.clone()).await?;
        let found = self.read(&name).await;
        self.delete(&name).await?;
        if found? == content { Ok(()) } else { Err(self.damaged(&name, Damaged("its content is not what was written".to_owned()))) }
    }

    /// The error for a file whose content is not what was written.
    pub fn damaged(&self, name: &str, reason: Damaged) -> ArchiveError {
        ArchiveError::Damaged { name: name.to_owned(), url: self.url().to_owned(), reason }
    }

    pub(super) fn missing(&self, name: &str) -> ArchiveError {
        ArchiveError::Missing { name: name.to_owned(), url: self.url().to_owned() }
    }

    async fn find_json<T: DeserializeOwned>(&self, name: &str) -> Result<Option<T>, ArchiveError> {
        let Some(content) = self.find(name).await? else { return Ok(None) };
        decode_json(&content).map(Some).map_err(|reason| self.damaged(name, reason))
    }

    fn error(&self, action: &'static str, name: &str, reason: object_store::Error) -> ArchiveError {
        let name = if name.is_empty() { "the files" } else { name };
        ArchiveError::Store { action, name: name.to_owned(), url: self.url().to_owned(), reason: Box::new(reason) }
    }

    fn path(&self, name: &str) -> Path {
        name.split('/').filter(|part| !part.is_empty()).fold(self.prefix.clone(), |path, part| path.join(part))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn folder() -> (tempfile::TempDir, Archive) {
        let folder = tempfile::tempdir().unwrap();
        let archive = Archive::open(&format!("file://{}", folder.path().display())).unwrap();
        (folder, archive)
    }

    #[test]
    fn a_folder_that_is_missing_is_named() {
        let error = Archive::open("file:///no/such/folder").unwrap_err().to_string();
        assert!(error.contains("there is no folder /no/such/folder"), "{error}");
    }

    #[tokio::test]
    async fn a_file_is_written_once() {
        let (_folder, archive) = folder();
        assert!(archive.create("1/log/a", Bytes::from_static(b"first")).await.unwrap());
        assert!(!archive.create("1/log/a", Bytes::from_static(b"second")).await.unwrap());
        assert_eq!(archive.read("1/log/a").await.unwrap(), "first");
        archive.delete("1/log/a").await.unwrap();
        archive.delete("1/log/a").await.unwrap();
        assert_eq!(archive.find("1/log/a").await.unwrap(), None);
    }

    #[tokio::test]
    async fn names_are_listed_in_order() {
        let (_folder, archive) = folder();
        assert!(archive.list("1", None).await.unwrap().is_empty());
        for name in ["1/log/b", "1/log/a", "1/copy/x/part-0", "10/log/a"] {
            archive.create(name, Bytes::new()).await.unwrap();
        }
        assert_eq!(archive.list("1", None).await.unwrap(), ["1/copy/x/part-0", "1/log/a", "1/log/b"]);
        assert_eq!(archive.list("1/log", Some("1/log/a")).await.unwrap(), ["1/log/b"]);
        assert_eq!(archive.list("", None).await.unwrap().len(), 4);
    }

    #[tokio::test]
    async fn an_archive_belongs_to_the_cluster_that_began_it() {
        let (_folder, archive) = folder();
        archive.try_out(7).await.unwrap();
        assert!(archive.list("", None).await.unwrap().is_empty());
        let file = |id: &str| ClusterFile { cluster_id: id.to_owned(), format: 3, shards: 16, began: 1 };
        assert_eq!(archive.begin(file("a")).await.unwrap(), file("a"));
        assert_eq!(archive.begin(file("b")).await.unwrap(), file("a"));
    }

    #[tokio::test]
    async fn a_number_of_shards_that_no_cluster_has_is_damage() {
        let (_folder, archive) = folder();
        let file = ClusterFile { cluster_id: "a".to_owned(), format: 3, shards: u32::MAX, began: 1 };
        archive.create(CLUSTER, encode_json(&file)).await.unwrap();
        assert!(matches!(archive.cluster().await, Err(ArchiveError::Damaged { .. })));
    }

    #[test]
    fn urls_that_name_no_place_are_refused() {
        for url in ["/mnt/backup", "file://mnt/backup", "file:///no/such/folder", "s3:///prefix", "ftp://host/folder"] {
            assert!(matches!(Archive::open(url), Err(ArchiveError::Url { .. })), "{url}");
        }
    }
}
