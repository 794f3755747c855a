//! Tests of verdicts, and of the mistakes in policies. The scripts `a_policy_*` show what a run does with verdicts.

use serde_json::{Value, json};

use super::*;
use crate::{Definition, ENCRYPTED_MARKER, HttpDefinition, Kind, Payload, Run, RunInfo, StepDefinition, TaskDefinition, expr::table, plan};

const NOW: Timestamp = Timestamp(1_767_225_600_000);

fn enforced(at: PolicyPoint, require: &str) -> PolicyDefinition {
    PolicyDefinition { name: "p".into(), at, require: require.into(), mode: PolicyMode::Enforce, ..PolicyDefinition::default() }
}

fn compiled(definition: PolicyDefinition) -> PolicyInForce {
    let policy = Policy::new(definition);
    assert_eq!(policy.problems(), [], "{}", policy.definition().require);
    policy.into()
}

/// A run with the steps `deploy`, `shell` and `call`. Its starter has overwritten the label `team`.
fn run(id: &str) -> Run {
    let task = |kind: &str| Kind::Task(TaskDefinition { task_type: kind.into(), ..TaskDefinition::default() });
    let http = Kind::Http(HttpDefinition { url: "${input.url}".into(), ..HttpDefinition::default() });
    let step = |id: &str, kind, with| StepDefinition { id: id.into(), kind: Some(kind), with, ..StepDefinition::default() };
    let steps =
        vec![step("deploy", task("deploy"), None), step("shell", task("exec"), Some(json!({"command": "true"}))), step("call", http, None)];
    let labels = |team: &str| [("team".to_owned(), team.to_owned())].into();
    let plan = plan(&Definition { name: "release".into(), labels: labels("shop"), steps, ..Definition::default() }).unwrap();
    let info = RunInfo {
        namespace: "prod".into(),
        run_id: id.into(),
        workflow: "release".into(),
        labels: labels("other"),
        input: Payload::json(&json!({"replicas": 3})),
        principal: Principal { subject: "ada".into(), roles: vec!["operator".into()], ..Principal::default() },
        ..RunInfo::default()
    };
    Run::new(info, Arc::new(plan))
}

fn judge_step(policies: &Policies, run: &Run, step: &str, with: &Value, now: Timestamp) -> Verdicts {
    policies.judge(&PolicySubject::Step { run, step: &step.into(), input: Some(&Payload::json(with)), route: None }, now)
}

fn verdicts(verdicts: &Verdicts) -> Vec<&'static str> {
    verdicts.allowed.iter().map(|_| "allowed").chain(verdicts.violations.iter().map(|violation| violation.verdict.name())).collect()
}

fn allows(require: &str, step: &str, with: &Value) -> bool {
    let policies = Policies::new([compiled(enforced(PolicyPoint::Step, require))]);
    verdicts(&judge_step(&policies, &run("r"), step, with, NOW)) == ["allowed"]
}

#[test]
fn a_policy_reads_the_step_its_run_and_the_caller() {
    for require in [
        "step.id == 'deploy' && step.kind == 'task' && step.role == 'body' && step.type == 'deploy'",
        "step.queue == 'default' && step.queues == ['default'] && step.hosts == [] && size(step.labels) == 0",
        "step.with.image == 'web' && input.replicas <= 3",
        "run.id == 'r' && run.namespace == 'prod' && run.workflow == 'release' && run.depth == 0 && !run.dry_run",
        "workflow.labels.team == 'shop' && run.labels.team == 'other' && workflow.name == 'release' && workflow.namespace == 'prod'",
        "caller.subject == 'ada' && 'operator' in caller.roles && !caller.verified && caller.issuer == ''",
        "now == timestamp('2026-01-01T00:00:00Z')",
        "step.all(member, step[member] != null) && run.all(member, run[member] != null)",
    ] {
        assert!(allows(require, "deploy", &json!({"image": "web"})), "{require}");
    }
    assert!(allows("step.with == {}", "deploy", &Value::Null));
}

