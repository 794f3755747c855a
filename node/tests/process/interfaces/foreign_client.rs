//! Tests of clients that use the protobuf files without our client library, and with the default
//! limit of gRPC libraries: messages of 4 MiB.

use std::process::Stdio;

use prost::Message;
use quorus_proto::{
    MAX_MESSAGE_METADATA, REFERENCE_ENCODING,
    v1::{
        lifecycle_service_client::LifecycleServiceClient, run_service_client::RunServiceClient,
        schedule_service_client::ScheduleServiceClient, secret_service_client::SecretServiceClient,
        trigger_service_client::TriggerServiceClient, workflow_service_client::WorkflowServiceClient,
    },
};
use quorus_sdk::{Error, v1};
use tonic::{Code, Request, Status, transport::Channel};
use tonic_types::StatusExt;

use crate::harness::*;

/// A workflow whose steps return their input, and whose output is the input, too. So a run has
/// seven copies of it.
const COPIES: &str = "api_version: quorus/v1
kind: Workflow
metadata: {name: copies}
spec:
  steps:
    - {id: s0, set: \"${input}\"}
    - {id: s1, set: \"${input}\"}
    - {id: s2, set: \"${input}\"}
    - {id: s3, set: \"${input}\"}
    - {id: s4, set: \"${input}\"}
  output: \"${input}\"
";

fn reason(status: &Status) -> String {
    status.get_details_error_info().map(|info| info.reason).unwrap_or_default()
}

fn start_of(workflow: &str, input: &str) -> v1::StartRunRequest {
    let input = Some(v1::Payload { data: input.to_owned().into(), encoding: "json".into() });
    v1::StartRunRequest { workflow: workflow.into(), run_id: "r".into(), request_id: "q".into(), input, ..Default::default() }
}

/// The value that a payload refers to, fetched by a client that accepts messages of `bytes_max`.
async fn resolved(runs: &mut RunServiceClient<Channel>, payload: &v1::Payload, bytes_max: usize) -> Vec<u8> {
    let mut reference = String::from_utf8(payload.data.to_vec()).unwrap();
    let mut value = Vec::new();
    while !reference.is_empty() {
        let mut request = Request::new(v1::GetPayloadRequest { reference });
        request.metadata_mut().insert(MAX_MESSAGE_METADATA, bytes_max.into());
        let part = runs.get_payload(request).await.unwrap().into_inner();
        let payload = part.payload.unwrap();
        assert!(payload.data.len() <= bytes_max);
        value.extend_from_slice(&payload.data);
        reference = part.next_reference;
    }
    value
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_run_of_eleven_megabytes_is_read_by_clients_that_take_four() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client();
    apply(&client, COPIES).await;
    let input = format!("\"{}\"", "x".repeat(1_600_000));
    let mut runs = RunServiceClient::connect(cluster.endpoints()[0].clone()).await.unwrap();
    runs.start_run(start_of("copies", &input)).await.unwrap();

    // Our client library returns the whole run.
    let whole = end(&client, "r").await;
    assert_eq!((whole.status(), whole.references), (v1::RunStatus::Succeeded, 0));
    let outputs = whole.steps.iter().map(|step| &step.output).chain([&whole.input, &whole.output]);
    assert!(outputs.into_iter().all(|output| output.as_ref().unwrap().data == input), "{}", whole.steps.len());

    // Without our library, the response has the run's own input and output. The outputs of steps
    // must be fetched by reference.
    let get = || v1::GetRunRequest { run_id: "r".into(), ..Default::default() };
    let shown = runs.get_run(get()).await.unwrap().into_inner().run.unwrap();
    assert_eq!((shown.references, shown.steps.len()), (5, 5));
    let wait = v1::WatchRunRequest { run_id: "r".into(), from_sequence: u64::MAX, whole_run: true, ..Default::default() };
    let waited = runs.watch_run(wait).await.unwrap().into_inner().message().await.unwrap().unwrap();
    assert!(waited.whole_run && waited.run.as_ref() == Some(&shown), "a watch can show the same at the end of the run");
    assert_eq!(shown.output.unwrap().data, input);
    let output = shown.steps[2].output.as_ref().unwrap();
    assert_eq!(output.encoding, REFERENCE_ENCODING);
    for bytes_max in [8 << 20, 1 << 20] {
        assert!(resolved(&mut runs, output, bytes_max).await == input.as_bytes(), "{bytes_max}");
    }

    // Pages and parts of streams are shorter for this client, but together they are complete.
    let mut request = v1::GetRunHistoryRequest { run_id: "r".into(), ..Default::default() };
    let mut events = Vec::new();
    loop {
        let page = runs.get_run_history(request.clone()).await.unwrap().into_inner();
        events.extend(page.events);
        request.page_token = page.next_page_token;
        if request.page_token.is_empty() {
            break;
        }
    }
    let sequences = events.iter().map(|event| event.sequence);
    assert!(sequences.eq(1..=whole.sequence) && events.iter().all(|event| event.references == 0));
    let mut watch = runs.watch_run(v1::WatchRunRequest { run_id: "r".into(), ..Default::default() }).await.unwrap().into_inner();
    let mut watched = Vec::new();
    while let Some(part) = watch.message().await.unwrap() {
        watched.extend(part.events);
        assert_eq!(part.run.is_some(), watched.len() == events.len(), "clients stop when they see the end");
    }
    assert!(watched == events);

    // The command line shows all of it, too.
    for (arguments, expected) in [
        (&["runs", "describe", "r"][..], "5 of 5 ended"),
        (&["runs", "output", "r", "--step", "s3"], "xxx"),
        (&["runs", "history", "r"], "succeeded"),
        (&["runs", "export"], "xxx"),
        (&["runs", "wait", "r"], "xxx"),
    ] {
        let done = quorus(&cluster).args(arguments).stdout(Stdio::piped()).stderr(Stdio::piped()).output().unwrap();
        let text = String::from_utf8_lossy(&done.stdout);
        assert!(done.status.success() && text.contains(expected), "{arguments:?}: {}", String::from_utf8_lossy(&done.stderr));
    }

    let mut bad = Request::new(get());
    bad.metadata_mut().insert(MAX_MESSAGE_METADATA, "8MB".parse().unwrap());
    assert_eq!(reason(&runs.get_run(bad).await.unwrap_err()), "INVALID_ARGUMENT");
    let passed_on = v1::StartRunRequest { input: Some(output.clone()), request_id: String::new(), ..start_of("copies", "") };
    let refused = runs.start_run(passed_on).await.unwrap_err();
    assert!(refused.message().contains("is a reference to a value"), "{refused}");
}

#[tokio::test(flavor = "multi_thread")]
async fn values_that_no_step_could_read_are_refused_when_they_come() {
    let cluster = Cluster::start(1).await;
    apply(&cluster.client(), COPIES).await;
    let endpoint = cluster.endpoints()[0].clone();
    let mut runs = RunServiceClient::connect(endpoint.clone()).await.unwrap();
    let mut lifecycle = LifecycleServiceClient::connect(endpoint).await.unwrap();
    for (value, why) in [("1e999", "is not JSON"), ("NaN", "which JSON can't express"), ("18446744073709551616", "would be rounded")] {
        let start = start_of("copies", value);
        let payload = start.input.clone();
        let refused = runs.start_run(start).await.unwrap_err();
        assert!(refused.code() == Code::InvalidArgument && refused.message().contains(why), "{refused}");
        let signal = v1::SignalRunRequest { run_id: "r".into(), name: "go".into(), payload, ..Default::default() };
        let refused = lifecycle.signal_run(signal).await.unwrap_err();
        assert!(refused.code() == Code::InvalidArgument && refused.message().contains(why), "{refused}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn lists_of_definitions_end_where_their_caller_is_full() {
    const BYTES_MAX: usize = 65_536;
    fn modest<M>(message: M) -> Request<M> {
        let mut request = Request::new(message);
        request.metadata_mut().insert(MAX_MESSAGE_METADATA, BYTES_MAX.into());
        request
    }
    let cluster = Cluster::start(1).await;
    let client = cluster.client();
    // One of these definitions fits into a message of this size, two don't.
    let metadata = |name: &str| Some(v1::Metadata { name: name.into(), description: "x".repeat(40_000), ..Default::default() });
    let trigger = |name| v1::Trigger {
        api_version: "quorus/v1".into(),
        kind: "Trigger".into(),
        metadata: metadata(name),
        spec: Some(v1::TriggerSpec {
            format: v1::EventFormat::Alertmanager.into(),
            auth: Some(v1::TriggerAuth { unsigned: true, ..Default::default() }),
            start: Some(v1::EventRun { workflow: "copies".into(), ..Default::default() }),
            ..Default::default()
        }),
    };
    for name in ["a", "b"] {
        let day = prost_types::Duration { seconds: 86_400, nanos: 0 };
        let schedule = v1::Schedule {
            api_version: "quorus/v1".into(),
            kind: "Schedule".into(),
            metadata: metadata(name),
            spec: Some(v1::ScheduleSpec {
                when: Some(v1::schedule_spec::When::Every(day)),
                run: Some(v1::RunTemplate { workflow: "copies".into(), ..Default::default() }),
                ..Default::default()
            }),
        };
        client.apply_schedule(v1::ApplyScheduleRequest { schedule: Some(schedule), ..Default::default() }).await.unwrap();
        client.apply_trigger(v1::ApplyTriggerRequest { trigger: Some(trigger(name)), ..Default::default() }).await.unwrap();
        let secret = v1::Secret { metadata: metadata(name), spec: Some(v1::SecretSpec::default()), ..Default::default() };
        client.apply_secret(v1::ApplySecretRequest { secret: Some(secret), ..Default::default() }).await.unwrap();
    }

    let endpoint = cluster.endpoints()[0].clone();
    let mut schedules = ScheduleServiceClient::connect(endpoint.clone()).await.unwrap();
    let mut triggers = TriggerServiceClient::connect(endpoint.clone()).await.unwrap();
    for (page_token, name, next) in [("", "a", "a"), ("a", "b", "")] {
        let name_of = |metadata: Option<v1::Metadata>| metadata.unwrap().name;
        let request = v1::ListSchedulesRequest { page_token: page_token.into(), ..Default::default() };
        let page = schedules.list_schedules(modest(request)).await.unwrap().into_inner();
        let names: Vec<_> = page.schedules.into_iter().map(|state| name_of(state.schedule.unwrap().metadata)).collect();
        assert_eq!((names, page.next_page_token.as_str()), (vec![name.to_owned()], next));
        let request = v1::ListTriggersRequest { page_token: page_token.into(), ..Default::default() };
        let page = triggers.list_triggers(modest(request)).await.unwrap().into_inner();
        let names: Vec<_> = page.triggers.into_iter().map(|state| name_of(state.trigger.unwrap().metadata)).collect();
        assert_eq!((names, page.next_page_token.as_str()), (vec![name.to_owned()], next));
    }
    let mut secrets = SecretServiceClient::connect(endpoint).await.unwrap();
    let listed = secrets.list_secrets(modest(v1::ListSecretsRequest::default())).await.unwrap().into_inner();
    assert_eq!((listed.secrets.len(), listed.left_out), (1, 1));

    let alert =
        |number| serde_json::json!({"status": "firing", "fingerprint": format!("{number}"), "annotations": {"text": "x".repeat(10_000)}});
    let body = serde_json::json!({"alerts": (0..20).map(alert).collect::<Vec<_>>()}).to_string().into();
    let test = v1::TestTriggerRequest { trigger: Some(trigger("a")), body, ..Default::default() };
    let tested = triggers.test_trigger(modest(test)).await.unwrap().into_inner();
    assert!(tested.encoded_len() <= BYTES_MAX && tested.events.len() > 3, "{}", tested.events.len());
    assert_eq!(tested.events.len() + tested.left_out as usize, 20);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_id_that_belongs_to_another_request_is_refused() {
    let mut cluster = Cluster::start(1).await;
    let client = cluster.client();
    apply(&client, COPIES).await;
    apply(&client, &COPIES.replace("copies", "others")).await;
    let mut runs = RunServiceClient::connect(cluster.endpoints()[0].clone()).await.unwrap();
    let first = runs.start_run(start_of("copies", r#"{"a": 1, "b": 2}"#)).await.unwrap().into_inner();
    assert!(!first.existing);
    let mut lifecycle = LifecycleServiceClient::connect(cluster.endpoints()[0].clone()).await.unwrap();
    let annotate =
        |text: &str| v1::AnnotateRunRequest { run_id: "r".into(), text: text.into(), request_id: "q".into(), ..Default::default() };
    lifecycle.annotate_run(annotate("one")).await.unwrap();

    // After a restart the node compares the request with what is on its disk.
    assert!(cluster.stop(1));
    cluster.restart(1);
    cluster.ready().await;
    let mut runs = RunServiceClient::connect(cluster.endpoints()[0].clone()).await.unwrap();
    let repeated = eventually("the shard is led", || {
        let mut runs = runs.clone();
        async move { runs.start_run(start_of("copies", r#"{"b":2,"a":1}"#)).await.ok() }
    });
    let repeated = repeated.await.into_inner();
    assert!(repeated.existing && repeated.run.unwrap().run_uid == first.run.unwrap().run_uid, "another library wrote the same JSON");
    for request in [start_of("others", r#"{"a": 1, "b": 2}"#), start_of("copies", r#"{"a": 1, "b": 3}"#)] {
        let status = runs.start_run(request).await.unwrap_err();
        assert_eq!((status.code(), reason(&status).as_str()), (Code::AlreadyExists, "REQUEST_ID_REUSED"), "{status}");
    }

    let mut lifecycle = LifecycleServiceClient::connect(cluster.endpoints()[0].clone()).await.unwrap();
    let once = lifecycle.annotate_run(annotate("one")).await.unwrap().into_inner().run.unwrap().sequence;
    assert_eq!(reason(&lifecycle.annotate_run(annotate("two")).await.unwrap_err()), "REQUEST_ID_REUSED");
    assert_eq!(lifecycle.annotate_run(annotate("one")).await.unwrap().into_inner().run.unwrap().sequence, once);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repeated_start_gets_its_run_after_the_workflow_was_changed_or_deleted() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client();
    apply(&client, COPIES).await;
    let mut runs = RunServiceClient::connect(cluster.endpoints()[0].clone()).await.unwrap();
    let mut workflows = WorkflowServiceClient::connect(cluster.endpoints()[0].clone()).await.unwrap();
    let first = runs.start_run(start_of("copies", "1")).await.unwrap().into_inner().run.unwrap();

    apply(&client, &COPIES.replace("spec:\n", "spec:\n  input_schema: {type: string}\n")).await;
    for refusal in [Code::InvalidArgument, Code::NotFound] {
        let repeated = runs.start_run(start_of("copies", "1")).await.unwrap().into_inner();
        assert!(repeated.existing && repeated.run.unwrap().run_uid == first.run_uid, "{refusal:?}");
        assert_eq!(reason(&runs.start_run(start_of("copies", "2")).await.unwrap_err()), "REQUEST_ID_REUSED");
        let new = v1::StartRunRequest { request_id: "new".into(), ..start_of("copies", "1") };
        assert_eq!(runs.start_run(new).await.unwrap_err().code(), refusal);
        if refusal == Code::InvalidArgument {
            workflows.delete_workflow(v1::DeleteWorkflowRequest { name: "copies".into(), ..Default::default() }).await.unwrap();
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repeated_signal_with_start_gets_its_ended_run_after_the_workflow_was_deleted() {
    let cluster = Cluster::start(1).await;
    let waits = "api_version: quorus/v1\nkind: Workflow\nmetadata: {name: waits}\nspec: {steps: [{id: go, signal: {name: go}}]}\n";
    apply(&cluster.client(), waits).await;
    let mut lifecycle = LifecycleServiceClient::connect(cluster.endpoints()[0].clone()).await.unwrap();
    let mut workflows = WorkflowServiceClient::connect(cluster.endpoints()[0].clone()).await.unwrap();
    let request = |request_id: &str| {
        let start = Some(v1::StartRunRequest { request_id: request_id.into(), ..start_of("waits", "1") });
        v1::SignalWithStartRunRequest { start, name: "go".into(), ..Default::default() }
    };
    let first = lifecycle.signal_with_start_run(request("q")).await.unwrap().into_inner().run.unwrap();
    assert!(first.ended_at.is_some());

    workflows.delete_workflow(v1::DeleteWorkflowRequest { name: "waits".into(), ..Default::default() }).await.unwrap();
    let repeated = lifecycle.signal_with_start_run(request("q")).await.unwrap().into_inner().run.unwrap();
    assert_eq!((repeated.run_uid, repeated.sequence), (first.run_uid, first.sequence));
    assert_eq!(lifecycle.signal_with_start_run(request("new")).await.unwrap_err().code(), Code::NotFound);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_library_lists_every_mistake_of_a_definition() {
    let cluster = Cluster::start(1).await;
    let step = |number| format!("    - {{id: step{number}, needs: [a-step-with-a-rather-long-name-that-is-missing-{number}], set: 1}}\n");
    let steps: String = (0..60).map(step).collect();
    let text = format!("api_version: quorus/v1\nkind: Workflow\nmetadata: {{name: bad}}\nspec:\n  steps:\n{steps}");
    let source = v1::Source { text, name: "bad.yaml".into() };
    let definition = Some(v1::apply_workflow_request::Definition::Source(source));
    let error = cluster.client().apply_workflow(v1::ApplyWorkflowRequest { definition, ..Default::default() }).await.unwrap_err();
    let Error::Api(error) = error else { panic!("{error}") };
    assert_eq!((error.reason.as_str(), error.violations.len()), ("INVALID_WORKFLOW", 60));
    assert!(error.violations[59].field.contains("steps[59]"), "{:?}", error.violations[59]);
}
