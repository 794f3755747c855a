//! Tests of `quorus worker container` with a real podman. `deploy/tests/checks` has those with Docker and Kubernetes.

use std::{fs, path::PathBuf, process::Command};

use quorus_proto::v1::{self, RunStatus};
use serde_json::{Value, json};

use crate::{
    examples::scenarios::{Running, output_of, rests, stdout},
    harness::*,
};

const IMAGE: &str = "localhost/busybox:test";

/// Executes its input as the `with` of a container.
const ANY: &str = r#"
api_version: quorus/v1
kind: Workflow
metadata: {name: any}
spec:
  steps:
    - {id: only, task: {type: quorus.container}, with: "${input}", retry: {max_attempts: 1}}
  output: "${steps.only.output}"
"#;

const PASS: &str = r#"
api_version: quorus/v1
kind: Workflow
metadata: {name: pass}
spec:
  steps:
    - id: make
      task: {type: quorus.container}
      with:
        image: localhost/busybox:test
        command: echo "${input.text}" >$QUORUS_OUT/text; echo "$${#TOKEN} $TOKEN" >&2
        env: {TOKEN: "${secrets.token}"}
        files: {out: [text]}
    - id: use
      needs: [make]
      task: {type: quorus.container}
      with: {image: "localhost/busybox:test", command: [cat, /quorus/in/text], files: {in: "${steps.make.output.files}"}}
  output: ["${steps.make.output.stderr}", "${steps.use.output.stdout}"]
"#;

/// Runs until it gets a signal. SIGUSR1 lets it succeed.
const WAIT: &str = "trap 'echo finished; exit 0' USR1; trap 'echo stopping; exit 1' TERM; echo begun; sleep 300 & wait";

/// A node, and a podman that shares no images, containers or locks with that of the machine.
struct Setup {
    cluster: Cluster,
    dir: tempfile::TempDir,
}

