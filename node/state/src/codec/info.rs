//! Converts the info of a run: the part that never changes after the start.
//!
//! Invariant: the stored info has no input. The input can have up to 2 MiB and has a key of its own
//! (`store::payload`), so that a list of runs or of timers need not read it.

use bytes::Bytes;
use prost::Message;
use quorus_engine::{Ancestry, KeySeed, Millis, RootRun, RunInfo, Timestamp};
use quorus_proto::log;

use super::{
    CodecError, decode, digest_from_proto,
    lifecycle::{parent_from_proto, parent_to_proto, uid_from_proto, uid_to_proto},
    payload_from_proto, payload_to_proto, principal_from_proto, principal_to_proto,
};

/// Converts the info of a run to the protobuf message in its first event, which includes the input.
pub fn info_to_proto(info: &RunInfo) -> log::RunInfo {
    log::RunInfo { input: Some(payload_to_proto(&info.input)), ..without_input(info) }
}

/// Encodes the info of a run for the state, without the input.
pub fn encode_info_without_input(info: &RunInfo) -> Bytes {
    without_input(info).encode_to_vec().into()
}

/// Decodes the info of a run. Its input is empty, unless the bytes come from the first event.
pub fn decode_info(bytes: Bytes) -> Result<RunInfo, CodecError> {
    info_from_proto(decode("run info", bytes)?)
}

/// Converts a protobuf message to the info of a run.
pub fn info_from_proto(proto: log::RunInfo) -> Result<RunInfo, CodecError> {
    Ok(RunInfo {
        namespace: proto.namespace,
        run_id: proto.run_id,
        uid: uid_from_proto(&proto.uid)?,
        workflow: proto.workflow,
        version: proto.version,
        digest: digest_from_proto(&proto.digest)?,
        input: proto.input.map(payload_from_proto).unwrap_or_default(),
        labels: proto.labels,
        principal: proto.principal.map(principal_from_proto).unwrap_or_default(),
        request_id: proto.request_id,
        traceparent: proto.traceparent,
        tracestate: proto.tracestate,
        steps_total: proto.steps_total,
        deadline: proto.deadline_ms.map(Timestamp),
        retention: proto.retention_ms.map(Millis),
        parent: proto.parent.map(parent_from_proto).transpose()?,
        root_principal: proto.root_principal.map(principal_from_proto),
        ancestry: proto.ancestry.map(ancestry_from_proto).transpose()?.map(Box::new),
        pinned: proto.pinned,
        expected_by: proto.expected_by_ms.map(Timestamp),
        dry_run: proto.dry_run,
        key_seed: (!proto.key_seed.is_empty()).then(|| key_seed_from_proto(&proto.key_seed)).transpose()?,
        restores: proto.restores,
        timers_have_namespace: proto.timers_have_namespace,
        learned_timeouts: proto.learned_timeouts_ms.into_iter().map(|(step, ms)| (step, Millis(ms))).collect(),
    })
}

fn without_input(info: &RunInfo) -> log::RunInfo {
    log::RunInfo {
        namespace: info.namespace.clone(),
        run_id: info.run_id.clone(),
        uid: uid_to_proto(info.uid),
        workflow: info.workflow.clone(),
        version: info.version,
        digest: Bytes::copy_from_slice(&info.digest),
        input: None,
        labels: info.labels.clone(),
        principal: Some(principal_to_proto(&info.principal)),
        request_id: info.request_id.clone(),
        traceparent: info.traceparent.clone(),
        tracestate: info.tracestate.clone(),
        steps_total: info.steps_total,
        deadline_ms: info.deadline.map(|time| time.0),
        retention_ms: info.retention.map(|retention| retention.0),
        parent: info.parent.as_ref().map(parent_to_proto),
        root_principal: info.root_principal.as_ref().map(principal_to_proto),
        ancestry: info.ancestry.as_deref().map(ancestry_to_proto),
        pinned: info.pinned.clone(),
        expected_by_ms: info.expected_by.map(|time| time.0),
        dry_run: info.dry_run,
        key_seed: info.key_seed.map(|seed| Bytes::copy_from_slice(&seed.0)).unwrap_or_default(),
        restores: info.restores,
        timers_have_namespace: info.timers_have_namespace,
        learned_timeouts_ms: info.learned_timeouts.iter().map(|(step, limit)| (step.clone(), limit.0)).collect(),
    }
}

fn key_seed_from_proto(bytes: &[u8]) -> Result<KeySeed, CodecError> {
    KeySeed::from_bytes(bytes).ok_or(CodecError::Length { what: "seed of idempotency keys", expected: 16, actual: bytes.len() })
}

fn ancestry_to_proto(ancestry: &Ancestry) -> log::Ancestry {
    let parts = |run: &Option<RootRun>| run.as_ref().map(|run| (run.run_id.clone(), uid_to_proto(run.uid))).unwrap_or_default();
    let ((root_run_id, root_uid), (first_run_id, first_uid)) = (parts(&ancestry.root), parts(&ancestry.first));
    log::Ancestry { depth: ancestry.depth, root_run_id, root_uid, first_run_id, first_uid }
}

fn ancestry_from_proto(proto: log::Ancestry) -> Result<Ancestry, CodecError> {
    let run = |run_id, uid: &[u8]| (!uid.is_empty()).then(|| uid_from_proto(uid).map(|uid| RootRun { run_id, uid })).transpose();
    Ok(Ancestry { depth: proto.depth, root: run(proto.root_run_id, &proto.root_uid)?, first: run(proto.first_run_id, &proto.first_uid)? })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::codec::arbitrary;

    proptest! {
        #[test]
        fn info_survives_the_log_and_the_state(info in arbitrary::run_info()) {
            let logged = info_to_proto(&info).encode_to_vec();
            prop_assert_eq!(&decode_info(logged.into()).unwrap(), &info);
            let stored = decode_info(encode_info_without_input(&info)).unwrap();
            prop_assert_eq!(RunInfo { input: info.input.clone(), ..stored }, info);
        }
    }

    #[test]
    fn a_uid_of_the_wrong_length_is_named() {
        let proto = log::RunInfo { uid: Bytes::from_static(b"short"), ..Default::default() };
        assert_eq!(info_from_proto(proto), Err(CodecError::Length { what: "run uid", expected: 16, actual: 5 }));
    }
}
