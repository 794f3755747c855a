//! Decides which replicas move to other nodes, and why.
//!
//! Every node can compute the plan, for the status that it shows. Only the leader of group 0 acts on it.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use quorus_node_state::system::{ClusterInfo, NodeState, PlacementInfo, ReplicaInfo};
use quorus_proto::peer::{DataCondition, FailingCopy};
use quorus_raft::{GroupId, NodeId, ReplicaId};

use super::{
    layout::{Layout, Misplacement},
    splits,
};

/// If more than a third of the nodes is silent, the network may be the reason. Then repairs begin
/// this many times later.
const MANY_SILENT_FACTOR: u32 = 6;
/// A copy to a node that is silent for this long is taken back, so that another node gets it.
const COPY_GIVEN_UP_AFTER: Duration = Duration::from_secs(60);

/// The health of a node, as the planner sees it.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Health {
    /// For how long the node has not answered; `None` if it answers.
    pub silent_for: Option<Duration>,
    /// Shards whose replica on the node must be replaced.
    pub damaged_shards: Vec<GroupId>,
    /// The replicas that the node has read completely, and the copies that it fails to send.
    pub data: DataCondition,
    /// The boot id of the node's process; `None` if it does not answer.
    pub boot_id: Option<u128>,
}

/// Settings for the plan.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rules {
    /// After this time, the replicas of a silent node are copied to other nodes.
    pub repair_after: Duration,
}

/// Why a replica moves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason {
    /// The node of the replica is being removed.
    Removed,
    /// The node can't read the replica.
    Damaged,
    /// The node of the replica is silent.
    Silent,
    /// The shard has fewer replicas than it should.
    Missing,
    /// The node has more replicas than another one.
    Balance,
    /// Another replica of the shard is in the same region, zone or host, and there is room elsewhere.
    Spread,
    /// Of two regions, the first one lacks the majority of the shard's replicas.
    Majority,
}

/// A replica that moves to another node, or will.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Move {
    /// The shard that the replica belongs to.
    pub shard: GroupId,
    /// The epoch of the placement that this move of a replica was decided for.
    pub epoch: u64,
    /// The replica that leaves the shard, and its node; `None` if the shard gets an additional one.
    pub from: Option<(ReplicaId, NodeId)>,
    /// The node that gets the new replica; `None` if there is none.
    pub to: Option<NodeId>,
    /// Why the replica moves.
    pub reason: Reason,
    /// True if group 0 has recorded the move of the replica.
    pub begun: bool,
    /// How long until the move begins, if the node of the old replica still has time to come back. `None` if there is
    /// no such delay.
    pub begins_in: Option<Duration>,
    /// The reason why the replica can't move yet. `None` if it can.
    pub waits_for: Option<String>,
}

impl Move {
    /// True if the replica can move now.
    pub fn is_due(&self) -> bool {
        !self.begun && self.begins_in.is_none() && self.waits_for.is_none()
    }
}

/// All moves of replicas: those that have begun, then those that will.
pub fn moves(cluster: &ClusterInfo, health: impl Fn(NodeId) -> Health, rules: Rules) -> Vec<Move> {
    let is_growing = !cluster.new_groups.is_empty() || splits::lacking(cluster, &health) > 0;
    let mut plan = Plan::new(cluster, health, rules);
    for (shard, placement) in cluster.groups().filter(|(_, placement)| placement.is_moving()) {
        plan.show_begun(shard, placement);
    }
    for (shard, placement) in cluster.groups().filter(|(_, placement)| !placement.is_moving()) {
        plan.repair(shard, placement);
    }
    // The groups that the splits leave are quicker to copy.
    if !is_growing {
        plan.spread();
        plan.balance();
    }
    for planned in plan.moves.iter_mut().filter(|planned| !planned.begun && cluster.is_splitting(planned.shard)) {
        planned.waits_for.get_or_insert_with(|| "the split of its group".to_owned());
    }
    plan.moves
}

/// The cluster after all moves of replicas that need not wait. Splits are left out: a new group has the replicas of the old one.
pub(super) fn after_moves(cluster: &ClusterInfo, health: impl Fn(NodeId) -> Health, rules: Rules) -> ClusterInfo {
    let mut cluster = cluster.clone();
    for placement in cluster.placements.values_mut() {
        placement.replicas = placement.staying().map(|(id, node)| (id, ReplicaInfo { node, ..ReplicaInfo::default() })).collect();
    }
    // Each round moves at most one replica of a group.
    for _ in 0..2 * cluster.replication_factor {
        let mut plan = Plan::new(&cluster, &health, rules);
        cluster.groups().for_each(|(shard, placement)| plan.repair(shard, placement));
        plan.spread();
        for Move { shard, from, to, .. } in plan.moves.into_iter().filter(Move::is_due).collect::<Vec<_>>() {
            let Some((placement, node)) = cluster.placements.get_mut(&shard).zip(to) else { continue };
            let id = from.map_or_else(|| placement.replicas.keys().last().map_or(1, |last| last + 1), |(id, _)| id);
            placement.replicas.insert(id, ReplicaInfo { node, ..ReplicaInfo::default() });
        }
    }
    cluster
}

