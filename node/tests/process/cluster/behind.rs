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
