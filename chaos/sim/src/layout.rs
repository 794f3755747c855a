//! Draws how many shards a cluster has, and in how many Raft groups it begins.
//!
//! Invariant: all draws have streams of random numbers of their own, so a seed whose shards are all groups is not affected.

use quorus_chaos_base::random::Rng;

use super::{features::Feature, scene::Scene};

/// The number of replicas of each group.
pub(super) const REPLICATION: u32 = 3;
/// The default number of shards. It takes longer to simulate, so few seeds have it.
const DEFAULT_SHARDS: u64 = 64;

/// Draws the numbers of shards and of groups. The scene has a group for each shard so far, and one to three of them.
pub(super) fn draw(scene: &Scene) -> (u32, u32) {
    let mut dice = Rng::for_purpose(scene.seed, "layout");
    // Clusters that were made before format 4 have no groups with several shards, however they grow.
    let is_old = scene.members.is_some();
    let has_all_data = scene.nodes == u64::from(REPLICATION);
    let (shards, groups) = match dice.between(1, 100) {
        1..=5 if scene.features.has(Feature::Splits) => (DEFAULT_SHARDS, if has_all_data { 1 } else { scene.nodes }),
        _ if scene.features.has(Feature::Splits) && has_all_data => (dice.between(3, 6), 1),
        _ if scene.features.has(Feature::Splits) => (dice.between(6, 7), scene.nodes),
        _ if is_old => return (scene.shards, scene.shards),
        1..=5 if has_all_data => (DEFAULT_SHARDS, 1),
        6..=65 if has_all_data => (dice.between(2, 4), 1),
        66..=85 if has_all_data => (dice.between(3, 6), 2),
        1..=10 => (dice.between(6, 8), scene.nodes),
        _ => return (scene.shards, scene.shards),
    };
    (shards as u32, groups as u32)
}

#[cfg(test)]
mod tests {
    use std::{collections::BTreeSet, time::Duration};

    use super::*;

    fn layout(seed: u64) -> (u32, u32) {
        let scene = Scene::draw(seed, Duration::from_secs(120));
        (scene.shards, scene.groups)
    }

    #[test]
    fn seeds_have_one_group_some_groups_or_one_for_each_shard() {
        let kinds: BTreeSet<_> = (1..=40).map(layout).map(|(shards, groups)| (groups > 1, shards > groups)).collect();
        assert_eq!(kinds.len(), 4, "{kinds:?}");
        assert!((1..=200).any(|seed| layout(seed) == (64, 1)));
    }
}
