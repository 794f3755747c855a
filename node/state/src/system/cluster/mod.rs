//! The nodes of the cluster, its shards, and where their replicas are.

pub(super) mod encoding;
pub(super) mod groups;
pub(super) mod key_scope;
pub(super) mod members;
pub(super) mod places;
pub(super) mod recovery;
pub(super) mod spread;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quorus_raft::{GroupId, NodeId, ReplicaId};

use super::{SYSTEM_GROUP, Switch, TimerShifts, TrustInfo};
use crate::{
    formats::Format,
    store::{
        StoreError,
        key::{Family, KeyWriter},
        reader::Reader,
    },
};

/// Default number of replicas of a shard.
const REPLICAS: u32 = 3;

/// The nodes, shards and settings of the cluster.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ClusterInfo {
    /// The id of the cluster. It is made at bootstrap, and never changes.
    pub cluster_id: String,
    /// The members of the cluster.
    pub nodes: BTreeMap<NodeId, NodeInfo>,
    /// Number of shards, which are numbered from 1; never changes.
    pub shard_count: u32,
    /// How many replicas a shard has, or gets once there are enough nodes.
    pub replication_factor: u32,
    /// The replicas of each Raft group. A group has the shards from its number up to that of the next group.
    pub placements: BTreeMap<GroupId, PlacementInfo>,
    /// How many groups the shards are placed in at first; 0 means one for each shard.
    pub first_group_count: u32,
    /// The groups that are being split off the group before them.
    pub new_groups: BTreeSet<GroupId>,
    /// True if approvals are accepted from people whose identity is not verified.
    pub allow_unverified_approvals: bool,
    /// Who last changed `allow_unverified_approvals`; `None` if it is as at bootstrap.
    pub approvals_changed: Option<Switch>,
    /// True if the strict rules for several teams are on. Since format 5.
    pub strict_rules: bool,
    /// True if child runs get the labels of their parents. Stored limits, policies and notifiers would then match more runs. So a
    /// cluster that was made before format 5 does that only once its rules have been strict.
    pub children_inherit_labels: bool,
    /// The active format of stored data: the newest one that nodes may write.
    pub format: Format,
    /// The highest node id that was ever given; 0 before format 3.
    pub last_node: NodeId,
    /// The highest replica id that was ever given; 0 before format 3.
    pub last_replica: ReplicaId,
    /// How many nodes must have joined before the shards are placed; 0 if they are.
    pub nodes_awaited: u32,
    /// Regions in which leaders should be: the first one that answers counts. Empty if leaders are
    /// everywhere.
    pub leader_regions: Vec<String>,
    /// The regions whose nodes lead nothing and whose workers get no tasks. Since format 6.
    pub drained_regions: BTreeMap<String, Switch>,
    /// How many times the cluster was restored from a backup. It is a part of fencing tokens.
    pub era: u32,
    /// What lets lost starts have their idempotency keys again.
    pub keys: key_scope::KeyScope,
    /// How often steps may have been executed without a record here: the cluster was restored or recovered, or another one was
    /// restored from its backup. Counted from format 6 on.
    pub restores: u32,
    /// Since when the cluster is held, and why; `None` if it is not.
    pub held: Option<Switch>,
    /// By how much timers are delayed, because the cluster was held when they were due.
    pub timer_shifts: TimerShifts,
    /// How connections are protected, and which certificates are valid.
    pub trust: TrustInfo,
}

/// A member of the cluster.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct NodeInfo {
    /// The address where other nodes reach the node.
    pub address: String,
    /// A random id that is made with the node's data folder, and never changes.
    pub incarnation: String,
    /// The wanted state of the node.
    pub state: NodeState,
    /// Who last changed `state`; `None` if it was never changed.
    pub changed: Option<Switch>,
    /// Where the node is: its `region`, `zone` and `host`, and other labels.
    pub labels: BTreeMap<String, String>,
}

/// The state that an operator wants a node to have.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum NodeState {
    /// The node leads shards and serves workers.
    #[default]
    Active,
    /// The node keeps its replicas, but leads nothing and serves no workers.
    Drained {
        /// The boot id of the process that is drained. A process that was started later is not.
        boot_id: u128,
    },
    /// The replicas of the node move to other nodes. Afterwards it is removed.
    Removing,
}

/// Where the replicas of a group are.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PlacementInfo {
    /// Rises with each change of the placement.
    pub epoch: u64,
    /// The replicas, by their ids.
    pub replicas: BTreeMap<ReplicaId, ReplicaInfo>,
}

