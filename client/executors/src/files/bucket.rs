//! Copies a file or a folder from or to a place in S3 that a workflow names: the work of the templates `quorus/s3-get` and `quorus/s3-put`.
//!
//! A folder is all objects whose keys begin with its key and a `/`.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    io::{self, BufReader, BufWriter, Write as _},
    path::Path,
    sync::Arc,
};

use flate2::{Compression, bufread::MultiGzDecoder, write::GzEncoder};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use object_store::{GetOptions, ObjectMeta, ObjectStoreExt as _};
use serde::Deserialize;

use super::{
    FileError, FileErrorKind, Storage,
    archive::{self, Source},
    transfer::{PART_BYTES, PART_WITHIN},
};

/// The variable with the bucket of a use that names none.
const BUCKET_VARIABLE: &str = "S3_BUCKET";
/// How many objects of a folder are copied at a time. Each has a few parts in memory, and a pod may have little.
const OBJECTS_AT_ONCE: usize = 4;

/// The parameters of both templates. What is empty comes from the environment.
#[derive(Deserialize)]
pub(crate) struct Place {
    bucket: String,
    key: String,
    endpoint: String,
    region: String,
    access_key_id: String,
    secret_access_key: String,
}

impl Place {
    fn open(&self) -> Result<Storage, FileError> {
        let invalid = |why: String| FileError::new(FileErrorKind::InvalidInput, why);
        let is_text = |(name, value): (std::ffi::OsString, std::ffi::OsString)| name.into_string().ok().zip(value.into_string().ok());
        let mut variables: BTreeMap<String, String> = std::env::vars_os().filter_map(is_text).collect();
        if !self.access_key_id.is_empty() {
            variables.retain(|name, _| !["AWS_SESSION_TOKEN", "AWS_TOKEN"].contains(&name.as_str()));
        }
        if !self.endpoint.is_empty() {
            variables.retain(|name, _| !name.starts_with("AWS_ENDPOINT"));
            variables.insert("AWS_ALLOW_HTTP".to_owned(), self.endpoint.starts_with("http://").to_string());
        }
        let given = [
            (BUCKET_VARIABLE, &self.bucket),
            ("AWS_ENDPOINT", &self.endpoint),
            ("AWS_REGION", &self.region),
            ("AWS_ACCESS_KEY_ID", &self.access_key_id),
            ("AWS_SECRET_ACCESS_KEY", &self.secret_access_key),
        ];
        variables.extend(given.into_iter().filter(|(_, value)| !value.is_empty()).map(|(name, value)| (name.to_owned(), value.clone())));
        // A Secret that was made from a file often ends with a line break.
        variables.values_mut().for_each(|value| *value = value.trim().to_owned());
        let bucket =
            variables.get(BUCKET_VARIABLE).ok_or_else(|| invalid(format!("no bucket: give `bucket`, or set {BUCKET_VARIABLE}")))?;
        if bucket.is_empty() || !bucket.chars().all(|c| c.is_ascii_alphanumeric() || "._-".contains(c)) {
            return Err(invalid(format!("{bucket:?} is no name of a bucket; the rest of a path belongs in `key`")));
        }
        let store = quorus_storage::s3::from_variables(bucket, &variables, Some(PART_WITHIN)).map_err(invalid)?;
        Ok(Storage::of_bucket(Arc::new(store), bucket))
    }

    fn key(&self) -> &str {
        self.key.trim_matches('/')
    }

    /// Fetches the object or the folder to `path`, which must not exist. With `unpack`, a tar file with gzip is unpacked.
    pub(crate) async fn get(&self, path: &Path, unpack: bool) -> Result<(), FileError> {
        let (storage, key) = (self.open()?, self.key());
        let (location, url) = (storage.location(key)?, storage.url_of(key));
        if !self.key.ends_with('/')
            && let Some(object) = storage.look(&location).await?
        {
            storage.fetch_object(&object, path).await?;
            return if unpack { unpack_in_place(path) } else { Ok(()) };
        }
        let listed = storage.store.list(Some(&location)).try_collect::<Vec<_>>().await;
        let mut listed = listed.map_err(|error| FileError::of_storage("list", &url, &error))?;
        if listed.is_empty() {
            return Err(FileError::new(FileErrorKind::FileMissing, format!("there is no object and no folder {url}")));
        }
        fs::create_dir(path).map_err(|error| FileError::local("make", path, &error))?;
        // This is the mark of the folder itself.
        listed.retain(|object| object.location != location);
        let fetch = async |object: ObjectMeta| {
            let mut file = path.to_owned();
            file.extend(object.location.prefix_match(&location).into_iter().flatten().map(|part| part.as_ref().to_owned()));
            // The mark of a folder is listed without its last `/`, so there is no object with that key.
            let is_folder = object.size == 0 && storage.look(&object.location).await?.is_none();
            let folder = if is_folder { &file } else { file.parent().unwrap_or(path) };
            fs::create_dir_all(folder).map_err(|error| FileError::local("make", folder, &error))?;
            if is_folder { Ok(()) } else { storage.fetch_object(&object, &file).await }
        };
        stream::iter(listed).map(fetch).buffer_unordered(OBJECTS_AT_ONCE).try_collect().await
    }

