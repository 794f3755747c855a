//! The format of a stub file.
//!
//! ```yaml
//! api_version: quorus/v1
//! kind: Stub
//! routes:
//!   - method: POST                      # optional; default: any method
//!     path: /services/{name}/deploy     # {name} matches one segment
//!     responses:                        # used in order; the last one repeats
//!       - {status: 503, times: 2, headers: {retry-after: "1"}}
//!       - {body: {deployed: true}, delay: 200ms}
//! prometheus:                           # GET /api/v1/query
//!   - query: error_rate                 # must occur in the requested query
//!     values: [0.001, 0.2]              # one per request; the last one repeats; null: no data
//! ```

use std::{collections::BTreeMap, time::Duration};

use serde::{Deserialize, Deserializer, de};
use serde_json::Value;

use crate::{
    base::{Failure, read},
    definitions::source::Source,
};

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct StubFile {
    api_version: String,
    kind: String,
    #[serde(default)]
    pub(super) routes: Vec<Route>,
    #[serde(default)]
    pub(super) prometheus: Vec<Series>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Route {
    #[serde(default)]
    pub(super) method: Option<String>,
    pub(super) path: String,
    #[serde(default)]
    pub(super) responses: Vec<Recorded>,
}

/// A recorded response.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Recorded {
    #[serde(default = "ok")]
    pub(super) status: u16,
    #[serde(default)]
    pub(super) headers: BTreeMap<String, String>,
    /// The body of the response: JSON, or a string that is sent as plain text.
    #[serde(default)]
    pub(super) body: Value,
    #[serde(default, deserialize_with = "duration")]
    pub(super) delay: Duration,
    /// Number of requests that get this response, before the next one is used.
    #[serde(default = "once")]
    pub(super) times: u32,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Series {
    pub(super) query: String,
    pub(super) values: Vec<Option<f64>>,
}

impl Default for Recorded {
    fn default() -> Self {
        Self { status: ok(), headers: BTreeMap::new(), body: Value::Null, delay: Duration::ZERO, times: once() }
    }
}

pub(super) fn read(source: &Source) -> Result<StubFile, Failure> {
    read::warn_of_tags(&source.name, &source.text);
    let file: StubFile =
        read::yaml(&source.text).map_err(|error| Failure::usage(format!("{}: {}", source.name, read::yaml_mistake(&error))))?;
    if file.api_version != quorus_language::API_VERSION || file.kind != "Stub" {
        let message = format!("{}: expected `api_version: {}` and `kind: Stub`", source.name, quorus_language::API_VERSION);
        return Err(Failure::usage(message));
    }
    Ok(file)
}

fn ok() -> u16 {
    200
}

fn once() -> u32 {
    1
}

fn duration<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Duration, D::Error> {
    let text = String::deserialize(deserializer)?;
    let parsed = quorus_language::parse_duration(&text).map_err(|error| de::Error::custom(format!("{error}; {}", error.hint)))?;
    Duration::try_from(parsed).map_err(|_| de::Error::custom("a delay can't be negative"))
}
