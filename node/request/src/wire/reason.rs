//! The reasons of errors. Programs branch on them, so they never change.

/// A definition has mistakes; they are the field violations.
pub const INVALID_WORKFLOW: &str = "INVALID_WORKFLOW";
/// A request has mistakes; they are the field violations.
pub const INVALID_ARGUMENT: &str = "INVALID_ARGUMENT";
/// The workflow or its version does not exist.
pub const WORKFLOW_NOT_FOUND: &str = "WORKFLOW_NOT_FOUND";
/// The schedule does not exist.
pub const SCHEDULE_NOT_FOUND: &str = "SCHEDULE_NOT_FOUND";
/// The trigger does not exist.
pub const TRIGGER_NOT_FOUND: &str = "TRIGGER_NOT_FOUND";
/// Runs or schedules use the workflow.
pub const WORKFLOW_IN_USE: &str = "WORKFLOW_IN_USE";
/// The run does not exist.
pub const RUN_NOT_FOUND: &str = "RUN_NOT_FOUND";
/// A run with this id exists, and the policy of the request forbids another one.
pub const RUN_EXISTS: &str = "RUN_EXISTS";
/// The trigger does not accept the event that was posted to it.
pub const INVALID_EVENT: &str = "INVALID_EVENT";
/// The sender of an event did not prove its identity.
pub const UNAUTHENTICATED: &str = "UNAUTHENTICATED";
/// The caller has shown no credential, or one that is not accepted.
pub const NOT_LOGGED_IN: &str = "NOT_LOGGED_IN";
/// The caller lacks a permission.
pub const PERMISSION_DENIED: &str = "PERMISSION_DENIED";
/// This node can't find the secret that verifies the sender of an event.
pub const SECRET_UNAVAILABLE: &str = "SECRET_UNAVAILABLE";
/// The trigger is paused, and accepts no events.
pub const TRIGGER_PAUSED: &str = "TRIGGER_PAUSED";
/// The run that the request started has ended and was removed.
pub const RUN_PURGED: &str = "RUN_PURGED";
/// The request id belongs to an earlier request with other content.
pub const REQUEST_ID_REUSED: &str = "REQUEST_ID_REUSED";
/// The run no longer has the value.
pub const PAYLOAD_NOT_FOUND: &str = "PAYLOAD_NOT_FOUND";
/// The run has stored no such file, or it was deleted.
pub const FILE_NOT_FOUND: &str = "FILE_NOT_FOUND";
/// The node may not read the storage of a file, or can't.
pub const STORAGE_NOT_READABLE: &str = "STORAGE_NOT_READABLE";
/// The entry that is to be discarded is not a dead letter.
pub const NO_DEAD_LETTER: &str = "NO_DEAD_LETTER";
/// The item can't be executed again without the rest of its run.
pub const NOT_REDRIVABLE: &str = "NOT_REDRIVABLE";
/// The run has not ended. Only an ended run can be removed, or have an item executed again.
pub const RUN_NOT_ENDED: &str = "RUN_NOT_ENDED";
/// This node has no replica of the shard.
pub const REPLICA_NOT_FOUND: &str = "REPLICA_NOT_FOUND";
/// There are no rules for a secret of this name.
pub const SECRET_NOT_FOUND: &str = "SECRET_NOT_FOUND";
/// There are no access rules of this name.
pub const ACCESS_NOT_FOUND: &str = "ACCESS_NOT_FOUND";
/// The calendar does not exist.
pub const CALENDAR_NOT_FOUND: &str = "CALENDAR_NOT_FOUND";
/// The notifier does not exist.
pub const NOTIFIER_NOT_FOUND: &str = "NOTIFIER_NOT_FOUND";
/// The policy does not exist.
pub const POLICY_NOT_FOUND: &str = "POLICY_NOT_FOUND";
/// Policies deny the workflow or the start.
pub const POLICY_DENIED: &str = "POLICY_DENIED";
/// The limit does not exist.
pub const LIMIT_NOT_FOUND: &str = "LIMIT_NOT_FOUND";
/// The objective does not exist.
pub const SLO_NOT_FOUND: &str = "SLO_NOT_FOUND";
/// The maintenance does not exist.
pub const MAINTENANCE_NOT_FOUND: &str = "MAINTENANCE_NOT_FOUND";
/// The template does not exist, or the namespace may not use it.
pub const TEMPLATE_NOT_FOUND: &str = "TEMPLATE_NOT_FOUND";
/// The run has ended.
pub const RUN_ENDED: &str = "RUN_ENDED";
/// The run is active. Only a run that has ended or needs attention can be retried, restarted or
/// compensated.
pub const RUN_ACTIVE: &str = "RUN_ACTIVE";
/// The run is paused.
pub const RUN_PAUSED: &str = "RUN_PAUSED";
/// The run that is to be replaced was cancelled, but has not ended yet.
pub const RUN_ENDING: &str = "RUN_ENDING";
/// The run's plan has no such step.
pub const UNKNOWN_STEP: &str = "UNKNOWN_STEP";
/// The step does not wait, or waits for something else.
pub const STEP_NOT_WAITING: &str = "STEP_NOT_WAITING";
/// The workflow declares its signals, and this signal is not one of them.
pub const UNKNOWN_SIGNAL: &str = "UNKNOWN_SIGNAL";
/// The run has too many signals that no step has taken.
pub const TOO_MANY_SIGNALS: &str = "TOO_MANY_SIGNALS";
/// The person may neither give this approval nor skip it.
pub const NOT_AN_APPROVER: &str = "NOT_AN_APPROVER";
/// The step starts a workflow that was deleted. The workflow may have had approvals, so it is
/// unknown who may skip the step.
pub const APPROVERS_LOST: &str = "APPROVERS_LOST";
/// The person's identity is not verified, and the cluster refuses unverified approvals.
pub const UNVERIFIED_PRINCIPAL: &str = "UNVERIFIED_PRINCIPAL";
/// Some nodes can't read the format that is to be activated.
pub const NODES_NOT_UPGRADED: &str = "NODES_NOT_UPGRADED";
/// The active format of stored data can't hold what the request asks for.
pub const FORMAT_NOT_ACTIVE: &str = "FORMAT_NOT_ACTIVE";
/// The place for a backup can't be read or written.
pub const BACKUP_UNUSABLE: &str = "BACKUP_UNUSABLE";
/// The target of the backup already contains the backup of another cluster.
pub const BACKUP_OF_ANOTHER: &str = "BACKUP_OF_ANOTHER";
/// The cluster has no node with this number.
pub const NODE_NOT_FOUND: &str = "NODE_NOT_FOUND";
/// The node answers, so it can't be replaced as a lost one.
pub const NODE_ANSWERS: &str = "NODE_ANSWERS";
/// The node does not answer, so it can't hand over its leaderships or replicas, or show its audit log.
pub const NODE_SILENT: &str = "NODE_SILENT";
/// The node is being removed, so it can't be drained.
pub const NODE_LEAVES: &str = "NODE_LEAVES";
/// A shard would be without a majority of its replicas.
pub const NEEDS_MAJORITY: &str = "NEEDS_MAJORITY";
/// No other nodes can have the replicas of the node.
pub const NEEDS_NODES: &str = "NEEDS_NODES";
/// The cluster accepts only encrypted connections.
pub const TLS_REQUIRED: &str = "TLS_REQUIRED";
/// The join token is missing, used, too old, or of another cluster.
pub const JOIN_TOKEN_REFUSED: &str = "JOIN_TOKEN_REFUSED";
/// Some nodes have no certificate, so connections can't be encrypted.
pub const NODES_WITHOUT_CERTIFICATE: &str = "NODES_WITHOUT_CERTIFICATE";
/// The cluster has no issuer of its own that could sign certificates.
pub const NO_ISSUER: &str = "NO_ISSUER";
/// The key of the root certificate is not on the node that got the request.
pub const NO_ROOT_KEY: &str = "NO_ROOT_KEY";
/// Some nodes still have certificates of the issuer that is being replaced.
pub const ROTATION_UNFINISHED: &str = "ROTATION_UNFINISHED";
/// The person has already approved or rejected this step.
pub const ALREADY_DECIDED: &str = "ALREADY_DECIDED";
/// The run has nothing to retry: no step failed or was compensated.
pub const NOT_RETRYABLE: &str = "NOT_RETRYABLE";
/// The run can't be restarted from this step.
pub const NOT_RESTARTABLE: &str = "NOT_RESTARTABLE";
/// The run has nothing to compensate.
pub const NOT_COMPENSABLE: &str = "NOT_COMPENSABLE";
/// The budget of the run's workflow is used up.
pub const BUDGET_EXCEEDED: &str = "BUDGET_EXCEEDED";
/// The run's workflow has no budget that could be raised.
pub const NO_BUDGET: &str = "NO_BUDGET";
/// A dry run is not repaired, and takes no signals.
pub const DRY_RUN: &str = "DRY_RUN";
/// The run's concurrency key can no longer be evaluated.
pub const NO_CONCURRENCY_KEY: &str = "NO_CONCURRENCY_KEY";
/// The run can't move to another version of its workflow, because the versions differ in steps
/// that have already begun.
pub const NOT_MIGRATABLE: &str = "NOT_MIGRATABLE";
/// The request would undo steps behind a point of no return.
pub const POINT_OF_NO_RETURN: &str = "POINT_OF_NO_RETURN";
/// A payload is larger than 2 MiB.
pub const PAYLOAD_TOO_LARGE: &str = "PAYLOAD_TOO_LARGE";
/// The attempt has lost its lease, so what the worker reports about it is ignored.
pub const STALE_LEASE: &str = "STALE_LEASE";
/// This node already handles as many requests as it allows.
pub const OVERLOADED: &str = "OVERLOADED";
/// The namespace has as many open runs as its quota allows.
pub const QUOTA_EXCEEDED: &str = "QUOTA_EXCEEDED";
/// A commit has a definition that belongs to another set.
pub const OWNED_BY_OTHER_SET: &str = "OWNED_BY_OTHER_SET";
/// A commit would delete more definitions than it allows.
pub const TOO_MANY_DELETIONS: &str = "TOO_MANY_DELETIONS";
/// The disk of the shard's leader is almost full, so no new runs are started.
pub const DISK_FULL: &str = "DISK_FULL";
/// This node can't write its audit log, and the request needs it.
pub const AUDIT_UNAVAILABLE: &str = "AUDIT_UNAVAILABLE";
/// The cluster is held, so no run begins or changes.
pub const CLUSTER_HELD: &str = "CLUSTER_HELD";
/// Another cluster was restored from the backup of this one, so this one can't be released.
pub const CLUSTER_REPLACED: &str = "CLUSTER_REPLACED";
/// The cluster was not restored from a backup.
pub const NOT_RESTORED: &str = "NOT_RESTORED";
/// This node can't reach a leader of the shard. The request was not carried out.
pub const NO_LEADER: &str = "NO_LEADER";
/// The leader was lost or silent while it handled the request, which may have been carried out.
pub const OUTCOME_UNKNOWN: &str = "OUTCOME_UNKNOWN";
/// This node is about to stop. The request was not carried out.
pub const DRAINING: &str = "DRAINING";
/// This node has a fault of its own, such as a failed read.
pub const INTERNAL: &str = "INTERNAL";

#[cfg(test)]
mod tests {
    #[test]
    fn every_reason_is_documented() {
        let documented = include_str!("../../../../docs/errors.md");
        let source = include_str!("reason.rs");
        let reasons =
            source.lines().filter_map(|line| line.trim().strip_prefix("pub const ")?.split_once(": &str = \"")?.1.strip_suffix("\";"));
        let reasons: Vec<_> = reasons.filter(|reason| reason.chars().all(|letter| letter.is_ascii_uppercase() || letter == '_')).collect();
        assert!(reasons.len() > 20, "{reasons:?}");
        for reason in reasons {
            assert!(documented.contains(&format!("| `{reason}` |")), "docs/errors.md does not know {reason}");
        }
    }
}
