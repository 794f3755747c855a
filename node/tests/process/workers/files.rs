//! Tests of files between steps, with workers of `quorus` that share nothing but a folder or an S3 storage.

use std::{
    fs,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use quorus_proto::v1::{self, RunStatus};
use serde_json::{Value, json};

use crate::{
    backup::s3::Storage,
    examples::scenarios::{Running, failure_of, output_of, rests, stdout},
    harness::*,
};

/// Makes a file and a folder on one worker, and reads them on another one.
const PASS: &str = r#"
api_version: quorus/v1
kind: Workflow
metadata: {name: pass}
spec:
  steps:
    - id: make
      task: {type: exec, queue: first}
      with:
        command: head -c "${input.bytes}" /dev/zero >out/data && mkdir out/tree && echo leaf >"$QUORUS_OUT/tree/leaf"
        files: {out: [data, tree]}
    - id: use
      needs: [make]
      task: {type: exec, queue: second}
      with:
        command: test "$(cat in/tree/leaf)" = leaf && wc -c <in/data
        files: {in: "${steps.make.output.files}"}
  output: {read: "${steps.use.output.json}", files: "${steps.make.output.files}"}
"#;

/// Executes its input as the `with` of a command.
const ANY: &str = r#"
api_version: quorus/v1
kind: Workflow
metadata: {name: any}
spec:
  steps:
    - {id: only, task: {type: exec, queue: second}, with: "${input}", retry: {max_attempts: 1}}
"#;

struct Setup {
    workers: Vec<Running>,
    cluster: Cluster,
    /// The variables that name the storage, and give access to it.
    environment: Vec<(String, String)>,
    dir: tempfile::TempDir,
}

impl Setup {
    async fn with_folder() -> Self {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join("storage")).unwrap();
        let place = dir.path().join("storage").display().to_string();
        Self::start(dir, &[("QUORUS_FILES", place.as_str())]).await
    }

    async fn start(dir: tempfile::TempDir, environment: &[(&str, &str)]) -> Self {
        let cluster = Cluster::start_with(1, environment).await;
        let environment = environment.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
        let mut setup = Self { workers: Vec::new(), cluster, environment, dir };
        for queue in ["first", "second"] {
            fs::create_dir(setup.path(queue)).unwrap();
            let mut worker = setup.quorus(&["worker", "exec", "--queue", queue]);
            worker.env("TMPDIR", setup.path(queue)).env("QUORUS_SECRET_TOKEN", "very-secret-value");
            setup.workers.push(Running(worker.spawn().unwrap()));
        }
        for workflow in [PASS, ANY] {
            apply(&setup.cluster.client(), workflow).await;
        }
        setup
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn quorus(&self, arguments: &[&str]) -> Command {
        let mut command = quorus(&self.cluster);
        command.args(arguments).envs(self.environment.iter().cloned()).current_dir(self.dir.path());
        command
    }

    fn json(&self, arguments: &[&str]) -> Value {
        serde_json::from_str(&stdout(self.quorus(arguments).args(["-o", "json"]))).unwrap()
    }

    async fn run(&self, workflow: &str, id: &str, input: Value, status: RunStatus) -> v1::Run {
        stdout(&mut self.quorus(&["start", workflow, "--id", id, "--input", &input.to_string()]));
        rests(&self.cluster.client(), id, status).await
    }

    /// The ids of the runs whose files a call of `quorus files prune` deletes.
    fn prune(&self, flags: &[&str]) -> Vec<String> {
        let answer = self.json(&[&["files", "prune"][..], flags].concat());
        answer["pruned"].as_array().unwrap().iter().map(|run| run["run_id"].as_str().unwrap().to_owned()).collect()
    }

    fn purge(&self, id: &str) {
        stdout(&mut self.quorus(&["runs", "purge", id, "--yes"]));
    }

    /// The most memory that a worker has had, in bytes.
    fn memory(&self) -> u64 {
        let peak = |worker: &Running| {
            let status = fs::read_to_string(format!("/proc/{}/status", worker.0.id())).unwrap();
            status.split_once("VmHWM:").unwrap().1.split_whitespace().next().unwrap().parse::<u64>().unwrap() * 1024
        };
        self.workers.iter().map(peak).max().unwrap()
    }

    /// What must work in each kind of storage.
    async fn passes_checks_and_prunes(&self, bytes: u64) {
        let made = output_of(&self.run("pass", "made", json!({"bytes": bytes}), RunStatus::Succeeded).await);
        assert_eq!((&made["read"], &made["files"]["data"]["bytes"]), (&json!(bytes), &json!(bytes)));
        let listed = self.json(&["runs", "files", "made"]);
        let names: Vec<_> = listed["files"].as_array().unwrap().iter().map(|file| json!([file["step"], file["name"]])).collect();
        assert_eq!(names, [json!(["make", "data"]), json!(["make", "tree"])]);
        let fetch = || {
            let mut command = self.quorus(&["runs", "files", "made", "make", "tree", "--to", "fetched"]);
            command.env_remove("QUORUS_FILES").status().unwrap().success()
        };
        assert!(fetch() && !fetch(), "the second call would overwrite the folder");
        assert_eq!(fs::read_to_string(self.path("fetched/make/tree/leaf")).unwrap(), "leaf\n");

        let url = made["files"]["data"]["url"].as_str().unwrap().to_owned();
        let last = v1::GetFileRequest { run_id: "made".into(), url, offset: bytes - 1, ..Default::default() };
        let part = self.cluster.client().get_file(last).await.unwrap();
        assert_eq!((&part.data[..], part.size), (&[0][..], bytes), "the node reads the storage, too");

        let tree = &made["files"]["tree"];
        let reads = |file: &Value| json!({"command": "cat in/tree/leaf", "files": {"in": {"tree": file}}});
        let (mut changed, mut foreign) = (tree.clone(), tree.clone());
        changed["sha256"] = made["files"]["data"]["sha256"].clone();
        foreign["url"] = tree["url"].as_str().unwrap().replace("/default/", "/other/").into();
        for (id, input, failure) in [
            ("changed", reads(&changed), "FileDamaged"),
            ("foreign", reads(&foreign), "FileRefused"),
            ("lazy", json!({"command": "true", "files": {"out": ["model"]}}), "OutputMissing"),
        ] {
            assert_eq!(failure_of(&self.run("any", id, input, RunStatus::Failed).await), failure);
            self.purge(id);
        }

        assert!(self.prune(&[]).is_empty(), "the cluster has the run");
        self.run("any", "reader", reads(tree), RunStatus::Succeeded).await;
        self.purge("made");
        assert!(self.prune(&[]).is_empty(), "another run names a file");
        self.purge("reader");
        self.run("pass", "made", json!({"bytes": 1}), RunStatus::Succeeded).await;
        assert!(self.prune(&["--older-than", "1d"]).is_empty());
        assert_eq!(self.prune(&["--dry-run"]), ["made"]);
        assert_eq!(self.prune(&["--all-namespaces"]), ["made"]);
        assert!(self.prune(&[]).is_empty());
        assert_eq!(failure_of(&self.run("any", "gone", reads(tree), RunStatus::Failed).await), "FileMissing");
        stdout(&mut self.quorus(&["runs", "files", "made", "--to", "again"]));
        assert_eq!(fs::read(self.path("again/make/data")).unwrap(), [0], "the new run with the same id keeps its files");
        let is_empty = |folder: &str| fs::read_dir(self.path(folder)).unwrap().next().is_none();
        eventually("the folders of the steps are removed", || async { (is_empty("first") && is_empty("second")).then_some(()) }).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn step_files_pass_through_a_folder_in_bounded_memory() {
    const BYTES: u64 = 200 << 20;
    let setup = Setup::with_folder().await;
    setup.passes_checks_and_prunes(BYTES).await;
    if cfg!(target_os = "linux") {
        assert!(setup.memory() < BYTES, "{}", setup.memory());
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs s3"]
async fn step_files_pass_through_s3() {
    let dir = tempfile::tempdir().unwrap();
    let storage = Storage::start(dir.path()).await;
    let environment = [&storage.environment()[..], &[("QUORUS_FILES", "s3://backups/step files")]].concat();
    let setup = Setup::start(tempfile::tempdir().unwrap(), &environment).await;
    // These are three parts.
    setup.passes_checks_and_prunes(17 << 20).await;

    let file = setup.json(&["runs", "files", "made"])["files"][0].clone();
    drop(storage);
    let run = setup.run("any", "down", json!({"command": "true", "files": {"in": {"a": file}}}), RunStatus::Failed).await;
    assert_eq!(failure_of(&run), "StorageUnavailable");
}

#[tokio::test(flavor = "multi_thread")]
async fn step_files_of_another_cluster_are_not_pruned() {
    let mut setup = Setup::with_folder().await;
    setup.run("pass", "theirs", json!({"bytes": 1}), RunStatus::Succeeded).await;
    let old = setup.cluster.client().cluster_status().await.unwrap().cluster_id;
    setup.cluster = Cluster::start(1).await;
    fs::create_dir_all(setup.path("storage/default/notes")).unwrap();
    fs::write(setup.path("storage/default/notes/mine.txt"), "not of a run").unwrap();
    assert!(setup.prune(&[]).is_empty());
    assert_eq!(setup.prune(&["--restored-from", &old]), ["theirs"]);
    let left: Vec<_> = fs::read_dir(setup.path("storage/default")).unwrap().map(|entry| entry.unwrap().file_name()).collect();
    assert_eq!(left, ["notes"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn step_files_have_the_whole_log_that_was_cut_without_its_secrets() {
    let setup = Setup::with_folder().await;
    let workflow = ANY.replace(r#""${input}""#, r#"{command: "${input}", env: {TOKEN: "${secrets.token}"}}"#);
    apply(&setup.cluster.client(), &workflow.replace("name: any", "name: logs")).await;
    setup.run("logs", "short", json!("seq 100"), RunStatus::Succeeded).await;
    assert_eq!(setup.json(&["runs", "files", "short"]), json!({"files": []}));

    // The last line is longer than what the worker holds of a line.
    let script = r#"seq 20000; yes "$TOKEN" | head -n 100000 | tr -d '\n'; exit 1"#;
    let run = setup.run("logs", "long", json!(script), RunStatus::Failed).await;
    assert_eq!(failure_of(&run), "ExitCode");
    stdout(&mut setup.quorus(&["runs", "files", "long", "--to", "."]));
    let numbers: String = (1..=20_000).map(|number| format!("{number}\n")).collect();
    assert!(fs::read_to_string(setup.path("only/attempt-1.log")).unwrap() == numbers + "***".repeat(100_000).as_str());
    let is_told = || stdout(&mut setup.quorus(&["runs", "logs", "long"])).contains("the whole log is at file://");
    eventually("the log names the file", || async { is_told().then_some(()) }).await;
}

#[test]
fn step_files_need_no_setting_in_a_trial() {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("pass.yaml"), PASS).unwrap();
    fs::create_dir(dir.path().join("tmp")).unwrap();
    let mut trial = Command::new(Path::new(env!("CARGO_BIN_EXE_quorusd")).with_file_name("quorus"));
    trial.args(["try", "pass.yaml", "--input", r#"{"bytes": 3}"#, "--files-to", "kept"]).stdin(Stdio::null());
    stdout(trial.current_dir(dir.path()).env("TMPDIR", dir.path().join("tmp")));
    assert_eq!(fs::read(dir.path().join("kept/make/data")).unwrap(), [0; 3]);
    assert_eq!(fs::read_dir(dir.path().join("tmp")).unwrap().count(), 0, "nothing else stays behind");
}

#[tokio::test(flavor = "multi_thread")]
async fn step_files_may_be_absent_matched_by_patterns_or_left_by_a_failure() {
    let setup = Setup::with_folder().await;
    let output = async |id, command: &str, files: Value| {
        output_of_step(&setup, &setup.run("any", id, json!({"command": command, "files": files}), RunStatus::Succeeded).await)
    };
    let made = output("many", "for n in $(seq 0 11); do echo $n >out/$n.csv; done; : >out/other", json!({"out": ["*.csv", "*.xml"]})).await;
    assert_eq!(made["files"].as_object().unwrap().len(), 12);
    let parts: Vec<_> = (0..12).map(|n| if n == 3 { Value::Null } else { made["files"][format!("{n}.csv")].clone() }).collect();
    let files = json!({"in": {"sorted/*.csv": parts, "plain": parts, "skipped": null}, "out": null});
    let read = output("read", "echo $(ls in) $(cat in/sorted/*) $(cat in/sorted/04.csv in/plain/4)", files).await;
    assert_eq!(read["stdout"], "plain sorted 0 1 2 4 5 6 7 8 9 10 11 4 4\n");
    for (id, none) in [("empty", json!({})), ("null", Value::Null)] {
        assert_eq!(output(id, "ls", json!({"in": none})).await["stdout"], "in\nout\n");
    }

    let tests = json!({"command": "echo broken >out/report; exit 1", "files": {"out": ["report", "coverage"]}});
    assert_eq!(failure_of(&setup.run("any", "tests", tests, RunStatus::Failed).await), "ExitCode");
    stdout(&mut setup.quorus(&["runs", "files", "tests", "--to", "."]));
    assert_eq!(fs::read_to_string(setup.path("only/report")).unwrap(), "broken\n");
}

fn output_of_step(setup: &Setup, run: &v1::Run) -> Value {
    serde_json::from_str(&stdout(&mut setup.quorus(&["runs", "output", &run.run_id, "--step", "only"]))).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn step_files_that_a_definition_names_are_not_pruned() {
    let setup = Setup::with_folder().await;
    let mut files = Vec::new();
    for id in ["for-schedule", "for-old-version", "unused"] {
        files.push(output_of(&setup.run("pass", id, json!({"bytes": 1}), RunStatus::Succeeded).await)["files"].to_string());
        setup.purge(id);
    }
    stdout(&mut setup.quorus(&["schedules", "create", "later", "--cron", "0 3 1 1 *", "--workflow", "any", "--input", &files[0]]));
    apply(&setup.cluster.client(), &ANY.replace("spec:", &format!("spec:\n  constants: {}", files[1]))).await;
    apply(&setup.cluster.client(), ANY).await;
    assert_eq!(setup.prune(&[]), ["unused"]);
}
