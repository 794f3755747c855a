//! Answers outcomes that are too long for a message.
//!
//! A worker repeats an outcome until it is answered. But a node reads only messages of up to
//! [`MESSAGE_BYTES_MAX`], because each stream keeps as much memory as its longest message took. So
//! this layer reads only the beginning of a longer outcome. The lease's name is in it, because
//! encoders write fields in the order of their numbers. The layer passes on a short outcome for the
//! same lease, and skips the rest of the long one. All other messages pass unchanged, and without a
//! copy.

use std::task::{Context, Poll};

use axum::body::Body;
use bytes::{Buf, Bytes, BytesMut};
use futures::StreamExt;
use prost::Message as _;
use quorus_engine::failure_type;
use quorus_node_request::wire::MESSAGE_BYTES_MAX;
use quorus_proto::v1::{Failure, TaskOutcome, TaskReleased, WorkRequest, task_outcome, work_request};
use tonic::{codegen::http::Request, server::NamedService};
use tower::Service;

/// Bytes before each message in a gRPC stream: one tells whether the message is compressed, four
/// have its length.
const HEADER_BYTES: usize = 5;
/// How many bytes of a long outcome are read. They contain the lease's name, even the longest one,
/// and all that comes before it.
const BEGINNING_BYTES: usize = 65 * 1024;
/// Protobuf field numbers of `WorkRequest` (`outcome`), `TaskOutcome` (`lease`, `failed`,
/// `released`) and `Failure` (`type`, `message`).
const OUTCOME: u8 = 3;
const LEASE: u8 = 1;
const FAILED: u8 = 3;
const RELEASED: u8 = 5;
const TYPE: u8 = 1;
const MESSAGE: u8 = 2;

/// Wraps the service for workers' streams, and replaces outcomes that are too long by short ones.
#[derive(Clone, Debug)]
pub struct ShortenOutcomes<S>(pub S);

impl<S: NamedService> NamedService for ShortenOutcomes<S> {
    const NAME: &'static str = S::NAME;
}

impl<S: Service<Request<tonic::body::Body>>> Service<Request<tonic::body::Body>> for ShortenOutcomes<S> {
    type Response = S::Response;
    type Error = S::Error;
    type Future = S::Future;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.0.poll_ready(context)
    }

    fn call(&mut self, request: Request<tonic::body::Body>) -> S::Future {
        self.0.call(request.map(|body| {
            let mut messages = Messages::new(MESSAGE_BYTES_MAX);
            let chunks = Body::new(body).into_data_stream();
            tonic::body::Body::new(Body::from_stream(chunks.map(move |chunk| chunk.map(|chunk| messages.pass(chunk)))))
        }))
    }
}

/// The part of the stream that the next byte belongs to.
enum StreamState {
    /// A message that passes unchanged. This many of its bytes are still to come; 0 means that the
    /// next message begins.
    Passing(usize),
    /// The header of a message. These bytes of it have arrived.
    Header(BytesMut),
    /// The beginning of a message that is too long. Has the message's length, and the bytes that
    /// have arrived, with the header.
    Beginning(usize, BytesMut),
    /// The rest of an outcome that was replaced. This many bytes are still to be skipped.
    Skipping(usize),
}

/// Finds the messages in a stream that arrives in pieces of any size.
struct Messages {
    longest: usize,
    state: StreamState,
}

impl Messages {
    fn new(longest: usize) -> Self {
        Self { longest, state: StreamState::Passing(0) }
    }

    /// Returns what is passed on for a piece of the stream. Nearly always this is the piece itself.
    fn pass(&mut self, piece: Bytes) -> Bytes {
        if let Some(left) = self.left_after(&piece) {
            self.state = StreamState::Passing(left);
            return piece;
        }
        let (mut rest, mut passed) = (piece, BytesMut::new());
        while !rest.is_empty() {
            self.step(&mut rest, &mut passed);
        }
        passed.freeze()
    }

    /// Checks whether a piece of the stream can pass unchanged as a whole. Returns how many bytes
    /// of its last message are still to come, or `None` if a part of the piece has to be changed.
    fn left_after(&self, piece: &[u8]) -> Option<usize> {
        let StreamState::Passing(mut end) = self.state else { return None };
        while end < piece.len() {
            let length = length(&piece[end..]).filter(|length| *length <= self.longest)?;
            end += HEADER_BYTES + length;
        }
        Some(end - piece.len())
    }

