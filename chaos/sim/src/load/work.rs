//! The load of every seed: a few workflows, clients that start and control their runs, and workers
//! that execute them.
//!
//! What a worker does depends only on its task: the input says how long it works, and how often it
//! fails before it succeeds. So the outcome of every run is known beforehand.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use quorus_chaos_base::random::Rng;
use quorus_check::record::{Call, Shape, StepShape};
use quorus_sdk::{
    Error, LedgerEntry, LedgerEvent, TaskContext, TaskError,
    v1::{self, apply_workflow_request::Definition},
};
use quorus_workload::tasks::{self, LedgerWriter};
use serde_json::{Value, json};
use tokio::task::JoinSet;
use tonic::Code;

use super::site;
use crate::{
    activities::{Activities, Asked, Caller, shape, start_request, step},
    features::admin,
    scene::{self, Scene},
    story::Story,
};

/// How many tasks a worker executes at a time. The long tasks of all activities together leave room for short ones.
const CONCURRENCY: usize = 48;

/// The workflow whose runs are paused and resumed.
const PAUSED: &str = "paused-backlog";

/// The workflows, as name and steps.
const WORKFLOWS: [(&str, &str); 12] = [
    (
        "chain",
        "
    - {id: a, task: {type: work}, with: {ms: \"${input.ms}\"}}
    - {id: b, needs: [a], task: {type: work}, with: {ms: \"${input.ms}\", fails: \"${input.fails}\"}, retry: {max_attempts: 6, initial_interval: 700ms, jitter: none}}
    - {id: c, needs: [b], task: {type: work}, with: {ms: \"${input.ms}\", after: \"${steps.b.output}\"}}",
    ),
    (
        "fan",
        "
    - {id: split, set: [1, 2, 3, 4, 5]}
    - {id: fan, needs: [split], for_each: {in: \"${steps.split.output}\", max_parallel: 3, steps: [{id: item, task: {type: work}, with: {ms: \"${input.ms}\", item: \"${item}\"}}]}}
    - {id: join, needs: [fan], task: {type: work}, with: {ms: \"${input.ms}\"}}",
    ),
    (
        "saga",
        "
    - {id: reserve, task: {type: work}, with: {ms: \"${input.ms}\"}, compensate: {task: {type: work}, with: {ms: 50}}}
    - {id: charge, needs: [reserve], task: {type: work}, with: {ms: \"${input.ms}\"}, compensate: {task: {type: work}, with: {ms: 50}}}
    - {id: ship, needs: [charge], task: {type: work}, with: {ms: \"${input.ms}\", fails: 99}, retry: {max_attempts: 2, initial_interval: 500ms, jitter: none}}",
    ),
    (
        "pause",
        "
    - {id: before, task: {type: work}, with: {ms: \"${input.ms}\"}}
    - {id: sleep, needs: [before], wait: {for: 4s}}
    - {id: later, needs: [sleep], task: {type: work}, with: {ms: \"${input.ms}\"}}",
    ),
    (
        "signalled",
        "
    - {id: go, signal: {name: go}}
    - {id: then, needs: [go], task: {type: work}, with: {ms: \"${input.ms}\"}}",
    ),
    (
        "diamond",
        "
    - {id: quick, task: {type: work}, with: {ms: 50}}
    - {id: slow, task: {type: work}, with: {ms: \"${input.ms}\"}}
    - {id: join, needs: [quick, slow], task: {type: work}, with: {ms: \"${input.ms}\"}}",
    ),
    (
        "early",
        "
    - {id: first, task: {type: work}, with: {ms: 8000}}
    - {id: go, needs: [first], signal: {name: go}}",
    ),
    (
        "harmless",
        "
    - {id: check, task: {type: work}, with: {ms: \"${input.ms}\", refuses: true}, retry: {max_attempts: 1}, compensate: {task: {type: work}, with: {ms: 50}}}",
    ),
    (
        "backlog",
        "
    - {id: waits, task: {type: work, queue: late}, with: {ms: 100}}",
    ),
    (
        PAUSED,
        "
    - {id: waits, task: {type: work, queue: late}, with: {ms: 100}}",
    ),
    (
        "undo-backlog",
        "
    - {id: book, task: {type: work}, with: {ms: 50}, compensate: {task: {type: work, queue: late}, with: {ms: 50}}}
    - {id: stop, needs: [book], fail: {message: planned}}",
    ),
    (
        "family",
        "
    - {id: child, workflow: {name: chain}, with: {ms: \"${input.ms}\", fails: 0}}
    - {id: last, needs: [child], task: {type: work}, with: {ms: \"${input.ms}\"}}",
    ),
];

/// The names of the workflows whose runs end without a further call.
pub(crate) fn self_ending() -> impl Iterator<Item = &'static str> {
    WORKFLOWS.into_iter().filter(|(name, steps)| !steps.contains("signal:") && *name != PAUSED).map(|(name, _)| name)
}

/// The shapes of the workflows with their predicted outcomes.
pub(crate) fn shapes() -> BTreeMap<String, Shape> {
    let mut chain = vec![step("a", "task", &[]), step("b", "task", &["a"]), step("c", "task", &["b"])];
    (chain[1].attempts_max, chain[1].retry_after_ms, chain[1].retry_after_max_ms) = (6, 700, 60_000);
    let mut saga = vec![step("reserve", "task", &[]), step("charge", "task", &["reserve"]), step("ship", "task", &["charge"])];
    (saga[0].compensated, saga[1].compensated) = (true, true);
    (saga[2].attempts_max, saga[2].retry_after_ms) = (2, 500);
    let mut pause = vec![step("before", "task", &[]), step("sleep", "wait", &["before"]), step("later", "task", &["sleep"])];
    pause[1].wait_ms = 4000;
    let fan = vec![
        step("split", "set", &[]),
        step("fan", "for_each", &["split"]),
        step("fan[].item", "task", &[]),
        step("join", "task", &["fan"]),
    ];
    let mut harmless = vec![step("check", "task", &[])];
    (harmless[0].compensated, harmless[0].attempts_max) = (true, 1);
    let diamond = vec![step("quick", "task", &[]), step("slow", "task", &[]), step("join", "task", &["quick", "slow"])];
    let undone = StepShape { compensated: true, ..step("book", "task", &[]) };
    let shapes = [
        ("diamond", diamond, "RUN_STATUS_SUCCEEDED"),
        ("early", vec![step("first", "task", &[]), step("go", "signal", &["first"])], "RUN_STATUS_SUCCEEDED"),
        ("harmless", harmless, "RUN_STATUS_FAILED"),
        ("chain", chain, "RUN_STATUS_SUCCEEDED"),
        ("fan", fan, "RUN_STATUS_SUCCEEDED"),
        ("saga", saga, "RUN_STATUS_FAILED"),
        ("pause", pause, "RUN_STATUS_SUCCEEDED"),
        ("signalled", vec![step("go", "signal", &[]), step("then", "task", &["go"])], "RUN_STATUS_SUCCEEDED"),
        ("backlog", vec![step("waits", "task", &[])], "RUN_STATUS_SUCCEEDED"),
        (PAUSED, vec![step("waits", "task", &[])], "RUN_STATUS_SUCCEEDED"),
        ("undo-backlog", vec![undone, step("stop", "fail", &["book"])], "RUN_STATUS_FAILED"),
        ("family", vec![step("child", "workflow", &[]), step("last", "task", &["child"])], "RUN_STATUS_SUCCEEDED"),
    ];
    shapes.into_iter().map(|(name, steps, status)| (name.to_owned(), shape(name, steps, status))).collect()
}

/// Runs the workers of a host until it dies. The tasks that they were executing are then lost.
///
/// The queue `late` gets its worker only when the load ends. So its tasks wait through all faults.
pub(crate) async fn run_worker(number: u64, activities: Activities, scene: Arc<Scene>, story: Story) -> turmoil::Result {
    let name = scene::worker(number);
    story.note(format_args!("{name} starts"));
    admin::ready().await;
    let ledger_writer = site::ledger_writer(&name, &story);
    let builder = |ledger_writer: &LedgerWriter| {
        let (own, story) = (ledger_writer.worker.to_string(), story.clone());
        tasks::register(site::worker(&scene, number, &name).name(&own).concurrency(CONCURRENCY), ledger_writer)
            .register("work", move |context: TaskContext| work(context, own.clone(), story.clone()))
    };
    let worker =
        activities.iter().fold(builder(&ledger_writer), |worker, activity| activity.clone().register(worker, &ledger_writer)).build()?;
    // Workers with one name could replace each other.
    let late_worker = builder(&site::ledger_writer(&format!("{name}-late"), &story)).queue("late").queue("misbehaving").build()?;
    let late = async {
        story.until(|told| told.is_healed).await;
        late_worker.run(std::future::pending()).await
    };
    futures::try_join!(worker.run(std::future::pending()), late)?;
    Ok(())
}

/// Length of a slice of work in milliseconds. The worker records an effect after each slice.
pub(crate) const SLICE_MS: u64 = 400;

async fn work(context: TaskContext, worker: String, story: Story) -> Result<Value, TaskError> {
    story.keep_key(context.task());
    let input: Value = context.input()?;
    let number = |name: &str| input.get(name).and_then(Value::as_u64).unwrap_or_default();
    let mut left = number("ms");
    while left > 0 {
        let slice = left.min(SLICE_MS);
        tokio::select! {
            biased;
            _ = context.cancelled(), if input.get("stubborn").is_none() => return Err(TaskError::Cancelled { nothing_done: false }),
            () = context.grace_over() => return Err(TaskError::Cancelled { nothing_done: false }),
            () = tokio::time::sleep(Duration::from_millis(slice)) => {}
        }
        left -= slice;
        story.write_down(LedgerEntry::about(context.task(), LedgerEvent::Effect, &worker));
    }
    if input.get("refuses").is_some() {
        return Err(TaskError::failed("Refused", "nothing was done").nothing_done());
    }
    if u64::from(context.task().attempt) <= number("fails") {
        return Err(TaskError::failed("Planned", "as the input says"));
    }
    Ok(json!({"step": context.task().step, "in": input}))
}

/// Runs a client: it applies the workflows, then starts, reads and controls runs while faults
/// occur. Never returns, since the host has to stay up.
pub(crate) async fn run_client(number: u64, scene: Arc<Scene>, story: Story) -> turmoil::Result {
    let name = scene::client(number);
    let load = story.load(&name);
    let caller = Caller::new(&name, number + 1, scene, story)?;
    admin::ready().await;
    if number == 1 {
        for (name, steps) in WORKFLOWS {
            caller.insist(name, || caller.client.apply_workflow(application(name, steps))).await;
        }
    }
    load.begin().await;
    let mut person = Person { number, dice: caller.dice(), caller, runs: Vec::new(), later: JoinSet::new() };
    let pace = person.dice.between(600, 3000);
    while person.caller.goes_on() {
        if !person.runs.is_empty() && person.dice.percent(35) {
            person.read().await;
        } else {
            person.start().await;
        }
        person.caller.pause(person.dice.around(pace)).await;
    }
    person.later.join_all().await;
    load.end();
    std::future::pending().await
}

/// A permanent client.
struct Person {
    number: u64,
    caller: Caller,
    dice: Rng,
    runs: Vec<String>,
    /// The signals, cancels and pauses that are still to be sent.
    later: JoinSet<Asked<v1::Run>>,
}

impl Person {
    async fn read(&mut self) {
        let run_id = self.dice.one_of(&self.runs).clone();
        let stale = self.dice.percent(30);
        let consistency = if stale { v1::Consistency::Stale } else { v1::Consistency::Unspecified }.into();
        let request = v1::GetRunRequest { run_id: run_id.clone(), consistency, ..Default::default() };
        self.caller.ask(Call::Get { run_id, stale }, || self.caller.client.get_run(request.clone())).await;
    }

    async fn start(&mut self) {
        let (workflow, steps) = *self.dice.one_of(&WORKFLOWS);
        let run_id = format!("{workflow}-{}-{}", self.number, self.runs.len() + 1);
        // A run has up to six attempts in a row, and should end soon after the faults.
        let ms = (*self.dice.one_of(&[0, 100, 700, 2500, 9000])).min(self.caller.left().as_secs() * 100);
        let request = start_request(workflow, &run_id, &json!({"ms": ms, "fails": self.dice.between(0, 3)}));
        self.caller.story.keep_start(request.clone());
        self.runs.push(run_id.clone());
        let (caller, needs_signal) = (self.caller.clone(), steps.contains("signal:"));
        let is_paused = workflow == PAUSED;
        if needs_signal || is_paused {
            // A start with an unknown outcome could take effect after its signal was refused.
            caller.start_with(request).await;
        } else {
            caller.try_start(request).await;
        }
        if is_paused {
            self.later.spawn_local(pause_and_resume(caller, run_id));
        } else if needs_signal || self.dice.percent(6) {
            let after = Duration::from_millis(self.dice.between(0, 6_000));
            self.later.spawn_local(async move {
                tokio::time::sleep(after).await;
                if needs_signal {
                    caller.signal(&run_id, "go", &format!("signal-{run_id}"), None).await
                } else {
                    caller.cancel(&run_id).await
                }
            });
        }
    }
}

/// Pauses a run whose task waits. It is resumed after the last fault, so that no new leader queues the task again.
async fn pause_and_resume(caller: Caller, run_id: String) -> Asked<v1::Run> {
    let pause = v1::PauseRunRequest { run_id: run_id.clone(), request_id: "pause".to_owned(), ..Default::default() };
    caller.ask_until_known(Call::Pause { run_id: run_id.clone() }, || caller.client.pause_run(pause.clone())).await;
    tokio::time::sleep(caller.left().saturating_sub(Duration::from_secs(1))).await;
    let resume = v1::ResumeRunRequest { run_id: run_id.clone(), request_id: "resume".to_owned(), ..Default::default() };
    caller.ask_until_known(Call::Resume { run_id }, || caller.client.resume_run(resume.clone())).await
}

/// The request that applies a workflow with these steps.
pub(crate) fn application(name: &str, steps: &str) -> v1::ApplyWorkflowRequest {
    let text = format!("api_version: quorus/v1\nkind: Workflow\nmetadata: {{name: {name}}}\nspec:\n  steps:{steps}\n");
    let definition = Some(Definition::Source(v1::Source { text, ..v1::Source::default() }));
    v1::ApplyWorkflowRequest { definition, ..Default::default() }
}

/// Sends a request of an operator until it succeeds. Each kind of error is written to the log once.
pub(crate) async fn insist<T, F: Future<Output = Result<T, Error>>>(what: &str, story: &Story, send: impl Fn() -> F) -> T {
    let mut told = BTreeSet::new();
    loop {
        match send().await {
            Ok(answer) => {
                story.note(format_args!("{what}: done"));
                return answer;
            }
            Err(error) if told.insert(kind_of(&error)) => story.note(format_args!("{what}: not yet: {error}")),
            Err(_) => {}
        }
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
}

/// True if the error is a definite refusal. If an earlier try may have succeeded, "resource
/// exhausted" is not definite.
pub(crate) fn is_answer(error: &Error, again: bool) -> bool {
    let Error::Api(error) = error else { return false };
    let refused = matches!(
        error.code,
        Code::NotFound | Code::InvalidArgument | Code::FailedPrecondition | Code::AlreadyExists | Code::PermissionDenied | Code::Aborted
    );
    !error.from_transport && (refused || (!again && error.code == Code::ResourceExhausted))
}

/// The error as text, without anything that differs between machines.
pub(crate) fn kind_of(error: &Error) -> String {
    match error {
        Error::TimedOut { .. } => "silence".to_owned(),
        error => error.api().map_or_else(|| error.to_string(), |api| format!("{:?} {}", api.code, api.reason)),
    }
}
