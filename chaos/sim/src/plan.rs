//! Draws the faults of a seed.

use std::{collections::BTreeMap, fmt, time::Duration};

use quorus_chaos_base::random::Rng;

use super::{
    features::{
        addresses::{self, AddressChange},
        members::{self, Change},
        minority,
        regions::{self, Outage},
        sickness::{self, Sickness},
        splits::{self, Crash},
        storage::{self, Trouble},
    },
    scene::{OFFSET_MAX_MS, Scene},
};

/// A planned fault.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Planned {
    /// Its number in the plan. It stays the same if other faults are left out.
    pub(super) id: u64,
    /// When the fault begins, counted from the time at which the cluster is up.
    pub(super) at: Duration,
    /// How long the fault lasts.
    pub(super) lasts: Duration,
    /// What the fault does.
    pub(super) what: FaultKind,
}

/// The node that a fault hits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Target {
    /// The node on this machine.
    Node(u64),
    /// The node that leads this shard, or group 0, when the fault begins. If no leader is known,
    /// the number of the fault selects a node.
    Leader(u32),
}

/// The kinds of faults, with their parameters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum FaultKind {
    /// The process dies. All its writes are there when it starts again.
    Kill(Target),
    /// The machine loses power. Of the batches that were not synced, the disk keeps the first so
    /// many.
    PowerLoss(Target, usize),
    /// All machines lose power at once. Each disk keeps the first so many unsynced batches.
    PowerLossAll(usize),
    /// The node is asked to stop, shuts down in order, and starts again.
    Drain(Target),
    /// The node is cut off from the other nodes and, with `from_all`, from all other hosts.
    Isolate {
        /// The node that is cut off.
        node: Target,
        /// True if clients and workers can't reach the node, either.
        from_all: bool,
    },
    /// The nodes are split into two parts. Bit `n - 1` says in which part node `n` is.
    Partition(u64),
    /// Messages from the first node to the second are lost.
    OneWay(Target, u64),
    /// Messages between two nodes are lost in both directions.
    Partial(Target, u64),
    /// The node seems to stand still: its messages are held in both directions until the fault is
    /// over.
    Pause(Target),
    /// Every message to and from the node takes this long.
    Slow(Target, Duration),
    /// Writes to the disk fail. The node must stop by itself, and starts again with a working disk.
    DiskFails(Target),
    /// The clock is off by so many milliseconds from here on, within the clock bound.
    ClockOffset(Target, i64),
    /// The clock is off by so many milliseconds, far more than the clock bound, until the fault is
    /// over.
    ClockJump(Target, i64),
    /// Far more clients start runs than the nodes have capacity for.
    Overload,
    /// A worker dies with all its tasks, and starts again as another incarnation.
    WorkerKill(u64),
    /// A worker can't reach any node.
    WorkerCut(u64),
    /// A worker can't reach one node.
    WorkerCutFrom(u64, Target),
    /// A worker seems to stand still: its messages are held until the fault is over.
    WorkerPause(u64),
    /// The members of the cluster change.
    Members(Change),
    /// A whole region fails.
    Region(Outage),
    /// The addresses of nodes change.
    Addresses(AddressChange),
    /// The storage of the backup fails or is slow.
    Storage(Trouble),
    /// A node dies at some phase of the next split, whenever that is.
    InSplit(Crash),
    /// A node is sick, but alive.
    Sick(Target, Sickness),
    /// A crash that waits for the cue of an activity, and hits its node after a delay. Without a cue, it hits `otherwise`.
    OnCue { delay: Duration, loses_power: bool, otherwise: Target },
    /// A node dies, or is cut off from the other nodes. That is not healed with the other faults.
    StaysBroken { node: Target, is_dead: bool },
}

