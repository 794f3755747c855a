//! Removes nodes that are lost for ever together with the majority of some shards: see
//! `recover`.
//!
//! Each of these shards continues with the replica that was chosen as its keeper. The Raft group of the keeper has no
//! other voter, so the other replicas that are left join it again. A shard without any data begins again, empty and
//! with a single replica.

use std::collections::{BTreeMap, BTreeSet};

use quorus_proto::log;
use quorus_raft::{GroupId, NodeId, ReplicaId};
use serde::{Deserialize, Serialize};

use super::members::take_back;
use crate::system::{ClusterInfo, ReplicaInfo, SYSTEM_GROUP};

/// Nodes that are lost for ever, and the shards that lost their majority with them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Recovery {
    /// The nodes that are lost for ever.
    pub lost: BTreeSet<NodeId>,
    /// The replica with which each of the shards continues; `None` if no data of the shard are left.
    pub keepers: BTreeMap<GroupId, Option<ReplicaId>>,
}

impl ClusterInfo {
    /// Removes the lost nodes from the cluster. Returns false if none of them is a member any more.
    pub(in crate::system) fn recover(&mut self, recovery: &Recovery) -> bool {
        let Recovery { lost, keepers } = recovery;
        let left: Vec<NodeId> = self.nodes.keys().copied().filter(|node| !lost.contains(node)).collect();
        if left.is_empty() || left.len() == self.nodes.len() {
            return false;
        }
        // The removed nodes and replicas may have the highest numbers. New ones must not get these numbers again.
        let highest = self.placements.values().filter_map(|placement| placement.replicas.keys().last()).max();
        self.last_replica = self.last_replica.max(highest.copied().unwrap_or(0));
        self.last_node = self.last_node.max(self.nodes.keys().last().copied().unwrap_or(0));
        self.nodes.retain(|node, _| !lost.contains(node));
        for (shard, placement) in self.placements.iter_mut().filter(|(shard, _)| **shard != SYSTEM_GROUP) {
            let before = placement.replicas.clone();
            placement.replicas.retain(|_, replica| !lost.contains(&replica.node));
            let keeper = keepers.get(shard).copied();
            if placement.replicas.is_empty() || keeper == Some(None) {
                self.last_replica += 1;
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
}

/// Converts a recovery to its protobuf message.
pub(in crate::system) fn to_proto(recovery: &Recovery) -> log::Recover {
    let shard = |(shard, keeper): (&GroupId, &Option<ReplicaId>)| log::RecoveredShard { shard: *shard, keeper: keeper.unwrap_or(0) };
    log::Recover { lost_nodes: recovery.lost.iter().copied().collect(), shards: recovery.keepers.iter().map(shard).collect() }
}

/// Converts a protobuf message to a recovery.
pub(in crate::system) fn from_proto(proto: log::Recover) -> Recovery {
    let keeper = |shard: log::RecoveredShard| (shard.shard, Some(shard.keeper).filter(|keeper| *keeper != 0));
    Recovery { lost: proto.lost_nodes.into_iter().collect(), keepers: proto.shards.into_iter().map(keeper).collect() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::system::{NodeInfo, PlacementInfo};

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
        let recovery = Recovery { lost: [3, 4, 5].into(), keepers: [(2, Some(21)), (3, None)].into() };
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

    #[test]
    fn the_other_replicas_join_the_keeper_again() {
        let mut cluster = cluster(&[[1, 2, 3]]);
        assert!(cluster.recover(&Recovery { lost: [3, 4].into(), keepers: [(1, Some(12))].into() }));
        let placement = &cluster.placements[&1];
        assert!(placement.replicas[&11].learner && !placement.replicas[&12].learner && placement.is_moving());
    }
}
