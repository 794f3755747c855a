//! Runs one seed: the cluster starts, load and faults follow, the faults are healed, all runs end,
//! and the evidence is judged.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
    sync::Arc,
    time::Duration,
};

use anyhow::Context as _;
use quorus_check::{
    self, Verdict, invariants,
    record::{Evidence, FaultPhase, evidence::Setup, folder::Folder},
};
use quorus_raft::disk::Disk;
use serde::{Deserialize, Serialize};

use super::features::sets;
use super::{
    features::{
        Feature, Features, admin, formats::HiddenFormats, functions, once, restore::Restores, secure, settled, sickness, splits, triggers,
    },
    harvest::{self, ReplicaState},
    load::{crowd, random::Random, work},
    scene::{CLOCK_BOUND_MS, Scene},
    seen,
    story::Story,
    world::{World, chance, nemesis::Nemesis},
};

/// The parameters of a seed's run.
#[derive(Clone, Debug)]
pub(super) struct SeedOptions {
    /// The seed of the simulation.
    pub(super) seed: u64,
    /// How long load and faults last.
    pub(super) turmoil: Duration,
    /// Injects only the faults with these numbers. None injects all.
    pub(super) only: Option<Vec<u64>>,
    /// The optional features of the run.
    pub(super) features: Features,
    /// True if disks report a sync without doing it. A useful simulation must notice that.
    pub(super) lying_disks: bool,
    /// Folder for the evidence and the log. None if nothing is written.
    pub(super) results: Option<PathBuf>,
}

/// The outcome of a seed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Outcome {
    /// The seed of the simulation.
    pub(super) seed: u64,
    /// The drawn configuration, as text for people.
    pub(super) scene: String,
    /// The violated invariants, each with an example.
    pub(super) violations: Vec<String>,
    /// Why nothing was proven; empty if the verdict is valid or violated.
    pub(super) unknown: Vec<String>,
    /// Number of installed faults, by kind.
    pub(super) faults: BTreeMap<String, u64>,
    /// Numbers of all planned faults.
    pub(super) planned: Vec<u64>,
    /// Number of runs, by status.
    pub(super) runs: BTreeMap<String, u64>,
    /// Attempts that workers began.
    pub(super) attempts: u64,
    /// Number of operations, and how many of them have an unknown outcome.
    pub(super) operations: [u64; 2],
    /// Sum of the shards' terms, as a measure of how often leaders changed.
    pub(super) terms: u64,
    /// Length of the run in simulated seconds.
    pub(super) seconds: u64,
    /// Kinds of steps and paths that the runs went through, counted by name.
    pub(super) seen: BTreeMap<String, u64>,
    /// First digits of the log's SHA-256.
    pub(super) digest: String,
}

/// How often the replicas are compared during the run.
const LOOK_EVERY: Duration = Duration::from_secs(5);
/// How long the cluster may take to elect a leader for every shard.
const UP_WITHIN: Duration = Duration::from_secs(60);
/// Limit for the time from healing until all runs have ended.
const HEALS_WITHIN: Duration = Duration::from_secs(3600);
/// How long the cluster may take until every replica is where it belongs, when all runs have ended.
const PLACED_WITHIN: Duration = Duration::from_secs(600);
/// How long the replicas may take to reach the same state when all runs have ended.
const SETTLES_WITHIN: Duration = Duration::from_secs(30);

/// Runs a seed on a new thread, where all random numbers and clocks come from the seed.
///
/// # Errors
///
/// If the simulation itself failed.
pub(super) fn run(mut wanted: SeedOptions) -> anyhow::Result<Outcome> {
    wanted.results = wanted.results.map(std::path::absolute).transpose().context("finding the folder for the results")?;
    // The nodes of a secure cluster have files.
    let folder = tempfile::tempdir().context("making a folder for the nodes")?;
    std::env::set_current_dir(&folder).context("changing to the folder for the nodes")?;
    let thread = std::thread::Builder::new().name("simulation".to_owned()).stack_size(16 << 20);
    let simulate = move || {
        chance::own_thread(wanted.seed);
        quorus_raft::seed_thread(Some(wanted.seed));
        simulate(&wanted)
    };
    thread.spawn(simulate)?.join().map_err(|_| anyhow::anyhow!("the simulation panicked"))?
}

