//! Drives a cluster: applies the workflows, starts the runs, signals, cancels and reads them as
//! planned, and waits until they end.
//!
//! Each run has a conductor, a task with a client of its own. Under a closed load, each client has
//! one run at a time. Readers are additional clients that read any runs. The driver returns when
//! every accepted run has ended or needs attention. It gives up a run that takes too long, and says so.
//! The checker judges whether that run is stuck.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use anyhow::Context as _;
use quorus_chaos_base::random::Rng;
use quorus_check::record::{Call, Ending};
use quorus_sdk::{content_digest, is_final, v1};
use tokio::{task::JoinSet, time::Instant};
use tokio_util::sync::CancellationToken;
use v1::{
    RunStatus, StepStatus, lifecycle_service_client::LifecycleServiceClient, policy_service_client::PolicyServiceClient,
    run_service_client::RunServiceClient, workflow_service_client::WorkflowServiceClient,
};

use super::{
    owed::Owed,
    plan::{self, Catalogue},
    recorder::Recorder,
    runs::{Act, Load, RunPlan},
    site::Site,
    steady::Steady,
    wire::{Patience, WireClient, answer_of, is_undecided},
};

/// The largest answer that a client accepts. Runs with many steps have large answers.
const MESSAGE_BYTES_MAX: usize = 64 * 1024 * 1024;

/// Settings of the driver.
#[derive(Clone, Debug)]
pub struct DriverSettings {
    /// The load: when clients start runs.
    pub load: Load,
    /// How long and how often requests are tried.
    pub patience: Patience,
    /// How long a run may take from its start to its end, including the time under faults.
    pub run_patience: Duration,
    /// Shortest and longest pause between two reads of a run by its conductor, in milliseconds.
    pub look_ms: (u64, u64),
    /// Number of clients that read any runs.
    pub readers: u32,
    /// Fraction of the reads that accept a stale answer.
    pub stale: f64,
    /// Runs that are started beside the planned ones.
    pub steady: Option<Steady>,
}

impl Default for DriverSettings {
    fn default() -> Self {
        Self {
            load: Load::at_rate(10.0),
            patience: Patience::default(),
            run_patience: Duration::from_secs(300),
            look_ms: (300, 1_500),
            readers: 2,
            stale: 0.1,
            steady: None,
        }
    }
}

/// Counters that can be watched while the driver works.
#[derive(Debug, Default)]
pub struct Progress {
    /// Starts that were acknowledged.
    pub accepted: AtomicU64,
    /// Starts that were refused, or whose outcome is not known.
    pub refused: AtomicU64,
    /// Runs whose end was observed.
    pub ended: AtomicU64,
}

/// The result of driving a workload.
#[derive(Debug, Default)]
pub struct Outcome {
    /// The last observed state of each accepted run, by run id.
    pub runs: BTreeMap<String, v1::Run>,
}

/// The state that all conductors and readers share.
struct Shared {
    site: Arc<dyn Site>,
    recorder: Recorder,
    catalogue: Arc<Catalogue>,
    settings: DriverSettings,
    root: Rng,
    progress: Arc<Progress>,
    /// The last observed state of each run, by run id. Readers choose their runs from it.
    seen: Mutex<BTreeMap<String, v1::Run>>,
}

impl Shared {
    fn client(&self, kind: &str, number: u64) -> WireClient {
        let rng = self.root.fork(kind, number);
        WireClient::new(self.site.clone(), self.recorder.clone(), rng, self.settings.patience, format!("{kind}-{number}"))
    }

    fn saw(&self, run: v1::Run) {
        let mut seen = self.seen.lock().unwrap_or_else(PoisonError::into_inner);
        let known = seen.entry(run.run_id.clone()).or_default();
        // A stale answer must not replace a newer state.
        if run.sequence >= known.sequence {
            *known = run;
        }
    }
}

