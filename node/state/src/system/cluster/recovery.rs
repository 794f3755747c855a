//! Removes nodes that are lost for ever together with the majority of some shards: see
//! `recover`.
//!
//! Each of these shards continues with the replica that was chosen as its keeper. The Raft group of the keeper has no
//! other voter, so the other replicas that are left join it again. A shard without any data begins again, empty and
//! with a single replica.
//!
//! The keeper of a group may still be the replica of the group that it is split off. Both have the same id.

use std::collections::{BTreeMap, BTreeSet};

use quorus_proto::log;
use quorus_raft::{GroupId, NodeId, ReplicaId};
use serde::{Deserialize, Serialize};

use super::members::take_back;
use crate::system::{ClusterInfo, PlacementInfo, ReplicaInfo, SYSTEM_GROUP};

/// Nodes that are lost for ever, and the shards that lost their majority with them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Recovery {
    /// The nodes that are lost for ever.
    pub lost: BTreeSet<NodeId>,
    /// The replica with which each of the groups continues; `None` if no data of the group are left. A group that the record
    /// lacks is added to it: its split was lost with the majority of group 0.
    pub keepers: BTreeMap<GroupId, Option<ReplicaId>>,
    /// Unix time in milliseconds from which on changes may be lost. Since format 6.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lost_since_ms: Option<i64>,
    /// True if the cluster is held before the recovery is recorded. Only plans and data folders have this field.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub holds: bool,
}

impl Recovery {
    /// Stands for the keeper of a group that has a majority, and only has to be added to the record. No replica has this id.
    pub const MAJORITY: ReplicaId = ReplicaId::MAX;
}

impl ClusterInfo {
    /// Removes the lost nodes from the cluster. Returns false if none of them is a member any more.
    pub(in crate::system) fn recover(&mut self, recovery: &Recovery) -> bool {
        let Recovery { lost, keepers, lost_since_ms, .. } = recovery;
        let left: Vec<NodeId> = self.nodes.keys().copied().filter(|node| !lost.contains(node)).collect();
        if left.is_empty() || left.len() == self.nodes.len() {
            return false;
        }
        if let Some(since) = lost_since_ms {
            self.keys = self.keys_after_loss(quorus_engine::Timestamp(*since));
        }
        // The removed nodes and replicas may have the highest numbers. New ones must not get these numbers again.
        let highest = self.placements.values().filter_map(|placement| placement.replicas.keys().last()).max();
        self.last_replica = self.last_replica.max(highest.copied().unwrap_or(0));
        self.last_node = self.last_node.max(self.nodes.keys().last().copied().unwrap_or(0));
        self.nodes.retain(|node, _| !lost.contains(node));
        self.restores = self.next_restores();
        self.place_keepers(keepers);
        let groups: Vec<GroupId> = self.placements.keys().copied().collect();
        for (shard, placement) in self.placements.iter_mut().filter(|(shard, _)| **shard != SYSTEM_GROUP) {
            let before = placement.replicas.clone();
            placement.replicas.retain(|_, replica| !lost.contains(&replica.node));
            let keeper = keepers.get(shard).copied();
            if placement.replicas.is_empty() || keeper == Some(None) {
                self.last_replica += 1;
                // The new replica begins with its own shards, so nothing is left to split.
                self.new_groups.remove(shard);
                if let Some(next) = groups.iter().find(|group| *group > shard) {
                    self.new_groups.remove(next);
                }
                let node = left[*shard as usize % left.len()];
                placement.replicas = [(self.last_replica, ReplicaInfo { node, ..ReplicaInfo::default() })].into();
            } else if let Some(keeper) = keeper.flatten().filter(|keeper| placement.replicas.contains_key(keeper)) {
                for (id, replica) in &mut placement.replicas {
                    (replica.learner, replica.leaving) = (*id != keeper, false);
                }
            } else if placement.replicas.len() < before.len() {
                take_back(placement);
            }
            if placement.replicas != before {
                placement.epoch += 1;
            }
        }
        true
    }

    /// Adds the groups and the replicas that come from splits to the placements, if these lack them.
    fn place_keepers(&mut self, keepers: &BTreeMap<GroupId, Option<ReplicaId>>) {
        for (group, keeper) in keepers.iter().filter(|(group, _)| (1..=self.shard_count).contains(*group)) {
            let mut earlier = self.placements.range(1..*group).rev().map(|(_, placement)| placement);
            let Some(old) = earlier.clone().next() else { continue };
            // Replicas create their group in the first epoch.
            let split_off = PlacementInfo { epoch: old.epoch + 1, replicas: old.replicas.clone() };
            let kept = keeper.and_then(|keeper| Some((keeper, earlier.find_map(|old| old.replicas.get(&keeper))?.node)));
            let placement = self.placements.entry(*group).or_insert(split_off);
            if let Some((keeper, node)) = kept.filter(|(keeper, _)| !placement.replicas.contains_key(keeper)) {
                placement.replicas.retain(|_, replica| replica.node != node);
                placement.replicas.insert(keeper, ReplicaInfo { node, ..ReplicaInfo::default() });
                placement.epoch += 1;
            }
        }
    }
}

