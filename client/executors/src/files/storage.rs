//! A storage, and the way of a step's files to it and from it.

use std::{collections::BTreeMap, fs, io, path::Path, sync::Arc, time::Duration};

use object_store::{ObjectStore, path::Path as Location};

use super::{
    FileError, FileErrorKind, Files, IN, Made, OUT, Origin, StoredFile,
    archive::{self, Source},
    declared::Content,
    transfer::blocking,
};

/// Pauses before an output is sent again, in seconds. The work of the step is done, so it is worth waiting for the storage.
const PAUSES: [u64; 6] = [1, 2, 4, 8, 15, 30];

/// A folder or an S3 storage for the files of steps. Clones are cheap.
#[derive(Clone)]
pub struct Storage {
    pub(super) store: Arc<dyn ObjectStore>,
    prefix: Location,
    url: Arc<str>,
}

impl std::fmt::Debug for Storage {
    /// Leaves out the client, because it has credentials.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Storage").field(&self.url).finish()
    }
}

impl Storage {
    /// Opens a folder, `file:///FOLDER` or `s3://BUCKET/PREFIX`. This sends nothing. Credentials and the endpoint of
    /// an S3 storage come from the environment variables `AWS_*`.
    pub fn open(place: &str) -> Result<Self, FileError> {
        let unusable = |why: String| FileError::new(FileErrorKind::StorageUnavailable, format!("{place:?} can't be used for files: {why}"));
        let url = if place.contains("://") {
            place.to_owned()
        } else {
            format!("file://{}", std::path::absolute(place).map_err(|error| unusable(error.to_string()))?.display())
        };
        let (store, prefix) = quorus_storage::open_with(&url, Some(super::transfer::PART_WITHIN)).map_err(unusable)?;
        let storage = Self { store, prefix, url: url.trim_end_matches('/').into() };
        if storage.folder().is_some_and(|folder| !folder.is_dir()) {
            return Err(unusable("it is not a folder of its own".to_owned()));
        }
        Ok(storage)
    }

    /// The URL of the storage.
    pub fn url(&self) -> &str {
        &self.url
    }

    /// The folder, if the storage is one.
    pub fn folder(&self) -> Option<&Path> {
        self.url.strip_prefix("file://").map(Path::new)
    }

    /// Makes `in/` with the verified inputs, and an empty `out/`, in the folder of a step.
    pub async fn fetch_inputs(&self, namespace: &str, files: &Files, folder: &Path) -> Result<(), FileError> {
        let inputs = files.inputs_of(namespace)?;
        make_folders(folder)?;
        for (name, file) in inputs {
            let path = folder.join(IN).join(&name);
            match file {
                Content::Stored(file) => self.fetch(&file, &path).await.map_err(|error| error.about(IN, &name))?,
                Content::Text(text) => fs::write(&path, text).map_err(|error| FileError::local("write", &path, &error))?,
                Content::Folder => make(&path)?,
            }
        }
        Ok(())
    }

    /// Fetches a file or a folder. It appears at `path` only when it is complete and verified. The parent of `path` must exist.
    pub async fn fetch(&self, file: &StoredFile, path: &Path) -> Result<(), FileError> {
        put_in_place(file, path, |to| self.download(file, to, path)).await
    }

    /// Stores the outputs that a step has left in `out/` of its folder. If one is missing or refused, none is stored.
    /// While the storage is unavailable, this tries again for a minute.
    pub async fn store_outputs(&self, origin: &Origin, files: &Files, folder: &Path) -> Result<BTreeMap<String, StoredFile>, FileError> {
        let report = |problem| tracing::warn!(problem, "storing outputs");
        self.store_outputs_with(origin, files, Made::in_folder(folder), false, &report).await
    }