/// The shards with a copy that can't be completed, because the node that gets it is lost or is being removed.
pub(super) fn stuck(cluster: &ClusterInfo, health: impl Fn(NodeId) -> Health) -> Vec<(GroupId, u64)> {
    let is_lost = |node: NodeId| {
        let silent = health(node).silent_for.is_some_and(|silent| silent >= COPY_GIVEN_UP_AFTER);
        silent || cluster.state_of(node).is_none_or(|state| state == NodeState::Removing)
    };
    let joins_lost =
        |placement: &PlacementInfo| placement.replicas.values().any(|replica| replica.learner && !replica.leaving && is_lost(replica.node));
    cluster.groups().filter(|(_, placement)| joins_lost(placement)).map(|(shard, placement)| (shard, placement.epoch)).collect()
}

struct Plan<'a> {
    cluster: &'a ClusterInfo,
    layout: Layout<'a>,
    health: BTreeMap<NodeId, Health>,
    repair_after: Duration,
    /// The nodes that can get replicas, each with the number that it has once all moves have ended.
    load: BTreeMap<NodeId, usize>,
    moves: Vec<Move>,
}

impl<'a> Plan<'a> {
    fn new(cluster: &'a ClusterInfo, health: impl Fn(NodeId) -> Health, rules: Rules) -> Self {
        let health: BTreeMap<NodeId, Health> = cluster.nodes.keys().map(|node| (*node, health(*node))).collect();
        let silent = health.values().filter(|health| health.silent_for.is_some()).count();
        let many = silent > 1 && 3 * silent > health.len();
        let repair_after = if many { rules.repair_after * MANY_SILENT_FACTOR } else { rules.repair_after };
        let takes = |node: &NodeId| cluster.state_of(*node) == Some(NodeState::Active) && health[node].silent_for.is_none();
        let mut load: BTreeMap<NodeId, usize> = health.keys().copied().filter(takes).map(|node| (node, 0)).collect();
        for (_, node) in cluster.groups().flat_map(|(_, placement)| placement.staying()) {
            load.entry(node).and_modify(|count| *count += 1);
        }
        Self { cluster, layout: Layout::of(cluster), health, repair_after, load, moves: Vec::new() }
    }

    fn answers(&self, node: NodeId) -> bool {
        self.health.get(&node).is_some_and(|health| health.silent_for.is_none())
    }

    fn show_begun(&mut self, shard: GroupId, placement: &PlacementInfo) {
        let joins = placement.replicas.values().filter(|replica| replica.learner && !replica.leaving).map(|replica| replica.node);
        let leaves = placement.replicas.iter().filter(|(_, replica)| replica.leaving && !replica.learner);
        let mut leaves = leaves.map(|(id, replica)| (*id, replica.node));
        let mut joins = joins.map(Some).collect::<Vec<_>>();
        let leaving = leaves.clone().count();
        joins.resize(joins.len().max(leaving), None);
        for to in joins {
            let from = leaves.next();
            let reason = match from {
                Some((_, node)) => self.why_leaves(shard, node).map_or_else(|| self.why_moves(placement), |(reason, _)| reason),
                None => Reason::Missing,
            };
            let waits_for = to.filter(|to| !self.answers(*to)).map(|to| format!("node {to}, which does not answer"));
            let waits_for = waits_for.or_else(|| self.failing_copy(shard, to?));
            self.moves.push(Move { shard, epoch: placement.epoch, from, to, reason, begun: true, begins_in: None, waits_for });
        }
    }

    /// Why a group has begun to move a replica that could have stayed.
    fn why_moves(&self, placement: &PlacementInfo) -> Reason {
        let before = self.layout.misplacement(&placement.voters().collect::<Vec<_>>());
        reason_of(before, self.layout.misplacement(&placement.staying().map(|(_, node)| node).collect::<Vec<_>>()))
    }

    /// What a move waits for if its copy keeps failing.
    fn failing_copy(&self, group: GroupId, node_id: NodeId) -> Option<String> {
        let (sender, _) = self.health.iter().find(|(_, health)| health.data.failing_copies.contains(&FailingCopy { group, node_id }))?;
        Some(format!("a copy from node {sender}, which keeps failing"))
    }

