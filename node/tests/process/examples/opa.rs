//! Tests `examples/policies/opa` with a real Open Policy Agent.

use std::{
    fs,
    process::{Command, Stdio},
};

use quorus_proto::v1::{self, RunStatus};
use serde_json::{Value, json};

use super::scenarios::{Running, STUB, examples, failure_of, node, rests, stub};
use crate::harness::*;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs opa"]
async fn a_guarded_step_runs_only_if_opa_answers_true() {
    let folder = examples().join("policies/opa");
    let port = reserved_port();
    let address = format!("127.0.0.1:{port}");
    let mut command = Command::new("opa");
    command.args(["run", "--server", "--skip-version-check", "--addr", &address, "rules"]).current_dir(&folder);
    let opa = Running(command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().expect("OPA is installed"));
    let cluster = node().await;
    let client = cluster.client();
    let (_stub, api) = stub(&cluster, &folder.join("stub.yaml"));
    let api = api.trim_start_matches("http://");
    let workflow = fs::read_to_string(folder.join("workflow.yaml")).unwrap().replace("127.0.0.1:8181", &address).replace(STUB, api);
    let min_revision = apply(&client, &workflow).await;
    eventually("OPA is ready", || async { http_get(port, "/health").await?.starts_with("HTTP/1.1 200").then_some(()) }).await;

    let deploy = async |id: &str, environment: &str, image: &str, status: RunStatus| {
        let input = v1::Payload { data: json!({"environment": environment, "image": image}).to_string().into(), ..Default::default() };
        let (workflow, run_id) = ("guarded-deploy".to_owned(), id.to_owned());
        client.start_run(v1::StartRunRequest { workflow, run_id, input: Some(input), min_revision, ..Default::default() }).await.unwrap();
        rests(&client, id, status).await
    };
    let image = "registry.example.org/shop:7";
    deploy("allowed", "production", image, RunStatus::Succeeded).await;
    for (id, environment, image, answer) in
        [("refused", "production", "shop:7", json!({"result": false})), ("undefined", "lab", image, json!({}))]
    {
        let run = deploy(id, environment, image, RunStatus::Failed).await;
        let output: Value = serde_json::from_slice(&runs::step(&run, "ask").output.as_ref().unwrap().data).unwrap();
        assert_eq!((failure_of(&run), &output["body"]), ("NotAllowed", &answer), "{id}");
    }
    drop(opa);
    let run = deploy("stopped", "production", image, RunStatus::Failed).await;
    assert_eq!(runs::step(&run, "ask").status(), v1::StepStatus::Failed);

    let requests = http_get(api.rsplit(':').next().unwrap().parse().unwrap(), "/_stub/requests").await.unwrap();
    let requests: Vec<Value> = serde_json::from_str(requests.split_once("\r\n\r\n").unwrap().1).unwrap();
    assert_eq!(requests.len(), 1, "only the allowed run has deployed: {requests:?}");
}

#[test]
#[ignore = "needs opa"]
fn opa_judges_the_file_of_a_workflow() {
    let judge = |file: &str| {
        let mut command = Command::new("opa");
        command.args(["eval", "--fail-defined", "--format", "raw", "-d", "rules", "-i", file, "data.workflows.deny[_]"]);
        let output = command.current_dir(examples().join("policies/opa")).output().expect("OPA is installed");
        (output.status.code(), String::from_utf8(output.stdout).unwrap())
    };
    assert_eq!(judge("workflow.yaml"), (Some(0), String::new()));
    assert_eq!(judge("../tests/workflows/without-owner.yaml"), (Some(1), "the workflow has no owner\n".to_owned()));
}
