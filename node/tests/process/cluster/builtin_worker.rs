//! Tests that the built-in worker lives as long as its node.

use quorus_proto::v1::RunStatus;
use tonic_health::pb::health_check_response::ServingStatus;

use crate::harness::*;

pub(super) const ALLOWED: (&str, &str) = ("QUORUS_HTTP_ALLOW_PRIVATE", "127.0.0.0/8");

pub(super) fn command(cluster: &Cluster, arguments: &[&str]) {
    let output = quorus(cluster).args(arguments).stderr(std::process::Stdio::piped()).output().unwrap();
    assert!(output.status.success(), "{arguments:?}: {}", String::from_utf8_lossy(&output.stderr));
}

/// Leaves all built-in steps to this node.
fn drain_other_workers(cluster: &Cluster, node: u64) {
    for other in (1..=cluster.endpoints().len() as u64).filter(|other| *other != node) {
        command(cluster, &["workers", "drain", &format!("node-{other}/builtin")]);
    }
}

pub(super) async fn an_http_step_succeeds(cluster: &Cluster, run_id: &str) {
    let step = format!("{{id: get, http: {{url: 'http://{}/livez', allow_private: true}}}}", cluster.http_address(1));
    let workflow = format!("{{api_version: quorus/v1, kind: Workflow, metadata: {{name: call}}, spec: {{steps: [{step}]}}}}");
    let client = cluster.client();
    start(&client, "call", run_id, apply(&client, &workflow).await).await;
    assert_eq!(end(&client, run_id).await.status(), RunStatus::Succeeded);
}

async fn until_not_serving(cluster: &Cluster, node: u64) {
    eventually("the node sends its workers away", || async {
        cluster.health_of(node).await.filter(|health| *health == ServingStatus::NotServing)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn it_leaves_a_drained_node_and_serves_again_after_undrain() {
    let cluster = Cluster::start_with(3, &[ALLOWED]).await;
    drain_other_workers(&cluster, 2);
    for run_id in ["first", "second"] {
        command(&cluster, &["nodes", "drain", "2"]);
        eventually("the worker has left", || async {
            cluster.client_of(2).cluster_status().await.ok().filter(|status| status.workers.is_empty())
        })
        .await;
        command(&cluster, &["nodes", "undrain", "2"]);
        an_http_step_succeeds(&cluster, run_id).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn it_serves_after_its_node_was_cut_off() {
    let mut cluster = Cluster::start_with(3, &[ALLOWED]).await;
    drain_other_workers(&cluster, 1);
    (2..=3).for_each(|node| cluster.signal(node, Signal::Pause));
    until_not_serving(&cluster, 1).await;
    (2..=3).for_each(|node| cluster.signal(node, Signal::Continue));
    cluster.ready().await;
    an_http_step_succeeds(&cluster, "r").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn it_serves_after_the_link_to_a_leader_was_broken() {
    let (cluster, names) = Cluster::start_named_with(&[ALLOWED]).await;
    let leader = cluster.leader_of(1).await;
    let (name, other) = (&names[usize::try_from(leader).unwrap() - 1], leader % 3 + 1);
    drain_other_workers(&cluster, other);
    name.cut();
    super::sick::until_problem(&cluster.client_of(other), other, &format!("it can't reach node {leader}")).await;
    super::sick::until_led_by_another(&cluster.client_of(other), leader).await;
    name.lead_to(&cluster, leader);
    cluster.ready().await;
    an_http_step_succeeds(&cluster, "r").await;
}
