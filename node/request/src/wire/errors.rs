//! Errors of the API. Each has a gRPC code, a reason from a fixed list, and says what to do.
//! `docs/errors.md` has the table.

use std::{error::Error as _, time::Duration};

use quorus_proto::v1;
use quorus_raft::NoAddress;
pub use quorus_rules::violation;
use tonic::{Code, Status};
use tonic_types::StatusExt;

use super::details;
pub use super::reason;

/// The domain of the reasons in `google.rpc.ErrorInfo`.
pub const DOMAIN: &str = "quorus.dev";

/// The violation if a request contains a reference from an earlier response in place of a value.
pub const IS_REFERENCE: &str = "is a reference to a value, not the value; get it with GetPayload";

/// The metadata of an error from [`too_busy`] that has the wait, in milliseconds.
const WAITED: &str = "quorus-waited-ms";

/// The metadata that marks an error from [`not_ready`].
const NOT_READY: &str = "quorus-not-ready";

/// Builds an error with a reason and no further details.
pub fn status(code: Code, reason: &str, message: impl Into<String>) -> Status {
    details::refusal(code, reason, message, Vec::new(), None)
}

/// Marks an error whose message says what to do, so that a client adds no advice of its own.
pub fn with_remedy(error: &Status) -> Status {
    details::with_entry(error, quorus_proto::HAS_REMEDY_DETAIL, "true")
}

/// True for an error that [`with_remedy`] has marked.
pub fn has_remedy(error: &Status) -> bool {
    error.get_details_error_info().is_some_and(|info| info.metadata.contains_key(quorus_proto::HAS_REMEDY_DETAIL))
}

/// Builds the error for an approver whose request has none of the roles that the step wants.
pub fn lacks_role(message: String) -> Status {
    details::with_entry(&status(Code::PermissionDenied, reason::NOT_AN_APPROVER, message), quorus_proto::LACKS_ROLE_DETAIL, "true")
}

/// Adds what is wrong without the advice of the message, for callers who give other advice.
pub fn with_cause(error: &Status, cause: &str) -> Status {
    details::with_entry(error, CAUSE, cause)
}

/// What [`with_cause`] has added, or else the whole message.
pub fn cause_of(error: &Status) -> String {
    error.get_details_error_info().and_then(|mut info| info.metadata.remove(CAUSE)).unwrap_or_else(|| error.message().to_owned())
}

/// The name of the cause in the metadata of an error.
const CAUSE: &str = "cause";

/// Builds the error for a request with mistakes. A violation is the field, and what is wrong with
/// it.
pub fn invalid(violations: Vec<(String, String)>) -> Status {
    let listed = details::listed(&violations);
    let mut message = violations.iter().take(listed).map(|(field, what)| format!("{field}: {what}")).collect::<Vec<_>>().join("; ");
    if listed < violations.len() {
        message = format!("{} mistakes, the first {listed}: {message}", violations.len());
    }
    details::refusal(Code::InvalidArgument, reason::INVALID_ARGUMENT, message, violations, None)
}

/// Builds the error for a request with one mistake.
pub fn invalid_field(field: &str, what: impl Into<String>) -> Status {
    invalid(vec![(field.to_owned(), what.into())])
}

/// Refuses a request unless a field is `ok`.
pub fn must(ok: bool, field: &str, what: &str) -> Result<(), Status> {
    must_all(&[(ok, field, what)])
}

/// Like [`must`] for several fields. The error names all that are wrong.
pub fn must_all(rules: &[(bool, &str, &str)]) -> Result<(), Status> {
    let violations: Vec<_> = rules.iter().filter_map(|&(ok, field, what)| violation(ok, field, what)).collect();
    if violations.is_empty() { Ok(()) } else { Err(invalid(violations)) }
}

/// Builds the error for a definition with mistakes. Warnings are left out.
pub fn invalid_workflow(problems: &[v1::Problem]) -> Status {
    let mistakes: Vec<_> = problems.iter().filter(|problem| !problem.warning).map(mistake).collect();
    let first = mistakes.first().map(|(path, what)| format!("{path}: {what}")).unwrap_or_default();
    let message = match (mistakes.len(), details::listed(&mistakes)) {
        (1, _) => format!("the workflow has a mistake: {first}"),
        (count, listed) if listed == count => format!("the workflow has {count} mistakes; the first: {first}"),
        (count, listed) => format!("the workflow has {count} mistakes ({listed} are listed, PlanWorkflow shows all); the first: {first}"),
    };
    details::refusal(Code::InvalidArgument, reason::INVALID_WORKFLOW, message, mistakes, None)
}

