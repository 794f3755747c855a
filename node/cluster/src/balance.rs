//! Moves leaderships: back to the preferred node of each shard, and away from
//! a node that is about to stop, has little room, has broken links, or can't read its replica. [`quorus_raft`] does that for a slow disk.

mod preferred;

use std::time::Duration;

use futures::future::join_all;
pub use preferred::preferred_leaders;
use quorus_node_base::tasks::Restartable;
use quorus_node_state::system::{SYSTEM_GROUP, SystemStore};
use quorus_raft::{DiskDelay, Group, Host, NodeId};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use self::preferred::{is_candidate, successors};
use crate::liveness::Liveness;
use crate::{fitness::Fitness, liveness::Seen};

/// Pause between two checks of all leaderships.
const LOOK_EVERY: Duration = Duration::from_secs(2);
/// A replica that lacks more records than this is not ready to lead.
const LAG_MAX: u64 = 64;
/// Pause between the beginnings of two moves. A new leader first reads the shard's open steps and takes over its workers.
/// If many shards did this at the same time, each of them would be without an answer for longer.
const MOVE_EVERY: Duration = Duration::from_millis(30);
/// All moves begin within this time, however many there are. Between distant regions each move takes several round trips,
/// so they must not wait for each other.
const ALL_BEGIN_WITHIN: Duration = Duration::from_millis(300);
/// How long a node that stops waits until another one can take a leadership. A node that has just started can lead only
/// once a majority has confirmed its clock.
const TAKER_WITHIN: Duration = Duration::from_millis(500);
/// Pause between two checks whether another node can take a leadership.
const LOOK_AGAIN: Duration = Duration::from_millis(20);
/// How long the move of a leadership may take.
const ARRIVES_WITHIN: Duration = Duration::from_secs(2);

/// Moves the leaderships of a node. Cheap to clone.
#[derive(Clone)]
pub struct Balancer {
    /// The id of this node.
    pub me: NodeId,
    /// Raft groups with a replica on this node.
    pub host: Host,
    /// The record of the cluster.
    pub system: SystemStore,
    /// Which other nodes answer.
    pub liveness: Liveness,
    /// How well the disk of this node works.
    pub fitness: Fitness,
}

impl Balancer {
    /// Moves leaderships to their preferred nodes until `stop` is cancelled.
    pub fn start(self, stop: CancellationToken) {
        self.host.tasks().restartable(Restartable::Balancer, &stop, self.clone(), |balancer| {
            Box::pin(async move {
                loop {
                    sleep(LOOK_EVERY).await;
                    balancer.leave_unreadable().await;
                    balancer.leave_if_outdated().await;
                    balancer.look().await;
                }
            })
        });
    }

    /// Transfers the leaderships of groups that this node can't read, if other nodes can.
    async fn leave_unreadable(&self) {
        let unreadable = self.led().into_iter().filter(|group| self.fitness.is_unreadable(group.id()));
        let moves = unreadable.filter_map(|group| takers(self.me, &group, &self.liveness, None).first().map(|node| (group, *node)));
        self.hand_over(moves.collect(), "the replica can't be read").await;
    }

    /// Transfers the leaderships of all shards while this node does not get the changes of group 0.
    async fn leave_if_outdated(&self) {
        if self.fitness.stays_outdated(self.system.revision()) {
            let mut moves = self.better_leaders(|_, _| true);
            moves.retain(|(group, _)| group.id() != SYSTEM_GROUP);
            self.hand_over(moves, "this node lacks changes of group 0").await;
        }
    }

    /// Transfers the leaderships that this node has to their preferred nodes, if these are ready.
    async fn look(&self) {
        let Some(cluster) = self.system.cluster() else { return };
        let answers = |node: NodeId| node == self.me || self.liveness.seen(node).is_some();
        let preferred = preferred_leaders(&cluster, answers);
        let (reach, contacts) = (self.liveness.reach(self.me, &self.host), self.host.contacts());
        let own = self.host.disk_delay();
        let is_ready = |group: &Group, node: NodeId| {
            let is_quick = contacts.get(&node).is_none_or(|contact| !is_slow(contact.disk_worst, own.worst));
            let is_fit = self.liveness.seen(node).is_some_and(|seen| seen.may_lead(group.id()) && (self.is_low() || !seen.disk.is_low));
            let is_as_good = is_fit && is_quick && reach.faults(node) <= reach.faults(self.me);
            let has_log = group.status().replicas.iter().any(|replica| replica.node == node && replica.lag <= LAG_MAX);
            is_as_good && has_log && self.liveness.is_steady(node)
        };
        let mut led = self.led();
        // A node with one group of shards has no more than its share. So it does not give that to a node that may fail again.
        if led.iter().filter(|group| group.id() != SYSTEM_GROUP).count() == 1 {
            let is_safe = |group: &Group| preferred.get(&group.id()).is_some_and(|node| !self.liveness.has_failed(*node));
            led.retain(|group| is_safe(group) || !is_candidate(&cluster, group.id(), self.me, answers));
        }
        let moves = led.into_iter().filter_map(|group| {
            let node = preferred.get(&group.id()).copied().filter(|node| *node != self.me && is_ready(&group, *node))?;
            Some(async move {
                tracing::debug!(group = group.id(), node, "leadership goes to its preferred node");
                if let Err(error) = group.transfer_leader(node).await {
                    tracing::debug!(group = group.id(), %error, "leadership stays");
                }
            })
        });
        one_by_one(moves.collect()).await;
    }

