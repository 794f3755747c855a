//! Changes of the members of the cluster, and of where the replicas of its shards are.
//!
//! Group 0 only records what is wanted. The leader of each shard then makes the Raft group match its
//! placement, see `members`. Each change of a placement names the epoch that it was decided
//! for, so of two changes that were decided at the same time only one has an effect.
//!
//! Invariants: a number of a node or replica is never used again; a shard has at most one replica on
//! a node; a node is removed only when it has no replica any more.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorus_engine::Principal;
use quorus_proto::log::{self, change_members::Change};
use quorus_raft::{GroupId, NodeId, ReplicaId, ShardId};

use super::{groups::numbered, recovery, spread::spread_placements};
use crate::{
    codec::{CodecError, principal_from_proto, principal_to_proto},
    system::{
        ClusterInfo, NodeInfo, NodeState, PlacementInfo, Recovery, ReplicaInfo, SYSTEM_GROUP, Switch, first_placements, replica::AppliedAt,
    },
};

/// A change of the members of the cluster, or of the placement of a shard. Since format 3.
#[derive(Clone, Debug, PartialEq)]
pub enum MembersChange {
    /// Adds a node. If the incarnation is known, the node keeps its number.
    AddNode {
        /// The address where other nodes reach the node.
        address: String,
        /// The incarnation of the node's data folder.
        incarnation: String,
        /// The labels of the node, such as its region.
        labels: BTreeMap<String, String>,
    },
    /// Says where a node is.
    SetLabels {
        /// The node that has the labels.
        node: NodeId,
        /// All labels of the node.
        labels: BTreeMap<String, String>,
    },
    /// Says in which regions leaders should be.
    SetLeaderRegions {
        /// The regions, the best first. Empty if leaders are everywhere.
        regions: Vec<String>,
    },
    /// Drains a region, or ends that. Since format 6.
    SetRegionDrained {
        /// A value of the label `region`.
        region: String,
        /// False ends the drain.
        drained: bool,
        /// The principal who sent the command.
        principal: Principal,
        /// The reason that the principal gave.
        reason: String,
    },
    /// Changes the wanted state of a node.
    SetState {
        /// The node whose wanted state changes.
        node: NodeId,
        /// The new state of the node.
        state: NodeState,
        /// The principal who sent the command.
        principal: Principal,
        /// The reason that the principal gave.
        reason: String,
    },
    /// Ends the drain of a node because it has restarted.
    EndDrain {
        /// The node that was drained.
        node: NodeId,
        /// The boot id of the process that was drained.
        boot_id: u128,
    },
    /// Removes a node that has no replicas of shards any more.
    RemoveNode {
        /// The node to remove.
        node: NodeId,
    },
    /// Begins to add a replica to a shard, to replace one, or to give one up.
    BeginMove {
        /// The shard whose replicas change.
        shard: GroupId,
        /// The epoch of the placement that the command was decided for.
        epoch: u64,
        /// The node that gets a replica; `None` to only give one up.
        to: Option<NodeId>,
        /// The replica that leaves the shard.
        replaces: Option<ReplicaId>,
    },
    /// Ends the moves of a shard, because its Raft group has the wanted replicas.
    EndMove {
        /// The shard whose replicas have ended their moves.
        shard: GroupId,
        /// The epoch of the placement that the command was decided for.
        epoch: u64,
    },
    /// Places the shards of a new cluster, once all awaited nodes have joined.
    PlaceShards,
    /// Takes back the moves of a shard's replicas.
    CancelMove {
        /// The shard whose replicas stay where they are.
        shard: GroupId,
        /// The epoch of the placement that the command was decided for.
        epoch: u64,
    },
    /// Removes nodes that are lost for ever, although some shards have lost their majority.
    Recover(Recovery),
    /// Records a new group, which gets the later shards of another one. Since format 4.
    BeginSplit {
        /// The first shard of the new group.
        at: ShardId,
    },
    /// Ends a split, because the new group has committed an entry. Since format 4.
    EndSplit {
        /// The new group.
        group: GroupId,
    },
}

/// The result of a change of the cluster's members.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(in crate::system) struct Changed {
    /// False if nothing had to be changed.
    pub(in crate::system) changed: bool,
    /// The node that was added, now or earlier.
    pub(in crate::system) node: Option<NodeId>,
}

