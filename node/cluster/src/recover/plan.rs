//! Decides how a cluster that has lost a majority can continue.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

use anyhow::{Context as _, bail, ensure};
use quorus_node_state::{
    formats::Format,
    system::{Recovery, SYSTEM_GROUP},
};
use quorus_raft::{GroupId, Index, NodeId, ReplicaId, ShardId, Term};
use serde::{Deserialize, Serialize};

use super::{End, Inspection, Replica};

/// How a cluster continues without its lost nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Plan {
    /// The id of the cluster.
    pub cluster_id: String,
    /// The lost nodes, and what becomes of the shards that lost their majority.
    pub recovery: Recovery,
    /// The groups that continue with a single voter, by number.
    pub alone: BTreeMap<GroupId, Alone>,
    /// The groups whose shards are still in the replica with which another group continues, each with that group.
    #[serde(default)]
    pub heirs: BTreeMap<GroupId, GroupId>,
    /// For each group with several shards, the number after that of its last shard.
    #[serde(default)]
    pub ends: BTreeMap<GroupId, ShardId>,
    /// The nodes that are left.
    pub survivors: BTreeMap<NodeId, Survivor>,
}

impl Plan {
    /// The shards of a group.
    pub fn shards_of(&self, group: GroupId) -> Range<ShardId> {
        group..self.ends.get(&group).copied().unwrap_or(group.saturating_add(1))
    }

    /// Decides how a group continues. That was decided for all groups before it.
    fn add(&mut self, group: GroupId, found: &[Inspection], record: &Inspection) {
        // A replica that has left its group is deleted at the next start of its node. A new group has the replicas of the old one.
        let placed = record.placements.range(..=group).next_back().map(|(_, placed)| placed);
        let counts = |replica: &Replica| placed.is_none_or(|placed| placed.contains(&replica.end.replica));
        let left: Vec<(NodeId, &Replica)> =
            found.iter().filter_map(|folder| Some((folder.node, folder.groups.get(&group).filter(|replica| counts(replica))?))).collect();
        // The replicas of earlier groups that have not applied the split. Each becomes a replica of this group, with the same id.
        let unsplit: Vec<(GroupId, NodeId, &Replica)> = found
            .iter()
            .filter_map(|folder| folder.groups.range(..group).next_back().map(|(old, replica)| (*old, folder.node, replica)))
            .filter(|(old, _, replica)| replica.shards(*old).contains(&group))
            .collect();
        let voting = unsplit.iter().filter(|(_, _, replica)| counts(replica)).map(|(_, _, replica)| (replica.end.replica, None));
        let voting: Vec<_> = voting.chain(left.iter().map(|(_, replica)| (replica.end.replica, replica.end.last))).collect();

        let keeper = latest(&left);
        let is_recorded = group == SYSTEM_GROUP || record.placements.contains_key(&group);
        let has_not_begun = keeper.is_none() && (!is_recorded || record.new_groups.contains(&group));
        let gets_majority = has_not_begun && unsplit.iter().any(|(old, ..)| self.has_majority(*old));
        if gets_majority || left.iter().any(|(_, replica)| can_lead(replica, &voting)) {
            if !is_recorded {
                self.recovery.keepers.insert(group, Some(Recovery::MAJORITY));
            }
            return;
        }
        let mut keeper = keeper.map(|(node, replica)| {
            let terms = left.iter().flat_map(|(_, replica)| [replica.end.term, replica.end.last.map_or(0, |(term, _)| term)]);
            let term = terms.max().unwrap_or(0) + 1;
            self.alone.insert(group, Alone { node, replica: replica.end.replica, term });
            replica.end.replica
        });
        if keeper.is_none()
            && let Some((old, _, replica)) = unsplit.iter().find(|(old, node, _)| self.keeps_until(*old, *node, group))
        {
            self.heirs.insert(group, *old);
            keeper = Some(replica.end.replica);
        }
        if group != SYSTEM_GROUP {
            self.recovery.keepers.insert(group, keeper);
        }
    }

    fn has_majority(&self, group: GroupId) -> bool {
        self.recovery.keepers.get(&group).is_none_or(|keeper| *keeper == Some(Recovery::MAJORITY))
    }

    /// True if the group `old` continues with its replica on this node, and so do all groups between it and `group`.
    fn keeps_until(&self, old: GroupId, node: NodeId, group: GroupId) -> bool {
        let last = self.heirs.iter().filter(|(_, from)| **from == old).map(|(heir, _)| *heir).max().unwrap_or(old);
        self.alone.get(&old).is_some_and(|alone| alone.node == node) && self.shards_of(last).end == group
    }
}

/// The replica that becomes the only voter of its group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Alone {
    /// The node of the replica.
    pub node: NodeId,
    /// The id of the replica.
    pub replica: ReplicaId,
    /// The term of the log entry that makes it the only voter. It is later than all terms that the group had.
    pub term: Term,
}

/// A data folder that the plan was made for, as it was inspected.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Survivor {
    /// The incarnation of the folder.
    pub incarnation: String,
    /// The ends of the Raft logs, by group.
    pub groups: BTreeMap<GroupId, End>,
}