/// Applies workflows, given as name and text. Returns the revision from which on every node can
/// start them.
pub async fn apply(site: &dyn Site, sources: &[(String, String)]) -> anyhow::Result<u64> {
    let mut revision = 0;
    for (name, text) in sources {
        revision = revision.max(apply_one(site, name, text).await?);
    }
    Ok(revision)
}

async fn apply_one(site: &dyn Site, name: &str, text: &str) -> anyhow::Result<u64> {
    let source = v1::Source { text: text.to_owned(), name: format!("{name}.yaml") };
    let request = v1::ApplyWorkflowRequest {
        definition: Some(v1::apply_workflow_request::Definition::Source(source)),
        principal: Some(v1::Principal { subject: "chaos".to_owned(), ..v1::Principal::default() }),
        ..v1::ApplyWorkflowRequest::default()
    };
    let mut last = None;
    // Applying the same workflow twice changes nothing, so this is repeated until a node answers.
    for number in 0..40 {
        let channel = site.channel(number % site.nodes())?;
        let answer = tokio::time::timeout(
            Duration::from_secs(10),
            WorkflowServiceClient::new(channel).apply_workflow(crate::site::request(request.clone(), site.key())),
        )
        .await;
        match answer {
            Ok(Ok(answer)) => return Ok(answer.into_inner().revision),
            Ok(Err(status)) if status.code() == tonic::Code::InvalidArgument => {
                anyhow::bail!("the cluster refuses workflow `{name}`: {}", status.message())
            }
            Ok(Err(status)) => last = Some(status.message().to_owned()),
            Err(_) => last = Some("no answer in time".to_owned()),
        }
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
    anyhow::bail!("workflow `{name}` could not be applied: {}", last.unwrap_or_default())
}

/// Applies a policy until the leaders of all shards have confirmed it. Starts don't wait for its revision, so that the
/// checks also test this confirmation.
async fn apply_policy(site: &dyn Site, text: &str) -> anyhow::Result<()> {
    let policy: v1::Policy = quorus_language::read_resource(text, "policy.yaml", "Policy")
        .map_err(|found| anyhow::anyhow!("a policy can't be read: {found:?}"))?;
    let principal = v1::Principal { subject: "chaos".to_owned(), ..v1::Principal::default() };
    let request = v1::ApplyPolicyRequest { policy: Some(policy), principal: Some(principal) };
    let mut last = String::new();
    for number in 0..40 {
        let mut client = PolicyServiceClient::new(site.channel(number % site.nodes())?);
        last = match tokio::time::timeout(Duration::from_secs(10), client.apply_policy(crate::site::request(request.clone(), site.key())))
            .await
        {
            Ok(Ok(answer)) => match answer.into_inner().warnings.pop() {
                Some(warning) => warning.message,
                None => return Ok(()),
            },
            Ok(Err(status)) => status.message().to_owned(),
            Err(_) => "no answer in time".to_owned(),
        };
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
    anyhow::bail!("a policy could not be applied: {last}")
}

/// Applies the workflows and drives all runs to their end.
pub async fn drive(
    site: Arc<dyn Site>,
    recorder: Recorder,
    catalogue: Arc<Catalogue>,
    runs: Vec<RunPlan>,
    seed: u64,
    settings: DriverSettings,
    progress: Arc<Progress>,
) -> anyhow::Result<Outcome> {
    let sources: Vec<(String, String)> =
        catalogue.workflows.iter().map(|planned| (planned.definition.name.clone(), planned.yaml.clone())).collect();
    let revision = apply(&*site, &sources).await.context("applying the workload's workflows")?;
    for policy in &catalogue.policies {
        apply_policy(&*site, policy).await.context("applying the workload's policies")?;
    }
    let root = Rng::new(seed).fork("driver", 0);
    let shared = Arc::new(Shared { site, recorder, catalogue, settings, root, progress, seen: Mutex::default() });
    let over = CancellationToken::new();
    let mut readers = JoinSet::new();
    for number in 0..shared.settings.readers {
        readers.spawn(read(shared.clone(), u64::from(number), over.clone()));
    }
    conduct_all(&shared, runs, revision).await;
    over.cancel();
    while readers.join_next().await.is_some() {}
    let runs = std::mem::take(&mut *shared.seen.lock().unwrap_or_else(PoisonError::into_inner));
    Ok(Outcome { runs })
}

async fn conduct_all(shared: &Arc<Shared>, runs: Vec<RunPlan>, revision: u64) {
    let mut conductors = JoinSet::new();
    match shared.settings.load {
        Load::Open { .. } => {
            let began = Instant::now();
            for run in runs {
                let shared = shared.clone();
                conductors.spawn(async move {
                    tokio::time::sleep_until(began + Duration::from_millis(run.at_ms)).await;
                    let client = shared.client("client", run.number);
                    conduct(&shared, client, &run, revision).await;
                });
            }
        }
        Load::Closed { clients } => {
            // Each client has fixed runs, so that it does not depend on timing which client starts
            // which run.
            let clients = u64::from(clients.max(1));
            for number in 0..clients {
                let own: Vec<RunPlan> = runs.iter().filter(|run| run.number % clients == number).cloned().collect();
                let shared = shared.clone();
                conductors.spawn(async move {
                    let mut client = shared.client("client", number);
                    for run in own {
                        client = conduct(&shared, client, &run, revision).await;
                    }
                });
            }
        }
    }
    if let Some(steady) = &shared.settings.steady {
        let start = |run: RunPlan| {
            let shared = shared.clone();
            conductors.spawn(async move {
                conduct(&shared, shared.client("steady", run.number), &run, revision).await;
            });
        };
        steady.start_each(start).await;
    }
    while let Some(ended) = conductors.join_next().await {
        if let Err(error) = ended {
            shared.recorder.harness_error(format!("a conductor broke down: {error}"));
        }
    }
}

/// Starts a run and attends to it until it ends. Returns the client for the next run.
async fn conduct(shared: &Shared, mut client: WireClient, run: &RunPlan, revision: u64) -> WireClient {
    let deadline = Instant::now() + shared.settings.run_patience;
    let mut started = start(&mut client, run, revision).await;
    // A start without an answer may arrive at any time, and nobody would send the signals of its run.
    let is_in_doubt = matches!(started, Err(Ending::Info { .. }));
    while is_in_doubt && started.as_ref().is_err_and(is_undecided) && Instant::now() < deadline {
        tokio::time::sleep(Duration::from_millis(shared.settings.look_ms.1)).await;
        started = start(&mut client, run, revision).await;
    }
    match started {
        Ok(answer) => {
            shared.progress.accepted.fetch_add(1, Ordering::Relaxed);
            answer.run.into_iter().for_each(|run| shared.saw(run));
        }
        Err(ending) => {
            shared.progress.refused.fetch_add(1, Ordering::Relaxed);
            // Only a lack of room may make the workload smaller than planned.
            if is_in_doubt || !is_undecided(&ending) {
                shared.recorder.harness_error(format!("the start of {} failed: {ending:?}", run.run_id));
            }
            return client;
        }
    }
    let began = Instant::now();
    let mut acts = run.acts.iter().peekable();
    let (mut approvals, mut owed, mut may_pause_late) = (0_u32, Owed::default(), false);
    loop {
        let (low, high) = shared.settings.look_ms;
        let pause = Duration::from_millis(client.rng().between(low, high));
        let next_act = acts.peek().map(|(at, _)| Duration::from_millis(*at).saturating_sub(began.elapsed()));
        tokio::time::sleep(next_act.map_or(pause, |due| due.min(pause))).await;
        if let Some((_, act)) = acts.next_if(|(at, _)| began.elapsed() >= Duration::from_millis(*at)) {
            let ended = carry_out(&mut client, run, act).await;
            owed.note(act, &ended);
            may_pause_late |= *act == Act::Pause && matches!(ended, Err(Ending::Info { .. }));
            continue;
        }
        if let Ok(seen) = look(shared, &mut client, &run.run_id).await {
            let settled = is_final(seen.status()) || seen.status() == RunStatus::NeedsAttention;
            let will_resume = acts.clone().any(|(_, act)| *act == Act::Resume) || owed.has_resume();
            // A pause without an answer may have arrived after its resume.
            if may_pause_late && seen.paused && !is_final(seen.status()) && !will_resume {
                let ended = carry_out(&mut client, run, &Act::Resume).await;
                owed.note(&Act::Resume, &ended);
            } else if settled && !will_resume {
                shared.progress.ended.fetch_add(1, Ordering::Relaxed);
                return client;
            }
            approve(shared, &mut client, run, &seen, &mut approvals).await;
            for act in owed.take() {
                let ended = carry_out(&mut client, run, &act).await;
                owed.note(&act, &ended);
            }
        }
        if began.elapsed() > shared.settings.run_patience {
            let what = format!("run {} of {} has not ended {:?} after its start", run.run_id, run.workflow, shared.settings.run_patience);
            shared.recorder.harness_error(what);
            return client;
        }
    }
}

async fn start(client: &mut WireClient, run: &RunPlan, revision: u64) -> Result<v1::StartRunResponse, Ending> {
    let input = plan::input(run.variant);
    let call = Call::Start {
        run_id: run.run_id.clone(),
        request_id: run.request_id.clone(),
        workflow: run.workflow.clone(),
        input_sha256: content_digest(Some(&input)),
        retried: false,
    };
    let request = v1::StartRunRequest {
        namespace: namespace(),
        workflow: run.workflow.clone(),
        run_id: run.run_id.clone(),
        request_id: run.request_id.clone(),
        input: Some(input),
        min_revision: revision,
        principal: Some(client.principal()),
        ..v1::StartRunRequest::default()
    };
    let op = |channel, request| async move {
        RunServiceClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX).start_run(request).await
    };
    client.call(call, request, op, |answer| answer_of(answer.run.as_ref())).await
}

async fn look(shared: &Shared, client: &mut WireClient, run_id: &str) -> Result<v1::Run, Ending> {
    let stale = client.rng().chance(shared.settings.stale);
    let consistency = if stale { v1::Consistency::Stale } else { v1::Consistency::Linearizable };
    let consistency = consistency.into();
    let request = v1::GetRunRequest { namespace: namespace(), run_id: run_id.to_owned(), consistency, ..Default::default() };
    let op = |channel, request| async move {
        RunServiceClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX).get_run(request).await
    };
    let call = Call::Get { run_id: run_id.to_owned(), stale };
    let answer = client.call(call, request, op, |answer: &v1::GetRunResponse| answer_of(answer.run.as_ref())).await?;
    let run = answer.run.unwrap_or_default();
    if stale {
        // A stale answer is recorded, but must not influence what the conductor does next.
        return Ok(v1::Run { status: RunStatus::Unspecified.into(), steps: Vec::new(), paused: false, ..run });
    }
    shared.saw(run.clone());
    Ok(run)
}