impl ClusterInfo {
    /// Applies a change of the cluster's members.
    pub(in crate::system) fn change_members(&mut self, at: AppliedAt, change: MembersChange) -> Changed {
        let changed = match change {
            MembersChange::AddNode { address, incarnation, labels } => return self.add_node(at, address, incarnation, labels),
            MembersChange::SetLabels { node, labels } => {
                self.nodes.get_mut(&node).is_some_and(|info| std::mem::replace(&mut info.labels, labels) != info.labels)
            }
            MembersChange::SetLeaderRegions { regions } => std::mem::replace(&mut self.leader_regions, regions) != self.leader_regions,
            MembersChange::SetRegionDrained { region, drained: false, .. } => self.drained_regions.remove(&region).is_some(),
            MembersChange::SetRegionDrained { region, principal, reason, .. } => {
                self.drain_region(region, Switch { since: at.time, by: principal, reason })
            }
            // The service has checked that the node can be spared, but another node may have been removed since then.
            MembersChange::SetState { node, state: NodeState::Removing, .. } if !self.can_spare(node) => false,
            MembersChange::SetState { node, state, principal, reason } => {
                self.set_state(node, state, Switch { since: at.time, by: principal, reason })
            }
            MembersChange::EndDrain { node, boot_id } => {
                let drained = NodeState::Drained { boot_id };
                let reason = "the node has restarted".to_owned();
                self.state_of(node) == Some(drained)
                    && self.set_state(node, NodeState::Active, Switch { since: at.time, reason, ..Switch::default() })
            }
            MembersChange::RemoveNode { node } => self.remove_node(node),
            MembersChange::BeginMove { shard, epoch, to, replaces } => self.begin_move(shard, epoch, to, replaces),
            MembersChange::EndMove { shard, epoch } => self.change_placement(shard, epoch, |placement| {
                placement.replicas.retain(|_, replica| !replica.leaving);
                placement.replicas.values_mut().for_each(|replica| replica.learner = false);
            }),
            MembersChange::CancelMove { shard, epoch } => self.change_placement(shard, epoch, take_back),
            MembersChange::PlaceShards => self.place_shards(),
            MembersChange::Recover(recovery) => self.recover(&recovery),
            MembersChange::BeginSplit { at } => self.begin_split(at),
            MembersChange::EndSplit { group } => self.new_groups.remove(&group),
        };
        Changed { changed, node: None }
    }

    fn add_node(&mut self, at: AppliedAt, address: String, incarnation: String, labels: BTreeMap<String, String>) -> Changed {
        if let Some((node, _)) = self.nodes.iter().find(|(_, info)| info.incarnation == incarnation) {
            return Changed { changed: false, node: Some(*node) };
        }
        let node = self.last_node.max(self.nodes.keys().last().copied().unwrap_or(0)) + 1;
        self.last_node = node;
        // The node that had this address lost its data folder, or moved. Its replicas are copied from
        // others; `quorus nodes keep` takes that back.
        let lost: Vec<NodeId> = self.nodes.iter().filter(|(_, info)| info.address == address).map(|(node, _)| *node).collect();
        for lost in lost {
            let reason = format!("node {node} has joined with its address");
            self.set_state(lost, NodeState::Removing, Switch { since: at.time, reason, ..Switch::default() });
        }
        self.nodes.insert(node, NodeInfo { address, incarnation, labels, ..NodeInfo::default() });
        Changed { changed: true, node: Some(node) }
    }

    fn drain_region(&mut self, region: String, by: Switch) -> bool {
        // The service has checked that other nodes are left, but their region may have been drained since then.
        let is_left = |node: &NodeId| self.region_of(*node) != region && !self.is_in_drained_region(*node);
        if self.drained_regions.contains_key(&region) || !self.nodes.keys().any(is_left) {
            return false;
        }
        self.drained_regions.insert(region, by);
        true
    }

    /// True if the nodes that stay without this one can have all replicas of a shard.
    fn can_spare(&self, node: NodeId) -> bool {
        let staying = self.nodes.iter().filter(|(other, info)| **other != node && info.state != NodeState::Removing).count();
        self.groups().all(|(_, placement)| placement.staying().count() <= staying)
    }