/// Converts a recovery to its protobuf message.
pub(in crate::system) fn to_proto(recovery: &Recovery) -> log::Recover {
    let shard = |(shard, keeper): (&GroupId, &Option<ReplicaId>)| log::RecoveredShard { shard: *shard, keeper: keeper.unwrap_or(0) };
    log::Recover {
        lost_since_ms: recovery.lost_since_ms,
        lost_nodes: recovery.lost.iter().copied().collect(),
        shards: recovery.keepers.iter().map(shard).collect(),
    }
}

/// Converts a protobuf message to a recovery.
pub(in crate::system) fn from_proto(proto: log::Recover) -> Recovery {
    let keeper = |shard: log::RecoveredShard| (shard.shard, Some(shard.keeper).filter(|keeper| *keeper != 0));
    Recovery {
        lost_since_ms: proto.lost_since_ms,
        holds: false,
        lost: proto.lost_nodes.into_iter().collect(),
        keepers: proto.shards.into_iter().map(keeper).collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::system::NodeInfo;

    /// Five nodes. Each shard has replicas on the nodes that `shards` names, whose ids are 1, 2 and 3 plus ten times
    /// the number of the shard.
    fn cluster(shards: &[[NodeId; 3]]) -> ClusterInfo {
        let placement = |(shard, nodes): (u32, &[NodeId; 3])| {
            let replica =
                |(place, node): (u64, &NodeId)| (u64::from(shard) * 10 + place, ReplicaInfo { node: *node, ..ReplicaInfo::default() });
            (shard, PlacementInfo { epoch: 1, replicas: (1..).zip(nodes).map(replica).collect() })
        };
        ClusterInfo {
            nodes: (1..=5).map(|node| (node, NodeInfo::default())).collect(),
            placements: (1..).zip(shards).map(placement).collect(),
            ..ClusterInfo::default()
        }
    }

    #[test]
    fn the_cluster_goes_on_with_what_is_left() {
        let mut cluster = cluster(&[[1, 2, 3], [1, 4, 5], [3, 4, 5]]);
        let recovery =
            Recovery { holds: false, lost_since_ms: Some(7), lost: [3, 4, 5].into(), keepers: [(2, Some(21)), (3, None)].into() };
        assert_eq!(from_proto(to_proto(&recovery)), recovery, "it is stored as it is");
        assert!(cluster.recover(&recovery));
        assert_eq!(cluster.nodes.keys().copied().collect::<Vec<_>>(), [1, 2]);
        assert!([3, 4, 5].into_iter().all(|node| cluster.has_removed(node)), "the highest number is not given again");
        let replicas = |shard: u32| -> Vec<(ReplicaId, NodeId, bool)> {
            cluster.placements[&shard].replicas.iter().map(|(id, replica)| (*id, replica.node, replica.learner)).collect()
        };
        assert_eq!(replicas(1), [(11, 1, false), (12, 2, false)], "it has a majority");
        assert_eq!(replicas(2), [(21, 1, false)]);
        assert_eq!(replicas(3), [(34, 2, false)], "it begins anew, under a new number");
        assert!(cluster.placements.values().all(|placement| placement.epoch == 2));
        let before = cluster.clone();
        assert!(!cluster.recover(&recovery), "only once");
        assert_eq!(cluster, before);
    }

    /// The replicas of each group after the loss of nodes 2 and 3, and the unfinished splits.
    fn recovered(mut cluster: ClusterInfo, keepers: &[(GroupId, Option<ReplicaId>)]) -> (Vec<(GroupId, Vec<ReplicaId>)>, usize) {
        assert!(cluster.recover(&Recovery {
            holds: false,
            lost_since_ms: None,
            lost: [2, 3].into(),
            keepers: keepers.iter().copied().collect()
        }));
        let groups = cluster.groups().map(|(group, placement)| (group, placement.replicas.keys().copied().collect())).collect();
        (groups, cluster.new_groups.len())
    }

    #[test]
    fn a_group_that_is_split_off_continues_with_the_keeper_of_its_shards() {
        let whole = ClusterInfo { shard_count: 2, ..cluster(&[[1, 2, 3]]) };
        let mut splitting = whole.clone();
        assert!(splitting.begin_split(2));
        let moved = ClusterInfo { shard_count: 2, ..cluster(&[[1, 2, 3], [1, 2, 3]]) };
        let (keepers, kept) = ([(1, Some(11)), (2, Some(11))], vec![(1, vec![11]), (2, vec![11])]);
        assert_eq!(recovered(splitting.clone(), &keepers), (kept.clone(), 1));
        assert_eq!(recovered(whole, &keepers), (kept.clone(), 0), "the record lacks the split");
        assert_eq!(recovered(moved, &keepers), (kept, 0), "the keeper has missed the split, and the moves after it");
        assert_eq!(recovered(splitting, &[(1, None), (2, None)]), (vec![(1, vec![14]), (2, vec![15])], 0));

        let with_majority = ClusterInfo { shard_count: 2, ..cluster(&[[1, 4, 3]]) };
        assert_eq!(recovered(with_majority, &[(2, Some(Recovery::MAJORITY))]).0, [(1, vec![11, 12]), (2, vec![11, 12])]);
    }

    #[test]
    fn the_other_replicas_join_the_keeper_again() {
        let mut cluster = cluster(&[[1, 2, 3]]);
        assert!(cluster.recover(&Recovery { holds: false, lost_since_ms: None, lost: [3, 4].into(), keepers: [(1, Some(12))].into() }));
        let placement = &cluster.placements[&1];
        assert!(placement.replicas[&11].learner && !placement.replicas[&12].learner && placement.is_moving());
    }
}
