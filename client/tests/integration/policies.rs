//! Tests of policies without a cluster: in `quorus test`, and in `quorus policies check --against`.

use std::path::{Path, PathBuf};

use serde_json::{Value, json};

use crate::tools::{folder, quorus};

const WORKFLOW: &str = "api_version: quorus/v1
kind: Workflow
metadata: {name: deploy}
spec:
  steps:
    - {id: roll_out, task: {type: deploy}}
";

fn policy(name: &str, spec: &str) -> String {
    format!("api_version: quorus/v1\nkind: Policy\nmetadata: {{name: {name}}}\nspec: {{{spec}}}\n")
}

/// Runs one test with these policies. Returns the exit code and all output.
fn test(policies: &str, case: &str) -> (i32, String) {
    let tests = format!("api_version: quorus/v1\nkind: WorkflowTest\npolicies: rules.yaml\ntests:\n  - {{name: t, {case}}}\n");
    let folder = folder(&[("workflow.yaml", WORKFLOW), ("rules.yaml", policies), ("workflow.test.yaml", &tests)]);
    let (code, stdout, stderr) = quorus(&["test", "."], folder.path());
    (code, stdout + &stderr)
}

fn examples() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../examples/policies")
}

#[test]
fn a_test_says_how_the_verdicts_of_policies_differ_from_those_expected() {
    let never = |at: &str, mode: &str| policy("never", &format!("at: {at}, require: 'false', message: not today, mode: {mode}"));
    let admins = policy("admins", r#"at: start, require: "'admin' in caller.roles", mode: enforce"#);
    for (policies, case, code, said) in [
        (never("step", "enforce"), "expect: {denied: never, failure: {type: QuorusPolicyDenied}}", 0, "1 passed"),
        (never("step", "enforce"), "expect: {denied: []}", 1, "`denied` are: never; expected: none"),
        (never("step", "enforce"), "expect: {denied: [never, nevr]}", 1, "has no policy `nevr`"),
        (never("step", "dry_run"), "expect: {denied: never}", 1, "its verdict is `violated`, in mode dry_run"),
        (never("apply", "warn"), "expect: {violated: never, status: succeeded}", 0, "1 passed"),
        (never("apply", "enforce"), "expect: {}", 1, "no run begins: denied by policy never: not today"),
        (never("start", "enforce"), "expect: {denied: never, status: failed}", 1, "no run begins"),
        (admins.clone(), "expect: {denied: admins}", 0, "1 passed"),
        (admins, "starter_roles: [admin], expect: {denied: admins}", 1, "nothing violates `admins`"),
        (policy("wrong", "at: step, require: \"step.tpye == 'x'\""), "expect: {}", 1, "rules.yaml:4:"),
        (WORKFLOW.to_owned(), "expect: {}", 1, "there is no definition of `kind: Policy`"),
    ] {
        let (found, output) = test(&policies, case);
        assert!(found == code && output.contains(said), "{policies}{case}: {found}\n{output}");
    }
}

#[test]
fn only_a_test_with_a_start_has_the_exceptions_that_have_ended() {
    let except = "except: [{when: 'true', until: 2026-01-05, reason: SEC-1}]";
    let never = policy("never", &format!("at: step, require: 'false', mode: enforce, {except}"));
    for case in [
        "expect: {denied: never}",
        "start: '2026-01-05T23:59:00Z', expect: {denied: [], status: succeeded}",
        "start: '2026-01-06T00:00:00Z', expect: {denied: never}",
    ] {
        let (code, output) = test(&never, case);
        assert_eq!(code, 0, "{case}: {output}");
    }
}

#[test]
fn policies_judge_files_of_workflows_without_a_cluster() {
    let check = |against: &str| {
        let (code, stdout, stderr) = quorus(&["policies", "check", "-f", "library", "--against", against, "-o", "json"], &examples());
        (code, serde_json::from_str::<Value>(&stdout).unwrap_or_else(|_| panic!("{stdout}{stderr}")))
    };
    let (code, found) = check("tests/workflows");
    let denials: Vec<Value> = found["denials"].as_array().unwrap().iter().map(|one| json!([one["policy"], one["workflow"]])).collect();
    let expected =
        [("approval-before-production", "hotfix"), ("owner-and-timeout", "without-owner"), ("owner-and-timeout", "without-timeout")];
    assert_eq!((code, json!(denials)), (1, json!(expected)), "{found:#}");
    assert_eq!(found["not_judged"][0]["count"], 3, "the policies for runs are named: {found:#}");
    assert_eq!(check("tests/workflows/deploy.yaml").0, 0);
}

#[test]
fn a_check_of_policies_fails_only_for_those_that_are_enforced_and_uses_the_namespace_of_the_option() {
    let rule = |mode: &str| policy("not-in-prod", &format!("at: apply, require: \"workflow.namespace != 'prod'\", mode: {mode}"));
    let folder = folder(&[("workflow.yaml", WORKFLOW), ("warn.yaml", &rule("warn")), ("enforce.yaml", &rule("enforce"))]);
    for (file, namespace, code, is_denied) in
        [("enforce.yaml", "prod", 1, true), ("warn.yaml", "prod", 0, true), ("enforce.yaml", "lab", 0, false)]
    {
        let (found, stdout, stderr) =
            quorus(&["policies", "check", "-f", file, "--against", "workflow.yaml", "-n", namespace], folder.path());
        assert_eq!((found, stdout.contains("DENIED BY")), (code, is_denied), "{file} {namespace}: {stdout}{stderr}");
    }
    let (code, _, stderr) = quorus(&["policies", "check", "-f", ".", "--against", "."], folder.path());
    assert!(code == 1 && stderr.contains("defined twice"), "{stderr}");
}