    fn set_state(&mut self, node: NodeId, state: NodeState, by: Switch) -> bool {
        let Some(info) = self.nodes.get_mut(&node).filter(|info| info.state != state) else { return false };
        let was_removing = info.state == NodeState::Removing;
        info.state = state;
        info.changed = Some(by);
        if was_removing {
            let leaves =
                |placement: &&mut PlacementInfo| placement.replicas.values().any(|replica| replica.leaving && replica.node == node);
            for placement in self.placements.values_mut().filter(leaves) {
                take_back(placement);
                placement.epoch += 1;
            }
        }
        true
    }

    fn remove_node(&mut self, node: NodeId) -> bool {
        let has_replicas = self.groups().any(|(_, placement)| placement.replicas.values().any(|replica| replica.node == node));
        if has_replicas || self.state_of(node) != Some(NodeState::Removing) {
            return false;
        }
        self.last_node = self.last_node.max(node);
        let was_there = self.nodes.remove(&node).is_some();
        self.forget_issuers();
        was_there
    }

    fn place_shards(&mut self) -> bool {
        let nodes: Vec<NodeId> = self.nodes.iter().filter(|(_, node)| node.state != NodeState::Removing).map(|(node, _)| *node).collect();
        if self.nodes_awaited == 0 || nodes.len() < self.nodes_awaited as usize {
            return false;
        }
        self.nodes_awaited = 0;
        let replication = (self.replication_factor as usize).clamp(1, nodes.len());
        let groups = if self.nodes.values().all(|node| node.labels.is_empty()) {
            first_placements(&nodes, self.first_groups(), replication)
        } else {
            spread_placements(&self.nodes, &nodes, self.first_groups(), replication)
        };
        self.placements = numbered(groups, self.shard_count);
        true
    }

    fn begin_move(&mut self, shard: GroupId, epoch: u64, to: Option<NodeId>, replaces: Option<ReplicaId>) -> bool {
        let highest = self.placements.values().filter_map(|placement| placement.replicas.keys().last()).max();
        let replica = self.last_replica.max(highest.copied().unwrap_or(0)) + 1;
        let is_free = |node: NodeId| {
            let takes = self.state_of(node).is_some_and(|state| state != NodeState::Removing);
            takes && self.replica_on(shard, node).is_none()
        };
        let leaves = |id: ReplicaId| {
            let placement = self.placements.get(&shard);
            placement.and_then(|placement| placement.replicas.get(&id)).is_some_and(|replica| !replica.leaving && !replica.learner)
        };
        if (to, replaces) == (None, None) || !to.is_none_or(is_free) || !replaces.is_none_or(leaves) || self.is_splitting(shard) {
            return false;
        }
        let changed = self.change_placement(shard, epoch, |placement| {
            if let Some(old) = replaces.and_then(|old| placement.replicas.get_mut(&old)) {
                old.leaving = true;
            }
            if let Some(node) = to {
                placement.replicas.insert(replica, ReplicaInfo { node, learner: true, leaving: false });
            }
        });
        if changed {
            // The number is stored even if no replica joins, because the one that leaves may have had it.
            self.last_replica = if to.is_some() { replica } else { replica - 1 };
        }
        changed
    }

    /// Changes the placement of a shard, if it has this epoch. Returns true if anything changed.
    fn change_placement(&mut self, shard: GroupId, epoch: u64, change: impl FnOnce(&mut PlacementInfo)) -> bool {
        let Some(placement) = self.placements.get_mut(&shard).filter(|placement| shard != SYSTEM_GROUP && placement.epoch == epoch) else {
            return false;
        };
        let before = placement.replicas.clone();
        change(placement);
        let changed = placement.replicas != before;
        if changed {
            placement.epoch += 1;
        }
        changed
    }
}

/// Takes back the moves of a shard: joining replicas leave, and leaving voters stay.
pub(in crate::system) fn take_back(placement: &mut PlacementInfo) {
    placement.replicas.values_mut().for_each(|replica| replica.leaving = replica.learner);
}

/// Converts the state of a node, and the boot id of a drained process.
pub(in crate::system) fn state_to_proto(state: NodeState) -> (log::NodeState, Bytes) {
    match state {
        NodeState::Active => (log::NodeState::Unspecified, Bytes::new()),
        NodeState::Drained { boot_id } => (log::NodeState::Drained, Bytes::copy_from_slice(&boot_id.to_be_bytes())),
        NodeState::Removing => (log::NodeState::Removing, Bytes::new()),
    }
}

