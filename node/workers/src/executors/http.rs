//! `http` steps: make one HTTP call. The answer decides the outcome:
//!
//! | answer | outcome | retried | in doubt |
//! |---|---|---|---|
//! | an expected status (2xx unless the step says otherwise) | succeeded | | |
//! | the same, with a body that can't be read | failed | no | yes |
//! | 408, 425, 429 | failed | yes, not before `Retry-After` | no |
//! | 409 after an attempt in doubt | failed | yes, not before `Retry-After` | yes |
//! | another 4xx | failed | no | no |
//! | 5xx | failed | yes, not before `Retry-After` | yes |
//! | another status | failed | no | yes |
//! | no connection, or no token from the login | failed | yes | no |
//! | the connection broke, or no answer in time | failed | yes | yes |
//!
//! With `auth.aws`, the error code counts, too: throttling is like 429, and an error of S3 with the status 200 is like 500.
//!
//! If a 303 redirect was followed, every failure leaves the step in doubt: the request was carried
//! out, and only its result can't be read.
//!
//! Every attempt of a step sends the same `Idempotency-Key`. A server that knows the key may answer
//! 409 while it still carries out the first request. So after an attempt in doubt, 409 does not
//! mean that nothing was done.
//!
//! With `on_crash: fail`, an attempt first stores in a checkpoint that it is about to call. If that
//! attempt is lost, the leader fails the step. A leader before 0.5.0 begins another attempt, which finds the checkpoint and does not call.

use std::{collections::BTreeMap, time::Duration};

use bytes::Bytes;
use quorus_node_base::net::{charset, retry_after};
use reqwest::{
    Method,
    header::{CONTENT_TYPE, HeaderMap},
};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::auth::{self, Address, Auth, AwsError, NoAnswer};
use super::{
    Services,
    answer::Reading,
    attempt::{Attempt, Ending, Fault, Stop, cancelled, released, succeeded},
    form,
    outgoing::{self, Answer, Call, CallError},
};

/// Statuses after which the same request may succeed later. The server has done nothing.
const RETRY_LATER: [u16; 3] = [408, 425, 429];

/// The task type of `http` steps.
pub(super) const TASK_TYPE: &str = "quorus.http";

/// Default of [`HttpRequest::max_body_bytes`].
const BODY_BYTES_DEFAULT: usize = 1024 * 1024;
/// Upper limit for the wait that a `Retry-After` header asks for.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(24 * 60 * 60);

/// The request of an `http` step.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct HttpRequest {
    #[serde(default = "get")]
    method: String,
    url: String,
    #[serde(default)]
    headers: BTreeMap<String, Value>,
    #[serde(default)]
    query: Option<Value>,
    #[serde(default)]
    body: Option<Value>,
    #[serde(default)]
    form: Option<Value>,
    #[serde(default)]
    answer_encoding: Reading,
    #[serde(default)]
    keep_credentials: bool,
    #[serde(default)]
    expect: Vec<Value>,
    #[serde(default)]
    max_body_bytes: Option<usize>,
    /// Allows private addresses. The node's setting must allow them, too.
    #[serde(default)]
    allow_private: bool,
    #[serde(default)]
    on_crash: OnCrash,
    #[serde(default)]
    auth: Option<Auth>,
}

fn get() -> String {
    "GET".to_owned()
}

/// What to do if an attempt is lost during its call.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
enum OnCrash {
    /// The next attempt calls again, with the same idempotency key.
    #[default]
    Retry,
    /// The step fails, and is in doubt.
    Fail,
}

/// The checkpoint for `on_crash: fail`. `answered` is false before the call, and true after it.
#[derive(Serialize, Deserialize)]
struct CallCheckpoint {
    attempt: u32,
    answered: bool,
}

