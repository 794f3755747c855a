//! Converts values of the engine and the store to messages for clients.

use std::collections::BTreeMap;

use prost_types::Timestamp as WireTime;
use quorus_engine::{
    Compensation, Failure, Parent, Payload, Principal, RecordedRepair, RunHead, RunInfo, RunStatus, SignalKey, SignalState, StepId,
    StepStatus, Timestamp,
};
use quorus_proto::{log, peer, v1};

use super::SameName;
use crate::caller;

/// Stands for a payload that the caller may not see. It is JSON.
const HIDDEN: &[u8] = br#""[redacted]""#;

/// Converts a time to its protobuf message.
pub fn time(time: Timestamp) -> WireTime {
    quorus_proto::time::timestamp(time.0)
}

/// True if the caller may not see data of runs.
pub fn hides_data() -> bool {
    caller::serving(|serving| serving.hides_data) == Some(true)
}

/// A text that is computed from data of runs, such as the key of a limit or a search value, as the caller may see it.
pub fn key(key: &str) -> String {
    if !key.is_empty() && hides_data() { "[redacted]" } else { key }.to_owned()
}

/// Converts a payload without copying its data. A caller who may not see data of runs gets [`HIDDEN`].
pub fn payload(payload: &Payload) -> v1::Payload {
    if hides_data() {
        return v1::Payload { data: HIDDEN.into(), encoding: String::new() };
    }
    v1::Payload { data: payload.data.clone(), encoding: payload.encoding.clone() }
}

/// Converts a principal to its protobuf message.
pub fn principal(principal: &Principal) -> v1::Principal {
    let Principal { subject, roles, issuer, verified, poster } = principal.clone();
    v1::Principal { subject, roles, issuer, verified, poster }
}

/// Converts what a step knows of a child run.
pub fn child_state(child: &quorus_engine::ChildState) -> v1::ChildState {
    let status = match (child.ended, child.started) {
        (Some(status), _) => run_status(status),
        (None, true) => v1::RunStatus::Running,
        (None, false) => v1::RunStatus::Unspecified,
    };
    v1::ChildState { run_id: child.run_id.clone(), run_uid: child.uid.to_string(), status: status.into(), workflow: child.workflow.clone() }
}

/// Converts a stored principal.
pub fn stored_principal(principal: log::Principal) -> v1::Principal {
    let log::Principal { subject, roles, issuer, verified, poster } = principal;
    v1::Principal { subject, roles, issuer, verified, poster }
}

/// Converts a failure to its protobuf message.
pub fn failure(failure: &Failure) -> v1::Failure {
    v1::Failure {
        r#type: failure.kind.clone(),
        message: failure.message.clone(),
        details: failure.details.as_ref().map(payload),
        non_retryable: failure.non_retryable,
        nothing_done: failure.nothing_done,
        retry_after_ms: failure.retry_after.map_or(0, |after| after.0),
    }
}

/// Converts the status of a run.
pub fn run_status(status: RunStatus) -> v1::RunStatus {
    status.to_proto()
}

/// Converts the status of a step.
pub fn step_status(status: StepStatus) -> v1::StepStatus {
    status.to_proto()
}

