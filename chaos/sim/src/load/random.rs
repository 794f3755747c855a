//! Random workflows with a predicted outcome, as a second load beside [`super::work`]. They come
//! from [`quorus_workload`].
//!
//! This is swarm testing: each seed draws whether it has random workflows, which kinds of steps
//! they have, how long attempts take, and how often runs are cancelled, terminated or paused. The
//! amount is limited by the number of tasks without failures, so that no seed takes much longer
//! than the others.
//!
//! Steps that call something outside of the cluster have an activity of their own.
//! Left out is the combination of concurrency keys with runs that need attention, since
//! other runs could then wait for ever.
//!
//! Invariant: everything is drawn before the run begins, from streams of random numbers of its own.
//! So a seed without random workflows is not changed by this module.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;
use quorus_chaos_base::random::Rng;
use quorus_check::record::{Call, Ending, Evidence, Operation};
use quorus_workload::{
    driver::{self, DriverSettings, Progress},
    mix::{Mix, Weights},
    model::{Definition, Kind, Step},
    plan::Catalogue,
    recorder::Recorder,
    runs::{self, Load, RunPlan},
};

use super::site::{self, SimulatedSite};
use crate::{
    features::{Feature, admin},
    scene::Scene,
    story::Story,
};

/// Name of this load in the log and in the evidence.
const NAME: &str = "driver";

/// The queue that the simulated workers serve.
const QUEUE: &str = "default";
/// Percentage of the seeds that have random workflows.
const SEEDS_PERCENT: u64 = 70;
/// Fraction of the tasks that are denied in a seed with policies.
const DENIED: f64 = 0.2;
/// Budget of tasks per simulated minute, counted without failures.
const TASKS_A_MINUTE: u64 = 100;
/// The largest number of tasks of a run. Larger runs are left out, since one would use up most of
/// the budget.
const TASKS_OF_A_RUN: u64 = 40;
/// How many runs are drawn. Those that fit into the budget are used.
const CANDIDATES: u64 = 400;
/// Limit for a single run. It is longer than the simulation, which itself detects runs that make no
/// progress.
const RUN_PATIENCE: Duration = Duration::from_secs(24 * 3600);
/// How often the driver is started again if faults kept it from applying the workflows.
const APPLIES: u32 = 20;

/// The random workflows of a seed, and the runs of them that are started.
pub(crate) struct Random {
    catalogue: Arc<Catalogue>,
    runs: Vec<RunPlan>,
    settings: DriverSettings,
    recorder: Recorder,
    seed: u64,
    kinds: Vec<&'static str>,
}

impl fmt::Debug for Random {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self}")
    }
}

impl fmt::Display for Random {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (runs, workflows) = (self.runs.len(), self.catalogue.workflows.len());
        write!(f, "{runs} random runs of {workflows} workflows with {}", self.kinds.join(", "))
    }
}

impl Random {
    /// Draws the random workflows of a seed; None if the seed has none.
    ///
    /// # Errors
    ///
    /// If a workflow can't be serialised.
    pub(crate) fn draw(scene: &Scene, story: &Story) -> anyhow::Result<Option<Self>> {
        let mut dice = Rng::for_purpose(scene.seed, "random");
        let has_policies = scene.features.has(Feature::Policies);
        let newer = scene.features.has(Feature::Triggers);
        if !(dice.percent(SEEDS_PERCENT) || has_policies || newer) {
            return Ok(None);
        }
        let mut mix = Mix { denied: if has_policies { DENIED } else { 0.0 }, newer, ..draw_mix(&mut dice) };
        if scene.features.has(Feature::Secure) {
            // In a secure cluster only people can approve, and the simulation has no issuer of logins.
            mix.weights.approval = 0;
        }
        let catalogue = Catalogue::draw(&mix, scene.seed, QUEUE)?;
        let budget = (TASKS_A_MINUTE * scene.turmoil.as_secs()).div_ceil(60);
        let mut runs = affordable(&catalogue, runs::draw(&catalogue, &mix, scene.seed, CANDIDATES, Load::at_rate(1.0)), budget);
        if runs.is_empty() {
            return Ok(None);
        }
        spread(&mut runs, scene.turmoil);
        let settings = DriverSettings {
            load: Load::at_rate(1.0),
            run_patience: RUN_PATIENCE,
            look_ms: (500, 4_000),
            readers: 0,
            stale: if dice.percent(50) { 0.0 } else { 0.3 },
            ..DriverSettings::default()
        };
        let recorder = Recorder::new(site::clock()).watched(watcher(story.clone()));
        let kinds = kinds(&mut mix.weights).into_iter().filter(|(_, weight)| **weight > 0).map(|(name, _)| name).collect();
        Ok(Some(Self { catalogue: Arc::new(catalogue), runs, settings, recorder, seed: scene.seed, kinds }))
    }