impl Setup {
    async fn start(settings: &[(&str, &str)]) -> Self {
        let setup = Self { cluster: Cluster::start_with(1, settings).await, dir: tempfile::tempdir().unwrap() };
        let dir = setup.dir.path().display();
        let engine =
            format!("runtime = 'runc'\ncgroup_manager = 'cgroupfs'\nevents_logger = 'file'\nlock_type = 'file'\ntmp_dir = '{dir}/tmp'");
        fs::write(setup.path("containers.conf"), format!("[containers]\ndefault_ulimits = []\n[engine]\n{engine}\n")).unwrap();
        fs::write(setup.path("storage.conf"), format!("[storage]\ndriver = 'vfs'\ngraphroot = '{dir}/graph'\nrunroot = '{dir}/run'\n"))
            .unwrap();
        fs::create_dir(setup.path("files")).unwrap();
        let import = "mkdir -p root/bin && cp \"$(command -v busybox)\" root/bin && for name in sh cat dd sleep; do ln -s busybox root/bin/$name; done \
                      && tar -C root -c . | podman import --quiet - \"$0\"";
        stdout(setup.with_podman(Command::new("sh")).args(["-c", import, IMAGE]));
        for workflow in [ANY, PASS] {
            apply(&setup.cluster.client(), workflow).await;
        }
        setup
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// The name of the cgroup that has all containers. podman never removes it.
    fn cgroup(&self) -> String {
        format!("quorus-test{}", self.dir.path().file_name().unwrap().display())
    }

    fn with_podman(&self, mut command: Command) -> Command {
        command.env("CONTAINERS_CONF", self.path("containers.conf")).env("CONTAINERS_STORAGE_CONF", self.path("storage.conf"));
        command.current_dir(self.dir.path());
        command
    }

    fn podman(&self, arguments: &[&str]) -> String {
        stdout(self.with_podman(Command::new("podman")).args(arguments))
    }

    fn worker(&self) -> Running {
        let mut command = self.with_podman(quorus(&self.cluster));
        command.args(["worker", "container", "--engine=podman", "--pull=never", "--run-option=--network=none", "--concurrency=4"]);
        command.args(["--allow-image=localhost/*", "--state=state", "--files=files"]).env("QUORUS_SECRET_TOKEN", "very-secret");
        command.arg(format!("--run-option=--cgroup-parent=/{}", self.cgroup()));
        Running(command.spawn().unwrap())
    }

    fn start_run(&self, workflow: &str, id: &str, input: &Value) {
        stdout(quorus(&self.cluster).args(["start", workflow, "--id", id, "--input", &input.to_string()]));
    }

    async fn ends(&self, id: &str, status: RunStatus) -> v1::Run {
        rests(&self.cluster.client(), id, status).await
    }

    fn logs(&self, id: &str) -> String {
        stdout(quorus(&self.cluster).args(["runs", "logs", id]))
    }

    /// Starts a run that waits, and returns the id of its container.
    async fn waiting(&self, id: &str) -> String {
        self.start_run("any", id, &json!({"image": IMAGE, "command": WAIT}));
        eventually("the log of the container arrives while it runs", || async { self.logs(id).contains("begun").then_some(()) }).await;
        self.podman(&["ps", "--quiet"]).trim().to_owned()
    }

    async fn nothing_is_left(&self) {
        let folders = || fs::read_dir(self.path("state/attempts")).unwrap().count();
        eventually("the worker forgets its containers", || async { (folders() == 0).then_some(()) }).await;
        assert_eq!(self.podman(&["ps", "--all", "--quiet"]), "");
    }
}

impl Drop for Setup {
    fn drop(&mut self) {
        self.with_podman(Command::new("podman")).args(["rm", "--all", "--force", "--time=0"]).output().ok();
        // With cgroup v1, each hierarchy has one. The monitor of a container stays in it for a moment.
        let remove = r#"for cgroup in /sys/fs/cgroup/"$0" /sys/fs/cgroup/*/"$0"; do for _ in $(seq 20); do
                          [ ! -d "$cgroup" ] || find "$cgroup" -depth -type d -delete || sleep 0.1; done; done"#;
        Command::new("sh").args(["-c", remove, &self.cgroup()]).output().ok();
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs podman"]
async fn containers_pass_files_and_their_failures_have_types() {
    let setup = Setup::start(&[]).await;
    let _worker = setup.worker();
    setup.start_run("pass", "pass", &json!({"text": "a\"; exit 1; $(b)"}));
    let too_much = "echo loading; exec dd if=/dev/zero of=/dev/null bs=200M count=1";
    let failures = [
        ("OutOfMemory", json!({"image": IMAGE, "command": too_much, "memory": "32MiB"})),
        ("CommandNotFound", json!({"image": IMAGE, "command": ["missing"]})),
        ("ImageUnavailable", json!({"image": "localhost/missing"})),
        ("ImageNotAllowed", json!({"image": "busybox"})),
        ("InvalidInput", json!({"image": IMAGE, "privileged": true})),
    ];
    for (kind, with) in &failures {
        setup.start_run("any", kind, with);
    }
    assert_eq!(output_of(&setup.ends("pass", RunStatus::Succeeded).await), json!(["11 ***\n", "a\"; exit 1; $(b)\n"]));
    for (kind, _) in failures {
        let failure = setup.ends(kind, RunStatus::Failed).await.failure.unwrap();
        assert_eq!(failure.r#type, kind, "{}", failure.message);
    }
    let scan = "echo weak >$QUORUS_RESULTS/finding\ncat missing\necho never";
    setup.start_run("any", "scan", &json!({"image": IMAGE, "interpreter": "sh", "command": scan, "results": {"finding": {}, "other": {}}}));
    let details = runs::step(&setup.ends("scan", RunStatus::Failed).await, "only").failure.clone().unwrap().details.unwrap();
    let details: Value = serde_json::from_slice(&details.data).unwrap();
    assert_eq!((&details["results"], &details["exit_code"]), (&json!({"finding": "weak"}), &json!(1)));
    assert!(setup.logs("OutOfMemory").contains("loading"));
    setup.nothing_is_left().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs podman"]
async fn containers_survive_a_restart_of_their_worker_and_stop_when_cancelled() {
    let setup = Setup::start(&[]).await;
    let killed = setup.worker();
    let container = setup.waiting("restarted").await;
    drop(killed);
    // It ends while no worker lives.
    setup.podman(&["kill", "--signal=USR1", &container]);
    let _worker = setup.worker();
    let run = setup.ends("restarted", RunStatus::Succeeded).await;
    assert_eq!((output_of(&run)["stdout"].as_str(), runs::step(&run, "only").attempt), (Some("begun\nfinished\n"), 1));
    let logs = setup.logs("restarted");
    assert_eq!((logs.matches("begun").count(), logs.matches("finished").count()), (1, 1), "{logs}");

    setup.waiting("cancelled").await;
    stdout(quorus(&setup.cluster).args(["runs", "cancel", "cancelled"]));
    setup.ends("cancelled", RunStatus::Cancelled).await;
    assert!(setup.logs("cancelled").contains("stopping"));
    setup.nothing_is_left().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs podman"]
async fn containers_of_a_worker_that_stays_away_are_removed() {
    let setup = Setup::start(&[("QUORUS_LEASE", "6s")]).await;
    let killed = setup.worker();
    assert_ne!(setup.waiting("left").await, "");
    drop(killed);
    setup.nothing_is_left().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs podman"]
async fn a_container_with_on_crash_fail_is_adopted_after_a_restart_but_not_created_again() {
    let setup = Setup::start(&[]).await;
    apply(&setup.cluster.client(), &ANY.replace("quorus.container", "quorus.container, on_crash: fail")).await;
    let killed = setup.worker();
    let container = setup.waiting("adopted").await;
    drop(killed);
    setup.podman(&["kill", "--signal=USR1", &container]);
    let killed = setup.worker();
    setup.ends("adopted", RunStatus::Succeeded).await;

    let container = setup.waiting("gone").await;
    drop(killed);
    setup.podman(&["rm", "--force", "--time=0", &container]);
    let _worker = setup.worker();
    let run = setup.ends("gone", RunStatus::Failed).await;
    assert!(runs::step(&run, "only").in_doubt && run.failure.unwrap().r#type == "ContainerLost");
}