/// Converts the state of a node. A state that this version does not know counts as active.
pub(in crate::system) fn state_from_proto(state: log::NodeState, boot_id: &Bytes) -> NodeState {
    match state {
        log::NodeState::Unspecified => NodeState::Active,
        log::NodeState::Drained => NodeState::Drained { boot_id: <[u8; 16]>::try_from(&boot_id[..]).map_or(0, u128::from_be_bytes) },
        log::NodeState::Removing => NodeState::Removing,
    }
}

/// Converts a change to its protobuf message.
pub(in crate::system) fn change_to_proto(change: &MembersChange) -> log::ChangeMembers {
    let change = match change {
        MembersChange::AddNode { address, incarnation, labels } => {
            let labels = labels.clone().into_iter().collect();
            Change::AddNode(log::AddNode { address: address.clone(), incarnation: incarnation.clone(), labels })
        }
        MembersChange::SetLabels { node, labels } => {
            Change::SetNodeLabels(log::SetNodeLabels { node_id: *node, labels: labels.clone().into_iter().collect() })
        }
        MembersChange::SetLeaderRegions { regions } => Change::SetLeaderRegions(log::SetLeaderRegions { regions: regions.clone() }),
        MembersChange::SetRegionDrained { region, drained, principal, reason } => Change::SetRegionDrained(log::SetRegionDrained {
            region: region.clone(),
            drained: *drained,
            principal: Some(principal_to_proto(principal)),
            reason: reason.clone(),
        }),
        MembersChange::SetState { node, state, principal, reason } => {
            let (state, boot_id) = state_to_proto(*state);
            Change::SetNodeState(log::SetNodeState {
                node_id: *node,
                state: state.into(),
                boot_id,
                principal: Some(principal_to_proto(principal)),
                reason: reason.clone(),
            })
        }
        MembersChange::EndDrain { node, boot_id } => {
            Change::EndDrain(log::EndDrain { node_id: *node, boot_id: Bytes::copy_from_slice(&boot_id.to_be_bytes()) })
        }
        MembersChange::RemoveNode { node } => Change::RemoveNode(log::RemoveNode { node_id: *node }),
        MembersChange::BeginMove { shard, epoch, to, replaces } => {
            Change::BeginMove(log::BeginMove { shard: *shard, epoch: *epoch, to_node: to.unwrap_or(0), replaces: replaces.unwrap_or(0) })
        }
        MembersChange::EndMove { shard, epoch } => Change::EndMove(log::EndMove { shard: *shard, epoch: *epoch }),
        MembersChange::PlaceShards => Change::PlaceShards(log::PlaceShards {}),
        MembersChange::CancelMove { shard, epoch } => Change::CancelMove(log::CancelMove { shard: *shard, epoch: *epoch }),
        MembersChange::Recover(recovery) => Change::Recover(recovery::to_proto(recovery)),
        MembersChange::BeginSplit { at } => Change::BeginSplit(log::BeginSplit { at: *at }),
        MembersChange::EndSplit { group } => Change::EndSplit(log::EndSplit { group: *group }),
    };
    log::ChangeMembers { change: Some(change) }
}