    /// Why a replica has to leave a node, and how long it may still stay there.
    fn why_leaves(&self, shard: GroupId, node: NodeId) -> Option<(Reason, Option<Duration>)> {
        let Some(health) = self.health.get(&node).filter(|_| self.cluster.state_of(node) != Some(NodeState::Removing)) else {
            return Some((Reason::Removed, None));
        };
        if health.damaged_shards.contains(&shard) && self.can_be_read(shard) {
            return Some((Reason::Damaged, None));
        }
        let silent = health.silent_for?;
        Some((Reason::Silent, self.repair_after.checked_sub(silent).filter(|rest| !rest.is_zero())))
    }

    /// True if a node knows of no damage in its replica of the shard. Otherwise the fault is not in a single replica, and
    /// a copy would have it, too.
    fn can_be_read(&self, shard: GroupId) -> bool {
        let reads = |node: NodeId| self.answers(node) && !self.health[&node].damaged_shards.contains(&shard);
        self.cluster.placements.get(&shard).is_some_and(|placement| placement.staying().any(|(_, node)| reads(node)))
    }

    /// The node that has the best place beside the replicas that stay on `staying`, and of these the one
    /// with the fewest replicas. It has no replica of this shard.
    fn target(&self, taken: &BTreeSet<NodeId>, staying: &[NodeId]) -> Option<NodeId> {
        let free = self.load.iter().filter(|(node, _)| !taken.contains(node));
        free.min_by_key(|(node, load)| (self.misplacement(staying, **node), **load, **node)).map(|(node, _)| *node)
    }

    /// The node that a shard waits for if no node can take a replica. `taken` are the nodes that have one.
    fn missing_node(&self, taken: &BTreeSet<NodeId>) -> String {
        let mut others = self.cluster.nodes.iter().filter(|(node, _)| !taken.contains(node) && self.answers(**node));
        match others.find(|(_, info)| matches!(info.state, NodeState::Drained { .. })) {
            Some((node, _)) => format!("node {node}, which is drained: restart it, or use `quorus nodes undrain {node}`"),
            None => "another node: no node without a replica of the group can take one".to_owned(),
        }
    }

    /// How badly the replicas of a shard are placed if `node` gets one, and the nodes `staying` keep theirs.
    fn misplacement(&self, staying: &[NodeId], node: NodeId) -> Misplacement {
        let replicas: Vec<NodeId> = staying.iter().copied().chain([node]).collect();
        self.layout.misplacement(&replicas)
    }

    /// Replaces a replica that can't stay, or adds those that are missing.
    fn repair(&mut self, shard: GroupId, placement: &PlacementInfo) {
        let mut taken: BTreeSet<NodeId> = placement.replicas.values().map(|replica| replica.node).collect();
        let there = taken.iter().filter(|node| self.answers(**node)).count();
        let leaves = placement.replicas.iter().filter_map(|(id, replica)| Some((*id, replica.node, self.why_leaves(shard, replica.node)?)));
        // A replica that can be replaced now comes before one whose node may still come back.
        if let Some((id, node, (reason, begins_in))) = leaves.min_by_key(|(id, _, (_, begins_in))| (*begins_in, *id)) {
            let staying: Vec<NodeId> = taken.iter().copied().filter(|other| *other != node).collect();
            let to = self.target(&taken, &staying);
            // A switch of regions does not wait for a silent node in the region that is left.
            let brings_majority = to.is_some_and(|to| self.misplacement(&staying, to).lacking < self.misplacement(&staying, node).lacking);
            let begins_in = begins_in.filter(|_| !brings_majority);
            // Without another node, a damaged replica is removed first, and its own node gets a new one. This
            // needs all other replicas, because the shard has one less meanwhile.
            let gives_up = to.is_none() && reason == Reason::Damaged && there == taken.len() && taken.len() > 2;
            let is_verified = |node: &NodeId| self.health.get(node).is_some_and(|health| health.data.verified_groups.contains(&shard));
            let waits_for = if 2 * there <= taken.len() {
                Some("a majority of the group's replicas".to_owned())
            } else if to.is_none() && !gives_up {
                Some(self.missing_node(&taken))
            } else if gives_up && !staying.iter().any(is_verified) {
                Some("another node to read all of its replica".to_owned())
            } else {
                None
            };
            if let Some(load) = to.and_then(|to| self.load.get_mut(&to)) {
                *load += 1;
            }
            if let Some(load) = self.load.get_mut(&node) {
                *load -= 1;
            }
            self.moves.push(Move { shard, epoch: placement.epoch, from: Some((id, node)), to, reason, begun: false, begins_in, waits_for });
            return;
        }
        for (epoch, _) in (placement.epoch..).zip(placement.replicas.len()..self.replicas_wanted()) {
            let staying: Vec<NodeId> = taken.iter().copied().collect();
            let Some(to) = self.target(&taken, &staying) else { break };
            taken.insert(to);
            self.load.entry(to).and_modify(|load| *load += 1);
            let (from, to, reason) = (None, Some(to), Reason::Missing);
            self.moves.push(Move { shard, epoch, from, to, reason, begun: false, begins_in: None, waits_for: None });
        }
    }

