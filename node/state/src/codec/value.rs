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

/// Encodes the input or output of a run. `value` is the number of the run's value that has its data, or 0.
pub fn encode_payload(payload: &Payload, value: u32) -> Bytes {
    let data = if value == 0 { payload.data.clone() } else { Bytes::new() };
    log::RunPayload { data, encoding: payload.encoding.clone(), value }.encode_to_vec().into()
}

/// Decodes the input or output of a run, and the number of the value that has its data, or 0.
pub fn decode_payload(bytes: Bytes) -> Result<(Payload, u32), CodecError> {
    let log::RunPayload { data, encoding, value } = decode("payload", bytes)?;
    Ok((Payload { data, encoding }, value))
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
    log::Principal {
        subject: principal.subject.clone(),
        roles: principal.roles.clone(),
        issuer: principal.issuer.clone(),
        verified: principal.verified,
        poster: principal.poster.clone(),
    }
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