    fn step(&mut self, rest: &mut Bytes, passed: &mut BytesMut) {
        let mut take = |wanted: usize| rest.split_to(wanted.min(rest.len()));
        let next = match &mut self.state {
            StreamState::Passing(0) | StreamState::Skipping(0) => StreamState::Header(BytesMut::new()),
            StreamState::Passing(left) => {
                let piece = take(*left);
                *left -= piece.len();
                passed.extend_from_slice(&piece);
                return;
            }
            StreamState::Skipping(left) => {
                *left -= take(*left).len();
                return;
            }
            StreamState::Header(known) => {
                known.extend_from_slice(&take(HEADER_BYTES - known.len()));
                match length(known) {
                    None => return,
                    Some(length) if length > self.longest => StreamState::Beginning(length, std::mem::take(known)),
                    Some(length) => {
                        passed.extend_from_slice(known);
                        StreamState::Passing(length)
                    }
                }
            }
            StreamState::Beginning(length, known) => {
                let beginning = HEADER_BYTES + BEGINNING_BYTES.min(*length);
                known.extend_from_slice(&take(beginning - known.len()));
                if known.len() < beginning {
                    return;
                }
                let left = HEADER_BYTES + *length - beginning;
                if let Some(outcome) = shortened(&known[HEADER_BYTES..], *length) {
                    passed.extend_from_slice(&with_header(outcome));
                    StreamState::Skipping(left)
                } else {
                    // Only outcomes are shortened. Any other message passes, and the service
                    // refuses it because of its length.
                    passed.extend_from_slice(known);
                    StreamState::Passing(left)
                }
            }
        };
        self.state = next;
    }
}

/// The length of a message, from its header. `None` if the header is not complete.
fn length(header: &[u8]) -> Option<usize> {
    let mut length = header.get(1..HEADER_BYTES)?;
    usize::try_from(length.get_u32()).ok()
}

