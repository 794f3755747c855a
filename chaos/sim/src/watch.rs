//! Checks during a run that replicas with the same applied index have the same state, that each shard on a disk has one replica,
//! and that no entry is applied before it is synced. Also measures the outages in which groups still answer reads.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use quorus_check::record::Probe;
use quorus_raft::disk::{Disk, Table};

use crate::{features::splits, harvest, world::World};

/// How often the replicas are compared.
const LOOK_EVERY: Duration = Duration::from_secs(5);
/// How often the latest entries are looked at. An entry that was not synced in time is synced with the next one.
const SYNCS_EVERY: Duration = Duration::from_millis(250);
/// How often the groups' progress is looked at.
const COMMITS_EVERY: Duration = Duration::from_millis(250);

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
    next_commits: Duration,
    /// For each group whose leader waits for a commit: the index of that entry, and since when it waits.
    waiting: BTreeMap<u32, (u64, Duration)>,
    /// For each group whose leader has not opened it: since when.
    unopened: BTreeMap<u32, Duration>,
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
        if world.elapsed() >= self.next_commits {
            self.next_commits = world.elapsed() + COMMITS_EVERY;
            self.measure_commits(world)?;
            self.measure_openings(world);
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

    /// Records how long entries of leaders wait for their commit. A group whose disks hang still answers reads.
    fn measure_commits(&mut self, world: &World) -> anyhow::Result<()> {
        for shards in world.story.look(|told| told.groups.clone()) {
            let Some(&group) = shards.first() else { continue };
            let next = harvest::furthest_index(world, group)? + 1;
            let key = [&group.to_be_bytes()[..], &next.to_be_bytes()].concat();
            let has_it = |machine: u64| matches!(world.disk(machine).get(Table::Log, &key), Ok(Some(_)));
            // Only the log of the current leader counts. A former leader may have entries that are never committed.
            let waits = world.inhabited().any(|machine| has_it(machine.number)) && world.leaders().get(&group).copied().is_some_and(has_it);
            if let Some((_, since)) = self.waiting.get(&group).copied().filter(|(index, _)| *index != next || !waits) {
                self.waiting.remove(&group);
                record_outage(world, shards, since);
            }
            if waits {
                self.waiting.entry(group).or_insert((next, world.elapsed()));
            }
        }
        Ok(())
    }

    /// Records how long elected leaders need to open their groups. Until then they answer reads, but renew no lease.
    fn measure_openings(&mut self, world: &World) {
        for shards in world.story.look(|told| told.groups.clone()) {
            let Some(&group) = shards.first() else { continue };
            if harvest::is_unopened(world, group) {
                self.unopened.entry(group).or_insert(world.elapsed());
            } else if let Some(since) = self.unopened.remove(&group) {
                record_outage(world, shards, since);
            }
        }
    }
}

/// Records an outage that lasted until the previous look.
fn record_outage(world: &World, shards: Vec<u32>, since: Duration) {
    let us = |time: Duration| u64::try_from(time.as_micros()).unwrap_or(u64::MAX);
    let probe = Probe { shards, sent_us: us(since), ended_us: us(world.elapsed() - COMMITS_EVERY), answered: true };
    world.story.change(|told| told.probes.extend((probe.ended_us > probe.sent_us).then_some(probe)));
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
