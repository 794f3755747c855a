//! Reads the files of steps on a node, for callers who have no access to their storage.
//!
//! A file is at `NAMESPACE/RUN_UID/FOLDER/NAME` in its storage. Its URL comes from a caller, and commands of steps can
//! write to the storage. So neither is trusted.
//!
//! Invariants:
//! - Only the storages of the node's setting are read. Of a URL, only the last four parts are used as a path.
//! - These parts are not decoded, and no link below a storage's folder is followed.

use std::{
    fs::File,
    io,
    os::unix::fs::FileExt as _,
    path::Path,
    sync::{Arc, OnceLock},
    time::Duration,
};

use bytes::Bytes;
use object_store::{ObjectStore, ObjectStoreExt as _, path::Path as Location};
use rustix::{
    fs::{Mode, OFlags},
    io::Errno,
};
use tokio::sync::Semaphore;

/// How many parts are read at a time. This limits the threads that a hanging disk can block.
const READS_AT_ONCE: usize = 16;
/// Time limit for a part, with the wait for other reads.
const READS_WITHIN: Duration = Duration::from_secs(20);

/// Why a part of a file can't be read. Each has a message for people.
#[derive(Debug, PartialEq, Eq)]
pub enum Error {
    /// The run has no such file.
    NotFound(String),
    /// The node may not read the storage, or can't.
    NotReadable(String),
}

/// A part of a file.
#[derive(Debug, PartialEq, Eq)]
pub struct Part {
    /// Empty at the end of the file.
    pub data: Bytes,
    /// The size of the whole file.
    pub size: u64,
}

/// The URL of a file that belongs to a certain run.
#[derive(Clone, Copy, Debug)]
pub struct RunFile<'u> {
    /// The storage, as the worker knew it.
    storage: &'u str,
    /// The path in the storage.
    key: &'u str,
}

impl<'u> RunFile<'u> {
    /// Checks that a URL names a file of this run.
    ///
    /// # Errors
    /// If it does not.
    pub fn of(url: &'u str, namespace: &str, run_uid: &str) -> Result<Self, Error> {
        let is_entry = |part: &str| !matches!(part, "" | "." | "..") && !part.contains(|char: char| char == '#' || char.is_control());
        let parts: Vec<_> = url.rsplitn(5, '/').collect();
        match parts[..] {
            [name, folder, uid, owner, storage] if [name, folder, uid, owner].into_iter().all(is_entry) => {
                if (owner, uid) != (namespace, run_uid) {
                    return Err(Error::NotFound("the URL names a file of another run; ask for it with the run that has stored it".into()));
                }
                Ok(Self { storage, key: &url[storage.len() + 1..] })
            }
            _ => Err(Error::NotFound("this is not the URL of a file that a step has stored; `quorus runs files` lists them".into())),
        }
    }
}

/// The storages that a node may read.
pub struct Readable {
    storages: Vec<Storage>,
    reads: Arc<Semaphore>,
}

/// An object storage, and the prefix in it.
type Opened = (Arc<dyn ObjectStore>, Location);

struct Storage {
    url: String,
    /// The client of an object storage, from its first use on.
    opened: OnceLock<Result<Opened, String>>,
}

impl Readable {
    /// Takes URLs such as `file:///FOLDER` and `s3://BUCKET/PREFIX`. None is opened yet, so none keeps a node from starting.
    pub fn new(urls: &[String]) -> Self {
        let storages = urls.iter().map(|url| Storage { url: url.clone(), opened: OnceLock::new() }).collect();
        Self { storages, reads: Arc::new(Semaphore::new(READS_AT_ONCE)) }
    }

    /// Reads up to `bytes_max` bytes of a file, from `offset` on.
    ///
    /// # Errors
    /// If no storage has the file, or one can't be read.
    pub async fn read(&self, file: RunFile<'_>, offset: u64, bytes_max: u64) -> Result<Part, Error> {
        let RunFile { storage: written_to, key } = file;
        if self.storages.is_empty() {
            return Err(Error::NotReadable(format!("the node may not read {written_to}; name this storage in its setting `files`")));
        }
        // A worker may know a storage under another name than the node.
        let named = self.storages.iter().find(|storage| storage.url.trim_end_matches('/') == written_to);
        let mut problem = None;
        for storage in named.map_or(&self.storages[..], std::slice::from_ref) {
            let read = tokio::time::timeout(READS_WITHIN, self.read_in(storage, key, offset, bytes_max)).await;
            match read.unwrap_or_else(|_| Err(format!("no answer within {} s", READS_WITHIN.as_secs()))) {
                Ok(Some(part)) => return Ok(part),
                Ok(None) => {}
                Err(why) => problem = problem.or(Some(format!("the node can't read {key} in {}: {why}", storage.url))),
            }
        }
        Err(match problem {
            Some(problem) => Error::NotReadable(problem),
            None if named.is_some() => Error::NotFound(format!("{written_to} does not have {key}; it may have been deleted")),
            None => Error::NotReadable(format!(
                "the storages of the node don't have {key}: it was deleted, or the node's setting `files` lacks {written_to}"
            )),
        })
    }

