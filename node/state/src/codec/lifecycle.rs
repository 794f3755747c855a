//! Converts the state of a run beyond the attempts of its steps: phases, approvals, child runs,
//! concurrency slots and signals.

use bytes::Bytes;
use prost::Message;
use quorus_engine::{
    Approval, Attention, AttentionCause, ChildState, Compensation, Migrated, OnConflict, Parent, Phase, Repair, RunUid, ScopeState,
    SignalState, SlotState, StepId, Timestamp,
};
use quorus_node_request::wire::SameName;
use quorus_proto::log;

use super::{
    CodecError, decode, digest_from_proto, failure_from_proto, failure_to_proto, payload_from_proto, payload_to_proto,
    principal_from_proto, principal_to_proto, run_status_from_proto, run_status_to_proto, status::by_number,
};

/// Converts the uid of a run to a bytes field.
pub fn uid_to_proto(uid: RunUid) -> Bytes {
    Bytes::copy_from_slice(&uid.to_bytes())
}

pub(crate) fn uid_from_proto(bytes: &[u8]) -> Result<RunUid, CodecError> {
    RunUid::from_bytes(bytes).ok_or(CodecError::Length { what: "run uid", expected: 16, actual: bytes.len() })
}

pub(super) fn phase_from_proto(value: i32) -> Result<Phase, CodecError> {
    by_number::<log::Phase, _>("phase", value)
}

pub(super) fn repair_from_proto(value: i32) -> Result<Repair, CodecError> {
    by_number::<log::Repair, _>("repair", value)
}

pub(super) fn compensation_from_proto(value: i32) -> Result<Compensation, CodecError> {
    by_number::<log::Compensation, _>("compensation", value)
}

pub(super) fn attention_cause_from_proto(value: i32) -> Result<AttentionCause, CodecError> {
    by_number::<log::AttentionCause, _>("attention cause", value)
}

pub(super) fn attention_to_proto(attention: &Attention) -> log::Attention {
    log::Attention {
        cause: attention.cause.to_proto().into(),
        step: attention.step.as_ref().map(StepId::to_string).unwrap_or_default(),
        failure: attention.failure.as_ref().map(failure_to_proto),
        since_ms: attention.since.0,
    }
}

pub(super) fn attention_from_proto(proto: log::Attention) -> Result<Attention, CodecError> {
    Ok(Attention {
        cause: attention_cause_from_proto(proto.cause)?,
        step: optional_step(&proto.step),
        failure: proto.failure.map(failure_from_proto),
        since: Timestamp(proto.since_ms),
    })
}

pub(super) fn slot_conflict_from_proto(value: i32) -> Result<OnConflict, CodecError> {
    by_number::<log::SlotConflict, _>("slot conflict", value)
}

pub(super) fn slot_to_proto(slot: &SlotState) -> log::SlotState {
    log::SlotState {
        key: slot.key.clone(),
        limit: slot.limit,
        on_conflict: slot.on_conflict.to_proto().into(),
        deadline_ms: slot.deadline.map(|time| time.0),
        granted: slot.granted,
        released: slot.released,
    }
}

pub(super) fn slot_from_proto(proto: log::SlotState) -> Result<SlotState, CodecError> {
    Ok(SlotState {
        key: proto.key,
        limit: proto.limit,
        on_conflict: slot_conflict_from_proto(proto.on_conflict)?,
        deadline: proto.deadline_ms.map(Timestamp),
        granted: proto.granted,
        released: proto.released,
    })
}

pub(super) fn parent_to_proto(parent: &Parent) -> log::Parent {
    log::Parent {
        namespace: parent.namespace.clone(),
        run_id: parent.run_id.clone(),
        uid: uid_to_proto(parent.uid),
        step: parent.step.clone(),
    }
}

pub(super) fn parent_from_proto(proto: log::Parent) -> Result<Parent, CodecError> {
    Ok(Parent { namespace: proto.namespace, run_id: proto.run_id, uid: uid_from_proto(&proto.uid)?, step: proto.step })
}

pub(super) fn migrated_to_proto(migrated: &Migrated) -> log::Migrated {
    log::Migrated { version: migrated.version, digest: Bytes::copy_from_slice(&migrated.digest), steps_total: migrated.steps_total }
}

pub(super) fn migrated_from_proto(proto: &log::Migrated) -> Result<Migrated, CodecError> {
    Ok(Migrated { version: proto.version, digest: digest_from_proto(&proto.digest)?, steps_total: proto.steps_total })
}