#[test]
fn a_policy_sees_the_called_hosts_the_values_in_a_command_and_the_names_of_secrets() {
    let request = json!({"url": "http://good.test@Evil.Test./", "body": {"url": "http://not.test"}});
    assert!(allows("step.hosts == ['evil.test'] && step.type == ''", "call", &request));
    let command = crate::FormulaTemplate::compile_command(&json!({"command": "docker run ${d.image}"}), &["d"]).unwrap();
    let command = command.render(&[Arc::new(json!({"image": "web:latest"}))]).unwrap();
    assert!(!command["command"].as_str().unwrap().contains("latest"), "{command}");
    assert!(allows("step.with.command.contains('web:latest')", "shell", &command));
    let header = json!({"token": format!("Bearer {}db}}}}", crate::SECRET_MARKER)});
    assert!(allows("step.with.token.split(' ')[1] == '$' + '{secrets.db}'", "deploy", &header));
}

#[test]
fn a_condition_without_a_value_is_a_violation() {
    let with = json!({"card": format!("{ENCRYPTED_MARKER}k:AA}}}}"), "n": 3});
    let judged = |matches: &str, require: &str| {
        let policies = Policies::new([compiled(PolicyDefinition { matches: matches.into(), ..enforced(PolicyPoint::Step, require) })]);
        judge_step(&policies, &run("r"), "deploy", &with, NOW)
    };
    assert_eq!(verdicts(&judged("step.with.n == 4", "false")), [""; 0]);
    for (matches, require, cause) in [
        ("", "step.with.image != 'x'", "`step.with.image` does not exist"),
        ("run.labels.tier == 'prod'", "true", "`match` has no value"),
        ("", "step.with.card != 'x'", "encrypted"),
        ("", "step.with.n", "must be true or false"),
    ] {
        let judged = judged(matches, require);
        assert_eq!(verdicts(&judged), ["denied"], "{require}");
        assert!(judged.violations[0].message.contains(cause), "{judged:?}");
    }
    // A later version may find a mistake in a policy that is stored.
    let wrong = Policies::new([Policy::new(enforced(PolicyPoint::Step, "step.tpye == 'x'")).into()]);
    assert_eq!(verdicts(&judge_step(&wrong, &run("r"), "deploy", &with, NOW)), ["denied"]);
}

#[test]
fn exceptions_and_overrides_apply_to_what_they_name_until_they_end() {
    let (soon, later) = (Timestamp(NOW.0 + 10), Timestamp(NOW.0 + 20));
    let except = |when: &str| PolicyException { when: when.into(), until: soon, reason: "SEC-12".into() };
    let except = vec![except("step.with.missing"), except("run.id == 'legacy'")];
    let mut policy = compiled(PolicyDefinition { except, ..enforced(PolicyPoint::Step, "false") });
    let made = |namespace: &str, run_id: &str| PolicyOverride {
        namespace: namespace.into(),
        run_id: run_id.into(),
        until: later,
        ..PolicyOverride::default()
    };
    policy.overrides = vec![made("prod", "fix"), made("test", ""), PolicyOverride { workflow: "other".into(), ..made("prod", "") }];
    let policies = Policies::new([policy]);
    let at = |id: &str, now| verdicts(&judge_step(&policies, &run(id), "deploy", &json!({}), now))[0];
    assert_eq!([at("legacy", NOW), at("fix", NOW), at("r", NOW)], ["excepted", "overridden", "denied"]);
    assert_eq!([at("legacy", soon), at("fix", soon), at("fix", later)], ["denied", "overridden", "denied"]);
}

#[test]
fn a_denial_names_the_policy_the_reason_the_runbook_and_the_override() {
    let (owner, runbook, message) = ("security".into(), "https://runbooks.example.org/p".into(), "it is not pinned".into());
    let definition = PolicyDefinition { owner, runbook, message, ..enforced(PolicyPoint::Step, "false") };
    let warns = PolicyDefinition { name: "w".into(), mode: PolicyMode::Warn, ..definition.clone() };
    let policies = Policies::new([definition, warns, enforced(PolicyPoint::Start, "false")].map(compiled));
    let (run, step) = (run("r"), "deploy".into());
    let subject = PolicySubject::Step { run: &run, step: &step, input: None, route: None };
    assert_eq!(
        policies.judge(&subject, NOW).denial(&subject).unwrap().to_string(),
        "denied by policy p: it is not pinned (owner: security, runbook: https://runbooks.example.org/p). A cluster-operator or \
         cluster-admin can override it: `quorus policies override p --run r -n prod --for 1h --reason TEXT`"
    );
}

