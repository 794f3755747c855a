//! Injects the planned faults into the simulated world at their times, and heals them.

use std::{collections::BTreeMap, time::Duration};

use quorus_check::record::{Fault, FaultPhase};
use quorus_node_state::system::SYSTEM_GROUP;
use quorus_raft::disk::Disk as _;

use super::{KEEPS_ALL, World, links::Effect, net};
use crate::{
    features::{
        addresses,
        changes::Changes,
        minority, sickness,
        splits::{self, Splits},
    },
    harvest,
    plan::{CLOCK_JUMP, CUE_WITHIN, FaultKind, Planned, Target},
    scene,
};

/// The planned faults that have not begun, and those in force.
pub(crate) struct Nemesis {
    /// Simulated time from which the planned times are counted.
    began: Duration,
    coming: Vec<Planned>,
    in_force: BTreeMap<u64, InForce>,
    /// The crashes that wait for a cue.
    cued: Vec<Planned>,
    /// The fault that stays, while it waits until the cluster can do without a node.
    stays: Option<Planned>,
    changes: Changes,
    /// The splits of groups, and the crashes that wait for them.
    pub(crate) splits: Splits,
}

struct InForce {
    until: Duration,
    kind: &'static str,
    targets: Vec<String>,
    /// Hosts that the fault took down. They start again when it is over.
    down: Vec<String>,
}

/// The result of injecting a fault.
pub(crate) enum Begun {
    /// The fault is in force. The first list names its targets, the second the hosts that stay down
    /// until it is over.
    Lasting(Vec<String>, Vec<String>),
    /// The fault could not be injected, for the given reason.
    Not(String),
}

impl Nemesis {
    /// Counts the planned times from now on. With `only`, all other faults are left out.
    pub(crate) fn new(world: &World, only: Option<&[u64]>) -> Self {
        let chosen = |fault: &&Planned| only.is_none_or(|only| only.contains(&fault.id));
        let mut coming: Vec<Planned> = world.scene.faults.iter().filter(chosen).cloned().collect();
        coming.sort_by_key(|fault| std::cmp::Reverse((fault.at, fault.id)));
        Self {
            began: world.elapsed(),
            coming,
            in_force: BTreeMap::new(),
            cued: Vec::new(),
            stays: None,
            changes: Changes::default(),
            splits: Splits::default(),
        }
    }

    /// Ends and begins all faults that are due.
    pub(crate) fn look(&mut self, world: &mut World) -> anyhow::Result<()> {
        let now = world.elapsed();
        while let Some((id, fault)) = self.in_force.iter().find(|(_, fault)| fault.until <= now).map(|(id, fault)| (*id, fault.kind)) {
            self.end(world, id, fault);
        }
        while self.coming.last().is_some_and(|next| self.began + next.at <= now) {
            match self.coming.pop() {
                Some(next @ Planned { what: FaultKind::InSplit(_), .. }) => self.splits.expect(next),
                Some(next @ Planned { what: FaultKind::OnCue { .. }, .. }) => self.cued.push(next),
                Some(next @ Planned { what: FaultKind::StaysBroken { .. }, .. }) => self.stays = Some(next),
                Some(next) => self.begin(world, &next),
                None => {}
            }
        }
        for crash in self.splits.look(world)? {
            self.begin(world, &crash);
        }
        self.follow_cue(world);
        self.changes.look(world);
        if now.subsec_millis() == 0 {
            self.break_minority(world)?;
        }
        Ok(())
    }

    /// Turns a crash that has got its cue, or has waited long enough, into an ordinary one.
    fn follow_cue(&mut self, world: &World) {
        let (cue, now) = (world.story.take_cue(), world.elapsed() - self.began);
        let Some(&Planned { id, at, lasts, what: FaultKind::OnCue { delay, loses_power, otherwise } }) = self.cued.last() else { return };
        let Some(target) = cue.or((now >= at + CUE_WITHIN).then_some(otherwise)) else { return };
        self.cued.pop();
        let what = if loses_power { FaultKind::PowerLoss(target, 0) } else { FaultKind::Kill(target) };
        self.coming.push(Planned { id, at: now + delay, lasts, what });
        self.coming.sort_by_key(|fault| std::cmp::Reverse((fault.at, fault.id)));
    }

