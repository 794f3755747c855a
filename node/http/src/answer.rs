//! Converts answers, streams and errors of gRPC to HTTP responses.

use std::convert::Infallible;

use axum::{
    body::Body,
    http::{HeaderValue, StatusCode, header},
    response::{IntoResponse, Response},
};
use futures::{
    StreamExt as _,
    stream::{self, BoxStream},
};
use prost_reflect::{DynamicMessage, ReflectMessage as _, Value as Wire};
use quorus_language::json::write;
use quorus_node_base::observe::rpc::code_name;
use quorus_node_request::wire::{errors, errors::reason};
use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;
use tonic::{Code, Status};
use tonic_types::StatusExt as _;

const JSON: &str = "application/json";
const JSON_LINES: &str = "application/jsonl";

/// The response with one message.
pub(super) fn message(message: DynamicMessage) -> Response {
    response(JSON, Body::from(text(message) + "\n"))
}

fn text(mut message: DynamicMessage) -> String {
    clear_empty_payloads(&mut message);
    write(&message)
}

/// An empty payload, such as the input of a run that got none, would be written as a value that is not JSON.
fn clear_empty_payloads(message: &mut DynamicMessage) {
    let is_empty = |inner: &DynamicMessage| inner.descriptor().full_name() == "quorus.v1.Payload" && inner.fields().next().is_none();
    let empty: Vec<_> = message.fields().filter(|(_, wire)| wire.as_message().is_some_and(is_empty)).map(|(field, _)| field).collect();
    for field in &empty {
        message.clear_field(field);
    }
    for (_, wire) in message.fields_mut() {
        match wire {
            Wire::Message(inner) => clear_empty_payloads(inner),
            Wire::List(items) => items.iter_mut().filter_map(Wire::as_message_mut).for_each(clear_empty_payloads),
            _ => {}
        }
    }
}

/// The response with one line for each message. An error in place of the first message is an error of the call. A later
/// one is the last line.
pub(super) async fn lines(
    messages: BoxStream<'static, Result<DynamicMessage, Status>>,
    draining: CancellationToken,
) -> Result<Response, Refusal> {
    let until_error = stream::unfold(Some((messages, draining)), |open| async move {
        let (mut messages, draining) = open?;
        let stops = || Some(Err(errors::status(Code::Unavailable, reason::DRAINING, "this node stops; ask another one")));
        let next = draining.run_until_cancelled(messages.next()).await.unwrap_or_else(stops)?;
        let open = next.is_ok().then_some((messages, draining));
        Some((next, open))
    });
    let mut rest = until_error.fuse().boxed();
    let first = rest.next().await.transpose()?;
    let lines = stream::iter(first.map(Ok)).chain(rest).map(line);
    Ok(response(JSON_LINES, Body::from_stream(lines)))
}

fn line(next: Result<DynamicMessage, Status>) -> Result<String, Infallible> {
    Ok(next.map_or_else(|status| json!({"error": error(&status)}).to_string(), text) + "\n")
}

fn response(content_type: &'static str, body: Body) -> Response {
    let headers = [(header::CONTENT_TYPE, content_type), (header::CACHE_CONTROL, "no-store"), (header::X_CONTENT_TYPE_OPTIONS, "nosniff")];
    (headers, body).into_response()
}

/// An error with its HTTP status.
#[derive(Debug)]
pub(super) struct Refusal {
    http: StatusCode,
    status: Status,
}

impl Refusal {
    /// An error for which HTTP has a more exact status than gRPC.
    pub(super) fn new(http: StatusCode, status: Status) -> Self {
        Self { http, status }
    }
}