    fn is_low(&self) -> bool {
        self.fitness.disk().is_low
    }

    /// The groups that this node leads, each with a node that may lead it and is `better`.
    pub fn better_leaders(&self, better: impl Fn(NodeId, &Seen) -> bool) -> Vec<(Group, NodeId)> {
        let is_better = |node: &NodeId| self.liveness.seen(*node).is_some_and(|seen| better(*node, &seen));
        let with_better = |group: Group| {
            let node = takers(self.me, &group, &self.liveness, None).into_iter().find(is_better)?;
            Some((group, node))
        };
        self.led().into_iter().filter_map(with_better).collect()
    }

    /// True if each group that this node leads has a replica on another node that is up, and whose disk is not low.
    pub fn has_room_elsewhere(&self) -> bool {
        let has_room = |node: NodeId| node != self.me && self.liveness.seen(node).is_some_and(|seen| !seen.disk.is_low);
        self.led().iter().all(|group| group.status().replicas.iter().any(|replica| has_room(replica.node)))
    }

    /// Transfers leaderships. `why` is for the log.
    pub async fn hand_over(&self, moves: Vec<(Group, NodeId)>, why: &str) {
        let transfer = |(group, node): (Group, NodeId)| async move {
            match group.transfer_leader(node).await {
                Ok(()) => tracing::warn!(group = group.id(), node, "{why}; the leadership goes to another node"),
                Err(error) => tracing::debug!(group = group.id(), %error, "leadership stays"),
            }
        };
        one_by_one(moves.into_iter().map(transfer).collect()).await;
    }

    /// The groups that this node leads.
    pub fn led(&self) -> Vec<Group> {
        self.host.groups().into_iter().filter(|group| group.leadership().borrow().here).collect()
    }

    /// Moves all leaderships of this node to nodes that are ready. Returns when they have moved, or
    /// when it takes too long.
    pub async fn give_all_away(&self) {
        let led = self.led();
        if led.is_empty() {
            return;
        }
        let answers = |node: NodeId| self.liveness.seen(node).is_some();
        let successors = self.system.cluster().map(|cluster| successors(&cluster, self.me, answers)).unwrap_or_default();
        let moves = led.iter().map(|group| give_away(self.me, group, &self.liveness, successors.get(&group.id()).copied()));
        one_by_one(moves.collect()).await;
    }

    /// Waits a moment until other nodes can take over all leaderships of this node, if it is about to stop. Does not wait for
    /// nodes that don't answer. A node that continues must not wait: it may be able to lead again in the meantime.
    pub async fn wait_for_takers(&self) {
        let until = Instant::now() + TAKER_WITHIN;
        let lacks_taker = |group: &Group| {
            let answers = |node: NodeId| node != self.me && self.liveness.seen(node).is_some();
            group.status().replicas.iter().any(|replica| answers(replica.node)) && takers(self.me, group, &self.liveness, None).is_empty()
        };
        while self.host.groups().iter().any(lacks_taker) && Instant::now() < until {
            sleep(LOOK_AGAIN).await;
        }
    }
}

/// True if a disk with this worst call is so much slower than the own one that its node would hand over again.
fn is_slow(worst: Duration, own_worst: Duration) -> bool {
    DiskDelay { usual: worst, worst, hangs: false }.is_slower_than(own_worst)
}

/// Runs moves of leaderships. Each one begins a moment after the one before.
async fn one_by_one<T>(moves: Vec<impl Future<Output = T>>) -> Vec<T> {
    let count = u32::try_from(moves.len()).unwrap_or(u32::MAX).max(1);
    let pause = MOVE_EVERY.min(ALL_BEGIN_WITHIN / count);
    let begin = |(turn, one): (u32, _)| async move {
        if turn > 0 {
            sleep(pause * turn).await;
        }
        one.await
    };
    join_all((0..).zip(moves).map(begin)).await
}

