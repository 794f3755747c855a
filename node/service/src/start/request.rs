//! A request to start a run: what it says, and what every caller has to keep to.

use std::collections::BTreeMap;

use quorus_engine::{DRY_RUN_PREFIX, Payload, Principal, Timestamp};
use quorus_node_leader::mailboxes::{OnConflict, OnReuse};
use quorus_node_request::wire::{RequestContext, errors, from_proto, limits, to_proto};
use quorus_node_state::store::CHANGE_MARK;
use quorus_proto::{REFERENCE_ENCODING, v1};
use quorus_rules::derived_run_id;
use tonic::Status;

use crate::route::other_nodes;

/// A request to start a run.
#[derive(Clone, Default)]
pub struct StartRun {
    /// The namespace of the run and of its workflow. Empty for the default one.
    pub namespace: String,
    /// The name of the workflow.
    pub workflow: String,
    /// The version of the workflow; 0 for the latest.
    pub workflow_version: u64,
    /// The id of the run. Empty for one that follows from the request id.
    pub run_id: String,
    /// Identifies the request, so that its repetitions start nothing. Empty for a random one.
    pub request_id: String,
    /// The input of the run.
    pub input: Option<Payload>,
    /// Labels of the run. Those of the workflow are added.
    pub labels: BTreeMap<String, String>,
    /// What to do if a run with this id is active. `None` for a policy that this version does not
    /// know: the request is refused.
    pub on_conflict: Option<OnConflict>,
    /// What to do if the last run with this id has ended. `None` for a policy that this version
    /// does not know: the request is refused.
    pub on_reuse: Option<OnReuse>,
    /// The run is started with definitions that are at least as new as this revision.
    pub min_revision: u64,
    /// W3C trace context. If empty, that of the request's metadata is used.
    pub traceparent: String,
    /// W3C trace state.
    pub tracestate: String,
    /// Who starts the run.
    pub principal: Principal,
    /// The time by which the run should be done. If the workflow's `expect` is earlier, that one counts.
    pub expected_by: Option<Timestamp>,
    /// True for a dry run. The message `StartRunRequest` has no such field, because an older node would ignore it.
    pub dry_run: bool,
}

impl StartRun {
    /// Fills in what the caller left out, and checks the request. After this, the request is the
    /// same on every node and in every repetition.
    pub(crate) fn complete(&mut self, request_context: &RequestContext) -> Result<(), Status> {
        limits::fill_namespace(&mut self.namespace);
        if self.request_id.is_empty() {
            self.request_id = uuid::Uuid::new_v4().to_string();
        }
        if self.run_id.is_empty() {
            self.run_id = derived_run_id(&self.namespace, &self.request_id);
            if self.dry_run {
                self.run_id = self.run_id.replacen("run-", DRY_RUN_PREFIX, 1);
            }
        }
        if self.dry_run && !self.run_id.starts_with(DRY_RUN_PREFIX) {
            self.run_id.insert_str(0, DRY_RUN_PREFIX);
        }
        if self.traceparent.is_empty() {
            self.traceparent = request_context.metadata("traceparent").unwrap_or_default();
            self.tracestate = request_context.metadata("tracestate").unwrap_or_default();
        }
        limits::check_run_key(&mut self.namespace, &self.run_id)?;
        self.input.as_ref().map_or(Ok(()), |input| limits::check_size("input", input))?;
        let mut violations = Vec::new();
        let mut must = |ok: bool, field: &str, what: &str| violations.extend(errors::violation(ok, field, what));
        must(!self.workflow.is_empty(), "workflow", "is required");
        must(self.request_id.len() <= limits::NAME_CHARS_MAX, "request_id", "has at most 200 characters");
        must(!self.request_id.starts_with(CHANGE_MARK), "request_id", "begins with a control character");
        must(self.labels.len() <= limits::LABELS_MAX, "labels", "has at most 64 entries");
        must(self.on_conflict.is_some(), "on_conflict", "is not a policy that this version knows");
        must(self.on_reuse.is_some(), "on_reuse", "is not a policy that this version knows");
        must(self.input.as_ref().is_none_or(|input| input.encoding != REFERENCE_ENCODING), "input", errors::IS_REFERENCE);
        if let Some(input) = &self.input
            && let Err(fault) = quorus_rules::check_payload(&input.data, &input.encoding)
        {
            must(false, "input", &fault.to_string());
        }
        if violations.is_empty() { Ok(()) } else { Err(errors::invalid(violations)) }
    }
}