    /// Like [`Storage::store_outputs`]. If the command `has_failed`, outputs may be missing, and those that are refused
    /// are left out. `report` gets a sentence for each of these, and for each error after which it tries again.
    pub(crate) async fn store_outputs_with(
        &self,
        origin: &Origin,
        files: &Files,
        made: Made,
        has_failed: bool,
        report: &(dyn Fn(String) + Sync),
    ) -> Result<BTreeMap<String, StoredFile>, FileError> {
        files.check_outputs()?;
        let files = files.clone();
        let mut stored = BTreeMap::new();
        let mut sources = Vec::new();
        for output in blocking(move || made.outputs(&files, has_failed)).await? {
            match output {
                Err(error) if has_failed => report(format!("an output of the failed command is not kept: {error}")),
                output => sources.push(output?),
            }
        }
        for (name, source) in sources {
            let (source, mut pauses) = (Arc::new(source), PAUSES.into_iter());
            let file = loop {
                let error = match self.store_file(origin, &name, Arc::clone(&source)).await {
                    Ok(file) => break file,
                    Err(error) => error.about(OUT, &name),
                };
                let Some(pause) = pauses.next().filter(|_| error.kind == FileErrorKind::StorageUnavailable) else { return Err(error) };
                report(format!("{error}; trying again"));
                tokio::time::sleep(Duration::from_secs(pause)).await;
            };
            stored.insert(name, file);
        }
        Ok(stored)
    }

    pub(super) async fn store_file(&self, origin: &Origin, name: &str, source: Arc<Source>) -> Result<StoredFile, FileError> {
        self.check_folder()?;
        self.record_run(origin).await?;
        let extension = if source.is_folder() { ".tar" } else { "" };
        self.upload(&format!("{}/{name}{extension}", origin.new_folder()), source).await
    }

    /// Fails if the folder of the storage is gone. A write would make it again, on the disk below the mount.
    pub(super) fn check_folder(&self) -> Result<(), FileError> {
        let Some(folder) = self.folder().filter(|folder| !folder.is_dir()) else { return Ok(()) };
        Err(FileError::new(FileErrorKind::StorageUnavailable, format!("the storage {} is gone; is its disk mounted?", folder.display())))
    }

    /// A whole bucket, whose keys are paths of this storage.
    pub(super) fn of_bucket(store: Arc<dyn ObjectStore>, name: &str) -> Self {
        Self { store, prefix: Location::ROOT, url: format!("s3://{name}").into() }
    }

    pub(super) fn location(&self, key: &str) -> Result<Location, FileError> {
        Location::parse(format!("{}/{key}", self.prefix)).map_err(|error| FileError::new(FileErrorKind::FileRefused, error.to_string()))
    }

    pub(super) fn url_of(&self, key: &str) -> String {
        format!("{}/{key}", self.url)
    }
}

/// Lets `download` write and verify a file beside `path`, and then moves or unpacks it there.
pub(super) async fn put_in_place<F>(file: &StoredFile, path: &Path, download: impl FnOnce(fs::File) -> F) -> Result<(), FileError>
where
    F: Future<Output = Result<(), FileError>>,
{
    let unwritable = |error: io::Error| FileError::local("write", path, &error);
    let beside = tempfile::Builder::new().prefix(".quorus-").tempdir_in(path.parent().unwrap_or(path)).map_err(unwritable)?;
    let mut fetched = beside.path().join("file");
    download(archive::create(&fetched, file.executable).map_err(unwritable)?).await?;
    let (is_folder, path) = (file.folder, path.to_owned());
    blocking(move || {
        if is_folder {
            let unpacked = beside.path().join("folder");
            archive::unpack(&fetched, &unpacked)?;
            fetched = unpacked;
        }
        fs::rename(&fetched, &path).map_err(|error| FileError::local("write", &path, &error))
    })
    .await
}

/// Makes `in/` and `out/` in the folder of a step.
pub(crate) fn make_folders(folder: &Path) -> Result<(), FileError> {
    [IN, OUT].into_iter().try_for_each(|name| make(&folder.join(name)))
}

fn make(path: &Path) -> Result<(), FileError> {
    fs::create_dir_all(path).map_err(|error| FileError::local("make", path, &error))
}
