//! Carries out the planned changes of the cluster's members, and the faults that hit nodes meanwhile.
//!
//! Invariant: no change takes a replica away that the cluster can't do without. A disk is emptied only
//! while every other replica is where it belongs.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    time::Duration,
};

use quorus_node_base::folder::Progress;
use quorus_node_state::system::SYSTEM_GROUP;
use quorus_raft::{
    NodeId,
    disk::{Disk as _, MemoryDisk, Table},
};
use quorus_sdk::v1::NodeChange;

use super::{
    members::Change,
    operator::{Order, Subject},
    settled,
};
use crate::{
    harvest,
    plan::{FaultKind, Planned, Target},
    world::{
        KEEPS_ALL, World,
        nemesis::{Begun, lose},
        net, node,
    },
};

/// How often the record of the cluster is searched for moves.
const LOOK_EVERY: Duration = Duration::from_millis(100);
/// How often all disks are copied. A node that is started with an old copy gets the last but one.
const COPY_EVERY: Duration = Duration::from_secs(5);
/// How long nodes are down that died during a move.
const DOWN_FOR: Duration = Duration::from_secs(2);

/// The changes that are under way. The numbers are those of their faults.
#[derive(Default)]
pub(crate) struct Changes {
    next_look: Duration,
    next_copy: Duration,
    /// Copies of the disks, by machine.
    copies: BTreeMap<u64, MemoryDisk>,
    older_copies: BTreeMap<u64, MemoryDisk>,
    drained: BTreeMap<u64, Subject>,
    crashes: BTreeMap<u64, Crashes>,
}

/// Crashes that wait for moves.
struct Crashes {
    /// How long after a move was noticed each of them happens.
    delays: VecDeque<Duration>,
    /// The next crash and the shard that moves, once one does.
    next: Option<(Duration, u32)>,
}

impl Changes {
    /// Begins a change. `machine_of` finds the machine of a target.
    pub(crate) fn begin(&mut self, world: &mut World, planned: &Planned, change: &Change, machine_of: impl Fn(&Target) -> u64) -> Begun {
        if world.broken.is_some() {
            return Begun::Not("a node stays broken, so all others are needed".to_owned());
        }
        match change {
            Change::Join(machine) => {
                if !world.join(*machine) {
                    return Begun::Not("it has a node already".to_owned());
                }
                Begun::Lasting(vec![net::host(*machine)], Vec::new())
            }
            Change::Remove(target) => match order(world, planned, machine_of(target), NodeChange::Remove) {
                Ok((_, host)) => Begun::Lasting(vec![host], Vec::new()),
                Err(why) => Begun::Not(why),
            },
            Change::Drain(target) => match order(world, planned, machine_of(target), NodeChange::Drain) {
                Ok((node, host)) => {
                    self.drained.insert(planned.id, Subject::Node(node));
                    Begun::Lasting(vec![host], Vec::new())
                }
                Err(why) => Begun::Not(why),
            },
            Change::DrainRegion(region) => {
                let subject = Subject::Region(region);
                world.orders.give(Order { subject, change: NodeChange::Drain, until: Some(world.elapsed() + planned.lasts), heals: None });
                self.drained.insert(planned.id, subject);
                let is_there = |host: &String| world.scene.regions.as_ref().and_then(|regions| regions.of(host)) == Some(region);
                Begun::Lasting(world.scene.machines().map(net::host).filter(is_there).collect(), Vec::new())
            }
            Change::Replace(target) => {
                let machine = machine_of(target);
                let begun = lose(world, &[machine], KEEPS_ALL);
                if matches!(begun, Begun::Lasting(..)) {
                    // This fails if the machine's node has not joined yet. Then there is nothing to replace.
                    order(world, planned, machine, NodeChange::Replace).ok();
                }
                begun
            }
            Change::EmptyDisk(target, down_for) => empty_disk(world, machine_of(target), *down_for),
            Change::OldCopy(target) => self.old_copy(world, machine_of(target)),
            Change::CrashInMove(delays) => {
                self.crashes.insert(planned.id, Crashes { delays: delays.iter().copied().collect(), next: None });
                Begun::Lasting(Vec::new(), Vec::new())
            }
        }
    }

    /// True if a drain is still to be ended.
    pub(crate) fn has_drains(&self) -> bool {
        !self.drained.is_empty()
    }

    /// Ends a change. Returns false for a drain, which lasts until the cluster has accepted the operator's `undrain`.
    pub(crate) fn end(&mut self, world: &World, fault: u64) -> bool {
        self.crashes.remove(&fault);
        let Some(subject) = self.drained.remove(&fault) else { return true };
        world.orders.give(Order { subject, change: NodeChange::Undrain, until: None, heals: Some(fault) });
        false
    }

