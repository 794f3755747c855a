//! The load of every seed: a few workflows, clients that start and control their runs, and workers
//! that execute them.
//!
//! What a worker does depends only on its task: the input says how long it works, and how often it
//! fails before it succeeds. So the outcome of every run is known beforehand.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use quorus_chaos_base::random::Rng;
use quorus_check::record::{Call, Ending, Prediction, Shape, StepShape};
use quorus_sdk::{
    Client, Error, LedgerEntry, LedgerEvent, Options, TaskContext, TaskError, content_digest,
    v1::{self, apply_workflow_request::Definition},
};
use quorus_workload::{tasks, wire::answer_of};
use serde_json::{Value, json};
use tonic::Code;

use super::site;
use crate::{
    features::{admin, once, pruning, secure, stops},
    scene::{self, Scene},
    story::{self, Story},
};

/// Timeout of a call with all its retries.
const CALL_WITHIN: Duration = Duration::from_secs(12);
/// Timeout of a single try.
const TRY_WITHIN: Duration = Duration::from_secs(4);
/// How often a client sends a request with the same request id while its outcome is unknown.
const ASKS: u32 = 3;
/// How long a client waits until it looks whether a run is held.
const SKIP_AFTER: Duration = Duration::from_secs(8);

/// The workflows, as name and steps.
const WORKFLOWS: [(&str, &str); 10] = [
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
        "family",
        "
    - {id: child, workflow: {name: chain}, with: {ms: \"${input.ms}\", fails: 0}}
    - {id: last, needs: [child], task: {type: work}, with: {ms: \"${input.ms}\"}}",
    ),
];

/// The names of the workflows whose runs end without a signal.
pub(crate) fn without_signals() -> impl Iterator<Item = &'static str> {
    WORKFLOWS.into_iter().filter(|(_, steps)| !steps.contains("signal:")).map(|(name, _)| name)
}

/// The shapes of the workflows with their predicted outcomes.
pub(crate) fn shapes() -> BTreeMap<String, Shape> {
    let step = |step: &str, kind: &str, needs: &[&str]| StepShape {
        step: step.to_owned(),
        kind: kind.to_owned(),
        needs: needs.iter().map(|need| (*need).to_owned()).collect(),
        attempts_max: if kind == "task" { 3 } else { 0 },
        retry_after_ms: if kind == "task" { 1000 } else { 0 },
        ..StepShape::default()
    };
    let predicts = |status: &str| BTreeMap::from([(String::new(), Prediction { status: status.to_owned(), ..Prediction::default() })]);
    let mut chain = vec![step("a", "task", &[]), step("b", "task", &["a"]), step("c", "task", &["b"])];
    (chain[1].attempts_max, chain[1].retry_after_ms) = (6, 700);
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
        ("family", vec![step("child", "workflow", &[]), step("last", "task", &["child"])], "RUN_STATUS_SUCCEEDED"),
    ];
    let shape = |(name, steps, status): (&str, Vec<StepShape>, &str)| {
        (name.to_owned(), Shape { workflow: name.to_owned(), steps, predictions: predicts(status) })
    };
    shapes.into_iter().map(shape).collect()
}

/// Runs the workers of a host until it dies. The tasks that they were executing are then lost.
///
/// The queue `late` gets its worker only when the load ends. So its tasks wait through all faults.
pub(crate) async fn run_worker(number: u64, scene: Arc<Scene>, story: Story) -> turmoil::Result {
    let name = scene::worker(number);
    story.note(format_args!("{name} starts"));
    admin::ready().await;
    let ledger_writer = site::ledger_writer(&name, &story);
    let builder = || {
        let (name, story) = (name.clone(), story.clone());
        tasks::register(site::worker(&scene, number, &name).concurrency(16), &ledger_writer)
            .register("work", move |context: TaskContext| work(context, name.clone(), story.clone()))
    };
    let (worker, late_worker) = (builder().build()?, builder().queue("late").build()?);
    let late = async {
        tokio::time::sleep(scene.turmoil.saturating_sub(story::now())).await;
        late_worker.run(std::future::pending()).await
    };
    futures::try_join!(worker.run(std::future::pending()), late)?;
    Ok(())
}

/// Length of a slice of work in milliseconds. The worker records an effect after each slice.
const SLICE_MS: u64 = 400;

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
    let mut person = Person::new(number, scene.clone(), story.clone())?;
    person.define(&scene).await;
    let mut pruner = None;
    if number == 1 && pruning::is_active(&scene) {
        let options = Options { endpoints: scene.endpoints(0), timeout: CALL_WITHIN, try_timeout: TRY_WITHIN, ..secure::client_options() };
        pruner = Some(tokio::task::spawn_local(pruning::run(Client::new(options)?, scene.clone(), story.clone())));
    }
    let until = tokio::time::Instant::now() + scene.turmoil;
    let pace = person.dice.between(600, 3000);
    while tokio::time::Instant::now() < until {
        person.act().await;
        let pause = person.dice.around(pace);
        tokio::time::sleep(Duration::from_millis(pause)).await;
    }
    person.send_all_signals().await;
    if let Some(pruner) = pruner {
        pruner.await?;
    }
    story.note(format_args!("{} has nothing more to do", scene::client(number)));
    story.client_done();
    std::future::pending().await
}

