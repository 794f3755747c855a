//! Tests of logs under a load that fills the memtables of real disks.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use quorus_raft::{
    History, Index, NodeId, Options, Taker,
    disk::{RocksDisk, RocksOptions},
};
use tempfile::TempDir;

use crate::{
    hosts::log_bytes,
    support::{Addresses, GROUP, Records, Running, UnloggedRecords, leader, propose},
};

const RECORD_BYTES: usize = 256 << 10;
/// A memtable of the state is full after 20 records.
const RECORDS_MAX: usize = 1_000;

struct Cluster {
    folders: [TempDir; 3],
    addresses: Arc<Addresses>,
    nodes: BTreeMap<NodeId, Running>,
    /// The number of records that were committed.
    records: usize,
}

impl Cluster {
    async fn start() -> Self {
        let folders = [(); 3].map(|()| tempfile::tempdir().unwrap());
        let mut cluster = Self { folders, addresses: Arc::default(), nodes: BTreeMap::new(), records: 0 };
        for node in 1..=3 {
            cluster.start_node(node).await;
        }
        cluster
    }

    async fn start_node(&mut self, node: NodeId) {
        let sizes = RocksOptions { state_buffer_bytes: 4 << 20, ..RocksOptions::default() };
        let disk = loop {
            // A thread of the killed host may still be closing the database.
            match RocksDisk::open(self.folders[node as usize - 1].path(), &sizes) {
                Err(error) if error.to_string().contains("lock hold") => tokio::task::yield_now().await,
                opened => break Arc::new(opened.unwrap()),
            }
        };
        let machine = Box::new(UnloggedRecords(Records { group: GROUP }));
        // No election on a busy machine.
        let (election_min, election_max) = (Duration::from_secs(2), Duration::from_secs(3));
        let options = Options { election_min, election_max, ..Options::default() };
        let running = Running::start_with(machine, node, 3, &self.addresses, disk, options).await;
        // And no handover on a slow disk.
        running.host.judge_takers(|_, _| Taker::Never);
        self.nodes.insert(node, running);
    }

    /// Commits a large record, and waits until all running nodes have applied it.
    async fn write(&mut self) -> Index {
        assert!(self.records < RECORDS_MAX, "the state is not flushed, or the log is not purged");
        let index = propose(leader(self.nodes.values(), 0).await.0, &"x".repeat(RECORD_BYTES)).await;
        self.records += 1;
        for node in self.nodes.values() {
            node.group.wait_applied(index).await.unwrap();
        }
        index
    }

    /// Writes until each running node has flushed its state twice.
    async fn write_past_flushes(&mut self) {
        for _ in 0..2 {
            let flushes: Vec<_> = self.nodes.values().map(|node| node.disk.state_flushes().unwrap()).collect();
            while !flushes.iter().all(|flushed| flushed.has_changed().unwrap()) {
                self.write().await;
            }
        }
    }

    /// Writes until no running node has the entry `index` any more, not even on disk.
    async fn write_until_purged(&mut self, index: Index) {
        let last = self.write().await;
        let mut since = usize::try_from(last - index).unwrap();
        while self.nodes.values().any(|node| has(node, index) || log_bytes(node) > since * RECORD_BYTES) {
            self.write().await;
            since += 1;
        }
    }
}

fn has(node: &Running, index: Index) -> bool {
    node.group.history(index, 1).unwrap() != History::Purged
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn every_replica_keeps_what_one_lacks_and_purges_what_all_have() {
    let mut cluster = Cluster::start().await;
    let first = cluster.write().await;
    cluster.write_until_purged(first).await;

    let away = *cluster.nodes.iter().find(|(_, node)| !node.group.leadership().borrow().here).unwrap().0;
    cluster.nodes.remove(&away).unwrap().kill().await;
    let missed = cluster.write().await;
    cluster.write_past_flushes().await;
    assert!(cluster.nodes.values().all(|node| has(node, missed)), "the follower may become the leader");

    cluster.start_node(away).await;
    cluster.write_until_purged(missed).await;
    for node in cluster.nodes.values() {
        assert_eq!(node.records().len(), cluster.records);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn logs_stay_long_as_long_as_their_history_is_kept() {
    let mut cluster = Cluster::start().await;
    let kept: Vec<_> = cluster.nodes.values().map(|node| node.host.keep_history()).collect();
    let first = cluster.write().await;
    cluster.write_past_flushes().await;
    assert!(cluster.nodes.values().all(|node| has(node, first)));

    drop(kept);
    cluster.write_until_purged(first).await;
}
