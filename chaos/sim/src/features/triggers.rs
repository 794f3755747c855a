//! The feature in which leaders die while triggers poll and follow runs, and the check that each event has exactly one run.
//!
//! This happens after the other faults, because each kill is aimed at a poll that is under way.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use parking_lot::Mutex;
use quorus_chaos_base::random::Rng;
use quorus_sdk::{
    Client, Options,
    v1::{self, any_definition::Definition},
};

use super::{Feature, secure};
use crate::{
    harvest,
    scene::Scene,
    seed::run_until,
    world::{KEEPS_ALL, World, net},
};

/// The host of the client that applies the triggers, and counts their runs.
pub(crate) const HOST: &str = "counter";
const NAMESPACE: &str = "triggered";
/// As many as the workflow `fetch` has.
const EVENTS: usize = 60;
const KILLS: u64 = 6;
const GOES_ON_WITHIN: Duration = Duration::from_secs(120);
const BACK_AFTER: Duration = Duration::from_secs(1);
const LOOK_EVERY: Duration = Duration::from_millis(100);
/// Each event of the poll starts `first`, and each end of that starts `second`.
const DEFINITIONS: [(&str, &str, &str); 5] = [
    (
        "Workflow",
        "fetch",
        "steps: [{id: a, wait: {for: 20ms}}], output: {events: '${input.cursor < 60 ? lists.range(5).map(n, input.cursor + n) : []}', cursor: '${math.least(input.cursor + 5, 60)}', more: true}",
    ),
    ("Workflow", "first", "steps: [{id: a, wait: {for: 20ms}}]"),
    ("Workflow", "second", "steps: [{id: a, set: 1}]"),
    (
        "Trigger",
        "poll",
        "poll: {workflow: fetch, every: 1s, first_cursor: 0}, event_id: '${event.body}', start: {workflow: first, input: {}, labels: {event: '${event.body}'}}",
    ),
    (
        "Trigger",
        "after",
        "after: {workflows: [first]}, start: {workflow: second, input: {}, labels: {event: '${event.body.labels.event}'}}",
    ),
];
const COUNTED: [&str; 2] = ["first", "second"];

/// The client, as the simulation controls it.
#[derive(Clone, Default)]
pub(crate) struct Counter(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    is_wanted: bool,
    /// The number of runs by workflow and event.
    runs: BTreeMap<&'static str, BTreeMap<String, usize>>,
}

impl Counter {
    fn events_of(&self, workflow: &str) -> usize {
        self.0.lock().runs.get(workflow).map_or(0, BTreeMap::len)
    }
}

/// Applies the definitions when the simulation asks for that, and counts from then on.
pub(crate) async fn run(counter: Counter, scene: Arc<Scene>) -> turmoil::Result {
    while !counter.0.lock().is_wanted {
        tokio::time::sleep(BACK_AFTER).await;
    }
    let client = Client::new(Options { endpoints: scene.endpoints(0), ..secure::client_options() })?;
    let commit = v1::Commit { namespace: NAMESPACE.to_owned(), definitions: DEFINITIONS.map(definition).into(), ..Default::default() };
    while client.apply_definitions(v1::ApplyDefinitionsRequest { commit: Some(commit.clone()), principal: None }).await.is_err() {
        tokio::time::sleep(BACK_AFTER).await;
    }
    loop {
        for workflow in COUNTED {
            let all = v1::ListRunsRequest {
                namespace: NAMESPACE.to_owned(),
                workflow: workflow.to_owned(),
                page_size: 1_000,
                ..Default::default()
            };
            let Ok(listed) = client.list_runs(all).await else { continue };
            let mut runs = BTreeMap::new();
            for mut run in listed.runs {
                *runs.entry(run.labels.remove("event").unwrap_or_default()).or_default() += 1;
            }
            counter.0.lock().runs.insert(workflow, runs);
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
}

pub(super) fn definition((kind, name, spec): (&str, &str, &str)) -> v1::AnyDefinition {
    let text = format!("api_version: quorus/v1\nkind: {kind}\nmetadata: {{name: {name}}}\nspec: {{{spec}}}");
    let trigger = quorus_language::read_resources(&text, name).first().and_then(|read| read.decode().ok()).map(Definition::Trigger);
    v1::AnyDefinition { definition: trigger.or_else(|| Some(Definition::Workflow(quorus_language::load(&text, name).ok()?.workflow))) }
}

/// Kills the leader of group 0 or of a shard for a moment. False if there is none.
pub(super) fn kill_leader(world: &mut World, group: u32, dice: &mut Rng, during: &str) -> bool {
    let of_system = || harvest::elected(world, group).and_then(|node| world.machine_of(node));
    let Some(machine) = (if group == 0 { of_system() } else { world.leaders().get(&group).copied() }) else { return false };
    let host = net::host(machine);
    world.story.note(format_args!("{host} dies while {during}"));
    world.take_down(&host, Some(world.elapsed() + BACK_AFTER));
    net::set_refusing(&host, true);
    world.disk(machine).crash_keeping(if dice.percent(50) { KEEPS_ALL } else { 0 });
    true
}

/// Kills leaders while events are on their way. Returns the violations.
pub(crate) fn watch_events(world: &mut World, seen: &mut BTreeMap<String, u64>) -> anyhow::Result<Vec<String>> {
    // These seeds restore or move nodes, so the client may find none. In a secure one, the trigger's owner needs a granted role.
    if [Feature::Backup, Feature::Addresses, Feature::Secure].into_iter().any(|feature| world.scene.features.has(feature)) {
        return Ok(Vec::new());
    }
    let (mut dice, counter) = (Rng::for_purpose(world.scene.seed, "triggers"), world.counter.clone());
    counter.0.lock().is_wanted = true;
    for _ in 0..KILLS {
        let before = counter.events_of("first");
        let end = world.elapsed() + GOES_ON_WITHIN;
        while world.elapsed() < end && before < EVENTS && counter.events_of("first") == before {
            world.step()?;
        }
        if !kill_leader(world, if dice.percent(60) { 0 } else { 1 }, &mut dice, "triggers have events") {
            continue;
        }
        *seen.entry("triggers.leaders_killed".to_owned()).or_default() += u64::from(counter.events_of("second") < EVENTS);
    }
    run_until(world, GOES_ON_WITHIN, |_| Ok(COUNTED.iter().all(|workflow| counter.events_of(workflow) == EVENTS)))?;
    // A repetition would come with the next leader.
    run_until(world, 5 * BACK_AFTER, |_| Ok(false))?;
    world.take_down(HOST, None);
    let judge = |workflow: &str| {
        let runs: usize = counter.0.lock().runs.get(workflow).map_or(0, |runs| runs.values().sum());
        let events = counter.events_of(workflow);
        ((runs, events) != (EVENTS, EVENTS)).then(|| format!("`{workflow}` has {runs} runs for {events} of {EVENTS} events"))
    };
    Ok(COUNTED.into_iter().filter_map(judge).collect())
}
