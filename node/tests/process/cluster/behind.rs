//! Tests of nodes that don't learn what the others know.

use std::time::Duration;

use quorus_proto::v1::{self, RunStatus, StepStatus, run_service_client::RunServiceClient};
use quorus_sdk::{Client, Error, Options};
use tonic::{Code, Status, Streaming};
use tonic_health::pb::health_check_response::ServingStatus;

use crate::harness::{runs::until_step, *};

fn document(kind: &str, name: &str, spec: &str) -> String {
    format!("api_version: quorus/v1\nkind: {kind}\nmetadata: {{name: {name}}}\nspec: {{{spec}}}\n")
}

fn waiting_workflow() -> String {
    document("Workflow", "waits", "steps: [{id: go, signal: {name: go}}]")
}

fn impatient(cluster: &Cluster, node: u64, seconds: u64) -> Client {
    let (endpoints, timeout) = (vec![cluster.endpoint_of(node)], Duration::from_secs(seconds));
    Client::new(Options { endpoints, timeout, ..Options::default() }).unwrap()
}

/// Starts the run `r`, which ends with a signal.
async fn start_waiting(client: &Client) {
    start(client, "waits", "r", apply(client, &waiting_workflow()).await).await;
    until_step(client, "r", "go", StepStatus::Awaiting).await;
}

async fn signal(client: &Client) -> Result<v1::Run, Error> {
    client.signal_run(v1::SignalRunRequest { run_id: "r".into(), name: "go".into(), signal_id: "go".into(), ..Default::default() }).await
}

async fn watch_at(cluster: &Cluster, node: u64) -> Streaming<v1::WatchRunResponse> {
    let mut runs = RunServiceClient::connect(cluster.endpoint_of(node)).await.unwrap();
    runs.watch_run(v1::WatchRunRequest { run_id: "r".into(), ..Default::default() }).await.unwrap().into_inner()
}

