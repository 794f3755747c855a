//! Moves the bytes of one file to a storage or from it. Only a few parts are in memory at a time.

use std::{
    fs::File,
    io::{self, Write},
    path::Path,
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use data_encoding::HEXLOWER;
use object_store::{MultipartUpload, ObjectStoreExt, PutPayload, PutResult, UploadPart, WriteMultipart};
use sha2::{Digest, Sha256};
use tokio::sync::mpsc;

use super::{FileError, FileErrorKind, Storage, StoredFile, archive::Source};

/// Size of a part. Each is a request of its own, so the time limit of a request does not limit the size of a file.
pub(super) const PART_BYTES: u64 = 8 * 1024 * 1024;
/// The most parts that S3 accepts for a file. Very large files get larger parts.
const PARTS_MAX: u64 = 10_000;
/// How many parts of a file are uploaded at a time.
const PARTS_AT_ONCE: usize = 3;

/// Time limit of a request, which also counts while bytes flow. The parts of one upload fit into it from 0.35 Mbit/s on.
pub(super) const PART_WITHIN: Duration = Duration::from_secs(600);

/// An upload that is aborted if it is dropped, as when its attempt times out. A storage charges for parts that stay.
#[derive(Debug)]
struct Upload(Option<Box<dyn MultipartUpload>>);

impl Upload {
    fn open(&mut self) -> object_store::Result<&mut Box<dyn MultipartUpload>> {
        self.0.as_mut().ok_or_else(|| object_store::Error::Generic { store: "files", source: "the upload has ended".into() })
    }
}

#[tonic::async_trait]
impl MultipartUpload for Upload {
    fn put_part(&mut self, data: PutPayload) -> UploadPart {
        self.open().map_or_else(|error| Box::pin(std::future::ready(Err(error))) as UploadPart, |upload| upload.put_part(data))
    }

    async fn complete(&mut self) -> object_store::Result<PutResult> {
        let result = self.open()?.complete().await?;
        self.0 = None;
        Ok(result)
    }

    async fn abort(&mut self) -> object_store::Result<()> {
        let result = self.open()?.abort().await;
        self.0 = None;
        result
    }
}

impl Drop for Upload {
    fn drop(&mut self) {
        if let (Some(mut upload), Ok(runtime)) = (self.0.take(), tokio::runtime::Handle::try_current()) {
            runtime.spawn(async move { upload.abort().await });
        }
    }
}

/// Runs a function that blocks on another thread. It begins at once.
pub(super) fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, FileError> + Send + 'static,
) -> impl Future<Output = Result<T, FileError>> + Send {
    let task = tokio::task::spawn_blocking(work);
    async move { task.await.unwrap_or_else(|error| Err(FileError::new(FileErrorKind::FileUnusable, error.to_string()))) }
}

/// Hashes what is written, and hands it on in parts. Writes fail when nobody takes the parts any more.
struct Parts {
    sender: mpsc::Sender<Bytes>,
    part: Vec<u8>,
    part_bytes: usize,
    hash: Sha256,
    bytes: u64,
}

impl Write for Parts {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        let data = &data[..data.len().min(self.part_bytes - self.part.len())];
        self.part.extend_from_slice(data);
        if self.part.len() == self.part_bytes {
            self.flush()?;
        }
        Ok(data.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        if self.part.is_empty() {
            return Ok(());
        }
        self.hash.update(&self.part);
        self.bytes += self.part.len() as u64;
        self.sender.blocking_send(std::mem::take(&mut self.part).into()).map_err(|_| io::ErrorKind::BrokenPipe.into())
    }
}