/// Converts a mistake in a definition to a violation: its path, and a text with line, column and
/// hint.
fn mistake(problem: &v1::Problem) -> (String, String) {
    let place = if problem.line > 0 { format!("{}:{}: ", problem.line, problem.column) } else { String::new() };
    let hint = if problem.hint.is_empty() { String::new() } else { format!(" ({})", problem.hint) };
    (problem.path.clone(), format!("{place}{}{hint}", problem.message))
}

/// Builds an error with a delay, after which the caller may retry.
pub fn retry_later(code: Code, reason: &str, message: impl Into<String>, after: Duration) -> Status {
    details::refusal(code, reason, message, Vec::new(), Some(after))
}

/// Builds the error for a request to a node that is not ready, and that holds as many requests as it may.
pub fn not_ready() -> Status {
    let message = "this node can't carry out the requests that it holds; ask another one";
    let mut status = retry_later(Code::Unavailable, reason::NO_LEADER, message, Duration::from_millis(200));
    status.metadata_mut().insert(NOT_READY, 1.into());
    status
}

/// True for an error from [`not_ready`], also from another node.
pub(crate) fn is_not_ready(status: &Status) -> bool {
    status.metadata().contains_key(NOT_READY)
}

/// Builds the error NO_LEADER: this node can't reach a leader of the shard. The number of a group names its first shard.
pub fn no_leader(shard: u32) -> Status {
    let message = format!("the group of shard {shard} has no leader that this node can reach; a majority of its nodes may be down");
    retry_later(Code::Unavailable, reason::NO_LEADER, message, Duration::from_millis(200))
}

/// Builds the error that ends a watch on a node which is behind the others.
pub fn behind() -> Status {
    let message = "this node does not learn of changes at the moment; watch the run at another node";
    retry_later(Code::Unavailable, reason::NO_LEADER, message, Duration::from_millis(200))
}

/// Builds the error for a request whose leader is alive, but can't be called from this node.
pub fn cut_off(leader: u64) -> Status {
    let message = format!("this node can't reach node {leader}, which leads; ask another node, and check the network between the two");
    retry_later(Code::Unavailable, reason::NO_LEADER, message, Duration::from_millis(200))
}

/// Builds the error for a request to a node without a known address. A new node can lead before this one has learned its address from
/// group 0.
pub fn no_address(missing: NoAddress) -> Status {
    let message = format!("{missing}; if that node has just joined, try again, or ask another node");
    retry_later(Code::Unavailable, reason::NO_LEADER, message, Duration::from_millis(200))
}

/// Builds the error of a node that waits for a format in which it serves.
pub fn format_not_served(active: impl std::fmt::Display) -> Status {
    let message =
        format!("the cluster still has {active}, which this version does not serve; `quorus cluster status` says what it waits for");
    retry_later(Code::Unavailable, reason::NO_LEADER, message, Duration::from_millis(200))
}

/// Builds the error for a request that was sent to the wrong cluster.
pub fn misdirected(own: &str, meant: &str) -> Status {
    let message = format!(
        "this node belongs to cluster {own}, but the request is for cluster {meant}. If a client sent it, its endpoints are of two clusters: correct them"
    );
    retry_later(Code::Unavailable, reason::NO_LEADER, message, Duration::from_millis(200))
}

/// Builds the error for a request that was sent to the wrong node of the cluster.
pub fn for_other_node(own: u64, meant: u64) -> Status {
    let message = format!("the address of node {meant} leads to node {own}: nodes may have changed their addresses");
    retry_later(Code::Unavailable, reason::NO_LEADER, message, Duration::from_millis(200))
}

/// Builds the error for a request that came over a connection without encryption.
pub fn tls_required() -> Status {
    let message =
        "this needs an encrypted connection: clients use endpoints with https:// and QUORUS_CA_FILE, nodes that join use --token-file";
    status(Code::FailedPrecondition, reason::TLS_REQUIRED, message)
}

/// Builds the error for a request that may have been carried out.
pub fn outcome_unknown() -> Status {
    let message =
        "the shard's leader was lost or did not answer, so the request may have been carried out; repeat it with the same request id";
    retry_later(Code::Unavailable, reason::OUTCOME_UNKNOWN, message, Duration::from_millis(200))
}

/// The header of a refusal that is meant for a removed node, and not for the client whose request it has forwarded.
const NODE_REMOVED: &str = "quorus-node-removed";

/// Builds the error for a call with the certificate of a node that was removed.
pub fn node_removed(node: u64) -> Status {
    let message = format!(
        "this is the certificate of node {node}, which was removed from the cluster: to come back, it joins as a new node, with an empty \
         data folder"
    );
    let mut status = status(Code::Unauthenticated, reason::NOT_LOGGED_IN, message);
    status.metadata_mut().insert(NODE_REMOVED, node.into());
    status
}

/// The header of a refusal that is meant for a node whose certificate is not accepted, and not for its client.
const NO_NODE: &str = "quorus-no-node";

