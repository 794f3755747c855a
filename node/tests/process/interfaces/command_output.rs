//! Tests of what people see of the commands that steps execute.

use quorus_proto::v1::{RunStatus, StepStatus};

use super::verbs::{NOT_GOOD, OK, shows, type_in};
use crate::{
    examples::scenarios::Running,
    harness::{
        runs::{until_status, until_step},
        *,
    },
};

const NOISY: &str = r#"
api_version: quorus/v1
kind: Workflow
metadata: {name: noisy}
spec:
  steps:
    - id: build
      task: {type: exec}
      with: {command: "seq -f %0100g ${input.lines}; echo FA''TAL; echo no''space >&2; test -z ${secrets.token}"}
      retry: {max_attempts: 1}
"#;

#[tokio::test(flavor = "multi_thread")]
async fn people_see_a_failed_command_and_the_end_of_what_it_wrote() {
    let cluster = Cluster::start_with(1, &[]).await;
    apply(&cluster.client(), NOISY).await;
    let _worker = Running(quorus(&cluster).env("QUORUS_SECRET_TOKEN", "s3cret").args(["worker", "exec"]).spawn().unwrap());
    type_in(&cluster, NOT_GOOD, &["start", "noisy", "--id", "r", "--input", r#"{"lines": 8000}"#, "--wait"]);
    shows(&cluster, &["runs", "describe", "r"], &["build | seq -f %0100g 8000;", "test -z ***"]);
    let has_end = || async { Some(type_in(&cluster, OK, &["runs", "logs", "r", "build"])).filter(|log| log.contains("FATAL")) };
    let log = eventually("the log has its end", has_end).await;
    assert!(log.contains(&format!("{:0100}\n", 1)) && log.contains("are left out …]\n"));
    shows(&cluster, &["runs", "why", "r"], &["08000\n  stdout | FATAL\n  stderr | nospace\n"]);
}

const HANGING: &str = r#"
api_version: quorus/v1
kind: Workflow
metadata: {name: hanging}
spec:
  steps:
    - id: attempt
      task: {type: exec}
      with: {command: "echo wait''ing; echo lock''ed >&2; sleep 600"}
      attempt_timeout: 6s
      retry: {max_attempts: 1}
"#;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn the_last_lines_of_a_command_that_timed_out_need_no_log() {
    let cluster = Cluster::start_with(1, &[]).await;
    let client = cluster.client();
    let revision = apply(&client, HANGING).await;
    apply(&client, &HANGING.replace("hanging", "hanging-step").replace("attempt_timeout: 6s", "timeout: 8s")).await;
    let _worker = Running(quorus(&cluster).args(["worker", "exec"]).spawn().unwrap());
    start(&client, "hanging", "attempt", revision).await;
    until_step(&client, "attempt", "attempt", StepStatus::Leased).await;
    start(&client, "hanging-step", "step", revision).await;
    for run in ["attempt", "step"] {
        until_status(&client, run, RunStatus::Failed).await;
        shows(&cluster, &["runs", "logs", run], &["waiting", "[… the attempt timed out; later lines may be missing …]"]);
    }
    std::fs::remove_dir_all(cluster.data(1).join("logs")).unwrap();
    for (run, cause) in [("attempt", "QuorusAttemptTimeout"), ("step", "QuorusStepTimeout")] {
        shows(&cluster, &["runs", "why", run], &[cause, "  stdout | waiting\n  stderr | locked\n"]);
    }
}