    /// Writes the file or the folder at `path`, and returns its URL. With `pack_as`, it becomes one tar file with gzip, in which it has
    /// this name.
    pub(crate) async fn put(&self, path: &Path, pack_as: &str, report: impl Fn(String)) -> Result<String, FileError> {
        let (storage, key, mut source) = (self.open()?, self.key(), Source::read(path)?);
        if !pack_as.is_empty() {
            let packed = path.with_extension("tgz");
            let unwritable = |error: io::Error| FileError::local("write", &packed, &error);
            let mut file = GzEncoder::new(BufWriter::new(File::create(&packed).map_err(unwritable)?), Compression::default());
            source.pack(Path::new(pack_as), &mut file)?;
            file.finish().and_then(|mut file| file.flush()).map_err(unwritable)?;
            source = Source::read(&packed)?;
        }
        if !source.is_folder() {
            if self.key.ends_with('/') || key.is_empty() {
                return Err(FileError::new(FileErrorKind::InvalidInput, "this is one file, so `key` must end with its name"));
            }
            return Ok(storage.upload(key, Arc::new(source)).await?.url);
        }
        for (link, _) in source.entries().iter().filter(|(_, entry)| entry.is_symlink()) {
            report(format!("the link {} is left out, because S3 has none; `pack_as` keeps it", link.display()));
        }
        let send = async |file: &Path| {
            let key = format!("{key}/{}", file.display());
            storage.upload(key.trim_start_matches('/'), Arc::new(Source::read(&path.join(file))?)).await.map(drop)
        };
        let files = source.entries().iter().filter(|(_, entry)| entry.is_file()).map(|(file, _)| send(file));
        stream::iter(files).buffer_unordered(OBJECTS_AT_ONCE).try_collect::<()>().await?;
        Ok(storage.url_of(key))
    }
}

impl Storage {
    /// `None` if there is no such object.
    async fn look(&self, location: &object_store::path::Path) -> Result<Option<ObjectMeta>, FileError> {
        match self.store.head(location).await {
            Ok(object) => Ok(Some(object)),
            Err(object_store::Error::NotFound { .. }) => Ok(None),
            Err(error) => Err(FileError::of_storage("read", &self.url_of(location.as_ref()), &error)),
        }
    }

    /// Fails if the object is replaced meanwhile.
    async fn fetch_object(&self, object: &ObjectMeta, path: &Path) -> Result<(), FileError> {
        let failed = |error: object_store::Error| FileError::of_storage("read", &self.url_of(object.location.as_ref()), &error);
        let unwritable = |error: io::Error| FileError::local("write", path, &error);
        let (mut file, mut start) = (archive::create(path, false).map_err(unwritable)?, 0);
        while start < object.size {
            let end = object.size.min(start + PART_BYTES);
            let options = GetOptions { if_match: object.e_tag.clone(), range: Some((start..end).into()), ..GetOptions::default() };
            let part = self.store.get_opts(&object.location, options).await.map_err(failed)?.bytes().await.map_err(failed)?;
            file.write_all(&part).map_err(unwritable)?;
            start = end;
        }
        Ok(())
    }
}

/// Replaces a tar file with gzip by its only entry, or else by a folder with all its entries. Any other file stays.
fn unpack_in_place(path: &Path) -> Result<(), FileError> {
    let failed = |error: io::Error| FileError::local("unpack", path, &error);
    let open = || File::open(path).map(|file| MultiGzDecoder::new(BufReader::new(file))).map_err(failed);
    if !tar::Archive::new(open()?).entries().is_ok_and(|mut entries| entries.next().is_some_and(|first| first.is_ok())) {
        return Ok(());
    }
    let beside = tempfile::Builder::new().prefix(".quorus-").tempdir_in(path.parent().unwrap_or(path)).map_err(failed)?;
    let folder = beside.path().join("folder");
    archive::unpack_from(open()?, &folder)?;
    let entries: Vec<_> = fs::read_dir(&folder).and_then(Iterator::collect).map_err(failed)?;
    let content = if let [only] = entries.as_slice() { fs::DirEntry::path(only) } else { folder };
    fs::remove_file(path).and_then(|()| fs::rename(content, path)).map_err(failed)
}
