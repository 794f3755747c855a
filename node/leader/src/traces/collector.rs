//! Sends spans to a receiver by OTLP over HTTP, encoded as protobuf.

use std::{env, time::Duration};

use bytes::Bytes;
use opentelemetry_proto::tonic::{
    collector::trace::v1::{ExportTracePartialSuccess, ExportTraceServiceRequest, ExportTraceServiceResponse},
    common::v1::InstrumentationScope,
    resource::v1::Resource,
    trace::v1::{ResourceSpans, ScopeSpans, Span},
};
use prost::Message as _;
use quorus_node_base::{
    causes::with_causes,
    config::Otlp,
    net::{http_client, retry_after},
    observe::names,
};
use quorus_rules::Backoff;
use reqwest::{
    Client, Response, Url,
    header::{CONTENT_TYPE, HeaderMap, HeaderValue},
    redirect::Policy,
};

use super::given;

/// The media type of the messages.
const PROTOBUF: &str = "application/x-protobuf";
/// Time limit for a request to the receiver.
const ANSWERED_WITHIN: Duration = Duration::from_secs(10);
/// Pause before spans are posted again. It doubles after each failure, up to the maximum.
const AGAIN_MIN: Duration = Duration::from_millis(500);
const AGAIN_MAX: Duration = Duration::from_secs(30);
/// A longer answer is not read to its end. An answer of OTLP has only a number and a sentence.
const ANSWER_BYTES_MAX: usize = 1024 * 1024;
/// A longer text of the receiver is cut in the log, in characters.
const SAID_CHARS_MAX: usize = 500;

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
    #[error("{path}: header {position} is malformed; write for example x-api-key=SECRET, and commas or line breaks between several")]
    Header {
        /// The file that has the headers.
        path: String,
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
    /// The same request may succeed later. `at_least` is the pause that the receiver asks for, or zero.
    #[error("{why}")]
    Later { why: String, at_least: Duration },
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
    resource: Resource,
}

impl Collector {
    pub(super) fn new(settings: &Otlp) -> Result<Self, Error> {
        let client = http_client::builder().timeout(ANSWERED_WITHIN).redirect(Policy::none()).build();
        let client = client.map_err(|error| Error::Client(with_causes(&error)))?;
        let variable = |name: &str| env::var(name).ok().filter(|text| !text.is_empty());
        let mut headers = given::headers(settings.headers_file.as_deref(), variable)?;
        headers.insert(CONTENT_TYPE, HeaderValue::from_static(PROTOBUF));
        Ok(Self { client, url: settings.url.clone(), headers, resource: given::resource(variable) })
    }

    /// Sends spans, and repeats that until the receiver has accepted or refused them.
    pub(super) async fn deliver(&self, spans: Vec<Span>) {
        let number = spans.len() as u64;
        let body = Bytes::from(request(self.resource.clone(), spans).encode_to_vec());
        let lost = until_answered(number, || self.post(body.clone())).await;
        metrics::counter!(names::SPANS_SENT).increment(number - lost);
        metrics::counter!(names::SPANS_LOST).increment(lost);
    }

    /// Posts a request. Returns what the receiver says about spans that it has rejected.
    async fn post(&self, body: Bytes) -> Result<ExportTracePartialSuccess, PostError> {
        let sent = self.client.post(self.url.clone()).headers(self.headers.clone()).body(body).send().await;
        // The address is removed from the error, because it may contain a secret.
        let answer = sent.map_err(|error| PostError::Later { why: with_causes(&error.without_url()), at_least: Duration::ZERO })?;
        match answer.status().as_u16() {
            200..=299 => Ok(partial_success(answer).await.unwrap_or_default()),
            // The statuses after which a client should try again, according to the specification of OTLP.
            status @ (429 | 502 | 503 | 504) => {
                let at_least = retry_after::read(answer.headers(), retry_after::OF_RECEIVER_MAX).unwrap_or_default();
                Err(PostError::Later { why: format!("it answered {status}"), at_least })
            }
            status => Err(PostError::Refused(status)),
        }
    }
}