#[test]
fn remembered_results_are_those_of_an_evaluation() {
    let policy = || Policies::new([compiled(enforced(PolicyPoint::Step, "has(step.with.a.b) || 1.0 / step.with.n > 0.0"))]);
    let encrypted = format!("{ENCRYPTED_MARKER}k:AA}}}}");
    let mut inputs: Vec<Value> = (-10..10).map(|n| json!({"n": n})).collect();
    inputs.extend([
        json!({"n": 0.0}),
        json!({"n": -0.0}),
        json!({"n": 1, "a": encrypted}),
        json!({"a": {"b": "x".repeat(5000)}}),
        json!({}),
    ]);
    let (used, run) = (policy(), run("r"));
    for with in inputs.iter().chain(inputs.iter().rev()) {
        assert_eq!(judge_step(&used, &run, "deploy", with, NOW), judge_step(&policy(), &run, "deploy", with, NOW), "{with}");
    }
    let timed = Policies::new([compiled(enforced(PolicyPoint::Step, "now.getHours() == 0"))]);
    let at = |now| verdicts(&judge_step(&timed, &run, "deploy", &json!({}), now))[0];
    assert_eq!([at(NOW), at(Timestamp(NOW.0 + 3_600_000))], ["allowed", "denied"]);
}

#[test]
fn a_wrong_policy_has_a_mistake_at_its_place() {
    use PolicyPoint::{Apply, Start, Step};
    for (at, require, code, offset) in [
        (Step, "true && step.tpye == 'a'", "unknown-field", Some(8)),
        (Apply, "steps.all(s, s.tpye == 'a')", "unknown-field", Some(13)),
        (Apply, "steps.filter(s, true).all(t, has(t.lables.a))", "unknown-field", Some(33)),
        (Start, "step.type == 'a'", "unknown-root", Some(0)),
        (Apply, "input.a == 1", "unknown-root", Some(0)),
        (Apply, "input.size() == 1", "unknown-root", Some(0)),
        (Apply, "run.id == 'a'", "unknown-root", Some(0)),
        (Step, "step.kind == 'tsak'", "unknown-value", Some(13)),
        (Step, "step.kind in ['task', 'approval']", "unknown-value", Some(22)),
        (Step, "step.type", "wrong-type", None),
        (Step, "run.depth == '1'", "wrong-type", None),
        (Step, "run.labels.replicas > 3", "wrong-type", None),
        (Step, "step.hosts.endsWith('.org')", "wrong-type", None),
        (Step, "'a' in step.type", "wrong-type", None),
        (Step, "step.hosts.all(h, h)", "wrong-type", None),
        (Step, "now < '2027-01-01'", "wrong-type", None),
        (Step, "step.type.startWith('a')", "unknown-function", None),
        (Step, "step.type.trim(1) == 'a'", "wrong-arguments", None),
        (Step, "step.type ==", "bad-expression", None),
        (Apply, "steps.all(a, steps.all(b, steps.all(c, a != b || b != c)))", "too-costly", None),
        (Step, "lists.range(1000000).all(n, n >= 0)", "too-costly", None),
    ] {
        let problems = Policy::new(enforced(at, require)).problems();
        assert_eq!(problems.iter().map(|problem| problem.code).collect::<Vec<_>>(), [code], "{require}: {problems:?}");
        assert!(offset.is_none() || problems[0].offset == offset, "{require}: {problems:?}");
        assert_eq!((problems[0].path.as_str(), problems[0].warning), ("spec.require", false));
    }
    for right in [
        "steps.all(a, a.needs.all(n, steps.exists(b, b.id == n && b.kind != 'approval')))",
        "steps.map(s, s.type).exists_one(t, t.matches('^a')) && steps[0].with.a.b > 1",
        "workflow.labels.?team.orValue('') in ['a', 'b'] && workflow.timeout != null",
        "steps.sortBy(s, s.id)[0].id == 'a' && workflow.labels.all(name, name != '')",
    ] {
        compiled(enforced(Apply, right));
    }
}

#[test]
fn policies_can_use_every_function_of_the_workflow_language() {
    let (mut evaluated, run) = (0, run("r"));
    for function in table::all() {
        let example = function.example;
        let policies = Policies::new([compiled(enforced(PolicyPoint::Start, &format!("size([{example}]) == 1")))]);
        // Examples that read the input of the manual's run have no value here.
        if !example.contains("input") {
            let judged = policies.judge(&PolicySubject::Start { run: &run }, NOW);
            assert_eq!(verdicts(&judged), ["allowed"], "{example}: {judged:?}");
            evaluated += 1;
        }
    }
    assert!(evaluated > 50, "{evaluated}");
}
