//! Follows the record of the cluster: who its members are, whether its shards are placed, and whether this
//! node was removed.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use quorus_node_base::{folder::Folder, observe::Check, tasks::Restartable};
use quorus_node_service::ServiceContext;
use quorus_node_state::system::{ClusterInfo, NodeState, SystemStore};
use quorus_raft::Group;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// The addresses of all nodes that group 0 has recorded.
pub(super) fn recorded_addresses(cluster: &ClusterInfo) -> BTreeMap<u64, String> {
    cluster.nodes.iter().map(|(node, info)| (*node, info.address.clone())).collect()
}

/// Passes the nodes of the cluster on to those that have to know them, whenever they change. Nodes that are `lost` for
/// ever don't count, although they may still be recorded.
pub(super) fn follow_members(context: &Arc<ServiceContext>, folder: &Folder, lost: BTreeSet<u64>, stop: &CancellationToken) {
    context.host.tasks().restartable(
        Restartable::MemberAddresses,
        stop,
        (context.clone(), folder.clone(), lost),
        |(context, folder, lost)| {
            Box::pin(async move {
                let ServiceContext { node_id: me, system, peers, clock_bound, .. } = &**context;
                let mut record = system.watch_cluster();
                loop {
                    let cluster = record.borrow_and_update().clone();
                    // A node that was removed, or whose replica of group 0 does not show its own arrival yet, keeps
                    // the last known members.
                    if let Some(cluster) = cluster.filter(|cluster| cluster.nodes.contains_key(me)) {
                        peers.record(&recorded_addresses(&cluster));
                        let nodes: BTreeSet<u64> = cluster.nodes.keys().copied().filter(|node| !lost.contains(node)).collect();
                        clock_bound.set_nodes(nodes.len());
                        clock_bound.set_remainders(*me, cluster.remainders());
                        if let Err(error) = folder.set_nodes(&nodes) {
                            tracing::error!(%error, "can't read what is known of the other nodes' data folders");
                        }
                    }
                    if record.changed().await.is_err() {
                        break;
                    }
                }
            })
        },
    );
}

/// Waits until the shards of a new cluster are placed.
pub(super) async fn shards_placed(system: &SystemStore, ready: &Check) -> Arc<ClusterInfo> {
    let mut record = system.watch_cluster();
    let mut told = None;
    loop {
        let cluster = record.borrow_and_update().clone();
        match cluster {
            Some(cluster) if cluster.nodes_awaited == 0 => return cluster,
            Some(cluster) => {
                let staying = cluster.nodes.values().filter(|node| node.state != NodeState::Removing);
                let (there, awaited) = (staying.count(), cluster.nodes_awaited);
                // The record in group 0 also changes for other reasons.
                if told.replace(there) != Some(there) {
                    tracing::info!("waits for other nodes to join: {there} of {awaited} are there");
                }
                ready.wait_for(format!("other nodes to join with --join: {there} of {awaited} are there"));
            }
            None => {}
        }
        if record.changed().await.is_err() {
            std::future::pending::<()>().await;
        }
    }
}

/// Resolves when the cluster has removed this node.
pub(super) async fn has_left(system: &SystemStore, folder: &Folder, me: u64) {
    let left = |cluster: &Option<Arc<ClusterInfo>>| cluster.as_ref().is_some_and(|cluster| cluster.has_removed(me));
    let mut record = system.watch_cluster();
    tokio::select! {
        // If this node's replica of group 0 was removed first, the record never shows the removal of the node. Then
        // the other nodes report it.
        _ = record.wait_for(left) => {}
        () = folder.was_removed() => {}
    }
}

