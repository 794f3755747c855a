//! What the containers `fetch`, `store` and `keep` of a pod do. Each prints its result, which the worker reads from its log.

use std::{
    collections::BTreeMap,
    io::{self, Write as _},
    path::{Path, PathBuf},
};

use serde::{Deserialize, Serialize};

use super::{
    super::{folder::open_to_all, job::FOLDER},
    mounts::with_paths_of_step,
};
use crate::files::{FileError, FileErrorKind, Files, IN, Made, OUT, Origin, Storage, StoredFile};
use crate::results::{self, Contents, Links};

const RESULTS_MEMBER: &str = "results";
const PROBLEM_MEMBER: &str = "problem";
/// The file by which `keep` knows that `store` has run.
const STORED_MARK: &str = ".stored";

/// The stored outputs. There are none after `fetch`.
pub(super) type Transferred = Result<BTreeMap<String, StoredFile>, FileError>;

/// The files of a pod's step, and their storage.
#[derive(Debug, Serialize, Deserialize)]
pub struct Transfer {
    pub(super) storage: String,
    pub(super) origin: Origin,
    pub(super) files: Files,
    /// The outputs that are not in `out/`, with their paths in `store` and `keep`.
    #[serde(default)]
    pub(super) paths: BTreeMap<String, PathBuf>,
    /// The file of each result.
    #[serde(default)]
    pub(super) results: BTreeMap<String, PathBuf>,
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
        if self.files.outputs.is_empty() {
            return Ok(BTreeMap::new());
        }
        // Without the mark, the outputs are only stored twice.
        drop(std::fs::write(Path::new(FOLDER).join(STORED_MARK), ""));
        self.store_outputs(false).await
    }

    async fn store_outputs(&self, has_failed: bool) -> Result<BTreeMap<String, StoredFile>, FileError> {
        let report =
            |problem: String| drop(writeln!(io::stdout(), "{}", serde_json::json!({PROBLEM_MEMBER: with_paths_of_step(&problem)})));
        let made = Made { folder: FOLDER.into(), root: "/".into(), paths: self.paths.clone() };
        let stored = Storage::open(&self.storage)?.store_outputs_with(&self.origin, &self.files, made, has_failed, &report).await;
        stored.map_err(|FileError { kind, message }| {
            let is_private = kind == FileErrorKind::FileUnusable && message.contains("Permission denied");
            let remedy = if is_private { "; let all users read it, as with `chmod -R a+rX`, or give the pod one `runAsUser`" } else { "" };
            FileError { kind, message: with_paths_of_step(&message) + remedy }
        })
    }

    /// When the pod ends: prints the results and stores the outputs that there are, unless `store` has stored them.
    pub async fn keep(&self) -> Result<BTreeMap<String, StoredFile>, FileError> {
        if Path::new(FOLDER).join(STORED_MARK).exists() {
            return Ok(BTreeMap::new());
        }
        if let Some(line) = self.results() {
            drop(writeln!(io::stdout(), "{line}"));
        }
        if self.files.outputs.is_empty() {
            return Ok(BTreeMap::new());
        }
        self.store_outputs(true).await
    }

    /// The results of the step, as a line for the log of `store` or `keep`. `None` if it names none.
    pub fn results(&self) -> Option<String> {
        // A link could lead to the credentials of this container.
        (!self.results.is_empty()).then(|| serde_json::json!({RESULTS_MEMBER: results::read(&self.results, Links::Refused)}).to_string())
    }
}

/// Finds the result in the log of `fetch` or `store`.
pub(super) fn result_in(log: &str) -> Option<Transferred> {
    log.lines().rev().find_map(|line| serde_json::from_str(line).ok())
}

/// Finds the contents of the results in the log of `store` or `keep`.
pub(super) fn contents_in(log: &str) -> Option<Contents> {
    log.lines().find_map(|line| serde_json::from_str::<BTreeMap<String, Contents>>(line).ok()?.remove(RESULTS_MEMBER))
}

/// Finds the problems in the log of `keep`, such as outputs that it has left out.
pub(super) fn problems_in(log: &str) -> impl Iterator<Item = String> {
    log.lines().filter_map(|line| serde_json::from_str::<BTreeMap<String, String>>(line).ok()?.remove(PROBLEM_MEMBER))
}
