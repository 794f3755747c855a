//! Restores the backup of a seed when its runs have ended, for the invariant I19.
//!
//! 1. The backup must catch up.
//! 2. The files of each moment must cover the time that the status showed then. Some of these times are restored from them.
//! 3. All hosts die. The first machine gets an empty disk, and its node restores a time from the middle of the run. The
//!    operator releases it, and new workers must finish its runs.
//! 4. Lost starts are repeated, and must get their idempotency keys again.

use std::{path::Path, sync::Arc, time::Duration};

use anyhow::Context as _;
use futures::executor::block_on;
use parking_lot::Mutex;
use quorus_check::{
    invariants::i19_backups::Restored,
    record::{Evidence, RecordedRun, Replica},
};
use quorus_node_api::export_replica;
use quorus_node_base::{
    causes::with_causes,
    config::{Config, Restore},
    observe::Readiness,
    trust::Security,
};
use quorus_node_cluster::restore::into_new_folder;
use quorus_node_state::{
    archive::{Mark, Storages, layout},
    query::{Condition, Pattern, RunFilter},
    system::{SYSTEM_GROUP, SystemStore},
};
use quorus_raft::disk::{Disk, MemoryDisk};

use super::{
    backup::{self, Shown},
    keys, secure, storage,
};
use crate::{
    harvest,
    load::work,
    plan,
    scene::{self, CLOCK_BOUND_MS},
    seed::run_until,
    world::{World, chance, net, node::OffClock},
};

/// How long the backup may take to catch up. After failures, a node waits for up to a minute.
const CAUGHT_UP_WITHIN: Duration = Duration::from_secs(300);
/// How many of the shown times are restored. Each takes as long as one replica needs for all records.
const REHEARSALS: usize = 4;
/// How long the new node may take to restore the backup.
const RESTORED_WITHIN: Duration = Duration::from_secs(60);
/// How long the runs of the restored cluster may take.
const ENDED_WITHIN: Duration = Duration::from_secs(300);
/// The machine on which the cluster is restored. All clients and workers know its address.
const MACHINE: u64 = 1;

/// The time that the node restores; None while the old cluster runs. Global, since a process has only one simulated world.
static RESTORES: Mutex<Option<Mark>> = Mutex::new(None);

/// True if the old cluster is gone.
pub(crate) fn has_begun() -> bool {
    RESTORES.lock().is_some()
}

/// The configuration of a node: the given one, unless it is to restore the backup.
pub(crate) fn configure(config: Config) -> Config {
    let Some(mark) = *RESTORES.lock() else { return config };
    let advertise = net::address(MACHINE);
    Config { peers: [(1, advertise.clone())].into(), advertise, lease: config.lease, raft: config.raft, ..restoring(mark) }
}

fn restoring(mark: Mark) -> Config {
    let restore = Restore { url: backup::URL.to_owned(), at: Some(layout::time_of(mark)), rehearsal: false, root_key: None };
    Config { restore: Some(restore), ..Config::alone(1, "") }
}

/// What came of the restores.
#[derive(Default)]
pub(crate) struct Restores {
    /// The restored clusters.
    pub(crate) clusters: Vec<Restored>,
    /// What did not work.
    pub(crate) failures: Vec<String>,
    /// Number of times that the status has called restorable.
    shown: usize,
    /// Number of attempts that workers began for the released cluster.
    attempts: usize,
}

impl Restores {
    /// Restores the backup. Afterwards the old cluster is gone, so its evidence must have been collected.
    pub(crate) fn run(world: &mut World, evidence: &Evidence) -> anyhow::Result<Self> {
        let mut restores = Self::default();
        let system = harvest::furthest(world, SYSTEM_GROUP)?.context("no machine has a node")?;
        let newest = SystemStore::open(system)?.marks().highest();
        if !run_until(world, CAUGHT_UP_WITHIN, |_| Ok(backup::shown().last().is_some_and(|last| last.mark >= newest)))? {
            restores.failures.push(format!("{CAUGHT_UP_WITHIN:?} after the faults, the backup has not caught up"));
        }
        let mut covered = Vec::new();
        for shown in backup::shown() {
            world.story.note(format_args!("at {} µs, the backup had {}", shown.at_us, name(shown.mark)));
            restores.shown += 1;
            if covers(&shown.files, world.scene.shards, shown.mark)? {
                covered.push(shown);
            } else {
                restores.failures.push(format!("the status called {} restorable, but files for it were missing", name(shown.mark)));
            }
        }
        for shown in covered.iter().rev().step_by(covered.len().div_ceil(REHEARSALS).max(1)) {
            let disk: Arc<dyn Disk> = Arc::new(MemoryDisk::new());
            let (config, trust) = secure::open(Path::new("rehearsal"), restoring(shown.mark))?;
            let (clock, readiness) = (OffClock::default(), Readiness::default());
            match block_on(into_new_folder(&disk, &clock, &trust, &shown.files, &config, &readiness)) {
                Ok(()) => restores.add(world, evidence, shown, &disk)?,
                Err(error) => restores.failures.push(format!("{} can't be restored: {}", name(shown.mark), with_causes(&error))),
            }
        }
        // The oldest times may have expired.
        let files = storage::snapshot();
        covered.retain(|shown| covers(&files, world.scene.shards, shown.mark).unwrap_or(false));
        let during_faults = covered.iter().filter(|shown| since_start_ms(shown.mark) * 1_000 < evidence.setup.healed_us).count();
        if let Some(shown) = covered.get(during_faults / 2) {
            restores.replace_cluster(world, evidence, shown)?;
        }
        Ok(restores)
    }