/// Executes an attempt of an `http` step.
pub(super) async fn execute(services: &Services, attempt: &Attempt) -> Ending {
    let (request, call, asked) = match prepare(attempt) {
        Ok(prepared) => prepared,
        Err(fault) => return fault.ending(),
    };
    let once = request.on_crash == OnCrash::Fail;
    if once {
        if let Some(checkpoint) = attempt.last_checkpoint::<CallCheckpoint>()
            && (!checkpoint.answered || checkpoint.attempt == attempt.task().attempt)
        {
            let message = format!("attempt {} was lost in the middle of its call, and the step says `on_crash: fail`", checkpoint.attempt);
            return Fault::new("QuorusHttpInterrupted", message).non_retryable().ending();
        }
        if let Some(stop) = attempt.stop() {
            return not_begun(&stop);
        }
        if !attempt.commit_checkpoint(&CallCheckpoint { attempt: attempt.task().attempt, answered: false }).await {
            return cancelled(true);
        }
    }

    let answer = tokio::select! {
        biased;
        answer = auth::send(services, attempt, request.auth.as_ref(), call) => answer,
        stop = attempt.out_of_time() => return match stop {
            Stop::Draining { .. } if once => Fault::new("QuorusHttpInterrupted", "the node was drained or stopped in the middle of the call").non_retryable().ending(),
            // The next attempt calls again, with the same idempotency key.
            Stop::Draining { .. } => released(None),
            Stop::Cancelled { .. } | Stop::LeaseLost => cancelled(false),
        },
    };
    if once && !attempt.commit_checkpoint(&CallCheckpoint { attempt: attempt.task().attempt, answered: true }).await {
        return cancelled(false);
    }
    match answer {
        Ok(answer) => verdict(&request, &asked, &answer.masked(&attempt.secrets), attempt),
        Err(NoAnswer::NoCredentials(fault)) => fault.ending(),
        Err(NoAnswer::Call(error)) => match (&error, attempt.timeout()) {
            (CallError::TooLarge { .. }, _) => {
                error.fault().remedy("raise `max_body_bytes` (up to 2MiB), or ask for less, or download it with a command")
            }
            (CallError::TimedOut { .. }, Some(timeout)) => error.fault().remedy(&format!("`attempt_timeout` is {timeout:?}")),
            _ => error.fault(),
        }
        .ending(),
    }
}

fn not_begun(stop: &Stop) -> Ending {
    match stop {
        Stop::Draining { .. } => released(None),
        Stop::Cancelled { .. } | Stop::LeaseLost => cancelled(true),
    }
}

/// Also returns how messages name the address.
fn prepare(attempt: &Attempt) -> Result<(HttpRequest, Call, String), Fault> {
    let request: HttpRequest = attempt.request()?;
    let Address { mut url, is_secret } = auth::address(attempt, &request.url, "/url")?;
    let asked = format!("{}{}", outgoing::host(&url), if is_secret { "" } else { url.path() });
    if let Some(query) = &request.query {
        let parts = [url.query().unwrap_or_default().to_owned(), form::encode("query", query)?];
        let query = parts.into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join("&");
        url.set_query((!query.is_empty()).then_some(&query));
    }
    let method = Method::from_bytes(request.method.to_ascii_uppercase().as_bytes())
        .map_err(|_| Fault::invalid(format!("`method` {:?} is not a valid HTTP method", request.method)))?;
    let mut headers = headers(&request.headers, attempt)?;
    let body = body(&request, &mut headers)?;
    // Without it, S3 and other servers answer 411.
    if matches!(method, Method::POST | Method::PUT | Method::PATCH) && body.as_ref().is_none_or(Bytes::is_empty) {
        default_header(&mut headers, "content-length", "0");
    }
    default_header(&mut headers, "idempotency-key", &attempt.task().idempotency_key);
    let body_max = request.max_body_bytes.unwrap_or(BODY_BYTES_DEFAULT).min(quorus_engine::Payload::BYTES_MAX);
    let call = Call {
        method,
        url,
        headers,
        body,
        timeout: attempt.timeout(),
        body_max,
        private: request.allow_private,
        confidential: attempt.is_confidential(),
        follows_redirects: !is_secret,
        is_event: false,
    };
    Ok((request, call, asked))
}