/// Builds the error for a caller of an internal method that is not a node.
pub fn no_node() -> Status {
    let message = "only nodes of this cluster may call this method, and the caller has not shown the certificate of one. \
                   `quorus trust status` lists the nodes with a certificate";
    let mut status = status(Code::Unauthenticated, reason::NOT_LOGGED_IN, message);
    status.metadata_mut().insert(NO_NODE, 1.into());
    status
}

/// The error to pass on after a call to another node has failed. The answer of that node stays as it is, with two
/// exceptions that clients would take for a final refusal. A broken connection, which the transport reports with any
/// code, becomes OUTCOME_UNKNOWN. The refusal of this node's own certificate becomes DRAINING.
pub fn of_other_node(status: Status) -> Status {
    if status.metadata().contains_key(NODE_REMOVED) {
        let message = "this node was removed from the cluster; use another one";
        return retry_later(Code::Unavailable, reason::DRAINING, message, Duration::from_millis(100));
    }
    if status.metadata().contains_key(NO_NODE) {
        let message = "another node does not accept the certificate of this one; use another node, and see `quorus trust status`";
        return retry_later(Code::Unavailable, reason::DRAINING, message, Duration::from_millis(100));
    }
    // A status without a source may be of the transport, too: the answer ended early, or an older node passed it on.
    let may_be_transport =
        matches!(status.code(), Code::Unavailable | Code::Cancelled | Code::Unknown | Code::Internal | Code::ResourceExhausted);
    if status.source().is_some() || (may_be_transport && reason_of(&status).is_none()) {
        tracing::debug!(cause = quorus_node_base::causes::of_call(&status), "another node did not answer a call");
        return outcome_unknown();
    }
    status
}

/// Builds the error for a request above the limit of its kind; `what` names the kind.
pub fn overloaded(what: &str) -> Status {
    retry_later(Code::ResourceExhausted, reason::OVERLOADED, format!("too many {what} at a time on this node"), Duration::from_millis(100))
}

/// Builds the error for the start of a run on a node whose runs wait for `wait`. `after` is the time until it may be repeated.
/// `slow_disk` says that its disk is slow.
pub fn too_busy(wait: Duration, slow_disk: Option<&str>, after: Duration) -> Status {
    let waits = format!("each decision of its runs waits for {} ms (`limits.wait`)", wait.as_millis());
    let message = match slow_disk {
        Some(slow_disk) => format!("on this node {slow_disk}, so {waits}. Check the disks that `quorus cluster status` names"),
        None => format!("this node has more work than it can do: {waits}. Start fewer runs, or add nodes"),
    };
    let status = retry_later(Code::ResourceExhausted, reason::OVERLOADED, message, after);
    let mut status = if slow_disk.is_some() { with_remedy(&status) } else { status };
    status.metadata_mut().insert(WAITED, u64::try_from(wait.as_millis()).unwrap_or(u64::MAX).into());
    status
}

/// The wait of an error from [`too_busy`]. `None` for all others, such as the limit of one namespace or identity.
pub(crate) fn waited_of(status: &Status) -> Option<Duration> {
    status.metadata().get(WAITED)?.to_str().ok()?.parse().ok().map(Duration::from_millis)
}

/// Builds the error for the start of a run in a namespace that has started as many as it may. `after` is the time until it
/// may start the next one.
pub fn too_many_starts(namespace: &str, most: u32, after: Duration) -> Status {
    let message = format!("too many starts in namespace {namespace:?} in this second; the node's operator allows {most} (`limits.starts`)");
    retry_later(Code::ResourceExhausted, reason::OVERLOADED, message, after)
}

/// Builds the error for the start of a run in a namespace that has used up its quota of open runs. `runs` are open in the
/// shards that this node leads, where `part` of the quota is allowed. There is no delay to retry after, because runs may take
/// days.
pub fn quota_exceeded(namespace: &str, runs: u64, part: u64, quota: u64) -> Status {
    let message = format!(
        "namespace {namespace:?} has {runs} open runs in the shards that this node leads, and may have {part} there, its part of the quota \
         of {quota}. Wait until runs end, or ask the operator of the nodes to raise `limits.open_runs`; `quorus runs list --status open` shows them"
    );
    status(Code::ResourceExhausted, reason::QUOTA_EXCEEDED, message)
}

/// Builds the error for a start that is refused because this node's disk is almost full. The message
/// says where, and what to do. There is no delay to retry after, because people have to make room.
pub fn disk_full(message: String) -> Status {
    status(Code::ResourceExhausted, reason::DISK_FULL, message)
}

/// Builds the error for a request that is refused because it could not be written into the audit log. Another
/// node may answer it.
pub fn audit_unavailable(fault: &str) -> Status {
    retry_later(Code::Unavailable, reason::AUDIT_UNAVAILABLE, format!("the audit log of this node: {fault}"), Duration::from_secs(1))
}