/// Makes the short outcome from the beginning of a long one. `None` if the message is no outcome.
fn shortened(mut request: &[u8], length: usize) -> Option<TaskOutcome> {
    enter(&mut request, OUTCOME)?;
    let lease = Bytes::copy_from_slice(content(&mut request, LEASE)?);
    let why = format!("the outcome is {length} bytes long; keep the data elsewhere and pass a reference to it");
    let result = if enter(&mut request, RELEASED).is_some() {
        task_outcome::Result::Released(TaskReleased::default())
    } else if enter(&mut request, FAILED).is_some() {
        // The field `non_retryable` comes after the details, so it is not read. The retry policy of
        // the step decides.
        let mut text = |field| content(&mut request, field).map(|text| String::from_utf8_lossy(text).into_owned()).unwrap_or_default();
        let (kind, message) = (text(TYPE), text(MESSAGE));
        task_outcome::Result::Failed(Failure { r#type: kind, message: format!("{message} (cut: {why})"), ..Failure::default() })
    } else {
        let kind = failure_type::OUTPUT_TOO_LARGE.to_owned();
        task_outcome::Result::Failed(Failure { r#type: kind, message: why, non_retryable: true, ..Failure::default() })
    };
    Some(TaskOutcome { lease, result: Some(result), ..TaskOutcome::default() })
}

/// If this field comes next, moves to its content and returns the content's length. Only the
/// beginning of the content may be there.
fn enter(bytes: &mut &[u8], field: u8) -> Option<usize> {
    // The tag of a field with a number below 16 is one byte. Wire type 2: a length follows.
    let tag = (field << 3) | 2;
    let mut rest = bytes.strip_prefix(&[tag])?;
    let length = prost::decode_length_delimiter(&mut rest).ok()?;
    *bytes = rest;
    Some(length)
}

/// The content of a field, if the field comes next and its content is complete.
fn content<'a>(bytes: &mut &'a [u8], field: u8) -> Option<&'a [u8]> {
    let length = enter(bytes, field)?;
    let (content, rest) = bytes.split_at_checked(length)?;
    *bytes = rest;
    Some(content)
}

/// Encodes a request with this outcome, with its gRPC header.
fn with_header(outcome: TaskOutcome) -> Bytes {
    let request = WorkRequest { message: Some(work_request::Message::Outcome(outcome)) }.encode_to_vec();
    // The length always fits: the request has no more text than the beginning of the long outcome.
    let length = u32::try_from(request.len()).unwrap_or(u32::MAX);
    [[0].as_slice(), &length.to_be_bytes(), &request].concat().into()
}

#[cfg(test)]
mod tests {
    use quorus_proto::v1::{Heartbeat, Payload, TaskProgress};

    use super::*;

    const LONGEST: usize = 100_000;

    fn framed(message: work_request::Message) -> Vec<u8> {
        let request = WorkRequest { message: Some(message) }.encode_to_vec();
        [[0].as_slice(), &u32::try_from(request.len()).unwrap().to_be_bytes(), &request].concat()
    }

    fn outcome(lease: &'static str, bytes: usize) -> work_request::Message {
        let output = Payload { data: vec![b'1'; bytes].into(), encoding: String::new() };
        let result = Some(task_outcome::Result::Succeeded(output));
        work_request::Message::Outcome(TaskOutcome { lease: lease.into(), result, ..TaskOutcome::default() })
    }

    fn passed(stream: &[u8], piece: usize) -> Vec<u8> {
        let mut messages = Messages::new(LONGEST);
        stream.chunks(piece).flat_map(|piece| messages.pass(Bytes::copy_from_slice(piece))).collect()
    }

    #[test]
    fn a_too_long_outcome_becomes_a_failure_of_its_attempt_and_the_others_pass_however_they_are_cut() {
        let (before, after) = (framed(outcome("a", 10)), framed(outcome("c", LONGEST - 100)));
        let stream = [before.clone(), framed(outcome("b", 3 * LONGEST)), after.clone(), before.clone()].concat();
        for piece in [1, 4, 7, 1000, LONGEST, stream.len()] {
            let passed = passed(&stream, piece);
            let (first, rest) = passed.split_at(before.len());
            let length = HEADER_BYTES + length(rest).unwrap();
            let (second, rest) = rest.split_at(length);
            assert!(first == before && rest == [after.clone(), before.clone()].concat(), "in pieces of {piece}");
            let second = WorkRequest::decode(&second[HEADER_BYTES..]).unwrap();
            let Some(work_request::Message::Outcome(outcome)) = second.message else { panic!("{second:?}") };
            let Some(task_outcome::Result::Failed(failure)) = outcome.result else { panic!("{outcome:?}") };
            assert_eq!((outcome.lease, failure.r#type.as_str(), failure.non_retryable), ("b".into(), "QuorusOutputTooLarge", true));
        }
    }

    #[test]
    fn a_too_long_failure_keeps_its_words_and_what_is_given_back_is_free() {
        let large = Some(Payload { data: vec![b'1'; 2 * LONGEST].into(), encoding: String::new() });
        let shortened = |result| {
            let outcome = TaskOutcome { lease: "a".into(), result: Some(result), ..TaskOutcome::default() };
            let stream = passed(&framed(work_request::Message::Outcome(outcome)), 5000);
            let request = WorkRequest::decode(&stream[HEADER_BYTES..]).unwrap();
            let Some(work_request::Message::Outcome(outcome)) = request.message else { panic!("{request:?}") };
            outcome.result.unwrap()
        };
        let failure = Failure { r#type: "Busy".into(), message: "no room".into(), details: large.clone(), ..Failure::default() };
        let task_outcome::Result::Failed(failure) = shortened(task_outcome::Result::Failed(failure)) else { panic!("it failed") };
        assert!(failure.r#type == "Busy" && failure.message.starts_with("no room (cut: ") && !failure.non_retryable, "{failure:?}");
        let released = task_outcome::Result::Released(TaskReleased { checkpoint: large });
        assert_eq!(shortened(released), task_outcome::Result::Released(TaskReleased::default()));
    }

    #[test]
    fn what_is_no_outcome_passes_to_be_refused() {
        let checkpoint = Some(Payload { data: vec![b'1'; 2 * LONGEST].into(), encoding: String::new() });
        let progress = vec![TaskProgress { lease: "a".into(), checkpoint, ..TaskProgress::default() }];
        let stream =
            framed(work_request::Message::Heartbeat(Heartbeat { id: 1, leases: vec!["a".into()], progress, ..Default::default() }));
        for piece in [3, 5000, stream.len()] {
            assert!(passed(&stream, piece) == stream, "in pieces of {piece}");
        }
    }

    #[test]
    fn other_messages_pass_without_a_copy() {
        let mut messages = Messages::new(LONGEST);
        let stream = Bytes::from([framed(outcome("a", 10)), framed(outcome("b", 50_000))].concat());
        for piece in [stream.slice(..10_000), stream.slice(10_000..20_000), stream.slice(20_000..)] {
            assert_eq!(messages.pass(piece.clone()).as_ptr(), piece.as_ptr());
        }
    }
}
