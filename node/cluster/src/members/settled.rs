//! Decides whether a node has the replicas that it should have, so that another node can be stopped.
//!
//! Only the replicas of this node count. If the health of the whole cluster counted, one lost node would take all others
//! out of their load balancer.

use std::collections::BTreeSet;

use quorus_node_state::system::{ClusterInfo, NodeState, SYSTEM_GROUP};
use quorus_raft::{GroupId, GroupStatus, Index, NodeId};
use quorus_text::shard_names;

use super::{
    matching::LAG_MAX,
    voters::{self, Contact},
};

/// What the replicas of node `me` wait for; `None` if all of them vote and have caught up. `replica` returns the status of an
/// open replica, and the last entry that its leader has committed.
pub fn unsettled(cluster: &ClusterInfo, me: NodeId, replica: impl Fn(GroupId) -> Option<(GroupStatus, Index)>) -> Option<String> {
    let address = cluster.nodes.get(&me).map(|info| &info.address);
    let is_replaced = |node: &NodeId| *node != me && cluster.state_of(*node) == Some(NodeState::Removing);
    if let Some((node, _)) = cluster.nodes.iter().find(|(node, info)| is_replaced(node) && Some(&info.address) == address) {
        return Some(format!("the replicas of node {node}, which had this address, are still being copied"));
    }
    let voting: BTreeSet<NodeId> = replica(SYSTEM_GROUP).into_iter().flat_map(|(status, _)| status.voters).map(|(_, node)| node).collect();
    let must_vote = voters::choose(cluster, &voting, |_| Contact::Silent).contains(&me);
    if let Some(what) = lacks(replica(SYSTEM_GROUP), me, must_vote) {
        return Some(format!("the replica of group 0 {what}"));
    }
    let factor = cluster.replication_factor as usize;
    let staying = cluster.nodes.values().filter(|info| info.state != NodeState::Removing).count();
    let shards = |group| shard_names(cluster.shards_of(group));
    cluster.groups().find_map(|(group, placement)| match cluster.replica_on(group, me) {
        Some((_, own)) if own.leaving => None,
        Some(_) => lacks(replica(group), me, true).map(|what| format!("the replica of {} {what}", shards(group))),
        None if placement.staying().count() < factor && staying >= factor => Some(format!("a replica of {} is missing", shards(group))),
        None => None,
    })
}

fn lacks(replica: Option<(GroupStatus, Index)>, me: NodeId, must_vote: bool) -> Option<String> {
    let Some((status, committed)) = replica else { return Some("is not open".to_owned()) };
    let behind = committed.saturating_sub(status.last_log.unwrap_or(0));
    if !status.healthy {
        Some("has no contact with a leader".to_owned())
    } else if must_vote && (status.changing || status.voters.iter().all(|(_, node)| *node != me)) {
        Some("does not vote yet".to_owned())
    } else {
        (behind > LAG_MAX).then(|| format!("lacks {behind} entries"))
    }
}

#[cfg(test)]
mod tests {
    use quorus_node_state::system::NodeInfo;

    use super::*;
    use crate::bootstrap::first_cluster;

    fn node(host: u64) -> NodeInfo {
        NodeInfo { address: format!("host{host}:1"), ..NodeInfo::default() }
    }

    fn cluster() -> ClusterInfo {
        first_cluster("c", (1..=3).map(|id| (id, node(id))).collect(), 2, 3)
    }

    fn follower(voters: &[NodeId], last_log: Index) -> (GroupStatus, Index) {
        let voters = voters.iter().map(|node| (*node, *node)).collect();
        (GroupStatus { voters, last_log: Some(last_log), healthy: true, ..GroupStatus::default() }, 1_000)
    }

    #[test]
    fn a_node_is_settled_once_its_replicas_vote_and_have_caught_up() {
        assert_eq!(unsettled(&cluster(), 3, |_| Some(follower(&[1, 2, 3], 990))), None);
        let behind = unsettled(&cluster(), 3, |group| Some(follower(&[1, 2, 3], if group == 2 { 100 } else { 1_000 })));
        assert_eq!(behind.as_deref(), Some("the replica of shard 2 lacks 900 entries"));
        let learns = unsettled(&cluster(), 3, |_| Some(follower(&[1], 1_000)));
        assert_eq!(learns.as_deref(), Some("the replica of group 0 does not vote yet"));
    }

    #[test]
    fn a_node_that_replaces_another_is_not_settled_before_that_one_has_left() {
        let mut cluster = cluster();
        cluster.nodes.insert(4, node(4));
        assert_eq!(unsettled(&cluster, 4, |_| Some(follower(&[1, 2, 3], 1_000))), None, "no shard needs a fourth node");
        cluster.nodes.insert(4, node(1));
        cluster.nodes.insert(1, NodeInfo { state: NodeState::Removing, ..node(1) });
        assert!(unsettled(&cluster, 4, |_| Some(follower(&[2, 3, 4], 1_000))).unwrap().contains("node 1"));
        assert_eq!(unsettled(&cluster, 2, |_| Some(follower(&[1, 2, 3], 1_000))), None, "other nodes don't wait for it");
    }
}
