//! Decides whether an operator may change the state of a node.

use std::{ops::Range, time::Duration};

use quorus_node_state::system::{ClusterInfo, NodeState};
use quorus_raft::{NodeId, ShardId};
use quorus_text::{plural, shard_names};

use super::Health;

/// Why a node can't be drained, removed or replaced.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// The node is not a member.
    #[error("{node} is not the number of a node of this cluster; `quorus nodes list` shows them")]
    UnknownNode {
        /// The node number in the request.
        node: NodeId,
    },
    /// The node is to be replaced as if it were lost, but it answers.
    #[error("node {node} answers: to let it leave, use `quorus nodes remove {node}`; if it is broken, stop it first")]
    Answers {
        /// The node that was to be replaced.
        node: NodeId,
    },
    /// The node has to hand leaderships or replicas over, but it does not answer.
    #[error(
        "node {node} has not answered for {} s: start it again, or use `quorus nodes replace {node}` if it is lost", silent_for.as_secs()
    )]
    Silent {
        /// The node that does not answer.
        node: NodeId,
        /// How long the node has not answered.
        silent_for: Duration,
    },
    /// A shard would be without a majority if the node failed now.
    #[error(
        "the group of {} would have no majority without node {node}, because {there} of its {of} replicas answer: start or replace silent nodes first, or let more nodes join (`quorus cluster status`)",
        shard_names(shards.clone())
    )]
    NeedsMajority {
        /// The node that was to leave or to be drained.
        node: NodeId,
        /// The shards of the group that would have no majority without the node.
        shards: Range<ShardId>,
        /// How many replicas of the group are on nodes that answer.
        there: usize,
        /// How many replicas the group has.
        of: usize,
    },
    /// The node has the only replica of a shard.
    #[error(
        "node {node} has the only replica of {}: let other nodes join first (`quorusd serve --join ...`). If its disk is destroyed, see `quorusd recover --help`",
        shard_names(shards.clone())
    )]
    OnlyReplica {
        /// The node that was to leave or to be drained.
        node: NodeId,
        /// The shards of the group that has no other replica.
        shards: Range<ShardId>,
    },
    /// Two drained nodes may be stopped at the same time, and a shard would be without a majority then.
    #[error(
        "node {other} is drained, too, and {} would have no majority if both were stopped: restart node {other}, or use `quorus nodes undrain {other}`, before you drain node {node}",
        shard_names(shards.clone())
    )]
    AlsoDrained {
        /// The node that was to be drained.
        node: NodeId,
        /// The node that is drained already.
        other: NodeId,
        /// The shards of the group that would have no majority without both nodes.
        shards: Range<ShardId>,
    },
    /// The node is to be drained, but it is leaving the cluster.
    #[error(
        "node {node} is being removed, so it hands over its leaderships and workers anyway; `quorus nodes keep {node}` cancels the removal"
    )]
    Leaves {
        /// The node that was to be drained.
        node: NodeId,
    },
    /// The replicas of the node have nowhere to go.
    #[error(
        "the shards have {} each, and {} can have them: join another node first (`quorusd serve --join ...`)",
        plural(*replicas, "replica"),
        other_nodes(*others)
    )]
    NeedsNodes {
        /// How many replicas a shard has.
        replicas: usize,
        /// How many other nodes can have replicas.
        others: usize,
    },
}

/// How many other nodes can do something, as the subject of a sentence.
fn other_nodes(count: usize) -> String {
    if count == 0 { "no other node".to_owned() } else { format!("only {}", plural(count, "other node")) }
}

/// Returns why a node can't get a new state; `None` if it can. With `is_lost`, the node is removed because it is lost
/// for good.
pub fn refuse(cluster: &ClusterInfo, node: NodeId, state: NodeState, is_lost: bool, health: impl Fn(NodeId) -> Health) -> Option<Refusal> {
    let drains = matches!(state, NodeState::Drained { .. });
    match cluster.state_of(node) {
        None => return Some(Refusal::UnknownNode { node }),
        Some(NodeState::Removing) if drains => return Some(Refusal::Leaves { node }),
        Some(_) => {}
    }
    let answers = |node: NodeId| health(node).silent_for.is_none();
    match (state, health(node).silent_for) {
        (NodeState::Active, _) => return None,
        (_, None) if is_lost => return Some(Refusal::Answers { node }),
        (_, Some(silent_for)) if !is_lost => return Some(Refusal::Silent { node, silent_for }),
        _ => {}
    }
    let placements = || {
        cluster.groups().map(|(group, placement)| (cluster.shards_of(group), placement.staying().map(|(_, node)| node).collect::<Vec<_>>()))
    };
    let needs_majority = placements().filter(|(_, nodes)| nodes.contains(&node)).find_map(|(shards, nodes)| {
        let there = nodes.iter().filter(|node| answers(**node)).count();
        let without = there - usize::from(answers(node));
        // If the shard has only this replica, it is copied to another node before it is removed.
        let alone = state == NodeState::Removing && nodes.len() == 1 && !is_lost;
        (2 * without <= nodes.len() && !alone).then_some(match nodes.len() {
            1 => Refusal::OnlyReplica { node, shards },
            of => Refusal::NeedsMajority { node, shards, there, of },
        })
    });
    if needs_majority.is_some() {
        return needs_majority;
    }
    if drains {
        // A drained node may be stopped at any time, until it has restarted.
        let may_stop = |other: NodeId| match cluster.state_of(other) {
            Some(NodeState::Drained { boot_id }) => other != node && health(other).boot_id.is_none_or(|now| now == boot_id),
            _ => false,
        };
        return placements().filter(|(_, nodes)| nodes.contains(&node)).find_map(|(shards, nodes)| {
            let other = nodes.iter().copied().find(|other| may_stop(*other))?;
            let left = nodes.iter().filter(|left| **left != node && answers(**left) && !may_stop(**left)).count();
            (2 * left <= nodes.len()).then_some(Refusal::AlsoDrained { node, other, shards })
        });
    }
    let stays = |other: &NodeId| *other != node && cluster.state_of(*other) != Some(NodeState::Removing) && answers(*other);
    let others = cluster.nodes.keys().filter(|other| stays(other)).count();
    let replicas = placements().map(|(_, nodes)| nodes.len()).max().unwrap_or(0);
    (others < replicas).then_some(Refusal::NeedsNodes { replicas, others })
}

