//! Checks an HTTP request, and converts it to one of gRPC.

use std::{collections::BTreeMap, sync::LazyLock, time::Duration};

use axum::{
    body::{Body, to_bytes},
    http::{HeaderMap, Method, StatusCode, header, request::Parts},
};
use prost_reflect::{DynamicMessage, MethodDescriptor};
use quorus_language::json;
use quorus_node_access::browser::{Sender, is_looked_up, sender};
use quorus_node_base::{aside, config::HttpApiMode, connection::ConnectedPeer, net::charset};
use quorus_node_request::costly::turns_of;
use quorus_node_request::wire::{MESSAGE_BYTES_MAX, errors, errors::invalid_field, errors::reason};
use quorus_proto::{MAX_MESSAGE_METADATA, REASON_METADATA};
use quorus_text::cut;
use tonic::{
    Code, Request, Status,
    metadata::{MetadataMap, MetadataValue},
};

use crate::answer::Refusal;

/// The reason of the error for a path that names no method.
const UNKNOWN_METHOD: &str = "UNKNOWN_METHOD";
/// The headers that become metadata without a change.
const PASSED: [&str; 3] = ["authorization", "traceparent", "tracestate"];
/// Larger requests are converted on a thread that may block.
const INLINE_BYTES: usize = 64 * 1024;
/// Longer than nodes ever try, and short enough for the header of gRPC.
const LONG_TIMEOUT: Duration = Duration::from_secs(3600);

static METHODS: LazyLock<BTreeMap<String, MethodDescriptor>> =
    LazyLock::new(|| json::methods().filter_map(|method| json::http_path(&method).map(|path| (path, method))).collect());

/// Refuses a request if the setting forbids it, or if a page of another site may have made a browser send it.
pub(super) fn admit(head: &Parts, mode: HttpApiMode, is_secure: bool) -> Result<(), Status> {
    let address = head.extensions.get::<ConnectedPeer>().and_then(|peer| peer.address);
    let is_local = address.is_some_and(|address| address.ip().to_canonical().is_loopback());
    let (sender, host) = (sender(&head.headers), text(&head.headers, "host"));
    let why = match mode {
        HttpApiMode::Off => "this node has no HTTP API: its setting `http_api` is `off`".to_owned(),
        HttpApiMode::Secure if !is_secure => "this node has the HTTP API only in a secure cluster. With its setting `http_api = \"on\"`, \
                                              everybody who reaches this port can change the open cluster"
            .to_owned(),
        _ if sender == Sender::Another => "a page of another site has sent this request; the API takes none from there".to_owned(),
        _ if !is_secure && (is_local || sender == Sender::Own) && is_looked_up(&host) => format!(
            "the request names this machine {}, which could be an attack by another site on an open cluster. Use localhost or an IP \
             address; a proxy on this machine must set the header Host to localhost",
            cut(&host, 100)
        ),
        _ => return Ok(()),
    };
    Err(errors::status(Code::PermissionDenied, reason::PERMISSION_DENIED, why))
}

/// The method that a request calls.
pub(super) fn method(head: &Parts) -> Result<MethodDescriptor, Refusal> {
    let path = head.uri.path();
    let Some(method) = METHODS.get(path) else {
        let name = path.rsplit('/').next().unwrap_or_default();
        let hint = match METHODS.iter().find(|(_, method)| method.name().eq_ignore_ascii_case(name)) {
            Some((meant, _)) => format!("did you mean {meant}?"),
            None => "paths look like /v1/RunService/GetRun, and `quorus api list` shows the methods. Workers need gRPC".to_owned(),
        };
        return Err(errors::status(Code::NotFound, UNKNOWN_METHOD, format!("there is no method {}; {hint}", cut(path, 100))).into());
    };
    if head.method != Method::POST {
        return Err(Refusal::new(StatusCode::METHOD_NOT_ALLOWED, invalid_field("request", "must be a POST, also if it only reads")));
    }
    Ok(method.clone())
}

