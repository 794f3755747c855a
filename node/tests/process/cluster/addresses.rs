//! Tests of nodes that exchange their addresses, get new ones, or can't be reached.

use quorus_sdk::Client;

use crate::harness::{runs::get, *};

/// Waits until all nodes answer, all shards are healthy, and the cluster has recorded the nodes' own ports.
async fn until_recorded(cluster: &Cluster, client: &Client) {
    cluster.ready().await;
    eventually("the cluster has the new addresses", || async {
        let status = client.cluster_status().await.ok()?;
        let found = status.nodes.iter().filter(|node| node.reachable && cluster.endpoint_of(node.node_id).ends_with(&node.address));
        (found.count() == 3 && status.shards.iter().all(|shard| shard.healthy)).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_find_each_other_after_their_names_were_wrong_and_at_new_addresses() {
    let (mut cluster, names) = Cluster::start_named().await;
    let revision = apply(&cluster.client(), &chain("chain", 1)).await;
    start(&cluster.client(), "chain", "before", revision).await;

    // A node that the others can't reach is not ready, although it remembers its leaders.
    names[2].lead_nowhere();
    cluster.kill(3);
    cluster.restart(3);
    let http = cluster.http_address(3).rsplit(':').next().unwrap().parse().unwrap();
    let waits = format!("[-] cluster a leader to reach this node at {}", names[2].address);
    eventually("node 3 waits to be reached", || async { http_get(http, "/readyz").await?.contains(&waits).then_some(()) }).await;
    start(&cluster.client_of(1), "chain", "meanwhile", revision).await;
    assert!(http_get(http, "/readyz").await.unwrap().contains(&waits));

    // Each name leads to the next node, and is corrected later.
    (1..=3).for_each(|id| cluster.kill(id));
    for (name, id) in names.iter().zip([2, 3, 1]) {
        name.lead_to(&cluster, id);
    }
    (1..=3).for_each(|id| cluster.restart(id));
    for (id, meant, found) in [(1, 2, 3), (2, 3, 1), (3, 1, 2)] {
        let says = format!("node {meant} is not at {}: node {found} answers there", names[meant - 1].address);
        eventually("the log names the wrong node", || async { cluster.log(id).contains(&says).then_some(()) }).await;
    }
    for (name, id) in names.iter().zip(1..) {
        name.lead_to(&cluster, id);
    }
    cluster.ready().await;
    start(&cluster.client(), "chain", "after", revision).await;

    cluster.move_all();
    until_recorded(&cluster, &cluster.client()).await;
    for run in ["before", "meanwhile", "after"] {
        assert_eq!(get(&cluster.client(), run).await.run_id, run);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_secure_cluster_comes_back_at_new_addresses() {
    let (mut cluster, _) = Cluster::start_secure(3).await;
    let revision = apply(&cluster.secure_client(), &chain("chain", 1)).await;
    cluster.move_all();
    let client = cluster.secure_client();
    until_recorded(&cluster, &client).await;
    start(&client, "chain", "after", revision).await;
}
