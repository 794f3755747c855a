//! Tests that invalid requests get the documented answer and change nothing.

use quorus_proto::v1::{self, worker_service_client::WorkerServiceClient};
use quorus_sdk::{Client, Error};
use tonic::Code;

use crate::harness::*;

fn code(error: &Error) -> (Code, String) {
    match error {
        Error::Api(error) => (error.code, error.reason.clone()),
        other => panic!("not an answer of the cluster: {other:?}"),
    }
}

async fn refused_start(client: &Client, request: v1::StartRunRequest) -> (Code, String) {
    code(&client.start_run(request).await.unwrap_err())
}

#[tokio::test(flavor = "multi_thread")]
async fn bad_requests_get_the_documented_code() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client();
    apply(&client, &chain("chain", 1)).await;
    let start = |change: fn(&mut v1::StartRunRequest)| {
        let mut request = v1::StartRunRequest { workflow: "chain".into(), run_id: "r".into(), ..Default::default() };
        change(&mut request);
        request
    };
    let invalid = (Code::InvalidArgument, "INVALID_ARGUMENT".to_owned());
    assert_eq!(refused_start(&client, start(|request| request.workflow.clear())).await, invalid);
    assert_eq!(refused_start(&client, start(|request| request.run_id = "no spaces".into())).await, invalid);
    assert_eq!(refused_start(&client, start(|request| request.on_conflict = 99)).await, invalid);
    let not_json = |request: &mut v1::StartRunRequest| request.input = Some(v1::Payload { data: "{".into(), encoding: String::new() });
    assert_eq!(refused_start(&client, start(not_json)).await, invalid);
    let unknown = (Code::NotFound, "WORKFLOW_NOT_FOUND".to_owned());
    assert_eq!(refused_start(&client, start(|request| request.workflow = "nothing".into())).await, unknown);
    assert_eq!(refused_start(&client, start(|request| request.workflow_version = 7)).await, unknown);

    let unknown = (Code::NotFound, "RUN_NOT_FOUND".to_owned());
    let error = client.get_run(v1::GetRunRequest { run_id: "r".into(), ..Default::default() }).await.unwrap_err();
    assert_eq!(code(&error), unknown, "nothing above started a run");
    let error = client.cancel_run(v1::CancelRunRequest { run_id: "r".into(), ..Default::default() }).await.unwrap_err();
    assert_eq!(code(&error), unknown);
    let error = client.run_history(v1::GetRunHistoryRequest { run_id: "r".into(), ..Default::default() }).await.unwrap_err();
    assert_eq!(code(&error), unknown);
    let error = client.list_runs(v1::ListRunsRequest { page_token: "no token".into(), ..Default::default() }).await.unwrap_err();
    assert_eq!(code(&error), invalid);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_oversized_request_is_refused_with_the_limit() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client();
    apply(&client, &chain("chain", 1)).await;
    let mut raw = v1::run_service_client::RunServiceClient::connect(cluster.endpoints()[0].clone()).await.unwrap();
    let input = v1::Payload { data: vec![b'1'; 2 * 1024 * 1024 + 1].into(), encoding: "octets".into() };
    let request = v1::StartRunRequest { workflow: "chain".into(), run_id: "r".into(), input: Some(input), ..Default::default() };
    let status = raw.start_run(request).await.unwrap_err();
    assert_eq!(status.code(), Code::InvalidArgument);
    assert!(status.message().contains("2 MiB"), "{status:?}");
    let input = v1::Payload { data: vec![b'1'; 9 * 1024 * 1024].into(), encoding: "octets".into() };
    let request = v1::StartRunRequest { workflow: "chain".into(), run_id: "r".into(), input: Some(input), ..Default::default() };
    assert_eq!(raw.start_run(request.clone()).await.unwrap_err().code(), Code::OutOfRange, "beyond what any message may hold");

    let error = client.start_run(request.clone()).await.unwrap_err();
    assert_eq!((code(&error), error.is_unsent()), ((Code::InvalidArgument, "PAYLOAD_TOO_LARGE".to_owned()), true));
    assert!(error.to_string().contains("2 MiB"), "{error}");
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, serde_json::json!({"workflow": "x".repeat(9 << 20)}).to_string()).unwrap();
    let mut call = quorus(&cluster);
    call.args(["api", "call", "StartRun", "--data", &format!("@{}", file.path().display())]).stderr(std::process::Stdio::piped());
    let said = String::from_utf8(call.output().unwrap().stderr).unwrap();
    assert!(said.contains("a request may have 8 MiB"), "{said}");
    assert!(client.get_run(v1::GetRunRequest { run_id: "r".into(), ..Default::default() }).await.is_err());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_definition_with_five_mistakes_shows_five_places() {
    let cluster = Cluster::start(1).await;
    let text = "api_version: quorus/v1\nkind: Workflow\nmetadata: {name: bad}\nspec:\n  steps:\n    - {id: a, needs: [b], task: {type: x}}\n    - {id: b, needs: [a], task: {type: x}}\n    - {id: a, tsak: {type: x}}\n    - {id: c, needs: [nothing], wait: {for: 5 parsecs}}\n    - {id: d, if: \"inptu.x > 1\", task: {type: x}}\n";
    let source = v1::Source { text: text.into(), name: "bad.yaml".into() };
    let request =
        v1::ApplyWorkflowRequest { definition: Some(v1::apply_workflow_request::Definition::Source(source)), ..Default::default() };
    let Error::Api(error) = cluster.client().apply_workflow(request).await.unwrap_err() else { panic!("not an answer") };
    assert_eq!((error.code, error.reason.as_str()), (Code::InvalidArgument, "INVALID_WORKFLOW"));
    assert!(error.violations.len() >= 5, "{:#?}", error.violations);
    let missing = cluster.client().get_workflow(v1::GetWorkflowRequest { name: "bad".into(), ..Default::default() }).await.unwrap_err();
    assert_eq!(code(&missing), (Code::NotFound, "WORKFLOW_NOT_FOUND".to_owned()));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wrong_token_counts_for_nothing() {
    use v1::{work_request::Message, work_response};
    let cluster = Cluster::start(1).await;
    let client = cluster.client();
    let revision = apply(&client, &chain("chain", 1)).await;
    let mut raw = WorkerServiceClient::connect(cluster.endpoints()[0].clone()).await.unwrap();
    let (sender, receiver) = tokio::sync::mpsc::channel(10);
    let send = |message| sender.send(v1::WorkRequest { message: Some(message) });
    let register = v1::RegisterWorker {
        name: "w".into(),
        incarnation: "i".into(),
        session: 1,
        queues: vec!["default".into()],
        capacity: 1,
        ..Default::default()
    };
    send(Message::Register(register)).await.unwrap();
    let mut stream = raw.work(tokio_stream::wrappers::ReceiverStream::new(receiver)).await.unwrap().into_inner();
    start(&client, "chain", "r", revision).await;
    let task = loop {
        if let Some(work_response::Message::Task(task)) = stream.message().await.unwrap().unwrap().message {
            break task;
        }
    };
    let success = || Some(v1::task_outcome::Result::Succeeded(v1::Payload { data: "1".into(), encoding: String::new() }));
    let mut forged = task.lease.to_vec();
    *forged.last_mut().unwrap() += 1;
    for lease in [bytes::Bytes::from(forged), bytes::Bytes::from_static(b"\xff\xff\xff"), bytes::Bytes::new()] {
        send(Message::Outcome(v1::TaskOutcome { lease: lease.clone(), result: success(), ..v1::TaskOutcome::default() })).await.ok();
    }
    // The node refuses these outcomes or can't read them. The step still waits for its real
    // outcome, which is accepted.
    send(Message::Outcome(v1::TaskOutcome { lease: task.lease.clone(), result: success(), ..v1::TaskOutcome::default() })).await.unwrap();
    let mut answers = std::collections::BTreeMap::new();
    while !answers.contains_key(&task.lease) {
        if let Some(work_response::Message::OutcomeAck(ack)) = stream.message().await.unwrap().unwrap().message {
            answers.insert(ack.lease.clone(), ack.accepted);
        }
    }
    assert!(answers.iter().all(|(lease, accepted)| *accepted == (*lease == task.lease)), "{answers:?}");
    assert_eq!(end(&client, "r").await.steps[0].attempt, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_expression_that_is_too_costly_is_refused_when_it_is_known_and_fails_its_step_when_it_is_not() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client();
    let workflow = |name: &str, list: &str| {
        format!(
            "api_version: quorus/v1\nkind: Workflow\nmetadata: {{name: {name}}}\nspec:\n  steps:\n    \
             - {{id: count, set: \"${{{list}.map(a, {list}.map(b, {list}.map(c, 1)))}}\"}}\n    \
             - {{id: use, needs: [count], task: {{type: work}}}}\n"
        )
    };
    // Slightly more than a million iterations, over lists in the definition and over lists in the
    // input.
    let hundred_and_one = format!("[{}]", ["0"; 101].join(","));
    let source = v1::Source { text: workflow("known", &hundred_and_one), name: "known.yaml".into() };
    let request =
        v1::ApplyWorkflowRequest { definition: Some(v1::apply_workflow_request::Definition::Source(source)), ..Default::default() };
    let Error::Api(error) = client.apply_workflow(request).await.unwrap_err() else { panic!("not an answer") };
    assert!(error.reason == "INVALID_WORKFLOW" && error.violations[0].description.contains("rounds, more than 1000000"), "{error:?}");
    let missing = client.get_workflow(v1::GetWorkflowRequest { name: "known".into(), ..Default::default() }).await.unwrap_err();
    assert_eq!(code(&missing), (Code::NotFound, "WORKFLOW_NOT_FOUND".to_owned()));

    apply(&client, &workflow("asked", "input")).await;
    let failed = fails(&cluster, "asked", &hundred_and_one).await;
    assert_eq!(failed.r#type, "QuorusExpression");
    assert!(failed.message.contains("rounds, more than 1000000"), "{failed:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn items_over_something_else_than_a_list_fail_before_anything_begins() {
    let cluster = Cluster::start(1).await;
    let items = "api_version: quorus/v1\nkind: Workflow\nmetadata: {name: items}\nspec:\n  steps:\n    \
                 - {id: all, for_each: {in: \"${input.regions}\", steps: [{id: one, task: {type: work}}]}}\n";
    apply(&cluster.client(), items).await;
    let failed = fails(&cluster, "items", "{\"regions\": \"eu\"}").await;
    assert_eq!(failed.r#type, "QuorusNotAList");
    assert!(failed.message.contains("the value is a text, not a list"), "{failed:?}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_gate_whose_endpoint_is_down_is_tried_again_and_then_fails_with_the_cause() {
    let cluster = Cluster::start_with(1, &[("QUORUS_HTTP_ALLOW_PRIVATE", "127.0.0.0/8")]).await;
    let port = reserved_port();
    let gate = format!(
        "api_version: quorus/v1\nkind: Workflow\nmetadata: {{name: gated}}\nspec:\n  steps:\n    \
         - {{id: open, gate: {{prometheus: {{url: \"http://127.0.0.1:{port}\", query: up, allow_private: true}}, condition: \"value > 0\", interval: 1s}}, \
         retry: {{max_attempts: 2, initial_interval: 1ms}}}}\n    \
         - {{id: go, needs: [open], task: {{type: work}}}}\n"
    );
    apply(&cluster.client(), &gate).await;
    let failed = fails(&cluster, "gated", "null").await;
    assert_eq!(failed.r#type, "QuorusGateUnavailable");
    assert!(failed.message.contains("refused"), "{failed:?}");
    let run = cluster.client().get_run(v1::GetRunRequest { run_id: "gated".into(), ..Default::default() }).await.unwrap();
    assert_eq!((run.steps[0].attempt, run.steps[0].in_doubt), (2, false));
}

/// Starts a run that fails in its first step without giving a task to any worker. Returns the
/// failure.
async fn fails(cluster: &Cluster, workflow: &str, input: &str) -> v1::Failure {
    let client = cluster.client();
    let record = Record::default();
    let _worker = work(cluster, "w", 1, &record, |_| async { Ok(quorus_sdk::Output::from(serde_json::json!(1))) });
    let input = Some(v1::Payload { data: input.to_owned().into(), encoding: String::new() });
    let request = v1::StartRunRequest { workflow: workflow.into(), run_id: workflow.into(), input, ..Default::default() };
    client.start_run(request).await.unwrap();
    let ended = end(&client, workflow).await;
    assert_eq!(ended.status(), v1::RunStatus::Failed, "{ended:#?}");
    assert!(ended.undone.is_empty() && record.attempts().is_empty(), "nothing was done: {ended:#?}");
    ended.steps[0].failure.clone().unwrap()
}