async fn carry_out(client: &mut WireClient, run: &RunPlan, act: &Act) -> Result<(), Ending> {
    let run_id = run.run_id.clone();
    let (namespace, principal, reason) = (namespace(), Some(client.principal()), "as planned".to_owned());
    let request_id = client.rng().hex();
    // The outcome is recorded. It may be a refusal, since the run may have ended in the meantime.
    match act.clone() {
        Act::Signal { name, id } => {
            let call = Call::Signal { run_id: run_id.clone(), signal: name.clone(), signal_id: id.clone() };
            let request = v1::SignalRunRequest { namespace, run_id, name, signal_id: id, payload: None, principal };
            let op = |channel, request| async move { LifecycleServiceClient::new(channel).signal_run(request).await };
            client.call(call, request, op, |answer: &v1::SignalRunResponse| answer_of(answer.run.as_ref())).await.map(drop)
        }
        Act::Cancel => {
            let call = Call::Cancel { run_id: run_id.clone() };
            let request = v1::CancelRunRequest { namespace, run_id, reason, principal, no_compensate: false };
            let op = |channel, request| async move { RunServiceClient::new(channel).cancel_run(request).await };
            client.call(call, request, op, |answer: &v1::CancelRunResponse| answer_of(answer.run.as_ref())).await.map(drop)
        }
        Act::Terminate => {
            let call = Call::Terminate { run_id: run_id.clone() };
            let request = v1::TerminateRunRequest { namespace, run_id, reason, principal };
            let op = |channel, request| async move { RunServiceClient::new(channel).terminate_run(request).await };
            client.call(call, request, op, |answer: &v1::TerminateRunResponse| answer_of(answer.run.as_ref())).await.map(drop)
        }
        Act::Pause => {
            let call = Call::Pause { run_id: run_id.clone() };
            let request = v1::PauseRunRequest { namespace, run_id, reason, principal, request_id };
            let op = |channel, request| async move { LifecycleServiceClient::new(channel).pause_run(request).await };
            client.call(call, request, op, |answer: &v1::PauseRunResponse| answer_of(answer.run.as_ref())).await.map(drop)
        }
        Act::Resume => {
            let call = Call::Resume { run_id: run_id.clone() };
            let request = v1::ResumeRunRequest { namespace, run_id, reason, principal, request_id, ..Default::default() };
            let op = |channel, request| async move { LifecycleServiceClient::new(channel).resume_run(request).await };
            client.call(call, request, op, |answer: &v1::ResumeRunResponse| answer_of(answer.run.as_ref())).await.map(drop)
        }
    }
}

