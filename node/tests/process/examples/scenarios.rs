//! Tests every scenario of `examples/` on a cluster of real nodes, as its README describes it: with
//! real stubs and workers of `quorus`, all at the same time. Each scenario has a run that succeeds
//! and one that fails. The tests check how runs end, which requests the stubs received, and which
//! commands were executed.
//!
//! Only pauses are shorter than in the files ([`SHORTER`]). Steps, bounds and policies are those of
//! the examples.

use std::{
    fs,
    io::{BufRead, BufReader},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
};

use quorus_client::Client;
use quorus_proto::v1::{self, CompensationState, RunStatus};
use serde_json::{Value, json};

use crate::harness::*;

/// Settings with pauses, and their values in these tests. A gate can't be checked more often than
/// once a second.
const SHORTER: [(&str, &str); 6] = [
    ("interval", "1s"),
    ("hold_for", "2s"),
    ("breach_for", "1s"),
    ("initial_interval", "50ms"),
    ("max_interval", "100ms"),
    ("stagger", "50ms"),
];

/// Examples that undo their completed steps after a failure.
const SAGAS: [&str; 8] =
    ["release", "etl-partitions", "secret-rotation", "autoscale-warmup", "multi-cloud", "feature-rollout", "canary", "blue-green"];

/// Replaces the program `echo` in the commands of workers. It writes its arguments to a log, and
/// fails if one of them begins with `bad-`.
const ECHO: &str = r#"#!/bin/sh
printf '%s\n' "$*" >> "$ECHO_LOG"
printf '%s\n' "$*"
case "$*" in *" bad-"*) exit 1;; esac
"#;

/// A run of an example, and its expected result.
#[derive(Default)]
struct Case {
    example: &'static str,
    /// Values that replace those in `input.json`.
    input: Value,
    bad: bool,
    status: RunStatus,
    failure: &'static str,
    output: Value,
    /// All changes that the stub is expected to receive, in order. Not checked if empty.
    changes: &'static [&'static str],
}

fn good(example: &'static str, input: Value, output: Value) -> Case {
    Case { example, input, status: RunStatus::Succeeded, output, ..Case::default() }
}

fn bad(example: &'static str, input: Value, failure: &'static str, changes: &'static [&'static str]) -> Case {
    Case { example, input, bad: true, status: RunStatus::Failed, failure, changes, ..Case::default() }
}

/// A process that is killed at the end of the test.
pub struct Running(pub Child);

impl Drop for Running {
    fn drop(&mut self) {
        self.0.kill().ok();
        self.0.wait().ok();
    }
}

pub fn examples() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../examples")
}

/// Starts a stub on a free port, and returns it with its address.
pub fn stub(cluster: &Cluster, file: &Path) -> (Running, String) {
    let mut command = quorus(cluster);
    command.args(["stub", "serve", "--listen", "127.0.0.1:0", "-f"]).arg(file).stdout(Stdio::piped());
    let mut child = command.spawn().unwrap();
    let mut line = String::new();
    BufReader::new(child.stdout.take().unwrap()).read_line(&mut line).unwrap();
    assert!(line.starts_with("http://"), "{}: {line}", file.display());
    (Running(child), line.trim().to_owned())
}

/// Returns the text of a definition with shorter pauses.
pub fn shorter(text: &str) -> String {
    let mut text = text.to_owned();
    for (key, value) in SHORTER {
        let key = format!("{key}: ");
        let (mut done, mut rest) = (String::new(), text.as_str());
        while let Some(at) = rest.find(&key) {
            let (before, after) = rest.split_at(at + key.len());
            let whole = !before[..at].ends_with(|last: char| last == '_' || last.is_alphanumeric());
            let end = after.find(|next: char| !next.is_alphanumeric()).unwrap_or(after.len());
            done.push_str(before);
            done.push_str(if whole && after.starts_with(|first: char| first.is_ascii_digit()) { value } else { &after[..end] });
            rest = &after[end..];
        }
        text = done + rest;
    }
    text
}