    /// Adds the shapes of the workflows, the operations of the driver's clients, and errors of the
    /// driver itself to the evidence. The clients get a prefix, so that their names are unique.
    pub(crate) fn add_to(&self, evidence: &mut Evidence) {
        evidence.shapes.append(&mut self.catalogue.shapes());
        let own = self.recorder.operations();
        let started = own.iter().filter(|operation| matches!(operation.call, Call::Start { .. })).count();
        evidence.operations.extend(own.into_iter().map(|operation| Operation { client: client(&operation), ..operation }));
        evidence.operations.sort_by(|a, b| (a.invoked_us, &a.client).cmp(&(b.invoked_us, &b.client)));
        for (id, operation) in (1..).zip(&mut evidence.operations) {
            operation.id = id;
        }
        evidence.harness_errors.append(&mut self.recorder.harness_errors());
        if started < self.runs.len() {
            evidence.harness_errors.push(format!("only {started} of {} random runs were started", self.runs.len()));
        }
    }
}

/// The name of a driver's client in the evidence.
fn client(operation: &Operation) -> String {
    format!("{NAME}/{}", operation.client)
}

/// Starts all runs and drives them to their end.
pub(crate) async fn run(random: Arc<Random>, scene: Arc<Scene>, story: Story) -> turmoil::Result {
    let load = story.load(NAME);
    load.set_prepared();
    admin::ready().await;
    // The driver applies its workflows itself, so it begins a little before the faults.
    story.until(|told| told.unprepared.len() <= 2).await;
    let site = Arc::new(SimulatedSite::new(scene)?);
    for again in 1..=APPLIES {
        let (runs, settings) = (random.runs.clone(), random.settings.clone());
        let driven = driver::drive(
            site.clone(),
            random.recorder.clone(),
            random.catalogue.clone(),
            runs,
            random.seed,
            settings,
            Arc::<Progress>::default(),
        );
        // The driver only fails before it starts the first run, so it can be started again.
        match driven.await {
            Ok(_) => break,
            Err(error) if again == APPLIES => random.recorder.harness_error(format!("the random workflows were never started: {error:#}")),
            Err(error) => story.note(format_args!("{NAME} can't apply the workflows yet: {error:#}")),
        }
    }
    load.end();
    Ok(())
}

/// Writes the driver's operations into the log, except reads that show nothing new.
fn watcher(story: Story) -> impl Fn(&Operation) + Send + Sync + 'static {
    let (sequences, failures) = (Mutex::new(BTreeMap::<String, u64>::new()), Mutex::new(BTreeSet::<String>::new()));
    move |operation| {
        let is_news = match (&operation.call, &operation.ending) {
            (Call::Get { run_id, .. }, Some(Ending::Ok(answer))) => {
                let mut sequences = sequences.lock();
                let known = sequences.entry(run_id.clone()).or_default();
                answer.sequence > std::mem::replace(known, answer.sequence.max(*known))
            }
            (Call::Get { run_id, .. }, ending) => failures.lock().insert(format!("{run_id} {ending:?}")),
            _ => true,
        };
        if is_news {
            story.change(|told| told.driver_news += 1);
            story.note(format_args!("{} {:?} -> {:?}", client(operation), operation.call, operation.ending));
        }
    }
}

