//! The format of the files of `quorus test`: the workflow, the scripted outcomes of its attempts,
//! and the expectations for the run.
//!
//! ```yaml
//! api_version: quorus/v1
//! kind: WorkflowTest
//! workflow: workflow.yaml            # in the folder of this file; this is the default
//! tests:
//!   - name: a busy schema is tried again
//!     input: {version: "1.2.3"}      # or input_file: input.json
//!     steps:
//!       migrate: [{fail: {type: SchemaBusy}}, {after: 2m, succeed: {rows: 3}}]
//!     actions:
//!       - {during: sign_off, approve: {step: sign_off, by: ann, roles: [release_managers]}}
//!     expect:
//!       status: succeeded
//!       attempts: [migrate, migrate, deploy]
//! ```

use std::collections::BTreeMap;

use quorus_engine::Millis;
use serde::{Deserialize, Deserializer, de};
use serde_json::Value;
use serde_saphyr::Spanned;

use super::{action::Action, expect::Expect, outcome::Outcomes};

/// The content of a test file.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct TestFile {
    pub(crate) api_version: Spanned<String>,
    pub(crate) kind: Spanned<String>,
    /// Path of the workflow, relative to the folder of the test file.
    #[serde(default)]
    pub(crate) workflow: Option<Spanned<String>>,
    /// Files and folders with the templates that the workflow uses, relative to the same folder.
    #[serde(default)]
    pub(crate) templates: Vec<Spanned<String>>,
    /// Path of a file or folder with the policies that judge all tests, relative to the folder of the test file.
    #[serde(default)]
    pub(crate) policies: Option<Spanned<String>>,
    pub(crate) tests: Vec<Case>,
}

/// A test: one run, and the expectations for it.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Case {
    pub(crate) name: Spanned<String>,
    /// Path of another workflow than that of the file.
    #[serde(default)]
    pub(crate) workflow: Option<Spanned<String>>,
    #[serde(default, deserialize_with = "present")]
    pub(crate) input: Option<Value>,
    /// Path of a JSON file with the input, relative to the folder of the test file.
    #[serde(default)]
    pub(crate) input_file: Option<Spanned<String>>,
    /// When the run starts, as an RFC 3339 time.
    #[serde(default)]
    pub(crate) start: Option<Spanned<String>>,
    /// The person who starts the run.
    #[serde(default)]
    pub(crate) starter: Option<String>,
    /// The roles of that person.
    #[serde(default)]
    pub(crate) starter_roles: Vec<String>,
    #[serde(default)]
    pub(crate) labels: BTreeMap<String, String>,
    /// Duration of attempts for which the script gives none.
    #[serde(default)]
    pub(crate) attempt_takes: Delay,
    /// The outcomes of attempts. The key is a step's id, the id of an instance
    /// (`regions[1].deploy`), or `<id>:compensate`.
    #[serde(default)]
    pub(crate) steps: BTreeMap<String, Spanned<Outcomes>>,
    #[serde(default)]
    pub(crate) actions: Vec<Spanned<Action>>,
    #[serde(default)]
    pub(crate) expect: Expect,
}

/// A duration in the format of definitions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Delay(pub(crate) Millis);

/// Reads a value so that `x: null` differs from a missing `x`.
pub(super) fn present<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Value>, D::Error> {
    Value::deserialize(deserializer).map(Some)
}

impl<'de> Deserialize<'de> for Delay {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        let duration = quorus_language::parse_duration(&text).map_err(|error| de::Error::custom(format!("{error}; {}", error.hint)))?;
        let seconds = u64::try_from(duration.seconds).unwrap_or_default();
        let nanos = u64::try_from(duration.nanos).unwrap_or_default();
        Ok(Self(Millis(seconds * 1000 + nanos.div_ceil(1_000_000))))
    }
}
