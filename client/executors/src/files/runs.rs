//! The files of a storage, run by run.
//!
//! The folder of a run has a record that names the run and its cluster. It is written before the first file, and deleted
//! after the last one. Without it, nobody could tell a removed run from a run of another cluster.

use std::time::SystemTime;

use futures::TryStreamExt;
use object_store::{ObjectMeta, ObjectStoreExt, path::Path as Location};
use quorus_sdk::TaskContext;
use serde::{Deserialize, Serialize};

use super::{FileError, Storage, transfer::blocking};

const RECORD: &str = "run.json";
/// The most characters of a step's name in a path.
const STEP_CHARS_MAX: usize = 100;

/// The attempt that stores a file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Origin {
    /// The id of the cluster. Empty if it is not known.
    pub cluster_id: String,
    /// The namespace of the run.
    pub namespace: String,
    /// The id of the run.
    pub run_id: String,
    /// The uid of the run.
    pub run_uid: String,
    /// The step.
    pub step: String,
    /// The fencing token of the attempt.
    pub token: u64,
}

impl Origin {
    /// The attempt that a function executes.
    pub fn of(context: &TaskContext) -> Self {
        let task = context.task();
        Self {
            cluster_id: context.cluster_id().to_owned(),
            namespace: task.namespace.clone(),
            run_id: task.run_id.clone(),
            run_uid: task.run_uid.clone(),
            step: task.step.clone(),
            token: task.token,
        }
    }

    /// A path that no other upload has. The token alone is not enough: a restarted worker gets the same attempt again.
    pub(super) fn new_folder(&self) -> String {
        let step: String =
            self.step.chars().take(STEP_CHARS_MAX).map(|char| if char.is_ascii_alphanumeric() { char } else { '_' }).collect();
        format!("{}/{}/{step}-{}-{:016x}", self.namespace, self.run_uid, self.token, rand::random::<u64>())
    }
}

/// The record of a run that has files in a storage.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredRun {
    /// The id of the cluster that stored the first file. Empty if it was not known.
    pub cluster_id: String,
    /// The id of the run.
    pub run_id: String,
}

/// The files of a run, added up.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RunFiles {
    /// Their number. A folder is one file.
    pub count: u64,
    /// Their size.
    pub bytes: u64,
    /// When the last one was written, by the clock of the storage.
    pub written_at: Option<SystemTime>,
}

impl Storage {
    pub(super) async fn record_run(&self, origin: &Origin) -> Result<(), FileError> {
        let key = format!("{}/{}/{RECORD}", origin.namespace, origin.run_uid);
        let location = self.location(&key)?;
        let written = match self.store.head(&location).await {
            // To those who may not list its bucket, Amazon does not say that a key is missing.
            Err(object_store::Error::NotFound { .. } | object_store::Error::PermissionDenied { .. }) => {
                let record = serde_json::json!(StoredRun { cluster_id: origin.cluster_id.clone(), run_id: origin.run_id.clone() });
                self.store.put(&location, record.to_string().into()).await.map(drop)
            }
            found => found.map(drop),
        };
        written.map_err(|error| FileError::of_storage("write", &self.url_of(&key), &error))
    }

    /// The namespaces that have files.
    pub async fn namespaces(&self) -> Result<Vec<String>, FileError> {
        self.subfolders("").await
    }

    /// The uids of the runs of a namespace that have files.
    pub async fn run_uids(&self, namespace: &str) -> Result<Vec<String>, FileError> {
        self.subfolders(namespace).await
    }

    /// The record of a run. `None` if there is none, or if it can't be understood.
    pub async fn run(&self, namespace: &str, run_uid: &str) -> Result<Option<StoredRun>, FileError> {
        let key = format!("{namespace}/{run_uid}/{RECORD}");
        let location = self.location(&key)?;
        let read = async { self.store.get(&location).await?.bytes().await };
        match read.await {
            Ok(record) => Ok(serde_json::from_slice(&record).ok()),
            Err(object_store::Error::NotFound { .. }) => Ok(None),
            Err(error) => Err(FileError::of_storage("read", &self.url_of(&key), &error)),
        }
    }

    /// Adds up the files of a run.
    pub async fn run_files(&self, namespace: &str, run_uid: &str) -> Result<RunFiles, FileError> {
        let (files, _) = self.files_and_record(&format!("{namespace}/{run_uid}")).await?;
        Ok(RunFiles {
            count: files.len() as u64,
            bytes: files.iter().map(|file| file.size).sum(),
            written_at: files.iter().map(|file| SystemTime::from(file.last_modified)).max(),
        })
    }

    /// Deletes all files of a run. If this is interrupted, it can be repeated.
    pub async fn delete_run(&self, namespace: &str, run_uid: &str) -> Result<(), FileError> {
        let key = format!("{namespace}/{run_uid}");
        let (files, record) = self.files_and_record(&key).await?;
        let mut locations: Vec<Location> = files.into_iter().map(|file| file.location).collect();
        locations.push(record);
        for location in locations {
            match self.store.delete(&location).await {
                Ok(()) | Err(object_store::Error::NotFound { .. }) => {}
                Err(error) => return Err(FileError::of_storage("delete", &self.url_of(&key), &error)),
            }
        }
        // The uploads of killed workers are in no list.
        let Some(rest) = self.folder().map(|folder| folder.join(&key)).filter(|rest| rest.exists()) else { return Ok(()) };
        blocking(move || std::fs::remove_dir_all(&rest).map_err(|error| FileError::local("delete", &rest, &error))).await
    }

    async fn files_and_record(&self, key: &str) -> Result<(Vec<ObjectMeta>, Location), FileError> {
        let (folder, record) = (self.location(key)?, self.location(&format!("{key}/{RECORD}"))?);
        let listed = self.store.list(Some(&folder)).try_collect::<Vec<ObjectMeta>>().await;
        let mut files = listed.map_err(|error| FileError::of_storage("list", &self.url_of(key), &error))?;
        files.retain(|file| file.location != record);
        Ok((files, record))
    }

    async fn subfolders(&self, key: &str) -> Result<Vec<String>, FileError> {
        let listed = self.store.list_with_delimiter(Some(&self.location(key)?)).await;
        let listed = listed.map_err(|error| FileError::of_storage("list", &self.url_of(key), &error))?;
        Ok(listed.common_prefixes.iter().filter_map(|folder| folder.filename().map(str::to_owned)).collect())
    }
}
