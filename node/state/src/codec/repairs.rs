//! Converts the repairs that the head of a run keeps.

use quorus_engine::{FailureKey, RecordedRepair, StepId, Timestamp};
use quorus_node_request::wire::SameName;
use quorus_proto::log;

use super::{
    CodecError,
    lifecycle::{optional_step, repair_from_proto},
};

pub(super) fn failure_key_to_proto(key: &FailureKey) -> log::FailureKey {
    log::FailureKey { step: key.step.clone(), kind: key.kind.clone() }
}

pub(super) fn failure_key_from_proto(proto: log::FailureKey) -> FailureKey {
    FailureKey { step: proto.step, kind: proto.kind }
}

pub(super) fn recorded_repair_to_proto(repair: &RecordedRepair) -> log::RecordedRepair {
    log::RecordedRepair {
        repair: repair.repair.to_proto().into(),
        step: repair.step.as_ref().map(StepId::to_string).unwrap_or_default(),
        failure: Some(failure_key_to_proto(&repair.failure)),
        by: repair.by.clone(),
        reason: repair.reason.clone(),
        time_ms: repair.time.0,
    }
}

pub(super) fn recorded_repair_from_proto(proto: log::RecordedRepair) -> Result<RecordedRepair, CodecError> {
    Ok(RecordedRepair {
        repair: repair_from_proto(proto.repair)?,
        step: optional_step(&proto.step),
        failure: proto.failure.map(failure_key_from_proto).unwrap_or_default(),
        by: proto.by,
        reason: proto.reason,
        time: Timestamp(proto.time_ms),
    })
}