pub(super) fn approval_to_proto(approval: &Approval) -> log::Approval {
    log::Approval {
        principal: Some(principal_to_proto(&approval.principal)),
        approve: approval.approve,
        reason: approval.reason.clone(),
        time_ms: approval.time.0,
        digest: Bytes::copy_from_slice(&approval.digest),
        values: approval.values.as_ref().map(payload_to_proto),
    }
}

pub(super) fn approval_from_proto(proto: log::Approval) -> Result<Approval, CodecError> {
    Ok(Approval {
        principal: proto.principal.map(principal_from_proto).unwrap_or_default(),
        approve: proto.approve,
        reason: proto.reason,
        time: Timestamp(proto.time_ms),
        digest: digest_from_proto(&proto.digest)?,
        values: proto.values.map(payload_from_proto),
    })
}

pub(super) fn scope_to_proto(scope: &ScopeState) -> log::ScopeState {
    log::ScopeState { phase: scope.phase.to_proto().into(), total: scope.total, failure: scope.failure.as_ref().map(failure_to_proto) }
}

pub(super) fn scope_from_proto(proto: log::ScopeState) -> Result<ScopeState, CodecError> {
    Ok(ScopeState { phase: phase_from_proto(proto.phase)?, total: proto.total, failure: proto.failure.map(failure_from_proto) })
}

pub(super) fn child_to_proto(child: &ChildState) -> log::ChildState {
    log::ChildState {
        uid: uid_to_proto(child.uid),
        run_id: child.run_id.clone(),
        workflow: child.workflow.clone(),
        version: child.version,
        started: child.started,
        cancel: child.cancel.clone(),
        ended: child.ended.map(|status| run_status_to_proto(status).into()),
        compensates: child.compensates,
        again: child.again,
    }
}

pub(super) fn child_from_proto(proto: log::ChildState) -> Result<ChildState, CodecError> {
    Ok(ChildState {
        uid: uid_from_proto(&proto.uid)?,
        run_id: proto.run_id,
        workflow: proto.workflow,
        version: proto.version,
        started: proto.started,
        cancel: proto.cancel,
        ended: proto.ended.map(run_status_from_proto).transpose()?,
        compensates: proto.compensates,
        again: proto.again,
    })
}

/// Encodes a signal that a run received.
pub fn encode_signal(signal: &SignalState) -> Bytes {
    log::SignalState {
        id: signal.id.clone(),
        payload: signal.payload.as_ref().map(payload_to_proto),
        principal: Some(principal_to_proto(&signal.principal)),
        received_at_ms: signal.received_at.0,
        consumed_by: signal.consumed_by.as_ref().map(StepId::to_string).unwrap_or_default(),
        with_start: signal.with_start,
    }
    .encode_to_vec()
    .into()
}

/// Decodes a signal that a run received.
pub fn decode_signal(bytes: Bytes) -> Result<SignalState, CodecError> {
    let proto: log::SignalState = decode("signal", bytes)?;
    Ok(SignalState {
        id: proto.id,
        payload: proto.payload.map(payload_from_proto),
        principal: proto.principal.map(principal_from_proto).unwrap_or_default(),
        received_at: Timestamp(proto.received_at_ms),
        consumed_by: optional_step(&proto.consumed_by),
        with_start: proto.with_start,
    })
}

/// Converts a stored step id. An empty text means no step, since no step has an empty id.
pub(super) fn optional_step(text: &str) -> Option<StepId> {
    (!text.is_empty()).then(|| StepId::from(text))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::codec::arbitrary;

    proptest! {
        #[test]
        fn signal_survives_the_state(signal in arbitrary::signal_state()) {
            prop_assert_eq!(decode_signal(encode_signal(&signal)).unwrap(), signal);
        }
    }

    #[test]
    fn values_from_the_future_are_errors() {
        assert_eq!(phase_from_proto(99), Err(CodecError::UnknownValue { what: "phase", value: 99 }));
        assert_eq!(attention_cause_from_proto(0), Err(CodecError::UnknownValue { what: "attention cause", value: 0 }));
        assert_eq!(repair_from_proto(0), Err(CodecError::UnknownValue { what: "repair", value: 0 }));
        assert_eq!(slot_conflict_from_proto(9), Err(CodecError::UnknownValue { what: "slot conflict", value: 9 }));
    }
}