/// Reads the body, and builds the request for the services.
pub(super) async fn convert(method: &MethodDescriptor, head: Parts, body: Body) -> Result<Request<DynamicMessage>, Refusal> {
    if head.uri.query().is_some_and(|query| !query.is_empty()) {
        return Err(invalid_field("request", "has a query in its URL; give all fields in the body").into());
    }
    // Browsers send this type to another site only after that site has agreed.
    let content_type = text(&head.headers, "content-type");
    if charset::media_type(&content_type) != "application/json" {
        let wrong = invalid_field("Content-Type", "must be application/json; curl sets it with --json");
        return Err(Refusal::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, wrong));
    }
    if head.headers.get(header::CONTENT_ENCODING).is_some_and(|encoding| encoding != "identity") {
        return Err(Refusal::new(
            StatusCode::UNSUPPORTED_MEDIA_TYPE,
            invalid_field("Content-Encoding", "is not supported; send the body as it is"),
        ));
    }
    let bytes = to_bytes(body, MESSAGE_BYTES_MAX).await.map_err(|_| {
        let why = format!("the request is incomplete, or larger than {} MiB", MESSAGE_BYTES_MAX >> 20);
        Refusal::new(StatusCode::PAYLOAD_TOO_LARGE, errors::status(Code::InvalidArgument, reason::PAYLOAD_TOO_LARGE, why))
    })?;
    let (is_small, input) = (bytes.len() <= INLINE_BYTES, method.input());
    let read = move || {
        let text = charset::json_text(&content_type, &bytes).map_err(|why| invalid_field("request", why))?;
        json::read(&input, if text.is_empty() { "{}" } else { &text }).map_err(|mistake| invalid_field(&mistake.field, mistake.description))
    };
    let message = match turns_of(method.name()).or((!is_small).then_some(&aside::READS)) {
        Some(turns) => turns.run(async { read() }).await,
        None => read(),
    };
    Ok(with_metadata(message?, &head)?)
}

fn with_metadata<M>(message: M, head: &Parts) -> Result<Request<M>, Status> {
    let passed = head.headers.iter().filter(|(name, _)| PASSED.contains(&name.as_str()));
    let mut request = Request::new(message);
    *request.metadata_mut() = MetadataMap::from_headers(passed.map(|(name, value)| (name.clone(), value.clone())).collect());
    request.metadata_mut().insert(MAX_MESSAGE_METADATA, MESSAGE_BYTES_MAX.into());
    request.extensions_mut().insert(head.extensions.get::<ConnectedPeer>().cloned().unwrap_or_default());
    let (reason, timeout) = (text(&head.headers, "quorus-reason"), text(&head.headers, "quorus-timeout"));
    if !reason.is_empty() {
        request.metadata_mut().insert_bin(REASON_METADATA, MetadataValue::from_bytes(reason.as_bytes()));
    }
    if !timeout.is_empty() {
        let timeout = quorus_language::parse_duration(&timeout).ok().and_then(|timeout| Duration::try_from(timeout).ok());
        let timeout = timeout
            .filter(|timeout| !timeout.is_zero())
            .ok_or_else(|| invalid_field("Quorus-Timeout", "must be a duration such as 30s"))?;
        request.set_timeout(timeout.min(LONG_TIMEOUT));
    }
    Ok(request)
}

/// The value of a header. Empty if there is none.
fn text(headers: &HeaderMap, name: &str) -> String {
    headers.get(name).map(charset::header).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn head(from: &str, headers: &[(&str, &str)]) -> Parts {
        let peer = ConnectedPeer { address: from.parse().ok(), ..ConnectedPeer::default() };
        let request = headers.iter().fold(axum::http::Request::builder(), |request, (name, value)| request.header(*name, *value));
        request.extension(peer).body(()).unwrap().into_parts().0
    }

    #[test]
    fn the_setting_http_api_decides_which_clusters_are_served() {
        let is_served = |mode, is_secure| admit(&head("10.0.0.9:1", &[("host", "node-1:8401")]), mode, is_secure).is_ok();
        let modes = [HttpApiMode::Off, HttpApiMode::Secure, HttpApiMode::On];
        assert_eq!(modes.map(|mode| is_served(mode, false)), [false, false, true]);
        assert_eq!(modes.map(|mode| is_served(mode, true)), [false, true, true]);
    }

    #[test]
    fn no_page_of_another_site_reaches_the_http_api() {
        let is_served = |from, headers: &[(&str, &str)], is_secure| admit(&head(from, headers), HttpApiMode::On, is_secure).is_ok();
        let foreign = [("host", "10.0.0.1:8401"), ("origin", "http://site.example")];
        let rebound = [("host", "site.example:8401"), ("origin", "http://site.example:8401")];
        for from in ["127.0.0.1:1", "10.0.0.9:1"] {
            assert!(!is_served(from, &foreign, false) && !is_served(from, &foreign, true));
            assert!(!is_served(from, &rebound, false));
            assert!(is_served(from, &rebound, true), "the browser has checked the name in the certificate");
        }
    }

    #[test]
    fn cookies_and_the_metadata_of_nodes_are_not_passed_from_http() {
        let sent = [("authorization", "Bearer k"), ("cookie", "a=b"), ("quorus-caller-bin", "AA"), ("quorus-forwarded", "1")];
        let request = with_metadata((), &head("127.0.0.1:1", &sent)).unwrap();
        let headers = request.metadata().clone().into_headers();
        let mut names: Vec<_> = headers.keys().map(|name| name.as_str()).collect();
        names.sort_unstable();
        assert_eq!(names, ["authorization", MAX_MESSAGE_METADATA]);
    }
}
