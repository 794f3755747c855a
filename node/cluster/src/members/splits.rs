//! Decides which groups are split, so that each node can lead one.
//!
//! Groups are never merged. So only nodes that can lead count: one that replaces a lost or a drained node causes no split.

use std::cmp::Reverse;

use quorus_node_state::system::{ClusterInfo, NodeState, groups_needed};
use quorus_raft::{GroupId, NodeId, ShardId};

use super::Health;

/// How many groups the cluster lacks.
pub(super) fn lacking(cluster: &ClusterInfo, health: &impl Fn(NodeId) -> Health) -> usize {
    let nodes = cluster.nodes.iter().filter(|(node, info)| info.state == NodeState::Active && health(**node).silent_for.is_none());
    let needed = groups_needed(nodes.count(), cluster.replication_factor).min(cluster.shard_count);
    (needed as usize).saturating_sub(cluster.groups().count())
}

/// The splits that can begin now: the first shard of each new group.
pub(super) fn due(cluster: &ClusterInfo, health: &impl Fn(NodeId) -> Health) -> Vec<ShardId> {
    let size = |group: GroupId| cluster.shards_of(group).len();
    let largest = cluster.groups().map(|(group, _)| size(group)).max().unwrap_or(0);
    let is_sound = |group: GroupId, node: NodeId| {
        let Health { silent_for, damaged_shards, .. } = health(node);
        silent_for.is_none() && !damaged_shards.contains(&group) && cluster.state_of(node) != Some(NodeState::Removing)
    };
    let mut ready: Vec<GroupId> = cluster
        .groups()
        .filter(|(group, placement)| {
            // A small group waits for the large ones, whose halves could be larger than it is.
            let is_large = size(*group) > largest.div_ceil(2);
            let rests = !placement.is_moving() && !cluster.is_splitting(*group);
            is_large && rests && placement.staying().all(|(_, node)| is_sound(*group, node))
        })
        .map(|(group, _)| group)
        .collect();
    ready.sort_by_key(|group| Reverse(size(*group)));
    ready.into_iter().take(lacking(cluster, health)).map(|group| group.midpoint(cluster.shards_of(group).end)).collect()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use quorus_node_state::system::NodeInfo;

    use super::*;
    use crate::bootstrap::{first_cluster, place_in_groups};

    /// A cluster that was made with three nodes.
    fn grown_to(nodes: u64, shards: u32) -> ClusterInfo {
        let mut cluster = first_cluster("c", (1..=3).map(|node| (node, NodeInfo::default())).collect(), shards, 3);
        place_in_groups(&mut cluster, 1, 3);
        cluster.nodes.extend((4..=nodes).map(|node| (node, NodeInfo::default())));
        cluster
    }

    fn sizes_after_all_splits(mut cluster: ClusterInfo) -> Vec<usize> {
        loop {
            let splits = due(&cluster, &|_| Health::default());
            if splits.is_empty() {
                return cluster.groups().map(|(group, _)| cluster.shards_of(group).len()).collect();
            }
            for at in splits {
                cluster.placements.insert(at, cluster.placements[&cluster.group_of(at)].clone());
            }
        }
    }

    #[test]
    fn each_node_gets_a_group_and_the_largest_are_split_first() {
        assert_eq!(sizes_after_all_splits(grown_to(3, 64)), [64]);
        assert_eq!(sizes_after_all_splits(grown_to(4, 64)), [16; 4]);
        assert_eq!(sizes_after_all_splits(grown_to(9, 64)), [4, 4, 8, 8, 8, 8, 8, 8, 8]);
        assert_eq!(sizes_after_all_splits(grown_to(9, 5)), [1; 5], "a shard can't be split");
        let of_fifty = sizes_after_all_splits(grown_to(50, 64));
        assert!(of_fifty.len() == 50 && of_fifty.iter().all(|size| *size <= 2), "{of_fifty:?}");
    }

    #[test]
    fn a_node_that_replaces_another_causes_no_split() {
        let silent = |node| Health { silent_for: (node == 2).then_some(Duration::ZERO), ..Health::default() };
        assert_eq!(lacking(&grown_to(4, 64), &silent), 0);
        let lacking_with = |state| {
            let mut cluster = grown_to(4, 64);
            cluster.nodes.get_mut(&2).unwrap().state = state;
            lacking(&cluster, &|_| Health::default())
        };
        assert_eq!([NodeState::Removing, NodeState::Drained { boot_id: 1 }, NodeState::Active].map(lacking_with), [0, 0, 3]);
    }

    #[test]
    fn a_group_is_repaired_before_it_is_split() {
        let silent = |node| Health { silent_for: (node == 2).then_some(Duration::ZERO), ..Health::default() };
        let damaged = |node| Health { damaged_shards: if node == 2 { vec![1] } else { vec![] }, ..Health::default() };
        assert_eq!(due(&grown_to(5, 64), &|_| Health::default()), [33]);
        assert!(due(&grown_to(5, 64), &silent).is_empty() && due(&grown_to(5, 64), &damaged).is_empty());
    }
}
