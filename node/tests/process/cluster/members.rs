//! Tests of nodes that join, leave and are replaced while runs go on.

use std::{
    cell::Cell,
    collections::{BTreeMap, BTreeSet},
    path::Path,
    process::Stdio,
    sync::Arc,
};

use quorus_node_cluster::recover::Inspection;
use quorus_proto::v1::{self, NodeChange, RunStatus};
use quorus_raft::disk::{Disk, RocksDisk, RocksOptions};
use quorus_sdk::{Client, Output};
use tokio::sync::Semaphore;

use crate::harness::*;

/// Waits until all splits and moves are done, every group has three replicas, and nodes have the same number of them,
/// plus or minus one. Returns how many shards each node has.
pub async fn whole(cluster: &Cluster) -> BTreeMap<u64, u32> {
    let client = cluster.client();
    eventually("all shards are whole", || async {
        let status = client.cluster_status().await.ok()?;
        let groups: Vec<_> = status.shards.iter().filter(|shard| shard.shard > 0 && shard.shard == shard.group()).collect();
        let is_split = status.nodes.len() <= 3 || groups.len() >= status.nodes.len().min(status.shards.len() - 1);
        let replicas = groups.iter().all(|group| group.replica_nodes.len() == 3 && group.healthy && !group.splitting);
        let loads = status.nodes.iter().map(|node| groups.iter().filter(|group| group.replica_nodes.contains(&node.node_id)).count());
        let even = loads.clone().max()? - loads.min()? <= 1;
        let shards = status.nodes.iter().map(|node| (node.node_id, node.replicas)).collect();
        (status.moves.is_empty() && is_split && replicas && even).then_some(shards)
    })
    .await
}

async fn change(client: &Client, node_id: u64, change: NodeChange) -> Result<bool, String> {
    let request = v1::ChangeNodeRequest { node_id, change: change.into(), reason: "test".into(), ..Default::default() };
    client.change_node(request).await.map(|answer| answer.changed).map_err(|error| error.to_string())
}

/// Waits until a node has left the cluster. Returns the smallest number of replicas that any shard had meanwhile.
async fn fewest_replicas(client: &Client, leaves: u64) -> usize {
    let fewest = Cell::new(usize::MAX);
    eventually("the node has left", || async {
        let status = client.cluster_status().await.ok()?;
        let replicas = status.shards.iter().filter(|shard| shard.shard > 0).map(|shard| shard.replica_nodes.len()).min()?;
        fewest.set(fewest.get().min(replicas));
        status.nodes.iter().all(|node| node.node_id != leaves).then_some(())
    })
    .await;
    fewest.get()
}

/// Replaces a node that is down, and waits until it has left the cluster.
pub async fn replace(client: &Client, node: u64) {
    eventually("the node may be replaced", || async { change(client, node, NodeChange::Replace).await.ok() }).await;
    fewest_replicas(client, node).await;
}

/// Starts runs of a workflow of one step.
async fn start_runs(cluster: &Cluster, revision: u64, names: impl IntoIterator<Item = String>) {
    for run in names {
        start(&cluster.client(), "chain", &run, revision).await;
    }
}

async fn all_there(client: &Client, names: impl IntoIterator<Item = String>) {
    for run_id in names {
        client.get_run(v1::GetRunRequest { run_id, ..Default::default() }).await.unwrap();
    }
}

/// How many voters the shards had after each change of their voters, according to the log of a node.
fn voters_after_changes(log: &str) -> Vec<usize> {
    let changes = log.split("SetVoters({").skip(1).filter_map(|change| change.split_once("})"));
    changes.map(|(voters, _)| voters.split(',').count()).collect()
}

/// Reads the data folder of a node that is down.
pub fn inspect(data: &Path) -> Inspection {
    let disk: Arc<dyn Disk> = Arc::new(RocksDisk::open(data.join("db"), &RocksOptions::default()).unwrap());
    quorus_node_cluster::recover::inspect(&disk).unwrap()
}

