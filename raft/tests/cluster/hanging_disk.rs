//! A leader keeps its lease while the disks of its followers hang.

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use quorus_raft::{Options, disk::MemoryDisk};

use crate::support::{Addresses, Running, leader, propose};

#[tokio::test(flavor = "multi_thread")]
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
    while followers().any(|(node, _)| node.host.syncing().is_none()) {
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
