//! A game day on a cluster that is only known by its address, and the program outside of a checkout.

use std::{fs, path::Path, process::Output, time::Duration};

use quorus_chaos_base::cluster::Cluster;
use quorus_proto::v1::{self, apply_workflow_request::Definition};
use quorus_sdk::{Client, TaskContext, TaskError, Worker};
use serde_json::{Value, json};
use tokio::process::Command;

const PROGRAM: &str = env!("CARGO_BIN_EXE_quorus-chaos");
/// A cluster without authentication ignores it.
const KEY: &str = "quorus_ab_cd";

/// An order waits for the end of the fault. Its child's first attempt fails.
const WORKFLOWS: [(&str, &str); 3] = [
    ("payment", "[{id: charge, task: {type: flaky}, with: a secret, retry: {max_attempts: 2, initial_interval: 10ms}}]"),
    ("order", "[{id: go, signal: {name: go}}, {id: pay, needs: [go], workflow: {name: payment}}]"),
    ("other", "[{id: fails, task: {type: flaky}, retry: {max_attempts: 1}}]"),
];

struct Day {
    code: Option<i32>,
    said: String,
    results: Value,
    report: String,
}

/// Starts the order `id` and a run of another team, causes a fault, and lets the order go on.
async fn hold(folder: &Path, endpoint: &str, id: &str, filter: &str, safe_to_repeat: &[&str]) -> Day {
    let action = |name: &str, arguments: Value| json!({"type": "action", "name": name, "provider": {"type": "process", "path": "quorus", "arguments": arguments}});
    let other = if id == "repair" {
        json!(["runs", "retry", "other-first", "--reason", "r"])
    } else {
        json!(["start", "other", "--id", format!("other-{id}")])
    };
    let have_ended = json!({"type": "process", "path": "quorus-chaos", "arguments": ["probe", "runs-ended", "--target", "${target}", "--filter", filter]});
    let experiment = json!({
        "title": "t", "description": "d", "configuration": {"pod": "quorus-1"},
        "steady-state-hypothesis": {"title": "h", "probes": [{"type": "probe", "name": "p", "tolerance": 0, "provider": have_ended}]},
        "method": [
            action("Order", json!(["start", "order", "--id", id])),
            action("Another team", other),
            {"type": "action", "name": "Delete it", "fault": "pod ${pod}", "provider": {"type": "process", "path": "printenv", "arguments": ["QUORUS_KEY"]}},
            action("Go on", json!(["runs", "signal", id, "go"])),
        ],
        "extensions": [{"name": "quorus", "safe_to_repeat": safe_to_repeat}],
    });
    fs::write(folder.join(format!("{id}.json")), experiment.to_string()).unwrap();
    let mut command = Command::new(PROGRAM);
    command.current_dir(folder).env("QUORUS_KEY", KEY).args(["run", &format!("{id}.json"), "--target", endpoint, "--runs-of", filter]);
    let output = command.args(["--hypothesis-strategy", "after-method-only"]).output().await.unwrap();
    let results = fs::read_dir(folder.join("results").join(id)).unwrap().next().unwrap().unwrap().path();
    let read = |name: &str| fs::read_to_string(results.join(name)).unwrap_or_else(|_| panic!("{name}: {}", said(&output)));
    for history in fs::read_dir(results.join("audit")).into_iter().flatten() {
        assert!(!String::from_utf8_lossy(&fs::read(history.unwrap().path()).unwrap()).contains("a secret"));
    }
    assert!(!read("journal.json").contains(KEY));
    Day { code: output.status.code(), said: said(&output), results: read("results.json").parse().unwrap(), report: read("report.html") }
}

fn said(output: &Output) -> String {
    format!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr))
}