impl From<v1::StartRunRequest> for StartRun {
    fn from(message: v1::StartRunRequest) -> Self {
        Self {
            on_conflict: on_conflict(message.on_conflict),
            on_reuse: on_reuse(message.on_reuse),
            namespace: message.namespace,
            workflow: message.workflow,
            workflow_version: message.workflow_version,
            run_id: message.run_id,
            request_id: message.request_id,
            input: message.input.map(from_proto::payload),
            labels: message.labels,
            min_revision: message.min_revision,
            traceparent: message.traceparent,
            tracestate: message.tracestate,
            principal: from_proto::principal(message.principal),
            expected_by: message.expected_by.as_ref().map(from_proto::time),
            dry_run: false,
        }
    }
}

/// Makes the message for another node. What has its default value is left out of it. The message does not say whether
/// this is a dry run: the method does.
impl From<StartRun> for v1::StartRunRequest {
    fn from(start: StartRun) -> Self {
        let on_conflict = match start.on_conflict {
            None | Some(OnConflict::Reject) => v1::ConflictPolicy::Unspecified,
            Some(OnConflict::UseExisting) => v1::ConflictPolicy::UseExisting,
            Some(OnConflict::TerminateExisting) => v1::ConflictPolicy::TerminateExisting,
            Some(OnConflict::CancelExisting) => v1::ConflictPolicy::CancelExisting,
        };
        let on_reuse = match start.on_reuse {
            None | Some(OnReuse::Allow) => v1::ReusePolicy::Unspecified,
            Some(OnReuse::AllowIfFailed) => v1::ReusePolicy::AllowIfFailed,
            Some(OnReuse::Reject) => v1::ReusePolicy::Reject,
        };
        Self {
            namespace: start.namespace,
            workflow: start.workflow,
            workflow_version: start.workflow_version,
            run_id: start.run_id,
            request_id: start.request_id,
            input: start.input.map(other_nodes::payload),
            labels: start.labels,
            on_conflict: on_conflict.into(),
            on_reuse: on_reuse.into(),
            min_revision: start.min_revision,
            traceparent: start.traceparent,
            tracestate: start.tracestate,
            principal: other_nodes::principal(start.principal),
            expected_by: start.expected_by.map(to_proto::time),
            // The node that the client has called does the waiting.
            wait: None,
            summary_only: false,
        }
    }
}

/// The policy for a start while a run with the same id is active; `None` for a number that this
/// version does not know.
fn on_conflict(policy: i32) -> Option<OnConflict> {
    Some(match v1::ConflictPolicy::try_from(policy).ok()? {
        v1::ConflictPolicy::Unspecified | v1::ConflictPolicy::Reject => OnConflict::Reject,
        v1::ConflictPolicy::UseExisting => OnConflict::UseExisting,
        v1::ConflictPolicy::TerminateExisting => OnConflict::TerminateExisting,
        v1::ConflictPolicy::CancelExisting => OnConflict::CancelExisting,
    })
}

/// The policy for a start after a run with the same id has ended; `None` for a number that this
/// version does not know.
fn on_reuse(policy: i32) -> Option<OnReuse> {
    Some(match v1::ReusePolicy::try_from(policy).ok()? {
        v1::ReusePolicy::Unspecified | v1::ReusePolicy::Allow => OnReuse::Allow,
        v1::ReusePolicy::AllowIfFailed => OnReuse::AllowIfFailed,
        v1::ReusePolicy::Reject => OnReuse::Reject,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn another_node_gets_the_same_request() {
        let message = v1::StartRunRequest {
            namespace: "n".into(),
            workflow: "w".into(),
            workflow_version: 2,
            run_id: "r".into(),
            request_id: "q".into(),
            input: Some(v1::Payload { data: "1".into(), encoding: "json".into() }),
            labels: [("a".to_owned(), "b".to_owned())].into(),
            on_conflict: v1::ConflictPolicy::CancelExisting.into(),
            on_reuse: v1::ReusePolicy::AllowIfFailed.into(),
            min_revision: 3,
            traceparent: "t".into(),
            tracestate: "s".into(),
            principal: Some(v1::Principal { subject: "ann".into(), ..v1::Principal::default() }),
            expected_by: Some(prost_types::Timestamp { seconds: 9, nanos: 250_000_000 }),
            ..v1::StartRunRequest::default()
        };
        assert_eq!(v1::StartRunRequest::from(StartRun::from(message.clone())), message);
        let empty = v1::StartRunRequest::default();
        assert_eq!(v1::StartRunRequest::from(StartRun::from(empty.clone())), empty);
    }
}
