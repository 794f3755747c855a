//! Lets nodes die while groups are split, and judges which replica has which shards.
//!
//! Each split gets the next planned [`Crash`]. When the split reaches its phase, that becomes an ordinary kill or loss of power.
//! The phases are read from the disks after each step of the simulation.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    ops::ControlFlow,
    sync::Arc,
    time::Duration,
};

use quorus_chaos_base::random::Rng;
use quorus_node_state::system::{ClusterInfo, SYSTEM_GROUP, groups_needed};
use quorus_raft::{
    GroupId, NodeId, ReplicaId,
    disk::{Disk as _, Order, Table},
    stored_group, stored_shards,
};

use super::Feature;
use crate::{
    harvest,
    plan::{self, FaultKind, Planned, Target},
    scene::Scene,
    world::{World, net, node::Machine},
};

/// How often the disks are read while no split is due.
const LOOK_EVERY: Duration = Duration::from_millis(100);
/// A cluster that grows from three nodes to five has this number of splits.
const CRASHES: u64 = 4;

/// How far a split is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Phase {
    /// Group 0 has recorded the new group.
    Begun,
    /// A replica has applied the split.
    Applied,
    /// The new group has a leader.
    Elected,
    /// Group 0 has recorded the end of the split.
    Recorded,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Victim {
    SystemLeader,
    OldLeader,
    NewLeader,
    /// A follower of the old group that has not applied the split. It stays away until the log may be purged.
    Follower,
    /// All machines lose power.
    All,
}

/// Who dies when, with the name under which `seen:` counts it.
type Case = (&'static str, Phase, Victim);

const MISSES: Case = ("begun.follower", Phase::Begun, Victim::Follower);
const CASES: [Case; 10] = [
    ("begun.system_leader", Phase::Begun, Victim::SystemLeader),
    ("begun.old_leader", Phase::Begun, Victim::OldLeader),
    MISSES,
    ("applied.old_leader", Phase::Applied, Victim::OldLeader),
    ("applied.follower", Phase::Applied, Victim::Follower),
    ("applied.all", Phase::Applied, Victim::All),
    ("elected.new_leader", Phase::Elected, Victim::NewLeader),
    ("elected.all", Phase::Elected, Victim::All),
    ("recorded.system_leader", Phase::Recorded, Victim::SystemLeader),
    ("recorded.new_leader", Phase::Recorded, Victim::NewLeader),
];

/// A crash that waits for a split.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Crash {
    name: &'static str,
    phase: Phase,
    victim: Victim,
    /// With a loss of power, the number of unsynced batches that the disk keeps. None if only the process dies.
    kept: Option<usize>,
}

/// Draws the crashes of a seed.
pub(crate) fn draw(scene: &Scene, first: u64) -> Vec<Planned> {
    let mut dice = Rng::for_purpose(scene.seed, "splits");
    let crash = |id| {
        // A follower misses the split only in some of these cases, so they are more frequent.
        let (name, phase, victim) = if dice.percent(20) { MISSES } else { *dice.one_of(&CASES) };
        let kept = (victim == Victim::All || dice.percent(50)).then(|| plan::kept(&mut dice));
        let lasts = Duration::from_millis(if victim == Victim::Follower { dice.between(12_000, 20_000) } else { dice.between(300, 3_000) });
        Planned { id, at: Duration::ZERO, lasts, what: FaultKind::InSplit(Crash { name, phase, victim, kept }) }
    };
    (first..first + CRASHES).map(crash).filter(|crash| scene.features.has(Feature::Splits) && crash.lasts < scene.turmoil).collect()
}

/// Follows the splits of a run.
#[derive(Default)]
pub(crate) struct Splits {
    /// The crashes that no split has got yet.
    waiting: VecDeque<Planned>,
    /// The splits that have begun, by new group.
    begun: BTreeMap<GroupId, Split>,
    /// The record of the cluster, and the index of group 0 at which it was read.
    record: Option<(u64, Arc<ClusterInfo>)>,
    next_look: Duration,
    /// The crashes that have happened.
    crashed: Vec<Crash>,
    /// The replicas of new groups that no split has stored.
    missed: BTreeSet<(GroupId, ReplicaId)>,
}

