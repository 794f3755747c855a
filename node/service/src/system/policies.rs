//! Changes policies and their overrides, and judges workflows that are applied. Starts and steps are judged by the
//! leaders of their shards.
//!
//! Invariant: a change is acknowledged after the leader of each shard has confirmed that it knows the change, or the
//! answer names the shard.

use prost::Message as _;
use quorus_engine::{Plan, PolicyPoint, PolicySubject, PolicyVerdict, Principal, Problem, RunUid, Timestamp};
use quorus_language::POLICY_TEXT_BYTES_MAX;
use quorus_node_request::{
    definitions::resource,
    wire::{RequestContext, errors, errors::reason, limits, to_proto},
};
use quorus_node_state::system::policy_override_entry;
use quorus_node_state::system::{PolicyBook, WorkflowVersion};
use quorus_proto::{log, v1};
use quorus_raft::GroupId;
use tonic::{Code, Status};

use super::{
    change::{change_resource, refused},
    overrides,
    workflow_pause::find_unconfirmed,
};
use crate::ServiceContext;

/// Maximum number of policies of a cluster.
const POLICIES_MAX: usize = 200;
/// Maximum number of overrides of one policy that are in force.
const OVERRIDES_MAX: usize = 100;

/// Refuses a policy that has mistakes.
pub fn check(message: &v1::Policy) -> Result<(), Status> {
    quorus_language::compile_policy(message).map(drop).map_err(|problems| refused(&problems))
}

/// Refuses policies that are more than a cluster can have.
pub fn check_count(book: &PolicyBook) -> Result<(), Status> {
    if book.all().count() > POLICIES_MAX {
        let what = format!("would be one more than the {POLICIES_MAX} policies that a cluster can have; delete or merge some");
        return Err(errors::invalid_field("metadata.name", what));
    }
    Ok(())
}

/// A warning for each exception of a policy that has ended.
pub fn warnings(context: &ServiceContext, message: &v1::Policy) -> Vec<v1::Problem> {
    let (policy, now) = (quorus_language::stored_policy(message), context.clock.now());
    let definition = policy.definition();
    let ended = definition.except.iter().enumerate().filter(|(_, exception)| exception.until <= now);
    ended
        .map(|(index, exception)| {
            let message = format!("an exception of policy {} has ended at {}: {}", definition.name, exception.until, exception.reason);
            resource::wire(
                Problem::error(format!("spec.except[{index}].until"), "exception-ended", message).with_hint("remove it").as_warning(),
            )
        })
        .collect()
}

/// Waits until the leaders of all shards know the definitions of this revision. Returns a warning if some don't.
pub async fn confirm(context: &ServiceContext, request_context: &RequestContext, revision: u64) -> Result<Option<v1::Problem>, Status> {
    // A commit may have been forwarded to this node, but these questions are its own.
    let mut request_context = request_context.clone();
    (request_context.forwarded, request_context.relayed) = (false, false);
    let shards: Vec<String> = find_unconfirmed(context, &request_context, revision).await?.iter().map(ToString::to_string).collect();
    let message = format!("the change is stored, but the leaders of these shards have not confirmed it: {}", shards.join(", "));
    let warning = Problem::error("spec", "unconfirmed-shards", message).with_hint("see `quorus cluster status`, and apply it again");
    Ok((!shards.is_empty()).then(|| resource::wire(warning.as_warning())))
}