    /// Begins the fault that stays, if it is due and possible. Returns true if it has begun now.
    pub(crate) fn break_minority(&mut self, world: &mut World) -> anyhow::Result<bool> {
        let begins = self.stays.is_some() && !self.changes.has_drains() && minority::can_begin(world)?;
        if let Some(fault) = self.stays.take_if(|_| begins) {
            self.begin(world, &Planned { lasts: Duration::MAX, ..fault });
        }
        Ok(begins)
    }

    /// Ends the fault that has stayed.
    pub(crate) fn heal_minority(&mut self, world: &mut World) {
        world.broken = None;
        self.in_force.values_mut().for_each(|fault| fault.until = Duration::ZERO);
        self.heal(world);
    }

    /// Ends all faults but the one that stays, drops those that have not begun, and starts every host that is down.
    pub(crate) fn heal(&mut self, world: &mut World) {
        self.coming.clear();
        for unused in self.splits.unused() {
            self.begin(world, &unused);
        }
        while let Some((id, kind)) =
            self.in_force.iter().find(|(_, fault)| fault.until < Duration::MAX).map(|(id, fault)| (*id, fault.kind))
        {
            self.end(world, id, kind);
        }
        for host in world.scene.hosts() {
            world.bring_back(&host);
        }
    }

    fn end(&mut self, world: &mut World, id: u64, kind: &str) {
        let Some(fault) = self.in_force.remove(&id) else { return };
        world.links.clear(id);
        world.apply_links();
        if !self.changes.end(world, id) {
            return;
        }
        for host in &fault.down {
            world.bring_back(host);
        }
        if kind == addresses::STALE_NAMES {
            addresses::correct_names();
        }
        if ["disk-slow", "disk-hangs", "disk-full"].contains(&kind) {
            world
                .scene
                .machines()
                .filter(|machine| fault.targets.contains(&net::host(*machine)))
                .for_each(|machine| sickness::heal_disk(world, machine));
        }
        if kind == CLOCK_JUMP {
            for (number, machine) in world.machines.iter().filter(|(number, _)| fault.targets.contains(&net::host(**number))) {
                machine.clock.set(offset(world, *number));
            }
        }
        tell(world, id, kind, fault.targets, FaultPhase::Healed, Vec::new(), String::new());
    }

    fn begin(&mut self, world: &mut World, planned: &Planned) {
        let mut leaders = world.leaders();
        leaders.extend(harvest::elected(world, SYSTEM_GROUP).and_then(|node| Some((SYSTEM_GROUP, world.machine_of(node)?))));
        let begun = carry_out(world, &mut self.changes, planned, &leaders);
        let kind = planned.what.kind();
        match begun {
            Begun::Not(why) => tell(world, planned.id, kind, Vec::new(), FaultPhase::Skipped, Vec::new(), why),
            Begun::Lasting(targets, down) => {
                let led = |target: &String| {
                    leaders.iter().filter(|(_, node)| net::host(**node) == *target).map(|(shard, _)| *shard).collect::<Vec<_>>()
                };
                let led_shards = targets.iter().flat_map(led).collect();
                tell(world, planned.id, kind, targets.clone(), FaultPhase::Installed, led_shards, format!("{:?}", planned.what));
                let until = world.elapsed().saturating_add(planned.lasts);
                self.in_force.insert(planned.id, InForce { until, kind, targets, down });
            }
        }
    }
}

/// The offset of a machine's clock at the beginning of the run, in milliseconds.
fn offset(world: &World, machine: u64) -> i64 {
    world.scene.offsets.get(&machine).copied().unwrap_or_default()
}

fn tell(world: &World, id: u64, kind: &str, targets: Vec<String>, phase: FaultPhase, led_shards: Vec<u32>, note: String) {
    let at_us = u64::try_from(world.elapsed().as_micros()).unwrap_or(u64::MAX);
    world.story.fault(Fault { id, kind: kind.to_owned(), targets, phase, at_us, led_shards, note });
}

