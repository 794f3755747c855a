//! Finds what policies have denied. A denied step is in the failure of its run. A denied start or workflow is only in
//! the audit log, which does not name the policy.

use std::time::{Duration, Instant};

use prost_types::Timestamp;
use quorus_engine::{denying_policies, failed_step, failure_type};
use quorus_language::DEFAULT_NAMESPACE;
use quorus_node_request::wire::errors::reason;
use quorus_proto::{
    time::{millis, timestamp},
    v1::{self, PolicyPoint},
};
use quorus_views::report::Period;
use tonic::{Code, Status};

use crate::{calls::Calls, params::ALL_NAMESPACES};

/// The largest number of denied runs that are read.
const DENIALS_READ: usize = 1000;
/// No further call begins after this time.
const SEARCH_TIME: Duration = Duration::from_millis(400);

/// Something that a policy has denied.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Denial {
    pub(super) time: Timestamp,
    /// Whether a workflow, a start or a step was denied.
    pub(super) at: PolicyPoint,
    /// Empty if it is not known.
    pub(super) policy: String,
    pub(super) message: String,
    pub(super) namespace: String,
    pub(super) workflow: String,
    /// The id, the uid and the step of the run. Empty if no run began.
    pub(super) run_id: String,
    pub(super) run_uid: String,
    pub(super) step: String,
    /// Who started the run, or made the call.
    pub(super) by: String,
}

/// The denials of a period in one namespace, or in all.
#[derive(Debug, Default)]
pub(super) struct Denials {
    /// The newest first.
    pub(super) found: Vec<Denial>,
    /// What is missing, and why.
    pub(super) gaps: Vec<String>,
}

pub(super) async fn read(api: &Calls, namespace: &str, period: Period) -> Denials {
    let deadline = Instant::now() + SEARCH_TIME;
    let (steps, calls) = tokio::join!(of_steps(api, namespace, period, deadline), of_calls(api, namespace, period, deadline));
    let mut all = Denials::default();
    for (what, read) in [("Denied steps", steps), ("Denied starts and workflows", calls)] {
        match read {
            Ok(Denials { found, gaps }) => {
                all.found.extend(found);
                all.gaps.extend(gaps);
            }
            Err(status) if status.code() == Code::PermissionDenied => all.gaps.push(format!("{what} are hidden: {}.", status.message())),
            Err(status) => all.gaps.push(format!("{what} can't be read: {}.", status.message())),
        }
    }
    all.found.sort_by_key(|denial| std::cmp::Reverse(millis(denial.time)));
    all
}

async fn of_steps(api: &Calls, namespace: &str, period: Period, deadline: Instant) -> Result<Denials, Status> {
    let mut request = v1::ListRunsRequest {
        namespace: namespace.to_owned(),
        filter: format!("error={} dry_run=false", failure_type::POLICY_DENIED),
        started_after: Some(timestamp(period.since)),
        page_size: DENIALS_READ as u32,
        ..v1::ListRunsRequest::default()
    };
    let mut denials = Denials::default();
    loop {
        let page = api.runs().list_runs(request.clone()).await?.into_inner();
        denials.found.extend(page.runs.iter().flat_map(of_run));
        if page.next_page_token.is_empty() {
            return Ok(denials);
        }
        if denials.found.len() >= DENIALS_READ || Instant::now() >= deadline {
            denials.gaps.push("Only the newest runs were searched. Choose a shorter time to search all.".to_owned());
            return Ok(denials);
        }
        request.page_token = page.next_page_token;
    }
}

/// The denials in the failure of a run: one for each policy that its message names.
fn of_run(run: &v1::Run) -> Vec<Denial> {
    let failure = run.failure.as_ref().map_or("", |failure| &failure.message);
    let (step, rest) = failed_step(failure).map_or((String::new(), failure), |(step, rest)| (step.to_string(), rest));
    let unnamed = Denial {
        time: run.ended_at.or(run.started_at).unwrap_or_default(),
        at: PolicyPoint::Step,
        namespace: run.namespace.clone(),
        workflow: run.workflow.clone(),
        run_id: run.run_id.clone(),
        run_uid: run.run_uid.clone(),
        step,
        by: run.started_by.as_ref().map(|by| by.subject.clone()).unwrap_or_default(),
        ..Denial::default()
    };
    let named = |(policy, message): (&str, &str)| Denial { policy: policy.to_owned(), message: message.to_owned(), ..unnamed.clone() };
    let found: Vec<_> = denying_policies(rest).map(named).collect();
    if found.is_empty() { vec![unnamed] } else { found }
}

