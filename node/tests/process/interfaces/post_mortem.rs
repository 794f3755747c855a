//! Tests `quorus runs report` with a run that people have approved and repaired, and whose commands use a secret.

use std::process::Stdio;

use quorus_proto::v1::{RunStatus, StepStatus};

use crate::harness::{runs::*, *};

const SECRET: &str = "hunter2-hunter2";
const PASSWORD: &str = "only-for-writing";

const RELEASE: &str = r#"api_version: quorus/v1
kind: Workflow
metadata: {name: release, labels: {change: "yes"}}
spec:
  input_schema: {type: object, properties: {password: {type: string, writeOnly: true}}}
  on_failure: hold
  steps:
    - {id: sign_off, approval: {approvers: [ops]}}
    - {id: migrate, needs: [sign_off], workflow: {name: migrate}}
    - id: push
      needs: [migrate]
      task: {type: exec}
      with: {command: 'echo "denied for $TOKEN"; echo "pushing failed"; exit 1', env: {TOKEN: "${secrets.token}"}}
      retry: {max_attempts: 1}
"#;

const MIGRATE: &str = "api_version: quorus/v1
kind: Workflow
metadata: {name: migrate}
spec: {steps: [{id: review, approval: {approvers: [ops]}}]}
";

async fn output(cluster: &Cluster, arguments: &[&str]) -> String {
    let mut command = tokio::process::Command::from(quorus(cluster));
    let output = command.args(arguments).stdout(Stdio::piped()).stderr(Stdio::piped()).output().await.unwrap();
    assert!(output.status.success(), "{arguments:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

fn section<'r>(report: &'r str, heading: &str) -> &'r str {
    let (_, rest) = report.split_once(&format!("\n## {heading}\n\n")).unwrap_or_else(|| panic!("no {heading} in {report}"));
    rest.split_once("\n\n## ").map_or(rest, |(section, _)| section)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_report_has_each_approval_and_repair_and_no_secret() {
    let cluster = Cluster::start_with(1, &[("QUORUS_UNVERIFIED_APPROVALS", "allow")]).await;
    let client = cluster.client();
    let mut worker = tokio::process::Command::from(quorus(&cluster));
    let _worker = worker.args(["worker", "exec"]).env("QUORUS_SECRET_TOKEN", SECRET).kill_on_drop(true).spawn().unwrap();
    apply(&client, MIGRATE).await;
    apply(&client, &RELEASE.replace("exit 1", "exit 0")).await;
    output(&cluster, &["start", "release", "--id", "earlier", "--input", "{}"]).await;
    apply(&client, RELEASE).await;
    let input = format!(r#"{{"password": "{PASSWORD}"}}"#);
    output(&cluster, &["start", "release", "--id", "r", "--input", &input]).await;
    until_step(&client, "r", "sign_off", StepStatus::Awaiting).await;
    output(&cluster, &["runs", "approve", "r", "--as", "ada", "--role", "ops", "--reason", "looks good"]).await;
    let run = until_step(&client, "r", "migrate", StepStatus::Running).await;
    let child = step(&run, "migrate").child.clone().unwrap().run_id;
    until_step(&client, &child, "review", StepStatus::Awaiting).await;
    output(&cluster, &["runs", "approve", &child, "--as", "bob", "--role", "ops", "--reason", "no lock is taken"]).await;
    until_status(&client, "r", RunStatus::NeedsAttention).await;
    output(&cluster, &["runs", "retry", "r", "--as", "ada", "--reason", "the registry is back"]).await;
    until_status(&client, "r", RunStatus::NeedsAttention).await;
    output(&cluster, &["runs", "terminate", "r", "--as", "bob", "--reason", "we give up"]).await;

    let report = output(&cluster, &["runs", "report", "r"]).await;
    let expected: [(&str, &[&str]); 7] = [
        (
            "Approvals",
            &["step `sign_off`: `approved by ada", "looks good", &format!("child run `{child}`, step `review`: `approved by bob")],
        ),
        ("Repairs and other interventions", &["retry by ada: the registry is back", "by bob (we give up)"]),
        ("Failures", &["step `push`: `attempt 1 failed: ExitCode", "`attempt 2 failed"]),
        ("Effects that remain", &["Step `push` may have had an effect", "Step `migrate` was executed"]),
        ("Last log lines", &["Step `push`, attempt 2:\n\n```text\n", "denied for ", "\npushing failed\n"]),
        ("Last change of the definition", &["Version 2 was applied", "exit 0", "exit 1"]),
        ("Changes since the day before the run", &["started run `earlier` of `release`", "ApplyWorkflow name=migrate"]),
    ];
    for (heading, parts) in expected {
        for part in parts {
            assert!(section(&report, heading).contains(part), "{heading} lacks {part}: {report}");
        }
    }
    assert_eq!(section(&report, "Failures").lines().count(), 2, "{report}");
    assert_eq!(section(&report, "Not in this report"), "None.\n");
    assert!(report.contains(&format!("Trace id: `{}`", run.run_uid)), "{report}");
    assert!(!report.contains(SECRET) && !report.contains(PASSWORD), "{report}");

    let without_data = output(&cluster, &["runs", "report", "r", "--no-data"]).await;
    assert!(section(&without_data, "Last log lines").starts_with("Not known"), "{without_data}");
    assert!(section(&without_data, "Not in this report").contains("--no-data"), "{without_data}");
}