/// Converts a protobuf message to a change.
pub(in crate::system) fn change_from_proto(proto: log::ChangeMembers) -> Result<MembersChange, CodecError> {
    let given = |id: u64| Some(id).filter(|id| *id != 0);
    Ok(match proto.change.ok_or(CodecError::UnknownKind { what: "change of the cluster's members" })? {
        Change::AddNode(log::AddNode { address, incarnation, labels }) => {
            MembersChange::AddNode { address, incarnation, labels: labels.into_iter().collect() }
        }
        Change::SetNodeLabels(change) => MembersChange::SetLabels { node: change.node_id, labels: change.labels.into_iter().collect() },
        Change::SetLeaderRegions(log::SetLeaderRegions { regions }) => MembersChange::SetLeaderRegions { regions },
        Change::SetRegionDrained(log::SetRegionDrained { region, drained, principal, reason }) => {
            MembersChange::SetRegionDrained { region, drained, principal: principal.map(principal_from_proto).unwrap_or_default(), reason }
        }
        Change::SetNodeState(change) => MembersChange::SetState {
            node: change.node_id,
            state: state_from_proto(change.state(), &change.boot_id),
            principal: change.principal.map(principal_from_proto).unwrap_or_default(),
            reason: change.reason,
        },
        Change::EndDrain(change) => MembersChange::EndDrain {
            node: change.node_id,
            boot_id: <[u8; 16]>::try_from(&change.boot_id[..]).map_or(0, u128::from_be_bytes),
        },
        Change::RemoveNode(change) => MembersChange::RemoveNode { node: change.node_id },
        Change::BeginMove(change) => MembersChange::BeginMove {
            shard: change.shard,
            epoch: change.epoch,
            to: given(change.to_node),
            replaces: given(change.replaces),
        },
        Change::EndMove(change) => MembersChange::EndMove { shard: change.shard, epoch: change.epoch },
        Change::PlaceShards(log::PlaceShards {}) => MembersChange::PlaceShards,
        Change::CancelMove(change) => MembersChange::CancelMove { shard: change.shard, epoch: change.epoch },
        Change::Recover(change) => MembersChange::Recover(recovery::from_proto(change)),
        Change::BeginSplit(change) => MembersChange::BeginSplit { at: change.at },
        Change::EndSplit(change) => MembersChange::EndSplit { group: change.group },
    })
}

#[cfg(test)]
mod tests {
    use quorus_engine::Timestamp;

    use super::*;
    use crate::formats::Format;

    /// Three nodes with two shards. The replicas of a shard have the numbers 11, 12 and 13.
    fn cluster() -> ClusterInfo {
        let node =
            |node: u64| (node, NodeInfo { address: format!("host{node}:1"), incarnation: format!("i{node}"), ..NodeInfo::default() });
        let replicas = [1, 2, 3].map(|node| (node + 10, ReplicaInfo { node, ..ReplicaInfo::default() }));
        let placement = PlacementInfo { epoch: 1, replicas: replicas.into() };
        ClusterInfo {
            nodes: [1, 2, 3].map(node).into(),
            placements: [(1, placement.clone()), (2, placement)].into(),
            format: Format::V3,
            ..ClusterInfo::default()
        }
    }

    fn change(cluster: &mut ClusterInfo, change: MembersChange) -> bool {
        let proto = change_to_proto(&change);
        assert_eq!(change_from_proto(proto).unwrap(), change, "it is stored as it is");
        cluster.change_members(AppliedAt { index: 1, time: Timestamp(5), format: Format::V3 }, change).changed
    }

    fn add(cluster: &mut ClusterInfo, address: &str, incarnation: &str) -> Changed {
        let at = AppliedAt { index: 1, time: Timestamp(5), format: Format::V3 };
        cluster.change_members(
            at,
            MembersChange::AddNode { address: address.into(), incarnation: incarnation.into(), labels: BTreeMap::new() },
        )
    }

    fn set(cluster: &mut ClusterInfo, node: NodeId, state: NodeState) -> bool {
        change(cluster, MembersChange::SetState { node, state, principal: Principal::default(), reason: String::new() })
    }

    fn begin(cluster: &mut ClusterInfo, epoch: u64, to: u64, replaces: u64) -> bool {
        let given = |id: u64| Some(id).filter(|id| *id != 0);
        change(cluster, MembersChange::BeginMove { shard: 1, epoch, to: given(to), replaces: given(replaces) })
    }

    fn staying(cluster: &ClusterInfo) -> Vec<(ReplicaId, NodeId)> {
        cluster.placements[&1].staying().collect()
    }

    #[test]
    fn a_node_gets_a_number_that_no_other_had() {
        let mut cluster = cluster();
        assert_eq!(add(&mut cluster, "host4:1", "i4"), Changed { changed: true, node: Some(4) });
        assert_eq!(add(&mut cluster, "host4:1", "i4"), Changed { changed: false, node: Some(4) }, "it asked again");
        assert!(!change(&mut cluster, MembersChange::RemoveNode { node: 4 }), "nobody said that it shall leave");
        let mut both = cluster.clone();
        assert!(set(&mut both, 1, NodeState::Removing));
        assert!(!set(&mut both, 2, NodeState::Removing), "two nodes can't have three replicas");
        assert!(set(&mut cluster, 4, NodeState::Removing));
        assert!(change(&mut cluster, MembersChange::RemoveNode { node: 4 }));
        assert_eq!(add(&mut cluster, "host5:1", "i5").node, Some(5));
    }

