//! Tests of upgrades: nodes write a new data format only after every node can read it, they
//! serve in no older one than that of the release before, and a program leaves data alone that it can't read.

use std::fs;

use quorus_node_state::formats::Format;
use quorus_proto::v1::{self, RunStatus, workflow_service_client::WorkflowServiceClient};
use quorus_raft::disk::{Batch, Disk, Durability, RocksDisk, RocksOptions, Table};
use quorus_sdk::{Client, Options, Output};
use tonic::Code;

use super::{golden, recover::recover_with};
use crate::harness::*;

/// The number of the newest format.
fn newest() -> u32 {
    Format::NEWEST.number()
}

const BEFORE: Format = Format::OLDEST_SERVED;
const FINALIZE: v1::FinalizeFormatRequest = v1::FinalizeFormatRequest { dry_run: false, without_nodes: Vec::new() };

/// While this file exists, the node does not report the newest format, like the release before.
fn quiet(dir: &tempfile::TempDir, node: u64) -> std::path::PathBuf {
    dir.path().join(format!("quiet-{node}"))
}

/// Applies a workflow with a reason. Each node is asked, so that some have to forward.
async fn apply_with_reason(cluster: &Cluster) {
    for node in 1..=3 {
        let options = Options { endpoints: vec![cluster.endpoint_of(node)], ..Options::default() };
        let client = Client::new(options).unwrap().with_reason(&format!("commit {node}"));
        apply(&client, &chain("explained", node as usize)).await;
    }
}