    /// Copies the disks, and lets nodes die while replicas move.
    pub(crate) fn look(&mut self, world: &mut World) {
        let now = world.elapsed();
        if world.scene.members.is_none() || now < self.next_look {
            return;
        }
        self.next_look = now + LOOK_EVERY;
        let needs_copies = world.scene.faults.iter().any(|fault| matches!(fault.what, FaultKind::Members(Change::OldCopy(_))));
        if needs_copies && now >= self.next_copy {
            self.next_copy = now + COPY_EVERY;
            let latest = world.inhabited().filter(|machine| !machine.has_old_copy());
            let copies = latest.map(|machine| (machine.number, machine.disk().copy())).collect();
            self.older_copies = std::mem::replace(&mut self.copies, copies);
        }
        for crashes in self.crashes.values_mut() {
            crashes.look(world, now);
        }
    }

    /// Starts a node with an old copy of its disk, if all others know that it is old.
    fn old_copy(&mut self, world: &mut World, machine: u64) -> Begun {
        let Some(copy) = self.older_copies.remove(&machine) else { return Begun::Not("there is no copy of its disk".to_owned()) };
        if !is_known_as_old(world, machine, &copy) {
            return Begun::Not("not all other nodes know of more than the copy has".to_owned());
        }
        let begun = lose(world, &[machine], KEEPS_ALL);
        if let Begun::Lasting(targets, _) = begun {
            world.machines[&machine].go_back_to(copy);
            world.bring_back(&net::host(machine));
            return Begun::Lasting(targets, Vec::new());
        }
        begun
    }
}

/// Tells the operator to change the node on a machine, and to give up when the fault is over. Returns the
/// node and its host, or why the node can't be changed.
fn order(world: &World, planned: &Planned, machine: u64, change: NodeChange) -> Result<(NodeId, String), String> {
    let node = world.machines[&machine].node().ok_or("it has not joined yet")?;
    let until = Some(world.elapsed() + planned.lasts);
    world.orders.give(Order { subject: Subject::Node(node), change, until, heals: None });
    Ok((node, net::host(machine)))
}

fn empty_disk(world: &mut World, machine: u64, down_for: Duration) -> Begun {
    match settled::missing(world) {
        Ok(missing) if missing.is_empty() => {}
        Ok(missing) => return Begun::Not(format!("its replicas may be needed: {}", missing.join("; "))),
        Err(error) => return Begun::Not(format!("its replicas may be needed: {error:#}")),
    }
    let begun = lose(world, &[machine], KEEPS_ALL);
    if let Begun::Lasting(targets, _) = begun {
        world.machines[&machine].empty();
        world.bring_back_at(&net::host(machine), world.elapsed() + down_for);
        return Begun::Lasting(targets, Vec::new());
    }
    begun
}

/// True if every other node has stored that the disk of a machine was further than this copy, and would
/// still know it after a loss of power. Only then must the copy be refused whoever is there.
fn is_known_as_old(world: &World, machine: u64, copy: &MemoryDisk) -> bool {
    let Some(node) = node::node_of(copy).filter(|node| world.machines[&machine].node() == Some(*node)) else { return false };
    // The key of what a node has heard of another one, see `quorus_node_base::folder`.
    let key = [&u32::MAX.to_be_bytes()[..], format!("heard/{node}").as_bytes()].concat();
    world.inhabited().filter(|other| other.number != machine).all(|other| {
        let heard = other.disk().copy().get(Table::Meta, &key).ok().flatten();
        let heard = heard.and_then(|text| Progress::decode(std::str::from_utf8(&text).ok()?));
        heard.is_some_and(|heard| heard.synced > copy.synced())
    })
}

impl Crashes {
    fn look(&mut self, world: &mut World, now: Duration) {
        match self.next {
            None => {
                let Some(delay) = self.delays.front().copied() else { return };
                let Ok(Some(cluster)) = world.record() else { return };
                if let Some((shard, _)) = cluster.groups().find(|(_, placement)| placement.is_moving()) {
                    self.delays.pop_front();
                    self.next = Some((now + delay, shard));
                }
            }
            Some((at, shard)) if at <= now => {
                self.next = None;
                let system_leader = harvest::elected(world, SYSTEM_GROUP).and_then(|node| world.machine_of(node));
                let leaders: BTreeSet<u64> = system_leader.into_iter().chain(world.leaders().get(&shard).copied()).collect();
                world.story.note(format_args!("the leaders of group 0 and of shard {shard}, which moves, die: machines {leaders:?}"));
                for machine in leaders {
                    if let Begun::Lasting(..) = lose(world, &[machine], KEEPS_ALL) {
                        world.story.incident("kill", &net::host(machine));
                        net::set_refusing(&net::host(machine), true);
                        world.bring_back_at(&net::host(machine), now + DOWN_FOR);
                    }
                }
            }
            Some(_) => {}
        }
    }
}