/// Encodes the body of the request, and sets its content type unless the step has one.
fn body(request: &HttpRequest, headers: &mut HeaderMap) -> Result<Option<Bytes>, Fault> {
    let says_form = headers.get(CONTENT_TYPE).is_some_and(|given| charset::media_type(&charset::header(given)) == form::MEDIA_TYPE);
    let (content_type, text) = match (&request.form, &request.body) {
        (Some(fields), _) => (form::MEDIA_TYPE, form::encode("form", fields)?),
        (None, None | Some(Value::Null)) => return Ok(None),
        (None, Some(Value::String(text))) => ("text/plain; charset=utf-8", text.clone()),
        (None, Some(fields @ Value::Object(_))) if says_form => (form::MEDIA_TYPE, form::encode("body", fields)?),
        (None, Some(value)) => ("application/json", value.to_string()),
    };
    default_header(headers, CONTENT_TYPE.as_str(), content_type);
    Ok(Some(text.into()))
}

/// The headers that the step gives, and those that continue its trace.
pub(super) fn headers(given: &BTreeMap<String, Value>, attempt: &Attempt) -> Result<HeaderMap, Fault> {
    let mut headers = HeaderMap::new();
    for (name, value) in given {
        let text = match value {
            Value::String(text) => text.clone(),
            Value::Number(_) | Value::Bool(_) => value.to_string(),
            Value::Null => continue,
            Value::Array(_) | Value::Object(_) => return Err(Fault::invalid(format!("header {name:?} is neither text nor a number"))),
        };
        let (name, value) = outgoing::header(name, &text, attempt.is_confidential())?;
        headers.append(name, value);
    }
    let task = attempt.task();
    for (name, value) in [("traceparent", &task.traceparent), ("tracestate", &task.tracestate)] {
        if !value.is_empty() {
            default_header(&mut headers, name, value);
        }
    }
    Ok(headers)
}

/// Sets a header, unless the step has set it.
pub(super) fn default_header(headers: &mut HeaderMap, name: &str, value: &str) {
    if !headers.contains_key(name)
        && let Ok((name, value)) = outgoing::header(name, value, false)
    {
        headers.insert(name, value);
    }
}

fn verdict(request: &HttpRequest, asked: &str, answer: &Answer, attempt: &Attempt) -> Ending {
    let expected = match is_expected(&request.expect, answer.status) {
        Ok(expected) => expected,
        Err(fault) => return fault.ending(),
    };
    let aws_error = match &request.auth {
        Some(Auth::Aws(key)) if !expected || key.may_fail_with(&request.method, answer.status) => AwsError::of(answer),
        _ => None,
    };
    let expected = expected && aws_error.is_none();
    let (body, as_json) = (answer.read_body(request.answer_encoding), matches!(request.answer_encoding, Reading::Json));
    let unread = body.as_ref().err().map(|why| {
        let remedy = if answer.body.is_ok() && !as_json { " (set `answer_encoding` to a charset that fits, or to `base64`)" } else { "" };
        format!("; the body {why}{remedy}")
    });
    let body = body.or_else(|why| if as_json { answer.read_body(Reading::Announced) } else { Err(why) });
    let mut output = answer.output(body.ok(), request.keep_credentials);
    if expected && unread.is_none() {
        return succeeded(&output);
    }
    let (method, status) = (&request.method, answer.status);
    let hint = match answer.leads_elsewhere() && !expected {
        true => format!("; the {method} is not repeated where that leads: `expect: [{status}]` takes it as success"),
        false => String::new(),
    };
    let said = aws_error.as_ref().map(|error| format!(": {error}")).unwrap_or_default();
    let message = format!("{method} {asked} answered {status}{said}{hint}{}", unread.unwrap_or_default());
    if expected {
        return Fault::new("QuorusHttpBody", message).details(&output).non_retryable().ending();
    }
    if let Some(error) = &aws_error {
        output["aws_error"] = error.code.as_str().into();
    }
    let fault = Fault::new("QuorusHttpStatus", message).details(&output);
    match aws_error {
        Some(error) if (400..500).contains(&status) && error.may_pass() => fault.nothing_done().retry_after(wait_asked_for(answer)),
        Some(_) if status == 200 => fault,
        _ => refused(fault, answer, attempt),
    }
    .ending()
}