impl Storage {
    /// Writes a file or a folder to this path of the storage. It appears there only when it is complete.
    pub(super) async fn upload(&self, key: &str, source: Arc<Source>) -> Result<StoredFile, FileError> {
        let (location, url) = (self.location(key)?, self.url_of(key));
        let failed = |error: object_store::Error| FileError::of_storage("write", &url, &error);
        let (folder, executable) = (source.is_folder(), source.is_executable());
        let part_bytes = usize::try_from(PART_BYTES.max(source.bytes_max().div_ceil(PARTS_MAX))).unwrap_or(usize::MAX);
        let (sender, mut receiver) = mpsc::channel(1);
        let read = blocking(move || {
            let mut parts = Parts { sender, part: Vec::new(), part_bytes, hash: Sha256::new(), bytes: 0 };
            source.write(&mut parts)?;
            // This fails only if the upload has ended, and then nobody reads the result.
            let _ = parts.flush();
            Ok((parts.bytes, HEXLOWER.encode(&parts.hash.finalize())))
        });
        let first = receiver.recv().await.unwrap_or_default();
        let Some(second) = receiver.recv().await else {
            let (bytes, sha256) = read.await?;
            self.store.put(&location, first.into()).await.map_err(failed)?;
            return Ok(StoredFile { url, bytes, sha256, folder, executable });
        };
        let upload = Upload(Some(self.store.put_multipart(&location).await.map_err(failed)?));
        let mut upload = WriteMultipart::new_with_chunk_size(Box::new(upload), part_bytes);
        upload.put(first);
        upload.put(second);
        let sent = async {
            while let Some(part) = receiver.recv().await {
                upload.wait_for_capacity(PARTS_AT_ONCE).await.map_err(failed)?;
                upload.put(part);
            }
            read.await
        };
        let sent = sent.await;
        match sent {
            Ok((bytes, sha256)) => {
                upload.finish().await.map_err(failed)?;
                Ok(StoredFile { url, bytes, sha256, folder, executable })
            }
            Err(error) => {
                // The first error has the cause. Parts that stay behind are never listed as a file.
                let _ = upload.abort().await;
                Err(error)
            }
        }
    }

    /// Writes the bytes of a stored file to `to`, and verifies them. `shown` names `to` in errors.
    pub(super) async fn download(&self, file: &StoredFile, mut to: File, shown: &Path) -> Result<(), FileError> {
        let (written_to, key) = file.place()?;
        let (location, url) = (self.location(key)?, self.url_of(key));
        let failed = |error: object_store::Error| match error {
            object_store::Error::NotFound { .. } if written_to == self.url() => FileError::new(
                FileErrorKind::FileMissing,
                format!("{url} is missing: it was deleted, or the workers don't share this storage"),
            ),
            object_store::Error::NotFound { .. } => {
                FileError::new(FileErrorKind::FileMissing, format!("{url} is missing: it was written to another storage, {written_to}"))
            }
            error => FileError::of_storage("read", &url, &error),
        };
        let damaged = |what: String| FileError::new(FileErrorKind::FileDamaged, format!("{url} is not the file that was stored: {what}"));
        self.check_folder()?;
        let size = self.store.head(&location).await.map_err(failed)?.size;
        if size != file.bytes {
            return Err(damaged(format!("it has {size} bytes instead of {}", file.bytes)));
        }
        let (mut hash, mut start) = (Sha256::new(), 0);
        let mut part = self.part(&location, start, size).await.map_err(failed)?;
        while !part.is_empty() {
            start += part.len() as u64;
            let shown = shown.to_owned();
            // The next part arrives while this one is written.
            let written = blocking(move || {
                hash.update(&part);
                to.write_all(&part).map_err(|error| FileError::local("write", &shown, &error))?;
                Ok((hash, to))
            });
            part = self.part(&location, start, size).await.map_err(failed)?;
            (hash, to) = written.await?;
        }
        let sha256 = HEXLOWER.encode(&hash.finalize());
        if sha256.eq_ignore_ascii_case(&file.sha256) {
            Ok(())
        } else {
            Err(damaged(format!("its SHA-256 is {sha256} instead of {}", file.sha256)))
        }
    }

    /// Reads the part of a file that begins at `start`. It is empty at the end of the file.
    async fn part(&self, location: &object_store::path::Path, start: u64, size: u64) -> object_store::Result<Bytes> {
        if start >= size {
            return Ok(Bytes::new());
        }
        self.store.get_range(location, start..size.min(start + PART_BYTES)).await
    }
}
