//! Checks a policy and converts it to the form of the engine. The command line and the nodes share this.

use quorus_engine::{AppliedWorkflow, Plan, Policy, PolicyDefinition, PolicyException, PolicyMode, PolicyPoint, Problem, Timestamp};
use quorus_proto::v1;
use quorus_rules::is_name;

use crate::{output::print::to_json_value, resources::calendar::calendar_day};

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
        denies_compensations: spec.deny_compensations,
        each_attempt: spec.each_attempt,
        except,
    })
}

/// A valid workflow with its plan, in the form that policies at `apply` judge.
pub fn applied_workflow<'p>(workflow: &v1::Workflow, plan: &'p Plan) -> AppliedWorkflow<'p> {
    AppliedWorkflow { plan, written: to_json_value(&crate::expanded(workflow)) }
}

/// The first moment after an exception whose `until` is this day or time.
fn end_of(until: &str) -> Option<Timestamp> {
    if let Some(day) = calendar_day(until) {
        return Some(Timestamp((day + 1) * DAY_MS));
    }
    // The parser also takes a day without a time, and a time without a zone.
    let has_zone = until.get(19..).is_some_and(|rest| rest.contains(['Z', 'z', '+', '-']));
    let time: prost_types::Timestamp = until.parse().ok().filter(|_| has_zone)?;
    Some(Timestamp(quorus_proto::time::millis(time)))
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
    must(
        !spec.deny_compensations || spec.at() == v1::PolicyPoint::Step,
        "spec.deny_compensations",
        "needs `at: step`",
        "a policy at `apply` judges compensations like all steps",
    );
    must(!spec.each_attempt || spec.at() == v1::PolicyPoint::Step, "spec.each_attempt", "needs `at: step`", "only steps have attempts");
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

#[cfg(test)]
mod tests {
    use quorus_engine::{Policies, PolicySubject, Principal};

    use super::*;

    fn text(spec: &str) -> String {
        format!("api_version: quorus/v1\nkind: Policy\nmetadata: {{name: p}}\nspec:\n  {}\n", spec.replace("; ", "\n  "))
    }

    fn compile(text: &str) -> Result<Policy, Vec<Problem>> {
        compile_policy(&crate::read_resource(text, "p.yaml", "Policy").unwrap())
    }

    /// The path and the line of each mistake.
    fn mistakes(spec: &str) -> Vec<String> {
        let text = text(spec);
        let problems = compile(&text).err().unwrap_or_default();
        let placed = crate::place(&text, "p.yaml", "Policy", &problems);
        problems.iter().zip(placed).map(|(problem, placed)| format!("{} {}", problem.path, placed.line)).collect()
    }

    #[test]
    fn each_mistake_of_a_policy_has_its_line() {
        assert_eq!(mistakes("at: step; match: step.tpye == 'a'; require: run.depth"), ["spec.match 6", "spec.require 7"]);
        assert_eq!(mistakes("require: steps == []").len(), 1, "without `at`, the variables are not known");
        assert_eq!(mistakes("at: step; mode: warn").len(), 1);
        assert_eq!(
            mistakes("at: start; require: 'true'; except:; - {when: 'true'}; - {when: step.id == 'a', until: 2027-02-30, reason: x}"),
            ["spec.except[0].until 8", "spec.except[0].reason 8", "spec.except[1].until 9", "spec.except[1].when 9"]
        );
        assert_eq!(mistakes(&format!("at: step; require: 'true'; message: {}", "x".repeat(501))), ["spec.message 7"]);
    }

    #[test]
    fn an_exception_of_a_policy_ends_after_its_day_or_at_its_time() {
        assert_eq!(end_of("1970-01-01"), Some(Timestamp(DAY_MS)));
        assert_eq!(end_of("1970-01-01T02:00:00.5+01:00"), Some(Timestamp(3_600_500)));
        for wrong in ["", "soon", "1970-01-01T02:00:00", "31.03.2027"] {
            assert_eq!(end_of(wrong), None, "{wrong}");
        }
    }

    const RELEASE: &str = "api_version: quorus/v1
kind: Workflow
metadata: {name: release, owner: shop}
spec:
  timeout: 1h
  defaults: {task: {queue: prod}}
  steps:
    - {id: late, needs: [inner], task: {type: deploy}}
    - {id: early, task: {type: build}, with: {image: '${input.image}'}, compensate: {http: {url: 'https://Undo.example.org/x'}}}
    - {id: ok, approval: {approvers: [managers]}}
    - {id: inner, needs: [ok], group: {steps: [{id: deploy, task: {type: deploy}}]}}
    - {id: in_dry_runs, needs: [ok], read_only: true, task: {type: deploy}}
    - {id: anyway, needs: [ok], run_on: always, task: {type: deploy}}
    - {id: maybe, if: 'input.ask', approval: {approvers: [managers]}}
    - {id: unsure, needs: [maybe], task: {type: deploy}}
    - {id: lax, approval: {approvers: [managers]}, continue_on_error: true}
    - {id: regardless, needs: [lax], task: {type: deploy}}
";

    #[test]
    fn no_expression_gets_a_step_past_a_policy_about_queues_or_selectors_at_apply() {
        let is_allowed = |task: &str, require: &str| {
            let loaded = crate::load(&RELEASE.replace("{queue: prod}", task), "release.yaml").unwrap();
            let applied = applied_workflow(&loaded.workflow, &loaded.plan);
            let policies = Policies::new([compile(&text(&format!("at: apply; require: \"steps.all(s, {require})\""))).unwrap().into()]);
            policies.judge(&PolicySubject::Apply { workflow: &applied, caller: &Principal::default() }, Timestamp(0)).violations.is_empty()
        };
        assert!(!is_allowed("{queue: '${input.q}'}", "s.queue != 'prod'"));
        assert!(!is_allowed("{pools: [{queue: a}, {queue: '${input.q}'}]}", "!('prod' in s.queues)"));
        assert!(!is_allowed("{selectors: {region: '${input.r}'}}", "s.selectors != {'region': 'us'}"));
        assert!(is_allowed("{queue: '${input.q}'}", "!has(s.queue) || s.queue != 'prod'"));
        assert!(is_allowed("{selectors: {region: '${input.r}'}}", "s.queue != 'prod'"));
    }

    #[test]
    fn a_policy_at_apply_reads_all_steps_with_their_defaults() {
        let loaded = crate::load(RELEASE, "release.yaml").unwrap();
        let applied = applied_workflow(&loaded.workflow, &loaded.plan);
        for require in [
            "workflow.owner == 'shop' && workflow.runbook == '' && workflow.namespace == 'default' && workflow.timeout == '1h'",
            "steps.filter(s, s.after_approval).map(s, s.id) == ['late', 'inner', 'deploy']",
            "steps.filter(s, s.kind == 'task').all(s, s.queue == 'prod' && s.spec.task.queue == 'prod')",
            "steps.filter(s, s.role == 'compensation').map(s, s.hosts) == [['undo.example.org']]",
            "steps.exists(s, s.id == 'early' && s.with.image.contains('input.image') && !has(s.timeout))",
            "steps.exists(s, s.id == 'deploy' && s.parent == 'inner') && steps[0].needs == ['inner']",
        ] {
            let policies = Policies::new([compile(&text(&format!("at: apply; require: \"{require}\""))).unwrap().into()]);
            let verdicts = policies.judge(&PolicySubject::Apply { workflow: &applied, caller: &Principal::default() }, Timestamp(0));
            assert_eq!((verdicts.allowed, verdicts.violations), (vec![0], vec![]), "{require}");
        }
    }
}
