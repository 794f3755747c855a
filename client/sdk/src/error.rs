//! Errors of calls, and what the caller can do about them.
//!
//! A node refuses a call with a gRPC status and `google.rpc` details; [`ApiError`] is the decoded
//! form. This module also decides whether a call may be repeated. That depends on the origin of the
//! status: one that the transport made has a source, one from a node has none.

use std::{collections::BTreeMap, error::Error as StdError, fmt, time::Duration};

use tonic::{Code, Status};
use tonic_types::StatusExt;

/// Exit codes of the command line. They are documented and never change.
pub mod exit_code {
    /// The command succeeded.
    pub const OK: u8 = 0;
    /// The command failed, and no other exit code fits.
    pub const ERROR: u8 = 1;
    /// The arguments of the command were wrong.
    pub const USAGE: u8 = 2;
    /// The command waited for a run, and the run did not succeed.
    pub const RUN_FAILED: u8 = 3;
    /// The caller is not allowed to do this.
    pub const DENIED: u8 = 4;
    /// The run, workflow or other object does not exist.
    pub const NOT_FOUND: u8 = 5;
    /// No node could answer.
    pub const UNAVAILABLE: u8 = 6;
    /// The time limit has passed.
    pub const TIMED_OUT: u8 = 124;
}

/// Reason of an [`ApiError`] that this library creates if something other than a node's gRPC port
/// answered.
pub(crate) const NOT_GRPC: &str = "NOT_GRPC";

/// Reason of an [`ApiError`] that this library creates if it does not trust the certificate of a node.
pub(crate) const NOT_TRUSTED: &str = "NOT_TRUSTED";

/// Reason of an [`ApiError`] that this library creates if the endpoints belong to different clusters.
const TWO_CLUSTERS: &str = "TWO_CLUSTERS";

/// Reason of an [`ApiError`] if a request or a value in it is too large.
const PAYLOAD_TOO_LARGE: &str = "PAYLOAD_TOO_LARGE";

/// Reason of an [`ApiError`] if the call may have taken effect.
const OUTCOME_UNKNOWN: &str = "OUTCOME_UNKNOWN";

/// Key in [`ApiError::metadata`] that this library sets if no node received the request.
pub(crate) const NOT_SENT: &str = "not_sent";
/// The key in the metadata of an error whose answer was not gRPC.
const HTTP_STATUS: &str = "http_status";