/// Builds the error for a change of a run while the cluster is held.
pub fn cluster_held(reason: &str, is_superseded: bool) -> Status {
    let message = format!("the cluster is held, so no run begins or changes: {}", quorus_text::hold(reason, is_superseded));
    status(Code::FailedPrecondition, reason::CLUSTER_HELD, message)
}

/// Builds the error for a run that does not exist.
pub fn run_not_found(namespace: &str, run_id: &str) -> Status {
    status(Code::NotFound, reason::RUN_NOT_FOUND, format!("there is no run {run_id:?} in namespace {namespace:?}"))
}

/// Builds the error for a repeated start request whose run has ended and was removed.
pub fn run_purged(run_id: &str, uid: quorus_engine::RunUid) -> Status {
    let message = format!("the request started run {run_id:?} ({uid}), which has ended and is not kept any more; nothing was started now");
    status(Code::NotFound, reason::RUN_PURGED, message)
}

/// Builds the error for a start request whose id has already started a run with another workflow,
/// version or input.
pub fn request_id_reused(request_id: &str, run_id: &str) -> Status {
    let message = format!(
        "request id {request_id:?} has started run {run_id:?} already, of another workflow or version, or with another input; nothing was started now. Use a new request id"
    );
    status(Code::AlreadyExists, reason::REQUEST_ID_REUSED, message)
}

/// Builds the error for removing a run that is active, or whose end another run has yet to learn.
pub fn run_not_ended(run_id: &str) -> Status {
    let message = format!("run {run_id:?} has not ended, or another run does not know of its end yet; it can be removed after that");
    status(Code::FailedPrecondition, reason::RUN_NOT_ENDED, message)
}

/// The error for a page token that no list has returned.
pub fn bad_page_token() -> Status {
    status(Code::InvalidArgument, reason::INVALID_ARGUMENT, "page_token: is not one that a list returned")
}

/// Builds the error for a workflow that does not exist. Version 0 means any.
pub fn workflow_not_found(namespace: &str, name: &str, version: u64) -> Status {
    let version = if version == 0 { String::new() } else { format!(" version {version} of") };
    status(Code::NotFound, reason::WORKFLOW_NOT_FOUND, format!("there is no{version} workflow {name:?} in namespace {namespace:?}"))
}

/// Builds the error for a fault of this node, and logs the fault.
pub fn internal(error: &(dyn std::error::Error + 'static)) -> Status {
    tracing::error!(error, "request failed by a fault of the node");
    status(Code::Internal, reason::INTERNAL, format!("the node has a fault: {error}"))
}

/// The reason of an error; `None` if it has none or is from another domain.
pub fn reason_of(status: &Status) -> Option<String> {
    let info = status.get_details_error_info()?;
    (info.domain == DOMAIN).then_some(info.reason)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_status_carries_its_reason_and_what_to_do() {
        let status = no_leader(3);
        assert_eq!(status.code(), Code::Unavailable);
        assert_eq!(reason_of(&status).as_deref(), Some("NO_LEADER"));
        assert!(status.get_details_retry_info().unwrap().retry_delay.is_some());
    }

    #[test]
    fn forty_mistakes_are_told_once_and_the_rest_is_counted() {
        let problem = |index| v1::Problem {
            path: format!("spec.steps[{index}].needs[0]"),
            message: "there is no step `biuld`".to_owned(),
            hint: "did you mean `build`?".to_owned(),
            line: 7,
            column: 3,
            ..v1::Problem::default()
        };
        let status = invalid_workflow(&(0..40).map(problem).collect::<Vec<_>>());
        let listed = status.get_details_bad_request().unwrap().field_violations;
        let count = listed.len();
        assert!((15..40).contains(&count), "{count}");
        assert_eq!(listed[1].description, "7:3: there is no step `biuld` (did you mean `build`?)");
        assert!(
            status
                .message()
                .starts_with(&format!("the workflow has 40 mistakes ({count} are listed, PlanWorkflow shows all); the first: "))
        );
        assert!(!status.message().contains("steps[1]"), "the others are only in the details");

        let status = invalid_workflow(&[problem(0)]);
        assert!(status.message().starts_with("the workflow has a mistake: spec.steps[0].needs[0]: 7:3: there"), "{}", status.message());
    }

    #[test]
    fn every_mistake_of_a_request_is_named() {
        let status = invalid(vec![("run_id".into(), "is too long".into()), ("workflow".into(), "is required".into())]);
        let violations = status.get_details_bad_request().unwrap().field_violations;
        assert_eq!(violations.iter().map(|violation| violation.field.as_str()).collect::<Vec<_>>(), ["run_id", "workflow"]);
    }
}
