//! Tests `examples/git-sync` as it is shipped, with a real repository, a real worker, and signed webhooks.

use std::{
    fs,
    path::Path,
    process::{Command, Stdio},
    sync::Arc,
};

use axum::{Router, routing::post};
use data_encoding::HEXLOWER;
use hmac::{KeyInit as _, Mac as _};
use parking_lot::Mutex;
use quorus_proto::v1::{self, RunStatus};

use crate::{
    automation::schedules,
    examples::scenarios::{Running, examples},
    harness::*,
};

const HOOK_SECRET: &str = "the secret of the webhook";

/// Serves requests on a free port, and returns the address.
pub async fn serve(router: Router) -> String {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move { axum::serve(listener, router).await });
    format!("http://{address}")
}

/// Stands in for an incoming webhook of Slack. Returns its address and the messages that it gets.
pub(super) async fn slack() -> (String, Arc<Mutex<Vec<String>>>) {
    let messages = Arc::new(Mutex::new(Vec::new()));
    let taken = messages.clone();
    let take = move |body: String| async move {
        taken.lock().push(body);
        "ok"
    };
    (serve(Router::new().route("/slack", post(take))).await + "/slack", messages)
}

/// Executes a command that must end with this exit code, and returns its stdout.
pub(super) fn stdout_of(command: &mut Command, code: i32) -> String {
    let output = command.stdout(Stdio::piped()).stderr(Stdio::piped()).output().unwrap();
    assert_eq!(output.status.code(), Some(code), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

fn git(folder: &Path, arguments: &[&str]) -> String {
    let mut command = Command::new("git");
    // Hooks of Git set these, which would lead to the repository of this project.
    command.env_remove("GIT_DIR").env_remove("GIT_WORK_TREE").env_remove("GIT_INDEX_FILE").env("GIT_CONFIG_GLOBAL", "/dev/null");
    command.current_dir(folder).args(["-c", "user.name=test", "-c", "user.email=test@example.org"]).args(arguments);
    stdout_of(&mut command, 0).trim().to_owned()
}

/// Commits all changes and pushes them. Returns the reason that a sync gives for them.
fn push(clone: &Path) -> String {
    git(clone, &["add", "--all"]);
    git(clone, &["commit", "--message", "a change"]);
    git(clone, &["push", "origin", "HEAD:main"]);
    format!("commit {}", git(clone, &["rev-parse", "HEAD"]))
}

/// Sends the webhook of a push, and waits for the end of its run.
async fn webhook(cluster: &Cluster) -> v1::Run {
    let body = r#"{"ref": "refs/heads/main"}"#;
    let mut mac = hmac::Hmac::<sha2::Sha256>::new_from_slice(HOOK_SECRET.as_bytes()).unwrap();
    mac.update(body.as_bytes());
    let signature = format!("sha256={}", HEXLOWER.encode(&mac.finalize().into_bytes()));
    let headers = [("x-hub-signature-256", signature.as_str()), ("content-type", "application/json")];
    let answer = schedules::post(&cluster.http_address(1), "/hooks/sync/git-sync", &headers, body).await;
    assert_eq!(answer.status, 202, "{}", answer.body);
    let client = cluster.client();
    let request =
        v1::GetRunRequest { namespace: "sync".into(), run_id: answer.body["run_id"].as_str().unwrap().into(), ..Default::default() };
    eventually("the sync ends", || async { client.get_run(request.clone()).await.ok().filter(|run| run.ended_at.is_some()) }).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs git"]
async fn the_cluster_follows_a_git_repository_unless_a_push_deletes_too_much() {
    let (slack, messages) = slack().await;
    let cluster = Cluster::start_with(1, &[("GIT_SYNC_HOOK_SECRET", HOOK_SECRET), ("QUORUS_SECRET_SLACK_WEBHOOK", &slack)]).await;
    let client = cluster.client();
    let cli = |arguments: &[&str]| stdout_of(quorus(&cluster).args(arguments), 0);
    let dir = tempfile::tempdir().unwrap();
    let clone = dir.path().join("clone");
    let folder = clone.join("workflows");
    git(dir.path(), &["init", "--bare", "origin.git"]);
    git(dir.path(), &["clone", "origin.git", "clone"]);
    fs::create_dir(&folder).unwrap();
    let write = |name: &str, steps: usize| fs::write(folder.join(format!("{name}.yaml")), chain(name, steps)).unwrap();
    for name in ["order", "a", "b", "c", "d"] {
        write(name, 1);
    }
    let first = push(&clone);

    let programs = Path::new(env!("CARGO_BIN_EXE_quorusd")).parent().unwrap();
    let mut worker = quorus(&cluster);
    worker.args(["worker", "exec", "--queue", "sync"]).env("PATH", format!("{}:{}", programs.display(), std::env::var("PATH").unwrap()));
    let _worker = Running(worker.env("SYNC_REPOSITORY", dir.path().join("origin.git")).spawn().unwrap());
    cli(&["apply", "-f", examples().join("git-sync").to_str().unwrap()]);
    // From here on, the test decides when a sync happens.
    cli(&["schedules", "pause", "git-sync", "-n", "sync", "--reason", "a test"]);
    let sync = async || {
        let run = webhook(&cluster).await;
        assert_eq!(run.status(), RunStatus::Succeeded, "{run:#?}");
    };
    // The version, the number of steps and the reason of the workflow `order`.
    let latest = async || {
        let found = client.get_workflow(v1::GetWorkflowRequest { name: "order".into(), ..Default::default() }).await.unwrap();
        (found.version, found.workflow.unwrap().spec.unwrap().steps.len(), found.reason)
    };
    let count = async || client.list_workflows(v1::ListWorkflowsRequest::default()).await.unwrap().workflows.len();
    sync().await;
    assert_eq!((latest().await, count().await), ((1, 1, first), 5));

    write("order", 2);
    let second = push(&clone);
    sync().await;
    assert_eq!(latest().await, (2, 2, second.clone()));

    git(&clone, &["revert", "--no-commit", "HEAD"]);
    let revert = push(&clone);
    sync().await;
    assert_eq!(latest().await, (3, 1, revert.clone()));
    let versions = cli(&["workflows", "versions", "order"]);
    let rows: Vec<_> = versions.lines().collect();
    assert!(rows[0].ends_with("REASON") && rows[1].ends_with(&revert) && rows[2].ends_with(&second), "{versions}");

    fs::write(clone.join("README.md"), "The workflows of the shop.\n").unwrap();
    let unrelated = push(&clone);
    sync().await;
    assert_eq!(latest().await, (3, 1, revert), "an unrelated commit makes no version");

    apply(&client, &chain("order", 3)).await;
    cli(&["schedules", "trigger", "git-sync", "-n", "sync"]);
    eventually("the schedule reverts the edit", || async { (latest().await == (5, 1, unrelated.clone())).then_some(()) }).await;

    write("order", 2);
    for name in ["a", "b", "c", "d"] {
        fs::remove_file(folder.join(format!("{name}.yaml"))).unwrap();
    }
    let deleting = push(&clone);
    assert_eq!(webhook(&cluster).await.status(), RunStatus::Failed);
    assert_eq!((latest().await, count().await), ((5, 1, unrelated), 5), "nothing was changed");
    let message = eventually("Slack is told", || async { messages.lock().first().cloned() }).await;
    assert!(message.contains("4 definitions would be deleted") && message.contains("workflow d"), "{message}");

    cli(&["start", "git-sync", "-n", "sync", "--input", r#"{"max_deletions": 4}"#, "--wait"]);
    assert_eq!((latest().await, count().await), ((6, 2, deleting.clone()), 1));
    let changes = cli(&["audit", "list", "--changes"]);
    assert_eq!(changes.lines().filter(|line| line.contains("DeleteWorkflow") && line.ends_with(&deleting)).count(), 4, "{changes}");

    write("moved", 1);
    push(&clone);
    sync().await;
    fs::create_dir(clone.join("shared")).unwrap();
    fs::rename(folder.join("moved.yaml"), clone.join("shared/moved.yaml")).unwrap();
    std::os::unix::fs::symlink("../shared", folder.join("linked")).unwrap();
    push(&clone);
    let failure = webhook(&cluster).await.failure.unwrap().message;
    assert!(failure.contains("workflows/linked is a link") && count().await == 2, "{failure}");
    fs::remove_file(folder.join("linked")).unwrap();

    fs::write(folder.join("mistyped.yaml"), "steps: [\n").unwrap();
    push(&clone);
    assert_eq!(webhook(&cluster).await.status(), RunStatus::Failed);
    let message =
        eventually("Slack has the syntax error", || async { messages.lock().iter().find(|text| text.contains("YAML")).cloned() }).await;
    assert!(message.contains("workflows/mistyped.yaml:1:8: error[syntax]"), "{message}");
}
