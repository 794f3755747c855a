//! Tests of `quorusd recover`: a cluster goes on after the disks of most nodes were destroyed.

use std::{path::Path, process::Command};

use quorus_proto::v1::{self, RunStatus};
use quorus_sdk::Output;

use crate::harness::*;

pub(super) fn recover(args: &[&str], folder: &Path) -> Result<String, String> {
    let output = Command::new(env!("CARGO_BIN_EXE_quorusd")).arg("recover").args(args).current_dir(folder).output().unwrap();
    let text = |bytes: Vec<u8>| String::from_utf8(bytes).unwrap();
    if output.status.success() { Ok(text(output.stdout)) } else { Err(text(output.stderr)) }
}

/// Destroys the disks of all nodes except for `left`, and recovers these. All nodes must be down. Returns
/// what the plan said.
pub(super) fn recover_with(cluster: &mut Cluster, left: &[u64], lost: &[u64]) -> String {
    lost.iter().for_each(|node| cluster.wipe(*node));
    let folder = tempfile::tempdir().unwrap();
    let data = |node: u64| cluster.data(node).to_str().unwrap().to_owned();
    let files: Vec<String> = left.iter().map(|node| format!("node-{node}.json")).collect();
    for (node, file) in left.iter().zip(&files) {
        let found = recover(&["inspect", "--data-dir", &data(*node), "-o", "json"], folder.path()).unwrap();
        std::fs::write(folder.path().join(file), found).unwrap();
    }
    let files: Vec<&str> = files.iter().map(String::as_str).collect();
    let forgotten = recover(&[&["plan"][..], &files].concat(), folder.path()).unwrap_err();
    assert!(forgotten.contains("these nodes are missing"), "{forgotten}");
    let lost = lost.iter().map(u64::to_string).collect::<Vec<_>>().join(",");
    let said = recover(&[&["plan", "--out", "plan.json", "--lost", &lost][..], &files].concat(), folder.path()).unwrap();
    for node in left {
        for says in ["is recovered", "was recovered before"] {
            let applied = recover(&["apply", "--data-dir", &data(*node), "plan.json"], folder.path()).unwrap();
            assert!(applied.contains(says), "{applied}");
        }
    }
    said
}