/// A client, which has one call at a time.
struct Person {
    number: u64,
    /// Number of calls whose outcome the client never learned. It is part of the client's name in
    /// the evidence.
    lives: u64,
    started: u64,
    story: Story,
    client: Client,
    retried: Arc<AtomicBool>,
    dice: Rng,
    workflows: Vec<(&'static str, &'static str)>,
    runs: Vec<String>,
    signals: VecDeque<(Duration, String)>,
    cancels: VecDeque<(Duration, String)>,
    skips: VecDeque<(Duration, String)>,
}

impl Person {
    fn new(number: u64, scene: Arc<Scene>, story: Story) -> Result<Self, Error> {
        let retried = Arc::new(AtomicBool::new(false));
        let noted = retried.clone();
        let client = Client::new(Options {
            endpoints: scene.endpoints(number + 1),
            region: scene.region_of(&scene::client(number)),
            timeout: CALL_WITHIN,
            try_timeout: TRY_WITHIN,
            on_retry: Some(Arc::new(move |_| noted.store(true, Ordering::Relaxed))),
            ..secure::client_options()
        })?;
        let dice = Rng::for_purpose(scene.seed, &scene::client(number));
        Ok(Self {
            number,
            lives: 0,
            started: 0,
            story,
            client,
            retried,
            dice,
            workflows: [&WORKFLOWS[..], stops::workflows(&scene), &once::workflows(&scene)[..]].concat(),
            runs: Vec::new(),
            signals: VecDeque::new(),
            cancels: VecDeque::new(),
            skips: VecDeque::new(),
        })
    }

    /// Applies all workflows, and tries until that succeeds. Every client does so, since applying a
    /// workflow twice changes nothing.
    async fn define(&self, scene: &Scene) {
        for &(name, steps) in &self.workflows {
            loop {
                match self.client.apply_workflow(application(name, &once::steps(scene, steps))).await {
                    Ok(_) => break,
                    Err(error) => self.story.note(format_args!("{} can't apply {name} yet: {}", self.name(), error.reason())),
                }
                tokio::time::sleep(Duration::from_millis(500)).await;
            }
        }
        self.story.note(format_args!("{} has applied the workflows", self.name()));
    }

    fn name(&self) -> String {
        if self.lives == 0 { scene::client(self.number) } else { format!("{}.{}", scene::client(self.number), self.lives) }
    }

    async fn act(&mut self) {
        let now = story::now();
        if self.signals.front().is_some_and(|(due, _)| *due <= now) {
            if let Some((_, run)) = self.signals.pop_front() {
                self.signal(run).await;
            }
        } else if self.cancels.front().is_some_and(|(due, _)| *due <= now) {
            if let Some((_, run_id)) = self.cancels.pop_front() {
                let request = v1::CancelRunRequest { run_id: run_id.clone(), ..Default::default() };
                let client = self.client.clone();
                self.ask(Call::Cancel { run_id }, || client.cancel_run(request.clone())).await;
            }
        } else if self.skips.front().is_some_and(|(due, _)| *due <= now) {
            if let Some((_, run_id)) = self.skips.pop_front()
                && !once::skip_all(&self.client, &run_id).await
            {
                self.skips.push_back((story::now() + SKIP_AFTER, run_id));
            }
        } else if !self.runs.is_empty() && self.dice.percent(35) {
            let run_id = self.dice.one_of(&self.runs).clone();
            let stale = self.dice.percent(30);
            let consistency = if stale { v1::Consistency::Stale } else { v1::Consistency::Unspecified }.into();
            let request = v1::GetRunRequest { run_id: run_id.clone(), consistency, ..Default::default() };
            let client = self.client.clone();
            self.ask(Call::Get { run_id, stale }, || client.get_run(request.clone())).await;
        } else {
            self.start().await;
        }
    }