/// The weights of all kinds of steps that a mix can do without, by name.
fn kinds(weights: &mut Weights) -> [(&'static str, &mut u32); 10] {
    let Weights { task: _, wait, set, signal, silence, approval, group, for_each, repeat, child, fail } = weights;
    [
        ("wait", wait),
        ("set", set),
        ("signal", signal),
        ("silence", silence),
        ("approval", approval),
        ("group", group),
        ("for_each", for_each),
        ("repeat", repeat),
        ("child", child),
        ("fail", fail),
    ]
}

/// Draws which kinds of steps the runs have, and how often things fail or are interrupted.
fn draw_mix(dice: &mut Rng) -> Mix {
    let base = if dice.percent(50) { Mix::small() } else { Mix::normal() };
    let mut weights = base.weights;
    for (_, weight) in kinds(&mut weights) {
        // Some kinds are left out, so the remaining ones get twice their weight.
        *weight = if dice.percent(65) { *weight * 2 } else { 0 };
    }
    let mut of = |choices: &[f64]| *dice.one_of(choices);
    let (cancels, terminates, pauses) = (of(&[0.0, 0.05, 0.25]), of(&[0.0, 0.0, 0.1]), of(&[0.0, 0.05, 0.25]));
    let (final_failures, transient_failures) = (of(&[0.0, 0.02, 0.08]), of(&[0.0, 0.15, 0.4]));
    let (compensated, finally) = (of(&[0.2, 0.5, 0.9]), of(&[0.0, 0.3, 0.7]));
    // A run that needs attention keeps its concurrency key, and other runs would wait for that key
    // for ever. So a mix has either concurrency keys or runs that need attention.
    let (bounded, held, broken_compensations) = if dice.percent(50) { (0.4, 0.0, 0.0) } else { (0.0, 0.05, 0.02) };
    let task_ms = *dice.one_of(&[(0, 30), (0, 150), (0, 1_500), (300, 5_000)]);
    Mix {
        workflows: dice.between(2, 6) as u32,
        children: dice.between(1, 2) as u32,
        weights,
        task_ms,
        items: (2, 6),
        iterations: (1, 3),
        final_failures,
        transient_failures,
        compensated,
        broken_compensations,
        bounded,
        held,
        finally,
        cancels,
        terminates,
        pauses,
        ..base
    }
}

/// Takes runs in their order until the budget of tasks is used up. Runs that are too large are
/// skipped.
fn affordable(catalogue: &Catalogue, runs: Vec<RunPlan>, budget: u64) -> Vec<RunPlan> {
    let mut left = budget;
    let mut chosen = Vec::new();
    for run in runs {
        let tasks = catalogue.get(&run.workflow).map_or(u64::MAX, |planned| tasks(&planned.definition, catalogue));
        if tasks > TASKS_OF_A_RUN {
            continue;
        }
        let Some(rest) = left.checked_sub(tasks.max(1)) else { break };
        left = rest;
        chosen.push(run);
    }
    chosen
}

/// Number of tasks of a run and its child runs, if nothing fails.
fn tasks(definition: &Definition, catalogue: &Catalogue) -> u64 {
    let of = |(step, times): (&Step, u32)| match &step.kind {
        Kind::Task(_) => u64::from(times),
        Kind::Child { workflow, .. } => {
            u64::from(times) * catalogue.get(workflow).map_or(1, |child| tasks(&child.definition, &Catalogue::default()))
        }
        _ => 0,
    };
    definition.walk().into_iter().map(of).sum::<u64>() + definition.finally.len() as u64
}

/// Scales the start times to 85 % of the time in which faults occur, and keeps their distribution.
fn spread(runs: &mut [RunPlan], turmoil: Duration) {
    let last = runs.iter().map(|run| run.at_ms).max().unwrap_or_default().max(1);
    let span = u64::try_from(turmoil.as_millis()).unwrap_or(u64::MAX / 1_000_000).saturating_mul(85) / 100;
    for run in runs {
        run.at_ms = run.at_ms * span / last;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn random(seed: u64) -> Option<Random> {
        Random::draw(&Scene::draw(seed, Duration::from_secs(180)), &Story::default()).unwrap()
    }

    #[test]
    fn a_random_load_follows_from_its_seed_and_stays_within_its_budget() {
        let drawn: Vec<Option<Random>> = (0..60).map(random).collect();
        let some: Vec<&Random> = drawn.iter().flatten().collect();
        assert!(some.len() > 25 && some.len() < 60, "{}", some.len());
        let mut kinds = BTreeSet::new();
        for random in some {
            let sum: u64 =
                random.runs.iter().map(|run| tasks(&random.catalogue.get(&run.workflow).unwrap().definition, &random.catalogue)).sum();
            assert!(sum <= 3 * TASKS_A_MINUTE, "{random}");
            assert!(random.runs.iter().all(|run| run.at_ms <= 153_000), "{random}");
            kinds.extend(random.runs.iter().flat_map(|run| {
                random
                    .catalogue
                    .get(&run.workflow)
                    .unwrap()
                    .definition
                    .walk()
                    .into_iter()
                    .map(|(step, _)| step.kind.word())
                    .collect::<Vec<_>>()
            }));
        }
        assert_eq!(kinds.len(), 10, "{kinds:?}");
        let again = random(7);
        assert_eq!(again.map(|random| random.runs), drawn[7].as_ref().map(|random| random.runs.clone()));
    }
}