    #[test]
    fn a_node_whose_address_another_one_has_is_replaced() {
        let mut cluster = cluster();
        add(&mut cluster, "host3:1", "i4");
        assert_eq!(cluster.state_of(3), Some(NodeState::Removing));
        assert_eq!(cluster.state_of(4), Some(NodeState::Active));
    }

    #[test]
    fn a_replica_is_replaced_by_one_with_a_new_number() {
        let mut cluster = cluster();
        add(&mut cluster, "host4:1", "i4");
        assert!(!begin(&mut cluster, 2, 4, 13), "decided for another epoch");
        assert!(!begin(&mut cluster, 1, 2, 13), "node 2 has a replica");
        assert!(!begin(&mut cluster, 1, 4, 99), "there is no such replica");
        assert!(begin(&mut cluster, 1, 4, 13));
        assert_eq!(staying(&cluster), [(11, 1), (12, 2), (14, 4)]);
        assert!(cluster.placements[&1].is_moving() && cluster.placements[&1].replicas[&13].leaving);
        assert!(!change(&mut cluster, MembersChange::EndMove { shard: 1, epoch: 1 }));
        assert!(change(&mut cluster, MembersChange::EndMove { shard: 1, epoch: 2 }));
        assert!(!cluster.placements[&1].is_moving());
        assert_eq!(cluster.placements[&1].replicas.len(), 3);
        assert!(begin(&mut cluster, 3, 3, 14), "back to where it was");
        assert_eq!(staying(&cluster), [(11, 1), (12, 2), (15, 3)], "under a new number");
    }

    #[test]
    fn no_replica_moves_during_a_split() {
        let mut cluster = ClusterInfo { shard_count: 4, ..cluster() };
        add(&mut cluster, "host4:1", "i4");
        let begin = |shard, epoch| MembersChange::BeginMove { shard, epoch, to: Some(4), replaces: Some(13) };
        assert!(change(&mut cluster, MembersChange::BeginSplit { at: 4 }));
        assert!(!change(&mut cluster, begin(2, 1)) && !change(&mut cluster, begin(4, 2)));
        assert!(change(&mut cluster, begin(1, 1)), "another group");
        assert!(change(&mut cluster, MembersChange::EndSplit { group: 4 }));
        assert!(change(&mut cluster, begin(2, 1)) && change(&mut cluster, begin(4, 2)));
    }

    #[test]
    fn a_move_can_be_taken_back() {
        let mut cluster = cluster();
        add(&mut cluster, "host4:1", "i4");
        set(&mut cluster, 3, NodeState::Removing);
        begin(&mut cluster, 1, 4, 13);
        assert!(set(&mut cluster, 3, NodeState::Active), "it is kept");
        assert_eq!(staying(&cluster), [(11, 1), (12, 2), (13, 3)]);
        assert!(cluster.placements[&1].is_moving(), "the copy still has to go");
        assert!(change(&mut cluster, MembersChange::EndMove { shard: 1, epoch: 3 }));
        assert_eq!(cluster.placements[&1].replicas.len(), 3);
        assert_eq!(cluster.placements[&2].epoch, 1, "other shards are not concerned");
    }

    #[test]
    fn shards_are_placed_once_all_nodes_are_there() {
        let mut new = ClusterInfo { placements: BTreeMap::new(), nodes_awaited: 4, shard_count: 8, replication_factor: 3, ..cluster() };
        assert!(!change(&mut new, MembersChange::PlaceShards));
        add(&mut new, "host4:1", "i4");
        assert!(change(&mut new, MembersChange::PlaceShards));
        assert_eq!(new.placements.len(), 8);
        assert!(new.placements.values().all(|placement| placement.replicas.len() == 3 && placement.epoch == 1));
        assert!(!change(&mut new, MembersChange::PlaceShards), "only once");
    }

    #[test]
    fn a_drain_ends_with_the_process() {
        let mut cluster = cluster();
        assert!(set(&mut cluster, 2, NodeState::Drained { boot_id: 7 }));
        assert!(!change(&mut cluster, MembersChange::EndDrain { node: 2, boot_id: 6 }));
        assert!(change(&mut cluster, MembersChange::EndDrain { node: 2, boot_id: 7 }));
        assert_eq!(cluster.state_of(2), Some(NodeState::Active));
    }
}