/// Approves or rejects, as planned, each step that waits for an approval.
async fn approve(shared: &Shared, client: &mut WireClient, run: &RunPlan, seen: &v1::Run, given: &mut u32) {
    let Some(planned) = shared.catalogue.get(&run.workflow) else { return };
    for step in seen.steps.iter().filter(|step| step.status() == StepStatus::Awaiting) {
        let Some(approve) = planned.definition.approval(&step.step) else { continue };
        *given += 1;
        let principal = client.principal();
        let call = Call::Approve { run_id: run.run_id.clone(), step: step.step.clone(), subject: principal.subject.clone(), approve };
        let request = v1::ApproveStepRequest {
            values: None,
            namespace: namespace(),
            run_id: run.run_id.clone(),
            step: step.step.clone(),
            reject: !approve,
            reason: "as planned".to_owned(),
            principal: Some(principal),
            request_id: client.rng().hex(),
        };
        let op = |channel, request| async move { LifecycleServiceClient::new(channel).approve_step(request).await };
        let _ = client.call(call, request, op, |answer: &v1::ApproveStepResponse| answer_of(answer.run.as_ref())).await;
    }
    if *given == 1_000 {
        shared.recorder.harness_error(format!("run {} takes no approval: {given} were given", run.run_id));
    }
}

/// Reads random runs until the workload is over.
async fn read(shared: Arc<Shared>, number: u64, over: CancellationToken) {
    let mut client = shared.client("reader", number);
    loop {
        let pause = Duration::from_millis(client.rng().between(50, 500));
        tokio::select! {
            biased;
            () = over.cancelled() => return,
            () = tokio::time::sleep(pause) => {}
        }
        let run_id = {
            let seen = shared.seen.lock().unwrap_or_else(PoisonError::into_inner);
            // Run ids of the last started runs sort last, mostly, and these are still active.
            let back = client.rng().index(seen.len().clamp(1, 50));
            seen.keys().nth_back(back).cloned()
        };
        if let Some(run_id) = run_id {
            let _ = look(&shared, &mut client, &run_id).await;
        }
    }
}

fn namespace() -> String {
    "default".to_owned()
}