/// Starts a real Prometheus with this configuration, in the folder `dir`, where its rules are. Returns the process
/// and its address.
pub async fn prometheus(text: &str, dir: &Path) -> (Running, String) {
    let (config, data) = (dir.join("prometheus.conf"), dir.join("prometheus"));
    fs::write(&config, text).unwrap();
    let port = reserved_port();
    let mut command = Command::new("prometheus");
    command.arg(format!("--config.file={}", config.display())).arg(format!("--storage.tsdb.path={}", data.display()));
    command.arg(format!("--web.listen-address=127.0.0.1:{port}")).stdout(Stdio::null()).stderr(Stdio::null());
    let running = Running(command.spawn().expect("Prometheus is installed"));
    eventually("Prometheus is ready", || async { http_get(port, "/-/ready").await?.starts_with("HTTP/1.1 200").then_some(()) }).await;
    (running, format!("http://127.0.0.1:{port}"))
}

/// Who answers the queries of an example.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Metrics {
    Stub,
    /// A real Prometheus, which collects the metrics of the stub.
    Prometheus,
}

/// A started case, with the processes that it needs.
struct Play {
    case: Case,
    id: String,
    stub: Option<(Running, String)>,
    _collector: Option<Running>,
}

impl Play {
    /// Starts a case as the README of its example says.
    async fn start(cluster: &Cluster, dir: &Path, case: Case, metrics: Metrics) -> Self {
        let path = if case.bad { "bad" } else { "good" };
        let (folder, id) = (examples().join(case.example), format!("{}-{path}", case.example));
        let file = folder.join(if case.bad { "bad.stub.yaml" } else { "stub.yaml" });
        let stub = folder.join("stub.yaml").is_file().then(|| stub(cluster, &file));
        let mut input: Value = serde_json::from_str(&fs::read_to_string(folder.join("input.json")).unwrap()).unwrap();
        let asked = input.as_object_mut().unwrap();
        for value in asked.values_mut().filter(|value| value.as_str() == Some("http://127.0.0.1:8099")) {
            *value = Value::from(stub.as_ref().unwrap().1.clone());
        }
        let mut collector = None;
        if metrics == Metrics::Prometheus {
            let config = fs::read_to_string(folder.join("prometheus.conf")).unwrap();
            let stub_address = stub.as_ref().unwrap().1.trim_start_matches("http://");
            let (running, address) = prometheus(&config.replace("127.0.0.1:8099", stub_address), dir).await;
            asked.insert("prometheus".to_owned(), address.into());
            collector = Some(running);
        }
        asked.extend(case.input.as_object().cloned().unwrap_or_default());
        let workflow = dir.join(case.example).join("workflow.yaml");
        let mut command = quorus(cluster);
        command.args(["start", "--id", &id, "--input", &input.to_string(), "-f"]).arg(workflow).stderr(Stdio::piped());
        let started = command.output().unwrap();
        assert!(started.status.success(), "{id}: {}", String::from_utf8_lossy(&started.stderr));
        Self { case, id, stub, _collector: collector }
    }