/// Waits until this node is ready: it knows the leader of each of its shards, and group 0 has recorded its address
/// and labels. So operators can rely on the labels of a node that is ready.
pub(super) async fn until_ready(
    me: u64,
    groups: &[Group],
    system: &SystemStore,
    mut described: watch::Receiver<bool>,
    shutdown: &CancellationToken,
) {
    let cluster = system.cluster();
    // A replica that joins a shard is not needed yet.
    let joins =
        |group: &Group| cluster.as_ref().and_then(|cluster| cluster.replica_on(group.id(), me)).is_some_and(|(_, replica)| replica.learner);
    for group in groups.iter().filter(|group| !joins(group)) {
        // A damaged replica follows no leader. The node goes on with the others.
        if group.is_failing() {
            continue;
        }
        let mut leadership = group.leadership();
        tokio::select! {
            _ = leadership.wait_for(|now| now.leader.is_some()) => {}
            // The replica is being deleted, because the cluster has moved it to another node while this one was down. So
            // it never learns of a leader.
            () = group.stopped() => {}
            () = shutdown.cancelled() => return,
        }
    }
    // An error here means that the cluster has removed the node. It is handled elsewhere.
    shutdown.run_until_cancelled(described.wait_for(|described| *described)).await;
}

#[cfg(test)]
mod tests {
    use std::{pin::pin, time::Duration};

    use quorus_node_base::{clock::SystemClock, net::AddressBook};
    use quorus_node_state::{
        replica::{NoSink, ShardReplica},
        system::{NodeInfo, SystemCommand, SystemPort, SystemReplica},
    };
    use quorus_raft::{
        GroupConfig, Host, Options, Peers,
        disk::{Disk, MemoryDisk},
    };

    use super::*;

    #[tokio::test]
    async fn a_node_records_its_address_also_if_its_replica_lists_it_only_later() {
        let disk: Arc<dyn Disk> = Arc::new(MemoryDisk::new());
        let peers = Arc::new(Peers::new(Arc::new(AddressBook::new(BTreeMap::new()))));
        let host = Host::new(Options::default(), disk.clone(), peers.clone()).unwrap();
        let system = SystemStore::open(disk).unwrap();
        let config = GroupConfig { group: 0, replica: 1, members: BTreeMap::from([(1, 1)]), shard_count: 1, initialize: true };
        host.open(config, Box::new(SystemReplica::new(system.clone()))).await.unwrap();
        let (port, stop) = (SystemPort::new(1, host, peers, Arc::new(SystemClock), system.clone()), CancellationToken::new());
        let mut described = port.describe_node("new:1", "one", &BTreeMap::new(), &stop);
        tokio::task::yield_now().await;

        let node = NodeInfo { address: "old:1".to_owned(), incarnation: "one".to_owned(), ..NodeInfo::default() };
        let cluster = ClusterInfo { nodes: BTreeMap::from([(1, node)]), ..ClusterInfo::default() };
        port.propose(&SystemCommand::RegisterCluster(cluster)).await.unwrap();
        described.wait_for(|described| *described).await.expect("the node still describes itself");
        assert_eq!(system.cluster().unwrap().nodes[&1].address, "new:1");
    }

    #[tokio::test]
    async fn a_replica_that_was_moved_away_does_not_keep_its_node_from_being_ready() {
        let disk: Arc<dyn Disk> = Arc::new(MemoryDisk::new());
        let peers = Arc::new(Peers::new(Arc::new(AddressBook::new(BTreeMap::new()))));
        let host = Host::new(Options::default(), disk.clone(), peers).unwrap();
        let system = SystemStore::open(disk.clone()).unwrap();
        let config = GroupConfig { group: 1, replica: 10, members: BTreeMap::from([(20, 2)]), shard_count: 1, initialize: false };
        let group = host.open(config, Box::new(ShardReplica::new(disk, 1, Box::new(NoSink)))).await.unwrap();
        let (groups, shutdown) = ([group], CancellationToken::new());
        let (_recorder, described) = watch::channel(true);
        let mut ready = pin!(until_ready(1, &groups, &system, described, &shutdown));
        assert!(futures::poll!(&mut ready).is_pending(), "the replica knows no leader");
        host.destroy(1).await.unwrap();
        tokio::time::timeout(Duration::from_secs(60), ready).await.expect("the node is ready without the replica");
    }
}
