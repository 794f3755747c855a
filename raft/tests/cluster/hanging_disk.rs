//! A leader keeps its lease while the disks of its followers hang or lag.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use bytes::Bytes;
use quorus_raft::{
    ApplyError, Entry, Index, Options, StateMachine,
    disk::{Batch, MemoryDisk},
};

use crate::support::{Addresses, GROUP, Records, Running, leader, propose};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_leader_keeps_its_lease_while_the_disks_of_its_followers_hang() {
    let addresses = Arc::<Addresses>::default();
    let disks: Vec<Arc<MemoryDisk>> = (0..3).map(|_| Arc::default()).collect();
    let mut nodes = BTreeMap::new();
    for (node, disk) in (1..).zip(&disks) {
        nodes.insert(node, Running::start(node, 3, &addresses, disk.clone(), Options::default()).await);
    }
    let (leading, term) = leader(nodes.values(), 0).await;
    propose(leading, "one").await;
    let followers = || nodes.values().zip(&disks).filter(|(node, _)| !std::ptr::eq(*node, leading));
    followers().for_each(|(_, disk)| disk.hang(true));
    let pending = leading.group.propose_pipelined(term, Bytes::from("two")).await.unwrap();
    // Wait until both followers have the entry, and can't write it.
    while followers().any(|(node, _)| node.host.disk_delay().worst < Duration::from_millis(100)) {
        tokio::task::yield_now().await;
    }

    // A read needs the answers of a quorum to heartbeats that are sent later.
    let lease = Options::default().election_max;
    let hangs = tokio::time::Instant::now();
    while hangs.elapsed() < 3 * lease {
        leading.group.read_barrier().await.unwrap();
    }
    assert_eq!((leading.records(), leading.group.quorum_acked_within(lease)), (vec!["one".to_owned()], true));
    followers().for_each(|(_, disk)| disk.hang(false));
    pending.applied().await.unwrap();
    assert_eq!(leading.group.leadership().borrow().term, term);
}

/// Like [`Records`], but followers defer nothing.
struct UrgentRecords(Records);

impl StateMachine for UrgentRecords {
    fn apply(&mut self, entries: &[Entry], batch: &mut Batch) -> Result<Vec<Bytes>, ApplyError> {
        self.0.apply(entries, batch)
    }

    fn applied(&mut self, _index: Index) {}

    fn restored(&mut self) -> Result<(), ApplyError> {
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_answers_while_many_commits_wait_for_its_disk() {
    let addresses = Arc::<Addresses>::default();
    let mut nodes = Vec::new();
    for id in 1..=2 {
        let (machine, disk) = (Box::new(UrgentRecords(Records { group: GROUP })), Arc::new(MemoryDisk::new()));
        nodes.push((Running::start_with(machine, id, 2, &addresses, disk.clone(), Options::default()).await, disk));
    }
    let (leading, _) = leader(nodes.iter().map(|(node, _)| node), 0).await;
    let (follower, disk) = nodes.iter().find(|(node, _)| !std::ptr::eq(node, leading)).unwrap();
    disk.lag(Duration::from_secs(1_000));
    // By default, the core of openraft blocks when 1,024 commits wait for the state machine.
    for _ in 0..1_200 {
        tokio::time::timeout(Duration::from_secs(30), propose(leading, "waits")).await.expect("the follower answers");
    }
    assert!(follower.records().len() < 100, "the follower has not waited");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_leader_whose_disk_hangs_hands_over_unless_all_disks_do() {
    let addresses = Arc::<Addresses>::default();
    let disks: Vec<Arc<MemoryDisk>> = (0..3).map(|_| Arc::default()).collect();
    let mut nodes = Vec::new();
    for (node, disk) in (1..).zip(&disks) {
        nodes.push(Running::start(node, 3, &addresses, disk.clone(), Options::default()).await);
    }
    let (leading, term) = leader(&nodes, 0).await;
    propose(leading, "one").await;
    disks.iter().for_each(|disk| disk.hang(true));
    let _pending = leading.group.propose_pipelined(term, Bytes::from("two")).await.unwrap();
    while leading.host.disk_delay().usual < Duration::from_secs(2) {
        leading.group.read_barrier().await.unwrap();
    }
    assert_eq!(leading.group.leadership().borrow().term, term);

    let followers = || nodes.iter().zip(&disks).filter(|(node, _)| !std::ptr::eq(*node, leading));
    followers().for_each(|(_, disk)| disk.hang(false));
    let (next, _) = leader(followers().map(|(node, _)| node), term).await;
    propose(next, "three").await;
    assert_eq!(next.records(), ["one", "two", "three"]);
    disks.iter().for_each(|disk| disk.hang(false));
}
