//! The feature in which nodes are sick but alive, and the invariant I21: a healthy majority makes progress.
//!
//! Sick disks are among the faults of such a seed, so all other invariants judge them. Progress is judged after that, with
//! one sick node at a time: with several faults at once, the other nodes might not be a healthy majority.

use std::{sync::Arc, time::Duration};

use parking_lot::Mutex;
use quorus_chaos_base::random::Rng;
use quorus_check::invariants::i21_progress::SickRound;
use quorus_sdk::{Client, Options, v1};

use super::{Feature, secure};
use crate::{
    load::work,
    plan::{self, FaultKind, Planned, QUIET_END},
    scene::Scene,
    seed::run_until,
    story::{self, Story},
    world::{World, links::Effect, net},
};

/// The host of the client whose runs must end.
pub(crate) const HOST: &str = "patient";
const WORKFLOW: &str = "progress";
const STEPS: &str = "
    - {id: first, task: {type: work}, with: {ms: 1}}
    - {id: sleep, needs: [first], wait: {for: 100ms}}
    - {id: second, needs: [sleep], task: {type: work}, with: {ms: 1}}";

/// How many nodes fall sick in a seed while progress is judged, and for how long each.
const ROUNDS: u64 = 3;
const SICK_FOR: Duration = Duration::from_secs(16);
/// The cluster has this long to find other leaders. Each run that begins later must end in time.
const ADAPTS_WITHIN: Duration = Duration::from_secs(8);
const RUN_WITHIN: Duration = Duration::from_secs(6);
/// The time between two rounds. After it, the node may lead again.
const RECOVERS_WITHIN: Duration = Duration::from_secs(12);
const START_EVERY: Duration = Duration::from_secs(1);
/// The number of these faults among the links. Those of the plan have lower ones.
const FAULT: u64 = u64::MAX;

/// What is wrong with a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Sickness {
    /// Each sync takes this long.
    SlowDisk(Duration),
    HangingDisk,
    /// The disk has this many percent free.
    FullDisk(u64),
    /// Nothing that the node sends reaches the other nodes.
    Mute,
    /// Nothing that the other nodes send reaches it.
    Deaf,
    /// It and the next node can't reach each other.
    CutFromOne,
}

impl Sickness {
    pub(crate) fn kind(self) -> &'static str {
        match self {
            Self::SlowDisk(_) => "disk-slow",
            Self::HangingDisk => "disk-hangs",
            Self::FullDisk(_) => "disk-full",
            Self::Mute => "mute",
            Self::Deaf => "deaf",
            Self::CutFromOne => "cut-from-one",
        }
    }

    fn draw(dice: &mut Rng, slow_ms: (u64, u64)) -> Self {
        let (slow, full) = (Duration::from_millis(dice.between(slow_ms.0, slow_ms.1)), *dice.one_of(&[8, 4]));
        *dice.one_of(&[Self::SlowDisk(slow), Self::HangingDisk, Self::FullDisk(full), Self::Mute, Self::Deaf, Self::CutFromOne])
    }

    /// Makes the node of a machine sick. `fault` names the changes of links.
    pub(crate) fn begin(self, world: &mut World, fault: u64, machine: u64) {
        let (host, next) = (net::host(machine), net::host(1 + machine % world.scene.nodes));
        let others = world.scene.machines().filter(|other| *other != machine).map(net::host);
        let cut = match self {
            Self::SlowDisk(sync_time) => return world.disk(machine).slow_down(sync_time),
            Self::HangingDisk => return world.disk(machine).slow_down(Duration::MAX),
            Self::FullDisk(free_percent) => return world.machines[&machine].space.simulate(free_percent),
            Self::Mute => others.map(|other| (host.clone(), other)).collect(),
            Self::Deaf => others.map(|other| (other, host.clone())).collect(),
            Self::CutFromOne => vec![(host.clone(), next.clone()), (next, host)],
        };
        world.links.set(fault, cut.into_iter().filter(|(from, to)| from != to).map(|direction| (direction, Effect::Cut)).collect());
        world.apply_links();
    }
}

/// Gives a machine a healthy disk again.
pub(crate) fn heal_disk(world: &World, machine: u64) {
    world.disk(machine).slow_down(Duration::ZERO);
    world.machines[&machine].space.simulate(90);
}

