//! Runs a task for each other node of the cluster, from when the node joins until it is removed.

use std::collections::{BTreeMap, BTreeSet};

use quorus_node_base::tasks::Vital;
use quorus_node_state::system::SystemStore;
use quorus_raft::NodeId;
use quorus_tasks::Tasks;
use tokio_util::sync::CancellationToken;

/// Calls `start` for each other node of the cluster. The token ends when the node has left, or when
/// `stop` is cancelled. Until the cluster is registered, `founders` are its nodes.
pub fn follow(
    me: NodeId,
    founders: BTreeSet<NodeId>,
    system: &SystemStore,
    tasks: &Tasks,
    stop: &CancellationToken,
    start: impl Fn(NodeId, CancellationToken) + Send + 'static,
) {
    let (mut cluster, stop) = (system.watch_cluster(), stop.clone());
    tasks.vital(Vital::OtherNodes, &stop.clone(), async move {
        let mut running: BTreeMap<NodeId, CancellationToken> = BTreeMap::new();
        loop {
            let nodes = match &*cluster.borrow_and_update() {
                Some(cluster) => cluster.nodes.keys().copied().collect(),
                None => founders.clone(),
            };
            for (_, left) in running.extract_if(.., |node, _| !nodes.contains(node)) {
                left.cancel();
            }
            for node in nodes.into_iter().filter(|node| *node != me) {
                running.entry(node).or_insert_with(|| {
                    let token = stop.child_token();
                    start(node, token.clone());
                    token
                });
            }
            if cluster.changed().await.is_err() {
                break;
            }
        }
    });
}