impl FaultKind {
    /// The name that the catalogue of faults uses.
    pub(super) fn kind(&self) -> &'static str {
        match self {
            Self::Kill(_) => "kill",
            Self::PowerLoss(..) => "power-loss",
            Self::PowerLossAll(_) => "power-loss-all",
            Self::Drain(_) => "drain",
            Self::Isolate { .. } => "isolate",
            Self::Partition(_) => "partition",
            Self::OneWay(..) => "one-way",
            Self::Partial(..) => "partial",
            Self::Pause(_) => "pause",
            Self::Slow(..) => "slow",
            Self::DiskFails(_) => "disk-fails",
            Self::ClockOffset(..) => "clock-offset",
            Self::ClockJump(..) => CLOCK_JUMP,
            Self::Overload => OVERLOAD,
            Self::WorkerKill(_) => "worker-kill",
            Self::WorkerCut(_) => "worker-cut",
            Self::WorkerCutFrom(..) => "worker-cut-from",
            Self::WorkerPause(_) => "worker-pause",
            Self::Members(change) => change.kind(),
            Self::Region(outage) => outage.kind(),
            Self::Addresses(change) => change.kind(),
            Self::Storage(trouble) => trouble.kind(),
            Self::InSplit(_) => "crash-in-split",
            Self::Sick(_, sickness) => sickness.kind(),
            Self::OnCue { .. } => "crash-on-cue",
            Self::StaysBroken { is_dead: true, .. } => "kill",
            Self::StaysBroken { is_dead: false, .. } => "isolate",
        }
    }
}

impl fmt::Display for Planned {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} at {:.1?} for {:.1?}: {} {:?}", self.id, self.at, self.lasts, self.what.kind(), self.what)
    }
}

/// Kind of a clock outside of the clock bound, as the catalogue of faults names it.
pub(super) const CLOCK_JUMP: &str = "clock-jump";
/// Kind of an overload, as the catalogue of faults names it.
pub(super) const OVERLOAD: &str = "overload";

/// Draws a fault of one kind.
type Draw = fn(&Scene, &mut Rng) -> FaultKind;

/// The faults of nodes. What a seed draws depends on the names, since they order the kinds.
const OF_NODES: [(&str, Draw); 12] = [
    ("kill", |scene, dice| FaultKind::Kill(node(scene, dice))),
    ("power-loss", |scene, dice| FaultKind::PowerLoss(node(scene, dice), kept(dice))),
    ("power-loss-all", |_, dice| FaultKind::PowerLossAll(kept(dice))),
    ("drain", |scene, dice| FaultKind::Drain(node(scene, dice))),
    ("isolate", |scene, dice| FaultKind::Isolate { node: node(scene, dice), from_all: dice.percent(50) }),
    ("partition", |scene, dice| FaultKind::Partition(dice.between(1, (1 << scene.nodes) - 2))),
    ("one-way", |scene, dice| FaultKind::OneWay(node(scene, dice), dice.between(1, scene.nodes))),
    ("partial", |scene, dice| FaultKind::Partial(node(scene, dice), dice.between(1, scene.nodes))),
    ("pause", |scene, dice| FaultKind::Pause(node(scene, dice))),
    ("slow", |scene, dice| FaultKind::Slow(node(scene, dice), Duration::from_millis(dice.between(50, 1500)))),
    ("disk-fails", |scene, dice| FaultKind::DiskFails(node(scene, dice))),
    ("clock-offset", |scene, dice| {
        FaultKind::ClockOffset(node(scene, dice), dice.between(0, 2 * OFFSET_MAX_MS.unsigned_abs()).cast_signed() - OFFSET_MAX_MS)
    }),
];
const OF_WORKERS: [(&str, Draw); 4] = [
    ("worker-kill", |scene, dice| FaultKind::WorkerKill(dice.between(1, scene.workers))),
    ("worker-cut", |scene, dice| FaultKind::WorkerCut(dice.between(1, scene.workers))),
    ("worker-cut-from", |scene, dice| FaultKind::WorkerCutFrom(dice.between(1, scene.workers), node(scene, dice))),
    ("worker-pause", |scene, dice| FaultKind::WorkerPause(dice.between(1, scene.workers))),
];

/// Time after the last fault in which its consequences can show.
pub(super) const QUIET_END: Duration = Duration::from_secs(5);
/// The longest fault of a gentle run, in milliseconds.
pub(super) const GENTLE_MS: u64 = 6_000;
/// Pause between two faults of a gentle run, in milliseconds, in which workers renew their leases.
const GENTLE_GAP_MS: u64 = 15_000;

/// A seed has at least so many ordinary faults, however short it is.
const FAULTS_MIN: usize = 3;
/// The longest time that a crash waits for a cue.
pub(super) const CUE_WITHIN: Duration = Duration::from_secs(10);

/// A fault without its id: when it begins, how long it lasts, and what it does.
pub(super) type Wanted = (Duration, Duration, FaultKind);

