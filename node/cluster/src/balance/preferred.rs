//! Decides which node should lead each shard, so that all nodes lead the same number, plus or minus one.
//!
//! Every node computes the same result from the record of the cluster, so that no two nodes move a
//! leadership back and forth.

use std::collections::{BTreeMap, BTreeSet, VecDeque, btree_map::Entry};

use quorus_node_state::system::{ClusterInfo, NodeState, PlacementInfo};
use quorus_raft::{GroupId, NodeId};

/// The preferred leader of each shard that has one. `answers` tells whether a node answers: if none does in
/// the first leader region, the next region counts.
pub fn preferred_leaders(cluster: &ClusterInfo, answers: impl Fn(NodeId) -> bool) -> BTreeMap<GroupId, NodeId> {
    let candidates: BTreeMap<GroupId, Vec<NodeId>> =
        cluster.groups().map(|(shard, placement)| (shard, candidates(cluster, placement, &answers))).collect();
    let first = candidates.iter().filter_map(|(shard, nodes)| Some((*shard, *nodes.first()?)));
    let mut leaders: BTreeMap<GroupId, NodeId> = first.collect();
    while even_out(&candidates, &mut leaders) {}
    leaders
}

/// The node that should lead each shard while `leaving` leads none. The other nodes keep their leaderships, and share those of
/// this node evenly.
pub(super) fn successors(cluster: &ClusterInfo, leaving: NodeId, answers: impl Fn(NodeId) -> bool) -> BTreeMap<GroupId, NodeId> {
    let mut leaders = preferred_leaders(cluster, &answers);
    let others_answer = |node: NodeId| node != leaving && answers(node);
    for (shard, placement) in cluster.groups().filter(|(shard, _)| leaders.get(shard) == Some(&leaving)).collect::<Vec<_>>() {
        leaders.remove(&shard);
        let load = |node: &NodeId| leaders.values().filter(|leader| *leader == node).count();
        let others = candidates(cluster, placement, &others_answer).into_iter().filter(|node| *node != leaving);
        if let Some(next) = others.min_by_key(load) {
            leaders.insert(shard, next);
        }
    }
    leaders
}

/// True if a node may lead a group: it is active, and in the region for leaders.
pub(super) fn is_candidate(cluster: &ClusterInfo, group: GroupId, node: NodeId, answers: impl Fn(NodeId) -> bool) -> bool {
    cluster.groups().any(|(id, placement)| id == group && candidates(cluster, placement, &answers).contains(&node))
}

/// The nodes that may lead a shard.
fn candidates(cluster: &ClusterInfo, placement: &PlacementInfo, answers: &impl Fn(NodeId) -> bool) -> Vec<NodeId> {
    let voters = placement.replicas.values().filter(|replica| !replica.learner && !replica.leaving).map(|replica| replica.node);
    let nodes: Vec<NodeId> =
        voters.filter(|node| cluster.state_of(*node) == Some(NodeState::Active) && !cluster.is_in_drained_region(*node)).collect();
    let is_in = |node: NodeId, region: &String| cluster.nodes.get(&node).and_then(|node| node.labels.get("region")) == Some(region);
    let region = cluster.leader_regions.iter().find(|region| nodes.iter().any(|node| is_in(*node, region) && answers(*node)));
    match region {
        Some(region) => nodes.into_iter().filter(|node| is_in(*node, region)).collect(),
        None => nodes,
    }
}