#[tokio::test]
#[ignore = "slow"]
async fn only_the_selected_runs_and_their_children_decide_the_verdict() {
    let folder = tempfile::tempdir().unwrap();
    let mut cluster =
        Cluster::start(&Path::new(PROGRAM).with_file_name("quorusd"), folder.path(), 1, &["--shards", "2"].map(String::from)).unwrap();
    cluster.wait_ready(Duration::from_secs(120)).await.unwrap();
    let client = Client::with_endpoints(cluster.endpoints()).unwrap();
    for (name, steps) in WORKFLOWS {
        let text = format!("api_version: quorus/v1\nkind: Workflow\nmetadata: {{name: {name}}}\nspec: {{steps: {steps}}}\n");
        let definition = Some(Definition::Source(v1::Source { text, name: name.to_owned() }));
        client.apply_workflow(v1::ApplyWorkflowRequest { definition, ..Default::default() }).await.unwrap();
    }
    let flaky = |context: TaskContext| async move {
        if context.task().attempt == 1 { Err(TaskError::failed("Broken", "a secret")) } else { Ok(json!("a secret")) }
    };
    tokio::spawn(Worker::builder(cluster.endpoints()).register("flaky", flaky).build().unwrap().run(std::future::pending()));
    let (folder, endpoint) = (folder.path(), cluster.endpoint(1));

    let repeated = hold(folder, &endpoint, "first", "workflow=order", &[]).await;
    assert_eq!(repeated.code, Some(2), "{}", repeated.said);
    for text in ["Delete it: pod quorus-1", "payment/charge in 1 run", "safe_to_repeat"] {
        assert!(repeated.said.contains(text) && repeated.report.contains(text), "{text}: {}", repeated.said);
    }
    assert!(repeated.report.contains("Not checked") && !repeated.report.contains("3 nodes") && !repeated.report.contains("200 runs"));

    let valid = hold(folder, &endpoint, "second", "workflow=order", &["charge"]).await;
    assert_eq!(valid.code, Some(0), "{}", valid.said);
    let counts =
        ["runs", "runs.hit", "runs.failed", "runs.repeated", "faults"].map(|name| valid.results["coverage"][name].as_u64().unwrap());
    assert_eq!(counts, [2, 1, 0, 1, 1]);
    assert!(valid.results["coverage"]["pause_ms"].is_u64(), "the answers of the cluster are measured");

    let failed = hold(folder, &endpoint, "third", "workflow=other", &[]).await;
    assert!(failed.code == Some(1) && failed.said.contains("Broken in step fails"), "{}", failed.said);
    assert!(failed.said.contains("VIOLATED: 1 run failed."), "{}", failed.said);

    let repaired = hold(folder, &endpoint, "repair", "workflow=other", &[]).await;
    assert!(repaired.results["coverage"]["runs"] == 1 && repaired.said.contains("other/fails in 1 run"), "{}", repaired.said);

    let none = hold(folder, &endpoint, "fourth", "workflow=none", &[]).await;
    assert!(none.code == Some(2) && none.said.contains("no run was selected"), "{}", none.said);

    let action = json!({"type": "action", "name": "Nothing", "provider": {"type": "process", "path": "true"}});
    fs::write(folder.join("plain.json"), json!({"title": "t", "description": "d", "method": [action]}).to_string()).unwrap();
    let arguments = ["run", "plain.json", "--target", &endpoint, "--no-workload"];
    let unjudged = Command::new(PROGRAM).current_dir(folder).args(arguments).output().await.unwrap();
    assert!(unjudged.status.success() && said(&unjudged).contains("--runs-of"), "{}", said(&unjudged));
    cluster.stop().await;
}

#[tokio::test]
async fn an_installed_program_looks_for_the_node_in_the_path_and_says_what_to_install() {
    let folder = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let (program, path) = (folder.path().join("quorus-chaos"), folder.path().join("bin"));
    fs::hard_link(PROGRAM, &program).unwrap();
    fs::create_dir(&path).unwrap();
    let run =
        async || Command::new(&program).current_dir(folder.path()).env("PATH", &path).args(["run", "leader-kill"]).output().await.unwrap();
    let output = run().await;
    assert!(output.status.code() == Some(2) && said(&output).contains("quorusd is neither beside"), "{}", said(&output));
    fs::write(path.join("quorusd"), "").unwrap();
    let told = said(&run().await);
    assert!(told.contains("quorus is neither beside") && told.contains("install the package"), "{told}");
}