fn simulate(wanted: &SeedOptions) -> anyhow::Result<Outcome> {
    let story = Story::default();
    let mut scene = Scene::with(wanted.seed, wanted.turmoil, wanted.features.clone());
    let random = Random::draw(&scene, &story)?.map(Arc::new);
    scene.driven = random.is_some();
    let scene = Arc::new(scene);
    let mut described = describe(&scene);
    if let Some(random) = &random {
        described.push_str(&format!("; {random}"));
    }
    if scene.features != Features::default() {
        described.push_str(&format!("; with {}", scene.features));
    }
    story.note(&described);
    for fault in &scene.faults {
        story.note(format_args!("planned: {fault}"));
    }
    let mut hidden = HiddenFormats::begin(scene.formats_hidden_for.is_some())?;
    secure::begin(&scene)?;
    let mut world = World::new(scene.clone(), random.clone(), story.clone(), wanted.lying_disks);
    let mut outcome = Outcome { seed: wanted.seed, scene: described, ..Outcome::default() };
    outcome.planned = scene.faults.iter().map(|fault| fault.id).collect();

    if !run_until(&mut world, UP_WITHIN, |world| Ok(world.leaders().len() == world.scene.shards as usize && admin::is_ready()))? {
        outcome.violations.push("ended: a cluster without faults did not come up".to_owned());
    }
    let mut watch = Watch::default();
    let mut nemesis = Nemesis::new(&world, wanted.only.as_deref());
    let turmoil_begins = world.elapsed();
    while world.elapsed() < turmoil_begins + scene.turmoil {
        nemesis.look(&mut world)?;
        if scene.formats_hidden_for.is_some_and(|hidden_for| world.elapsed() >= turmoil_begins + hidden_for) {
            hidden.end(&world)?;
        }
        world.step()?;
        watch.look(&world, &mut outcome)?;
    }
    nemesis.heal(&mut world);
    let healed = world.elapsed();
    story.note("healing begins");
    let (mut known, mut since) = (0, healed);
    run_until(&mut world, HEALS_WITHIN, |world| {
        watch.look(world, &mut outcome)?;
        let length = world.story.look(|told| told.log.len());
        if length != known {
            (known, since) = (length, world.elapsed());
        }
        let done = world.story.look(|told| told.clients_done) >= world.scene.asking() && all_ended(world)?;
        if done {
            world.story.note("everything has ended");
        }
        Ok(done || world.elapsed() > since + world.scene.stands_still_after())
    })?;
    let settles = scene.moves_replicas() || scene.features.has(Feature::Addresses);
    if settles && !run_until(&mut world, PLACED_WITHIN, |world| Ok(settled::unfinished(world)?.is_empty()))? {
        outcome.violations.extend(settled::unfinished(&world)?.into_iter().map(|what| format!("members: {what}")));
    }
    if scene.features.has(Feature::Secure) {
        run_until(&mut world, PLACED_WITHIN, |world| Ok(admin::unfinished(world)?.is_empty()))?;
        outcome.violations.extend(admin::unfinished(&world)?.into_iter().map(|what| format!("secure: {what}")));
    }
    run_until(&mut world, SETTLES_WITHIN, agree)?;
    if !settles {
        outcome.violations.extend(splits::unfinished(&world)?.into_iter().map(|what| format!("owned: {what}")));
    }
    story.note("the end");
    outcome.violations.extend(story.look(|told| told.found.clone()));

    let evidence = evidence(&world, random.as_deref(), healed)?;
    let mut judged = quorus_check::judge(&evidence);
    outcome.seen = seen::count(&evidence, &judged.coverage);
    outcome.seen.extend(scene.features.seen());
    outcome.seen.extend(nemesis.splits.seen(&world)?);
    if let Some(activated) = hidden.activated(&world)? {
        outcome.seen.insert("formats.activated".to_owned(), u64::from(activated));
    }
    if let Some(moved) = settled::moved(&world)? {
        outcome.seen.insert("replicas.moved".to_owned(), moved);
    }
    if scene.features.has(Feature::Secure) {
        outcome.seen.extend(admin::seen(&world)?);
    }
    if once::has_doubts(&scene) {
        judged.add(once::judge_doubts(&evidence, &mut outcome.seen));
    }
    if once::is_active(&scene) {
        judged.add(once::judge(&evidence, &mut outcome.seen));
    }
    if scene.features.has(Feature::Policies) {
        let (result, denials) = invariants::i20_denied_steps::judge(&evidence);
        judged.add(result);
        outcome.seen.insert("policies.denials".to_owned(), denials);
    }
    if scene.features.has(Feature::Backup) {
        let restores = Restores::run(&mut world, &evidence)?;
        judged.add(invariants::i19_backups::judge(&evidence, &restores.clusters, &restores.failures));
        outcome.seen.extend(restores.seen());
    }
    if scene.features.has(Feature::Sets)
        && let Some(commits) = sets::watch_commits(&mut world)?
    {
        outcome
            .seen
            .extend([("sets.commits".to_owned(), commits.acknowledged), ("sets.leaders_killed".to_owned(), commits.leaders_killed)]);
        judged.add(invariants::i22_whole_commits::judge(&commits));
    }
    if scene.features.has(Feature::Triggers) {
        outcome
            .violations
            .extend(triggers::watch_events(&mut world, &mut outcome.seen)?.into_iter().map(|what| format!("triggers: {what}")));
    }
    if scene.features.has(Feature::Functions) {
        let violations = functions::watch_functions(&mut world, &mut outcome.seen)?;
        outcome.violations.extend(violations.into_iter().map(|what| format!("functions: {what}")));
    }
    if scene.features.has(Feature::Sick) {
        let rounds = sickness::watch_progress(&mut world)?;
        outcome.seen.insert("sick.runs_judged".to_owned(), rounds.iter().map(|round| round.runs as u64).sum());
        if !rounds.is_empty() {
            judged.add(invariants::i21_progress::judge(&rounds));
        }
    }
    outcome.seen.extend(story.look(|told| told.counts.clone()));
    for invariant in judged.invariants.iter().filter(|invariant| invariant.verdict == Verdict::Violated) {
        let first = invariant.violations.first().map(|violation| violation.summary.as_str()).unwrap_or_default();
        outcome.violations.push(format!("{}: {} ({} in all), for example: {first}", invariant.id, invariant.title, invariant.violated));
    }
    outcome.unknown.extend(judged.reasons.iter().cloned());
    summarise(&mut outcome, &evidence, &world);
    if let Some(results) = &wanted.results {
        let folder = Folder::create(results.join(format!("seed-{}", wanted.seed)))?;
        folder.write(&evidence)?;
        folder.write_json("results.json", &judged)?;
        let log = folder.file("events.log");
        world.story.look(|told| std::fs::write(&log, &told.log)).with_context(|| format!("writing {}", log.display()))?;
    }
    Ok(outcome)
}