async fn of_calls(api: &Calls, namespace: &str, period: Period, deadline: Instant) -> Result<Denials, Status> {
    let mut denials = Denials::default();
    let mut silent = Vec::new();
    let mut request = v1::ListAuditEntriesRequest {
        since: Some(timestamp(period.since)),
        verdict: "failed".to_owned(),
        newest_first: true,
        page_size: DENIALS_READ as u32,
        ..v1::ListAuditEntriesRequest::default()
    };
    loop {
        let page = api.audit().list_audit_entries(request.clone()).await?.into_inner();
        denials.found.extend(page.entries.into_iter().filter_map(|entry| of_entry(entry, namespace)));
        silent.extend(page.missing_nodes);
        if page.next_page_token.is_empty() {
            break;
        }
        if Instant::now() >= deadline {
            denials.gaps.push("Older denied starts and workflows may be missing: the search of the audit log took too long.".to_owned());
            break;
        }
        request.page_token = page.next_page_token;
    }
    silent.sort_unstable();
    silent.dedup();
    denials.gaps.extend(silent.iter().map(|node| format!("Node {node} does not answer: starts and workflows that it denied are missing.")));
    Ok(denials)
}

fn of_entry(mut entry: v1::AuditEntry, namespace: &str) -> Option<Denial> {
    let own = entry.object.get("namespace").map_or(DEFAULT_NAMESPACE, String::as_str).to_owned();
    if entry.error != reason::POLICY_DENIED || (own != namespace && namespace != ALL_NAMESPACES) {
        return None;
    }
    let (at, field) = match entry.method.as_str() {
        "WorkflowService/ApplyWorkflow" => (PolicyPoint::Apply, "name"),
        "RunService/StartRun" => (PolicyPoint::Start, "workflow"),
        _ => return None,
    };
    let workflow = entry.object.remove(field).unwrap_or_default();
    Some(Denial { time: entry.time.unwrap_or_default(), at, namespace: own, workflow, by: entry.subject, ..Denial::default() })
}

#[cfg(test)]
mod tests {
    use quorus_engine::{PolicyVerdict, PolicyViolation};

    use super::*;

    #[test]
    fn a_failure_has_a_denial_for_each_policy() {
        let denied = |policy: &str, message: &str, owner: &str| PolicyViolation {
            policy: policy.into(),
            message: message.into(),
            owner: owner.into(),
            verdict: PolicyVerdict::Denied,
            ..PolicyViolation::default()
        };
        let (first, second) = (denied("pinned", "image: not pinned", ""), denied("hours", "too late", "ops"));
        let message = format!("step hosts failed: step hosts[2].deploy failed: {first}; {second}. A cluster-operator or cluster-admin can");
        let run = v1::Run { failure: Some(v1::Failure { message, ..v1::Failure::default() }), ..v1::Run::default() };
        let found: Vec<_> = of_run(&run).iter().map(|denial| format!("{}|{}|{}", denial.step, denial.policy, denial.message)).collect();
        assert_eq!(found, ["hosts[2].deploy|pinned|image: not pinned", "hosts[2].deploy|hours|too late"]);
        assert_eq!(of_run(&v1::Run::default()).len(), 1, "a run whose message is hidden is listed, too");
    }

    #[test]
    fn only_calls_that_a_policy_denied_in_the_namespace_count() {
        let entry = |error: &str| v1::AuditEntry {
            method: "RunService/StartRun".into(),
            error: error.into(),
            object: [("workflow".to_owned(), "deploy".to_owned())].into(),
            ..v1::AuditEntry::default()
        };
        let denial = of_entry(entry("POLICY_DENIED"), "default").unwrap();
        assert_eq!((denial.at, denial.workflow.as_str()), (PolicyPoint::Start, "deploy"));
        assert_eq!((of_entry(entry("POLICY_DENIED"), "shop"), of_entry(entry("RUN_EXISTS"), "default")), (None, None));
    }
}