/// Why a call failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A node answered with an error. The same call would fail again.
    #[error(transparent)]
    Api(#[from] Box<ApiError>),
    /// No node could answer before the deadline. The call may have taken effect all the same.
    #[error("no answer from {endpoints} after {tries} {}: {last}", if *.tries == 1 { "try" } else { "tries" })]
    Unavailable {
        /// Addresses of the nodes that were asked.
        endpoints: String,
        /// How often the request was tried.
        tries: u32,
        /// Error of the last try.
        last: Box<ApiError>,
    },
    /// The deadline passed before a node answered. The call may have taken effect all the same.
    #[error("no answer from {endpoints} within {}", Seconds(*.after))]
    TimedOut {
        /// Addresses of the nodes that were asked.
        endpoints: String,
        /// The time limit of the call.
        after: Duration,
    },
    /// The address of a node is malformed.
    #[error("`{endpoint}` is not an endpoint: {reason}")]
    InvalidEndpoint {
        /// The address as it was given.
        endpoint: String,
        /// Why the address is malformed.
        reason: String,
    },
    /// A value can't be encrypted, so the call was not made.
    #[error(transparent)]
    Encryption(#[from] crate::EncryptionError),
    /// Connections can't be encrypted: no authority is named, or a file can't be used.
    #[error("can't encrypt connections: {0}")]
    Tls(String),
    /// A node's answer lacks a field that the API promises.
    #[error("the node's answer has no field `{0}`")]
    Incomplete(&'static str),
    /// While a run was watched, its id was given to another run.
    #[error("run `{run_id}` has been replaced by another run with the same id")]
    RunReplaced {
        /// The id that both runs had.
        run_id: String,
    },
}

impl Error {
    /// The exit code of a command that ends with this error.
    pub fn exit_code(&self) -> u8 {
        match self {
            Self::Api(error) => error.exit_code(),
            Self::Unavailable { .. } => exit_code::UNAVAILABLE,
            Self::TimedOut { .. } => exit_code::TIMED_OUT,
            Self::InvalidEndpoint { .. } | Self::Encryption(_) | Self::Tls(_) => exit_code::USAGE,
            Self::Incomplete(_) | Self::RunReplaced { .. } => exit_code::ERROR,
        }
    }

    /// The decoded gRPC status. `None` if the error has none.
    pub fn api(&self) -> Option<&ApiError> {
        match self {
            Self::Api(error) => Some(error),
            Self::Unavailable { last, .. } => Some(last),
            _ => None,
        }
    }

    /// True if no node received the call, so that it certainly had no effect.
    pub fn is_unsent(&self) -> bool {
        self.api().is_some_and(ApiError::is_unsent)
    }

    /// The machine-readable reason, for example `RUN_NOT_FOUND`. Empty if there is none.
    pub fn reason(&self) -> &str {
        self.api().map_or("", |error| &error.reason)
    }
}

impl From<Status> for Error {
    fn from(status: Status) -> Self {
        Self::Api(Box::new(ApiError::from(status)))
    }
}

/// A gRPC status with its decoded details.
#[derive(Clone, Debug)]
pub struct ApiError {
    /// The gRPC code.
    pub code: Code,
    /// A stable name in upper case, for example `WORKFLOW_NOT_FOUND`. Empty if the status had no details.
    pub reason: String,
    /// A sentence for people.
    pub message: String,
    /// The wrong fields of the request, each with a description.
    pub violations: Vec<Violation>,
    /// Further details of the error, by name.
    pub metadata: BTreeMap<String, String>,
    /// The time after which the caller should try again. `None` if the node names none.
    pub retry_after: Option<Duration>,
    /// True if no node answered, and the transport created the status.
    pub from_transport: bool,
}

/// A mistake in one field of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// Path of the field, for example `spec.steps[2].needs[0]`.
    pub field: String,
    /// The mistake, as a sentence for people.
    pub description: String,
    /// A stable code, for example `unknown-step`. May be empty.
    pub reason: String,
}

impl ApiError {
    /// The exit code of a command that ends with this error.
    pub fn exit_code(&self) -> u8 {
        match self.code {
            Code::PermissionDenied | Code::Unauthenticated => exit_code::DENIED,
            Code::NotFound => exit_code::NOT_FOUND,
            Code::Unavailable => exit_code::UNAVAILABLE,
            Code::DeadlineExceeded => exit_code::TIMED_OUT,
            _ => exit_code::ERROR,
        }
    }

    /// Decides how to continue after this error with a call that is safe to repeat.
    pub(crate) fn advice(&self) -> Advice {
        if self.from_transport || self.code == Code::Unavailable {
            return Advice::OtherNode;
        }
        match (self.code, self.retry_after) {
            (Code::ResourceExhausted, Some(delay)) => Advice::SameNode(delay),
            _ => Advice::GiveUp,
        }
    }

    /// True if this address returns the same error until a person changes something. The call may still succeed at
    /// another address.
    pub(crate) fn is_lasting(&self) -> bool {
        matches!(self.reason.as_str(), NOT_GRPC | NOT_TRUSTED)
    }

    /// True if a proxy or another HTTP server has answered in place of a node.
    pub(crate) fn is_of_proxy(&self) -> bool {
        self.metadata.contains_key(HTTP_STATUS)
    }

    /// True if no node received the request.
    pub fn is_unsent(&self) -> bool {
        self.metadata.contains_key(NOT_SENT)
    }

    /// Like [`Self::outcome_unknown`], but false if the request was not sent, or if a node says that it has done nothing.
    pub(crate) fn may_have_acted(&self) -> bool {
        let is_refusal = !self.reason.is_empty() && self.reason != OUTCOME_UNKNOWN;
        self.outcome_unknown() && !self.is_unsent() && !is_refusal
    }

    /// True if a leader has looked at the run with the id of a start, and found that of another request.
    pub(crate) fn names_the_run(&self) -> bool {
        matches!(self.reason.as_str(), "RUN_EXISTS" | "REQUEST_ID_REUSED")
    }

    /// Turns the refusal of a start into what it means after a try whose outcome is unknown.
    pub(crate) fn after_unknown_start(self) -> Self {
        let message =
            format!("an earlier try may have started the run; repeat the start with the same request id. The last try failed: {self}");
        Self { code: Code::Unavailable, reason: OUTCOME_UNKNOWN.to_owned(), message, metadata: BTreeMap::new(), ..self }
    }

    /// True if the call may have taken effect although it failed.
    pub(crate) fn outcome_unknown(&self) -> bool {
        self.from_transport || matches!(self.code, Code::Unavailable | Code::DeadlineExceeded)
    }
}

/// How to continue after an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Advice {
    /// Return the error to the caller.
    GiveUp,
    /// Try the next node.
    OtherNode,
    /// Try the same node again after this time, because it is busy.
    SameNode(Duration),
}

