//! Decides on the next step that makes a Raft group have the replicas that group 0 records.

use std::collections::{BTreeMap, BTreeSet};

use quorus_node_state::system::{ClusterInfo, PlacementInfo};
use quorus_raft::{GroupStatus, NodeId, ReplicaId, ShardId};

use super::voters::{self, Contact};

/// A learner that lacks more log entries than this is not ready to vote.
pub(super) const LAG_MAX: u64 = 64;

/// The replicas that a group should have.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Wanted {
    /// Replicas with a vote.
    pub(super) voters: BTreeMap<ReplicaId, NodeId>,
    /// Replicas without a vote.
    pub(super) learners: BTreeMap<ReplicaId, NodeId>,
    /// True if the record in group 0 still has replicas that join or leave.
    pub(super) is_moving: bool,
}

/// The next step of a group's leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// Add this replica without a vote.
    AddLearner(ReplicaId, NodeId),
    /// Remove these replicas, which have no vote.
    RemoveLearners(BTreeSet<ReplicaId>),
    /// Hand the leadership over to this node, because the leader's own replica leaves.
    HandOver(NodeId),
    /// Make these replicas the voters of the shard.
    SetVoters(BTreeSet<ReplicaId>),
    /// Record that the moves of the shard's replicas have ended.
    Record,
    /// Give the shards from this one on to a new group.
    Split(ShardId),
    /// Record that this group, which was split off, has committed an entry.
    RecordSplit,
    /// Wait until this condition is met, and then decide again.
    Wait(String),
    /// The shard has the replicas that it should have.
    Done,
}

impl Wanted {
    /// The replicas of a shard once its moves have ended.
    pub(super) fn of_shard(placement: &PlacementInfo) -> Self {
        Self { voters: placement.staying().collect(), learners: BTreeMap::new(), is_moving: placement.is_moving() }
    }

    /// The replicas of group 0: one on each node, with the number of the node.
    pub(super) fn of_system(cluster: &ClusterInfo, group: &GroupStatus, contact: impl Fn(NodeId) -> Contact) -> Self {
        let voters = voters::choose(cluster, &group.voters.iter().map(|(_, node)| *node).collect(), contact);
        let learners = cluster.nodes.keys().filter(|node| !voters.contains(node)).map(|node| (*node, *node)).collect();
        Self { voters: voters.into_iter().map(|node| (node, node)).collect(), learners, is_moving: false }
    }
}

/// Returns the next step of the leader of a group, which is on node `me`. `answers` returns whether a node answers.
pub(super) fn next_step(wanted: &Wanted, group: &GroupStatus, me: NodeId, answers: impl Fn(NodeId) -> bool) -> Step {
    let voters: BTreeMap<ReplicaId, NodeId> = group.voters.iter().copied().collect();
    let learners: BTreeMap<ReplicaId, NodeId> = group.learners.iter().copied().collect();
    let known = |replica: &ReplicaId| voters.contains_key(replica) || learners.contains_key(replica);
    if let Some((replica, node)) = wanted.voters.iter().chain(&wanted.learners).find(|(replica, _)| !known(replica)) {
        return Step::AddLearner(*replica, *node);
    }
    let target: BTreeSet<ReplicaId> = wanted.voters.keys().copied().collect();
    if group.changing || !voters.keys().eq(&target) {
        return change_voters(wanted, &voters, group, me, target, answers);
    }
    let gone: BTreeSet<ReplicaId> = learners.into_keys().filter(|replica| !wanted.learners.contains_key(replica)).collect();
    match (gone.is_empty(), wanted.is_moving) {
        (false, _) => Step::RemoveLearners(gone),
        (true, true) => Step::Record,
        (true, false) => Step::Done,
    }
}

