//! Sends spans to a receiver by OTLP over HTTP, encoded as protobuf.

use std::{env, path::Path, time::Duration};

use bytes::Bytes;
use opentelemetry_proto::tonic::{
    collector::trace::v1::ExportTraceServiceRequest,
    common::v1::InstrumentationScope,
    resource::v1::Resource,
    trace::v1::{ResourceSpans, ScopeSpans, Span},
};
use percent_encoding::percent_decode_str;
use prost::Message as _;
use quorus_node_base::{causes::with_causes, config::Otlp, net::http_client, observe::names};
use reqwest::{
    Client, Url,
    header::{CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue},
    redirect::Policy,
};

use super::span;

/// The standard environment variable for the headers of OTLP requests.
const HEADERS_VARIABLE: &str = "OTEL_EXPORTER_OTLP_HEADERS";
/// The media type of the messages.
const PROTOBUF: &str = "application/x-protobuf";
/// Time limit for a request to the receiver.
const ANSWERED_WITHIN: Duration = Duration::from_secs(10);
/// Pause before spans are posted again. It doubles after each failure, up to the maximum.
const AGAIN_MIN: Duration = Duration::from_millis(500);
const AGAIN_MAX: Duration = Duration::from_secs(30);

/// Why the settings for traces can't be used.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The file with the headers can't be read.
    #[error("can't read {path}, the file with the headers for otlp_endpoint")]
    File {
        /// The path of the file.
        path: String,
        /// The error of the operating system.
        #[source]
        source: std::io::Error,
    },
    /// A header has a mistake. The text is not repeated, because it may be a secret.
    #[error("{origin}: header {position} is malformed; write for example x-api-key=SECRET, and commas or line breaks between several")]
    Header {
        /// The file or variable that has the headers.
        origin: String,
        /// Position of the header, from 1.
        position: usize,
    },
    /// The HTTP client can't be created.
    #[error("can't make the HTTP client for otlp_endpoint: {0}")]
    Client(String),
}

/// Why a request with spans failed.
#[derive(Debug, thiserror::Error)]
enum PostError {
    /// The same request may succeed later.
    #[error("{0}")]
    Later(String),
    /// The receiver refuses these spans for ever.
    #[error("it answered {0}")]
    Refused(u16),
}

/// The receiver of the spans. Cheap to clone.
#[derive(Clone)]
pub(super) struct Collector {
    client: Client,
    url: Url,
    headers: HeaderMap,
}

impl Collector {
    pub(super) fn new(settings: &Otlp) -> Result<Self, Error> {
        let client = http_client::builder().timeout(ANSWERED_WITHIN).redirect(Policy::none()).build();
        let client = client.map_err(|error| Error::Client(with_causes(&error)))?;
        let mut headers = given_headers(settings.headers_file.as_deref())?;
        headers.insert(CONTENT_TYPE, HeaderValue::from_static(PROTOBUF));
        Ok(Self { client, url: url_of_traces(&settings.endpoint), headers })
    }

    /// Sends spans, and repeats that until the receiver has accepted or refused them.
    pub(super) async fn deliver(&self, spans: Vec<Span>) {
        let number = spans.len() as u64;
        let body = Bytes::from(request(spans).encode_to_vec());
        let mut pause = AGAIN_MIN;
        loop {
            match self.post(body.clone()).await {
                Ok(()) => {
                    metrics::counter!(names::SPANS_SENT).increment(number);
                    return;
                }
                Err(error @ PostError::Refused(_)) => {
                    tracing::warn!(%error, spans = number, "the receiver of traces refuses spans, which are lost");
                    metrics::counter!(names::SPANS_LOST).increment(number);
                    return;
                }
                Err(error @ PostError::Later(_)) if pause == AGAIN_MIN => {
                    tracing::warn!(%error, "the receiver of traces does not accept spans; they are sent again, and dropped if there are too many");
                }
                Err(error) => tracing::debug!(%error, "the receiver of traces still does not accept spans"),
            }
            tokio::time::sleep(pause).await;
            pause = (pause * 2).min(AGAIN_MAX);
        }
    }

