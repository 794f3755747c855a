//! Tests of replicas that join a group without a vote, and of the numbers of replicas.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use bytes::Bytes;
use quorus_raft::{Error, GroupConfig, Host, NodeId, Options, Peers};

use crate::{
    splits::until,
    support::{Addresses, GROUP, Records, Running, open_disk},
};

#[tokio::test(flavor = "multi_thread")]
async fn a_learner_follows_and_a_replica_keeps_its_identity() {
    let addresses = Arc::<Addresses>::default();
    let folders: Vec<_> = (0..2).map(|_| tempfile::tempdir().unwrap()).collect();
    let config = |node: NodeId, replica| GroupConfig {
        group: GROUP + 1,
        replica,
        members: BTreeMap::from([(10, 1)]),
        shard_count: 1,
        initialize: node == 1,
    };
    let mut nodes = Vec::new();
    for node in 1..=2 {
        let disk = open_disk(folders[node as usize - 1].path()).await;
        nodes.push(Running::start(node, node, &addresses, disk, Options::default()).await);
    }
    let leading = nodes[0].host.open(config(1, 10), Box::new(Records { group: GROUP + 1 })).await.unwrap();
    let learning = nodes[1].host.open(config(2, 20), Box::new(Records { group: GROUP + 1 })).await.unwrap();
    let mut leadership = leading.leadership();
    let term = leadership.wait_for(|leadership| leadership.here).await.unwrap().term;
    leading.propose(term, Bytes::from("one")).await.unwrap();
    leading.add_learner(20, 2).await.unwrap();
    // The learner hears of the leader once the leader has added it to the group.
    let mut leadership = learning.leadership();
    leadership.wait_for(|leadership| leadership.leader == Some(1)).await.unwrap();
    learning.read_barrier().await.unwrap();
    assert_eq!(crate::support::records(nodes[1].disk.as_ref(), GROUP + 1), ["one"]);
    assert_eq!(leading.status().learners, [(20, 2)]);

    let again = nodes[1].host.open(config(2, 20), Box::new(Records { group: GROUP + 1 })).await;
    assert!(matches!(again, Err(Error::AlreadyOpen { .. })));
    let host = Host::new(Options::default(), nodes[0].disk.clone(), Arc::new(Peers::new(addresses))).unwrap();
    let wrong = host.open(config(2, 11), Box::new(Records { group: GROUP + 1 })).await;
    assert!(matches!(wrong, Err(Error::OtherReplica { wanted: 11, found: 10, .. })));

    leading.remove_learners(BTreeSet::from([20])).await.unwrap();
    // The status follows a change a moment later.
    until(|| leading.status().learners.is_empty()).await;
    nodes[1].host.destroy(GROUP + 1).await.unwrap();
    assert_eq!(nodes[1].host.stored_replica(GROUP + 1).unwrap(), None);
    assert!(crate::support::records(nodes[1].disk.as_ref(), GROUP + 1).is_empty());
    // The node gets another replica of the group, under a new number.
    let learning = nodes[1].host.open(config(2, 30), Box::new(Records { group: GROUP + 1 })).await.unwrap();
    leading.add_learner(30, 2).await.unwrap();
    learning.leadership().wait_for(|leadership| leadership.leader == Some(1)).await.unwrap();
    learning.read_barrier().await.unwrap();
    assert_eq!(crate::support::records(nodes[1].disk.as_ref(), GROUP + 1), ["one"]);
}