    /// What `seen:` counts.
    pub(crate) fn seen(&self) -> impl Iterator<Item = (String, u64)> {
        let counts = [("backup.times", self.shown), ("backup.restores", self.clusters.len()), ("backup.attempts_after", self.attempts)];
        counts.into_iter().map(|(name, count)| (name.to_owned(), count as u64))
    }

    fn replace_cluster(&mut self, world: &mut World, evidence: &Evidence, shown: &Shown) -> anyhow::Result<()> {
        let (time, old_attempts) = (name(shown.mark), world.story.look(|told| told.ledger.len()));
        world.story.note(format_args!("all hosts are gone, and {} restores {time}", net::host(MACHINE)));
        for host in world.scene.hosts() {
            world.take_down(&host, None);
            net::set_refusing(&host, true);
        }
        *RESTORES.lock() = Some(shown.mark);
        world.machines[&MACHINE].empty();
        world.bring_back(&net::host(MACHINE));
        if !run_until(world, RESTORED_WITHIN, |world| Ok(world.machines[&MACHINE].node().is_some()))? {
            self.failures.push(format!("no node could be started with the state of {time}"));
            return Ok(());
        }
        let disk: Arc<dyn Disk> = world.disk(MACHINE);
        self.add(world, evidence, shown, &disk)?;

        for host in (1..=world.scene.workers).map(scene::worker).chain([backup::HOST.to_owned()]) {
            world.bring_back(&host);
        }
        let is_over = |world: &World| Ok(SystemStore::open(disk.clone())?.held().is_none() && open_runs(world, &disk)? == 0);
        if !run_until(world, ENDED_WITHIN, is_over)? {
            self.failures.push(format!("restored to {time}: the cluster is still held, or {} runs don't end", open_runs(world, &disk)?));
        }
        world.story.look(|told| {
            let (old, new) = told.ledger.split_at(old_attempts);
            let highest = old.iter().map(|entry| entry.token).max().unwrap_or(0);
            if let Some(entry) = new.iter().find(|entry| entry.token <= highest) {
                self.failures.push(format!("restored to {time}: run {} got token {}, not above {highest}", entry.run_id, entry.token));
            }
            self.attempts = new.iter().filter(|entry| entry.event == quorus_sdk::LedgerEvent::Begin).count();
        });
        if self.failures.is_empty() {
            let meant_as_new = keys::repeat_lost(&world.story, &runs_on(world, &disk)?);
            run_until(world, ENDED_WITHIN, |world| Ok(keys::are_sent() && open_runs(world, &disk)? == 0))?;
            let new = runs_on(world, &disk)?;
            let runs = [evidence.histories().into_values().collect(), new.iter().collect()];
            self.failures = keys::judge(&world.scene, &world.story, runs, &meant_as_new);
        }
        Ok(())
    }

    /// Reads a restored cluster from its disk.
    fn add(&mut self, world: &World, evidence: &Evidence, shown: &Shown, disk: &Arc<dyn Disk>) -> anyhow::Result<()> {
        let runs = runs_on(world, disk)?;
        world.story.note(format_args!("{} is restored, with {} runs", name(shown.mark), runs.len()));
        let security = SystemStore::open(disk.clone())?.cluster().map(|cluster| cluster.trust.security);
        if secure::credentials().is_some() && security != Some(Security::Secure) {
            self.failures.push(format!("restored to {}: the secure cluster has come back as {security:?}", name(shown.mark)));
        }
        let of_mark = since_start_ms(shown.mark).saturating_sub(CLOCK_BOUND_MS) * 1_000;
        // After a clock has jumped, a mark may have a later time than that at which it was made.
        let jumps = evidence.faults.iter().filter(|fault| fault.kind == plan::CLOCK_JUMP).map(|fault| fault.at_us);
        self.clusters.push(Restored { time: name(shown.mark), complete_us: jumps.fold(of_mark, u64::min), shown_us: shown.at_us, runs });
        Ok(())
    }
}

/// The runs of a restored cluster.
fn runs_on(world: &World, disk: &Arc<dyn Disk>) -> anyhow::Result<Vec<RecordedRun>> {
    let mut runs = Vec::new();
    for shard in 1..=world.scene.shards {
        let parts = export_replica(disk.clone(), 1, shard).with_context(|| format!("exporting the restored shard {shard}"))?;
        runs.extend(Replica::from_parts(parts.into_iter().map(Ok))?.runs);
    }
    Ok(runs)
}

/// True if the names of the files say that a time can be restored.
fn covers(files: &Storages, shards: u32, mark: Mark) -> anyhow::Result<bool> {
    let names = block_on(files.open(backup::URL)?.list("", None))?;
    Ok(layout::restorable(&layout::by_group(shards, &names)).iter().any(|range| (range.first..=range.last).contains(&mark)))
}

/// The number of unfinished runs that need nobody but workers.
fn open_runs(world: &World, disk: &Arc<dyn Disk>) -> anyhow::Result<u64> {
    let mut open = 0;
    for workflow in work::self_ending() {
        let mut filter = RunFilter::all(harvest::NAMESPACE);
        filter.conditions.push(Condition::Workflow { negated: false, any: vec![Pattern::Exact(workflow.to_owned())] });
        for shard in 1..=world.scene.shards {
            open += harvest::open_on(disk.clone(), shard, &filter)?;
        }
    }
    Ok(open)
}

fn since_start_ms(mark: Mark) -> u64 {
    mark.saturating_sub(chance::WALL_AT_ZERO_S * 1_000)
}

/// A mark as the log shows times.
fn name(mark: Mark) -> String {
    format!("second {:.3}", since_start_ms(mark) as f64 / 1_000.0)
}