/// Takes one leadership from a node that has at least two more than another one, and adds one to the other.
/// Returns false if there are no such nodes. If they share no shard, several leaderships move: each node
/// between the two gets one, and gives another one to the next node.
fn even_out(candidates: &BTreeMap<GroupId, Vec<NodeId>>, leaders: &mut BTreeMap<GroupId, NodeId>) -> bool {
    let nodes: BTreeSet<NodeId> = candidates.values().flatten().copied().collect();
    let load = |node: NodeId| leaders.values().filter(|leader| **leader == node).count();
    let loads: BTreeMap<NodeId, usize> = nodes.iter().map(|node| (*node, load(*node))).collect();
    let Some(most) = loads.values().max().copied() else { return false };
    for full in loads.iter().filter(|(_, load)| **load == most).map(|(node, _)| *node) {
        // A breadth-first search, from each node to those that could take one of its leaderships.
        let mut came_by: BTreeMap<NodeId, (GroupId, NodeId)> = BTreeMap::new();
        let mut waiting = VecDeque::from([full]);
        while let Some(node) = waiting.pop_front() {
            if loads[&node] + 2 <= most {
                let mut to = node;
                while let Some((shard, from)) = came_by.get(&to).copied() {
                    leaders.insert(shard, to);
                    to = from;
                }
                return true;
            }
            for (shard, _) in leaders.iter().filter(|(_, leader)| **leader == node) {
                for next in candidates[shard].iter().copied().filter(|next| *next != full) {
                    if let Entry::Vacant(unseen) = came_by.entry(next) {
                        unseen.insert((*shard, node));
                        waiting.push_back(next);
                    }
                }
            }
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use quorus_node_state::system::{NodeInfo, ReplicaInfo};

    use super::*;
    use crate::bootstrap::first_cluster;

    fn cluster(nodes: u64, shards: u32) -> ClusterInfo {
        let nodes = (1..=nodes).map(|node| (node, NodeInfo::default())).collect();
        first_cluster("c", nodes, shards, 3)
    }

    fn loads(cluster: &ClusterInfo) -> Vec<usize> {
        let leaders = preferred_leaders(cluster, |_| true);
        for (shard, node) in &leaders {
            assert!(cluster.replica_on(*shard, *node).is_some(), "a leader has a replica");
        }
        cluster.nodes.keys().map(|node| leaders.values().filter(|leader| *leader == node).count()).collect()
    }

    #[test]
    fn every_node_leads_its_share() {
        for (nodes, shards) in [(1, 16), (3, 16), (4, 16), (5, 16), (7, 64), (9, 10)] {
            let loads = loads(&cluster(nodes, shards));
            assert!(loads.iter().max().unwrap() - loads.iter().min().unwrap() <= 1, "{nodes} nodes: {loads:?}");
        }
    }

    #[test]
    fn a_replaced_node_leads_as_many_as_the_others() {
        let mut cluster = cluster(3, 16);
        cluster.nodes.remove(&2);
        cluster.nodes.insert(4, NodeInfo::default());
        for placement in cluster.placements.values_mut() {
            let old = placement.replicas.iter().find(|(_, replica)| replica.node == 2).map(|(id, _)| *id).unwrap();
            placement.replicas.remove(&old);
            placement.replicas.insert(old + 1_000, ReplicaInfo { node: 4, ..ReplicaInfo::default() });
        }
        assert_eq!(loads(&cluster).iter().sum::<usize>(), 16);
        assert!(loads(&cluster).iter().all(|load| (5..=6).contains(load)));
    }

    #[test]
    fn nodes_that_are_drained_or_leave_lead_nothing() {
        let mut cluster = cluster(4, 16);
        cluster.nodes.get_mut(&1).unwrap().state = NodeState::Drained { boot_id: 1 };
        cluster.nodes.get_mut(&2).unwrap().state = NodeState::Removing;
        assert_eq!(loads(&cluster)[..2], [0, 0]);
        assert_eq!(loads(&cluster).iter().sum::<usize>(), 16);
    }

    #[test]
    fn the_other_nodes_share_the_leaderships_of_a_node_that_stops() {
        let cluster = cluster(3, 16);
        let before = preferred_leaders(&cluster, |_| true);
        let after = successors(&cluster, 2, |_| true);
        let taken = |node| before.iter().filter(|(shard, leader)| **leader == 2 && after[*shard] == node).count();
        assert!(before.iter().all(|(shard, leader)| *leader == 2 || after[shard] == *leader), "the others keep theirs");
        assert_eq!(taken(2), 0);
        assert!(taken(1).abs_diff(taken(3)) <= 1, "{} and {}", taken(1), taken(3));
        assert_eq!(taken(1) + taken(3), before.values().filter(|leader| **leader == 2).count());
    }

    #[test]
    fn leaders_are_in_the_first_region_that_answers() {
        let mut cluster = cluster(6, 12);
        for (node, info) in &mut cluster.nodes {
            info.labels = [("region".to_owned(), ["eu", "us", "ap"][*node as usize % 3].to_owned())].into();
        }
        let regions = |cluster: &ClusterInfo, lost: &str| -> BTreeSet<String> {
            let region = |node: NodeId| cluster.nodes[&node].labels["region"].clone();
            preferred_leaders(cluster, |node| region(node) != lost).into_values().map(region).collect()
        };
        assert_eq!(regions(&cluster, "").len(), 3, "nobody said where");
        cluster.leader_regions = ["us", "eu"].map(str::to_owned).into();
        assert_eq!(regions(&cluster, ""), ["us".to_owned()].into());
        assert_eq!(regions(&cluster, "us"), ["eu".to_owned()].into());
        cluster.drained_regions.insert("us".to_owned(), Default::default());
        assert_eq!(regions(&cluster, ""), ["eu".to_owned()].into());
    }
}