/// Draws the faults of a run, in the order of their ids. `more` draws those of the activities.
pub(super) fn draw(scene: &Scene, more: impl Fn(&Scene) -> Vec<Wanted>) -> Vec<Planned> {
    let sickness = sickness::first(scene);
    let delay = if sickness.is_some() { sickness::ALONE_FOR } else { Duration::ZERO };
    let scene = &Scene { turmoil: scene.turmoil - delay, ..scene.clone() };
    let mut faults = ordinary(scene);
    for draw in
        [clock_jumps, overloads, drains, cued, members::draw, regions::draw, addresses::draw, storage::draw, splits::draw, sickness::draw]
    {
        faults.extend(draw(scene, faults.len() as u64 + 1));
    }
    faults.extend(minority::draw(scene, faults.len() as u64 + 1));
    faults.extend((faults.len() as u64 + 1..).zip(more(scene)).map(|(id, (at, lasts, what))| Planned { id, at, lasts, what }));
    faults.iter_mut().for_each(|fault| fault.at += delay);
    faults.extend(sickness.map(|what| Planned { id: faults.len() as u64 + 1, at: Duration::ZERO, lasts: delay, what }));
    faults
}

/// How long a fault can last so that it is over in time. None if it begins too late.
pub(super) fn fit(scene: &Scene, at: Duration, lasts: Duration) -> Option<Duration> {
    Some(scene.turmoil.checked_sub(at + QUIET_END)?.min(lasts))
}

/// Draws the faults of nodes and workers that every seed has.
fn ordinary(scene: &Scene) -> Vec<Planned> {
    let mut dice = Rng::for_purpose(scene.seed, "faults");
    let mut kinds: BTreeMap<&str, Draw> = OF_NODES.into_iter().filter(|_| dice.percent(45)).collect();
    if !scene.gentle {
        kinds.extend(OF_WORKERS.into_iter().filter(|_| dice.percent(45)));
    }
    if kinds.is_empty() {
        kinds.extend([OF_NODES[scene.seed as usize % OF_NODES.len()]]);
    }
    let kinds: Vec<Draw> = kinds.into_values().collect();
    let pace = dice.between(5_000, 25_000);
    let (mut faults, mut at) = (Vec::new(), Duration::from_millis(dice.between(1_000, 8_000)));
    for id in 1.. {
        let (lasts, pause) = if scene.gentle {
            let lasts = dice.between(300, GENTLE_MS);
            (lasts, lasts + GENTLE_GAP_MS + dice.around(pace))
        } else {
            (dice.around(pace).clamp(200, 45_000), dice.around(pace))
        };
        let Some(lasts) = fit(scene, at, Duration::from_millis(lasts)) else { break };
        let draw = dice.one_of(&kinds);
        faults.push(Planned { id, at, lasts, what: draw(scene, &mut dice) });
        at += Duration::from_millis(pause);
    }
    for _ in faults.len()..FAULTS_MIN {
        let id = faults.len() as u64 + 1;
        let at = scene.turmoil * dice.between(5, 80) as u32 / 100;
        let lasts = fit(scene, at, Duration::from_millis(dice.between(300, GENTLE_MS)));
        let draw = dice.one_of(&kinds);
        faults.extend(lasts.map(|lasts| Planned { id, at, lasts, what: draw(scene, &mut dice) }));
    }
    faults
}

/// Draws about one fault for each minute.
fn each_minute(scene: &Scene, first: u64, dice: &mut Rng, lasts_ms: (u64, u64), draw: Draw) -> Vec<Planned> {
    let (mut faults, mut at) = (Vec::new(), scene.turmoil.min(Duration::from_secs(60)) * dice.between(5, 65) as u32 / 100);
    while let Some(lasts) = fit(scene, at, Duration::from_millis(dice.between(lasts_ms.0, lasts_ms.1))) {
        faults.push(Planned { id: first + faults.len() as u64, at, lasts, what: draw(scene, dice) });
        at += Duration::from_millis(dice.between(20_000, 70_000));
    }
    faults
}

/// Draws the drains that an operator ends without a restart of the node.
fn drains(scene: &Scene, first: u64) -> Vec<Planned> {
    let mut dice = Rng::for_purpose(scene.seed, "drains");
    if !dice.percent(50) {
        return Vec::new();
    }
    each_minute(scene, first, &mut dice, (2_000, 8_000), |scene, dice| FaultKind::Members(Change::Drain(node(scene, dice))))
}

/// Draws the crashes that wait for a cue.
fn cued(scene: &Scene, first: u64) -> Vec<Planned> {
    each_minute(scene, first, &mut Rng::for_purpose(scene.seed, "cues"), (300, 2_000), |scene, dice| FaultKind::OnCue {
        delay: Duration::from_millis(dice.between(0, 300)),
        loses_power: dice.percent(50),
        otherwise: node(scene, dice),
    })
}

