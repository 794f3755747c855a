//! Checks during a run that replicas with the same applied index have the same state, and that each shard on a disk has one replica.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use quorus_raft::disk::Disk;

use crate::{features::splits, harvest, world::World};

/// How often the replicas are compared.
const LOOK_EVERY: Duration = Duration::from_secs(5);

/// Compares the replicas from time to time.
#[derive(Default)]
pub(super) struct Watch {
    next: Duration,
    /// The shards whose replicas have differed. Each is reported once.
    differing: BTreeSet<u32>,
    /// What was reported about the owners of shards.
    told_owners: BTreeSet<String>,
}

impl Watch {
    /// Compares the replicas if it is time for that.
    pub(super) fn look(&mut self, world: &World) -> anyhow::Result<()> {
        if world.elapsed() < self.next {
            return Ok(());
        }
        self.next = world.elapsed() + LOOK_EVERY;
        for machine in world.machines.values() {
            let wrong = splits::wrong_owners(world, machine)?.into_iter().filter(|wrong| self.told_owners.insert(wrong.clone()));
            wrong.for_each(|wrong| world.story.find(format!("owned: {wrong}")));
        }
        for shard in 0..=world.scene.shards {
            for (index, machines) in by_index(world, shard)?.into_iter().filter(|(_, machines)| machines.len() > 1) {
                let states = machines.iter().map(|machine| harvest::standing(&(world.disk(*machine) as Arc<dyn Disk>), shard));
                if states.collect::<anyhow::Result<Vec<_>>>()?.windows(2).any(|two| two[0] != two[1]) && self.differing.insert(shard) {
                    world.story.find(format!("agreed: the nodes {machines:?} have different states of shard {shard} at index {index}"));
                }
            }
        }
        Ok(())
    }
}

/// The machines with a replica of a shard, by the index that they have applied.
fn by_index(world: &World, shard: u32) -> anyhow::Result<BTreeMap<u64, Vec<u64>>> {
    let mut machines = BTreeMap::<u64, Vec<u64>>::new();
    for machine in world.inhabited() {
        if let Some((_, index)) = harvest::applied(&(machine.disk() as Arc<dyn Disk>), shard)? {
            machines.entry(index).or_default().push(machine.number);
        }
    }
    Ok(machines)
}

/// True if all replicas of each shard have applied the same entries, and none installs a snapshot.
pub(super) fn have_caught_up(world: &World) -> anyhow::Result<bool> {
    for (machine, group) in world.inhabited().flat_map(|machine| (0..=world.scene.shards).map(move |group| (machine, group))) {
        if matches!(quorus_raft::applied_state(&*machine.disk().view(), group), Err(quorus_raft::Error::Installing { .. })) {
            return Ok(false);
        }
    }
    (0..=world.scene.shards).try_fold(true, |all, shard| Ok(all && by_index(world, shard)?.len() <= 1))
}
