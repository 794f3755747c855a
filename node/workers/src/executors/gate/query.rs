//! Sends one query of a `gate` step: to the query API of Prometheus, or to any URL. For a URL, an
//! expression finds the number in the answer.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use quorus_engine::ResponseValue;
use quorus_secrets::Resolved;
use reqwest::{Method, Url, header::HeaderMap};
use serde::Deserialize;
use serde_json::{Value, json};

use super::prometheus;
use crate::executors::{
    Services,
    answer::Reading,
    attempt::{Attempt, Fault},
    http::headers,
    outgoing::{self, Answer, Call, CallError},
};

/// How long a query may take.
const ANSWER_WITHIN: Duration = Duration::from_secs(10);
/// Longest answer, in bytes. A longer one is an error.
const ANSWER_MAX: usize = 1024 * 1024;

/// The query in the definition of a `gate` step.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum QuerySpec {
    Prometheus(PrometheusSpec),
    Http(HttpSpec),
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct PrometheusSpec {
    url: String,
    query: String,
    #[serde(default)]
    headers: BTreeMap<String, Value>,
    #[serde(default)]
    allow_private: bool,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct HttpSpec {
    url: String,
    #[serde(default)]
    headers: BTreeMap<String, Value>,
    value: String,
    #[serde(default)]
    allow_private: bool,
}

/// A query that is ready to be sent.
pub(super) struct Query {
    call: Call,
    read: Read,
}

enum Read {
    Prometheus { secrets: Arc<Resolved> },
    Http { number: ResponseValue, reads_body: bool },
}

/// The result of a query.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct QueryAnswer {
    /// The value of the metric. `None` if there is no data.
    pub(super) value: Option<f64>,
    /// Warnings of Prometheus, for example that the data is incomplete.
    pub(super) warnings: Vec<String>,
}

/// Why a query has no result.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum QueryError {
    /// The query failed, but may succeed later.
    Retryable(String),
    /// The query is wrong, and can never succeed.
    Final(Fault),
}

impl QueryError {
    /// The error for a query that is wrong in itself.
    pub(super) fn wrong(why: impl Into<String>) -> Self {
        Self::Final(Fault::invalid(why))
    }
}

impl Query {
    pub(super) fn new(spec: QuerySpec, attempt: &Attempt) -> Result<Self, Fault> {
        let call = |url: Url, headers: HeaderMap, private: bool| Call {
            method: Method::GET,
            url,
            headers,
            body: None,
            timeout: Some(ANSWER_WITHIN),
            body_max: ANSWER_MAX,
            private,
            confidential: attempt.is_confidential(),
            follows_redirects: true,
            is_event: false,
        };
        match spec {
            QuerySpec::Prometheus(spec) => {
                let mut url = outgoing::url(&spec.url)?;
                // Keep the path of the configured URL, because a proxy may serve Prometheus below a
                // path.
                let path = format!("{}/api/v1/query", url.path().trim_end_matches('/'));
                url.set_path(&path);
                url.query_pairs_mut().append_pair("query", &spec.query);
                Ok(Self {
                    call: call(url, headers(&spec.headers, attempt)?, spec.allow_private),
                    read: Read::Prometheus { secrets: attempt.secrets.clone() },
                })
            }
            QuerySpec::Http(spec) => {
                let number = ResponseValue::compile(&spec.value).map_err(|problems| {
                    let what: Vec<_> = problems.iter().map(|problem| problem.message.as_str()).collect();
                    Fault::invalid(format!("`value`: {}", what.join("; ")))
                })?;
                Ok(Self {
                    call: call(outgoing::url(&spec.url)?, headers(&spec.headers, attempt)?, spec.allow_private),
                    read: Read::Http { number, reads_body: spec.value.contains("body") },
                })
            }
        }
    }

    /// Sends the query, and reads the current value.
    pub(super) async fn ask(&self, services: &Services) -> Result<QueryAnswer, QueryError> {
        let answer = services.outgoing.send(self.call.clone()).await.map_err(|error| match error {
            CallError::AddressRefused { .. } => QueryError::Final(error.fault()),
            error => QueryError::Retryable(error.to_string()),
        })?;
        match &self.read {
            Read::Prometheus { secrets } => prometheus::read(&answer, |text| secrets.mask_text(text).into_owned()),
            Read::Http { number, reads_body } => match number.of(&Arc::new(response(&answer, *reads_body)?)) {
                Ok(value) => Ok(QueryAnswer { value, warnings: Vec::new() }),
                Err(why) => Err(QueryError::Retryable(format!("`value`: {why}"))),
            },
        }
    }
}

/// The variable `response` for the expression of an HTTP query. It is not stored, so it has all headers.
fn response(answer: &Answer, reads_body: bool) -> Result<Value, QueryError> {
    let body = match answer.read_body(Reading::Announced) {
        Ok(body) => body.value,
        Err(why) if reads_body => return Err(QueryError::Retryable(format!("the body of the answer {why}"))),
        Err(_) => Value::Null,
    };
    Ok(json!({"status": answer.status, "headers": answer.header_values(), "body": body}))
}
