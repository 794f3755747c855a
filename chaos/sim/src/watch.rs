//! Checks during a run that replicas with the same applied index have the same state, that each shard on a disk has one replica,
//! and that no entry is applied before it is synced.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use quorus_raft::disk::{Disk, Table};

use crate::{features::splits, harvest, world::World};

/// How often the replicas are compared.
const LOOK_EVERY: Duration = Duration::from_secs(5);
/// How often the latest entries are looked at. An entry that was not synced in time is synced with the next one.
const SYNCS_EVERY: Duration = Duration::from_millis(250);

/// Compares the replicas from time to time.
#[derive(Default)]
pub(super) struct Watch {
    next: Duration,
    /// When the latest entries are looked at next. `Duration::MAX` after a finding.
    next_syncs: Duration,
    /// The shards whose replicas have differed. Each is reported once.
    differing: BTreeSet<u32>,
    /// What was reported about the owners of shards.
    told_owners: BTreeSet<String>,
}

impl Watch {
    /// Compares the replicas if it is time for that.
    pub(super) fn look(&mut self, world: &World) -> anyhow::Result<()> {
        // A disk that is replaced takes synced entries with it.
        if world.elapsed() >= self.next_syncs && world.scene.members.is_none() {
            let unsynced = unsynced_entry(world)?;
            self.next_syncs = if unsynced.is_some() { Duration::MAX } else { world.elapsed() + SYNCS_EVERY };
            unsynced.into_iter().for_each(|what| world.story.find(format!("I14: {what}")));
        }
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

/// Names an entry that a replica has applied, although a loss of power would leave it on less than two disks.
fn unsynced_entry(world: &World) -> anyhow::Result<Option<String>> {
    for group in world.scene.first_groups() {
        let index = harvest::furthest_index(world, group)?;
        let key = [&group.to_be_bytes()[..], &index.to_be_bytes()].concat();
        if !world.inhabited().any(|machine| machine.disk().is_unsynced(Table::Log, &key)) {
            continue;
        }
        let mut synced = 0;
        for disk in world.inhabited().map(|machine| machine.disk()).filter(|disk| !disk.is_unsynced(Table::Log, &key)) {
            let has_entry = disk.get(Table::Log, &key)?.is_some();
            // A replica may have purged the entry.
            synced += u32::from(has_entry || harvest::applied(&(disk as _), group)?.is_some_and(|(_, applied)| applied == index));
        }
        if synced < 2 {
            return Ok(Some(format!("entry {index} of group {group} is applied, but synced on {synced} disks")));
        }
    }
    Ok(None)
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
