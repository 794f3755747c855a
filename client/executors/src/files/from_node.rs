//! Fetches a file through a node that may read its storage.

use std::{fs::File, io::Write as _, path::Path};

use data_encoding::HEXLOWER;
use quorus_sdk::{Client, Error, v1};
use sha2::{Digest, Sha256};

use super::{FileError, FileErrorKind, StoredFile, storage::put_in_place, transfer::blocking};

/// Like [`super::Storage::fetch`], for a file that this run has stored. The caller needs the permission to see its outputs.
pub async fn fetch_from_node(client: &Client, run: &v1::Run, file: &StoredFile, path: &Path) -> Result<(), FileError> {
    put_in_place(file, path, |to| download(client, run, file, to, path)).await
}

async fn download(client: &Client, run: &v1::Run, file: &StoredFile, mut to: File, shown: &Path) -> Result<(), FileError> {
    let damaged =
        |what: String| FileError::new(FileErrorKind::FileDamaged, format!("{} is not the file that was stored: {what}", file.url));
    let (namespace, run_id, run_uid) = (run.namespace.clone(), run.run_id.clone(), run.run_uid.clone());
    let mut request = v1::GetFileRequest { namespace, run_id, run_uid, url: file.url.clone(), ..Default::default() };
    let mut hash = Sha256::new();
    loop {
        let v1::GetFileResponse { data, size } = client.get_file(request.clone()).await.map_err(|error| refused(&error))?;
        if size != file.bytes {
            return Err(damaged(format!("it has {size} bytes instead of {}", file.bytes)));
        }
        request.offset += data.len() as u64;
        let (is_last, shown) = (data.is_empty() || request.offset >= size, shown.to_owned());
        hash.update(&data);
        to = blocking(move || to.write_all(&data).map(|()| to).map_err(|error| FileError::local("write", &shown, &error))).await?;
        if is_last {
            break;
        }
    }
    let sha256 = HEXLOWER.encode(&hash.finalize());
    if sha256.eq_ignore_ascii_case(&file.sha256) {
        Ok(())
    } else {
        Err(damaged(format!("its SHA-256 is {sha256} instead of {}", file.sha256)))
    }
}

fn refused(error: &Error) -> FileError {
    let kind = if error.reason() == "FILE_NOT_FOUND" { FileErrorKind::FileMissing } else { FileErrorKind::StorageUnavailable };
    FileError::new(kind, error.to_string())
}
