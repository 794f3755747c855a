//! Tests of nodes that are alive, but can't do their work. The game day `sick-node` has slow disks, and measures the pauses.

use quorus_proto::v1::{self, RunStatus};
use quorus_sdk::{Client, Output};
use tonic_health::pb::health_check_response::ServingStatus;

use crate::harness::*;

pub(super) async fn until_led_by_another(client: &Client, node: u64) -> v1::GetClusterStatusResponse {
    eventually("another node leads all shards", || async {
        let status = client.cluster_status().await.ok()?;
        status.shards[1..].iter().all(|shard| shard.healthy && shard.leader_node != node).then_some(status)
    })
    .await
}

pub(super) async fn until_problem(client: &Client, node: u64, words: &str) {
    eventually(words, || async {
        let nodes = client.cluster_status().await.ok()?.nodes;
        nodes.iter().find(|known| known.node_id == node)?.problems.iter().any(|problem| problem.contains(words)).then_some(())
    })
    .await;
}

async fn a_run_succeeds(cluster: &Cluster, client: &Client) {
    let record = Record::default();
    let _worker = work(cluster, "worker", 1, &record, |_| async { Ok(Output::from(serde_json::json!(1))) });
    start(client, "chain", "r", apply(client, &chain("chain", 2)).await).await;
    assert_eq!(end(client, "r").await.status(), RunStatus::Succeeded);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_with_little_room_hands_over_and_the_status_says_so() {
    let folder = tempfile::tempdir().unwrap();
    let set_free_mib = |node: u64, free: &str| std::fs::write(folder.path().join(node.to_string()), free).unwrap();
    (1..=3).for_each(|node| set_free_mib(node, "50000"));
    let cluster = Cluster::start_with(3, &[("QUORUS_DISK_FREE_MIB", folder.path().join("{id}").to_str().unwrap())]).await;
    let (client, leader) = (cluster.client(), cluster.leader_of(1).await);

    set_free_mib(leader, "8192");
    until_led_by_another(&client, leader).await;
    until_problem(&cluster.client_of(leader % 3 + 1), leader, "the disk is almost full: 8.0 GiB are free").await;
    a_run_succeeds(&cluster, &cluster.client_of(leader)).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_leader_that_the_others_cannot_call_hands_over_and_the_status_says_so() {
    let (cluster, names) = Cluster::start_named().await;
    let leader = cluster.leader_of(1).await;
    let (name, other) = (&names[usize::try_from(leader).unwrap() - 1], leader % 3 + 1);

    name.cut();
    let client = cluster.client_of(other);
    until_problem(&client, other, &format!("it can't reach node {leader}, which is alive")).await;
    until_led_by_another(&client, leader).await;
    a_run_succeeds(&cluster, &client).await;

    name.lead_to(&cluster, leader);
    eventually("all nodes are well again", || async {
        let nodes = client.cluster_status().await.ok()?.nodes;
        let is_serving = cluster.health_of(leader).await == Some(ServingStatus::Serving);
        (is_serving && nodes.iter().all(|node| node.reachable && node.problems.is_empty())).then_some(())
    })
    .await;
}