/// Draws the sick nodes among the faults of a seed. `first` is the first free id.
pub(crate) fn draw(scene: &Scene, first: u64) -> Vec<Planned> {
    if !scene.features.has(Feature::Sick) || scene.gentle {
        return Vec::new();
    }
    let mut dice = Rng::for_purpose(scene.seed, "sick nodes");
    let (mut faults, mut at) = (Vec::new(), Duration::from_millis(dice.between(2_000, 10_000)));
    for id in first.. {
        let lasts = Duration::from_millis(dice.between(1_000, 15_000));
        if at + lasts + QUIET_END > scene.turmoil {
            break;
        }
        faults.push(Planned { id, at, lasts, what: FaultKind::Sick(plan::node(scene, &mut dice), Sickness::draw(&mut dice, (60, 2_000))) });
        at += lasts + Duration::from_millis(dice.between(1_000, 15_000));
    }
    faults
}

/// The client whose runs must end, as the simulation controls it.
#[derive(Clone, Default)]
pub(crate) struct Patient(Arc<Mutex<PatientState>>);

#[derive(Default)]
struct PatientState {
    /// While it starts runs: the machine that it asks first.
    asks: Option<u64>,
    /// When each run was begun, and how long it took to succeed.
    runs: Vec<(Duration, Option<Duration>)>,
}

/// Starts a run each second while the simulation asks for that.
pub(crate) async fn run(patient: Patient, scene: Arc<Scene>, story: Story) -> turmoil::Result {
    let mut client: Option<(u64, Client)> = None;
    let mut revision = None;
    loop {
        tokio::time::sleep(START_EVERY).await;
        let Some(first) = patient.0.lock().asks else {
            client = None;
            continue;
        };
        let client = match &client {
            Some((known, client)) if *known == first => client.clone(),
            _ => client
                .insert((first, Client::new(Options { endpoints: scene.endpoints(first - 1), ..secure::client_options() })?))
                .1
                .clone(),
        };
        let min_revision = match revision {
            Some(revision) => revision,
            None => {
                *revision.insert(work::insist(HOST, &story, || client.apply_workflow(work::application(WORKFLOW, STEPS))).await.revision)
            }
        };
        let (patient, began) = (patient.clone(), story::now());
        let number = patient.0.lock().runs.len();
        patient.0.lock().runs.push((began, None));
        let run_id = format!("{HOST}-{number}");
        let request =
            v1::StartRunRequest { workflow: WORKFLOW.to_owned(), request_id: run_id.clone(), run_id, min_revision, ..Default::default() };
        tokio::spawn(async move {
            if client.start_and_wait(request).await.is_ok_and(|run| run.status() == v1::RunStatus::Succeeded) {
                patient.0.lock().runs[number].1 = Some(story::now() - began);
            }
        });
    }
}

/// Makes one node after another sick, mostly a leader. Returns what became of the runs meanwhile.
pub(crate) fn watch_progress(world: &mut World) -> anyhow::Result<Vec<SickRound>> {
    let scene = world.scene.clone();
    // These seeds replace, restore or move nodes, so the numbers of the first machines may name no member.
    let has_other_nodes = scene.members.is_some() || scene.features.has(Feature::Backup) || scene.features.has(Feature::Addresses);
    let mut rounds = Vec::new();
    if scene.nodes < 3 || has_other_nodes {
        return Ok(rounds);
    }
    let mut dice = Rng::for_purpose(scene.seed, "progress");
    let pass = |world: &mut World, time: Duration| run_until(world, time, |_| Ok(false)).map(drop);
    for _ in 0..ROUNDS {
        world.patient.0.lock().asks = Some(1);
        pass(world, RECOVERS_WITHIN)?;
        let (leader, any) = (world.leaders().get(&1).copied(), dice.between(1, scene.nodes));
        let machine = leader.filter(|_| dice.percent(75)).unwrap_or(any);
        world.patient.0.lock().asks = Some(machine);
        pass(world, 2 * START_EVERY)?;

        // With such syncs, a run of a leader that stays takes too long.
        let (sickness, began) = (Sickness::draw(&mut dice, (2_000, 3_000)), world.elapsed());
        world.story.note(format_args!("{} falls sick: {sickness:?}", net::host(machine)));
        sickness.begin(world, FAULT, machine);
        pass(world, SICK_FOR + RUN_WITHIN)?;
        let runs = world.patient.0.lock().runs.clone();
        let runs: Vec<_> = runs.into_iter().filter(|(at, _)| (began + ADAPTS_WITHIN..began + SICK_FOR).contains(at)).collect();
        let late = runs.iter().filter(|(_, took)| took.is_none_or(|took| took > RUN_WITHIN)).count();
        rounds.push(SickRound { sickness: format!("{} with {sickness:?}", net::host(machine)), runs: runs.len(), late });
        heal_disk(world, machine);
        world.links.clear(FAULT);
        world.apply_links();
    }
    Ok(rounds)
}
