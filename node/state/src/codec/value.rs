//! Converts payloads, failures, principals and workers, which several stored messages have in
//! common.

use bytes::Bytes;
use prost::Message;
use quorus_engine::{Failure, Millis, Payload, Principal, WorkerId};
use quorus_proto::log;

use super::{CodecError, decode};

/// Converts a payload to its protobuf message. The data is shared, not copied.
pub fn payload_to_proto(payload: &Payload) -> log::Payload {
    payload_into_proto(payload.clone())
}

/// Converts a payload to its protobuf message, without copying anything.
pub(super) fn payload_into_proto(payload: Payload) -> log::Payload {
    log::Payload { data: payload.data, encoding: payload.encoding }
}

/// Converts a protobuf message to a payload.
pub fn payload_from_proto(proto: log::Payload) -> Payload {
    Payload { data: proto.data, encoding: proto.encoding }
}

/// Where a value of a run is stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ValueAt {
    /// In a row of its own, which has this number.
    Row(u32),
    /// In the chunk of the history that ends with this sequence.
    Chunk(u64),
}

impl ValueAt {
    /// The stored fields for the row and for the chunk. 0 means none.
    pub(super) fn to_fields(value: Option<Self>) -> (u32, u64) {
        match value {
            None => (0, 0),
            Some(Self::Row(number)) => (number, 0),
            Some(Self::Chunk(sequence)) => (0, sequence),
        }
    }

    pub(super) fn of_fields(row: u32, chunk: u64) -> Option<Self> {
        (row > 0).then_some(Self::Row(row)).or((chunk > 0).then_some(Self::Chunk(chunk)))
    }
}

/// Encodes the input or output of a run. With `value`, its data is left out.
pub fn encode_payload(payload: &Payload, value: Option<ValueAt>) -> Bytes {
    let data = if value.is_none() { payload.data.clone() } else { Bytes::new() };
    let (value, chunk) = ValueAt::to_fields(value);
    log::RunPayload { data, encoding: payload.encoding.clone(), value, chunk }.encode_to_vec().into()
}

/// Decodes the input or output of a run, and the place of its data if that is left out.
pub fn decode_payload(bytes: Bytes) -> Result<(Payload, Option<ValueAt>), CodecError> {
    let log::RunPayload { data, encoding, value, chunk } = decode("payload", bytes)?;
    Ok((Payload { data, encoding }, ValueAt::of_fields(value, chunk)))
}

/// Converts a failure to its protobuf message.
pub fn failure_to_proto(failure: &Failure) -> log::Failure {
    failure_into_proto(failure.clone())
}

/// Converts a failure to its protobuf message, without copying anything.
pub(super) fn failure_into_proto(failure: Failure) -> log::Failure {
    log::Failure {
        r#type: failure.kind,
        message: failure.message,
        details: failure.details.map(payload_into_proto),
        non_retryable: failure.non_retryable,
        nothing_done: failure.nothing_done,
        retry_after_ms: failure.retry_after.map_or(0, |after| after.0),
    }
}

/// Converts a protobuf message to a failure.
pub fn failure_from_proto(proto: log::Failure) -> Failure {
    Failure {
        kind: proto.r#type,
        message: proto.message,
        details: proto.details.map(payload_from_proto),
        non_retryable: proto.non_retryable,
        nothing_done: proto.nothing_done,
        retry_after: (proto.retry_after_ms > 0).then_some(Millis(proto.retry_after_ms)),
    }
}

/// Converts a principal to its protobuf message.
pub fn principal_to_proto(principal: &Principal) -> log::Principal {
    let Principal { subject, roles, issuer, verified, poster } = principal.clone();
    log::Principal { subject, roles, issuer, verified, poster }
}

/// Converts a protobuf message to a principal.
pub fn principal_from_proto(proto: log::Principal) -> Principal {
    Principal { subject: proto.subject, roles: proto.roles, issuer: proto.issuer, verified: proto.verified, poster: proto.poster }
}

/// Converts the id of a worker to its protobuf message.
pub fn worker_to_proto(worker: &WorkerId) -> log::WorkerId {
    worker_into_proto(worker.clone())
}

/// Converts the id of a worker to its protobuf message, without copying anything.
pub(super) fn worker_into_proto(worker: WorkerId) -> log::WorkerId {
    log::WorkerId { name: worker.name, incarnation: worker.incarnation }
}

/// Converts a protobuf message to the id of a worker.
pub fn worker_from_proto(proto: log::WorkerId) -> WorkerId {
    WorkerId { name: proto.name, incarnation: proto.incarnation }
}

/// Converts a bytes field to a SHA-256 digest.
pub fn digest_from_proto(bytes: &[u8]) -> Result<[u8; 32], CodecError> {
    bytes.try_into().map_err(|_| CodecError::Length { what: "digest", expected: 32, actual: bytes.len() })
}