    /// How many replicas a shard should have. An even number survives no more failures than the odd one
    /// below it, so it counts only if an operator has chosen it.
    fn replicas_wanted(&self) -> usize {
        let wanted = self.cluster.replication_factor as usize;
        match self.load.len() {
            nodes if nodes >= wanted => wanted,
            nodes => nodes.saturating_sub(1) | 1,
        }
    }

    /// Moves replicas to other regions, zones and hosts if that gives them better places.
    fn spread(&mut self) {
        let planned: BTreeSet<GroupId> = self.moves.iter().map(|planned| planned.shard).collect();
        let resting = self.cluster.groups().filter(|(shard, placement)| !placement.is_moving() && !planned.contains(shard));
        for (shard, placement) in resting.collect::<Vec<_>>() {
            let nodes: Vec<NodeId> = placement.staying().map(|(_, node)| node).collect();
            let taken: BTreeSet<NodeId> = nodes.iter().copied().collect();
            let now = self.layout.misplacement(&nodes);
            let better = placement.staying().filter_map(|(id, from)| {
                let staying: Vec<NodeId> = nodes.iter().copied().filter(|node| *node != from).collect();
                let to = self.target(&taken, &staying)?;
                Some((self.misplacement(&staying, to), id, from, to)).filter(|(then, ..)| *then < now)
            });
            let Some((then, id, from, to)) = better.min() else { continue };
            self.load.entry(from).and_modify(|load| *load -= 1);
            self.load.entry(to).and_modify(|load| *load += 1);
            let (from, to, reason) = (Some((id, from)), Some(to), reason_of(now, then));
            self.moves.push(Move { shard, epoch: placement.epoch, from, to, reason, begun: false, begins_in: None, waits_for: None });
        }
    }

    /// Moves replicas from nodes with many to nodes with few, until they differ by one at most, or until
    /// replicas of a shard would come closer to each other.
    fn balance(&mut self) {
        let mut planned: BTreeSet<GroupId> = self.moves.iter().map(|planned| planned.shard).collect();
        loop {
            let mut by_load: Vec<(usize, NodeId)> = self.load.iter().map(|(node, load)| (*load, *node)).collect();
            by_load.sort_unstable();
            let movable = |node: NodeId, low: NodeId| {
                let mut shards = self.cluster.groups().filter(|(shard, placement)| !placement.is_moving() && !planned.contains(shard));
                shards.find_map(|(shard, placement)| {
                    let is_on = |at: NodeId| placement.staying().find(|(_, node)| *node == at);
                    let from = is_on(node).filter(|_| is_on(low).is_none())?;
                    let staying: Vec<NodeId> = placement.staying().map(|(_, other)| other).filter(|other| *other != node).collect();
                    (self.misplacement(&staying, low) <= self.misplacement(&staying, node)).then_some((shard, placement.epoch, from, low))
                })
            };
            // The node with the fewest replicas may be in a region that can't take more, so the others are tried, too.
            let found = by_load.iter().find_map(|(least, low)| {
                by_load.iter().rev().take_while(|(load, _)| *load >= least + 2).find_map(|(_, node)| movable(*node, *low))
            });
            let Some((shard, epoch, from, low)) = found else { return };
            planned.insert(shard);
            self.load.entry(from.1).and_modify(|load| *load -= 1);
            self.load.entry(low).and_modify(|load| *load += 1);
            let (from, to, reason) = (Some(from), Some(low), Reason::Balance);
            self.moves.push(Move { shard, epoch, from, to, reason, begun: false, begins_in: None, waits_for: None });
        }
    }
}

/// Why a replica moves that could have stayed, given how its group is placed before and after that.
fn reason_of(before: Misplacement, after: Misplacement) -> Reason {
    if after.lacking < before.lacking {
        Reason::Majority
    } else if after < before {
        Reason::Spread
    } else {
        Reason::Balance
    }
}

#[cfg(test)]
mod tests;
