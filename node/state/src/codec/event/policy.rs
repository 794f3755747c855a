//! Converts the event that records the violation of a policy.

use quorus_engine::{EventKind, PolicyMode, PolicyVerdict, PolicyViolation, StepId};
use quorus_proto::log;

use crate::codec::{CodecError, principal_from_proto, principal_to_proto};

pub(super) fn violated_to_proto(step: String, violation: &PolicyViolation) -> log::PolicyViolated {
    let PolicyViolation { policy, revision, mode, verdict, message, owner, runbook, reason, by } = violation.clone();
    let mode = match mode {
        PolicyMode::DryRun => log::PolicyMode::DryRun,
        PolicyMode::Warn => log::PolicyMode::Warn,
        PolicyMode::Enforce => log::PolicyMode::Enforce,
    };
    let verdict = match verdict {
        PolicyVerdict::Violated => log::PolicyVerdict::Violated,
        PolicyVerdict::Denied => log::PolicyVerdict::Denied,
        PolicyVerdict::Excepted => log::PolicyVerdict::Excepted,
        PolicyVerdict::Overridden => log::PolicyVerdict::Overridden,
    };
    let by = by.as_ref().map(principal_to_proto);
    log::PolicyViolated { step, policy, revision, mode: mode.into(), verdict: verdict.into(), message, owner, runbook, reason, by }
}

pub(super) fn violated_from_proto(event: log::PolicyViolated) -> Result<EventKind, CodecError> {
    let mode = match event.mode() {
        log::PolicyMode::DryRun => PolicyMode::DryRun,
        log::PolicyMode::Warn => PolicyMode::Warn,
        log::PolicyMode::Enforce => PolicyMode::Enforce,
        log::PolicyMode::Unspecified => return Err(CodecError::UnknownKind { what: "mode of a policy" }),
    };
    let verdict = match event.verdict() {
        log::PolicyVerdict::Violated => PolicyVerdict::Violated,
        log::PolicyVerdict::Denied => PolicyVerdict::Denied,
        log::PolicyVerdict::Excepted => PolicyVerdict::Excepted,
        log::PolicyVerdict::Overridden => PolicyVerdict::Overridden,
        log::PolicyVerdict::Unspecified => return Err(CodecError::UnknownKind { what: "verdict of a policy" }),
    };
    let log::PolicyViolated { step, policy, revision, message, owner, runbook, reason, by, .. } = event;
    let violation = PolicyViolation { policy, revision, mode, verdict, message, owner, runbook, reason, by: by.map(principal_from_proto) };
    Ok(EventKind::PolicyViolated { step: (!step.is_empty()).then(|| StepId(step.into())), violation: Box::new(violation) })
}