/// Injects a fault. Nodes are named by their machines.
fn carry_out(world: &mut World, changes: &mut Changes, planned: &Planned, leaders: &BTreeMap<u32, u64>) -> Begun {
    let (nodes, machines) = (world.scene.nodes, world.scene.machines());
    let resolve = |target: &Target| match target {
        Target::Node(node) => *node,
        Target::Leader(shard) => leaders.get(shard).copied().unwrap_or(1 + planned.id % nodes),
    };
    match &planned.what {
        FaultKind::Kill(node) => {
            let node = resolve(node);
            let begun = lose(world, &[node], KEEPS_ALL);
            if matches!(begun, Begun::Lasting(..)) {
                net::set_refusing(&net::host(node), true);
            }
            begun
        }
        FaultKind::PowerLoss(node, kept) => lose(world, &[resolve(node)], *kept),
        FaultKind::PowerLossAll(kept) => lose(world, &machines.collect::<Vec<_>>(), *kept),
        FaultKind::Drain(node) => {
            let node = resolve(node);
            if !world.is_up(&net::host(node)) {
                return Begun::Not("it is down".to_owned());
            }
            world.stop_in_order(node);
            Begun::Lasting(vec![net::host(node)], Vec::new())
        }
        FaultKind::DiskFails(node) => {
            let node = resolve(node);
            if !world.is_up(&net::host(node)) {
                return Begun::Not("it is down".to_owned());
            }
            world.fail_disk(node);
            Begun::Lasting(vec![net::host(node)], Vec::new())
        }
        FaultKind::ClockOffset(node, offset_ms) => {
            let node = resolve(node);
            world.machines[&node].clock.set(*offset_ms);
            Begun::Lasting(vec![net::host(node)], Vec::new())
        }
        FaultKind::ClockJump(node, by_ms) => {
            let node = resolve(node);
            world.machines[&node].clock.set(by_ms.saturating_add(offset(world, node)));
            Begun::Lasting(vec![net::host(node)], Vec::new())
        }
        FaultKind::Overload => {
            world.crowd.comes(planned.id, world.elapsed() + planned.lasts);
            Begun::Lasting(machines.map(net::host).collect(), Vec::new())
        }
        FaultKind::WorkerKill(worker) => {
            let host = scene::worker(*worker);
            if !world.is_up(&host) {
                return Begun::Not("it is down".to_owned());
            }
            world.take_down(&host, None);
            Begun::Lasting(vec![host.clone()], vec![host])
        }
        FaultKind::Isolate { node, from_all } => {
            let node = resolve(node);
            let others = if *from_all { world.scene.hosts() } else { machines.map(net::host).collect() };
            around(world, planned.id, &net::host(node), &others, Effect::Cut)
        }
        FaultKind::Pause(node) => {
            let (host, others) = (net::host(resolve(node)), world.scene.hosts());
            around(world, planned.id, &host, &others, Effect::Hold)
        }
        FaultKind::Slow(node, by) => {
            let (host, others) = (net::host(resolve(node)), world.scene.hosts());
            around(world, planned.id, &host, &others, Effect::Slow(*by))
        }
        FaultKind::WorkerCut(worker) => {
            let others: Vec<String> = machines.map(net::host).collect();
            around(world, planned.id, &scene::worker(*worker), &others, Effect::Cut)
        }
        FaultKind::WorkerPause(worker) => {
            let others: Vec<String> = machines.map(net::host).collect();
            around(world, planned.id, &scene::worker(*worker), &others, Effect::Hold)
        }
        FaultKind::WorkerCutFrom(worker, node) => {
            around(world, planned.id, &scene::worker(*worker), &[net::host(resolve(node))], Effect::Cut)
        }
        FaultKind::Partial(a, b) => {
            let (a, b) = two(resolve(a), *b, nodes);
            let begun = around(world, planned.id, &net::host(a), &[net::host(b)], Effect::Cut);
            with_targets(begun, vec![format!("link-{a}-{b}"), format!("link-{b}-{a}")])
        }
        FaultKind::OneWay(from, to) => {
            let (from, to) = two(resolve(from), *to, nodes);
            world.links.set(planned.id, vec![((net::host(from), net::host(to)), Effect::Cut)]);
            world.apply_links();
            Begun::Lasting(vec![format!("link-{from}-{to}")], Vec::new())
        }
        FaultKind::Partition(sides) => {
            let side = |node: u64| sides >> (node - 1) & 1;
            let across = |a: u64| {
                let others = machines.clone().filter(move |b| side(a) != side(*b));
                others.map(move |b| ((net::host(a), net::host(b)), Effect::Cut))
            };
            world.links.set(planned.id, machines.clone().flat_map(across).collect());
            world.apply_links();
            Begun::Lasting(machines.filter(|node| side(*node) == 1).map(net::host).collect(), Vec::new())
        }
        FaultKind::Sick(node, sickness) => {
            let node = resolve(node);
            sickness.begin(world, planned.id, node);
            Begun::Lasting(vec![net::host(node)], Vec::new())
        }
        FaultKind::Members(change) => changes.begin(world, planned, change, resolve),
        FaultKind::Region(outage) => outage.begin(world, planned.id),
        FaultKind::Addresses(change) => change.begin(world, resolve),
        FaultKind::Storage(trouble) => trouble.begin(world, planned),
        FaultKind::InSplit(_) => Begun::Not("no split has met it".to_owned()),
        FaultKind::OnCue { .. } => Begun::Not("it has had no cue".to_owned()),
        FaultKind::StaysBroken { node, is_dead } => {
            let node = resolve(node);
            let host = net::host(node);
            world.broken = Some(node);
            if !is_dead {
                return around(world, planned.id, &host, &machines.map(net::host).collect::<Vec<_>>(), Effect::Cut);
            }
            lose(world, &[node], KEEPS_ALL);
            world.keep_broken_down();
            Begun::Lasting(vec![host.clone()], vec![host])
        }
    }
}

