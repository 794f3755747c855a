//! Opens a folder or an S3 storage by its URL. Backups and the files of steps name their storages in the same way.
//!
//! [`run_files`] reads the files of steps for a node.

pub mod run_files;
pub mod s3;

use std::{sync::Arc, time::Duration};

use object_store::{ObjectStore, local::LocalFileSystem, path::Path};

/// Opens `file:///FOLDER` or `s3://BUCKET/PREFIX`, and returns the storage with the prefix in it. This sends nothing.
/// Credentials and the endpoint of an object storage come from the environment variables `AWS_*`.
///
/// # Errors
/// What is wrong with the URL or the variables.
pub fn open(url: &str) -> Result<(Arc<dyn ObjectStore>, Path), String> {
    open_with(url, None)
}

/// Like [`open`], with another time limit for a request than 30 s. `AWS_TIMEOUT` takes precedence.
///
/// # Errors
/// What is wrong with the URL or the variables.
pub fn open_with(url: &str, timeout: Option<Duration>) -> Result<(Arc<dyn ObjectStore>, Path), String> {
    if let Some(folder) = url.strip_prefix("file://") {
        if !folder.starts_with('/') {
            return Err("the path of the folder must be absolute, as in file:///mnt/backup".to_owned());
        }
        // A folder that is missing is not created: an unmounted disk would go unnoticed.
        if std::fs::metadata(folder).is_err_and(|error| error.kind() == std::io::ErrorKind::NotFound) {
            return Err(format!("there is no folder {folder} on this machine; make it, or mount its disk"));
        }
        let store = LocalFileSystem::new_with_prefix(folder).map_err(|error| error.to_string())?;
        return Ok((Arc::new(store.with_fsync(true).with_automatic_cleanup(true)), Path::ROOT));
    }
    let place = url.strip_prefix("s3://").ok_or("write file:///FOLDER or s3://BUCKET/PREFIX")?;
    let (bucket, prefix) = place.split_once('/').unwrap_or((place, ""));
    if bucket.is_empty() {
        return Err("the name of the bucket is missing".to_owned());
    }
    let prefix = Path::parse(prefix).map_err(|error| error.to_string())?;
    Ok((Arc::new(s3::from_env(bucket, timeout)?), prefix))
}