/// Makes or ends an override.
pub async fn change_override(
    context: &ServiceContext,
    request_context: &RequestContext,
    request: v1::OverridePolicyRequest,
) -> Result<v1::OverridePolicyResponse, Status> {
    let v1::OverridePolicyRequest { name, mut namespace, workflow, run_id, lasts, reason, principal } = request;
    if !(namespace.is_empty() && workflow.is_empty() && run_id.is_empty()) {
        limits::check_namespace(&mut namespace)?;
    }
    for (field, text) in [("workflow", &workflow), ("run_id", &run_id), ("reason", &reason)] {
        if text.len() > POLICY_TEXT_BYTES_MAX {
            return Err(errors::invalid_field(field, format!("has more than {POLICY_TEXT_BYTES_MAX} bytes")));
        }
    }
    let log::Override { until_ms, reason } =
        overrides::wanted(context, lasts, reason.clone())?.unwrap_or(log::Override { until_ms: 0, reason });
    context.port.read_barrier().await?;
    let book = context.system.policies();
    let (known, _) = book.get(&name).ok_or_else(|| not_found(&name))?;
    if known.policy.definition().at == PolicyPoint::Apply && !run_id.is_empty() {
        return Err(errors::invalid_field("run_id", format!("selects nothing: policy {name} judges workflows, not runs; name a workflow")));
    }
    let now = context.clock.now();
    let others = known
        .overrides
        .iter()
        .filter(|made| made.until > now && (&made.namespace, &made.workflow, &made.run_id) != (&namespace, &workflow, &run_id))
        .count();
    if until_ms != 0 && others >= OVERRIDES_MAX {
        let what = format!("the policy has {OVERRIDES_MAX} overrides; end some, or override a whole workflow");
        return Err(errors::invalid_field("name", what));
    }
    // Otherwise its team could start any workflow with this id. A start has no run yet, so it is known only by its id.
    let is_of_one_run =
        until_ms != 0 && !run_id.is_empty() && known.policy.definition().at == PolicyPoint::Step && context.system.has_strict_rules();
    let own = RequestContext::within(request_context.deadline.saturating_duration_since(tokio::time::Instant::now()));
    let found = if is_of_one_run { crate::read::fresh::find_run(context, &own, (&namespace, &run_id), "").await? } else { None };
    let run_uid = found.map(|(uid, _)| uid).unwrap_or_default();
    let wanted = log::PolicyOverride { namespace, workflow, run_id, run_uid, until_ms, reason, ..log::PolicyOverride::default() };
    let (changed, revision) =
        change_resource(context, request_context, policy_override_entry(&name), wanted.encode_to_vec().into(), principal).await?;
    Ok(v1::OverridePolicyResponse { changed, unconfirmed_shards: find_unconfirmed(context, request_context, revision).await? })
}

/// The error for a policy that does not exist.
pub fn not_found(name: &str) -> Status {
    errors::status(Code::NotFound, reason::POLICY_NOT_FOUND, format!("there is no policy with the name {name:?}"))
}

/// Judges a workflow that is applied, by the policies of `book`, and returns the warnings for the caller.
/// A definition that the cluster has already is not denied, because applying it changes nothing.
///
/// # Errors
/// POLICY_DENIED, with all policies that deny the workflow.
pub fn judge_workflow(
    context: &ServiceContext,
    book: &PolicyBook,
    (workflow, plan): (&v1::Workflow, &Plan),
    caller: &Principal,
    dry_run: bool,
) -> Result<Vec<v1::Problem>, Status> {
    if !book.policies().has(PolicyPoint::Apply) {
        return Ok(Vec::new());
    }
    let applied = quorus_language::applied_workflow(workflow, plan);
    let subject = PolicySubject::Apply { workflow: &applied, caller };
    let mut verdicts = book.policies().judge(&subject, context.clock.now());
    let latest = context.system.workflow(&plan.namespace, &plan.name, 0).map_err(|error| errors::internal(&error))?;
    let is_change = latest.is_none_or(|latest| latest.digest != quorus_language::canonical(workflow).1);
    let denial = verdicts.denial(&subject).filter(|_| is_change);
    // `quorus apply` makes a dry run first, and stops if that is denied.
    if is_change && (!dry_run || denial.is_some()) {
        book.count(&verdicts);
        for violation in &verdicts.violations {
            tracing::info!(namespace = plan.namespace, workflow = plan.name, caller = caller.subject, "a workflow is applied: {violation}");
        }
    }
    if let Some(denial) = denial {
        return Err(errors::status(Code::FailedPrecondition, reason::POLICY_DENIED, format!("the workflow is {denial}")));
    }
    let mut warnings = Vec::new();
    for violation in &mut verdicts.violations {
        let is_enforced = violation.verdict == PolicyVerdict::Denied;
        if is_enforced {
            violation.verdict = PolicyVerdict::Violated;
        }
        if violation.warns() {
            let hint = if is_enforced { "a new version like this one will be denied" } else { "the policy is not enforced yet" };
            let problem = Problem::error("spec", "policy", format!("workflow {} {violation}", plan.name));
            warnings.push(resource::wire(problem.with_hint(hint).as_warning()));
        }
    }
    Ok(warnings)
}

