//! Converts the event that records the violation of a policy.

use quorus_engine::{EventKind, PolicyMode, PolicyVerdict, PolicyViolation, StepId};
use quorus_node_request::wire::SameName;
use quorus_proto::log;

use crate::codec::{CodecError, principal_from_proto, principal_to_proto};

pub(super) fn violated_to_proto(step: String, violation: &PolicyViolation) -> log::PolicyViolated {
    let PolicyViolation { policy, revision, mode, verdict, message, owner, runbook, reason, by } = violation.clone();
    let mode: log::PolicyMode = mode.to_proto();
    let verdict: log::PolicyVerdict = verdict.to_proto();
    let by = by.as_ref().map(principal_to_proto);
    log::PolicyViolated { step, policy, revision, mode: mode.into(), verdict: verdict.into(), message, owner, runbook, reason, by }
}

pub(super) fn violated_from_proto(event: log::PolicyViolated) -> Result<EventKind, CodecError> {
    let mode = PolicyMode::from_proto(event.mode()).ok_or(CodecError::UnknownKind { what: "mode of a policy" })?;
    let verdict = PolicyVerdict::from_proto(event.verdict()).ok_or(CodecError::UnknownKind { what: "verdict of a policy" })?;
    let log::PolicyViolated { step, policy, revision, message, owner, runbook, reason, by, .. } = event;
    let violation = PolicyViolation { policy, revision, mode, verdict, message, owner, runbook, reason, by: by.map(principal_from_proto) };
    Ok(EventKind::PolicyViolated { step: (!step.is_empty()).then(|| StepId(step.into())), violation: Box::new(violation) })
}