/// Posts `number` spans until the receiver has accepted or refused them. Returns how many of them are lost.
async fn until_answered<F>(number: u64, post: impl Fn() -> F) -> u64
where
    F: Future<Output = Result<ExportTracePartialSuccess, PostError>>,
{
    let mut backoff = Backoff::new(AGAIN_MIN, AGAIN_MAX);
    loop {
        let (why, at_least) = match post().await {
            // The specification of OTLP forbids sending rejected spans again.
            Ok(ExportTracePartialSuccess { rejected_spans, error_message }) => {
                let lost = u64::try_from(rejected_spans).unwrap_or(0).min(number);
                let said = quorus_text::cut(&error_message, SAID_CHARS_MAX);
                if lost > 0 {
                    tracing::warn!(error = said, spans = lost, "the receiver of traces refuses spans, which are lost");
                } else if !said.is_empty() {
                    tracing::warn!(warning = said, "the receiver of traces accepts spans with a warning");
                }
                return lost;
            }
            Err(error @ PostError::Refused(_)) => {
                tracing::warn!(%error, spans = number, "the receiver of traces refuses spans, which are lost");
                return number;
            }
            Err(PostError::Later { why, at_least }) => (why, at_least),
        };
        if !backoff.has_failed() {
            tracing::warn!(
                error = why,
                "the receiver of traces does not accept spans; they are sent again, and dropped if there are too many"
            );
        } else {
            tracing::debug!(error = why, "the receiver of traces still does not accept spans");
        }
        tokio::time::sleep(backoff.failed().max(at_least)).await;
    }
}

/// What the body of an answer says about rejected spans. `None` if it says nothing, or is no answer of OTLP.
async fn partial_success(mut answer: Response) -> Option<ExportTracePartialSuccess> {
    let mut body = Vec::new();
    while body.len() <= ANSWER_BYTES_MAX
        && let Some(part) = answer.chunk().await.ok()?
    {
        body.extend_from_slice(&part);
    }
    ExportTraceServiceResponse::decode(body.as_slice()).ok()?.partial_success
}

/// The resource has nothing that differs between nodes, unless their environments do. So a span is identical if two nodes send it.
fn request(resource: Resource, spans: Vec<Span>) -> ExportTraceServiceRequest {
    let scope = InstrumentationScope { name: "quorus".to_owned(), ..InstrumentationScope::default() };
    let scope_spans = vec![ScopeSpans { scope: Some(scope), spans, ..ScopeSpans::default() }];
    ExportTraceServiceRequest { resource_spans: vec![ResourceSpans { resource: Some(resource), scope_spans, ..ResourceSpans::default() }] }
}

#[cfg(test)]
mod tests {
    use std::future::ready;

    use axum::{Router, http::StatusCode, routing::post};
    use parking_lot::Mutex;
    use tokio::{net::TcpListener, time::Instant};

    use super::*;

    #[tokio::test]
    async fn rejected_spans_and_the_wish_for_a_pause_are_read_from_the_answer() {
        let rejected = ExportTracePartialSuccess { rejected_spans: 2, error_message: "too old".to_owned() };
        let partly = ExportTraceServiceResponse { partial_success: Some(rejected) }.encode_to_vec();
        let router = Router::new()
            .route("/partly", post(move || ready(partly.clone())))
            .route("/text", post(|| ready("OK")))
            .route("/busy", post(|| ready((StatusCode::TOO_MANY_REQUESTS, [("retry-after", "30")]))));
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        tokio::spawn(async move { axum::serve(listener, router).await });
        let at = |path: &str| {
            Collector::new(&Otlp { url: format!("http://{address}/{path}").parse().unwrap(), headers_file: None, sampling: 0 }).unwrap()
        };
        for (collector, lost) in [(at("partly"), 2), (at("text"), 0), (at("unknown"), 5)] {
            assert_eq!(until_answered(5, || collector.post(Bytes::new())).await, lost, "{}", collector.url);
        }
        let busy = at("busy").post(Bytes::new()).await;
        assert!(matches!(&busy, Err(PostError::Later { at_least, .. }) if at_least.as_secs() == 30), "{busy:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn spans_are_not_sent_again_before_the_receiver_wants_them() {
        let (began, tries) = (Instant::now(), Mutex::new(Vec::new()));
        let post = || {
            let mut tries = tries.lock();
            tries.push(began.elapsed().as_secs());
            let later = |seconds| Err(PostError::Later { why: String::new(), at_least: Duration::from_secs(seconds) });
            ready(match tries.len() {
                1 => later(45),
                2 => later(0),
                _ => Ok(ExportTracePartialSuccess::default()),
            })
        };
        assert_eq!(until_answered(5, post).await, 0);
        assert_eq!(tries.into_inner(), [0, 45, 46]);
    }
}