/// Judges a version that a run is to get although it is not the latest, as if its author applied it now. Otherwise it would
/// escape the policies at `apply`. Returns the warnings for the caller.
///
/// # Errors
/// POLICY_DENIED if the rules are strict.
pub(crate) fn judge_old_version(
    context: &ServiceContext,
    version: &WorkflowVersion,
    plan: &Plan,
) -> Result<Vec<v1::PolicyViolation>, Status> {
    let book = context.system.policies();
    if !book.policies().has(PolicyPoint::Apply) {
        return Ok(Vec::new());
    }
    let latest = context.system.workflow(&version.namespace, &version.name, 0).map_err(|error| errors::internal(&error))?;
    if latest.is_none_or(|latest| latest.digest == version.digest) {
        return Ok(Vec::new());
    }
    let workflow = v1::Workflow::decode(version.workflow.clone()).map_err(|error| errors::internal(&error))?;
    let subject = PolicySubject::Apply { workflow: &quorus_language::applied_workflow(&workflow, plan), caller: &version.applied_by };
    let mut verdicts = book.policies().judge(&subject, context.clock.now());
    if let Some(denial) = verdicts.denial(&subject).filter(|_| context.system.has_strict_rules()) {
        book.count(&verdicts);
        let message = format!("version {} of workflow {} is not the latest, and is {denial}", version.version, version.name);
        return Err(errors::status(Code::FailedPrecondition, reason::POLICY_DENIED, message));
    }
    for violation in verdicts.violations.iter_mut().filter(|violation| violation.verdict == PolicyVerdict::Denied) {
        (violation.verdict, violation.mode) = (PolicyVerdict::Violated, quorus_engine::PolicyMode::Warn);
        violation.message = format!("{} (this old version can't be started after {})", violation.message, super::STRICT_RULES);
    }
    Ok(verdicts.violations.iter().filter(|violation| violation.warns()).map(to_proto::violation).collect())
}

/// The violations at the start of a run of which its caller is warned. This node leads the run's shard.
pub(crate) fn start_warnings(context: &ServiceContext, shard: GroupId, uid: RunUid) -> Vec<v1::PolicyViolation> {
    let book = context.system.policies();
    if !book.warns_at_start() {
        return Vec::new();
    }
    // These events follow the first one. The run has started, so a fault of the disk must not make the answer an error.
    let events = context.store(shard).history(uid, 2, book.all().count()).unwrap_or_default();
    let violations = events.iter().map_while(|(_, event)| match &event.kind {
        quorus_engine::EventKind::PolicyViolated { step: None, violation } => Some(violation),
        _ => None,
    });
    violations.filter(|violation| violation.warns()).map(|violation| to_proto::violation(violation)).collect()
}

/// The policies with this name, or all for an empty name, with the overrides that are in force at this time.
pub fn list(context: &ServiceContext, name: &str, now: Timestamp) -> Vec<v1::PolicyStatus> {
    let of_override = |made: &quorus_engine::PolicyOverride| v1::PolicyOverride {
        namespace: made.namespace.clone(),
        workflow: made.workflow.clone(),
        run_id: made.run_id.clone(),
        until: Some(to_proto::time(made.until)),
        reason: made.reason.clone(),
        since: Some(to_proto::time(made.since)),
        by: Some(to_proto::principal(&made.by)),
    };
    let book = context.system.policies();
    let listed = book.all().filter(|(known, _)| name.is_empty() || known.policy.definition().name == name);
    let statuses = listed.map(|(known, stored)| v1::PolicyStatus {
        policy: Some(stored.message.clone()),
        changed_at: Some(to_proto::time(stored.changed_at)),
        changed_by: Some(to_proto::principal(&stored.changed_by)),
        revision: known.revision,
        overrides: known.overrides.iter().filter(|made| made.until > now).map(of_override).collect(),
    });
    statuses.collect()
}
