//! Decides how a cluster that has lost a majority can continue.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use anyhow::{Context as _, bail, ensure};
use quorus_node_state::{
    formats::Format,
    system::{Recovery, SYSTEM_GROUP},
};
use quorus_raft::{GroupId, NodeId, ReplicaId, Term};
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
    /// The nodes that are left.
    pub survivors: BTreeMap<NodeId, Survivor>,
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
    let mut plan = Plan {
        cluster_id: record.cluster_id.clone(),
        recovery: Recovery { lost: lost.clone(), keepers: BTreeMap::new() },
        alone: BTreeMap::new(),
        survivors: found.iter().map(survivor).collect(),
    };
    for group in std::iter::once(SYSTEM_GROUP).chain(record.placements.keys().copied()) {
        // A replica that has left its shard is deleted at the next start of its node.
        let counts = |replica: &Replica| record.placements.get(&group).is_none_or(|placed| placed.contains(&replica.end.replica));
        let left: Vec<(NodeId, &Replica)> =
            found.iter().filter_map(|folder| Some((folder.node, folder.groups.get(&group).filter(|replica| counts(replica))?))).collect();
        if left.iter().any(|(_, replica)| can_lead(replica, &left)) {
            continue;
        }
        let keeper = latest(&left);
        if let Some((node, replica)) = keeper {
            let terms = left.iter().flat_map(|(_, replica)| [replica.end.term, replica.end.last.map_or(0, |(term, _)| term)]);
            let term = terms.max().unwrap_or(0) + 1;
            plan.alone.insert(group, Alone { node, replica: replica.end.replica, term });
        }
        if group != SYSTEM_GROUP {
            plan.recovery.keepers.insert(group, keeper.map(|(_, replica)| replica.end.replica));
        }
    }
    let has_majority = plan.alone.is_empty() && plan.recovery.keepers.is_empty() && 2 * found.len() > record.nodes.len();
    ensure!(
        !has_majority,
        "nothing to recover: every shard has a majority without the lost nodes. Start the others, then run `quorus nodes replace`"
    );
    Ok(plan)
}

/// The replica with the latest log. One that differed from its leader is taken only if there is no other.
fn latest<'a>(left: &[(NodeId, &'a Replica)]) -> Option<(NodeId, &'a Replica)> {
    let with_data = left.iter().filter(|(_, replica)| replica.end.last.is_some());
    with_data.max_by_key(|(node, replica)| (!replica.differs, replica.end.last, Reverse(*node))).copied()
}

/// True if a replica can win an election among those that are left. It gets votes only from replicas whose
/// log is not later than its own.
fn can_lead(candidate: &Replica, left: &[(NodeId, &Replica)]) -> bool {
    let votes = |voter: &ReplicaId| left.iter().any(|(_, other)| other.end.replica == *voter && other.end.last <= candidate.end.last);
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
            *reads_format >= Format::V3.number(),
            "the program on node {node} can't record that nodes are lost: install this release there, and inspect the folder again"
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
