//! Tests that a command has stopped before it is undone, however its attempt is ended.

use std::{fs, process::Command};

use quorus_proto::v1::{self, RunStatus};
use quorus_sdk::Client;
use serde_json::{Value, json};

use crate::{
    examples::scenarios::{Running, stdout},
    harness::*,
};

/// A program below a shell. After SIGTERM it needs `$TAKES` seconds, and then waits while the file `hold` exists.
const SLOW: &str = r#"sh -c 'trap "echo stopping >>$LOG; sleep $TAKES; while test -e hold; do sleep 0.1; done; echo stopped >>$LOG; exit 1" TERM; echo begun >>$LOG; while test -e $LOG; do sleep 0.2; done'; true"#;
const IN_ORDER: &str = "begun\nstopping\nstopped\nundone\n";

/// A cluster, and a folder in which the commands of each run write to a file with its name.
struct Site {
    cluster: Cluster,
    client: Client,
    dir: tempfile::TempDir,
}

fn command(log: &str, command: &str) -> Value {
    json!({"task": {"type": "exec"}, "with": {"command": command, "env": {"LOG": log, "TAKES": 2}}})
}

fn with(base: Value, more: Value) -> Value {
    [base, more].iter().flat_map(|members| members.as_object().unwrap().clone()).collect()
}

fn undo(log: &str) -> Value {
    command(log, "echo undone >>$LOG")
}

fn slow(log: &str) -> Value {
    with(command(log, SLOW), json!({"id": "slow", "retry": {"max_attempts": 1}, "compensate": undo(log)}))
}

impl Site {
    async fn start(nodes: usize, settings: &[(&str, &str)]) -> Self {
        let cluster = Cluster::start_with(nodes, &[&[("QUORUS_SHARDS", "1")], settings].concat()).await;
        Self { client: cluster.client(), cluster, dir: tempfile::tempdir().unwrap() }
    }

    async fn worker(&self) -> Running {
        let arguments = ["worker", "exec", "--concurrency=16", "--shutdown-grace=1ms"];
        let worker = Running(quorus(&self.cluster).args(arguments).current_dir(self.dir.path()).spawn().unwrap());
        self.begin("ready", json!({"steps": [with(undo("ready"), json!({"id": "a"}))]})).await;
        end(&self.client, "ready").await;
        worker
    }

    async fn define(&self, name: &str, spec: Value) -> u64 {
        apply(&self.client, &json!({"api_version": "quorus/v1", "kind": "Workflow", "metadata": {"name": name}, "spec": spec}).to_string())
            .await
    }

    async fn begin(&self, name: &str, spec: Value) {
        start(&self.client, name, name, self.define(name, spec).await).await;
    }

    fn log(&self, name: &str) -> String {
        fs::read_to_string(self.dir.path().join(name)).unwrap_or_default()
    }

    async fn until(&self, name: &str, line: &str) {
        eventually(&format!("{name} has {line}"), || async { self.log(name).contains(line).then_some(()) }).await;
    }

    async fn cancel(&self, name: &str) {
        self.until(name, "begun").await;
        self.client.cancel_run(v1::CancelRunRequest { run_id: name.into(), ..Default::default() }).await.unwrap();
    }

    fn says_why(&self, name: &str, reason: &str) {
        let why = stdout(quorus(&self.cluster).args(["runs", "why", name]));
        assert!(why.split_whitespace().collect::<Vec<_>>().join(" ").contains(reason), "{why}");
    }
}

