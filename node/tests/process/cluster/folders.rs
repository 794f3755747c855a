//! Tests of nodes that start with a wrong data folder: an old copy, a second copy, or the folder of
//! another cluster. No such node may vote.

use std::{sync::Arc, time::Duration};

use parking_lot::Mutex;
use quorus_proto::v1;
use quorus_sdk::{Client, OnRetry, Options, Retrying};

use crate::{cluster::members::inspect, harness::*};

async fn cluster_id(client: &Client) -> String {
    client.cluster_status().await.unwrap().cluster_id
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn an_old_copy_of_a_data_folder_is_noticed_before_it_loses_anything() {
    let mut cluster = Cluster::start(3).await;
    let revision = apply(&cluster.client(), &chain("chain", 1)).await;
    cluster.stop(3);
    let old = cluster.copy(3);
    cluster.restart(3);
    cluster.ready().await;
    cluster.stop(2);
    for run in 0..20 {
        start(&cluster.client(), "chain", &format!("r{run}"), revision).await;
    }
    cluster.stop(3);
    let latest = cluster.copy(3);
    cluster.put_back(3, old.path());
    cluster.kill(1);
    cluster.restart(2);
    cluster.restart(3);
    assert_eq!(cluster.ended(3), Some(2), "nobody should start it again");
    let log = cluster.log(3);
    assert!(log.contains("not the latest one of this node: node 2 knows of a later start"), "{log}");
    assert_eq!(inspect(&cluster.data(3)), inspect(old.path()), "it has neither voted nor written to a log");

    // Node 3 now starts with a copy of its latest data folder. It waits for node 1, the only node
    // that may know of a later start, until `accept-copy` confirms the folder. No run is lost.
    cluster.put_back(3, latest.path());
    cluster.restart(3);
    let http = cluster.http_address(3).rsplit(':').next().unwrap().parse().unwrap();
    eventually("node 3 waits for node 1", || async { http_get(http, "/readyz?verbose").await?.contains("nodes [1]: ").then_some(()) })
        .await;
    assert!(cluster.stop(3));
    cluster.accept_copy(3);
    cluster.restart(3);
    cluster.ready().await;
    for run in 0..20 {
        let get = v1::GetRunRequest { run_id: format!("r{run}"), ..Default::default() };
        cluster.client().get_run(get).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_data_folder_or_its_copy_is_not_used_by_two_processes() {
    let mut cluster = Cluster::start(3).await;
    cluster.stop(3);
    let copy = cluster.copy(3);
    cluster.restart(3);
    cluster.ready().await;
    let log = cluster.start_twice(3, copy.path()).await;
    assert!(log.contains("another process with this data folder, or with a copy of it, answers as node 3"), "{log}");
    // With the same folder, the second process does not get that far.
    let log = cluster.start_twice(3, &cluster.data(3)).await;
    assert!(log.contains("another process uses it"), "{log}");
    apply(&cluster.client_of(3), &chain("chain", 1)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_data_folder_of_another_cluster_is_refused_and_the_others_go_on() {
    let mut other = Cluster::start(1).await;
    let foreign = cluster_id(&other.client()).await;
    other.stop(1);
    let mut cluster = Cluster::start(3).await;
    let own = cluster_id(&cluster.client()).await;
    cluster.stop(1);
    let right = cluster.copy(1);
    cluster.put_back(1, other.copy(1).path());
    cluster.restart(1);
    let log = cluster.gave_up(1).await;
    let says = format!("belongs to cluster {foreign}, but nodes [2, 3] belong to cluster {own}");
    assert!(log.contains(&says), "{log}");
    apply(&cluster.client_of(2), &chain("chain", 1)).await;
    cluster.put_back(1, right.path());
    cluster.restart(1);
    cluster.ready().await;

    // With such a folder, no node can join either.
    let data = cluster.data(1).with_file_name("node-4");
    std::fs::create_dir(&data).unwrap();
    std::fs::rename(other.copy(1).path().join("db"), data.join("db")).unwrap();
    cluster.begin_to_join(4);
    let log = cluster.gave_up(4).await;
    assert!(log.contains(&foreign) && log.contains(&own), "{log}");
    assert_eq!(cluster.client_of(1).cluster_status().await.unwrap().nodes.len(), 3);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_node_without_a_configured_number_is_the_one_of_its_data_folder() {
    let mut cluster = Cluster::start_joining(3).await;
    let known = cluster_id(&cluster.client()).await;
    assert!(cluster.stop(3));
    cluster.set("QUORUS_JOIN", "");
    cluster.restart(3);
    cluster.ready().await;
    let status = cluster.client_of(3).cluster_status().await.unwrap();
    assert_eq!((status.cluster_id, status.answered_by, status.nodes.len()), (known, 3, 3));

    assert!(cluster.stop(3));
    cluster.set("QUORUS_NODE_ID", "1");
    cluster.restart(3);
    let log = cluster.gave_up(3).await;
    assert!(log.contains("the data folder belongs to node 3, but this is node 1"), "{log}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_client_with_endpoints_of_two_clusters_refuses_to_go_on_and_never_changes_its_cluster() {
    let mut own = Cluster::start(1).await;
    let mut other = Cluster::start(1).await;
    for cluster in [&own, &other] {
        apply(&cluster.client(), &chain("chain", 1)).await;
    }
    let endpoints = [own.endpoints(), other.endpoints()].concat();
    let refusals = Arc::<Mutex<Vec<String>>>::default();
    let noted = refusals.clone();
    let on_retry: OnRetry = Arc::new(move |retrying: &Retrying<'_>| noted.lock().push(retrying.error.message.clone()));
    let options = Options { endpoints, timeout: Duration::from_secs(3), on_retry: Some(on_retry), ..Options::default() };
    let client = Client::new(options).unwrap();
    // On a busy machine, the second node may answer too late for the first call.
    let refused = eventually("the client refuses", || async { client.cluster_status().await.err() }).await;
    assert_eq!(refused.reason(), "TWO_CLUSTERS", "{refused}");
    let names = format!("{} to cluster {}", other.endpoint_of(1), cluster_id(&other.client()).await);
    assert!(refused.to_string().contains(&names), "{refused}");

    other.kill(1);
    let client = Client::new(client.options().clone()).unwrap();
    start(&client, "chain", "before", 0).await;
    own.kill(1);
    other.restart(1);
    other.ready().await;
    let request = v1::StartRunRequest { workflow: "chain".into(), run_id: "after".into(), ..Default::default() };
    client.start_run(request).await.unwrap_err();
    assert!(refusals.lock().iter().any(|refusal| refusal.contains("its endpoints are of two clusters")), "{refusals:?}");
    assert!(other.client().list_runs(v1::ListRunsRequest::default()).await.unwrap().runs.is_empty());
}
