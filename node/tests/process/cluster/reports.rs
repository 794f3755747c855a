//! Tests of what a cluster reports about itself: bundles, comparisons of replicas, and counters.

use std::{collections::BTreeMap, io::Read, process::Stdio, time::Duration};

use quorus_proto::v1;
use quorus_raft::disk::Table;
use quorus_sdk::{Output, TaskError, exit_code};
use serde_json::json;
use tokio_util::sync::CancellationToken;

use super::damaged::{catch_up, change_runs};
use crate::harness::*;

/// Returns the exit code of a command, and all that it has printed.
pub(super) fn command(cluster: &Cluster, arguments: &[&str]) -> (u8, String) {
    let mut command = quorus(cluster);
    command.args(arguments).stdout(Stdio::piped()).stderr(Stdio::piped());
    let ended = tokio::task::block_in_place(|| command.output()).unwrap();
    (ended.status.code().unwrap().try_into().unwrap(), String::from_utf8([ended.stdout, ended.stderr].concat()).unwrap())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bundle_has_all_nodes_that_answer_and_no_values_of_runs() {
    const VALUE: &str = "card-4111";
    let mut cluster = Cluster::start_with(3, &[("QUORUS_LOG_LEVEL", "debug")]).await;
    let (client, record) = (cluster.client(), Record::default());
    let _worker = work(&cluster, "worker", 1, &record, |_| async { Err(TaskError::failed("Declined", VALUE).non_retryable()) });
    let min_revision = apply(&client, &chain("chain", 1)).await;
    let input = Some(v1::Payload { data: json!({"card": VALUE}).to_string().into(), ..Default::default() });
    let request = v1::StartRunRequest { workflow: "chain".into(), run_id: "r".into(), input, min_revision, ..Default::default() };
    client.start_and_wait(request).await.unwrap();
    let dead = cluster.leader_of(1).await % 3 + 1;
    cluster.kill(dead);

    let folder = tempfile::tempdir().unwrap();
    let out = folder.path().join("bundle.tar.gz");
    let arguments = ["cluster", "bundle", "--out", out.to_str().unwrap()];
    let (code, printed) = command(&cluster, &arguments);
    assert!(code == 0 && printed.contains(&format!("node {dead} is missing")), "{printed}");
    assert_ne!(command(&cluster, &arguments).0, 0, "the file exists");

    let mut files = BTreeMap::new();
    for entry in tar::Archive::new(flate2::read::GzDecoder::new(std::fs::File::open(&out).unwrap())).entries().unwrap() {
        let (mut entry, mut text) = (entry.unwrap(), String::new());
        entry.read_to_string(&mut text).unwrap();
        assert!(!text.contains(VALUE), "{:?}", entry.path());
        files.insert(entry.path().unwrap().display().to_string(), text);
    }
    assert!(files.contains_key(&format!("quorus-bundle/node-{dead}/missing.txt")), "{:?}", files.keys());
    let parts = [
        ("settings.txt", "run_mib"),
        ("metrics.txt", "quorus_raft"),
        ("readyz.txt", "network"),
        ("status.json", "shards"),
        ("log.jsonl", "lead"),
    ];
    for node in (1..=3).filter(|node| *node != dead) {
        for (file, words) in parts {
            let text = &files[&format!("quorus-bundle/node-{node}/{file}")];
            assert!(text.contains(words), "{file}: {text}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn replicas_are_compared_while_runs_go_on_and_one_that_differs_is_named() {
    let mut cluster = Cluster::start(3).await;
    let (client, record) = (cluster.client(), Record::default());
    let _worker = work(&cluster, "worker", 4, &record, |_| async { Ok(Output::from(json!(1))) });
    let revision = apply(&client, &chain("chain", 3)).await;
    let shard = start(&client, "chain", "first", revision).await.shard;
    end(&client, "first").await;
    let stop = CancellationToken::new();
    let stopped = stop.clone();
    let load = tokio::spawn(async move {
        for run in (0..).take_while(|_| !stopped.is_cancelled()) {
            start(&client, "chain", &format!("r{run}"), revision).await;
            end(&client, &format!("r{run}")).await;
        }
    });
    let compares_as = async |cluster: &Cluster, code: u8, words: &str| {
        eventually(words, || {
            let (actual, printed) = command(cluster, &["cluster", "compare"]);
            assert!(actual == code || actual == exit_code::UNAVAILABLE, "{printed}");
            std::future::ready((actual == code && printed.contains(words)).then_some(()))
        })
        .await;
    };
    compares_as(&cluster, 0, "the replicas of 5 shards agree").await;
    stop.cancel();
    load.await.unwrap();

    let follower = cluster.leader_of(1).await % 3 + 1;
    catch_up(&cluster, follower).await;
    assert!(cluster.stop(follower));
    compares_as(&cluster, exit_code::UNAVAILABLE, &format!("node {follower} was not compared")).await;
    change_runs(&cluster, follower, u8::try_from(shard).unwrap(), |batch, key| {
        batch.delete(Table::State, key);
    });
    cluster.restart(follower);
    compares_as(&cluster, exit_code::ERROR, &format!("node {follower} differs from")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_run_is_counted_although_its_caller_has_left() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client();
    start(&client, "chain", "first", apply(&client, &chain("chain", 1)).await).await;
    let raw = v1::run_service_client::RunServiceClient::connect(cluster.endpoint_of(1)).await.unwrap();
    let impatient = (1..=100).map(|number| {
        let (mut raw, request) = (raw.clone(), v1::StartRunRequest { workflow: "chain".into(), ..Default::default() });
        async move { tokio::time::timeout(Duration::from_millis(number), raw.start_run(request)).await }
    });
    futures::future::join_all(impatient).await;
    eventually("the counter has all runs", || async {
        let fresh = v1::ListRunsRequest { page_size: 1_000, max_staleness: Some(Default::default()), ..Default::default() };
        let counted = format!("quorus_runs_started_total {}", client.list_runs(fresh).await.ok()?.runs.len());
        cluster.metrics(1).await.lines().any(|line| line == counted).then_some(())
    })
    .await;
}