fn runs(name: &str) -> impl Iterator<Item = String> + Clone {
    let name = name.to_owned();
    (0..20).map(move |run| format!("{name}-{run}"))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_grows_from_one_node_and_a_lost_one_is_replaced() {
    let mut cluster = Cluster::start_joining(3).await;
    let revision = apply(&cluster.client(), &chain("chain", 1)).await;
    start_runs(&cluster, revision, runs("first")).await;
    assert_eq!(whole(&cluster).await, [(1, 4), (2, 4), (3, 4)].into());

    cluster.join(4).await;
    assert_eq!(whole(&cluster).await, [(1, 3), (2, 3), (3, 3), (4, 3)].into());
    all_there(&cluster.client_of(4), runs("first")).await;

    // The new node at the old address makes clear that the old one will not come back.
    cluster.kill(2);
    cluster.wipe(2);
    cluster.rejoin(2, 5).await;
    assert_eq!(whole(&cluster).await, [(1, 3), (3, 3), (4, 3), (5, 3)].into());
    start_runs(&cluster, revision, runs("second")).await;

    // Of the nodes that have the data, any two are enough.
    cluster.kill(1);
    all_there(&cluster.client_of(5), runs("first").chain(runs("second"))).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_node_leaves_and_does_not_come_back() {
    let mut cluster = Cluster::start(4).await;
    let revision = apply(&cluster.client_of(2), &chain("chain", 1)).await;
    start_runs(&cluster, revision, runs("before")).await;
    let client = cluster.client_of(1);
    eventually("the cluster knows of the audit log of node 2", || async {
        client.audit_hashes().await.ok()?.into_iter().find(|hash| hash.node_id == 2)
    })
    .await;
    assert!(change(&client, 2, NodeChange::Replace).await.unwrap_err().contains("quorus nodes remove 2"));
    assert!(change(&client, 9, NodeChange::Remove).await.unwrap_err().contains("9 is not the number of a node"));
    assert!(change(&client, 2, NodeChange::Remove).await.unwrap());
    assert_eq!(fewest_replicas(&client, 2).await, 3, "a replica leaves only after another one has come");
    let voters: Vec<usize> = (1..=4).flat_map(|node| voters_after_changes(&cluster.log(node))).collect();
    assert!(!voters.is_empty() && voters.iter().all(|count| *count >= 3), "{voters:?}");
    assert_eq!(cluster.ended(2), Some(0));
    cluster.restart(2);
    assert_eq!(cluster.ended(2), Some(3), "nobody should start it again");
    let log = cluster.log(2);
    assert!(log.contains("the cluster has removed node 2"), "{log}");
    cluster.forget(2);
    assert_eq!(whole(&cluster).await, [(1, 4), (3, 4), (4, 4)].into());
    all_there(&client, runs("before")).await;
    assert!(!change(&client, 2, NodeChange::Remove).await.unwrap(), "an interrupted command can be repeated");
    let exported = quorus(&cluster).args(["audit", "export", "--to", "-"]).stderr(Stdio::piped()).output().unwrap();
    assert!(String::from_utf8_lossy(&exported.stderr).contains("warning: node 2 has left the cluster"), "{exported:?}");

    let refused = change(&client, 3, NodeChange::Remove).await.unwrap_err();
    assert!(refused.contains("join another node first"), "{refused}");
    cluster.kill(4);
    eventually("node 4 is silent", || async {
        let status = client.cluster_status().await.ok()?;
        status.nodes.iter().any(|node| node.node_id == 4 && !node.reachable).then_some(())
    })
    .await;
    for needed in [NodeChange::Drain, NodeChange::Remove] {
        let refused = change(&client, 3, needed).await.unwrap_err();
        assert!(refused.contains("would have no majority without node 3, because 2 of its 3 replicas answer"), "{refused}");
        assert!(refused.starts_with("the group of shard ") && refused.ends_with("(NEEDS_MAJORITY)"), "{refused}");
    }
    let exit = quorus(&cluster).args(["nodes", "remove", "3"]).stderr(Stdio::piped()).output().unwrap();
    let said = String::from_utf8_lossy(&exit.stderr);
    assert!(exit.status.code() == Some(1) && said.contains("shard ") && said.contains("NEEDS_MAJORITY"), "{said}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_drained_node_leads_nothing_until_it_has_restarted() {
    let mut cluster = Cluster::start_three_leaders().await;
    let client = cluster.client_of(1);
    let led = async |node: u64| {
        let status = client.cluster_status().await.ok()?;
        Some(status.shards.iter().filter(|shard| shard.leader_node == node).count())
    };
    eventually("node 2 leads", || async { led(2).await.filter(|count| *count > 0) }).await;
    assert!(change(&client, 2, NodeChange::Drain).await.unwrap());
    assert!(!change(&client, 2, NodeChange::Drain).await.unwrap(), "it is drained already");
    let refused = change(&client, 3, NodeChange::Drain).await.unwrap_err();
    assert!(refused.contains("`quorus nodes undrain 2`") && refused.ends_with("(NEEDS_MAJORITY)"), "{refused}");
    eventually("node 2 leads nothing", || async { led(2).await.filter(|count| *count == 0) }).await;
    assert!(cluster.stop(2));
    cluster.restart(2);
    cluster.ready().await;
    eventually("node 2 leads again", || async { led(2).await.filter(|count| *count > 0) }).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_node_that_replaces_a_drained_one_causes_no_split() {
    let mut cluster = Cluster::start_with(3, &[("QUORUS_SHARDS", "4")]).await;
    let client = cluster.client_of(1);
    let revision = apply(&client, &chain("chain", 1)).await;
    start_runs(&cluster, revision, runs("before")).await;
    assert!(change(&client, 2, NodeChange::Drain).await.unwrap());
    cluster.begin_to_join(4);
    let has_joined = |status: &v1::GetClusterStatusResponse| status.nodes.iter().filter(|node| node.reachable).count() == 4;
    let status = eventually("node 4 answers", || async { client.cluster_status().await.ok().filter(has_joined) }).await;
    assert_eq!(status.splits_pending, 0);

    eventually("node 2 may be removed", || async { change(&client, 2, NodeChange::Remove).await.ok() }).await;
    assert_eq!(fewest_replicas(&client, 2).await, 3);
    assert_eq!(cluster.ended(2), Some(0));
    cluster.forget(2);
    assert_eq!(whole(&cluster).await, [(1, 4), (3, 4), (4, 4)].into());
    let groups: BTreeSet<u32> = client.cluster_status().await.unwrap().shards.iter().map(|shard| shard.group()).collect();
    assert_eq!(groups, [0, 1].into());
    all_there(&client, runs("before")).await;
}

/// Kills all nodes, and checks that the Raft group of each shard has exactly the replicas that are recorded for it,
/// and that each of them votes.
fn groups_match_the_record(cluster: &mut Cluster, nodes: &[u64]) {
    nodes.iter().for_each(|node| cluster.kill(*node));
    let found: Vec<Inspection> = nodes.iter().map(|node| inspect(&cluster.data(*node))).collect();
    let latest =
        |group: u32| found.iter().filter(|found| found.groups.contains_key(&group)).max_by_key(|found| found.groups[&group].end.last);
    for (shard, recorded) in &latest(0).unwrap().placements {
        let group = &latest(*shard).unwrap().groups[shard];
        let replicas: BTreeSet<u64> = group.nodes.keys().copied().collect();
        assert_eq!(replicas, *recorded, "shard {shard}");
        assert_eq!(group.voters, [replicas], "shard {shard}");
    }
}

/// Removes node 2 from the cluster. The node that moves its replicas dies at the crash point `place`, and is started
/// again.
async fn dies_in_a_move(place: &str) {
    let marker = tempfile::tempdir().unwrap();
    let marker = marker.path().join("died");
    // No node crashes while this file exists. The leader of a new group may set its voters, too.
    std::fs::write(&marker, "").unwrap();
    let wanted = format!("{place}@{}", marker.display());
    let mut cluster = Cluster::start_with(4, &[("QUORUS_CRASH_AT", &wanted), ("QUORUS_SHARDS", "4")]).await;
    let revision = apply(&cluster.client(), &chain("chain", 1)).await;
    start_runs(&cluster, revision, runs("before")).await;
    std::fs::remove_file(&marker).unwrap();
    let client = cluster.client();
    assert!(change(&client, 2, NodeChange::Remove).await.unwrap());
    let died = cluster.crashed().await;
    cluster.restart(died);
    assert_eq!(fewest_replicas(&client, 2).await, 3, "a replica leaves only after another one has come");
    // If node 2 was the one that crashed, it may have been removed before it was started again. Then it ends with
    // code 3.
    assert!(matches!(cluster.ended(2), Some(0 | 3)));
    cluster.forget(2);
    assert_eq!(whole(&cluster).await, [(1, 4), (3, 4), (4, 4)].into());
    all_there(&cluster.client(), runs("before")).await;
    groups_match_the_record(&mut cluster, &[1, 3, 4]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_move_ends_if_the_leader_of_group_0_dies_at_its_begin() {
    dies_in_a_move("move-begun").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_move_ends_if_the_leader_of_the_shard_dies_before_the_copy() {
    dies_in_a_move("learner-added").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_move_ends_if_the_leader_of_the_shard_dies_after_the_copy() {
    dies_in_a_move("learner-caught-up").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_move_ends_if_the_leader_of_the_shard_dies_when_the_new_replica_votes() {
    dies_in_a_move("voters-replaced").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_move_ends_if_the_leader_of_the_shard_dies_when_the_end_is_recorded() {
    dies_in_a_move("move-recorded").await;
}

/// Lets a fourth node join, so that the only group is split while a worker holds tasks of both halves. The node that reaches
/// the crash point `place` dies. Runs go on without it, and it is started again.
async fn dies_in_a_split(place: &str) {
    let marker = tempfile::tempdir().unwrap();
    let wanted = format!("{place}@{}", marker.path().join("died").display());
    let mut cluster = Cluster::start_with(3, &[("QUORUS_CRASH_AT", &wanted), ("QUORUS_SHARDS", "2")]).await;
    let client = cluster.client();
    let revision = apply(&client, &chain("chain", 2)).await;
    let (record, go_on) = (Record::default(), Arc::new(Semaphore::new(0)));
    let held = go_on.clone();
    let _worker = work(&cluster, "w", 16, &record, move |_| {
        let held = held.clone();
        async move {
            drop(held.acquire().await);
            Ok(Output::from(serde_json::json!(1)))
        }
    });
    let (before, after) = (runs("before").take(6), runs("after").take(6));
    let mut shards = BTreeSet::new();
    for run in before.clone() {
        shards.insert(start(&client, "chain", &run, revision).await.shard);
    }
    assert_eq!(shards, [1, 2].into());
    eventually("the worker holds a task of each run", || async { (record.attempts().len() == 6).then_some(()) }).await;

    cluster.begin_to_join(4);
    let died = cluster.crashed().await;
    go_on.add_permits(1);
    start_runs(&cluster, revision, after.clone()).await;
    for run in before.chain(after) {
        assert_eq!(end(&client, &run).await.status(), RunStatus::Succeeded);
    }
    cluster.restart(died);
    whole(&cluster).await;
    assert_eq!(record.counts().into_values().collect::<Vec<_>>(), [1; 24], "{:?}", record.attempts());
    groups_match_the_record(&mut cluster, &[1, 2, 3, 4]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_split_ends_if_the_leader_of_group_0_dies_at_its_begin() {
    dies_in_a_split("split-begun").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_split_ends_if_the_leader_of_the_old_group_dies_when_it_has_applied_it() {
    dies_in_a_split("split-applied").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_split_ends_if_the_first_leader_of_the_new_group_dies() {
    dies_in_a_split("new-group-elected").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_split_ends_if_the_leader_of_the_new_group_dies_when_the_end_is_recorded() {
    dies_in_a_split("split-recorded").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn leaders_can_be_sent_to_a_region_as_soon_as_the_nodes_are_ready() {
    let cluster = Cluster::start_with(3, &[("QUORUS_LABELS", "region=r{id}")]).await;
    let client = cluster.client();
    let regions = ["r2", "r3"].map(str::to_owned).into();
    let answer = client.set_leader_regions(v1::SetLeaderRegionsRequest { regions }).await.unwrap();
    assert!(answer.changed && answer.unknown.is_empty(), "{answer:?}");
    eventually("node 2 leads all shards", || async {
        let shards = client.cluster_status().await.ok()?.shards;
        let mut leaders = shards.iter().filter(|shard| shard.shard > 0).map(|shard| shard.leader_node);
        (leaders.next() == Some(2) && leaders.all(|leader| leader == 2)).then_some(())
    })
    .await;
    let set = async |regions: &str| {
        let regions = regions.split(',').map(str::to_owned).collect();
        client.set_leader_regions(v1::SetLeaderRegionsRequest { regions }).await
    };
    assert!(!set("r2,r3,r2").await.unwrap().changed, "a region that is named twice counts once");
    assert!(set("").await.unwrap().changed);
    eventually("no region is preferred", || async { client.cluster_status().await.ok()?.leader_regions.is_empty().then_some(()) }).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn group_0_survives_the_loss_of_the_region_with_the_first_nodes() {
    let mut cluster = Cluster::start_with(2, &[("QUORUS_LABELS", "region=eu")]).await;
    for (id, region) in [(3, "region=us"), (4, "region=ap")] {
        cluster.set("QUORUS_LABELS", region);
        cluster.join(id).await;
    }
    let is_spread = || (1..=4).any(|id| cluster.log(id).contains("SetVoters({1, 3, 4})"));
    eventually("one node of each region votes in group 0", || async { is_spread().then_some(()) }).await;
    cluster.kill(1);
    cluster.kill(2);
    apply(&cluster.client_of(4), &chain("chain", 1)).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_node_that_was_replaced_before_it_had_any_state_is_not_added_again() {
    let marker = tempfile::tempdir().unwrap();
    let wanted = format!("joined@{}", marker.path().join("died").display());
    let mut cluster = Cluster::start_with(3, &[("QUORUS_CRASH_AT", &wanted), ("QUORUS_SHARDS", "2")]).await;
    let client = cluster.client_of(1);
    cluster.begin_to_join(4);
    assert_eq!(cluster.crashed().await, 4);

    // Another cluster does not add it either.
    let other = Cluster::start(1).await;
    cluster.set("QUORUS_JOIN", other.endpoint_of(1).trim_start_matches("http://"));
    cluster.restart(4);
    assert_eq!(cluster.ended(4), Some(2), "{}", cluster.log(4));
    let status = other.client().cluster_status().await.unwrap();
    assert!(cluster.log(4).contains(&format!("is a node of cluster {}", status.cluster_id)), "{}", cluster.log(4));
    assert_eq!(status.nodes.len(), 1);
    drop(other);

    replace(&client, 4).await;
    let first = cluster.endpoint_of(1);
    cluster.set("QUORUS_JOIN", first.trim_start_matches("http://"));
    cluster.restart(4);
    assert_eq!(cluster.ended(4), Some(3), "{}", cluster.log(4));
    assert!(cluster.log(4).contains("the cluster has removed node 4"));
    // If the cluster had added it again, the next node would not get the number 5.
    cluster.wipe(4);
    cluster.rejoin(4, 5).await;
    assert_eq!(whole(&cluster).await.into_keys().collect::<Vec<_>>(), [1, 2, 3, 5]);
}