fn describe(scene: &Scene) -> String {
    let members = scene.members.as_ref().map_or_else(String::new, |members| {
        format!(", {} more may join, silent ones are replaced after {:?}", members.spares, members.repair_after)
    });
    let groups = if scene.groups < scene.shards { format!(" (groups: {})", scene.groups) } else { String::new() };
    format!(
        "{} nodes, {} shards{groups}, {} workers, {} clients, lease {:?}, heartbeat {:?}, elections {:?} to {:?}, snapshot every {}, syncs up to {:?}, latency up to {:?}{}{members}",
        scene.nodes,
        scene.shards,
        scene.workers,
        scene.clients,
        scene.lease,
        scene.raft.heartbeat,
        scene.raft.election_min,
        scene.raft.election_max,
        scene.snapshot_every,
        scene.sync_max,
        scene.latency_max,
        if scene.gentle && !once::is_active(scene) { ", short faults of nodes alone" } else { "" }
    )
}

/// Runs the simulation until `done` is true or the time is over. Calls `done` once per simulated
/// second. Returns whether it became true.
pub(super) fn run_until(world: &mut World, within: Duration, mut done: impl FnMut(&World) -> anyhow::Result<bool>) -> anyhow::Result<bool> {
    let end = world.elapsed() + within;
    while world.elapsed() < end {
        let next = world.elapsed() + Duration::from_secs(1);
        while world.elapsed() < next {
            world.step()?;
        }
        if done(world)? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// True if no run is unfinished, on the replica of each shard with the highest applied index.
fn all_ended(world: &World) -> anyhow::Result<bool> {
    Ok(harvest::open_runs(world)? == 0)
}

/// True if all replicas of each shard have applied the same entries and have the same state.
fn agree(world: &World) -> anyhow::Result<bool> {
    for shard in 0..=world.scene.shards {
        let mut standings = Vec::new();
        for machine in world.inhabited() {
            standings.extend(harvest::standing(&(machine.disk() as Arc<dyn Disk>), shard)?);
        }
        if standings.windows(2).any(|two| two[0] != two[1]) {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Checks during the run that replicas with the same applied index have the same state, and that each shard on a disk has one replica.
#[derive(Default)]
struct Watch {
    next: Duration,
    seen: BTreeMap<(u32, u64), ReplicaState>,
    /// Node and shard of replicas already reported as different, so that each is reported only
    /// once.
    told: BTreeSet<(u64, u32)>,
    /// What was reported about the owners of shards.
    told_owners: BTreeSet<String>,
}

impl Watch {
    fn look(&mut self, world: &World, outcome: &mut Outcome) -> anyhow::Result<()> {
        if world.elapsed() < self.next {
            return Ok(());
        }
        self.next = world.elapsed() + LOOK_EVERY;
        for (node, machine) in &world.machines {
            let wrong = splits::wrong_owners(world, machine)?.into_iter().filter(|wrong| self.told_owners.insert(wrong.clone()));
            outcome.violations.extend(wrong.map(|wrong| format!("owned: {wrong}")));
            for shard in 0..=world.scene.shards {
                let Some(standing) = harvest::standing(&(machine.disk() as Arc<dyn Disk>), shard)? else { continue };
                let known = self.seen.entry((shard, standing.index)).or_insert_with(|| standing.clone());
                if *known != standing && self.told.insert((*node, shard)) {
                    outcome.violations.push(format!("agreed: node {node} has another state of shard {shard} at index {}", standing.index));
                }
            }
        }
        Ok(())
    }
}

fn evidence(world: &World, random: Option<&Random>, healed: Duration) -> anyhow::Result<Evidence> {
    let us = |time: Duration| u64::try_from(time.as_micros()).unwrap_or(u64::MAX);
    let setup = Setup {
        title: format!("simulation of seed {}", world.scene.seed),
        seed: world.scene.seed,
        commit: String::new(),
        simulated: true,
        lease_ms: u64::try_from(world.scene.lease.as_millis()).unwrap_or(u64::MAX),
        clock_bound_ms: CLOCK_BOUND_MS,
        starts_at_once: if world.scene.is_crowded() { world.scene.room() as u64 } else { 0 },
        healed_us: us(healed),
        exported_us: us(world.elapsed()),
        wall_at_zero_ms: chance::WALL_AT_ZERO_S.cast_signed() * 1000,
        release_build: false,
        expects: BTreeMap::new(),
    };
    let shapes = work::shapes().into_iter().chain([crowd::shape()]).collect();
    let mut evidence = Evidence { setup, shapes, replicas: harvest::replicas(world)?, ..Evidence::default() };
    world.story.look(|told| {
        (evidence.operations, evidence.ledger, evidence.faults) = (told.operations.clone(), told.ledger.clone(), told.faults.clone());
    });
    if let Some(random) = random {
        random.add_to(&mut evidence);
    }
    Ok(evidence)
}

fn summarise(outcome: &mut Outcome, evidence: &Evidence, world: &World) {
    for fault in evidence.faults.iter().filter(|fault| fault.phase == FaultPhase::Installed) {
        *outcome.faults.entry(fault.kind.clone()).or_default() += 1;
    }
    for run in evidence.histories().values() {
        *outcome.runs.entry(run.status.trim_start_matches("RUN_STATUS_").to_lowercase()).or_default() += 1;
    }
    outcome.attempts = evidence.ledger.iter().filter(|entry| entry.event == quorus_sdk::LedgerEvent::Begin).count() as u64;
    let unknown = evidence.operations.iter().filter(|operation| {
        !matches!(operation.ending, Some(quorus_check::record::Ending::Ok(_) | quorus_check::record::Ending::Fail { .. }))
    });
    outcome.operations = [evidence.operations.len() as u64, unknown.count() as u64];
    let mut terms: BTreeMap<u32, u64> = BTreeMap::new();
    for replica in &evidence.replicas {
        let term = terms.entry(replica.shard).or_default();
        *term = (*term).max(replica.term);
    }
    outcome.terms = terms.values().sum();
    outcome.seconds = world.elapsed().as_secs();
    if outcome.operations[0] < 5 || outcome.attempts < 5 {
        outcome.unknown.push("almost nothing was done".to_owned());
    }
    outcome.digest = world.story.digest();
}