#[cfg(test)]
mod tests {
    use quorus_node_state::system::NodeInfo;

    use super::*;
    use crate::bootstrap::first_cluster;

    fn asked(nodes: u64, node: NodeId, state: NodeState, is_lost: bool, gone: &[NodeId]) -> Option<Refusal> {
        let cluster = first_cluster("c", (1..=nodes).map(|node| (node, NodeInfo::default())).collect(), 16, 3);
        let silent_for = |node: NodeId| gone.contains(&node).then_some(Duration::from_secs(5));
        refuse(&cluster, node, state, is_lost, |node| Health { silent_for: silent_for(node), ..Health::default() })
    }

    const DRAINED: NodeState = NodeState::Drained { boot_id: 1 };
    const REMOVING: NodeState = NodeState::Removing;

    #[test]
    fn what_is_safe_is_done() {
        for (nodes, node, state, is_lost, gone) in [
            (3, 2, DRAINED, false, &[][..]),
            (4, 2, REMOVING, false, &[]),
            (4, 2, REMOVING, true, &[2]),
            (3, 2, NodeState::Active, false, &[2, 3]),
        ] {
            assert_eq!(asked(nodes, node, state, is_lost, gone), None, "{nodes} {node} {state:?}");
        }
    }

    #[test]
    fn what_would_lose_a_majority_is_refused() {
        assert!(matches!(asked(3, 2, DRAINED, false, &[1]), Some(Refusal::NeedsMajority { node: 2, there: 2, of: 3, .. })));
        assert!(matches!(asked(5, 5, REMOVING, false, &[1]), Some(Refusal::NeedsMajority { .. })));
        assert!(matches!(asked(4, 2, REMOVING, true, &[1, 2]), Some(Refusal::NeedsMajority { .. })), "its data are gone");
        assert_eq!(asked(1, 1, DRAINED, false, &[]), Some(Refusal::OnlyReplica { node: 1, shards: 1..2 }));
    }

    #[test]
    fn nodes_are_drained_one_after_the_other() {
        let mut cluster = first_cluster("c", (1..=3).map(|node| (node, NodeInfo::default())).collect(), 16, 3);
        cluster.nodes.insert(3, NodeInfo { state: NodeState::Drained { boot_id: 7 }, ..NodeInfo::default() });
        let drain =
            |cluster: &ClusterInfo, boot_id| refuse(cluster, 2, DRAINED, false, |_| Health { boot_id: Some(boot_id), ..Health::default() });
        let refused = drain(&cluster, 7).unwrap();
        assert!(matches!(refused, Refusal::AlsoDrained { node: 2, other: 3, .. }), "{refused:?}");
        assert!(refused.to_string().contains("`quorus nodes undrain 3`"), "{refused}");
        assert_eq!(drain(&cluster, 8), None, "node 3 has restarted");
        cluster.nodes.insert(2, NodeInfo { state: REMOVING, ..NodeInfo::default() });
        assert_eq!(drain(&cluster, 8), Some(Refusal::Leaves { node: 2 }), "the removal goes on");
    }

    #[test]
    fn the_right_command_is_named() {
        assert_eq!(asked(3, 9, DRAINED, false, &[]), Some(Refusal::UnknownNode { node: 9 }));
        assert_eq!(asked(4, 2, REMOVING, true, &[]), Some(Refusal::Answers { node: 2 }));
        assert!(asked(4, 2, REMOVING, false, &[2]).unwrap().to_string().contains("quorus nodes replace 2"));
        assert_eq!(asked(3, 2, REMOVING, false, &[]), Some(Refusal::NeedsNodes { replicas: 3, others: 2 }));
        assert_eq!(asked(3, 2, REMOVING, true, &[2]), Some(Refusal::NeedsNodes { replicas: 3, others: 2 }));
    }

    #[test]
    fn a_removal_without_enough_other_nodes_says_how_many_there_are() {
        for (nodes, start) in [
            (1, "the shards have 1 replica each, and no other node can have them: "),
            (3, "the shards have 3 replicas each, and only 2 other nodes can have them: "),
        ] {
            let refused = asked(nodes, 1, REMOVING, false, &[]).unwrap().to_string();
            assert!(refused.starts_with(start), "{refused}");
        }
        assert_eq!(other_nodes(1), "only 1 other node");
    }
}