/// Adds to a failure what the answer's status means for it, by the table at the top of this file.
pub(super) fn refused(fault: Fault, answer: &Answer, attempt: &Attempt) -> Fault {
    let refusal = |fault: Fault| if answer.of_result { fault } else { fault.nothing_done() };
    // With any status, because a rule of `errors` can make the failure retryable.
    let fault = fault.retry_after(wait_asked_for(answer));
    match answer.status {
        status if RETRY_LATER.contains(&status) => refusal(fault),
        409 if attempt.task().in_doubt => fault,
        400..=499 => refusal(fault).non_retryable(),
        500..=599 => fault,
        _ => fault.non_retryable(),
    }
}

pub(super) fn wait_asked_for(answer: &Answer) -> Option<Duration> {
    retry_after::read(&answer.headers, RETRY_AFTER_MAX)
}

/// True if the step expects this status: by its number (`201`), or by its class (`"2xx"`).
fn is_expected(expect: &[Value], status: u16) -> Result<bool, Fault> {
    if expect.is_empty() {
        return Ok((200..300).contains(&status));
    }
    for expected in expect {
        let matches = match expected {
            Value::Number(number) => number.as_u64() == Some(u64::from(status)),
            Value::String(text) => match text.to_ascii_lowercase().strip_suffix("xx") {
                Some(class) => class.parse() == Ok(status / 100),
                None => text.parse() == Ok(status),
            },
            _ => return Err(Fault::invalid(format!("`expect` has {expected}; write a status such as 201 or \"2xx\""))),
        };
        if matches {
            return Ok(true);
        }
    }
    Ok(false)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::executors::testing::{Bench, Stub};

    #[tokio::test]
    async fn a_call_carries_what_the_step_says_and_returns_what_came_back() {
        let stub = Stub::start().await;
        stub.script(&[(201, "content-type: application/json; charset=utf-8\netag: \"7\"\nx-internal: 1", "{\"id\": 9007199254740993}")]);
        let request = json!({"method": "post", "url": format!("{}/deploys?a=b", stub.base()), "allow_private": true, "headers": {"x-team": "payments", "x-n": 7}, "body": {"v": 1}});
        let output = Bench::new(TASK_TYPE, &request).output().await;
        assert_eq!(
            output,
            json!({"status": 201, "headers": {"content-type": "application/json; charset=utf-8", "content-length": "24", "date": output["headers"]["date"], "etag": "\"7\"", "x-internal": "1"}, "body": {"id": 9_007_199_254_740_993_u64}})
        );
        let seen = &stub.requests()[0];
        assert_eq!((seen.method.as_str(), seen.path.as_str(), seen.query["a"].as_str()), ("POST", "/deploys", "b"));
        assert_eq!(seen.json(), json!({"v": 1}));
        let headers = ["content-type", "x-team", "x-n", "idempotency-key", "traceparent"].map(|name| seen.header(name));
        let traceparent = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";
        assert_eq!(headers, ["application/json", "payments", "7", "key-1", traceparent]);
    }

    #[tokio::test]
    async fn each_answer_means_what_the_table_says() {
        let stub = Stub::start().await;
        // Status and `Retry-After` of the answer. Then the expected failure: retryable, in doubt,
        // and the least delay in milliseconds.
        let table = [
            (400, "", false, false, 0),
            (404, "retry-after: 9", false, false, 9_000),
            (409, "retry-after: 9", false, false, 9_000),
            (408, "", true, false, 0),
            (425, "", true, false, 0),
            (429, "retry-after: 7", true, false, 7_000),
            (500, "", true, true, 0),
            (503, "retry-after: 2", true, true, 2_000),
            (304, "", false, true, 0),
        ];
        for (status, headers, retryable, in_doubt, after) in table {
            stub.script(&[(status, headers, "")]);
            let failure = Bench::new(TASK_TYPE, &json!({"url": stub.base(), "allow_private": true})).failure().await;
            assert_eq!(failure.r#type, "QuorusHttpStatus");
            assert_eq!((!failure.non_retryable, !failure.nothing_done, failure.retry_after_ms), (retryable, in_doubt, after), "{status}");
            let details: Value = serde_json::from_slice(&failure.details.unwrap().data).unwrap();
            assert_eq!(details["status"], status);
        }
    }

    #[tokio::test]
    async fn a_conflict_after_an_attempt_in_doubt_means_that_attempt() {
        let stub = Stub::start().await;
        let mut bench = Bench::new(TASK_TYPE, &json!({"method": "POST", "url": stub.base(), "allow_private": true}));
        stub.script(&[(409, "retry-after: 2", "")]);
        bench.task.attempt = 2;
        assert!(bench.failure().await.non_retryable, "the earlier attempt was refused, so no request is in progress");
        bench.task.in_doubt = true;
        let failure = bench.failure().await;
        assert_eq!((failure.non_retryable, failure.nothing_done, failure.retry_after_ms), (false, false, 2_000));
        stub.script(&[(404, "", "")]);
        assert!(bench.failure().await.non_retryable);
        let sink = json!({"type": "t", "sinks": [{"http": stub.base(), "allow_private": true}]});
        let mut emit = Bench::new(crate::executors::emit::TASK_TYPE, &sink);
        stub.script(&[(409, "", "")]);
        assert!(emit.failure().await.non_retryable);
        emit.task.in_doubt = true;
        let failure = emit.failure().await;
        assert_eq!((failure.non_retryable, failure.nothing_done), (false, false));
    }

    #[tokio::test]
    async fn a_redirect_that_is_not_followed_is_the_outcome() {
        let stub = Stub::start().await;
        let request = |method: &str, expect: Value| {
            let url = format!("{}/redirect?to=/ok", stub.base());
            Bench::new(TASK_TYPE, &json!({"method": method, "url": url, "body": {"v": 1}, "allow_private": true, "expect": expect}))
        };
        let failure = request("POST", json!([])).failure().await;
        assert_eq!((failure.r#type.as_str(), failure.non_retryable, failure.nothing_done), ("QuorusHttpStatus", true, false));
        assert!(
            failure.message.contains("answered 302; the POST is not repeated") && failure.message.contains("`expect: [302]`"),
            "{failure:?}"
        );
        let output = request("POST", json!([302])).output().await;
        assert_eq!((&output["status"], &output["headers"]["location"]), (&json!(302), &json!("/ok")));
        assert!(stub.requests().iter().all(|seen| seen.path == "/redirect"));
        assert_eq!(request("GET", json!([])).output().await["body"], "fine");
    }

    #[tokio::test]
    async fn a_result_that_can_not_be_read_does_not_mean_that_nothing_was_done() {
        let stub = Stub::start().await;
        for (redirect, status, nothing_done) in [(303, 404, false), (303, 429, false), (307, 404, true), (307, 429, true)] {
            let url = format!("{}/redirect?status={redirect}&to=/status/{status}", stub.base());
            let failure = Bench::new(TASK_TYPE, &json!({"method": "POST", "url": url, "allow_private": true})).failure().await;
            assert_eq!((failure.non_retryable, failure.nothing_done), (status == 404, nothing_done), "{redirect}, {status}: {failure:?}");
        }
    }

    #[tokio::test]
    async fn every_digit_of_an_integer_arrives() {
        let stub = Stub::start().await;
        let bench = Bench::new(TASK_TYPE, &json!({"url": stub.base(), "allow_private": true}));
        stub.script(&[(200, "", "{\"id\": 123456789012345678901, \"n\": 18446744073709551615}")]);
        assert_eq!(bench.output().await["body"], json!({"id": "123456789012345678901", "n": u64::MAX}));
    }

    #[tokio::test]
    async fn expected_statuses_are_numbers_or_classes() {
        let stub = Stub::start().await;
        let expecting = |expect: Value, status: u16| {
            Bench::new(TASK_TYPE, &json!({"url": format!("{}/status/{status}", stub.base()), "allow_private": true, "expect": expect}))
        };
        assert_eq!(expecting(json!([404, "2xx"]), 404).output().await["status"], 404);
        assert_eq!(expecting(json!(["4XX"]), 410).output().await["status"], 410);
        assert!(expecting(json!([201]), 200).failure().await.non_retryable, "the request was carried out, but the status was not expected");
    }

    #[tokio::test]
    async fn a_wrong_request_is_said_to_be_wrong_and_nothing_is_done() {
        let stub = Stub::start().await;
        let url = stub.base();
        let wrong = [
            json!({"url": format!("ftp://127.0.0.1:{}/", stub.port)}),
            json!({"url": "/relative"}),
            json!({"url": url, "method": "NO SUCH"}),
            json!({"url": url, "headers": {"a b": "c"}}),
            json!({"url": url, "headers": {"a": "c\r\nd: e"}}),
            json!({"url": url, "timeout": 3}),
            json!({}),
        ];
        for mut request in wrong {
            request["allow_private"] = json!(true);
            let failure = Bench::new(TASK_TYPE, &request).failure().await;
            assert_eq!(
                (failure.r#type.as_str(), failure.non_retryable, failure.nothing_done),
                ("QuorusInvalidRequest", true, true),
                "{request}: {failure:?}"
            );
        }
        assert!(stub.requests().is_empty());
    }

    #[tokio::test]
    async fn secrets_go_where_the_step_sends_them_and_nowhere_else() {
        let stub = Stub::start().await;
        let marker = quorus_secrets::marker("token");
        let request = json!({"method": "POST", "url": format!("{}/echo", stub.base()), "allow_private": true, "headers": {"authorization": format!("Bearer {marker}")}, "body": {"t": marker}, "expect": [201]});
        let mut bench = Bench::new(TASK_TYPE, &request);
        bench.task.secrets = vec!["token".to_owned()];
        let failure = bench.failure().await;
        assert_eq!(stub.requests()[0].header("authorization"), "Bearer s3cr3t-value");
        assert_eq!(stub.requests()[0].json(), json!({"t": "s3cr3t-value"}));
        let all = format!("{failure:?}{}", String::from_utf8_lossy(&failure.details.as_ref().unwrap().data));
        assert!(all.contains("***") && !all.contains("s3cr3t-value"), "{all}");
        bench.task.secrets = vec!["missing".to_owned()];
        let failure = bench.failure().await;
        assert_eq!((failure.r#type.as_str(), failure.nothing_done), ("QuorusSecretUnavailable", true));
        assert!(failure.message.contains("`missing`"), "{failure:?}");
    }

    #[tokio::test]
    async fn a_step_that_is_to_fail_on_a_crash_does_not_call_again_after_a_lost_attempt() {
        let stub = Stub::start().await;
        let mut bench =
            Bench::new(TASK_TYPE, &json!({"url": format!("{}/status/500", stub.base()), "allow_private": true, "on_crash": "fail"}));
        let mut tried = bench.start();
        assert!(matches!(tried.end().await, Ending::Failed(failure) if !failure.non_retryable));
        assert_eq!(tried.checkpoints, [json!({"attempt": 1, "answered": false}), json!({"attempt": 1, "answered": true})]);
        // The same attempt comes again if this worker was restarted.
        bench.task.checkpoint = Some(crate::executors::attempt::payload(&tried.checkpoints[1]));
        assert_eq!(bench.failure().await.r#type, "QuorusHttpInterrupted");
        bench.task.attempt = 2;
        // The earlier attempt got an answer, so the retry policy may repeat the call.
        assert_eq!(bench.failure().await.r#type, "QuorusHttpStatus");
        assert_eq!(stub.requests().len(), 2);
        // The earlier attempt got no answer, so the call must not be repeated.
        bench.task.checkpoint = Some(crate::executors::attempt::payload(&tried.checkpoints[0]));
        let failure = bench.failure().await;
        assert_eq!((failure.r#type.as_str(), failure.non_retryable, failure.nothing_done), ("QuorusHttpInterrupted", true, false));
        assert_eq!(stub.requests().len(), 2);
    }

    #[tokio::test]
    async fn a_call_that_hangs_ends_with_what_was_asked_of_it() {
        let stub = Stub::start().await;
        let bench = Bench::new(TASK_TYPE, &json!({"url": format!("{}/never", stub.base()), "allow_private": true}));
        let now = tokio::time::Instant::now();
        let cases = [
            (Stop::Cancelled { until: now }, cancelled(false)),
            (Stop::LeaseLost, cancelled(false)),
            (Stop::Draining { until: now }, released(None)),
        ];
        for (stop, expected) in cases {
            let mut tried = bench.start();
            tried.handle.stop.send_replace(Some(stop));
            assert_eq!(tried.end().await, expected);
        }
    }
}
