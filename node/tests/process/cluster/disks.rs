//! Tests of nodes whose disks are full.

use std::time::Duration;

use quorus_proto::v1;
use quorus_sdk::Error;

use crate::harness::*;

/// A workflow whose runs succeed at once, without a worker.
const ONCE: &str = "api_version: quorus/v1\nkind: Workflow\nmetadata: {name: once}\nspec: {steps: [{id: done, set: 1}]}\n";

#[tokio::test(flavor = "multi_thread")]
async fn if_all_disks_are_full_the_nodes_stop_once_and_then_remove_runs() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("free");
    let set_free_mib = |free: &str| std::fs::write(&file, free).unwrap();
    set_free_mib("50000");
    let mut cluster = Cluster::start_with(3, &[("QUORUS_DISK_FREE_MIB", file.to_str().unwrap())]).await;
    let client = cluster.client();
    let revision = apply(&client, ONCE).await;
    for run in 0..20 {
        start(&client, "once", &format!("r{run}"), revision).await;
    }

    set_free_mib("500");
    for node in 1..=3 {
        let log = cluster.gave_up(node).await;
        assert!(log.contains(&format!("the disk is full: node {node} has 500 MiB of 100.0 GiB free")), "{log}");
    }
    // The nodes are started again, as a service manager does. They keep running this time, because otherwise runs
    // could not be removed.
    (1..=3).for_each(|node| cluster.restart(node));
    cluster.ready().await;
    let mut raw = v1::run_service_client::RunServiceClient::connect(cluster.endpoint_of(1)).await.unwrap();
    let mut request = tonic::Request::new(v1::StartRunRequest { workflow: "once".into(), ..Default::default() });
    request.set_timeout(Duration::from_secs(10));
    assert_eq!(Error::from(raw.start_run(request).await.unwrap_err()).reason(), "DISK_FULL");
    assert!(quorus(&cluster).args(["runs", "purge", "--workflow", "once", "--yes"]).status().unwrap().success());
    let fresh = v1::ListRunsRequest { max_staleness: Some(prost_types::Duration::default()), ..Default::default() };
    assert!(client.list_runs(fresh).await.unwrap().runs.is_empty());
    let nodes = client.cluster_status().await.unwrap().nodes;
    assert!(nodes.len() == 3 && nodes.iter().all(|node| node.reachable), "{nodes:?}");

    set_free_mib("50000");
    eventually("runs are started again", || async {
        let mut raw = raw.clone();
        raw.start_run(v1::StartRunRequest { workflow: "once".into(), ..Default::default() }).await.ok()
    })
    .await;
}