fn change_voters(
    wanted: &Wanted,
    voters: &BTreeMap<ReplicaId, NodeId>,
    group: &GroupStatus,
    me: NodeId,
    target: BTreeSet<ReplicaId>,
    answers: impl Fn(NodeId) -> bool,
) -> Step {
    let is_there = |node: NodeId| node == me || answers(node);
    let lag =
        |node: NodeId| group.replicas.iter().find(|replica| replica.node == node && replica.matched.is_some()).map(|replica| replica.lag);
    for (_, node) in wanted.voters.iter().filter(|(replica, _)| !voters.contains_key(replica)) {
        match lag(*node) {
            Some(lag) if lag <= LAG_MAX => {}
            Some(lag) => return Step::Wait(format!("the replica on node {node} lacks {lag} entries")),
            None => return Step::Wait(format!("the replica on node {node} has no data yet")),
        }
    }
    let there = wanted.voters.values().filter(|node| is_there(**node)).count();
    if 2 * there <= wanted.voters.len() {
        return Step::Wait("a majority of the nodes that are to have the replicas does not answer".to_owned());
    }
    if wanted.voters.values().any(|node| *node == me) {
        return Step::SetVoters(target);
    }
    // The leader's own replica leaves. Another voter that stays leads first, so that the group is never
    // without a leader.
    let successor = wanted.voters.iter().filter(|(replica, node)| voters.contains_key(replica) && is_there(**node));
    match successor.filter_map(|(_, node)| Some((lag(*node)?, *node))).min() {
        Some((lag, node)) if lag <= LAG_MAX => Step::HandOver(node),
        Some((lag, node)) => Step::Wait(format!("the replica on node {node}, which is to lead, lacks {lag} entries")),
        // Every voter of this shard is to leave. So the new voters are added first, and the old ones leave later.
        None => Step::SetVoters(voters.keys().copied().chain(target).collect()),
    }
}

#[cfg(test)]
mod tests {
    use quorus_raft::ReplicaStatus;

    use super::*;

    /// A group that is led by node 1. A replica has ten times the number of its node.
    fn group(voters: &[NodeId], learners: &[(NodeId, u64)]) -> GroupStatus {
        let replica = |node: NodeId, lag| ReplicaStatus { replica: node * 10, node, matched: Some(1), lag };
        GroupStatus {
            voters: voters.iter().map(|node| (node * 10, *node)).collect(),
            learners: learners.iter().map(|(node, _)| (node * 10, *node)).collect(),
            replicas: voters.iter().map(|node| replica(*node, 0)).chain(learners.iter().map(|(node, lag)| replica(*node, *lag))).collect(),
            ..GroupStatus::default()
        }
    }

    fn wanted(nodes: &[NodeId]) -> Wanted {
        Wanted { voters: nodes.iter().map(|node| (node * 10, *node)).collect(), ..Wanted::default() }
    }

    fn set(nodes: &[NodeId]) -> Step {
        Step::SetVoters(nodes.iter().map(|node| node * 10).collect())
    }

    #[test]
    fn a_new_replica_votes_once_it_has_caught_up() {
        let wanted = wanted(&[1, 2, 4]);
        let next = |group: &GroupStatus| next_step(&wanted, group, 1, |_| true);
        assert_eq!(next(&group(&[1, 2, 3], &[])), Step::AddLearner(40, 4));
        assert!(matches!(next(&group(&[1, 2, 3], &[(4, 5_000)])), Step::Wait(_)));
        assert_eq!(next(&group(&[1, 2, 3], &[(4, 3)])), set(&[1, 2, 4]));
        assert_eq!(next(&group(&[1, 2, 4], &[])), Step::Done);
        assert_eq!(next_step(&Wanted { is_moving: true, ..wanted.clone() }, &group(&[1, 2, 4], &[]), 1, |_| true), Step::Record);
        let mut unfinished = group(&[1, 2, 4], &[]);
        unfinished.changing = true;
        assert_eq!(next(&unfinished), set(&[1, 2, 4]), "a leader before has died in the middle");
    }

    #[test]
    fn nobody_votes_who_would_have_no_majority() {
        let answers = |node| node != 2 && node != 4;
        assert!(matches!(next_step(&wanted(&[1, 2, 4]), &group(&[1, 2, 3], &[(4, 0)]), 1, answers), Step::Wait(_)));
    }

    #[test]
    fn a_leader_that_leaves_hands_over_first() {
        let next = |voters: &[NodeId], learners: &[(NodeId, u64)], goal: &[NodeId]| {
            next_step(&wanted(goal), &group(voters, learners), 1, |_| true)
        };
        assert_eq!(next(&[1, 2, 3], &[(4, 0)], &[2, 3, 4]), Step::HandOver(2));
        assert_eq!(next(&[1], &[(4, 0)], &[4]), set(&[1, 4]), "the only voter first gets a second one");
        assert_eq!(next(&[1, 4], &[], &[4]), Step::HandOver(4));
    }

    #[test]
    fn a_move_that_was_taken_back_leaves_no_learner() {
        assert_eq!(next_step(&wanted(&[1, 2, 3]), &group(&[1, 2, 3], &[(4, 9)]), 1, |_| true), Step::RemoveLearners([40].into()));
    }
}
