//! Decides whether a cluster is whole: every node answers, nothing moves, and every shard has its
//! replicas, spread evenly over the nodes.

use std::collections::BTreeSet;

use quorus_proto::v1::{GetClusterStatusResponse, NodeState, NodeStatus};

use crate::view::View;

/// How many replicas a shard has if the cluster has enough nodes, by default.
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
        lacks.push(format!("moves left: {}, the next one of shard {}{waits}", status.moves.len(), one.shard));
    }
    let takes = |node: &&NodeStatus| present.contains(&node.node_id) && node.state() == NodeState::Active;
    let counts: Vec<u32> = status.nodes.iter().filter(takes).map(|node| node.replicas).collect();
    if let Some((most, least)) = counts.iter().max().zip(counts.iter().min()).filter(|(most, least)| most.abs_diff(**least) > 1) {
        lacks.push(format!("one node has {most} replicas, another one {least}"));
    }
    // An even number of replicas survives no more failures than the odd one below it.
    let wanted = if counts.len() >= REPLICAS { REPLICAS } else { counts.len().saturating_sub(1) | 1 };
    for shard in &status.shards {
        let replicas = shard.replica_nodes.len();
        // Group 0 is on other nodes than the shards.
        if shard.shard > 0 && !(wanted..=REPLICAS).contains(&replicas) {
            lacks.push(format!("shard {} has {replicas} replicas", shard.shard));
        } else if !shard.healthy {
            lacks.push(format!("shard {} is not healthy", shard.shard));
        }
    }
    lacks
}

#[cfg(test)]
mod tests {
    use quorus_proto::v1::{ReplicaMove, ShardStatus};

    use super::*;

    fn status(replicas: &[u32]) -> GetClusterStatusResponse {
        let node = |(node_id, replicas): (u64, &u32)| NodeStatus {
            node_id,
            reachable: true,
            state: NodeState::Active.into(),
            replicas: *replicas,
            ..NodeStatus::default()
        };
        let shard =
            |shard| ShardStatus { shard, leader_node: 1, term: 1, replica_nodes: vec![1, 2, 3], healthy: true, ..ShardStatus::default() };
        GetClusterStatusResponse {
            answered_by: 1,
            nodes: (1..).zip(replicas).map(node).collect(),
            shards: vec![shard(0), shard(1)],
            ..GetClusterStatusResponse::default()
        }
    }

    fn view(status: &GetClusterStatusResponse, present: u64) -> View {
        let answer = |node| (node, Some(GetClusterStatusResponse { answered_by: node, ..status.clone() }));
        View { answers: (1..=present).map(answer).collect() }
    }

    #[test]
    fn a_cluster_at_rest_is_whole_also_without_a_node_that_is_lost() {
        assert_eq!(lacks(&view(&status(&[12, 12, 12, 12]), 4)), Vec::<String>::new());
        assert_eq!(lacks(&view(&status(&[16, 16, 16, 0]), 3)), Vec::<String>::new());
    }

    #[test]
    fn what_is_missing_is_named() {
        let uneven = lacks(&view(&status(&[16, 16, 16, 0]), 4));
        assert_eq!(uneven, ["one node has 16 replicas, another one 0"]);
        let mut moving = status(&[16, 16, 16]);
        moving.moves.push(ReplicaMove { shard: 7, ..ReplicaMove::default() });
        assert_eq!(lacks(&view(&moving, 3)), ["moves left: 1, the next one of shard 7"]);
        let mut leaving = status(&[16, 16, 16]);
        leaving.nodes[2].state = NodeState::Removing.into();
        assert!(lacks(&view(&leaving, 2)).contains(&"node 3 has not left yet".to_owned()));
        let mut thin = status(&[16, 16, 16]);
        thin.shards[1].replica_nodes.pop();
        assert_eq!(lacks(&view(&thin, 3)), ["shard 1 has 2 replicas"]);
        let mut silent = view(&status(&[16, 16, 16]), 3);
        silent.answers.insert(3, None);
        assert!(lacks(&silent).contains(&"node 3 does not answer".to_owned()));
        assert_eq!(lacks(&View::default()), ["group 0 has no leader"]);
    }
}
