//! Decides whether the cluster would go on after the loss of a region or a zone.

use std::collections::{BTreeMap, BTreeSet};

use quorus_node_state::system::{ClusterInfo, NodeState, Place, SYSTEM_GROUP};
use quorus_raft::{GroupId, NodeId};

use super::{
    Health, Rules,
    plan::after_moves,
    voters::{self, Contact},
};

/// What the nodes can do now.
#[derive(Clone, Debug, Default)]
pub(super) struct Condition {
    /// The nodes that vote in group 0.
    pub(super) system_voters: BTreeSet<NodeId>,
    /// The nodes that answer and whose disks don't hang, each with the groups whose replicas it can't read.
    pub(super) working: BTreeMap<NodeId, Vec<GroupId>>,
    /// Pairs of a node, and a living one that it can't call.
    pub(super) broken_links: BTreeSet<(NodeId, NodeId)>,
}

/// For each region and zone, the groups that would have no majority without it.
pub type Losses = BTreeMap<Place, Vec<GroupId>>;

/// What the loss of each place would stop now.
pub(super) fn losses(cluster: &ClusterInfo, condition: &Condition) -> Losses {
    let groups = voters_of_groups(cluster, condition);
    cluster.places().into_iter().map(|(place, nodes)| (place, condition.stopped(&groups, &nodes))).collect()
}

/// The places whose loss is survived now, but not once a node has a new state. A drained node counts as stopped, and the replicas of
/// a removed one as moved.
pub(super) fn endangered(
    cluster: &ClusterInfo,
    condition: &Condition,
    (node, state): (NodeId, NodeState),
    health: impl Fn(NodeId) -> Health,
    rules: Rules,
) -> Vec<Place> {
    let (mut changed, mut then) = (cluster.clone(), condition.clone());
    then.working.remove(&node);
    match state {
        NodeState::Active => return Vec::new(),
        NodeState::Drained { .. } => {}
        NodeState::Removing => {
            changed.nodes.entry(node).and_modify(|info| info.state = state);
            changed = after_moves(&changed, health, rules);
            let contact = |node| if condition.working.contains_key(&node) { Contact::Answers } else { Contact::Silent };
            then.system_voters = voters::choose(&changed, &condition.system_voters, contact);
        }
    }
    let now = losses(cluster, condition);
    let stopping = losses(&changed, &then).into_iter().filter(|(_, stopped)| !stopped.is_empty()).map(|(place, _)| place);
    stopping.filter(|place| now.get(place).is_some_and(Vec::is_empty)).collect()
}

/// The groups that would have no majority without a region, and without those that are drained. Their nodes may all be stopped.
pub(super) fn stopped_without(cluster: &ClusterInfo, condition: &Condition, region: &str) -> Vec<GroupId> {
    let may_stop = |node: &NodeId| cluster.region_of(*node) == region || cluster.is_in_drained_region(*node);
    condition.stopped(&voters_of_groups(cluster, condition), &cluster.nodes.keys().copied().filter(may_stop).collect())
}

/// The voters of each group. A move may have changed them before its end is recorded, so such a group has the old and the new ones.
fn voters_of_groups(cluster: &ClusterInfo, condition: &Condition) -> Vec<(GroupId, BTreeSet<NodeId>)> {
    let of_shards = cluster.groups().flat_map(|(group, placement)| {
        let new = placement.is_moving().then(|| placement.staying().map(|(_, node)| node).collect());
        [Some(placement.voters().collect()), new].into_iter().flatten().map(move |voters| (group, voters))
    });
    [(SYSTEM_GROUP, condition.system_voters.clone())].into_iter().chain(of_shards).collect()
}

impl Condition {
    /// The groups that have no majority without the nodes `lost`.
    fn stopped(&self, groups: &[(GroupId, BTreeSet<NodeId>)], lost: &BTreeSet<NodeId>) -> Vec<GroupId> {
        let stopped = groups.iter().filter(|(group, voters)| !self.has_majority(*group, voters, lost));
        Vec::from_iter(stopped.map(|(group, _)| *group).collect::<BTreeSet<_>>())
    }

    /// True if one of the voters that are not `lost` reaches a majority of all.
    fn has_majority(&self, group: GroupId, voters: &BTreeSet<NodeId>, lost: &BTreeSet<NodeId>) -> bool {
        let works = |node: &&NodeId| !lost.contains(node) && self.working.get(node).is_some_and(|damaged| !damaged.contains(&group));
        let left = || voters.iter().filter(works).copied();
        left().any(|leader| 2 * left().filter(|other| !self.broken_links.contains(&(leader, *other))).count() > voters.len())
    }
}

#[cfg(test)]
mod tests;
