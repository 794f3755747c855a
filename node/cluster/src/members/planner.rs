//! Begins the planned splits of groups and moves of replicas, on the node that leads group 0.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;
use quorus_node_base::{crash_point, crash_point::CrashPoint, tasks::Restartable};
use quorus_node_state::system::{ClusterInfo, MembersChange, NodeState, Place, SYSTEM_GROUP, SystemCommand, SystemPort, SystemStore};
use quorus_raft::{GroupId, GroupStatus, Host, NodeId};
use tokio_util::sync::CancellationToken;

use super::{
    Health, Move, Rules,
    plan::{moves, stuck},
    regions::{Gauges, Lag, Lags},
    splits,
    survival::{self, Condition, Losses},
};
use crate::{fitness::Fitness, liveness::Liveness};

/// Pause between two checks of the plan.
const LOOK_EVERY: Duration = Duration::from_millis(500);
/// A node must have answered for this long before it gets replicas, because one that restarts again and
/// again would not keep them.
const STEADY_FOR: Duration = Duration::from_secs(2);
/// How many copies to the same node are under way at a time.
const COPIES_TO_NODE_MAX: usize = 4;

/// Plans the moves of replicas. Cheap to clone.
#[derive(Clone)]
pub struct Planner {
    inner: Arc<Inner>,
}

struct Inner {
    me: NodeId,
    boot_id: u128,
    liveness: Liveness,
    fitness: Fitness,
    port: SystemPort,
    rules: Rules,
    lags: Mutex<Lags>,
    gauges: Mutex<Gauges>,
}

impl Planner {
    /// Creates the planner of a node. `boot_id` is that of this process.
    pub fn new(me: NodeId, boot_id: u128, liveness: Liveness, fitness: Fitness, port: SystemPort, rules: Rules) -> Self {
        Self { inner: Arc::new(Inner { me, boot_id, liveness, fitness, port, rules, lags: Mutex::default(), gauges: Mutex::default() }) }
    }

    /// Returns the health of a node, which can also be this one.
    pub fn health(&self, node: NodeId) -> Health {
        let Inner { me, boot_id, liveness, fitness, .. } = &*self.inner;
        if node == *me {
            return Health { silent_for: None, damaged_shards: fitness.damaged(), data: fitness.data(), boot_id: Some(*boot_id) };
        }
        match liveness.seen(node) {
            Some(seen) => Health { silent_for: None, damaged_shards: seen.damaged_shards, data: seen.data, boot_id: Some(seen.boot_id) },
            None => {
                let silent_for = liveness.silent_since(node).map_or(Duration::ZERO, |since| since.elapsed());
                Health { silent_for: Some(silent_for), ..Health::default() }
            }
        }
    }

    /// The boot id of a node's process; `None` if the node does not answer.
    pub fn boot_id(&self, node: NodeId) -> Option<u128> {
        let Inner { me, boot_id, liveness, .. } = &*self.inner;
        if node == *me { Some(*boot_id) } else { liveness.seen(node).map(|seen| seen.boot_id) }
    }

    /// All moves of replicas that have begun, or will, as far as this node knows.
    pub fn moves(&self, cluster: &ClusterInfo) -> Vec<Move> {
        moves(cluster, |node| self.health(node), self.inner.rules)
    }

    /// How many splits of groups have begun, or will, as far as this node knows.
    pub fn splits_pending(&self, cluster: &ClusterInfo) -> usize {
        if cluster.nodes_awaited > 0 { 0 } else { cluster.new_groups.len() + splits::lacking(cluster, &|node| self.health(node)) }
    }

    /// What the loss of each region and zone would stop now, as far as this node knows.
    pub fn losses(&self, cluster: &ClusterInfo, host: &Host) -> Losses {
        if cluster.nodes_awaited > 0 || cluster.places().is_empty() {
            return Losses::new();
        }
        survival::losses(cluster, &self.condition(cluster, host))
    }

    /// The regions and zones whose loss is survived now, but not once a node is drained and stopped, or has left.
    pub fn endangered(&self, cluster: &ClusterInfo, host: &Host, node: NodeId, state: NodeState) -> Vec<Place> {
        survival::endangered(cluster, &self.condition(cluster, host), (node, state), |node| self.health(node), self.inner.rules)
    }

    /// The groups that would have no majority without a region, and without those that are drained.
    pub fn stopped_without(&self, cluster: &ClusterInfo, host: &Host, region: &str) -> Vec<GroupId> {
        survival::stopped_without(cluster, &self.condition(cluster, host), region)
    }

    /// How far the other replicas of a group are behind this one. Empty unless this node leads the group.
    pub fn lags(&self, group: GroupId, status: &GroupStatus) -> Vec<Lag> {
        self.inner.lags.lock().of(group, status)
    }

    fn condition(&self, cluster: &ClusterInfo, host: &Host) -> Condition {
        let Inner { me, liveness, fitness, .. } = &*self.inner;
        let working = cluster.nodes.keys().filter_map(|node| {
            let own = (node == me).then(|| (fitness.disk(), fitness.damaged()));
            let (disk, damaged) = own.or_else(|| liveness.seen(*node).map(|seen| (seen.disk, seen.damaged_shards)))?;
            (!disk.hangs).then_some((*node, damaged))
        });
        let reach = liveness.reach(*me, host);
        let broken_links = cluster.nodes.keys().flat_map(|from| reach.missed_by(*from).into_iter().map(|to| (*from, to)));
        let system_voters = host.group(SYSTEM_GROUP).into_iter().flat_map(|group| group.status().voters).map(|(_, node)| node);
        Condition { system_voters: system_voters.collect(), working: working.collect(), broken_links: broken_links.collect() }
    }