    /// `None` if the storage does not have the file.
    async fn read_in(&self, storage: &Storage, key: &str, offset: u64, bytes_max: u64) -> Result<Option<Part>, String> {
        let permit = Arc::clone(&self.reads).acquire_owned().await.map_err(|error| error.to_string())?;
        if let Some(folder) = storage.url.strip_prefix("file://") {
            let (folder, key) = (folder.to_owned(), key.to_owned());
            let read = tokio::task::spawn_blocking(move || {
                let _permit = permit;
                read_in_folder(Path::new(&folder), &key, offset, bytes_max)
            });
            return read.await.map_err(|error| error.to_string())?.map_err(|error| error.to_string());
        }
        let (store, prefix) = storage.opened.get_or_init(|| crate::open(&storage.url)).as_ref().map_err(String::clone)?;
        let location = Location::parse(format!("{prefix}/{key}")).map_err(|error| error.to_string())?;
        let size = match store.head(&location).await {
            Err(object_store::Error::NotFound { .. }) => return Ok(None),
            found => found.map_err(|error| error.to_string())?.size,
        };
        let range = offset..size.min(offset.saturating_add(bytes_max));
        let data =
            if range.is_empty() { Bytes::new() } else { store.get_range(&location, range).await.map_err(|error| error.to_string())? };
        Ok(Some(Part { data, size }))
    }
}

fn read_in_folder(folder: &Path, key: &str, offset: u64, bytes_max: u64) -> io::Result<Option<Part>> {
    let file = match key.split('/').try_fold(File::open(folder)?, |folder, name| open_entry(&folder, name)) {
        Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => return Ok(None),
        Err(error) if Errno::from_io_error(&error) == Some(Errno::LOOP) => return Err(io::Error::other("its path has a link")),
        file => file?,
    };
    let about = file.metadata()?;
    if !about.is_file() {
        return Err(io::Error::other("it is not a regular file"));
    }
    let mut data = vec![0; usize::try_from(about.len().saturating_sub(offset).min(bytes_max)).map_err(io::Error::other)?];
    file.read_exact_at(&mut data, offset)?;
    Ok(Some(Part { data: data.into(), size: about.len() }))
}

/// Opens an entry of a folder, unless it is a link. It does not wait for the writer of a pipe.
fn open_entry(folder: &File, name: &str) -> io::Result<File> {
    let flags = OFlags::RDONLY | OFlags::CLOEXEC | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::NOCTTY;
    Ok(rustix::fs::openat(folder, name, flags, Mode::empty())?.into())
}

#[cfg(test)]
mod tests {
    use std::{fs, os::unix::fs::symlink};

    use super::*;

    #[test]
    fn only_the_urls_of_the_run_are_accepted() {
        assert_eq!(RunFile::of("s3://b/p/shop/7/test-1/a b", "shop", "7").unwrap().key, "shop/7/test-1/a b");
        for end in
            ["bank/7/s/a", "shop/8/s/a", "shop/7/run.json", "shop/7/../a", "shop/7/s/..", "shop/7//a", "shop/7/../8/s/a", "shop/7/s/\0"]
        {
            assert!(matches!(RunFile::of(&format!("file:///mnt/{end}"), "shop", "7"), Err(Error::NotFound(_))), "{end}");
        }
    }

    #[test]
    fn a_folder_is_read_in_parts_and_without_links() {
        let root = tempfile::tempdir().unwrap();
        let step = root.path().join("shop/7/s");
        fs::create_dir_all(step.join("folder")).unwrap();
        fs::write(step.join("a"), "12345").unwrap();
        symlink("a", step.join("link")).unwrap();
        symlink("s", step.with_file_name("linked")).unwrap();
        let read = |key: &str, offset| read_in_folder(root.path(), key, offset, 3);
        for (offset, data) in [(0, "123"), (3, "45"), (9, "")] {
            assert_eq!(read("shop/7/s/a", offset).unwrap(), Some(Part { data: data.into(), size: 5 }));
        }
        assert_eq!(read("shop/7/%2e%2e/a", 0).unwrap(), None);
        assert!(["shop/7/s/link", "shop/7/linked/a", "shop/7/s/folder"].iter().all(|key| read(key, 0).is_err()));
    }
}