fn signal(worker: &Running, name: &str) {
    assert!(Command::new("sh").args(["-c", &format!("kill -{name} {}", worker.0.id())]).status().unwrap().success());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_command_has_stopped_before_it_is_undone() {
    let site = Site::start(1, &[("QUORUS_CANCEL_GRACE", "1m")]).await;
    let _worker = site.worker().await;
    let beside = |log: &str, code: u8| {
        with(
            command(log, &format!("until test -s $LOG; do sleep 0.1; done; exit {code}")),
            json!({"id": "other", "retry": {"max_attempts": 1}}),
        )
    };
    site.define("inner", json!({"steps": [slow("child")]})).await;
    let cases = [
        ("cancel", json!({"steps": [slow("cancel")]}), ""),
        ("child", json!({"steps": [{"id": "c", "workflow": {"name": "inner"}}]}), ""),
        ("sibling", json!({"steps": [slow("sibling"), beside("sibling", 1)]}), "ExitCode"),
        ("race", json!({"steps": [{"id": "g", "group": {"race": true, "steps": [slow("race"), beside("race", 0)]}}]}), ""),
        ("attempt", json!({"steps": [with(slow("attempt"), json!({"attempt_timeout": "6s"}))]}), "QuorusAttemptTimeout"),
        ("silence", json!({"steps": [with(slow("silence"), json!({"heartbeat_timeout": "6s"}))]}), "QuorusHeartbeatTimeout"),
        ("step", json!({"steps": [with(slow("step"), json!({"timeout": "6s"}))]}), "QuorusStepTimeout"),
        ("run", json!({"timeout": "6s", "steps": [slow("run")]}), "QuorusRunTimeout"),
    ];
    for (name, spec, _) in &cases {
        site.begin(name, spec.clone()).await;
    }
    site.cancel("cancel").await;
    site.cancel("child").await;
    for (name, _, failure) in cases {
        let run = end(&site.client, name).await;
        assert_eq!((site.log(name).as_str(), run.failure.unwrap_or_default().r#type.as_str()), (IN_ORDER, failure), "{name}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_leader_waits_for_a_command_that_has_timed_out() {
    let mut site = Site::start(3, &[("QUORUS_CANCEL_GRACE", "1s")]).await;
    let _worker = site.worker().await;
    let hold = site.dir.path().join("hold");
    fs::write(&hold, "").unwrap();
    let step = with(slow("r"), json!({"task": {"type": "exec", "cancel_grace": "5m"}, "heartbeat_timeout": "4s"}));
    site.begin("r", json!({"steps": [step]})).await;
    site.until("r", "stopping").await;
    let leader = site.cluster.leader_of(1).await;
    site.cluster.kill(leader);
    site.says_why("r", "nothing is undone until it has stopped, or its lease is over");
    fs::remove_file(hold).unwrap();
    assert_eq!(end(&site.client, "r").await.failure.unwrap().r#type, "QuorusHeartbeatTimeout");
    assert_eq!(site.log("r"), IN_ORDER);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn nothing_is_undone_while_a_silent_worker_has_its_lease() {
    let site = Site::start(1, &[("QUORUS_CANCEL_GRACE", "1ms"), ("QUORUS_LEASE", "15s")]).await;
    let worker = site.worker().await;
    site.define("inner", json!({"steps": [slow("parent")]})).await;
    site.begin("parent", json!({"steps": [{"id": "c", "workflow": {"name": "inner"}, "compensate": undo("parent")}]})).await;
    site.until("parent", "begun").await;
    for name in ["cancelled", "terminated"] {
        site.begin(name, json!({"steps": [slow(name)]})).await;
        site.until(name, "begun").await;
    }
    let runs = site.client.list_runs(v1::ListRunsRequest::default()).await.unwrap().runs;
    let child = runs.into_iter().find(|run| run.workflow == "inner").unwrap().run_id;
    signal(&worker, "STOP");
    site.cancel("cancelled").await;
    for run_id in ["terminated", &child] {
        site.client.terminate_run(v1::TerminateRunRequest { run_id: run_id.into(), ..Default::default() }).await.unwrap();
    }
    let compensate = v1::CompensateRunRequest { run_id: "terminated".into(), reason: "test".into(), ..Default::default() };
    let mut once = v1::lifecycle_service_client::LifecycleServiceClient::connect(site.cluster.endpoint_of(1)).await.unwrap();
    let refusal = once.compensate_run(compensate.clone()).await.unwrap_err();
    assert!(refusal.message().contains("has stopped step slow, or its lease is over"), "{refusal}");
    site.says_why(&child, "its parent waits until worker");
    site.says_why("cancelled", "nothing is undone until it has stopped");
    assert_eq!(runs::get(&site.client, "parent").await.status(), RunStatus::Running);

    eventually("the lease is over", || async { site.client.compensate_run(compensate.clone()).await.ok() }).await;
    for name in ["cancelled", "parent"] {
        runs::until_status(&site.client, name, RunStatus::Compensating).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_worker_that_shuts_down_gives_a_command_its_whole_grace_period() {
    let site = Site::start(1, &[("QUORUS_CANCEL_GRACE", "1m")]).await;
    let worker = site.worker().await;
    let mut step = slow("r");
    // Functions get five seconds, and their outcomes three more.
    step["with"]["env"]["TAKES"] = 9.into();
    site.begin("r", json!({"steps": [step]})).await;
    site.until("r", "begun").await;
    signal(&worker, "TERM");
    runs::until_step(&site.client, "r", "slow", v1::StepStatus::Queued).await;
    assert_eq!(site.log("r"), "begun\nstopping\nstopped\n");
}