/// Beginning of the transport's message if a server answered that does not speak gRPC.
const NO_GRPC: &str = "grpc-status header missing";

/// Beginning of the message for an HTTP status of a proxy.
pub(crate) const PROXY_ANSWERED: &str = "a proxy has answered with HTTP";

/// Parts of the transport's messages if a stream ends without a status.
const CUT_STREAM: [&str; 2] = ["missing grpc-status trailer", "Unexpected EOF decoding stream"];

/// The HTTP status of an answer that is not gRPC. The transport tells it only in its messages, for answers with and without a body.
fn http_status(status: &Status) -> Option<u16> {
    let before = ["mapped from HTTP status code ", "while receiving response with status: "];
    before.iter().find_map(|before| status.message().split_once(before))?.1.get(..3)?.parse().ok()
}

impl ApiError {
    /// Returns an error if a proxy has answered in place of a node, or has cut a stream.
    fn of_proxy(status: &Status) -> Option<Self> {
        if !status.details().is_empty() {
            return None;
        }
        let unanswered = |message: String| Self { metadata: BTreeMap::new(), ..Self::lasting("", message) };
        match http_status(status) {
            Some(413) => {
                let message = "a proxy has refused the request as too large (HTTP 413); raise its limit, in nginx `client_max_body_size`";
                Some(Self { code: Code::InvalidArgument, from_transport: false, ..Self::lasting(PAYLOAD_TOO_LARGE, message.to_owned()) })
            }
            Some(http @ (408 | 429 | 500..)) => Some(unanswered(format!("{PROXY_ANSWERED} {http}"))),
            _ => CUT_STREAM.iter().any(|cut| status.message().contains(cut)).then(|| unanswered("the stream was cut".to_owned())),
        }
    }

    /// Returns an error if an HTTP server answered that does not speak gRPC. It may be the HTTP
    /// port of a node, or another program.
    fn no_node(status: &Status) -> Option<Self> {
        let is_one = status.code() == Code::Unimplemented && status.message().starts_with(NO_GRPC);
        is_one.then(|| Self::lasting(NOT_GRPC, "this is the HTTP port of a node, or no node at all: it does not speak gRPC".to_owned()))
    }

    /// Returns an error if this client did not accept the certificate of a node.
    fn not_trusted(status: &Status) -> Option<Self> {
        let why = quorus_tls::distrust(status)?;
        let why = match why.trim_start_matches("invalid peer certificate: ") {
            "UnknownIssuer" => "this client does not know the authority that has signed it (UnknownIssuer)",
            why => why,
        };
        Some(Self::lasting(NOT_TRUSTED, format!("the node's certificate is not trusted: {why}")))
    }