    /// Updates the metrics of regions and zones, and the lags between two regions.
    fn observe(&self, cluster: &ClusterInfo, host: &Host) {
        let losses = self.losses(cluster, host);
        self.inner.gauges.lock().show(&losses, cluster.majority_region());
        let groups = cluster.two_regions().into_iter().flat_map(|_| host.groups());
        let led: Vec<_> = groups.filter(|group| group.leadership().borrow().here).map(|group| (group.id(), group.status())).collect();
        self.inner.lags.lock().note(&led);
    }

    /// Applies a change of the members.
    ///
    /// # Errors
    /// The same as those of [`SystemPort::propose`].
    pub async fn change(&self, change: MembersChange) -> Result<(), tonic::Status> {
        self.inner.port.propose(&SystemCommand::ChangeMembers(change)).await.map(drop)
    }

    /// Plans moves of replicas until `stop` is cancelled.
    pub fn start(&self, host: Host, system: SystemStore, stop: CancellationToken) {
        host.tasks().restartable(Restartable::Planner, &stop, (self.clone(), host.clone(), system), |(planner, host, system)| {
            Box::pin(async move {
                loop {
                    tokio::time::sleep(LOOK_EVERY).await;
                    if let Some(cluster) = system.cluster() {
                        planner.observe(&cluster, host);
                    }
                    let leads = host.group(SYSTEM_GROUP).filter(|group| group.leadership().borrow().here);
                    let Some((group, cluster)) = leads.zip(system.cluster()) else {
                        continue;
                    };
                    let voters: Vec<NodeId> = group.status().voters.into_iter().map(|(_, node)| node).collect();
                    for change in planner.changes(&cluster, &voters) {
                        tracing::info!(?change, "changes the members of the cluster");
                        let point = match change {
                            MembersChange::BeginMove { .. } => Some(CrashPoint::MoveBegun),
                            MembersChange::BeginSplit { .. } => Some(CrashPoint::SplitBegun),
                            _ => None,
                        };
                        if let Err(status) = planner.change(change).await {
                            tracing::debug!(%status, "the members are not changed now");
                            break;
                        }
                        if let Some(point) = point {
                            crash_point::reached(point);
                        }
                    }
                }
            })
        });
    }

    /// The changes that can be made now. `system_voters` are the nodes that vote in group 0.
    fn changes(&self, cluster: &ClusterInfo, system_voters: &[NodeId]) -> Vec<MembersChange> {
        if cluster.nodes_awaited > 0 {
            // A node that lost its data folder and joined again has a new number. Its old number is being
            // removed, and no node answers for it.
            let mut staying = cluster.nodes.iter().filter(|(_, info)| info.state != NodeState::Removing).map(|(node, _)| *node);
            let are_enough = staying.clone().count() >= cluster.nodes_awaited as usize;
            let all_there = are_enough && staying.all(|node| self.is_steady(node));
            return if all_there { vec![MembersChange::PlaceShards] } else { Vec::new() };
        }
        let mut changes = Vec::new();
        for (node, info) in &cluster.nodes {
            match info.state {
                NodeState::Drained { boot_id } if self.boot_id(*node).is_some_and(|now| now != boot_id && now != 0) => {
                    changes.push(MembersChange::EndDrain { node: *node, boot_id });
                }
                NodeState::Removing => {
                    let has_replica = cluster.groups().any(|(shard, _)| cluster.replica_on(shard, *node).is_some());
                    if !has_replica && !system_voters.contains(node) {
                        changes.push(MembersChange::RemoveNode { node: *node });
                    }
                }
                _ => {}
            }
        }
        let is_stuck = stuck(cluster, |node| self.health(node)).into_iter();
        changes.extend(is_stuck.map(|(shard, epoch)| MembersChange::CancelMove { shard, epoch }));

        // A node that has only just come may be gone again soon, and groups are never merged.
        let steady = |node| match self.health(node) {
            Health { silent_for: None, .. } if !self.is_steady(node) => Health { silent_for: Some(Duration::ZERO), ..Health::default() },
            health => health,
        };
        changes.extend(splits::due(cluster, &steady).into_iter().map(|at| MembersChange::BeginSplit { at }));

        let planned = moves(cluster, |node| self.health(node), self.inner.rules);
        let mut copies: BTreeMap<NodeId, usize> = BTreeMap::new();
        for to in planned.iter().filter(|planned| planned.begun).filter_map(|planned| planned.to) {
            *copies.entry(to).or_default() += 1;
        }
        // The moves of a shard's replicas follow each other, so the next one can't begin if one was left out.
        let mut left_out = BTreeSet::new();
        for planned in planned.into_iter().filter(Move::is_due) {
            if left_out.contains(&planned.shard) {
                continue;
            }
            if let Some(to) = planned.to {
                let copies = copies.entry(to).or_default();
                if *copies >= COPIES_TO_NODE_MAX || !self.is_steady(to) {
                    left_out.insert(planned.shard);
                    continue;
                }
                *copies += 1;
            }
            let Move { shard, epoch, from, to, .. } = planned;
            changes.push(MembersChange::BeginMove { shard, epoch, to, replaces: from.map(|(replica, _)| replica) });
        }
        changes
    }

    fn is_steady(&self, node: NodeId) -> bool {
        let Inner { me, liveness, .. } = &*self.inner;
        node == *me || liveness.seen(node).is_some_and(|seen| seen.since.elapsed() >= STEADY_FOR)
    }
}
