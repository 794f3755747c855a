//! Runs one seed: the cluster starts, load and faults follow, the faults are healed, all runs end,
//! and the evidence is judged.

use std::{collections::BTreeMap, path::PathBuf, sync::Arc, time::Duration};

use anyhow::Context as _;
use quorus_check::{
    self, Verdict, invariants, recheck,
    record::{Evidence, FaultPhase, evidence::Setup, folder::Folder},
};
use quorus_sdk::v1::EventType;
use serde::{Deserialize, Serialize};

use super::{
    activities::Activities,
    features::{Feature, Features, admin, formats::HiddenFormats, restore::Restores, secure, settled, splits},
    gate, harvest, internal_errors, last_check,
    load::{crowd, random::Random, work},
    plan,
    scene::{CLOCK_BOUND_MS, Scene},
    seen,
    story::Story,
    watch::{self, Watch},
    world::{World, chance, ends, nemesis::Nemesis, removals},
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
    /// The facts that each invariant has checked and excused.
    pub(super) judged: gate::Tally,
    /// How often each kind of step, of event and of call has met a fault.
    pub(super) met: BTreeMap<String, u64>,
    /// The names of its features.
    pub(super) features: Vec<String>,
    /// First digits of the log's SHA-256.
    pub(super) digest: String,
}

/// How often [`run_until`] looks at its condition.
const LOOK_EVERY: Duration = Duration::from_millis(330);
/// How long the cluster may take to elect a leader for every shard, and to accept all definitions.
const UP_WITHIN: Duration = Duration::from_secs(60);
/// Limit for the time from healing until all runs have ended.
const HEALS_WITHIN: Duration = Duration::from_secs(600);
/// How long the cluster may take to find other leaders when a node breaks after the faults.
const ADAPTS_WITHIN: Duration = Duration::from_secs(8);
/// How long the cluster may take until every replica is where it belongs, when all runs have ended.
const PLACED_WITHIN: Duration = Duration::from_secs(300);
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
    ends::watch_panics();
    let thread = std::thread::Builder::new().name("simulation".to_owned()).stack_size(16 << 20);
    let simulate = move || {
        chance::own_thread(wanted.seed);
        quorus_raft::seed_thread(Some(wanted.seed));
        simulate(&wanted)
    };
    thread.spawn(simulate)?.join().map_err(|_| anyhow::anyhow!("the simulation panicked"))?
}

fn simulate(wanted: &SeedOptions) -> anyhow::Result<Outcome> {
    let _calls = gate::watch_calls();
    let story = Story::default();
    let mut scene = Scene::with(wanted.seed, wanted.turmoil, wanted.features.clone());
    let random = Random::draw(&scene, &story)?.map(Arc::new);
    let activities = Activities::of(&scene, &story);
    scene.faults = plan::draw(&scene, |scene| activities.iter().flat_map(|activity| activity.faults(scene)).collect());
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
    secure::begin(&scene)?;
    let mut world = World::new(scene.clone(), random.clone(), activities, story.clone(), wanted.lying_disks);
    let mut outcome = Outcome { seed: wanted.seed, scene: described, ..Outcome::default() };
    outcome.planned = scene.faults.iter().map(|fault| fault.id).collect();
    outcome.features = scene.features.names().into_iter().map(str::to_owned).collect();
    let folder = wanted.results.as_ref().map(|results| Folder::create(results.join(format!("seed-{}", wanted.seed)))).transpose()?;

    let played = play(&mut world, random.as_deref(), wanted.only.as_deref(), &mut outcome);
    internal_errors::violation().into_iter().for_each(|what| story.find(what));
    let judged = played.and_then(|evidence| judge(&mut world, &evidence, folder.as_ref(), &mut outcome));
    // The process ends now, and hosts can't be dropped after a panic.
    std::mem::forget(world);
    outcome.violations.extend(story.look(|told| told.found.clone()));
    outcome.digest = story.digest();
    if let Some(log) = folder.map(|folder| folder.file("events.log")) {
        story.look(|told| std::fs::write(&log, &told.log)).with_context(|| format!("writing {}", log.display()))?;
    }
    if let Err(error) = judged {
        // The simulation can't go on after a panic, so there is no evidence for the checker.
        outcome.violations.push(format!("I28: a task {}", ends::panic_of_product().ok_or(error)?.how));
    }
    Ok(outcome)
}