struct Split {
    old: GroupId,
    /// The replicas of both groups.
    replicas: BTreeMap<ReplicaId, NodeId>,
    crash: Option<Planned>,
}

impl Splits {
    /// Keeps a crash for the next split that has none.
    pub(crate) fn expect(&mut self, crash: Planned) {
        self.waiting.push_back(crash);
    }

    /// Takes the crashes that have not happened.
    pub(crate) fn unused(&mut self) -> Vec<Planned> {
        self.begun.values_mut().filter_map(|split| split.crash.take()).chain(self.waiting.drain(..)).collect()
    }

    /// Returns the faults that have to begin now.
    pub(crate) fn look(&mut self, world: &World) -> anyhow::Result<Vec<Planned>> {
        let is_due = self.record.as_ref().is_some_and(|(_, cluster)| is_growing(cluster));
        if !world.scene.features.has(Feature::Splits) || (!is_due && world.elapsed() < self.next_look) {
            return Ok(Vec::new());
        }
        let Some(cluster) = self.read_record(world)? else { return Ok(Vec::new()) };
        for new in &cluster.new_groups {
            let (old, replicas) = (cluster.group_of(new - 1), cluster.placements[new].staying());
            self.begun.entry(*new).or_insert_with(|| {
                world.story.note(format_args!("group {new} is split off group {old}"));
                Split { old, replicas: replicas.collect(), crash: self.waiting.pop_front() }
            });
        }
        if world.elapsed() >= self.next_look {
            self.next_look = world.elapsed() + LOOK_EVERY;
            self.find_missed(world, &cluster)?;
        }
        let mut due = Vec::new();
        for (new, split) in &mut self.begun {
            let Some(Planned { id, at, lasts, what: FaultKind::InSplit(crash) }) = split.crash else { continue };
            if let Some(what) = split.fault(world, &cluster, *new, crash) {
                world.story.note(format_args!("the split of group {new} meets {crash:?}"));
                split.crash = None;
                self.crashed.push(crash);
                due.push(Planned { id, at, lasts, what });
            } else if crash.phase < Phase::Recorded && !cluster.new_groups.contains(new) {
                // Its victim was down until the end of this split.
                self.waiting.extend(split.crash.take());
            }
        }
        Ok(due)
    }

    fn read_record(&mut self, world: &World) -> anyhow::Result<Option<Arc<ClusterInfo>>> {
        let index = harvest::furthest_index(world, SYSTEM_GROUP)?;
        if self.record.as_ref().is_none_or(|(read_at, _)| *read_at < index) {
            self.record = world.record()?.map(|cluster| (index, cluster));
        }
        Ok(self.record.as_ref().map(|(_, cluster)| cluster.clone()))
    }

    /// Notes the nodes whose old replica has given up the shards of a new group, and that have no state of that group.
    fn find_missed(&mut self, world: &World, cluster: &ClusterInfo) -> anyhow::Result<()> {
        for (new, split) in &self.begun {
            for (replica, node) in &split.replicas {
                let is_recorded = cluster.replica_on(*new, *node).is_some_and(|(recorded, _)| recorded == *replica);
                let Some(machine) = world.machine_of(*node).filter(|_| is_recorded) else { continue };
                let view = world.disk(machine).view();
                let is_empty = matches!(quorus_raft::applied_state(&*view, *new), Ok(Some(state)) if state.derived.is_empty());
                if (is_empty || stored_group(&*view, *new)?.is_none()) && self.missed.insert((*new, *replica)) {
                    world.story.note(format_args!("{} has missed the split of group {new}", net::host(machine)));
                }
            }
        }
        Ok(())
    }

    /// What `seen:` counts.
    pub(crate) fn seen(&self, world: &World) -> anyhow::Result<Vec<(String, u64)>> {
        let Some(cluster) = world.record()?.filter(|_| world.scene.features.has(Feature::Splits)) else { return Ok(Vec::new()) };
        let cases = CASES.map(|(name, ..)| (format!("splits.{name}"), self.crashed.iter().filter(|crash| crash.name == name).count()));
        let sums = [
            ("splits".to_owned(), cluster.groups().count().saturating_sub(world.scene.groups as usize)),
            ("splits.missed".to_owned(), self.missed.len()),
            ("splits.power_losses".to_owned(), self.crashed.iter().filter(|crash| crash.kept.is_some()).count()),
        ];
        Ok(cases.into_iter().chain(sums).map(|(name, count)| (name, count as u64)).collect())
    }
}