/// The reasons of the versions that [`apply_with_reason`] has made.
async fn reasons(client: &Client) -> Vec<String> {
    let request = v1::ListWorkflowVersionsRequest { name: "explained".into(), ..Default::default() };
    let listed = || async { client.list_workflow_versions(request.clone()).await.ok().filter(|page| page.versions.len() == 3) };
    eventually("all versions are listed", listed).await.versions.into_iter().map(|version| version.reason).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_format_waits_for_the_last_node_that_does_not_read_it() {
    let dir = tempfile::tempdir().unwrap();
    fs::write(quiet(&dir, 3), "").unwrap();
    let setting = dir.path().join("quiet-{id}");
    let mut cluster = Cluster::start_with(3, &[("QUORUS_HIDE_NEWEST_FORMAT", setting.to_str().unwrap())]).await;
    let client = cluster.client();
    let format = || async { client.cluster_status().await.unwrap().format.unwrap() };
    let waits_for = |status: &v1::FormatStatus| status.obstacles.iter().map(|obstacle| obstacle.node_id).collect::<Vec<_>>();
    let status = eventually("only node 3 is in the way", || async { Some(format().await).filter(|status| waits_for(status) == [3]) }).await;
    assert_eq!(
        (status.active, status.next, status.activates_in),
        (BEFORE.number(), newest(), None),
        "one founder did not say that it reads more"
    );

    let error = client.finalize_format(FINALIZE).await.unwrap_err();
    assert_eq!((error.api().unwrap().code, error.reason()), (Code::FailedPrecondition, "NODES_NOT_UPGRADED"));
    assert!(error.to_string().contains("node 3"), "{error}");
    assert!(!error.to_string().contains("node 2"), "{error}");
    let allow = v1::SetUnverifiedApprovalsRequest { allow: true, reason: "a test".into(), principal: None };
    assert!(client.set_unverified_approvals(allow).await.unwrap().changed);

    // Node 3 restarts with the new program but does not answer. Finalizing the format must not
    // count that as consent.
    assert!(cluster.stop(3));
    let told = eventually("node 3 is missed", || async {
        let error = client.finalize_format(FINALIZE).await.unwrap_err();
        error.to_string().contains("node 3").then(|| error.to_string()).filter(|told| told.contains("does not answer"))
    });
    told.await;
    fs::remove_file(quiet(&dir, 3)).unwrap();
    cluster.restart(3);
    cluster.ready().await;
    let possible = client.finalize_format(v1::FinalizeFormatRequest { dry_run: true, ..FINALIZE }).await.unwrap();
    assert_eq!((possible.format, possible.changed, format().await.active), (newest(), true, BEFORE.number()), "it was only asked");

    let revision = apply(&client, &chain("before", 2)).await;
    let record = Record::default();
    let _worker = work(&cluster, "w", 4, &record, |_| async { Ok(Output::from(serde_json::json!(1))) });
    start(&client, "before", "one", revision).await;
    assert_eq!(client.finalize_format(FINALIZE).await.unwrap(), v1::FinalizeFormatResponse { format: newest(), changed: true });
    assert_eq!(client.finalize_format(FINALIZE).await.unwrap(), v1::FinalizeFormatResponse { format: newest(), changed: false });
    start(&client, "before", "two", revision).await;
    for run in ["one", "two"] {
        assert_eq!(end(&client, run).await.status(), RunStatus::Succeeded);
    }
    Box::pin(apply_with_reason(&cluster)).await;
    assert_eq!(reasons(&client).await, ["commit 3", "commit 2", "commit 1"]);
    // Every node reads the data from before and after the change of format, also from its log.
    for node in 1..=3 {
        cluster.kill(node);
        cluster.restart(node);
        cluster.ready().await;
        let status = cluster.client_of(node).cluster_status().await.unwrap();
        assert_eq!((status.format.unwrap().active, status.unverified_approvals.unwrap().allowed), (newest(), true));
    }
    assert_eq!(end(&client, "two").await.status(), RunStatus::Succeeded);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_format_is_activated_by_itself_and_a_program_that_does_not_read_one_says_so() {
    let dir = tempfile::tempdir().unwrap();
    fs::write(quiet(&dir, 1), "").unwrap();
    let setting = dir.path().join("quiet-{id}");
    let settings = [("QUORUS_HIDE_NEWEST_FORMAT", setting.to_str().unwrap()), ("QUORUS_FINALIZE_AFTER", "0s")];
    let mut cluster = Cluster::start_with(1, &settings).await;
    let client = cluster.client();
    let active = || async { client.cluster_status().await.unwrap().format.unwrap().active };
    assert_eq!(active().await, BEFORE.number());
    fs::remove_file(quiet(&dir, 1)).unwrap();
    eventually("the format is activated", || async { (active().await == newest()).then_some(()) }).await;

    // Write what a later release would leave behind: the cluster description of group 0 in the next
    // format.
    let newer = u8::try_from(newest() + 1).unwrap();
    assert!(cluster.stop(1));
    {
        let disk = RocksDisk::open(cluster.data(1).join("db"), &RocksOptions::default()).unwrap();
        let key = [0, 0, 0, 0, b'C'];
        let row = disk.get(Table::State, &key).unwrap().unwrap();
        assert_eq!(row[..2], [0, newer - 1]);
        let mut batch = Batch::new();
        batch.put(Table::State, key.to_vec(), [&[0, newer], &row[2..]].concat());
        disk.write(batch, Durability::Synced).unwrap();
    }
    cluster.restart(1);
    assert_eq!(cluster.ended(1), Some(2));
    let log = cluster.log(1);
    let last = log.lines().last().unwrap();
    assert!(
        last.contains(&format!("format {newer}")) && last.contains(&format!("reads only format {}", newest())) && last.contains("newer"),
        "{last}"
    );
}

/// A cluster with golden data, whose nodes are down. The nodes in `hiding` look like those of the release before.
fn stopped(archive: &str, hiding: &[u64]) -> Cluster {
    let data = golden::Unpacked::of(archive);
    hiding.iter().for_each(|node| fs::write(quiet(&data.folder, *node), "").unwrap());
    let hidden = data.folder.path().join("quiet-{id}");
    let settings = [data.clock.setting(), ("QUORUS_HIDE_NEWEST_FORMAT", hidden.to_str().unwrap())];
    Cluster::plan(data.folder, 3, &settings)
}

/// Starts some nodes. Returns once node 1 waits for a newer format, and names this remedy.
async fn waiting(mut cluster: Cluster, nodes: &[u64], remedy: &str) -> Cluster {
    nodes.iter().for_each(|node| cluster.restart(*node));
    eventually("node 1 says what it waits for", || async {
        http_get(cluster.http_port(1), "/readyz").await.filter(|answer| answer.contains(" 503 ") && answer.contains(remedy))
    })
    .await;
    cluster
}

async fn a_run_goes_on(cluster: &Cluster) {
    cluster.ready().await;
    let client = cluster.client_of(1);
    let go = v1::SignalRunRequest { run_id: "first-version".into(), name: "go".into(), signal_id: "go".into(), ..Default::default() };
    client.signal_run(go).await.unwrap();
    assert_eq!(end(&client, "first-version").await.status(), RunStatus::Succeeded);
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_do_no_work_in_an_old_format_until_an_operator_gives_a_lost_node_up() {
    let cluster = waiting(stopped("format-1.tar.gz", &[]), &[1, 2], "finalize --without").await;
    let client = cluster.client_of(1);
    eventually("only node 3 is in the way", || async {
        let status = client.cluster_status().await.unwrap().format.unwrap();
        assert_eq!((status.active, status.too_old), (1, true));
        status.obstacles.iter().map(|obstacle| obstacle.node_id).eq([3]).then_some(())
    })
    .await;
    let mut workflows = WorkflowServiceClient::connect(cluster.endpoint_of(1)).await.unwrap();
    let refusal = workflows.list_workflows(v1::ListWorkflowsRequest::default()).await.unwrap_err();
    assert!(refusal.code() == Code::Unavailable && refusal.message().contains("format 1"), "{refusal}");
    assert_eq!(client.finalize_format(FINALIZE).await.unwrap_err().reason(), "NODES_NOT_UPGRADED");

    let activated = client.finalize_format(v1::FinalizeFormatRequest { without_nodes: vec![3], ..FINALIZE }).await.unwrap();
    assert_eq!(activated.format, BEFORE.number());
    a_run_goes_on(&cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_first_new_node_of_a_cluster_that_was_not_finalized_leaves_that_to_the_operator() {
    let cluster = waiting(stopped("format-5.tar.gz", &[2, 3]), &[1, 2, 3], "Run `quorus cluster finalize`").await;
    let client = cluster.client_of(1);
    let status = client.cluster_status().await.unwrap().format.unwrap();
    assert!(status.active == 5 && status.activates_in.unwrap().seconds > 0, "{status:?}");

    assert_eq!(client.finalize_format(FINALIZE).await.unwrap().format, BEFORE.number());
    a_run_goes_on(&cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_recovery_leaves_an_old_format_without_the_lost_nodes() {
    let mut cluster = stopped("format-2.tar.gz", &[]);
    recover_with(&mut cluster, &[1], &[2, 3]);
    cluster.restart(1);
    a_run_goes_on(&cluster).await;
    let status = cluster.client_of(1).cluster_status().await.unwrap();
    assert_eq!((status.format.unwrap().active, status.nodes.len()), (BEFORE.number(), 1));
}