/// Runs the cluster from its start to the export of its replicas.
fn play(world: &mut World, random: Option<&Random>, only: Option<&[u64]>, outcome: &mut Outcome) -> anyhow::Result<Evidence> {
    let (scene, story) = (world.scene.clone(), world.story.clone());
    let mut hidden = HiddenFormats::begin(scene.formats_hidden_for.is_some())?;
    demand(world, UP_WITHIN, |world| {
        let mut waiting = story.look(|told| told.unprepared.clone());
        waiting.extend((world.leaders().len() < scene.shards as usize).then(|| "a shard".to_owned()));
        Ok(waiting.iter().map(|name| format!("ended: {name} is not ready in a cluster without faults")).collect())
    })?;

    let (mut watch, mut nemesis, began) = (Watch::default(), Nemesis::new(world, only), world.elapsed());
    story.note("the faults begin");
    story.change(|told| told.faults_began = Some(began));
    while world.elapsed() < began + scene.turmoil {
        nemesis.look(world)?;
        if scene.formats_hidden_for.is_some_and(|hidden_for| world.elapsed() >= began + hidden_for) {
            hidden.end(world)?;
        }
        world.step()?;
        watch.look(world)?;
    }
    nemesis.heal(world);
    let healed = world.elapsed();
    story.note("healing begins");
    story.change(|told| told.is_healed = true);

    let has_ended = finish_runs(world, &mut watch)?;
    if world.broken.is_none() {
        settle(world)?;
        if nemesis.break_minority(world)? {
            run_until(world, ADAPTS_WITHIN, |_| Ok(false))?;
        }
    }
    let services = last_check::run(world, has_ended)?;
    // The node could free stuck runs, and the evidence would not show them.
    if world.broken.is_some() && has_ended {
        nemesis.heal_minority(world);
        settle(world)?;
    }
    run_until(world, SETTLES_WITHIN, |world| Ok(watch::have_caught_up(world)? && splits::unfinished(world)?.is_empty()))?;
    story.note("the end");

    outcome.seen.extend(scene.features.seen());
    outcome.seen.extend(nemesis.splits.seen(world)?);
    outcome.seen.extend(hidden.activated(world)?.map(|activated| ("formats.activated".to_owned(), u64::from(activated))));
    outcome.seen.extend(settled::moved(world)?.map(|moved| ("replicas.moved".to_owned(), moved)));
    if scene.features.has(Feature::Secure) {
        outcome.seen.extend(admin::seen(world)?);
    }
    let mut evidence = evidence(world, random, healed)?;
    evidence.stored = removals::evidence(world)?;
    evidence.services = services;
    world.activities.iter().try_for_each(|activity| activity.add_to(world, &mut evidence))?;
    Ok(evidence)
}

/// Waits until all loads and runs have ended. Returns false if they don't, which is a violation.
fn finish_runs(world: &mut World, watch: &mut Watch) -> anyhow::Result<bool> {
    let (mut known, mut since, mut left) = (0, world.elapsed(), Vec::new());
    run_until(world, HEALS_WITHIN, |world| {
        watch.look(world)?;
        let now_left = unfinished(world)?;
        let lines = world.story.look(|told| told.ledger.len() + told.driver_news);
        if lines != known || now_left != left {
            (known, left, since) = (lines, now_left, world.elapsed());
        }
        Ok(left.is_empty() || world.elapsed() > since + world.scene.stands_still_after())
    })?;
    if left.is_empty() {
        world.story.note("everything has ended");
    }
    left.iter().for_each(|what| world.story.find(what.clone()));
    Ok(left.is_empty())
}

fn unfinished(world: &World) -> anyhow::Result<Vec<String>> {
    let mut left: Vec<String> = world.story.look(|told| told.loads.iter().map(|load| format!("ended: {load} can't finish")).collect());
    left.extend((!world.orders.are_done()).then(|| "ended: the operator can't finish".to_owned()));
    if !left.is_empty() {
        return Ok(left);
    }
    match harvest::open_runs(world)? {
        0 => world.activities.unfinished(world),
        open => Ok(vec![format!("ended: {open} runs don't end")]),
    }
}

/// Waits until members, replicas and certificates are as they should be.
fn settle(world: &mut World) -> anyhow::Result<()> {
    let named = |name: &str, all: Vec<String>| all.into_iter().map(|what| format!("{name}: {what}")).collect();
    if world.scene.moves_replicas() || world.scene.features.has(Feature::Addresses) {
        demand(world, PLACED_WITHIN, |world| Ok(named("members", settled::unfinished(world)?)))?;
    } else {
        demand(world, SETTLES_WITHIN, |world| Ok(named("owned", splits::unfinished(world)?)))?;
    }
    if world.scene.features.has(Feature::Secure) {
        demand(world, PLACED_WITHIN, |world| Ok(named("secure", admin::unfinished(world)?)))?;
    }
    Ok(())
}

