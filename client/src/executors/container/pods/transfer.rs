//! What the containers `fetch` and `store` of a pod do. Each prints its result, which the worker reads from its log.

use std::{collections::BTreeMap, path::Path};

use serde::{Deserialize, Serialize};

use super::super::{folder::open_to_all, job::FOLDER};
use crate::files::{FileError, Files, IN, OUT, Origin, Storage, StoredFile};

/// The stored outputs. There are none after `fetch`.
pub(super) type Transferred = Result<BTreeMap<String, StoredFile>, FileError>;

/// The files of a pod's step, and their storage.
#[derive(Debug, Serialize, Deserialize)]
pub struct Transfer {
    pub(super) storage: String,
    pub(super) origin: Origin,
    pub(super) files: Files,
}

impl Transfer {
    /// Fetches the inputs of the step.
    pub async fn fetch(&self) -> Result<BTreeMap<String, StoredFile>, FileError> {
        let folder = Path::new(FOLDER);
        Storage::open(&self.storage)?.fetch_inputs(&self.origin.namespace, &self.files, folder).await?;
        open_to_all(vec![folder.join(IN), folder.join(OUT)]).await?;
        Ok(BTreeMap::new())
    }

    /// Stores the outputs of the step.
    pub async fn store(&self) -> Result<BTreeMap<String, StoredFile>, FileError> {
        Storage::open(&self.storage)?.store_outputs(&self.origin, &self.files, Path::new(FOLDER)).await
    }
}

/// Finds the result in the log of `fetch` or `store`.
pub(super) fn result_in(log: &str) -> Option<Transferred> {
    log.lines().rev().find_map(|line| serde_json::from_str(line).ok())
}
