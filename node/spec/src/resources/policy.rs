//! Checks a policy and converts it to the form of the engine. The command line and the nodes share this.

use quorus_engine::{AppliedWorkflow, Plan, Policy, PolicyDefinition, PolicyException, PolicyMode, PolicyPoint, Problem, Timestamp};
use quorus_proto::v1;

use crate::{
    output::print::to_json_value,
    resources::{calendar::calendar_day, limit::is_name},
    workflow::defaults,
};

/// Maximum number of exceptions of a policy.
const EXCEPTIONS_MAX: usize = 50;
/// Maximum size of a text that each violation in a history repeats.
pub const POLICY_TEXT_BYTES_MAX: usize = 500;

const DAY_MS: i64 = 24 * 60 * 60 * 1000;

/// Checks a policy and compiles it.
///
/// # Errors
/// Returns all mistakes, with paths such as `spec.require`.
pub fn compile_policy(message: &v1::Policy) -> Result<Policy, Vec<Problem>> {
    let mut problems = field_problems(message);
    let policy = stored_policy(message);
    // The variables depend on `at`, so the conditions can't be checked without it.
    if problems.iter().all(|problem| problem.path != "spec.at") {
        let new: Vec<_> = policy.problems().into_iter().filter(|new| problems.iter().all(|known| known.path != new.path)).collect();
        problems.extend(new);
    }
    if problems.is_empty() { Ok(policy) } else { Err(problems) }
}

/// Compiles a policy that was checked before it was stored. An exception whose end can't be read has ended.
pub fn stored_policy(message: &v1::Policy) -> Policy {
    let v1::Metadata { name, owner, runbook, .. } = message.metadata.clone().unwrap_or_default();
    let spec = message.spec.clone().unwrap_or_default();
    let at = match spec.at() {
        v1::PolicyPoint::Apply => PolicyPoint::Apply,
        v1::PolicyPoint::Start => PolicyPoint::Start,
        v1::PolicyPoint::Step | v1::PolicyPoint::Unspecified => PolicyPoint::Step,
    };
    let mode = match spec.mode() {
        v1::PolicyMode::DryRun | v1::PolicyMode::Unspecified => PolicyMode::DryRun,
        v1::PolicyMode::Warn => PolicyMode::Warn,
        v1::PolicyMode::Enforce => PolicyMode::Enforce,
    };
    let exception = |written: v1::PolicyException| PolicyException {
        until: end_of(&written.until).unwrap_or(Timestamp(i64::MIN)),
        when: written.when,
        reason: written.reason,
    };
    let except = spec.except.into_iter().map(exception).collect();
    Policy::new(PolicyDefinition {
        name,
        owner,
        runbook,
        at,
        matches: spec.r#match,
        require: spec.require,
        message: spec.message,
        mode,
        except,
    })
}

/// A valid workflow with its plan, in the form that policies at `apply` judge.
pub fn applied_workflow<'p>(workflow: &v1::Workflow, plan: &'p Plan) -> AppliedWorkflow<'p> {
    let mut workflow = workflow.clone();
    if let Some(spec) = &mut workflow.spec {
        defaults::apply(spec, &mut Vec::new());
    }
    AppliedWorkflow { plan, written: to_json_value(&workflow) }
}

/// The first moment after an exception whose `until` is this day or time.
fn end_of(until: &str) -> Option<Timestamp> {
    if let Some(day) = calendar_day(until) {
        return Some(Timestamp((day + 1) * DAY_MS));
    }
    // The parser also takes a day without a time, and a time without a zone.
    let has_zone = until.get(19..).is_some_and(|rest| rest.contains(['Z', 'z', '+', '-']));
    let time: prost_types::Timestamp = until.parse().ok().filter(|_| has_zone)?;
    Some(Timestamp(time.seconds.checked_mul(1000)? + i64::from(time.nanos / 1_000_000)))
}

fn field_problems(policy: &v1::Policy) -> Vec<Problem> {
    let mut problems = Vec::new();
    let mut must = |ok: bool, path: &str, what: &str, hint: &str| {
        if !ok {
            problems.push(Problem::error(path, "invalid", format!("`{path}` {what}")).with_hint(hint));
        }
    };
    let metadata = policy.metadata.clone().unwrap_or_default();
    must(is_name(&metadata.name), "metadata.name", "is no name", "a name has 1 to 200 letters, digits, `.`, `_`, `-` or `:`");
    must(
        metadata.namespace.is_empty(),
        "metadata.namespace",
        "must be empty: a policy belongs to the whole cluster",
        "`match` can check `workflow.namespace`",
    );
    let spec = policy.spec.clone().unwrap_or_default();
    must(spec.at() != v1::PolicyPoint::Unspecified, "spec.at", "is required", "write `at: apply`, `at: start` or `at: step`");
    must(v1::PolicyMode::try_from(spec.mode).is_ok(), "spec.mode", "is not known", "write `dry_run`, `warn` or `enforce`");
    must(!spec.require.trim().is_empty(), "spec.require", "is required", "write the condition that must be true");
    let too_long = format!("has more than {POLICY_TEXT_BYTES_MAX} bytes");
    for (path, text) in [("metadata.owner", &metadata.owner), ("metadata.runbook", &metadata.runbook), ("spec.message", &spec.message)] {
        must(text.len() <= POLICY_TEXT_BYTES_MAX, path, &too_long, "put the details into the runbook");
    }
    let too_many = format!("has more than {EXCEPTIONS_MAX} exceptions");
    must(spec.except.len() <= EXCEPTIONS_MAX, "spec.except", &too_many, "one `when` can name several workflows with `in`");
    for (index, exception) in spec.except.iter().enumerate() {
        let path = |field: &str| format!("spec.except[{index}].{field}");
        must(!exception.when.trim().is_empty(), &path("when"), "is required", "write the condition that selects the violations");
        let what = if exception.until.is_empty() { "is required: each exception ends" } else { "is neither a day nor a time" };
        must(end_of(&exception.until).is_some(), &path("until"), what, "for example `2027-03-31`, or `2027-03-31T12:00:00Z`");
        must(!exception.reason.trim().is_empty(), &path("reason"), "is required", "say why, or name a ticket");
        must(exception.reason.len() <= POLICY_TEXT_BYTES_MAX, &path("reason"), &too_long, "name a ticket that has the details");
    }
    problems
}