    async fn start(&mut self) {
        self.started += 1;
        let (workflow, _) = *self.dice.one_of(&self.workflows);
        let run_id = format!("{workflow}-{}-{}", self.number, self.started);
        let request_id = format!("request-{}-{}", self.number, self.started);
        let ms = *self.dice.one_of(&[0, 100, 700, 2500, 9000]);
        let input = json!({"ms": ms, "fails": self.dice.between(0, 3)});
        let input = v1::Payload { data: input.to_string().into(), encoding: "json".to_owned() };
        let call = Call::Start {
            run_id: run_id.clone(),
            request_id: request_id.clone(),
            workflow: workflow.to_owned(),
            input_sha256: content_digest(Some(&input)),
            retried: false,
        };
        let request = v1::StartRunRequest {
            workflow: workflow.to_owned(),
            run_id: run_id.clone(),
            request_id,
            input: Some(input),
            ..Default::default()
        };
        self.story.keep_start(request.clone());
        let client = self.client.clone();
        let start = || {
            let (client, request) = (client.clone(), request.clone());
            async move { client.start_run(request).await.map(|answer| answer.run.unwrap_or_default()) }
        };
        let done = self.ask(call, start).await;
        if matches!(workflow, "signalled" | "early") && done != Some(false) {
            let due = story::now() + Duration::from_millis(self.dice.between(0, 6_000));
            self.signals.push_back((due, run_id.clone()));
        } else if workflow == once::HELD {
            self.skips.push_back((story::now() + SKIP_AFTER, run_id.clone()));
        } else if self.dice.percent(6) {
            let due = story::now() + Duration::from_millis(self.dice.between(0, 6_000));
            self.cancels.push_back((due, run_id.clone()));
        }
        self.runs.push(run_id);
    }

    async fn signal(&mut self, run_id: String) {
        let signal_id = format!("signal-{run_id}");
        let request = v1::SignalRunRequest {
            run_id: run_id.clone(),
            name: "go".to_owned(),
            signal_id: signal_id.clone(),
            ..v1::SignalRunRequest::default()
        };
        let client = self.client.clone();
        let call = Call::Signal { run_id: run_id.clone(), signal: "go".to_owned(), signal_id };
        // Without the signal the run would wait for ever, so a signal with an unknown outcome is
        // sent again.
        if self.ask(call, || client.signal_run(request.clone())).await.is_none() {
            self.signals.push_back((story::now(), run_id));
            tokio::time::sleep(Duration::from_millis(500)).await;
        }
    }

    async fn send_all_signals(&mut self) {
        while let Some((_, run)) = self.signals.pop_front() {
            self.signal(run).await;
        }
    }

    /// Sends a request, again with the same request id while its outcome is unknown, and records
    /// the result. True if it succeeded, false if it was refused, None if its outcome stays
    /// unknown.
    async fn ask<F: Future<Output = Result<v1::Run, Error>>>(&mut self, call: Call, mut send: impl FnMut() -> F) -> Option<bool> {
        let name = self.name();
        let id = self.story.invoke(&name, call);
        self.retried.store(false, Ordering::Relaxed);
        let mut tries = 0;
        let result = loop {
            tries += 1;
            let result = send().await;
            let known = result.as_ref().map_or_else(|error| is_answer(error, self.retried.load(Ordering::Relaxed)), |_| true);
            if known || tries == ASKS {
                break result;
            }
            self.retried.store(true, Ordering::Relaxed);
        };
        let again = self.retried.load(Ordering::Relaxed);
        let (ending, done) = match result {
            Ok(run) => (Ending::Ok(answer_of(Some(&run))), Some(true)),
            Err(error) if is_answer(&error, again) => (Ending::Fail { reason: error.reason().to_owned() }, Some(false)),
            Err(error) => (Ending::Info { what: kind_of(&error) }, None),
        };
        if done.is_none() {
            self.lives += 1;
        }
        self.story.end(id, ending, |operation| {
            if let Call::Start { retried, .. } = &mut operation.call {
                *retried = again;
            }
        });
        done
    }
}

/// The request that applies a workflow with these steps.
pub(crate) fn application(name: &str, steps: &str) -> v1::ApplyWorkflowRequest {
    let text = format!("api_version: quorus/v1\nkind: Workflow\nmetadata: {{name: {name}}}\nspec:\n  steps:{steps}\n");
    let definition = Some(Definition::Source(v1::Source { text, ..v1::Source::default() }));
    v1::ApplyWorkflowRequest { definition, ..Default::default() }
}

/// Sends a request of an operator until it succeeds. Each kind of error is written to the log once, because a log that
/// grows is a sign that something still happens.
pub(crate) async fn insist<T, F: Future<Output = Result<T, Error>>>(what: &str, story: &Story, send: impl Fn() -> F) -> T {
    let mut told = BTreeSet::new();
    loop {
        match send().await {
            Ok(answer) => {
                story.note(format_args!("{what}: done"));
                return answer;
            }
            Err(error) if told.insert(kind_of(&error)) => story.note(format_args!("{what}: not yet: {}", kind_of(&error))),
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