/// One replica of a shard.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ReplicaInfo {
    /// The node that has the replica.
    pub node: NodeId,
    /// True if the replica does not vote yet.
    pub learner: bool,
    /// True if the replica leaves the shard once the new ones have caught up.
    pub leaving: bool,
}

impl PlacementInfo {
    /// The replicas that the shard has once all moves have ended.
    pub fn staying(&self) -> impl Iterator<Item = (ReplicaId, NodeId)> {
        self.replicas.iter().filter(|(_, replica)| !replica.leaving).map(|(id, replica)| (*id, replica.node))
    }

    /// The nodes whose replicas vote.
    pub fn voters(&self) -> impl Iterator<Item = NodeId> {
        self.replicas.values().filter(|replica| !replica.learner).map(|replica| replica.node)
    }

    /// True if more than half of the voters are on nodes that count.
    pub fn has_majority(&self, counts: impl Fn(NodeId) -> bool) -> bool {
        2 * self.voters().filter(|node| counts(*node)).count() > self.voters().count()
    }

    /// True if a replica is joining or leaving.
    pub fn is_moving(&self) -> bool {
        self.replicas.values().any(|replica| replica.learner || replica.leaving)
    }
}

impl ClusterInfo {
    /// The replica of a group on a node; `None` if the node has none.
    pub fn replica_on(&self, group: GroupId, node: NodeId) -> Option<(ReplicaId, ReplicaInfo)> {
        self.placements.get(&group)?.replicas.iter().find(|(_, replica)| replica.node == node).map(|(id, replica)| (*id, *replica))
    }

    /// The placements of the groups that have shards: all except group 0.
    pub fn groups(&self) -> impl Iterator<Item = (GroupId, &PlacementInfo)> {
        self.placements.iter().filter(|(group, _)| **group != SYSTEM_GROUP).map(|(group, placement)| (*group, placement))
    }

    /// True if a node was a member, and was removed.
    pub fn has_removed(&self, node: NodeId) -> bool {
        node != 0 && node <= self.last_node && !self.nodes.contains_key(&node)
    }

    /// True if the process of a node is drained, or if the node is being removed. Such a node leads nothing
    /// and serves no workers.
    pub fn is_drained(&self, node: NodeId, boot_id: u128) -> bool {
        matches!(self.state_of(node), Some(state) if state == NodeState::Removing || state == NodeState::Drained { boot_id })
    }

    /// The wanted state of a node; `None` if it is not a member.
    pub fn state_of(&self, node: NodeId) -> Option<NodeState> {
        self.nodes.get(&node).map(|node| node.state)
    }
}

/// How many replicas a shard gets once there are enough nodes. `factor` is the number for which the cluster
/// was made, and `founders` the number of its first nodes. If both are one or two, the shards only had too few
/// nodes, so they get the default number later.
pub fn replicas_wanted(factor: u32, founders: usize) -> u32 {
    if factor as usize == founders { factor.max(REPLICAS) } else { factor }
}

/// The first placement of all groups, which are numbered from 1 until [`groups::numbered`] gives them their shards. Each
/// group has its replicas on `replication` nodes, after those of the group before it, so that all nodes have the same number of
/// replicas, plus or minus one. Which of them has the replica with the lowest number changes from group
/// to group: before format 3, that one is the preferred leader.
pub fn first_placements(nodes: &[NodeId], groups: u32, replication: usize) -> BTreeMap<GroupId, PlacementInfo> {
    // The replicas of group 0 have the numbers of their nodes. The replicas of the shards get the numbers
    // after them.
    let mut last_replica = nodes.iter().max().copied().unwrap_or(0);
    let place = |group: u32| {
        let index = group as usize - 1;
        let replicas = (0..replication).map(|place| {
            last_replica += 1;
            let node = nodes[(index * replication + (index + place) % replication) % nodes.len()];
            (last_replica, ReplicaInfo { node, ..ReplicaInfo::default() })
        });
        (group, PlacementInfo { epoch: 1, replicas: replicas.collect() })
    };
    (1..=groups).map(place).collect()
}

pub(super) fn key() -> Bytes {
    KeyWriter::new(SYSTEM_GROUP, Family::Cluster, 0).finish()
}

/// Reads only the record of the cluster, without opening the whole state.
///
/// # Errors
/// If the disk fails, or the record is damaged.
pub fn get(reader: &(impl Reader + ?Sized)) -> Result<Option<ClusterInfo>, StoreError> {
    reader.read(&key())?.map(|bytes| Ok(encoding::decode_cluster(bytes)?)).transpose()
}