/// Makes the plan from the data folders of all nodes that are left. `lost` are the nodes that the operator has
/// declared lost for good.
///
/// # Errors
/// What the operator has to do first. Each node must be either inspected or named as lost, so that no
/// data are left out by mistake.
pub fn plan(found: &[Inspection], lost: &BTreeSet<NodeId>) -> anyhow::Result<Plan> {
    let record = found
        .iter()
        .max_by_key(|folder| folder.groups.get(&SYSTEM_GROUP).map(|group| group.end.last))
        .context("no data folder was inspected")?;
    check_folders(found, record)?;
    check_nodes(found, record, lost)?;
    let survivor = |folder: &Inspection| {
        let groups = folder.groups.iter().map(|(group, replica)| (*group, replica.end)).collect();
        (folder.node, Survivor { incarnation: folder.incarnation.clone(), groups })
    };
    let groups = groups(found, record);
    let ends = groups.iter().copied().zip(groups.iter().copied().skip(1).chain([record.shard_count.saturating_add(1)]));
    let mut plan = Plan {
        cluster_id: record.cluster_id.clone(),
        recovery: Recovery { lost: lost.clone(), ..Recovery::default() },
        alone: BTreeMap::new(),
        heirs: BTreeMap::new(),
        ends: ends.filter(|(group, end)| end.saturating_sub(*group) > 1).collect(),
        survivors: found.iter().map(survivor).collect(),
    };
    for group in groups {
        plan.add(group, found, record);
    }
    // Groups that have kept their majority may have worked on after the loss, so their logs count last.
    let logs = found.iter().flat_map(|folder| &folder.groups);
    let last_times = logs.filter_map(|(group, replica)| Some((plan.alone.contains_key(group), replica.last_time_ms?)));
    plan.recovery.lost_since_ms = last_times.max().map(|(_, time)| time);
    let has_majority = plan.alone.is_empty() && plan.recovery.keepers.is_empty() && 2 * found.len() > record.nodes.len();
    ensure!(
        !has_majority,
        "nothing to recover: every shard has a majority without the lost nodes. Start the others, then run `quorus nodes replace`"
    );
    Ok(plan)
}

/// Group 0 and the groups with shards. The folders may know of splits that the record lacks.
fn groups(found: &[Inspection], record: &Inspection) -> BTreeSet<GroupId> {
    let replicas = found.iter().flat_map(|folder| &folder.groups);
    let known =
        replicas.flat_map(|(group, replica)| [*group, replica.shards(*group).end].into_iter().chain(replica.splits.iter().copied()));
    known.filter(|group| *group <= record.shard_count).chain([SYSTEM_GROUP]).chain(record.placements.keys().copied()).collect()
}

/// The replica with the latest log. One that differed from its leader is taken only if there is no other.
fn latest<'a>(left: &[(NodeId, &'a Replica)]) -> Option<(NodeId, &'a Replica)> {
    let with_data = left.iter().filter(|(_, replica)| replica.end.last.is_some());
    with_data.max_by_key(|(node, replica)| (!replica.differs, replica.end.last, Reverse(*node))).copied()
}

/// True if a replica can win an election among those that are left. It gets votes only from replicas whose
/// log is not later than its own. `left` has the id and the last entry of each.
fn can_lead(candidate: &Replica, left: &[(ReplicaId, Option<(Term, Index)>)]) -> bool {
    let votes = |voter: &ReplicaId| left.iter().any(|(other, last)| other == voter && *last <= candidate.end.last);
    let wins = |voters: &BTreeSet<ReplicaId>| 2 * voters.iter().filter(|voter| votes(voter)).count() > voters.len();
    candidate.voters.iter().any(|voters| voters.contains(&candidate.end.replica)) && candidate.voters.iter().all(wins)
}

fn check_folders(found: &[Inspection], record: &Inspection) -> anyhow::Result<()> {
    let mut nodes = BTreeSet::new();
    for Inspection { cluster_id, node, reads_format, .. } in found {
        ensure!(
            *cluster_id == record.cluster_id,
            "the data folders are of different clusters: that of node {node} belongs to {cluster_id}, that of node {} to {}",
            record.node,
            record.cluster_id
        );
        ensure!(nodes.insert(*node), "two data folders of node {node} are given: use only the latest one, with which the node ran last");
        ensure!(
            Format::from_number(*reads_format).is_served(),
            "the program on node {node} is too old: install this release there, and inspect the folder again"
        );
    }
    Ok(())
}

fn check_nodes(found: &[Inspection], record: &Inspection, lost: &BTreeSet<NodeId>) -> anyhow::Result<()> {
    for folder in found {
        let node = folder.node;
        ensure!(!lost.contains(&node), "node {node} is not lost: its data folder was inspected. Leave it out of --lost");
        ensure!(record.nodes.contains_key(&node), "the cluster has removed node {node}, so its data folder is of no use: leave it out");
    }
    if let Some(unknown) = lost.iter().find(|node| !record.nodes.contains_key(node)) {
        let nodes: Vec<&NodeId> = record.nodes.keys().collect();
        bail!("the cluster has no node {unknown}, only {nodes:?}: correct --lost");
    }
    let is_missing = |node: &NodeId| !lost.contains(node) && found.iter().all(|folder| folder.node != *node);
    let missing: Vec<String> =
        record.nodes.iter().filter(|(node, _)| is_missing(node)).map(|(node, address)| format!("{node} ({address})")).collect();
    ensure!(
        missing.is_empty(),
        "these nodes are missing: {}. Give the output of `quorusd recover inspect -o json` for each of their data folders, too. Name only \
         those nodes with --lost whose disks are destroyed for ever",
        missing.join(", ")
    );
    Ok(())
}

#[cfg(test)]
mod tests;
