//! Tests of a node whose disk lost data: the other nodes do its work.

use std::{
    fs,
    ops::ControlFlow,
    path::{Path, PathBuf},
};

use quorus_proto::v1::{self, RunStatus};
use quorus_raft::disk::{Batch, Disk, Durability, Order, RocksDisk, RocksOptions, Table};
use quorus_sdk::Output;
use sha2::{Digest, Sha256};

use crate::harness::*;

/// Makes the heads of all runs of a shard unreadable on a node that is down.
fn damage_runs(cluster: &Cluster, node: u64, shard: u8) {
    change_runs(cluster, node, shard, |damage, key| {
        damage.put(Table::State, key, "garbage");
    });
}

/// Changes the head of each run of a shard on a node that is down.
pub(super) fn change_runs(cluster: &Cluster, node: u64, shard: u8, change: impl Fn(&mut Batch, Vec<u8>)) {
    let disk = RocksDisk::open(cluster.data(node).join("db"), &RocksOptions::default()).unwrap();
    let (from, to) = ([0, 0, 0, shard, b'h'], [0, 0, 0, shard, b'h' + 1]);
    let mut damage = Batch::new();
    disk.scan(Table::State, &from, &to, Order::Forward, &mut |key, _| {
        change(&mut damage, key.to_vec());
        ControlFlow::Continue(())
    })
    .unwrap();
    assert!(!damage.is_empty());
    disk.write(damage, Durability::Synced).unwrap();
}

/// Lets the replicas of a node apply everything that was committed. Followers may defer that. Returns the number of runs.
pub(super) async fn catch_up(cluster: &Cluster, node: u64) -> usize {
    let fresh = v1::ListRunsRequest { max_staleness: Some(prost_types::Duration::default()), ..Default::default() };
    cluster.client_of(node).list_runs(fresh).await.unwrap().runs.len()
}

/// Stops a node when no record is still to come that adds the runs of a shard to the search index. Such a record reads and
/// writes their heads, and a new cluster has one for the runs of its first second.
pub(super) async fn stop_with_indexed_runs(cluster: &mut Cluster, node: u64, shard: u32) {
    assert!(cluster.stop(node));
    let disk = RocksDisk::open(cluster.data(node).join("db"), &RocksOptions::default()).unwrap();
    let lacking = quorus_node_state::store::ShardStore::new(std::sync::Arc::new(disk), shard).unindexed_runs(None, 1).unwrap();
    if lacking.runs.is_empty() {
        return;
    }
    cluster.restart(node);
    cluster.ready().await;
    let is_told = |id| cluster.log(id).contains("the search index has all runs");
    eventually("the runs are indexed", || async { (1..=3).any(is_told).then_some(()) }).await;
    catch_up(cluster, node).await;
    assert!(cluster.stop(node));
}

/// Starts a cluster with one group and a run in it, and damages the replica on node 1. Returns when the other nodes
/// know that node 1 can't lead the group.
async fn start_damaged(nodes: usize, shards: u8) -> Cluster {
    let mut cluster = Cluster::start_with(nodes, &[("QUORUS_SHARDS", &shards.to_string())]).await;
    let client = cluster.client();
    let revision = apply(&client, &chain("chain", 3)).await;
    let shard = start(&client, "chain", "r", revision).await.shard;
    assert!(shards == 1 || shard > 1, "the damage is not in the first shard of the group");
    assert_eq!(catch_up(&cluster, 1).await, 1);
    stop_with_indexed_runs(&mut cluster, 1, shard).await;
    damage_runs(&cluster, 1, u8::try_from(shard).unwrap());
    cluster.restart(1);
    cluster.ready().await;
    // Node 1 is the preferred leader of the shard. So it becomes leader again, and then notices the
    // damage.
    eventually("the others know that node 1 can't lead", || async {
        let status = cluster.client_of(2).cluster_status().await.ok()?;
        (status.shards[1].unfit_nodes == [1]).then_some(())
    })
    .await;
    cluster
}

