//! Fills a node with the definitions and runs of `make demo OPEN=1`, so that no page of the console is empty.

use std::{
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use quorus_proto::v1::{self, RunStatus, StepStatus};
use serde_json::json;

use crate::{
    examples::scenarios::Running,
    harness::{runs::*, *},
};

/// The worker of the runs, and its storage for files.
pub struct Showcase {
    _worker: Running,
    _files: tempfile::TempDir,
}

/// True if the tests are to write the pictures of the manual.
pub fn wants_pictures() -> bool {
    std::env::var_os("QUORUS_PICTURES").is_some()
}

fn folder() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../chaos/demo/showcase")
}

impl Showcase {
    /// Makes one run of each kind that the pages need. For pictures, it makes all runs of the demo, which takes minutes.
    pub async fn fill(cluster: &Cluster) -> Self {
        let files = tempfile::tempdir().unwrap();
        let mut worker = quorus(cluster);
        worker.args(["worker", "exec", "--name", "worker-1", "--concurrency", "16", "--price", "usd=360/h", "--files"]).arg(files.path());
        let showcase = Self { _worker: Running(worker.spawn().unwrap()), _files: files };
        if wants_pictures() {
            all_runs(cluster).await;
        } else {
            few_runs(cluster).await;
        }
        let client = cluster.client();
        until_status(&client, "release-2.14.0", RunStatus::Failed).await;
        until_status(&client, "release-2.14.0-rc1", RunStatus::Failed).await;
        until_step(&client, "release-2.14.1", "sign_off", StepStatus::Awaiting).await;
        until_status(&client, "renew-pay", RunStatus::NeedsAttention).await;
        until_status(&client, "patch-fleet", RunStatus::Succeeded).await;
        showcase
    }
}

async fn must_succeed(mut command: Command) {
    command.stderr(Stdio::piped());
    let output = tokio::process::Command::from(command).output().await.unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

async fn few_runs(cluster: &Cluster) {
    let mut apply = quorus(cluster);
    apply.args(["apply", "-f"]).arg(folder());
    must_succeed(apply).await;
    let release = |version: &str, rate: f64| json!({"version": version, "environment": "production", "error_rate": rate, "pace": 0});
    for (workflow, run_id, input) in [
        ("release", "release-2.14.0", release("2.14.0", 7.4)),
        // A policy denies one of its steps.
        ("release", "release-2.14.0-rc1", release("2.14.0-rc1", 0.2)),
        ("release", "release-2.14.1", release("2.14.1", 0.1)),
        ("renew-certificate", "renew-pay", json!({"domain": "pay.example.org", "outage": true})),
        // The last host fails, and becomes a dead letter.
        ("patch-hosts", "patch-fleet", json!({"hosts": 19})),
    ] {
        let input = Some(v1::Payload { data: input.to_string().into(), encoding: "json".into() });
        let request = v1::StartRunRequest { workflow: workflow.into(), run_id: run_id.into(), input, ..Default::default() };
        cluster.client().start_run(request).await.unwrap();
    }
}

async fn all_runs(cluster: &Cluster) {
    let programs = Path::new(env!("CARGO_BIN_EXE_quorusd")).parent().unwrap();
    let mut fill = Command::new("sh");
    fill.arg(folder().join("fill.sh")).env("PATH", format!("{}:{}", programs.display(), std::env::var("PATH").unwrap()));
    fill.env("QUORUS_ENDPOINTS", cluster.endpoints().join(","));
    must_succeed(fill).await;
}
