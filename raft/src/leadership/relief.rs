//! Hands leaderships over while the disk of this node is much slower than that of a follower.
//!
//! Such a leader still sends heartbeats, so no election would replace it. The rule runs with the heartbeats and touches
//! no disk: each other task of the node may be stuck in a call. If the heartbeats are stuck, too, there is an election.
//!
//! The limit is relative. With a fixed one, the leadership would go round for ever if all disks are slow. The time to a
//! commit is no measure either, because it also grows with the load.
//!
//! Invariant: if all disks are equally slow, no leadership moves.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use tokio::time::Instant;

use crate::{Contact, DiskDelay, Group, GroupId, NodeId, ReplicaStatus, host::HostInner, network::contact};

/// A replica that lacks more records than this can't take over at once.
const LAG_MAX: u64 = 64;

/// Whether a node should take over from a leader with a slow disk, apart from the speed of its own disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Taker {
    /// Nothing is known against it.
    Ready,
    /// It leads poorly, but better than a leader whose disk hangs.
    LastResort,
    /// It must not lead.
    Never,
}

/// Judges a node as the next leader of a group. It must not wait for the disk.
pub(crate) type Takers = Arc<dyn Fn(GroupId, NodeId) -> Taker + Send + Sync>;

/// The transfers that were begun lately.
#[derive(Default)]
pub(crate) struct Relief(BTreeMap<GroupId, Instant>);

impl Relief {
    /// Begins a transfer for each group that has a better leader than this node.
    pub(crate) fn look(&mut self, host: &HostInner) {
        let delay = host.disk_delay();
        if !delay.is_slower_than(Duration::ZERO) {
            return;
        }
        let options = host.shared().options();
        self.0.retain(|_, began| began.elapsed() < 2 * options.election_max);
        let mut contacts = contact::all(host);
        contacts.retain(|_, contact| contact.silent_for <= options.election_max);
        for group in host.groups().into_iter().filter(|group| group.leadership.borrow().here).map(Group::new) {
            if self.0.contains_key(&group.id()) {
                continue;
            }
            let mut status = group.status();
            status.replicas.retain(|replica| status.voters.contains(&(replica.replica, replica.node)));
            let taker = |node| host.takers.get().map_or(Taker::Ready, |takers| takers(group.id(), node));
            let Some(node) = successor(delay, &status.replicas, &contacts, taker) else { continue };
            self.0.insert(group.id(), Instant::now());
            quorus_tasks::short("hand-over", async move {
                // The log comes second, because it may be on the same disk.
                let error = group.transfer_leader(node).await.err().map(|error| error.to_string());
                tracing::warn!(group = group.id(), node, delay = ?delay.usual, error, "the disk is slow; the leadership goes to another node");
            });
        }
    }
}

/// The follower that should lead in place of a node with this delay.
fn successor(
    delay: DiskDelay,
    followers: &[ReplicaStatus],
    contacts: &BTreeMap<NodeId, Contact>,
    taker: impl Fn(NodeId) -> Taker,
) -> Option<NodeId> {
    let worst_taker = if delay.hangs { Taker::LastResort } else { Taker::Ready };
    let is_quick = |node: NodeId| contacts.get(&node).is_some_and(|contact| delay.is_slower_than(contact.disk_worst));
    let quick = followers.iter().filter(|follower| follower.lag <= LAG_MAX && is_quick(follower.node));
    let (taker, _, node) = quick.map(|follower| (taker(follower.node), follower.lag, follower.node)).min()?;
    (taker <= worst_taker).then_some(node)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn chosen(hangs: bool, followers: [(u64, Taker); 2]) -> Option<NodeId> {
        let delay = DiskDelay { usual: Duration::from_secs(1), worst: Duration::from_secs(1), hangs };
        let replicas = [0, 1].map(|node| ReplicaStatus { replica: node, node, matched: Some(1), lag: 0 });
        let contact = |(ms, _)| Contact { disk_worst: Duration::from_millis(ms), ..Contact::default() };
        successor(delay, &replicas, &(0..).zip(followers.map(contact)).collect(), |node| followers[node as usize].1)
    }

    #[test]
    fn only_a_much_quicker_follower_takes_over() {
        assert_eq!(chosen(false, [(900, Taker::Ready), (5, Taker::Ready)]), Some(1));
        assert_eq!(chosen(true, [(900, Taker::Ready), (300, Taker::Ready)]), None);
    }

    #[test]
    fn a_poor_leader_replaces_only_one_that_hangs() {
        assert_eq!(chosen(false, [(5, Taker::Never), (5, Taker::LastResort)]), None);
        assert_eq!(chosen(true, [(5, Taker::Never), (5, Taker::LastResort)]), Some(1));
        assert_eq!(chosen(true, [(5, Taker::Never), (5, Taker::Never)]), None);
    }
}