    async fn post(&self, body: Bytes) -> Result<(), PostError> {
        let sent = self.client.post(self.url.clone()).headers(self.headers.clone()).body(body).send().await;
        // The address is removed from the error, because it may contain a secret.
        let answer = sent.map_err(|error| PostError::Later(with_causes(&error.without_url())))?;
        match answer.status().as_u16() {
            200..=299 => Ok(()),
            // The statuses after which a client should try again, according to the specification of OTLP.
            status @ (429 | 502 | 503 | 504) => Err(PostError::Later(format!("it answered {status}"))),
            status => Err(PostError::Refused(status)),
        }
    }
}

/// The address for traces, derived from the base URL for all signals.
fn url_of_traces(endpoint: &Url) -> Url {
    let mut url = endpoint.clone();
    url.set_path(&format!("{}/v1/traces", endpoint.path().trim_end_matches('/')));
    url
}

/// All nodes use the same resource attributes. So a span is identical if two nodes send it.
fn request(spans: Vec<Span>) -> ExportTraceServiceRequest {
    let resource = Resource { attributes: vec![span::text("service.name", "quorus")], ..Resource::default() };
    let scope = InstrumentationScope { name: "quorus".to_owned(), ..InstrumentationScope::default() };
    let scope_spans = vec![ScopeSpans { scope: Some(scope), spans, ..ScopeSpans::default() }];
    ExportTraceServiceRequest { resource_spans: vec![ResourceSpans { resource: Some(resource), scope_spans, ..ResourceSpans::default() }] }
}

fn given_headers(file: Option<&Path>) -> Result<HeaderMap, Error> {
    let (text, origin) = match file {
        Some(file) => {
            let path = file.display().to_string();
            (quorus_secrets::read_text(file).map_err(|source| Error::File { path: path.clone(), source })?, path)
        }
        None => (env::var(HEADERS_VARIABLE).unwrap_or_default(), HEADERS_VARIABLE.to_owned()),
    };
    parse_headers(&text).map_err(|position| Error::Header { origin, position })
}

/// Parses headers such as `x-api-key=secret,x-team=a%2Cb`. Returns the position of the first one that has a
/// mistake.
fn parse_headers(text: &str) -> Result<HeaderMap, usize> {
    let mut headers = HeaderMap::new();
    let given = text.split([',', '\n']).map(str::trim).filter(|header| !header.is_empty());
    for (position, header) in (1_usize..).zip(given) {
        let (name, value) = header.split_once('=').ok_or(position)?;
        let name: HeaderName = name.trim().parse().map_err(|_| position)?;
        let value = percent_decode_str(value.trim()).decode_utf8().map_err(|_| position)?;
        let mut value = HeaderValue::from_str(&value).map_err(|_| position)?;
        value.set_sensitive(true);
        headers.insert(name, value);
    }
    Ok(headers)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn headers_are_written_as_for_other_programs() {
        let headers = parse_headers("Authorization=Basic%20YTpi, x-team = a%2Cb\nx-key=k=1,\n").unwrap();
        let value = |name: &str| headers[name].to_str().unwrap().to_owned();
        assert_eq!(
            (headers.len(), value("authorization"), value("x-team"), value("x-key")),
            (3, "Basic YTpi".into(), "a,b".into(), "k=1".into())
        );
        assert_eq!(parse_headers("").unwrap().len(), 0);
        for wrong in ["x-key", "a=1,b c=2", "a=%0a", "a=%ff"] {
            assert!(parse_headers(wrong).is_err(), "{wrong}");
        }
        assert_eq!(parse_headers("a=1,secret").unwrap_err(), 2);
    }

    #[test]
    fn the_address_of_traces_is_below_the_endpoint() {
        for (endpoint, traces) in [
            ("http://localhost:4318", "http://localhost:4318/v1/traces"),
            ("https://example.org/otlp/", "https://example.org/otlp/v1/traces"),
            ("https://example.org/otlp?key=1", "https://example.org/otlp/v1/traces?key=1"),
        ] {
            assert_eq!(url_of_traces(&endpoint.parse().unwrap()).as_str(), traces);
        }
    }
}