/// Waits until the cluster has only these many nodes, and all its shards have a leader.
async fn is_whole(cluster: &Cluster, node: u64, nodes: usize) {
    eventually("all shards are led, and the lost nodes are gone", || async {
        let status = cluster.client_of(node).cluster_status().await.ok()?;
        (status.nodes.len() == nodes && status.shards.iter().all(|shard| shard.healthy)).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_last_node_goes_on_with_all_its_runs() {
    let mut cluster = Cluster::start(3).await;
    // From now on, only nodes 2 and 3 can confirm anything, so node 3 has it.
    cluster.kill(1);
    let revision = apply(&cluster.client(), &chain("chain", 2)).await;
    let record = Record::default();
    let worker = work(&cluster, "before", 4, &record, |_| async { Ok(Output::from(serde_json::json!(1))) });
    start(&cluster.client(), "chain", "ended", revision).await;
    assert_eq!(end(&cluster.client(), "ended").await.status(), RunStatus::Succeeded);
    drop(worker);
    start(&cluster.client(), "chain", "waiting", revision).await;
    cluster.kill(2);
    cluster.kill(3);

    let said = recover_with(&mut cluster, &[3], &[1, 2]);
    assert!(said.contains("waiting"), "it changed shortly before the end: {said}");
    cluster.restart(3);
    cluster.ready().await;
    is_whole(&cluster, 3, 1).await;
    assert!(cluster.log(3).contains("this data folder was recovered"));

    let client = cluster.client_of(3);
    assert_eq!(end(&client, "ended").await.status(), RunStatus::Succeeded);
    let _worker = work(&cluster, "after", 4, &record, |_| async { Ok(Output::from(serde_json::json!(1))) });
    start(&client, "chain", "new", revision).await;
    for run in ["waiting", "new"] {
        assert_eq!(end(&client, run).await.status(), RunStatus::Succeeded, "{run}");
    }
}

/// Lets a fourth node join, so that the only group is split, and stops all nodes once one has died at the crash point `place`.
/// `left` chooses the nodes whose disks are not destroyed. If node 4 is among them, the others go on until it has a replica.
/// Returns what the plan said.
async fn is_recovered_in_a_split(place: &str, left: impl Fn(u64) -> Vec<u64>) -> String {
    let marker = tempfile::tempdir().unwrap();
    let wanted = format!("{place}@{}", marker.path().join("died").display());
    let mut cluster = Cluster::start_with(3, &[("QUORUS_CRASH_AT", &wanted), ("QUORUS_REPAIR_AFTER", "2s")]).await;
    let revision = apply(&cluster.client(), &chain("chain", 1)).await;
    let runs: Vec<String> = (0..12).map(|run| format!("r{run}")).collect();
    for run in &runs {
        start(&cluster.client(), "chain", run, revision).await;
    }
    for node in 1..=3 {
        let client = cluster.client_of(node);
        eventually("the node has all runs", || async {
            client.list_runs(v1::ListRunsRequest::default()).await.ok().filter(|listed| listed.runs.len() == runs.len())
        })
        .await;
    }
    cluster.begin_to_join(4);
    let died = cluster.crashed().await;
    let left = left(died);
    if left.contains(&4) {
        let client = cluster.client_of(died % 3 + 1);
        eventually("the new group has moved to node 4", || async {
            let status = client.cluster_status().await.ok()?;
            let is_moved = status.shards[1..]
                .iter()
                .all(|shard| shard.healthy && shard.replica_nodes.contains(&4) && !shard.replica_nodes.contains(&died));
            (is_moved && status.moves.iter().all(|one| one.to_node != 4)).then_some(())
        })
        .await;
    }
    (1..=4).filter(|node| *node != died).for_each(|node| cluster.kill(node));
    let lost: Vec<u64> = (1..=4).filter(|node| !left.contains(node)).collect();
    let said = recover_with(&mut cluster, &left, &lost);
    assert!(!said.contains("all data are lost"), "{said}");
    left.iter().for_each(|node| cluster.restart(*node));
    cluster.ready().await;
    is_whole(&cluster, left[0], left.len()).await;
    let _worker = work(&cluster, "w", 4, &Record::default(), |_| async { Ok(Output::from(serde_json::json!(1))) });
    let client = cluster.client_of(left[0]);
    for run in &runs {
        assert_eq!(end(&client, run).await.status(), RunStatus::Succeeded, "{run}");
    }
    eventually("the split has ended", || async {
        client.cluster_status().await.ok().filter(|status| status.shards.iter().all(|shard| !shard.splitting))
    })
    .await;
    said
}

/// Like [`is_recovered_in_a_split`], with one node, which then has both groups.
async fn is_recovered_alone_in_a_split(place: &str, left: impl Fn(u64) -> u64) {
    let said = is_recovered_in_a_split(place, |died| vec![left(died)]).await;
    assert!(said.contains("\n1-2 ") && said.contains("\n3-4 "), "{said}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_split_that_was_only_recorded_loses_no_run() {
    is_recovered_alone_in_a_split("split-begun", |died| died).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_split_that_a_lost_leader_has_applied_loses_no_run() {
    is_recovered_alone_in_a_split("split-applied", |died| died % 3 + 1).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_split_whose_new_group_has_begun_loses_no_run() {
    is_recovered_alone_in_a_split("new-group-elected", |died| died).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_split_that_keeps_its_majority_loses_no_run() {
    is_recovered_in_a_split("split-applied", |died| vec![died, died % 3 + 1]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_replica_that_missed_a_split_gives_way_to_the_new_group() {
    is_recovered_in_a_split("split-begun", |died| vec![died, 4]).await;
}

/// Of the five shards, two keep a majority, two keep one replica, and one loses all its data.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn two_nodes_of_five_go_on_together() {
    let mut cluster = Cluster::start_with(5, &[("QUORUS_SHARDS", "5")]).await;
    (1..=5).for_each(|node| cluster.kill(node));
    let said = recover_with(&mut cluster, &[1, 2], &[3, 4, 5]);
    assert!(said.contains("all data are lost"), "{said}");
    cluster.restart(1);
    cluster.restart(2);
    cluster.ready().await;
    is_whole(&cluster, 2, 2).await;

    let client = cluster.client_of(2);
    let revision = apply(&client, &chain("chain", 1)).await;
    let record = Record::default();
    let _worker = work(&cluster, "w", 4, &record, |_| async { Ok(Output::from(serde_json::json!(1))) });
    for run in 0..20 {
        start(&client, "chain", &format!("r{run}"), revision).await;
    }
    for run in 0..20 {
        assert_eq!(end(&client, &format!("r{run}")).await.status(), RunStatus::Succeeded);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn steps_with_on_crash_fail_wait_for_a_person_after_a_recovery() {
    let mut cluster = Cluster::start_with(3, &[("QUORUS_LEASE", "8s")]).await;
    cluster.kill(1);
    let worker = crate::workers::once::start_runs_to_restore(&cluster).await;
    cluster.kill(2);
    cluster.kill(3);
    drop(worker);
    recover_with(&mut cluster, &[3], &[1, 2]);
    cluster.restart(3);
    cluster.ready().await;
    crate::workers::once::restored_runs_wait_for_a_person(&cluster).await;
}