/// Runs the simulation until nothing is missing. What is still missing after this time is a violation.
fn demand(world: &mut World, within: Duration, missing: impl Fn(&World) -> anyhow::Result<Vec<String>>) -> anyhow::Result<()> {
    if !run_until(world, within, |world| Ok(missing(world)?.is_empty()))? {
        missing(world)?.into_iter().for_each(|what| world.story.find(what));
    }
    Ok(())
}

/// Judges the evidence, and then the backup, whose restore ends the cluster.
fn judge(world: &mut World, evidence: &Evidence, folder: Option<&Folder>, outcome: &mut Outcome) -> anyhow::Result<()> {
    let mut judged = quorus_check::judge(evidence);
    let mut observed: Vec<_> = world.activities.iter().flat_map(|activity| activity.judge(evidence)).collect();
    outcome.seen.extend(seen::count(evidence, &judged.coverage));
    if world.scene.features.has(Feature::Policies) {
        let ends = evidence.histories().into_values().flat_map(|run| &run.events).filter(|event| event.r#type() == EventType::StepEnded);
        let denials = ends.filter(|end| end.failure.as_ref().is_some_and(|failure| failure.r#type == "QuorusPolicyDenied"));
        outcome.seen.insert("policies.denials".to_owned(), denials.count() as u64);
    }
    outcome.met = gate::met(evidence);
    if world.scene.features.has(Feature::Backup) && world.broken.is_none() {
        let restores = Restores::run(world, evidence)?;
        observed.push(invariants::i19_backups::judge(evidence, &restores.clusters, &restores.failures));
        outcome.seen.extend(restores.seen());
    }
    observed.iter().for_each(|result| judged.add(result.clone()));
    outcome.seen.extend(world.story.look(|told| told.counts.clone()));
    for invariant in judged.invariants.iter().filter(|invariant| invariant.verdict == Verdict::Violated) {
        let first = invariant.violations.first().map(|violation| violation.summary.as_str()).unwrap_or_default();
        outcome.violations.push(format!("{}: {} ({} in all), for example: {first}", invariant.id, invariant.title, invariant.violated));
    }
    outcome.unknown.extend(judged.reasons.iter().cloned());
    outcome.judged = gate::Tally::of(&judged);
    summarise(outcome, evidence, world);
    if let Some(folder) = folder {
        if let Some(found) = world.story.look(|told| recheck::observed_violations(&told.found)) {
            judged.add(found.clone());
            observed.push(found);
        }
        folder.write(evidence)?;
        folder.write_json(recheck::OBSERVED, &observed)?;
        folder.seal([recheck::OBSERVED.to_owned()])?;
        folder.write_json("results.json", &judged)?;
    }
    Ok(())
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
        if scene.gentle { ", short ordinary faults" } else { "" }
    )
}

/// Runs the simulation until `done` is true or the time is over. Returns whether it became true.
pub(super) fn run_until(world: &mut World, within: Duration, mut done: impl FnMut(&World) -> anyhow::Result<bool>) -> anyhow::Result<bool> {
    let end = world.elapsed() + within;
    while world.elapsed() < end {
        let next = world.elapsed() + LOOK_EVERY;
        while world.elapsed() < next {
            world.step()?;
        }
        if done(world)? {
            return Ok(true);
        }
    }
    Ok(false)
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
        changes_at_one_node: if world.scene.is_crowded() { world.scene.room_of_node() as u64 } else { 0 },
        healed_us: us(healed),
        exported_us: us(world.elapsed()),
        wall_at_zero_ms: chance::WALL_AT_ZERO_S.cast_signed() * 1000,
        hosts: world.hosts_of_nodes.clone(),
        effect_each_ms: work::SLICE_MS,
        ..Setup::default()
    };
    let of_activities = world.activities.iter().flat_map(|activity| activity.shapes()).map(|shape| (shape.workflow.clone(), shape));
    let shapes = work::shapes().into_iter().chain([crowd::shape()]).chain(of_activities).collect();
    let mut evidence = Evidence { setup, shapes, replicas: harvest::replicas(world)?, ends: world.ends(), ..Evidence::default() };
    world.story.look(|told| {
        (evidence.operations, evidence.ledger, evidence.faults) = (told.operations.clone(), told.ledger.clone(), told.faults.clone());
        evidence.probes.clone_from(&told.probes);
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
}