async fn end_of(mut watch: Streaming<v1::WatchRunResponse>) -> Result<Option<RunStatus>, Status> {
    let read = async {
        let mut status = None;
        while let Some(part) = watch.message().await? {
            status = part.run.map(|run| run.status());
        }
        Ok(status)
    };
    tokio::time::timeout(LONG, read).await.expect("the watch stalls")
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_node_that_is_cut_off_sends_its_watchers_away() {
    let (cluster, names) = Cluster::start_named().await;
    start_waiting(&cluster.client()).await;
    let follower = cluster.leader_of(1).await % 3 + 1;
    let watch = watch_at(&cluster, follower).await;

    names[usize::try_from(follower).unwrap() - 1].cut();
    let error = end_of(watch).await.unwrap_err();
    assert!(error.code() == Code::Unavailable && error.message().contains("another node"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_node_keeps_its_watchers_if_the_others_cannot_go_on_without_it() {
    let mut cluster = Cluster::start(2).await;
    start_waiting(&cluster.client()).await;
    let watch = watch_at(&cluster, 1).await;

    cluster.kill(2);
    eventually("node 1 is not ready", || async { (cluster.health_of(1).await == Some(ServingStatus::NotServing)).then_some(()) }).await;
    cluster.restart(2);
    cluster.ready().await;
    signal(&cluster.client()).await.unwrap();
    assert_eq!(end_of(watch).await.unwrap(), Some(RunStatus::Succeeded));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_change_of_a_schedule_does_not_guess_whether_its_run_has_ended() {
    let mut cluster = Cluster::start_with(3, &[("QUORUS_SHARDS", "1"), ("QUORUS_REPLICATION_FACTOR", "1")]).await;
    let holder = cluster.leader_of(1).await;
    let client = impatient(&cluster, holder % 3 + 1, 10);
    apply(&client, &waiting_workflow()).await;
    let changes = std::sync::atomic::AtomicU32::new(0);
    let change = || {
        let number = changes.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
        let text = document("Schedule", "beat", &format!("every: 1s, overlap: skip, run: {{workflow: waits, input: {number}}}"));
        let schedule = quorus_language::read_resources(&text, "beat")[0].decode().ok();
        client.apply_schedule(v1::ApplyScheduleRequest { schedule, ..Default::default() })
    };
    change().await.unwrap();
    let get = || client.get_schedule(v1::GetScheduleRequest { name: "beat".into(), ..Default::default() });
    eventually("a run is active", || async { get().await.ok().filter(|state| state.started_total > 0) }).await;

    cluster.kill(holder);
    eventually("a change is refused", || async { change().await.err().filter(|error| error.to_string().contains("was not changed")) })
        .await;
    cluster.restart(holder);
    eventually("a change is made", || async { change().await.ok() }).await;
}

/// Three nodes that each lead shards. Group 0 stalls on those whose process ids are in the returned file.
async fn stallable() -> (Cluster, tempfile::NamedTempFile) {
    let stall = tempfile::NamedTempFile::new().unwrap();
    let settings = [("QUORUS_SHARDS", "6"), ("QUORUS_GROUPS", "6"), ("QUORUS_STALL_SYSTEM", stall.path().to_str().unwrap())];
    let cluster = Cluster::start_with(3, &settings).await;
    for node in 1..=3 {
        let client = cluster.client_of(node);
        start(&client, "waits", &format!("at{node}"), apply(&client, &waiting_workflow()).await).await;
        eventually("each node leads", || async { led_by(&client, node).await.first().copied() }).await;
    }
    (cluster, stall)
}

async fn led_by(client: &Client, node: u64) -> Vec<u32> {
    let shards = client.cluster_status().await.unwrap().shards;
    shards.iter().filter(|status| status.shard > 0 && status.leader_node == node).map(|status| status.shard).collect()
}

async fn apply_notifier(client: &Client) -> v1::ApplyNotifierResponse {
    let text = document("Notifier", "pager", "on: [failed], to: [{http: {url: 'https://pager.invalid/'}}]");
    let notifier = quorus_language::read_resources(&text, "pager")[0].decode().ok();
    client.apply_notifier(v1::ApplyNotifierRequest { notifier, ..Default::default() }).await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_shard_waits_for_a_confirmed_change_that_no_living_node_has_applied() {
    let (mut cluster, stall) = stallable().await;
    let keeper = cluster.leader_of(0).await;
    let others = [keeper % 3 + 1, (keeper + 1) % 3 + 1];
    std::fs::write(&stall, others.map(|node| cluster.pid(node).to_string()).join("\n")).unwrap();
    let applied = apply_notifier(&cluster.client_of(keeper)).await;
    assert_eq!(applied.warnings[0].code, "unconfirmed-shards");

    cluster.kill(keeper);
    let says_so = |node: &u64| cluster.log(*node).contains("it lacks changes of group 0");
    eventually("both nodes refuse to lead", || async { others.iter().all(says_so).then_some(()) }).await;

    std::fs::write(&stall, "").unwrap();
    let client = cluster.client_of(others[0]);
    eventually("all shards are led", || async { apply_notifier(&client).await.warnings.is_empty().then_some(()) }).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_try_that_arrives_after_a_later_one_undoes_nothing() {
    use v1::{queue_service_client::QueueServiceClient, workflow_service_client::WorkflowServiceClient};
    fn named<T>(name: &str, message: T) -> tonic::Request<T> {
        let mut request = tonic::Request::new(message);
        request.metadata_mut().insert(quorus_proto::TRY_METADATA, name.parse().unwrap());
        request
    }
    let cluster = Cluster::start(3).await;
    let client = cluster.client();
    // Tries go through the leader of group 0, and through other nodes.
    for node in 1..=3 {
        let channel = tonic::transport::Endpoint::new(cluster.endpoint_of(node)).unwrap().connect_lazy();
        let other = tonic::transport::Endpoint::new(cluster.endpoint_of(node % 3 + 1)).unwrap().connect_lazy();

        let queue = format!("q{node}");
        let resume =
            |number: u32| named(&format!("resume{node}.{number}"), v1::ResumeQueueRequest { queue: queue.clone(), principal: None });
        let pause = || client.pause_queue(v1::PauseQueueRequest { queue: queue.clone(), ..Default::default() });
        QueueServiceClient::new(other.clone()).resume_queue(resume(1)).await.unwrap();
        assert!(pause().await.unwrap().changed);
        let error = QueueServiceClient::new(channel.clone()).resume_queue(resume(0)).await.unwrap_err();
        assert!(error.message().contains("a later try"), "{error}");
        assert!(!pause().await.unwrap().changed, "the queue stays paused");

        let source = v1::Source { text: waiting_workflow(), name: "old.yaml".into() };
        let old =
            v1::ApplyWorkflowRequest { definition: Some(v1::apply_workflow_request::Definition::Source(source)), ..Default::default() };
        let newer = document("Workflow", "waits", "steps: [{id: other, set: 1}]");
        if node == 2 {
            // A repeated try also counts if it changes nothing.
            apply(&client, &waiting_workflow()).await;
        }
        WorkflowServiceClient::new(other).apply_workflow(named(&format!("apply{node}.1"), old.clone())).await.unwrap();
        let revision = apply(&client, &newer).await;
        WorkflowServiceClient::new(channel).apply_workflow(named(&format!("apply{node}.0"), old)).await.unwrap_err();
        assert_eq!(apply(&client, &newer).await, revision, "the newer version stays");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_node_that_starts_without_the_others_sends_its_workers_away() {
    use futures::{StreamExt as _, stream};
    use v1::{work_request, work_response, worker_service_client::WorkerServiceClient};
    let mut cluster = Cluster::start(2).await;
    (1..=2).for_each(|node| cluster.kill(node));
    cluster.restart(1);
    let register = v1::RegisterWorker {
        name: "w".into(),
        incarnation: "i".into(),
        session: 1,
        queues: vec!["default".into()],
        capacity: 1,
        ..Default::default()
    };
    let first = v1::WorkRequest { message: Some(work_request::Message::Register(register)) };
    let mut answers = eventually("the node takes the worker", || async {
        let mut workers = WorkerServiceClient::connect(cluster.endpoint_of(1)).await.ok()?;
        Some(workers.work(stream::iter([first.clone()]).chain(stream::pending())).await.ok()?.into_inner())
    })
    .await;
    let sent_away = async { while !matches!(answers.message().await.unwrap().unwrap().message, Some(work_response::Message::Drain(_))) {} };
    tokio::time::timeout(LONG, sent_away).await.expect("the worker is kept");
}