    /// The refusal of a request that no node would accept.
    pub(crate) fn too_large(bytes: usize) -> Self {
        let [value, request] = [crate::PAYLOAD_BYTES_MAX, crate::MESSAGE_BYTES_MAX].map(|bytes| bytes >> 20);
        let message = format!(
            "the request has {bytes} bytes, and was not sent: a request may have {request} MiB, and each value in it {value} MiB; \
             store the data elsewhere, and pass a reference to it"
        );
        Self { code: Code::InvalidArgument, from_transport: false, ..Self::lasting(PAYLOAD_TOO_LARGE, message) }
    }

    /// The refusal to use endpoints of different clusters. `which` says which endpoint belongs to which cluster.
    pub(crate) fn two_clusters(which: &str) -> Self {
        let message = format!(
            "the endpoints belong to different clusters, so nothing was sent: {which}. Correct the endpoints. If a node was started on an \
             empty data folder without --join, it has made a cluster of its own: stop it"
        );
        Self { code: Code::FailedPrecondition, from_transport: false, ..Self::lasting(TWO_CLUSTERS, message) }
    }

    fn lasting(reason: &str, message: String) -> Self {
        Self {
            code: Code::Unavailable,
            reason: reason.to_owned(),
            message,
            violations: Vec::new(),
            metadata: unsent(),
            retry_after: None,
            from_transport: true,
        }
    }
}

impl From<Status> for ApiError {
    fn from(status: Status) -> Self {
        if let Some(error) = Self::no_node(&status).or_else(|| Self::not_trusted(&status)).or_else(|| Self::of_proxy(&status)) {
            return error;
        }
        let details = status.get_error_details();
        let violations = details.bad_request().map(|bad| bad.field_violations.as_slice()).unwrap_or_default();
        let info = details.error_info();
        Self {
            code: status.code(),
            reason: info.map(|info| info.reason.clone()).unwrap_or_default(),
            message: message(&status),
            violations: violations
                .iter()
                .map(|one| Violation { field: one.field.clone(), description: one.description.clone(), reason: one.reason.clone() })
                .collect(),
            metadata: match info {
                Some(info) => info.metadata.clone().into_iter().collect(),
                None if is_refused(&status) => unsent(),
                None => http_status(&status).map(|http| (HTTP_STATUS.to_owned(), http.to_string())).into_iter().collect(),
            },
            retry_after: details.retry_info().and_then(|info| info.retry_delay),
            from_transport: status.source().is_some(),
        }
    }
}

fn unsent() -> BTreeMap<String, String> {
    BTreeMap::from([(NOT_SENT.to_owned(), "true".to_owned())])
}

/// True if the connection was refused, so that nothing was sent.
fn is_refused(status: &Status) -> bool {
    sources(status).any(|error| error.is::<tonic::ConnectError>())
}

/// The chain of errors that have caused a status.
pub(crate) fn sources(status: &Status) -> impl Iterator<Item = &(dyn StdError + 'static)> {
    std::iter::successors(status.source(), |&error| error.source())
}

/// Adds the last error in the chain of sources to the message. The transport's own message is only
/// "tcp connect error", without the cause.
fn message(status: &Status) -> String {
    if let Some(http) = http_status(status).filter(|http| *http != 200) {
        return format!("a proxy or another server has answered with HTTP {http} in place of a node; see its rules and its log");
    }
    match sources(status).last().map(|error| error.to_string()) {
        Some(deepest) if !status.message().contains(&deepest) => format!("{}: {deepest}", status.message()),
        _ if status.message().is_empty() => status.code().description().to_owned(),
        _ => status.message().to_owned(),
    }
}

impl fmt::Display for ApiError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)?;
        if !self.reason.is_empty() {
            write!(f, " ({})", self.reason)?;
        }
        Ok(())
    }
}

impl StdError for ApiError {}

/// Displays a duration in seconds, rounded to one decimal: 1.5 s instead of 1.5000003s.
struct Seconds(Duration);

