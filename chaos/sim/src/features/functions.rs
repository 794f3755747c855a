//! The feature in which leaders and the worker die while durable functions record steps and wait.
//!
//! Each call must give every attempt the same result, no wait may end early, and each function must reach its end.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use parking_lot::Mutex;
use quorus_chaos_base::random::Rng;
use quorus_sdk::{Client, Options, TaskContext, TaskError, v1};
use serde_json::{Value, json};

use super::{
    Feature, secure,
    triggers::{definition, kill_leader},
};
use crate::{load::site, scene::Scene, seed::run_until, story, world::World};

/// The host of the worker, and of the client that starts the runs and sends their signals.
pub(crate) const HOST: &str = "functions";
const NAMESPACE: &str = "durable";
const RUNS: usize = 12;
const ROUNDS: u64 = 4;
const KILLS: u64 = 8;
const NAP: Duration = Duration::from_millis(700);
const PAUSE: Duration = Duration::from_millis(500);
const ENDS_WITHIN: Duration = Duration::from_secs(300);
const DEFINITIONS: [(&str, &str, &str); 2] = [
    (
        "Workflow",
        "function",
        "steps: [{id: main, task: {type: function, queue: durable, children: [double]}}], output: '${steps.main.output}'",
    ),
    ("Workflow", "double", "steps: [{id: a, wait: {for: 20ms}}], output: '${input.n * 2}'"),
];

/// What the functions have seen. It outlives the deaths of their host.
#[derive(Clone, Default)]
pub(crate) struct Witness(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    is_wanted: bool,
    /// The result of each call, by run and number.
    results: BTreeMap<(String, u64, &'static str), Value>,
    succeeded: usize,
    violations: Vec<String>,
}

impl Witness {
    fn saw(&self, context: &TaskContext, round: u64, call: &'static str, result: Value) {
        let (state, run) = (&mut *self.0.lock(), &context.task().run_id);
        let first = state.results.entry((run.clone(), round, call)).or_insert_with(|| result.clone());
        if *first != result {
            state.violations.push(format!("{call} {round} of {run} gave {result}, and {first} before"));
        }
    }
}

async fn function(context: TaskContext, witness: Witness) -> Result<Value, TaskError> {
    let mut results = Vec::new();
    for round in 0..ROUNDS {
        let began: u64 = context.step("clock", async { Ok(story::now_us()) }).await?;
        witness.saw(&context, round, "step", json!(began));
        context.wait(NAP).await?;
        // Clocks of nodes may differ, so only half of the time is certain.
        if u128::from(story::now_us() - began) < NAP.as_micros() / 2 {
            witness.0.lock().violations.push(format!("wait {round} of {} ended early", context.task().run_id));
        }
        let signal = context.receive(&["go"], None).await?.map(|signal| signal.value).unwrap_or_default();
        witness.saw(&context, round, "signal", signal.clone());
        let doubled: Value = context.child("double", &json!({"n": signal})).await?.map_err(TaskError::Failed)?;
        context.publish("last", &doubled).await?;
        results.push(doubled);
    }
    Ok(json!(results))
}

/// Runs the worker and the client once the simulation asks for that. All requests have ids, so the host may begin again.
pub(crate) async fn run(witness: Witness, scene: Arc<Scene>) -> turmoil::Result {
    while !witness.0.lock().is_wanted {
        tokio::time::sleep(PAUSE).await;
    }
    let given = witness.clone();
    let worker = site::worker(&scene, 0, HOST).queue("durable").concurrency(2);
    let worker = worker.register("function", move |context| function(context, given.clone())).build()?;
    tokio::spawn(worker.run(std::future::pending()));
    let client = Client::new(Options { endpoints: scene.endpoints(0), namespace: NAMESPACE.to_owned(), ..secure::client_options() })?;
    while drive(&client, &witness).await.is_err() || witness.0.lock().succeeded < RUNS {
        tokio::time::sleep(PAUSE).await;
    }
    std::future::pending().await
}

/// Starts all runs, sends all signals, and counts the runs that have the right output.
async fn drive(client: &Client, witness: &Witness) -> Result<(), quorus_sdk::Error> {
    let commit = v1::Commit { namespace: NAMESPACE.to_owned(), definitions: DEFINITIONS.map(definition).into(), ..Default::default() };
    client.apply_definitions(v1::ApplyDefinitionsRequest { commit: Some(commit), principal: None }).await?;
    let expected = json!((0..ROUNDS).map(|round| round * 2).collect::<Vec<_>>());
    let mut succeeded = 0;
    for run_id in (0..RUNS).map(|number| format!("function-{number}")) {
        let (workflow, request_id) = ("function".to_owned(), run_id.clone());
        client.start_run(v1::StartRunRequest { workflow, run_id: run_id.clone(), request_id, ..Default::default() }).await?;
        for round in 0..ROUNDS {
            let (run_id, name, signal_id) = (run_id.clone(), "go".to_owned(), round.to_string());
            let payload = Some(v1::Payload { data: round.to_string().into(), encoding: "json".to_owned() });
            client.signal_run(v1::SignalRunRequest { run_id, name, signal_id, payload, ..Default::default() }).await?;
        }
        let output = client.get_run(v1::GetRunRequest { run_id, ..Default::default() }).await?.output;
        succeeded +=
            usize::from(output.is_some_and(|output| serde_json::from_slice::<Value>(&output.data).is_ok_and(|value| value == expected)));
    }
    witness.0.lock().succeeded = succeeded;
    Ok(())
}

/// Kills leaders and the worker while the functions go on. Returns the violations.
pub(crate) fn watch_functions(world: &mut World, seen: &mut BTreeMap<String, u64>) -> anyhow::Result<Vec<String>> {
    // These seeds restore or move nodes, so the client may find none. In a secure one, the worker has no key for this queue.
    if [Feature::Backup, Feature::Addresses, Feature::Secure].into_iter().any(|feature| world.scene.features.has(feature)) {
        return Ok(Vec::new());
    }
    let (mut dice, witness) = (Rng::for_purpose(world.scene.seed, "functions"), world.witness.clone());
    witness.0.lock().is_wanted = true;
    let all_calls = RUNS * 2 * ROUNDS as usize;
    for kill in 1..=KILLS {
        let calls = all_calls * kill as usize / (KILLS as usize + 1);
        run_until(world, ENDS_WITHIN, |_| Ok(witness.0.lock().results.len() >= calls))?;
        if dice.percent(30) {
            world.take_down(HOST, Some(world.elapsed() + PAUSE));
        } else {
            let is_killed = kill_leader(world, 1, &mut dice, "functions wait");
            *seen.entry("functions.leaders_killed".to_owned()).or_default() += u64::from(is_killed);
        }
    }
    run_until(world, ENDS_WITHIN, |_| Ok(witness.0.lock().succeeded == RUNS))?;
    world.take_down(HOST, None);
    let mut state = witness.0.lock();
    let unfinished = (state.succeeded < RUNS).then(|| format!("only {} of {RUNS} functions have ended with their output", state.succeeded));
    Ok(state.violations.drain(..).chain(unfinished).collect())
}
