//! Decides whether a cluster is whole: every node answers, there are enough groups, nothing is split or moved, and
//! every group has its replicas, spread evenly over the nodes.

use std::collections::BTreeSet;

use quorus_proto::v1::{GetClusterStatusResponse, NodeState, NodeStatus};

use crate::view::{View, groups_in};

/// How many replicas a group has if the cluster has enough nodes, by default.
const REPLICAS: usize = 3;

/// What the cluster lacks to be whole, in words; empty if it is whole. Nodes that were not asked are
/// left out, since they may be lost for ever.
pub fn lacks(view: &View) -> Vec<String> {
    let silent = view.answers.iter().filter(|(_, answer)| answer.is_none()).map(|(node, _)| format!("node {node} does not answer"));
    let mut lacks: Vec<String> = silent.collect();
    let present: BTreeSet<u64> = view.answers.values().flatten().map(|answer| answer.answered_by).collect();
    match view.of_system_leader() {
        Some(status) => lacks.extend(lacking(status, &present)),
        None => lacks.push("group 0 has no leader".to_owned()),
    }
    lacks
}

/// `status` is the answer of the node that leads group 0, `present` are the nodes that answer.
fn lacking(status: &GetClusterStatusResponse, present: &BTreeSet<u64>) -> Vec<String> {
    let mut lacks = Vec::new();
    for node in present {
        match status.nodes.iter().find(|known| known.node_id == *node) {
            Some(known) if known.reachable => {}
            Some(_) => lacks.push(format!("the cluster has not heard of node {node} yet")),
            None => lacks.push(format!("node {node} is not a member")),
        }
    }
    for node in status.nodes.iter().filter(|node| node.state() == NodeState::Removing) {
        lacks.push(format!("node {} has not left yet", node.node_id));
    }
    if let Some(one) = status.moves.first() {
        let waits = if one.waits_for.is_empty() { String::new() } else { format!(", which waits for {}", one.waits_for) };
        lacks.push(format!("moves left: {}, the next one of group {}{waits}", status.moves.len(), one.shard));
    }
    let staying = || status.nodes.iter().filter(|node| present.contains(&node.node_id) && node.state() != NodeState::Removing);
    let (groups, nodes) = (groups_in(status).count(), staying().count());
    if nodes > REPLICAS && groups < nodes.min(status.shards.len().saturating_sub(1)) {
        lacks.push(format!("{nodes} nodes need more groups than {groups}"));
    }
    lacks.extend(groups_in(status).filter(|group| group.splitting).map(|group| format!("group {} is being split off", group.shard)));
    let replicas_on = |node: &NodeStatus| groups_in(status).filter(|group| group.replica_nodes.contains(&node.node_id)).count();
    let counts: Vec<usize> = staying().filter(|node| node.state() == NodeState::Active).map(replicas_on).collect();
    if let Some((most, least)) = counts.iter().max().zip(counts.iter().min()).filter(|(most, least)| most.abs_diff(**least) > 1) {
        lacks.push(format!("one node has {most} replicas, another one {least}"));
    }
    // An even number of replicas survives no more failures than the odd one below it.
    let wanted = if counts.len() >= REPLICAS { REPLICAS } else { counts.len().saturating_sub(1) | 1 };
    for group in status.shards.iter().filter(|shard| shard.shard == 0).chain(groups_in(status)) {
        let replicas = group.replica_nodes.len();
        // Group 0 is on other nodes than the shards.
        if group.shard > 0 && !(wanted..=REPLICAS).contains(&replicas) {
            lacks.push(format!("group {} has {replicas} replicas", group.shard));
        } else if !group.healthy {
            lacks.push(format!("group {} is not healthy", group.shard));
        }
    }
    lacks
}

#[cfg(test)]
mod tests {
    use quorus_proto::v1::{ReplicaMove, ShardStatus};

    use super::*;

    /// Shards with their groups, and with the nodes of their replicas.
    type Shards = [(u32, [u64; 3])];

    const ONE_GROUP: &Shards = &[(1, [1, 2, 3]); 5];
    const FOUR_GROUPS: &Shards = &[(1, [1, 2, 3]), (1, [1, 2, 3]), (3, [2, 3, 4]), (4, [3, 4, 1]), (5, [4, 1, 2])];

    fn status(nodes: u64, shards: &Shards) -> GetClusterStatusResponse {
        let node = |node_id| NodeStatus { node_id, reachable: true, state: NodeState::Active.into(), ..NodeStatus::default() };
        let shard = |(shard, (group, nodes)): (u32, &(u32, [u64; 3]))| ShardStatus {
            shard,
            group: Some(*group),
            leader_node: 1,
            term: 1,
            replica_nodes: nodes.to_vec(),
            healthy: true,
            ..ShardStatus::default()
        };
        GetClusterStatusResponse {
            answered_by: 1,
            nodes: (1..=nodes).map(node).collect(),
            shards: (0..).zip([(0, [1, 2, 3])].iter().chain(shards)).map(shard).collect(),
            ..GetClusterStatusResponse::default()
        }
    }

    fn view(status: &GetClusterStatusResponse, present: u64) -> View {
        let answer = |node| (node, Some(GetClusterStatusResponse { answered_by: node, ..status.clone() }));
        View { answers: (1..=present).map(answer).collect() }
    }

    #[test]
    fn a_cluster_at_rest_is_whole_also_without_a_node_that_is_lost() {
        assert_eq!(lacks(&view(&status(4, FOUR_GROUPS), 4)), Vec::<String>::new());
        assert_eq!(lacks(&view(&status(4, ONE_GROUP), 3)), Vec::<String>::new());
        assert_eq!(lacks(&view(&status(4, &ONE_GROUP[..1]), 4)), Vec::<String>::new(), "a shard can't be split");
    }

    #[test]
    fn what_is_missing_is_named() {
        assert_eq!(lacks(&view(&status(4, ONE_GROUP), 4)), ["4 nodes need more groups than 1"]);
        let mut splitting = status(4, FOUR_GROUPS);
        splitting.shards[3].splitting = true;
        assert_eq!(lacks(&view(&splitting, 4)), ["group 3 is being split off"]);
        let mut uneven = status(4, FOUR_GROUPS);
        uneven.shards.iter_mut().for_each(|shard| shard.replica_nodes = vec![1, 2, 3]);
        assert_eq!(lacks(&view(&uneven, 4)), ["one node has 4 replicas, another one 0"]);
        let mut moving = status(3, ONE_GROUP);
        moving.moves.push(ReplicaMove { shard: 1, ..ReplicaMove::default() });
        assert_eq!(lacks(&view(&moving, 3)), ["moves left: 1, the next one of group 1"]);
        let mut leaving = status(3, ONE_GROUP);
        leaving.nodes[2].state = NodeState::Removing.into();
        assert!(lacks(&view(&leaving, 2)).contains(&"node 3 has not left yet".to_owned()));
        let mut thin = status(3, ONE_GROUP);
        thin.shards[1].replica_nodes.pop();
        assert_eq!(lacks(&view(&thin, 3)), ["group 1 has 2 replicas"]);
        let mut silent = view(&status(3, ONE_GROUP), 3);
        silent.answers.insert(3, None);
        assert!(lacks(&silent).contains(&"node 3 does not answer".to_owned()));
        assert_eq!(lacks(&View::default()), ["group 0 has no leader"]);
    }
}