/// Converts a run, without its steps, input and output.
#[allow(clippy::needless_update, reason = "what only other answers fill stays empty, also what is added later")]
pub fn run_summary(shard: u32, info: &RunInfo, head: &RunHead) -> v1::Run {
    let (version, steps_total) =
        head.migrated.as_ref().map_or((info.version, info.steps_total), |migrated| (migrated.version, migrated.steps_total));
    v1::Run {
        namespace: info.namespace.clone(),
        run_id: info.run_id.clone(),
        run_uid: info.uid.to_string(),
        workflow: info.workflow.clone(),
        workflow_version: version,
        status: run_status(head.status).into(),
        started_at: Some(time(head.started_at)),
        ended_at: head.ended_at.map(time),
        input: None,
        output: None,
        failure: head.failure.as_ref().map(failure),
        labels: info.labels.clone(),
        started_by: Some(principal(&info.principal)),
        sequence: head.seq,
        steps_total,
        steps_ended: head.steps_ended,
        steps: Vec::new(),
        shard,
        traceparent: info.traceparent.clone(),
        paused: head.paused_by.is_some(),
        parent: info.parent.as_ref().map(|parent| v1::RunParent {
            namespace: parent.namespace.clone(),
            run_id: parent.run_id.clone(),
            run_uid: parent.uid.to_string(),
            step: parent.step.clone(),
        }),
        compensation: compensation(head).into(),
        undone: Vec::new(),
        stopped_by: head.cancelled_by.as_ref().map(decision),
        paused_by: head.paused_by.as_ref().map(decision),
        unread_signals: head.signals_unread,
        usage: head.usage.clone(),
        budget: head.spent.as_ref().map(|spent| v1::RunBudget {
            unit: spent.unit.clone(),
            used: spent.used,
            limit: spent.limit,
            exceeded: true,
        }),
        expected_by: head.expected_by.map(time),
        late_since: head.late_since.map(time),
        blocked: head.blocked > 0,
        repaired: !head.repairs.is_empty(),
        repairs: head.repairs.iter().map(repair).collect(),
        dry_run: info.dry_run,
        data_hidden: hides_data(),
        search: head.search.iter().map(|(name, value)| (name.clone(), key(value))).collect(),
        ..v1::Run::default()
    }
}

/// Counts the signals of a run that no step has taken, by name.
pub fn unread(signals: &BTreeMap<SignalKey, SignalState>) -> Vec<v1::UnreadSignals> {
    let mut unread: Vec<v1::UnreadSignals> = Vec::new();
    for (key, signal) in signals.iter().filter(|(_, signal)| signal.consumed_by.is_none()) {
        match unread.last_mut().filter(|last| last.name == *key.name) {
            Some(last) => last.count += 1,
            None => unread.push(v1::UnreadSignals { name: key.name.to_string(), count: 1, since: Some(time(signal.received_at)) }),
        }
    }
    unread
}

/// Converts a repair that the head of a run keeps.
fn repair(repair: &RecordedRepair) -> v1::RunRepair {
    v1::RunRepair {
        repair: repair.repair.name().to_owned(),
        step: repair.step.as_ref().map(ToString::to_string).unwrap_or_default(),
        failure_type: repair.failure.kind.clone(),
        failed_step: repair.failure.step.clone(),
        by: repair.by.clone(),
        reason: repair.reason.clone(),
        time: Some(time(repair.time)),
    }
}

/// Converts how far the compensation of a run is.
fn compensation(head: &RunHead) -> v1::CompensationState {
    match head.compensation {
        Compensation::None => v1::CompensationState::Unspecified,
        Compensation::Running if head.status.is_final() => v1::CompensationState::Incomplete,
        Compensation::Running => v1::CompensationState::Running,
        Compensation::Completed => v1::CompensationState::Completed,
    }
}

/// Converts the principal and the reason of a decision.
fn decision((who, reason): &(Principal, String)) -> v1::Decision {
    v1::Decision { principal: Some(principal(who)), reason: reason.clone(), ..v1::Decision::default() }
}

/// The request that asks a parent whether it needs its child run.
pub fn question_to_parent(parent: &Parent) -> peer::LookAtRunRequest {
    peer::LookAtRunRequest {
        namespace: parent.namespace.clone(),
        run_id: parent.run_id.clone(),
        run_uid: parent.uid.to_bytes().to_vec().into(),
        child_step: StepId::from(parent.step.as_str()).planned().to_owned(),
    }
}

/// Converts the end of a child run, for the parent on another shard.
pub fn child_end(head: &RunHead) -> peer::ChildEnd {
    peer::ChildEnd {
        status: run_status(head.status).into(),
        output: head.output.as_ref().map(payload),
        failure: head.failure.as_ref().map(failure),
        no_return: head.no_return > 0,
        unknown_result: head.unknown_result,
    }
}

/// Converts the violation of a policy.
pub fn violation(violation: &quorus_engine::PolicyViolation) -> v1::PolicyViolation {
    let quorus_engine::PolicyViolation { policy, revision, mode, verdict, message, owner, runbook, reason, by } = violation.clone();
    let (mode, verdict) = (mode.name().to_owned(), verdict.name().to_owned());
    v1::PolicyViolation { policy, revision, mode, verdict, message, owner, runbook, reason, by: by.as_ref().map(principal) }
}
