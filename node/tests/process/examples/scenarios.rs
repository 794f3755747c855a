//! Starts the scenarios of `examples/` on a real node, with real stubs and workers of `quorus`.
//!
//! Only pauses are shorter than in the files ([`SHORTER`]). Steps, bounds and policies are those of
//! the examples.

use std::{
    fs,
    io::{BufRead, BufReader},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
};

use quorus_proto::v1::{self, RunStatus};
use quorus_sdk::Client;
use serde_json::Value;

use crate::harness::*;

/// Where the files of the examples expect the stub.
pub const STUB: &str = "127.0.0.1:8099";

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

/// Starts a node that may call stubs, and has the secrets of the examples.
pub async fn node() -> Cluster {
    let settings = [
        ("QUORUS_HTTP_ALLOW_PRIVATE", "127.0.0.0/8"),
        ("QUORUS_UNVERIFIED_APPROVALS", "allow"),
        ("QUORUS_SECRET_VAULT_TOKEN", "token-of-the-vault"),
        ("ALERT_TOKEN", "token-of-the-alerts"),
    ];
    Cluster::start_with(1, &settings).await
}

/// The command for a worker. Like that of a reader, it runs in the root of the repository, and has `quorus` in its `PATH`.
pub fn worker(cluster: &Cluster, queues: &str) -> Command {
    let programs = Path::new(env!("CARGO_BIN_EXE_quorusd")).parent().unwrap();
    let mut command = quorus(cluster);
    command.args(["worker", "exec", "--queue", queues, "--concurrency", "8"]).current_dir(examples().join(".."));
    command.env("PATH", format!("{}:{}", programs.display(), std::env::var("PATH").unwrap()));
    command
}

/// Runs a command that must succeed, and returns its standard output.
pub fn stdout(command: &mut Command) -> String {
    let output = command.stdout(Stdio::piped()).stderr(Stdio::piped()).output().unwrap();
    assert!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

/// Executes SQL in the folder of the examples, and returns the rows.
pub fn sql(database: &Path, statements: &str) -> String {
    stdout(Command::new("sqlite3").arg(database).arg(statements).current_dir(examples()))
}

/// Waits until a run ends or needs attention, and checks its status.
pub async fn rests(client: &Client, id: &str, status: RunStatus) -> v1::Run {
    let get = || client.get_run(v1::GetRunRequest { run_id: id.to_owned(), ..Default::default() });
    let at_rest = |run: &v1::Run| run.ended_at.is_some() || run.status() == RunStatus::NeedsAttention;
    let run = eventually(&format!("run {id} comes to rest"), || async { get().await.ok().filter(at_rest) }).await;
    assert_eq!(run.status(), status, "{id}: {run:#?}");
    run
}

/// The output of a run, or null.
pub fn output_of(run: &v1::Run) -> Value {
    run.output.as_ref().and_then(|output| serde_json::from_slice(&output.data).ok()).unwrap_or_default()
}

/// The type of the failure of a run.
pub fn failure_of(run: &v1::Run) -> &str {
    &run.failure.as_ref().unwrap().r#type
}

/// A scenario whose definitions are applied, with its stub.
pub struct Scenario {
    name: &'static str,
    /// The address of the stub, as `HOST:PORT`.
    pub address: String,
    _stub: Option<Running>,
}

impl Scenario {
    /// Applies a scenario. `stub_file` is the name of a file in its folder.
    pub fn apply(cluster: &Cluster, name: &'static str, stub_file: Option<&str>) -> Self {
        let folder = examples().join(name);
        let (running, url) = stub_file.map(|file| stub(cluster, &folder.join(file))).unzip();
        let address = url.unwrap_or_default().replace("http://", "");
        let copy = tempfile::tempdir().unwrap();
        for file in fs::read_dir(&folder).unwrap().map(|entry| entry.unwrap().path()).filter(|path| path.is_file()) {
            let text = fs::read_to_string(&file).unwrap();
            if ["Workflow", "Limit", "Trigger"].iter().any(|kind| text.contains(&format!("kind: {kind}\n"))) {
                fs::write(copy.path().join(file.file_name().unwrap()), shorter(&text).replace(STUB, &address)).unwrap();
            }
        }
        stdout(quorus(cluster).args(["apply", "-f"]).arg(copy.path()));
        Self { name, address, _stub: running }
    }

    /// Starts a run. The members of `changed` replace those of `input.json`.
    pub fn start(&self, cluster: &Cluster, id: &str, changed: &Value) {
        let text = fs::read_to_string(examples().join(self.name).join("input.json")).unwrap();
        let mut input: Value = serde_json::from_str(&text.replace(STUB, &self.address)).unwrap();
        input.as_object_mut().unwrap().extend(changed.as_object().unwrap().clone());
        stdout(quorus(cluster).args(["start", self.name, "--id", id, "--input", &input.to_string()]));
    }

    /// All requests that the stub has received, in order.
    pub async fn requests(&self) -> Vec<Value> {
        let port = self.address.rsplit(':').next().unwrap().parse().unwrap();
        let answer = eventually("the stub lists its requests", || http_get(port, "/_stub/requests")).await;
        serde_json::from_str(answer.split_once("\r\n\r\n").unwrap().1).unwrap()
    }

    /// The requests that change something, as `METHOD PATH BODY` with sorted keys.
    async fn changes(&self) -> Vec<String> {
        let mut changes = Vec::new();
        for mut request in self.requests().await {
            request.sort_all_objects();
            let (method, path) = (request["method"].as_str().unwrap(), request["path"].as_str().unwrap());
            if method != "GET" && path != "/api/v1/query" {
                let body = if request["body"] == "" { String::new() } else { format!(" {}", request["body"]) };
                changes.push(format!("{method} {path}{body}"));
            }
        }
        changes
    }

    /// Checks all changes that the stub has received. Those of `on_attention` may arrive after the run began to wait.
    pub async fn assert_changes(&self, expected: &[&str]) {
        let what = format!("the stub of {} receives {expected:#?}", self.name);
        let changes = eventually(&what, || async { Some(self.changes().await).filter(|changes| changes.len() >= expected.len()) }).await;
        assert_eq!(changes, expected, "{}", self.name);
    }
}

/// The scenarios, as the first table of `examples/README.md` lists them.
pub fn listed() -> Vec<String> {
    let index = fs::read_to_string(examples().join("README.md")).unwrap();
    let rows = index.lines().skip_while(|line| !line.starts_with('|')).take_while(|line| line.starts_with('|'));
    rows.filter_map(|row| Some(row.split_once("](")?.1.split_once("/)")?.0.to_owned())).collect()
}
