//! The feature in which nodes are sick but alive.
//!
//! The first sickness of a seed is its only fault for [`ALONE_FOR`], so the other nodes are a healthy majority, and I21 judges their
//! progress. Later ones overlap all other faults.

use std::time::Duration;

use quorus_chaos_base::random::Rng;

use super::Feature;
use crate::{
    plan::{self, FaultKind, Planned, QUIET_END, Target},
    scene::Scene,
    world::{World, links::Effect, net},
};

/// How long the first sickness lasts.
pub(crate) const ALONE_FOR: Duration = Duration::from_secs(17);

/// What is wrong with a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Sickness {
    /// Each sync takes this long.
    SlowDisk(Duration),
    HangingDisk,
    /// The disk has this many percent free.
    FullDisk(u64),
    /// Nothing that the node sends reaches the other nodes.
    Mute,
    /// Nothing that the other nodes send reaches it.
    Deaf,
    /// It and the next node can't reach each other.
    CutFromOne,
}

impl Sickness {
    pub(crate) fn kind(self) -> &'static str {
        match self {
            Self::SlowDisk(_) => "disk-slow",
            Self::HangingDisk => "disk-hangs",
            Self::FullDisk(_) => "disk-full",
            Self::Mute => "mute",
            Self::Deaf => "deaf",
            Self::CutFromOne => "cut-from-one",
        }
    }

    fn draw(dice: &mut Rng, slow_ms: (u64, u64)) -> Self {
        let (slow, full) = (Duration::from_millis(dice.between(slow_ms.0, slow_ms.1)), *dice.one_of(&[8, 4]));
        *dice.one_of(&[Self::SlowDisk(slow), Self::HangingDisk, Self::FullDisk(full), Self::Mute, Self::Deaf, Self::CutFromOne])
    }

    /// Makes the node of a machine sick. `fault` names the changes of links.
    pub(crate) fn begin(self, world: &mut World, fault: u64, machine: u64) {
        let (host, next) = (net::host(machine), net::host(1 + machine % world.scene.nodes));
        let others = world.scene.machines().filter(|other| *other != machine).map(net::host);
        let cut = match self {
            Self::SlowDisk(sync_time) => return world.disk(machine).slow_down(sync_time),
            Self::HangingDisk => return world.disk(machine).slow_down(Duration::MAX),
            Self::FullDisk(free_percent) => return world.machines[&machine].space.simulate(free_percent),
            Self::Mute => others.map(|other| (host.clone(), other)).collect(),
            Self::Deaf => others.map(|other| (other, host.clone())).collect(),
            Self::CutFromOne => vec![(host.clone(), next.clone()), (next, host)],
        };
        world.links.set(fault, cut.into_iter().filter(|(from, to)| from != to).map(|direction| (direction, Effect::Cut)).collect());
        world.apply_links();
    }
}

/// Gives a machine a healthy disk again.
pub(crate) fn heal_disk(world: &World, machine: u64) {
    world.disk(machine).slow_down(Duration::ZERO);
    world.machines[&machine].space.simulate(90);
}

/// Draws the sick nodes among the faults of a seed. `first` is the first free id.
pub(crate) fn draw(scene: &Scene, first: u64) -> Vec<Planned> {
    if !scene.features.has(Feature::Sick) || scene.gentle {
        return Vec::new();
    }
    let mut dice = Rng::for_purpose(scene.seed, "sick nodes");
    let (mut faults, mut at) = (Vec::new(), Duration::from_millis(dice.between(2_000, 10_000)));
    for id in first.. {
        let lasts = Duration::from_millis(dice.between(1_000, 15_000));
        if at + lasts + QUIET_END > scene.turmoil {
            break;
        }
        faults.push(Planned { id, at, lasts, what: FaultKind::Sick(plan::node(scene, &mut dice), Sickness::draw(&mut dice, (60, 2_000))) });
        at += lasts + Duration::from_millis(dice.between(1_000, 15_000));
    }
    faults
}

/// Draws the first sickness, which mostly hits a leader. None if the seed has none, or is too short for other faults after it.
pub(crate) fn first(scene: &Scene) -> Option<FaultKind> {
    let mut dice = Rng::for_purpose(scene.seed, "progress");
    let target = if dice.percent(75) { Target::Leader(1) } else { plan::node(scene, &mut dice) };
    // With such syncs, a run of a leader that stays takes too long.
    let sickness = Sickness::draw(&mut dice, (2_000, 3_000));
    (scene.features.has(Feature::Sick) && scene.turmoil > 2 * ALONE_FOR).then_some(FaultKind::Sick(target, sickness))
}