fn with_targets(begun: Begun, targets: Vec<String>) -> Begun {
    match begun {
        Begun::Lasting(_, down) => Begun::Lasting(targets, down),
        not => not,
    }
}

/// The two nodes, or `a` and its successor if both are the same.
fn two(a: u64, b: u64, nodes: u64) -> (u64, u64) {
    if a == b { (a, 1 + b % nodes) } else { (a, b) }
}

fn around(world: &mut World, fault: u64, host: &str, others: &[String], effect: Effect) -> Begun {
    let others = others.iter().filter(|other| *other != host);
    let both = |other: &String| [((host.to_owned(), other.clone()), effect), ((other.clone(), host.to_owned()), effect)];
    world.links.set(fault, others.flat_map(both).collect());
    world.apply_links();
    Begun::Lasting(vec![host.to_owned()], Vec::new())
}

/// Crashes nodes. Of the batches that were not synced, each disk keeps the first `kept`.
pub(crate) fn lose(world: &mut World, nodes: &[u64], kept: usize) -> Begun {
    let hosts: Vec<(u64, String)> = nodes.iter().map(|node| (*node, net::host(*node))).filter(|(_, host)| world.is_up(host)).collect();
    if hosts.is_empty() {
        return Begun::Not("it is down".to_owned());
    }
    for (node, host) in &hosts {
        world.take_down(host, None);
        let disk = world.disk(*node);
        let unsynced = disk.unsynced_batches();
        disk.crash_keeping(kept);
        world.story.note(format_args!("{host} is gone; of {unsynced} unsynced batches {} were kept", kept.min(unsynced)));
        look_at_logs(world, *node);
        for wrong in splits::wrong_owners(world, &world.machines[node]).unwrap_or_else(|error| vec![format!("{error:#}")]) {
            world.story.find(format!("owned: {wrong}"));
        }
    }
    let hosts: Vec<String> = hosts.into_iter().map(|(_, host)| host).collect();
    Begun::Lasting(hosts.clone(), hosts)
}

/// Checks on the disk of a crashed node that every applied state has the log entries that it is
/// based on.
fn look_at_logs(world: &World, node: u64) {
    if !world.scene.has_whole_logs() {
        return;
    }
    let view = world.disk(node).view();
    // The log of a group that was split off begins late, so its replicas get snapshots.
    for group in world.scene.first_groups() {
        match quorus_raft::log_holds_state(&*view, group) {
            Ok(true) => {}
            Ok(false) => world.story.find(format!("durable: node {node} has applied state of group {group} without its log")),
            Err(error) => world.story.find(format!("durable: group {group} on the disk of node {node}: {error}")),
        }
    }
}
