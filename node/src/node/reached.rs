//! Waits until the cluster has reached this node.
//!
//! A replica remembers its last leader through a restart, and a node can call others that can't call it. So neither shows
//! that the node takes part. If it were ready, a rolling restart would go on to the next node, and lose the majority.

use std::time::Duration;

use quorus_node_state::system::SYSTEM_GROUP;
use quorus_raft::{GroupId, GroupStatus, NodeId};
use tokio::time::Instant;

use super::parts::Node;

/// Pause between two checks of the replicas.
const LOOK_AGAIN: Duration = Duration::from_millis(10);
/// Pause between two log lines that say what the node waits for.
const MENTION_EVERY: Duration = Duration::from_secs(10);

impl Node {
    /// Waits until the cluster has reached this node, or until the node is asked to stop.
    pub(super) async fn until_reached(&self) {
        let reason = format!("a leader to reach this node at {}", self.config.advertise);
        self.ready.wait_for(&reason);
        let mut mentioned = Instant::now();
        while !self.is_reached() && !self.shutdown.is_cancelled() {
            if mentioned.elapsed() >= MENTION_EVERY {
                tracing::warn!("waits for {reason}: check that the other nodes resolve this address, and can connect to it");
                mentioned = Instant::now();
            }
            tokio::time::sleep(LOOK_AGAIN).await;
        }
        self.ready.wait_for("the leaders of its shards");
    }

    fn is_reached(&self) -> bool {
        let was_probed = self.member.prober.was_probed();
        self.context.host.groups().iter().any(|group| shows_contact(self.config.node.id, group.id(), &group.status(), was_probed))
    }
}

/// True if the status of a replica shows that the cluster reaches its node. A node that leads all of its groups hears of no
/// leader. For it, the probe of another node counts, unless it is the only voter of group 0.
fn shows_contact(me: NodeId, group: GroupId, status: &GroupStatus, was_probed: bool) -> bool {
    let is_alone = group == SYSTEM_GROUP && status.voters.len() == 1;
    status.healthy && (status.leader != Some(me) || was_probed || is_alone)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status(leader: NodeId, voters: u64, healthy: bool) -> GroupStatus {
        GroupStatus { leader: Some(leader), voters: (1..=voters).map(|node| (node, node)).collect(), healthy, ..GroupStatus::default() }
    }

    #[test]
    fn a_follower_needs_a_message_of_its_leader() {
        assert!(shows_contact(1, 5, &status(2, 3, true), false));
        assert!(!shows_contact(1, 5, &status(2, 3, false), true), "it only remembers the leader");
    }

    #[test]
    fn a_leader_needs_a_probe_unless_it_is_alone() {
        assert!(shows_contact(1, 5, &status(1, 3, true), true));
        assert!(!shows_contact(1, SYSTEM_GROUP, &status(1, 3, true), false), "its followers answer over its own connections");
        assert!(shows_contact(1, SYSTEM_GROUP, &status(1, 1, true), false));
        assert!(!shows_contact(1, 5, &status(1, 1, true), false), "a larger cluster may have shards with one replica");
    }
}
