//! Draws how the members of the cluster change: which nodes join, leave and are replaced, and which
//! faults hit them meanwhile. `changes` carries it out.
//!
//! Invariant: all draws have streams of random numbers of their own, so a seed without such changes is
//! not affected.

use std::time::Duration;

use quorus_chaos_base::random::Rng;

use super::{Feature, Features};
use crate::{
    plan::{self, FaultKind, Planned, Target},
    scene::Scene,
};

/// How the members of a cluster can change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Members {
    /// Number of machines that can join in addition to the first ones.
    pub(crate) spares: u64,
    /// How long a node must be silent until its replicas are copied to other nodes.
    pub(crate) repair_after: Duration,
}

impl Members {
    /// Draws how the members of a seed's cluster can change. None if they don't. Splits need nodes that join.
    pub(crate) fn draw(seed: u64, features: &Features) -> Option<Self> {
        let mut dice = Rng::for_purpose(seed, "spares");
        let (spares, repair_after) = (dice.between(1, 2), Duration::from_secs(dice.between(15, 90)));
        let changes = features.has(Feature::Splits) || features.has(Feature::Members);
        changes.then_some(Self { spares, repair_after })
    }
}

/// A change of the members, or a fault that matters most while they change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Change {
    /// The node on this machine joins the cluster.
    Join(u64),
    /// An operator removes the node. Its machine comes back as a new node if it is one of the first.
    Remove(Target),
    /// An operator drains the node, and ends the drain when the fault is over.
    Drain(Target),
    /// The same for a whole region.
    DrainRegion(&'static str),
    /// The machine is off until the fault is over. Meanwhile an operator replaces its node.
    Replace(Target),
    /// The machine loses its disk. After this time, it joins with an empty one.
    EmptyDisk(Target, Duration),
    /// The node is started with a copy of its disk from some seconds before. It must refuse that, and
    /// gets its latest disk back.
    OldCopy(Target),
    /// Each time a replica moves, the nodes that lead group 0 and its shard die. The times are counted
    /// from when the move was noticed.
    CrashInMove(Vec<Duration>),
}

impl Change {
    /// The name that the catalogue of faults uses.
    pub(crate) fn kind(&self) -> &'static str {
        match self {
            Self::Join(_) => "join",
            Self::Remove(_) => "remove",
            Self::Drain(_) => "drain-request",
            Self::DrainRegion(_) => "drain-region",
            Self::Replace(_) => "replace",
            Self::EmptyDisk(..) => "empty-disk",
            Self::OldCopy(_) => "old-copy",
            Self::CrashInMove(_) => "crash-in-move",
        }
    }
}

/// Draws a change of one kind.
type Draw = fn(&Scene, &mut Rng) -> Change;

/// All kinds of changes but [`Change::Join`].
const KINDS: [(&str, Draw); 6] = [
    ("remove", |scene, dice| Change::Remove(plan::node(scene, dice))),
    ("drain-request", |scene, dice| Change::Drain(plan::node(scene, dice))),
    ("replace", |scene, dice| Change::Replace(plan::node(scene, dice))),
    ("empty-disk", |scene, dice| Change::EmptyDisk(plan::node(scene, dice), Duration::from_millis(dice.between(500, 12_000)))),
    ("old-copy", |scene, dice| Change::OldCopy(plan::node(scene, dice))),
    ("crash-in-move", |_, dice| {
        let crashes = dice.between(2, 4);
        Change::CrashInMove((0..crashes).map(|_| Duration::from_millis(dice.between(0, 1_500))).collect())
    }),
];

/// Draws the changes of a seed. They may overlap each other and all other faults.
pub(crate) fn draw(scene: &Scene, first: u64) -> Vec<Planned> {
    let Some(members) = &scene.members else { return Vec::new() };
    let mut dice = Rng::for_purpose(scene.seed, "members");
    let mut spares = (1..=members.spares).map(|spare| scene.nodes + spare);
    let (mut changes, mut at) = (Vec::new(), Duration::from_millis(dice.between(2_000, 10_000)));
    for id in first.. {
        // Three nodes can't do without any of them, so a node joins first.
        let spare = if changes.is_empty() || dice.percent(25) { spares.next() } else { None };
        let change = match spare {
            Some(machine) => Change::Join(machine),
            None => {
                let (_, draw) = *dice.one_of(&KINDS);
                draw(scene, &mut dice)
            }
        };
        let Some(lasts) = plan::fit(scene, at, lasts(&change, &mut dice)) else { break };
        changes.push(Planned { id, at, lasts, what: FaultKind::Members(change) });
        at += Duration::from_millis(dice.between(3_000, 25_000));
    }
    changes
}

/// How long a change is in force. The cluster may need longer to carry it out.
fn lasts(change: &Change, dice: &mut Rng) -> Duration {
    let (least, most) = match change {
        Change::Join(_) => (1, 1),
        Change::Remove(_) | Change::Replace(_) => (10, 35),
        Change::Drain(_) | Change::DrainRegion(_) => (5, 25),
        Change::EmptyDisk(..) | Change::OldCopy(_) => (15, 20),
        Change::CrashInMove(_) => (20, 60),
    };
    Duration::from_secs(dice.between(least, most))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn each_kind_draws_the_change_of_its_name() {
        let scene = Scene::draw(10, Duration::from_secs(300));
        for (name, draw) in KINDS {
            assert_eq!(draw(&scene, &mut Rng::for_purpose(1, "kinds")).kind(), name);
        }
    }

    #[test]
    fn about_half_of_the_seeds_change_their_members_in_every_way() {
        let scenes: Vec<Scene> = (1..=300).map(|seed| Scene::draw(seed, Duration::from_secs(300))).collect();
        let changing: Vec<&Scene> = scenes.iter().filter(|scene| scene.members.is_some()).collect();
        assert!((120..180).contains(&changing.len()), "{}", changing.len());
        let planned = scenes.iter().flat_map(|scene| &scene.faults).filter(|fault| matches!(fault.what, FaultKind::Members(_)));
        let kinds: BTreeSet<&str> = planned.map(|fault| fault.what.kind()).collect();
        assert_eq!(kinds.len(), KINDS.len() + 2, "with joins, and drains of regions: {kinds:?}");
    }
}