    /// Waits until the run ends or needs attention, and compares it with the expected result.
    async fn judge(&self, client: &Client) -> v1::Run {
        let (id, case) = (&self.id, &self.case);
        let get = || client.get_run(v1::GetRunRequest { run_id: id.clone(), ..Default::default() });
        let rests = |run: &v1::Run| run.ended_at.is_some() || run.status() == RunStatus::NeedsAttention;
        let run = eventually(&format!("run {id} comes to rest"), || async { get().await.ok().filter(rests) }).await;
        assert_eq!(run.status(), case.status, "{id}: {run:#?}");
        let failure = run.failure.as_ref().map_or("", |failure| failure.r#type.as_str());
        if !case.failure.is_empty() {
            assert!(case.failure.split('|').any(|expected| expected == failure), "{id}: {failure}");
        }
        if !case.output.is_null() {
            let output: Value = serde_json::from_slice(&run.output.as_ref().unwrap().data).unwrap();
            assert_eq!(output, case.output, "{id}");
        }
        if !case.changes.is_empty() {
            // The stub may receive the last requests, which call people, after the run began to
            // wait.
            let wanted = case.changes.len();
            eventually(&format!("{id} asks for {wanted} changes"), || async { (self.changes().await.len() >= wanted).then_some(()) }).await;
            assert_eq!(self.changes().await, case.changes, "{id}");
        }
        run
    }

    /// The changes that the stub received. Snapshots, scans and findings are left out, because they
    /// arrive in any order.
    async fn changes(&self) -> Vec<String> {
        let address = self.stub.as_ref().unwrap().1.trim_start_matches("http://");
        let answer = http_get(address.rsplit(':').next().unwrap().parse().unwrap(), "/_stub/requests").await.unwrap();
        let asked: Vec<Value> = serde_json::from_str(answer.split_once("\r\n\r\n").unwrap().1).unwrap();
        let text = |asked: &Value, key: &str| asked[key].as_str().unwrap().to_owned();
        let any_order = ["/snapshots/", "/accounts/", "/findings", "/api/v1/query"];
        let change = |asked: &Value| {
            let (method, path) = (text(asked, "method"), text(asked, "path"));
            let counts = method != "GET" && !any_order.iter().any(|prefix| path.starts_with(prefix));
            let body = if method == "PUT" { format!(" {}", asked["body"]) } else { String::new() };
            counts.then(|| format!("{method} {path}{body}"))
        };
        asked.iter().filter_map(change).collect()
    }
}

fn good_cases() -> Vec<Case> {
    vec![
        good("release", json!({}), json!({"version": "1.4.0", "deployed": 3})),
        good("failover", json!({}), json!({"cluster": "orders-db", "primary": "replica"})),
        good("etl-partitions", json!({}), json!({"loaded": 3, "failed": 0})),
        good("secret-rotation", json!({"grace": "1s"}), json!({"credential": "orders-db", "revoked": true})),
        good("autoscale-warmup", json!({"lasts": "1s"}), Value::Null),
        good("incident-remediation", json!({}), json!({"restarted": "succeeded", "rolled_back": "skipped"})),
        good("compliance-scan", json!({}), json!({"scanned": 5, "unreachable": 0, "critical": 0})),
        good("multi-cloud", json!({}), Value::Null),
        good("feature-rollout", json!({"soak": "1s"}), json!({"feature": "new-basket", "stages": 4})),
        good("canary", json!({}), json!({"service": "payments", "version": "2.1.0"})),
        good("blue-green", json!({"soak": "2s"}), json!({"active": "green", "version": "12"})),
        // The example tolerates one bad image.
        good("image-fan-out", json!({"images": ["a.png", "b.png", "bad-c.png"]}), json!({"total": 3, "failed": 1})),
        good("post-mortem", json!({}), json!({"incident": "2026-17", "post_mortem": "https://docs.example.org/17"})),
        good("spot-training", json!({}), json!({"accuracy": 0.93})),
    ]
}

/// Each case has its own concurrency key, so that it does not wait for the successful run of the
/// same example.
fn bad_cases() -> Vec<Case> {
    let attention = |case: Case| Case { status: RunStatus::NeedsAttention, ..case };
    vec![
        bad(
            "release",
            json!({"environment": "test"}),
            "",
            &[
                "POST /services/accounts/deploy",
                "POST /services/orders/deploy",
                "POST /services/orders/rollback",
                "POST /services/accounts/rollback",
                "POST /notifications",
            ],
        ),
        // The promotion can't be undone. So the old primary stays fenced, and people are called.
        attention(bad(
            "failover",
            json!({"cluster": "users-db"}),
            "",
            &[
                "POST /users-db/primary/fence",
                "POST /users-db/replica/promote",
                r#"PUT /users-db/endpoint {"primary":"replica"}"#,
                r#"PUT /users-db/endpoint {"primary":"replica"}"#,
                r#"PUT /users-db/endpoint {"primary":"replica"}"#,
                "POST /pages",
            ],
        )),
        bad("etl-partitions", json!({"day": "2026_02_01", "partitions": ["bad-north", "south", "bad-west"]}), "", &[]),
        bad(
            "secret-rotation",
            json!({"credential": "users-db"}),
            "",
            &[
                "POST /credentials/users-db/versions",
                r#"PUT /consumers/orders {"version":"new"}"#,
                r#"PUT /consumers/reports {"version":"new"}"#,
                r#"PUT /consumers/reports {"version":"old"}"#,
                r#"PUT /consumers/orders {"version":"old"}"#,
                "DELETE /credentials/users-db/versions/new",
            ],
        ),
        bad(
            "autoscale-warmup",
            json!({}),
            "QuorusGateFailed",
            &[r#"PUT /services/shop/replicas {"replicas":8}"#, r#"PUT /services/shop/replicas {"replicas":2}"#],
        ),
        // The restart does not help, and the person on call rejects the rollback, so the workflow
        // pages somebody.
        bad(
            "incident-remediation",
            json!({"service": "billing"}),
            "",
            &["POST /services/billing/restart", "POST /services/billing/restart", "POST /pages"],
        ),
        bad("compliance-scan", json!({}), "NotCompliant", &["POST /reports"]),
        // It is in doubt whether a cloud that answers 503 made the change, so the workflow undoes
        // that change, too.
        bad(
            "multi-cloud",
            json!({"others": ["gamma"]}),
            "",
            &[
                "POST /alpha/deployments",
                "POST /gamma/deployments",
                "POST /gamma/deployments",
                "POST /gamma/deployments",
                "DELETE /gamma/deployments/7",
                "DELETE /alpha/deployments/7",
            ],
        ),
        bad(
            "feature-rollout",
            json!({"feature": "old-basket", "soak": "10m"}),
            "QuorusGuardBreached",
            &[r#"PUT /features/old-basket {"percent":1}"#, r#"PUT /features/old-basket {"percent":0}"#],
        ),
        bad(
            "canary",
            json!({"service": "billing"}),
            // The comparison and the guard read the same metric, so either of them may fail first.
            "QuorusGateFailed|QuorusGuardBreached",
            &[
                "POST /services/billing/canary",
                r#"PUT /services/billing/traffic {"canary":5}"#,
                r#"PUT /services/billing/traffic {"canary":0}"#,
                "DELETE /services/billing/canary",
            ],
        ),
        bad(
            "blue-green",
            json!({"service": "audit", "soak": "10m"}),
            "QuorusGuardBreached",
            &[
                "POST /audit/sets/green",
                "POST /audit/replication",
                r#"PUT /audit/active {"set":"green"}"#,
                r#"PUT /audit/active {"set":"blue"}"#,
                "DELETE /audit/replication",
                "DELETE /audit/sets/green",
            ],
        ),
        bad("image-fan-out", json!({"images": ["bad-a.png", "b.png", "bad-c.png"]}), "", &[]),
        attention(bad(
            "post-mortem",
            json!({"incident": "2026-18"}),
            "",
            &["POST /documents", "POST /documents", "POST /documents", "POST /documents", "POST /documents", "POST /reminders"],
        )),
        bad("spot-training", json!({"dataset": "cats", "accuracy": 0.99}), "NotGoodEnough", &[]),
    ]
}

/// Writes the workflows of all scenarios with shorter pauses into a folder, and returns their
/// names.
fn workflows(dir: &Path) -> Vec<String> {
    let mut names = Vec::new();
    // `observability` has dashboards and alerts, which `observability.rs` tests.
    // `git_sync.rs` and `drift.rs` test the other two.
    let is_scenario =
        |path: &PathBuf| path.is_dir() && !["observability", "git-sync", "drift-reconciler"].iter().any(|name| path.ends_with(name));
    for entry in fs::read_dir(examples()).unwrap().map(|entry| entry.unwrap().path()).filter(is_scenario) {
        let name = entry.file_name().unwrap().to_str().unwrap().to_owned();
        fs::create_dir(dir.join(&name)).unwrap();
        for file in fs::read_dir(&entry).unwrap().map(|file| file.unwrap().path()) {
            let text = fs::read_to_string(&file).unwrap();
            if text.contains("kind: Workflow\n") {
                fs::write(dir.join(&name).join(file.file_name().unwrap()), shorter(&text)).unwrap();
            }
        }
        names.push(name);
    }
    names.sort();
    names
}

#[tokio::test(flavor = "multi_thread")]
async fn every_example_runs_to_its_expected_end_and_so_does_its_failure() {
    let settings =
        [("QUORUS_HTTP_ALLOW_PRIVATE", "127.0.0.0/8"), ("QUORUS_UNVERIFIED_APPROVALS", "allow"), ("QUORUS_SECRET_VAULT_TOKEN", "v")];
    let cluster = Cluster::start_with(3, &settings).await;
    let client = cluster.client();
    let dir = tempfile::tempdir().unwrap();
    let names = workflows(dir.path());
    for cases in [good_cases(), bad_cases()] {
        let mut played: Vec<_> = cases.iter().map(|case| case.example).collect();
        played.sort_unstable();
        assert_eq!(played, names, "every example has a good path and a bad one here");
    }

    let (programs, log) = (dir.path().join("programs"), dir.path().join("echo.log"));
    fs::create_dir(&programs).unwrap();
    fs::write(programs.join("echo"), ECHO).unwrap();
    assert!(Command::new("chmod").arg("+x").arg(programs.join("echo")).status().unwrap().success());
    let mut worker = quorus(&cluster);
    let path = format!("{}:{}", programs.display(), std::env::var("PATH").unwrap());
    worker.args(["worker", "exec", "--queue", "deploy,etl,images,spot,on_demand", "--label", "gpu=a100", "--concurrency", "8"]);
    let _worker = Running(worker.env("PATH", path).env("ECHO_LOG", &log).spawn().unwrap());
    let applied = quorus(&cluster).args(["apply", "-f"]).arg(dir.path().join("multi-cloud")).stderr(Stdio::piped()).output().unwrap();
    assert!(applied.status.success(), "{}", String::from_utf8_lossy(&applied.stderr));

    let mut plays = Vec::new();
    for case in good_cases().into_iter().chain(bad_cases()) {
        plays.push(Play::start(&cluster, dir.path(), case, Metrics::Stub).await);
    }

    // Do what the READMEs ask of people.
    let mut signal = quorus(&cluster);
    signal.args(["runs", "signal", "incident-remediation-good", "resolved", "--payload", "{}"]);
    assert!(signal.status().unwrap().success());
    let mut signal = quorus(&cluster);
    signal.args(["runs", "signal", "post-mortem-good", "written", "--payload", r#"{"url": "https://docs.example.org/17"}"#]);
    assert!(signal.status().unwrap().success());
    let principal = v1::Principal { subject: "bob".into(), roles: vec!["on_call".into()], ..Default::default() };
    let rejection = v1::ApproveStepRequest {
        run_id: "incident-remediation-bad".into(),
        step: "allowed".into(),
        reject: true,
        reason: "the release is needed".into(),
        principal: Some(principal),
        ..Default::default()
    };
    eventually("the rollback can be rejected", || async { client.approve_step(rejection.clone()).await.ok() }).await;

    for play in &plays {
        let run = play.judge(&client).await;
        // Every step that can be undone was undone. A step that is in doubt and has no
        // `compensate`, such as a check, is listed as not undone.
        if play.case.bad && SAGAS.contains(&play.case.example) {
            assert_eq!(run.compensation(), CompensationState::Completed, "{run:#?}");
        }
    }
    let commands = fs::read_to_string(&log).unwrap();
    let times = |wanted: &str| commands.lines().filter(|line| *line == wanted).count();
    assert_eq!((times("migrate to 1.4.0"), times("roll back 1.4.0")), (2, 1), "{commands}");
    assert_eq!((times("create staging_2026_01_31"), times("drop staging_2026_01_31"), times("swap staging_2026_01_31")), (1, 0, 1));
    assert_eq!((times("create staging_2026_02_01"), times("drop staging_2026_02_01"), times("swap staging_2026_02_01")), (1, 1, 0));
    assert_eq!((times("fetch bad-a.png"), times("index 2 images")), (4, 1), "{commands}");
    assert_eq!((times("publish birds"), times("prepare cats"), times("publish cats")), (1, 1, 0), "{commands}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs prometheus"]
async fn examples_with_a_configuration_for_prometheus_succeed_with_a_real_one() {
    let cluster = Cluster::start_with(1, &[("QUORUS_HTTP_ALLOW_PRIVATE", "127.0.0.0/8")]).await;
    let cases: Vec<_> = good_cases().into_iter().filter(|case| examples().join(case.example).join("prometheus.conf").is_file()).collect();
    assert!(!cases.is_empty());
    for case in cases {
        let dir = tempfile::tempdir().unwrap();
        workflows(dir.path());
        Play::start(&cluster, dir.path(), case, Metrics::Prometheus).await.judge(&cluster.client()).await;
    }
}
