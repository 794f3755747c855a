//! The feature in which one node stays dead or cut off when all other faults are healed.
//!
//! All runs must end without it, and all services must work. Only then does it come back, so that its replicas can be compared.

use std::time::Duration;

use quorus_chaos_base::random::Rng;

use super::{Feature, settled};
use crate::{
    plan::{self, FaultKind, Planned},
    scene::Scene,
    world::World,
};

/// Draws the fault. It begins in the second half of the faults, or as soon after that as the cluster [can do without a node](can_begin).
pub(crate) fn draw(scene: &Scene, id: u64) -> Option<Planned> {
    let mut dice = Rng::for_purpose(scene.seed, "minority");
    let at = scene.turmoil * dice.between(50, 90) as u32 / 100;
    let what = FaultKind::StaysBroken { node: plan::node(scene, &mut dice), is_dead: dice.percent(50) };
    scene.features.has(Feature::Minority).then_some(Planned { id, at, lasts: Duration::ZERO, what })
}

/// True if each group keeps a majority without any one node, and the operator needs no answer of a node.
pub(crate) fn can_begin(world: &World) -> anyhow::Result<bool> {
    Ok(world.orders.are_done() && (world.scene.members.is_none() || settled::missing(world)?.is_empty()))
}