/// Draws the overloads. They have a stream of random numbers of their own, and may overlap other
/// faults.
fn overloads(scene: &Scene, first: u64) -> Vec<Planned> {
    let mut dice = Rng::for_purpose(scene.seed, "crowds");
    if scene.gentle || !dice.percent(50) {
        return Vec::new();
    }
    let (mut overloads, mut at) = (Vec::new(), Duration::from_millis(dice.between(5_000, 40_000)));
    for id in first.. {
        let lasts = Duration::from_millis(dice.between(1_000, 8_000));
        if at + lasts + QUIET_END > scene.turmoil {
            break;
        }
        overloads.push(Planned { id, at, lasts, what: FaultKind::Overload });
        at += lasts + Duration::from_millis(dice.between(30_000, 120_000));
    }
    overloads
}

/// How far a clock jumps, in milliseconds. Each value is outside of the bound, whatever offsets the
/// clocks have.
const JUMPS_MS: [i64; 5] = [1_500, 5_000, 30_000, 600_000, 86_400_000];

/// Draws the clock jumps. They have a stream of random numbers of their own, and may overlap other
/// faults, but not each other: the time of the majority must stay right.
fn clock_jumps(scene: &Scene, first: u64) -> Vec<Planned> {
    let mut dice = Rng::for_purpose(scene.seed, "clock jumps");
    if scene.gentle || !dice.percent(40) {
        return Vec::new();
    }
    let (mut jumps, mut at) = (Vec::new(), Duration::from_millis(dice.between(2_000, 30_000)));
    for id in first.. {
        let Some(lasts) = fit(scene, at, Duration::from_millis(dice.between(500, 40_000))) else { break };
        let by = *dice.one_of(&JUMPS_MS) * if dice.percent(50) { 1 } else { -1 };
        jumps.push(Planned { id, at, lasts, what: FaultKind::ClockJump(node(scene, &mut dice), by) });
        at += lasts + Duration::from_millis(dice.between(5_000, 60_000));
    }
    jumps
}

/// Either a fixed node, or the leader of a random shard.
pub(super) fn node(scene: &Scene, dice: &mut Rng) -> Target {
    if dice.percent(50) {
        Target::Leader(u32::try_from(dice.between(0, scene.shards.into())).unwrap_or(0))
    } else {
        Target::Node(dice.between(1, scene.nodes))
    }
}

/// How many of the unsynced writes survive a loss of power.
pub(super) fn kept(dice: &mut Rng) -> usize {
    if dice.percent(50) { 0 } else { dice.between(1, 12) as usize }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_kind_draws_the_fault_of_its_name() {
        let scene = Scene::draw(1, Duration::from_secs(300));
        for (name, draw) in OF_NODES.into_iter().chain(OF_WORKERS) {
            assert_eq!(draw(&scene, &mut Rng::for_purpose(1, "kinds")).kind(), name);
        }
    }

    #[test]
    fn a_plan_follows_from_its_seed_and_ends_before_the_turmoil_does() {
        for seed in 0..200 {
            let scene = Scene::draw(seed, Duration::from_secs(300));
            assert_eq!(scene.faults, Scene::draw(seed, Duration::from_secs(300)).faults);
            assert!(!scene.faults.is_empty(), "seed {seed}");
            assert!(scene.faults.iter().all(|fault| fault.at + fault.lasts < scene.turmoil));
            assert!(scene.faults.windows(2).all(|two| two[0].id < two[1].id), "numbers name faults");
            let jumps: Vec<_> = scene.faults.iter().filter(|fault| fault.what.kind() == CLOCK_JUMP).collect();
            assert!(jumps.windows(2).all(|two| two[0].at + two[0].lasts < two[1].at), "two of three clocks would be wrong");
        }
    }

    #[test]
    fn a_seed_of_one_minute_has_enough_faults_and_its_first_sickness_is_alone() {
        for seed in 0..200 {
            let scene = Scene::draw(seed, Duration::from_secs(60));
            assert!(scene.faults.len() > FAULTS_MIN, "seed {seed}");
            let early = scene.faults.iter().filter(|fault| fault.at < sickness::ALONE_FOR).count();
            assert!(sickness::first(&scene).is_none() || early == 1, "seed {seed}");
        }
    }
}