/// Waits until the shard has its replicas on these nodes; the last one of them is new. Then kills node 2, so that the
/// new replica is needed for a majority, and executes a run.
async fn is_rebuilt(cluster: &mut Cluster, nodes: [u64; 3]) {
    let client = cluster.client_of(3);
    eventually("the damaged replica is replaced", || async {
        let status = client.cluster_status().await.ok()?;
        (status.moves.is_empty() && status.shards[1].healthy && status.shards[1].replica_nodes == nodes).then_some(())
    })
    .await;
    cluster.kill(2);
    let record = Record::default();
    let _worker = work(cluster, "after", 1, &record, |_| async { Ok(Output::from(serde_json::json!(1))) });
    start(&client, "chain", "after", 0).await;
    assert_eq!(end(&client, "after").await.status(), RunStatus::Succeeded);
    assert_eq!(end(&client, "r").await.status(), RunStatus::Succeeded);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_leader_that_cannot_read_its_replica_hands_the_shard_over_and_gets_a_new_replica() {
    let mut cluster = start_damaged(3, 8).await;
    let address = cluster.http_address(1);
    let port = address.rsplit_once(':').unwrap().1.parse().unwrap();
    // The node checks its shards once a second, so this can take a moment.
    eventually("the node is ready, and warns that it can't lead the shard", || async {
        let ready = http_get(port, "/readyz?verbose").await?;
        (ready.starts_with("HTTP/1.1 200") && ready.contains("[!] shards this node can't lead shards 1")).then_some(())
    })
    .await;
    let record = Record::default();
    let worker = work(&cluster, "w", 1, &record, |_| async { Ok(Output::from(serde_json::json!(1))) });
    assert_eq!(end(&cluster.client_of(2), "r").await.status(), RunStatus::Succeeded);
    assert_ne!(cluster.leader_of(1).await, 1);
    drop(worker);
    // There is no fourth node, so the replica is created again on the same node.
    is_rebuilt(&mut cluster, [2, 3, 1]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_replica_is_replaced_by_one_on_a_free_node() {
    let mut cluster = start_damaged(4, 1).await;
    is_rebuilt(&mut cluster, [2, 3, 4]).await;
}

/// After a crash, a node applies the end of each log again. For that, it reads rows that it had written before.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_node_starts_although_it_cannot_apply_the_log_of_a_shard_again() {
    let mut cluster = Cluster::start_with(3, &[("QUORUS_SHARDS", "1")]).await;
    let client = cluster.client_of(2);
    let revision = apply(&client, &chain("chain", 3)).await;
    start(&client, "chain", "r", revision).await;
    assert_eq!(catch_up(&cluster, 1).await, 1);
    assert!(cluster.stop(1));
    cluster.restart(1);
    cluster.ready().await;
    let record = Record::default();
    let worker = work(&cluster, "w", 1, &record, |_| async { Ok(Output::from(serde_json::json!(1))) });
    assert_eq!(end(&client, "r").await.status(), RunStatus::Succeeded);
    drop(worker);
    cluster.kill(1);
    damage_runs(&cluster, 1, 1);
    eventually("another node leads", || async {
        client.cluster_status().await.ok().filter(|status| status.shards[1].healthy && status.shards[1].leader_node != 1)
    })
    .await;
    cluster.restart(1);
    let damaged = cluster.client_of(1);
    eventually("the damaged node knows that the shard works without it", || async {
        damaged.cluster_status().await.ok().filter(|status| status.shards[1].unfit_nodes == [1] && status.shards[1].healthy)
    })
    .await;
    is_rebuilt(&mut cluster, [2, 3, 1]).await;
}

/// No other node can replace the damaged replica here.
#[tokio::test(flavor = "multi_thread")]
async fn a_node_goes_on_with_its_other_shards_if_it_cannot_apply_the_log_of_one_again() {
    let mut cluster = Cluster::start_with(1, &[("QUORUS_SHARDS", "2"), ("QUORUS_GROUPS", "2")]).await;
    let client = cluster.client();
    let revision = apply(&client, &chain("chain", 1)).await;
    let runs: Vec<_> = (0..16).map(|run| format!("r{run}")).collect();
    for run in &runs {
        start(&client, "chain", run, revision).await;
    }
    assert!(cluster.stop(1));
    cluster.restart(1);
    cluster.ready().await;
    let record = Record::default();
    let worker = work(&cluster, "w", 16, &record, |_| async { Ok(Output::from(serde_json::json!(1))) });
    for run in &runs {
        assert_eq!(end(&client, run).await.status(), RunStatus::Succeeded);
    }
    drop(worker);
    cluster.kill(1);
    damage_runs(&cluster, 1, 1);
    cluster.restart(1);
    cluster.ready().await;
    eventually("only the damaged shard has no leader", || async {
        let shards = client.cluster_status().await.ok()?.shards;
        (shards.iter().map(|shard| shard.healthy).collect::<Vec<_>>() == [true, false, true]).then_some(())
    })
    .await;
}

/// The files in which a database keeps its tables.
fn table_files(database: &Path) -> Vec<PathBuf> {
    let files = fs::read_dir(database).unwrap().map(|entry| entry.unwrap().path());
    files.filter(|path| path.extension().is_some_and(|end| end == "sst")).collect()
}

/// Flips a bit in a file of a closed database, so that `unreadable` shards or more can't be read, but all other rows can. Tries one
/// bit in each of so many `parts` of a file. Returns the file.
fn flip_bit(database: &Path, shards: u8, unreadable: usize, parts: usize) -> PathBuf {
    let reads = |disk: &RocksDisk, from: &[u8], to: &[u8]| {
        disk.scan(Table::State, from, to, Order::Forward, &mut |_, _| ControlFlow::Continue(())).is_ok()
    };
    let is_hit = |disk: RocksDisk| {
        let lost = (1..=shards).filter(|shard| !reads(&disk, &[0, 0, 0, *shard], &[0, 0, 0, *shard + 1])).count();
        lost >= unreadable && reads(&disk, &[], &[0, 0, 0, 1]) && reads(&disk, &[0, 0, 0, shards + 1], &[0xff; 5])
    };
    let files = table_files(database);
    let mut places = files.iter().flat_map(|file| (1..parts).map(move |part| (file, part)));
    let hit = places.find(|(file, part)| {
        let whole = fs::read(file).unwrap();
        let mut damaged = whole.clone();
        damaged[whole.len() * part / parts] ^= 1;
        fs::write(file, damaged).unwrap();
        let hit = RocksDisk::open(database, &RocksOptions::default()).is_ok_and(is_hit);
        if !hit {
            fs::write(file, whole).unwrap();
        }
        // The reads have noted the damage. The next start must not know of it yet.
        fs::remove_file(database.join("DAMAGED")).ok();
        hit
    });
    hit.expect("a bit that only shards need").0.clone()
}

/// Writes to a closed database until it merges its files. That fails, because one of them is damaged.
fn fail_to_merge(database: &Path, damaged: &Path) {
    let disk = RocksDisk::open(database, &RocksOptions::default()).unwrap();
    // Merges have a low priority, so on a busy machine they begin late. RocksDB stops the writes, and waits for the merge, before
    // there are this many files.
    let error = (0..1_000).find_map(|_| {
        let mut batch = Batch::new();
        // Nothing has these keys. They are at both ends of the table, so that every file overlaps with the others.
        batch.delete(Table::State, vec![0; 4]);
        batch.delete(Table::State, vec![0xff; 4]);
        disk.write(batch, Durability::Flushed).err()
    });
    let error = error.expect("the database refuses writes").to_string();
    assert!(error.contains(damaged.to_str().unwrap()), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_damaged_file_is_removed_once_the_cluster_has_replaced_the_replica_that_needs_it() {
    let mut cluster = Cluster::start_with(3, &[("QUORUS_SHARDS", "1")]).await;
    let client = cluster.client();
    let revision = apply(&client, &chain("chain", 3)).await;
    start(&client, "chain", "r", revision).await;
    let once = "api_version: quorus/v1\nkind: Workflow\nmetadata: {name: once}\nspec: {steps: [{id: done, set: 1}]}\n";
    apply(&client, once).await;
    for run in 0..48_u8 {
        // The inputs can't be compressed, and are too small for blob files. So most blocks have only rows of shard 1.
        let text: String = (0..7_u8).map(|part| data_encoding::HEXLOWER.encode(&Sha256::digest([run, part]))).collect();
        let input = Some(v1::Payload { data: format!("\"{text}\"").into(), encoding: String::new() });
        let request = v1::StartRunRequest { workflow: "once".into(), run_id: format!("once-{run}"), input, ..Default::default() };
        client.start_run(request).await.unwrap();
    }
    assert_eq!(catch_up(&cluster, 1).await, 49);
    assert!(cluster.stop(1));
    let database = cluster.data(1).join("db");
    let damaged = flip_bit(&database, 1, 1, 8);
    fail_to_merge(&database, &damaged);

    cluster.restart(1);
    eventually("the others know that node 1 can't read its replica", || async {
        let status = cluster.client_of(2).cluster_status().await.ok()?;
        (status.shards[1].unfit_nodes == [1]).then_some(())
    })
    .await;
    let log = cluster.gave_up(1).await;
    assert!(log.contains("its rows are not needed any more") && damaged.exists(), "{log}");
    // A service manager starts the node again.
    cluster.restart(1);
    cluster.ready().await;
    assert!(!damaged.exists());
    is_rebuilt(&mut cluster, [2, 3, 1]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_leader_whose_damaged_value_only_a_client_reads_hands_the_shard_over_and_gets_a_new_replica() {
    let mut cluster = Cluster::start_with(3, &[("QUORUS_SHARDS", "1")]).await;
    let client = cluster.client_of(2);
    apply(&client, &chain("chain", 3)).await;
    apply(&client, "api_version: quorus/v1\nkind: Workflow\nmetadata: {name: once}\nspec: {steps: [{id: done, set: 1}]}\n").await;
    let text: String = (0..100_u8).map(|part| data_encoding::HEXLOWER.encode(&Sha256::digest([part]))).collect();
    let input = Some(v1::Payload { data: format!("\"{text}\"").into(), encoding: String::new() });
    let request = v1::StartRunRequest { workflow: "once".into(), run_id: "r".into(), input: input.clone(), ..Default::default() };
    client.start_run(request).await.unwrap();
    assert_eq!(catch_up(&cluster, 1).await, 1);
    stop_with_indexed_runs(&mut cluster, 1, 1).await;
    let files = fs::read_dir(cluster.data(1).join("db")).unwrap().map(|entry| entry.unwrap().path());
    let damaged: Vec<_> = files.filter(|file| file.extension().is_some_and(|end| end == "blob") && flip_in(file, &text[..8])).collect();
    assert!(!damaged.is_empty());

    cluster.restart(1);
    cluster.ready().await;
    eventually("node 1 leads again", || async { (cluster.leader_of(1).await == 1).then_some(()) }).await;
    let get = v1::GetRunRequest { run_id: "r".into(), ..Default::default() };
    cluster.client_of(1).get_run(get.clone()).await.unwrap_err();
    eventually("another node leads", || async {
        client.cluster_status().await.ok().filter(|status| status.shards[1].unfit_nodes == [1] && status.shards[1].leader_node > 1)
    })
    .await;
    is_rebuilt(&mut cluster, [2, 3, 1]).await;
    assert_eq!(cluster.client_of(1).get_run(get).await.unwrap().input.map(|input| input.data), input.map(|input| input.data));
}

/// Flips a bit wherever a file has this text. Returns whether it has.
pub(super) fn flip_in(file: &Path, text: &str) -> bool {
    let mut content = fs::read(file).unwrap();
    let places: Vec<usize> = (0..content.len()).filter(|at| content[*at..].starts_with(text.as_bytes())).collect();
    for at in &places {
        content[*at] ^= 1;
    }
    fs::write(file, content).unwrap();
    !places.is_empty()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_damaged_file_is_removed_once_the_replicas_of_all_shards_in_the_damaged_block_are_replaced() {
    let shards = 8;
    let mut cluster = Cluster::start_with(3, &[("QUORUS_SHARDS", &shards.to_string()), ("QUORUS_GROUPS", &shards.to_string())]).await;
    let client = cluster.client();
    let revision = apply(&client, &chain("chain", 1)).await;
    // So few that many blocks have rows of two shards.
    for run in 0..40 {
        start(&client, "chain", &format!("r{run}"), revision).await;
    }
    assert_eq!(catch_up(&cluster, 1).await, 40);
    assert!(cluster.stop(1));
    let database = cluster.data(1).join("db");
    let damaged = flip_bit(&database, shards, 2, 64);
    fail_to_merge(&database, &damaged);

    cluster.restart(1);
    let log = cluster.gave_up(1).await;
    assert!(log.contains("its rows are not needed any more") && damaged.exists(), "{log}");
    cluster.restart(1);
    cluster.ready().await;
    assert!(!damaged.exists());
    eventually("all shards have three replicas again", || async {
        let status = cluster.client_of(2).cluster_status().await.ok()?;
        let whole = |shard: &v1::ShardStatus| shard.healthy && shard.replica_nodes.len() == 3 && shard.unfit_nodes.is_empty();
        (status.moves.is_empty() && status.shards.iter().skip(1).all(whole)).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_lost_an_old_change_of_group_0_says_what_to_do_and_is_not_started_again() {
    let mut cluster = Cluster::start(3).await;
    let client = cluster.client();
    // The end of the log is read in any case.
    let text = "x".repeat(100 << 10);
    for version in 0..10 {
        let steps = format!("[{{id: done, set: \"{version}{text}\"}}]");
        apply(&client, &format!("api_version: quorus/v1\nkind: Workflow\nmetadata: {{name: large}}\nspec: {{steps: {steps}}}\n")).await;
    }
    assert!(cluster.stop(1));
    let disk = RocksDisk::open(cluster.data(1).join("db"), &RocksOptions::default()).unwrap();
    let mut entries = Vec::new();
    disk.scan(Table::Log, &[0; 4], &[0, 0, 0, 1], Order::Forward, &mut |key, _| {
        entries.push(key.to_vec());
        ControlFlow::Continue(())
    })
    .unwrap();
    let mut damage = Batch::new();
    damage.delete(Table::Log, entries.swap_remove(2));
    disk.write(damage, Durability::Synced).unwrap();
    drop(disk);

    cluster.restart(1);
    let log = cluster.gave_up(1).await;
    for part in ["group 0", "the log has a hole", "a restart does not help", "join as a new node"] {
        assert!(log.contains(part), "{part}: {log}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_cannot_open_its_damaged_database_says_what_to_do_and_is_not_started_again() {
    let mut cluster = Cluster::start(1).await;
    assert!(cluster.stop(1));
    let file = table_files(&cluster.data(1).join("db")).pop().unwrap();
    let mut content = fs::read(&file).unwrap();
    // The end of the file says where its parts are. Without it, the database can't be opened.
    let end = content.len() - 20;
    content[end] ^= 1;
    fs::write(&file, content).unwrap();
    cluster.restart(1);
    assert_eq!(cluster.ended(1), Some(2), "nobody should start it again");
    let log = cluster.log(1);
    for part in [file.to_str().unwrap(), "join as a new node", "Keep the damaged folder"] {
        assert!(log.contains(part), "{part}: {log}");
    }
}