/// Moves a leadership of this node to a node that is ready, if possible to `successor`. Returns when it has moved, when no
/// node can take it, or when it takes too long.
pub async fn give_away(me: NodeId, group: &Group, liveness: &Liveness, successor: Option<NodeId>) {
    let takers = takers(me, group, liveness, successor);
    if takers.is_empty() {
        tracing::debug!(group = group.id(), "no other node can take over the leadership");
        return;
    }
    let until = Instant::now() + ARRIVES_WITHIN;
    for node in takers {
        if group.transfer_leader(node).await.is_err() {
            continue;
        }
        let mut leadership = group.leadership();
        let gone = tokio::time::timeout_at(until, leadership.wait_for(|now| !now.here)).await;
        if matches!(gone, Ok(Ok(_))) {
            return;
        }
    }
    tracing::info!(group = group.id(), "no node has taken over the leadership in time; an election will decide");
}

/// The nodes that can take a leadership over. `successor` comes first if it has almost all records, then those with the most
/// complete log. Nodes with little room come last.
fn takers(me: NodeId, group: &Group, liveness: &Liveness, successor: Option<NodeId>) -> Vec<NodeId> {
    let takes = |node| node != me && liveness.seen(node).is_some_and(|seen| seen.may_lead(group.id()));
    let is_low = |node| liveness.seen(node).is_some_and(|seen| seen.disk.is_low);
    let mut replicas = group.status().replicas;
    replicas.retain(|replica| takes(replica.node));
    replicas.sort_by_key(|replica| (is_low(replica.node), Some(replica.node) != successor || replica.lag > LAG_MAX, replica.lag));
    replicas.into_iter().map(|replica| replica.node).collect()
}

#[cfg(test)]
mod tests {
    use std::{collections::BTreeMap, pin::pin, sync::Arc};

    use quorus_node_base::net::AddressBook;
    use quorus_node_state::replica::{NoSink, ShardReplica};
    use quorus_proto::peer::ProbeResponse;
    use quorus_raft::{
        GroupConfig, Options, Peers,
        disk::{Disk, MemoryDisk},
    };

    use super::*;

    #[tokio::test]
    async fn only_a_node_that_stops_waits_until_another_one_can_lead() {
        let disk: Arc<dyn Disk> = Arc::new(MemoryDisk::new());
        let peers = Arc::new(Peers::new(Arc::new(AddressBook::new(BTreeMap::new()))));
        let host = Host::new(Options::default(), disk.clone(), peers).unwrap();
        let config = GroupConfig { group: 1, replica: 10, members: BTreeMap::from([(10, 1)]), shard_count: 1, initialize: true };
        let group = host.open(config, Box::new(ShardReplica::new(disk.clone(), 1, Box::new(NoSink)))).await.unwrap();
        group.leadership().wait_for(|now| now.here).await.unwrap();
        // This is refused until the first membership is committed.
        while group.add_learner(20, 2).await.is_err() {
            tokio::task::yield_now().await;
        }
        while group.status().replicas.is_empty() {
            tokio::task::yield_now().await;
        }
        let liveness = Liveness::default();
        liveness.note(2, Some(ProbeResponse { clock_outside: true, ..ProbeResponse::default() }));

        let balancer = Balancer { me: 1, host, system: SystemStore::open(disk).unwrap(), liveness, fitness: Fitness::default() };

        let mut waiting = pin!(balancer.wait_for_takers());
        assert!(futures::poll!(&mut waiting).is_pending(), "the clock of node 2 may be confirmed soon");
        let mut moving = pin!(balancer.give_all_away());
        assert!(futures::poll!(&mut moving).is_ready(), "node 1 goes on leading");
    }

    #[tokio::test(start_paused = true)]
    async fn moves_begin_one_by_one_and_do_not_wait_for_each_other() {
        for (count, every) in [(5, MOVE_EVERY), (100, ALL_BEGIN_WITHIN / 100)] {
            let began = Instant::now();
            let slow = |_| async move {
                let after = began.elapsed();
                sleep(Duration::from_secs(1)).await;
                after
            };
            let starts = one_by_one((0..count).map(slow).collect()).await;
            assert!(starts.windows(2).all(|two| two[1] > two[0]), "{starts:?}");
            assert!(starts[count - 1] <= every * u32::try_from(count).unwrap(), "{starts:?}");
        }
    }
}