impl fmt::Display for Seconds {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} s", (self.0.as_secs_f64() * 10.0).round() / 10.0)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;

    use tonic_types::{ErrorDetails, FieldViolation};

    use super::*;

    #[test]
    fn details_are_decoded() {
        let mut details =
            ErrorDetails::with_error_info("INVALID_WORKFLOW", "quorus.dev", HashMap::from([("name".to_owned(), "x".to_owned())]));
        details.set_bad_request(vec![FieldViolation {
            field: "spec.steps[0]".to_owned(),
            description: "no kind".to_owned(),
            reason: "missing-kind".to_owned(),
            localized_message: None,
        }]);
        details.set_retry_info(Some(Duration::from_millis(20)));
        let error = ApiError::from(Status::with_error_details(Code::InvalidArgument, "2 mistakes", details));
        assert_eq!(error.to_string(), "2 mistakes (INVALID_WORKFLOW)");
        assert_eq!(error.violations[0].reason, "missing-kind");
        assert_eq!(error.retry_after, Some(Duration::from_millis(20)));
        assert_eq!(error.metadata["name"], "x");
        assert_eq!(error.advice(), Advice::GiveUp);
    }

    #[test]
    fn an_http_port_is_told_from_a_node_that_lacks_a_method() {
        let http = ApiError::from(Status::unimplemented("grpc-status header missing, mapped from HTTP status code 404"));
        assert_eq!((http.code, http.advice(), http.reason.as_str()), (Code::Unavailable, Advice::OtherNode, NOT_GRPC));
        assert!(http.message.contains("this is the HTTP port") && http.is_unsent());
        let old = ApiError::from(Status::unimplemented("unknown method"));
        assert_eq!((old.code, old.advice()), (Code::Unimplemented, Advice::GiveUp));
    }

    #[test]
    fn the_answers_of_a_proxy_are_no_answers_of_a_node() {
        let with_page = "protocol error: received message with invalid compression flag: 60 (valid flags are 0 and 1) while receiving response with status";
        for status in [
            Status::unavailable("grpc-status header missing, mapped from HTTP status code 429"),
            Status::internal(format!("{with_page}: 502 Bad Gateway")),
            Status::unknown("protocol error: missing grpc-status trailer, stream was terminated without a final status"),
        ] {
            let error = ApiError::from(status);
            assert!(error.advice() == Advice::OtherNode && error.may_have_acted() && !error.is_lasting(), "{error:?}");
        }
        let large = ApiError::from(Status::internal(format!("{with_page}: 413 Payload Too Large")));
        assert_eq!((large.advice(), large.reason.as_str()), (Advice::GiveUp, PAYLOAD_TOO_LARGE));
    }

    #[test]
    fn a_refused_connection_is_told_from_a_broken_one() {
        let refused = tonic::ConnectError("connection refused".into());
        assert!(ApiError::from(Status::from_error(Box::new(refused))).is_unsent());
        let broken = std::io::Error::from(std::io::ErrorKind::ConnectionReset);
        assert!(!ApiError::from(Status::from_error(Box::new(broken))).is_unsent());
    }

    #[test]
    fn codes_map_to_documented_exit_codes() {
        let exit = |code| Error::from(Status::new(code, "x")).exit_code();
        assert_eq!(exit(Code::NotFound), 5);
        assert_eq!(exit(Code::PermissionDenied), 4);
        assert_eq!(exit(Code::Unauthenticated), 4);
        assert_eq!(exit(Code::Unavailable), 6);
        assert_eq!(exit(Code::DeadlineExceeded), 124);
        assert_eq!(exit(Code::Internal), 1);
    }

    #[test]
    fn only_what_may_help_is_repeated() {
        let advice = |status: Status| ApiError::from(status).advice();
        assert_eq!(advice(Status::unavailable("no leader")), Advice::OtherNode);
        assert_eq!(advice(Status::resource_exhausted("payload too large")), Advice::GiveUp);
        let busy =
            Status::with_error_details(Code::ResourceExhausted, "busy", ErrorDetails::with_retry_info(Some(Duration::from_millis(7))));
        assert_eq!(advice(busy), Advice::SameNode(Duration::from_millis(7)));
        let broken = std::io::Error::new(std::io::ErrorKind::ConnectionReset, "reset by peer");
        assert_eq!(advice(Status::from_error(Box::new(broken))), Advice::OtherNode);
        assert_eq!(advice(Status::not_found("run")), Advice::GiveUp);
    }
}