impl Split {
    /// The fault that a crash becomes. None if the split has not reached its phase, or has ended, or if its victim is not running.
    fn fault(&self, world: &World, cluster: &ClusterInfo, new: GroupId, crash: Crash) -> Option<FaultKind> {
        let machine = |replica: ReplicaId| world.machine_of(*self.replicas.get(&replica)?);
        let leader = |group| harvest::elected(world, group).and_then(machine);
        let has_applied = |machine: &Machine| stored_group(&*machine.disk().view(), new).is_ok_and(|group| group == Some(new));
        let phase = if !cluster.new_groups.contains(&new) {
            Phase::Recorded
        } else if leader(new).is_some() {
            Phase::Elected
        } else if world.inhabited().any(has_applied) {
            Phase::Applied
        } else {
            Phase::Begun
        };
        if phase < crash.phase || (phase == Phase::Recorded && crash.phase != phase) {
            return None;
        }
        let victim = match crash.victim {
            Victim::All => return Some(FaultKind::PowerLossAll(crash.kept.unwrap_or(0))),
            Victim::SystemLeader => world.machine_of(harvest::elected(world, SYSTEM_GROUP)?),
            Victim::OldLeader => leader(self.old),
            Victim::NewLeader => leader(new),
            Victim::Follower => {
                let machines = self.replicas.keys().copied().filter_map(machine).filter(|number| world.is_up(&net::host(*number)));
                machines.rev().find(|number| Some(*number) != leader(self.old) && !has_applied(&world.machines[number]))
            }
        };
        let target = Target::Node(victim.filter(|machine| world.is_up(&net::host(*machine)))?);
        Some(crash.kept.map_or(FaultKind::Kill(target), |kept| FaultKind::PowerLoss(target, kept)))
    }
}

/// True if a split has not ended, or the nodes need more groups.
fn is_growing(cluster: &ClusterInfo) -> bool {
    let needed = groups_needed(cluster.nodes.len(), cluster.replication_factor).min(cluster.shard_count);
    !cluster.new_groups.is_empty() || cluster.groups().count() < needed as usize
}

/// What must never be on a disk: a shard that two replicas have, or rows of a shard that none has.
pub(crate) fn wrong_owners(world: &World, machine: &Machine) -> anyhow::Result<Vec<String>> {
    let (view, host) = (machine.disk().view(), net::host(machine.number));
    let (mut wrong, mut end) = (Vec::new(), 0);
    for shard in 1..=world.scene.shards {
        if stored_group(&*view, shard)? == Some(shard) {
            if shard < end {
                wrong.push(format!("{host} has shard {shard} in two replicas"));
            }
            end = end.max(stored_shards(&*view, shard)?.end);
        } else if shard >= end {
            view.scan(Table::State, &shard.to_be_bytes(), &(shard + 1).to_be_bytes(), Order::Forward, &mut |_, _| {
                wrong.push(format!("{host} has rows of shard {shard} without a replica"));
                ControlFlow::Break(())
            })?;
        }
    }
    Ok(wrong)
}

/// What keeps each shard from belonging to exactly one group: the one that is recorded, on each node with a replica of it.
pub(crate) fn unfinished(world: &World) -> anyhow::Result<Vec<String>> {
    let Some(cluster) = world.record()? else { return Ok(Vec::new()) };
    let mut missing = Vec::new();
    if is_growing(&cluster) {
        let (nodes, groups, new) = (cluster.nodes.len(), cluster.groups().count(), &cluster.new_groups);
        missing.push(format!("{nodes} nodes have {groups} groups, of which {new:?} are being split off"));
    }
    for machine in world.inhabited() {
        let (Some(node), view) = (machine.node(), machine.disk().view()) else { continue };
        for shard in 1..=cluster.shard_count {
            let wanted = Some(cluster.group_of(shard)).filter(|group| cluster.replica_on(*group, node).is_some());
            let found = stored_group(&*view, shard)?;
            if found != wanted {
                missing
                    .push(format!("{} has shard {shard} in group {found:?}, and should have it in {wanted:?}", net::host(machine.number)));
            }
        }
    }
    Ok(missing)
}