impl From<Status> for Refusal {
    /// Chooses the HTTP status that `google.rpc.Code` names for the code.
    fn from(status: Status) -> Self {
        let http = match status.code() {
            Code::InvalidArgument | Code::FailedPrecondition | Code::OutOfRange => StatusCode::BAD_REQUEST,
            Code::Unauthenticated => StatusCode::UNAUTHORIZED,
            Code::PermissionDenied => StatusCode::FORBIDDEN,
            Code::NotFound => StatusCode::NOT_FOUND,
            Code::AlreadyExists | Code::Aborted => StatusCode::CONFLICT,
            Code::ResourceExhausted => StatusCode::TOO_MANY_REQUESTS,
            Code::Unimplemented => StatusCode::NOT_IMPLEMENTED,
            // The caller is still here, so a call between nodes was cancelled.
            Code::Unavailable | Code::Cancelled => StatusCode::SERVICE_UNAVAILABLE,
            Code::DeadlineExceeded => StatusCode::GATEWAY_TIMEOUT,
            Code::Ok | Code::Unknown | Code::Internal | Code::DataLoss => StatusCode::INTERNAL_SERVER_ERROR,
        };
        Self { http, status }
    }
}

impl IntoResponse for Refusal {
    fn into_response(self) -> Response {
        let mut response = response(JSON, Body::from(format!("{}\n", error(&self.status))));
        *response.status_mut() = self.http;
        let headers = response.headers_mut();
        if let Some(delay) = self.status.get_details_retry_info().and_then(|retry| retry.retry_delay) {
            headers.insert(header::RETRY_AFTER, HeaderValue::from(delay.as_secs() + u64::from(delay.subsec_nanos() > 0)));
        }
        if self.http == StatusCode::UNAUTHORIZED {
            headers.insert(header::WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
        }
        if self.http == StatusCode::METHOD_NOT_ALLOWED {
            headers.insert(header::ALLOW, HeaderValue::from_static("POST"));
        }
        response
    }
}

fn error(status: &Status) -> Value {
    let code = code_name(status.code());
    let violations = status.get_details_bad_request().map(|request| request.field_violations).unwrap_or_default();
    let violations: Vec<_> = violations.iter().map(|wrong| json!({"field": wrong.field, "description": wrong.description})).collect();
    let reason = errors::reason_of(status).unwrap_or_else(|| code.to_owned());
    json!({"code": code, "reason": reason, "message": status.message(), "violations": violations})
}

#[cfg(test)]
mod tests {
    use quorus_language::render::POOL;

    use super::*;

    fn empty() -> DynamicMessage {
        DynamicMessage::new(POOL.get_message_by_name("quorus.v1.WatchRunResponse").unwrap())
    }

    async fn reasons(response: Response) -> Vec<Value> {
        let body = axum::body::to_bytes(response.into_body(), usize::MAX).await.unwrap();
        std::str::from_utf8(&body).unwrap().lines().map(|line| line.parse::<Value>().unwrap()["error"]["reason"].clone()).collect()
    }

    #[tokio::test]
    async fn the_last_of_the_json_lines_says_why_a_stream_broke() {
        let failing = stream::iter([Ok(empty()), Err(errors::no_leader(1)), Ok(empty())]);
        let response = lines(failing.boxed(), CancellationToken::new()).await.unwrap();
        assert_eq!(reasons(response).await, [Value::Null, json!("NO_LEADER")]);

        let draining = CancellationToken::new();
        let response = lines(stream::iter([Ok(empty())]).chain(stream::pending()).boxed(), draining.clone()).await.unwrap();
        draining.cancel();
        assert_eq!(reasons(response).await, [Value::Null, json!("DRAINING")]);
    }

    #[tokio::test]
    async fn an_error_before_the_json_lines_has_its_status_and_delay() {
        let refusal = lines(stream::iter([Err(errors::no_leader(1))]).boxed(), CancellationToken::new()).await.unwrap_err();
        let response = refusal.into_response();
        assert_eq!(response.status(), StatusCode::SERVICE_UNAVAILABLE);
        assert_eq!(response.headers()[header::RETRY_AFTER], "1");
    }
}
