//! The client that records its calls for the evidence.

use std::{
    cell::Cell,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use parking_lot::Mutex;
use quorus_chaos_base::random::Rng;
use quorus_check::record::{Answer, Call, Ending};
use quorus_sdk::{Client, Error, Options, content_digest, v1};
use quorus_workload::wire::answer_of;
use serde_json::Value;
use tokio::time::sleep;
use tonic::Code;

use super::definition;
use crate::{
    features::secure,
    load::work,
    plan::Target,
    scene::Scene,
    story::{self, Story},
};

/// Timeout of a call with all its retries.
const CALL_WITHIN: Duration = Duration::from_secs(12);
/// Timeout of a single try.
const TRY_WITHIN: Duration = Duration::from_secs(4);
/// How often a request is sent as one operation while its outcome is unknown.
const ASKS: u32 = 3;
/// The pause before a call is repeated.
const AGAIN_AFTER: Duration = Duration::from_millis(500);
/// The pause between two reads of a run that is waited for.
const READ_EVERY: Duration = Duration::from_millis(1_500);

tokio::task_local! {
    /// True once the request of the current operation was sent again.
    static RETRIED: Cell<bool>;
}

/// What a client knows about the outcome of its call.
#[derive(Debug)]
pub(crate) enum Asked<T> {
    /// It was carried out.
    Done(T),
    /// It was refused with this reason, and had no effect.
    Refused(String),
    /// It may have taken effect, or may do so later.
    Unknown,
}

impl<T> Asked<T> {
    /// The answer, if the call was carried out.
    pub(crate) fn done(self) -> Option<T> {
        match self {
            Self::Done(answer) => Some(answer),
            Self::Refused(_) | Self::Unknown => None,
        }
    }
}

/// A client that records its calls. It may have several at a time, and its clones are the same client.
#[derive(Clone)]
pub(crate) struct Caller {
    /// For calls that the evidence has no [`Call`] for. In a secure cluster, its key may do everything.
    pub(crate) client: Client,
    /// The configuration of the run.
    pub(crate) scene: Arc<Scene>,
    /// The record of the run.
    pub(crate) story: Story,
    namespace: String,
    shared: Arc<Shared>,
}

struct Shared {
    name: String,
    /// A name in the evidence has one call at a time, and none after an unknown outcome. These may be used again.
    free_names: Mutex<Vec<String>>,
    names: AtomicU64,
    /// The revision of its latest definitions.
    revision: AtomicU64,
    pauses: Mutex<Rng>,
}

/// A client on this host that knows all first machines. `first` selects the one that it tries first.
pub(super) fn client(scene: &Scene, host: &str, first: u64) -> Result<Client, Error> {
    Client::new(Options {
        endpoints: scene.endpoints(first),
        region: scene.region_of(host),
        timeout: CALL_WITHIN,
        try_timeout: TRY_WITHIN,
        on_retry: Some(Arc::new(|_| RETRIED.try_with(|retried| retried.set(true)).unwrap_or_default())),
        ..secure::client_options()
    })
}

/// A value as JSON.
pub(crate) fn payload(value: &Value) -> v1::Payload {
    v1::Payload { data: value.to_string().into(), encoding: "json".to_owned() }
}

/// A start whose request id follows from the run id.
pub(crate) fn start_request(workflow: &str, run_id: &str, input: &Value) -> v1::StartRunRequest {
    let (workflow, request_id) = (workflow.to_owned(), format!("request-{run_id}"));
    v1::StartRunRequest { workflow, run_id: run_id.to_owned(), request_id, input: Some(payload(input)), ..Default::default() }
}

impl Caller {
    /// A caller with connections of its own, which belong to the host that calls this.
    pub(crate) fn new(name: &str, first: u64, scene: Arc<Scene>, story: Story) -> Result<Self, Error> {
        Ok(Self::with(name, client(&scene, name, first)?, scene, story))
    }

    pub(super) fn with(name: &str, client: Client, scene: Arc<Scene>, story: Story) -> Self {
        let pauses = Mutex::new(Rng::for_purpose(scene.seed, &format!("pauses of {name}")));
        let shared = Shared { name: name.to_owned(), free_names: Mutex::default(), names: 0.into(), revision: 0.into(), pauses };
        Self { client, scene, story, namespace: String::new(), shared: Arc::new(shared) }
    }

    /// The same caller, whose starts, reads, signals and cancels name another namespace. [`Self::client`] stays as it is.
    pub(crate) fn within(&self, namespace: &str) -> Self {
        Self { namespace: namespace.to_owned(), ..self.clone() }
    }

    /// The random numbers of this caller, from their beginning.
    pub(crate) fn dice(&self) -> Rng {
        Rng::for_purpose(self.scene.seed, &self.shared.name)
    }

    /// The time until the faults are healed.
    pub(crate) fn left(&self) -> Duration {
        let began = self.story.look(|told| told.faults_began).unwrap_or_else(story::now);
        (began + self.scene.turmoil).saturating_sub(story::now())
    }

    /// True until the faults are healed.
    pub(crate) fn goes_on(&self) -> bool {
        !self.left().is_zero()
    }

    /// Sleeps for 50 to 150 % of this time, but no longer than the faults last. Returns [`Self::goes_on`].
    pub(crate) async fn pause(&self, mean_ms: u64) -> bool {
        let pause = Duration::from_millis(self.shared.pauses.lock().between(mean_ms / 2, mean_ms * 3 / 2));
        sleep(pause.min(self.left())).await;
        self.goes_on()
    }

    /// Says that this node is about to do something delicate. If a crash of the plan waits for such a moment, it hits the node
    /// within the next 300 ms.
    pub(crate) fn cue(&self, target: Target) {
        self.story.cue(target);
    }

    /// Applies documents as one commit, and tries until that succeeds. Later starts of this caller see them.
    ///
    /// # Errors
    ///
    /// If a document is invalid or not allowed.
    pub(crate) async fn apply(&self, documents: &[String]) -> anyhow::Result<()> {
        if !documents.is_empty() {
            self.commit(documents).await?;
        }
        Ok(())
    }

    /// The same, until the leaders of all shards have confirmed that they know the documents.
    pub(crate) async fn apply_confirmed(&self, documents: &[String]) -> anyhow::Result<()> {
        while self.commit(documents).await?.warnings.iter().any(|warning| warning.code == "unconfirmed-shards") {
            sleep(AGAIN_AFTER).await;
        }
        Ok(())
    }

    async fn commit(&self, documents: &[String]) -> anyhow::Result<v1::ApplyDefinitionsResponse> {
        let definitions = documents.iter().map(|text| definition(text)).collect::<anyhow::Result<_>>()?;
        let request = v1::ApplyDefinitionsRequest { commit: Some(v1::Commit { definitions, ..Default::default() }), principal: None };
        let is_final = |error: &Error| error.api().is_some_and(|api| matches!(api.code, Code::InvalidArgument | Code::PermissionDenied));
        let send = || async {
            match self.client.apply_definitions(request.clone()).await {
                Err(error) if !is_final(&error) => Err(error),
                answer => Ok(answer),
            }
        };
        let answer = self.insist("definitions", send).await.map_err(|error| anyhow::anyhow!("definitions are refused: {error:?}"))?;
        self.shared.revision.fetch_max(answer.revision, Ordering::Relaxed);
        Ok(answer)
    }

    /// The revision of its latest definitions.
    pub(crate) fn revision(&self) -> u64 {
        self.shared.revision.load(Ordering::Relaxed)
    }

    /// Sends a request that is not recorded, until it succeeds.
    pub(crate) async fn insist<T, F: Future<Output = Result<T, Error>>>(&self, what: &str, send: impl Fn() -> F) -> T {
        work::insist(&format!("{}: {what}", self.shared.name), &self.story, send).await
    }

    /// Starts a run, and asks until the outcome is known. So this never returns [`Asked::Unknown`].
    pub(crate) async fn start(&self, workflow: &str, run_id: &str, input: Value) -> Asked<v1::Run> {
        self.start_with(start_request(workflow, run_id, &input)).await
    }

    /// The same with any request that has a run id and a request id.
    pub(crate) async fn start_with(&self, request: v1::StartRunRequest) -> Asked<v1::Run> {
        self.send_start(request, u32::MAX).await
    }

    /// Starts a run, and gives up if the outcome stays unknown.
    pub(crate) async fn try_start(&self, request: v1::StartRunRequest) -> Asked<v1::Run> {
        self.send_start(request, ASKS).await
    }

    async fn send_start(&self, mut request: v1::StartRunRequest, asks: u32) -> Asked<v1::Run> {
        request.min_revision = request.min_revision.max(self.revision());
        if request.namespace.is_empty() {
            request.namespace.clone_from(&self.namespace);
        }
        let call = Call::Start {
            run_id: request.run_id.clone(),
            request_id: request.request_id.clone(),
            workflow: request.workflow.clone(),
            input_sha256: content_digest(request.input.as_ref()),
            retried: false,
        };
        let send = || async { self.client.start_run(request.clone()).await.map(|answer| answer.run.unwrap_or_default()) };
        self.record(call, asks, send, |run| answer_of(Some(run))).await
    }

    /// Reads a run.
    pub(crate) async fn get(&self, run_id: &str) -> Asked<v1::Run> {
        let request = v1::GetRunRequest { namespace: self.namespace.clone(), run_id: run_id.to_owned(), ..Default::default() };
        self.ask(Call::Get { run_id: run_id.to_owned(), stale: false }, || self.client.get_run(request.clone())).await
    }

    /// Reads a run until it is as wanted, or has ended. None if there is no such run.
    pub(crate) async fn wait_until(&self, run_id: &str, is_wanted: impl Fn(&v1::Run) -> bool) -> Option<v1::Run> {
        loop {
            sleep(READ_EVERY).await;
            match self.get(run_id).await {
                Asked::Done(run) if is_wanted(&run) || quorus_sdk::is_final(run.status()) => return Some(run),
                Asked::Refused(reason) if reason.starts_with("RUN_") => return None,
                _ => {}
            }
        }
    }

    /// Sends a signal, and asks until the outcome is known.
    pub(crate) async fn signal(&self, run_id: &str, name: &str, signal_id: &str, value: Option<Value>) -> Asked<v1::Run> {
        let (run_id, name, signal_id) = (run_id.to_owned(), name.to_owned(), signal_id.to_owned());
        let call = Call::Signal { run_id: run_id.clone(), signal: name.clone(), signal_id: signal_id.clone() };
        let (namespace, payload) = (self.namespace.clone(), value.as_ref().map(payload));
        let request = v1::SignalRunRequest { namespace, run_id, name, signal_id, payload, ..Default::default() };
        self.ask_until_known(call, || self.client.signal_run(request.clone())).await
    }

    /// Cancels a run, and asks until the outcome is known.
    pub(crate) async fn cancel(&self, run_id: &str) -> Asked<v1::Run> {
        let request = v1::CancelRunRequest { namespace: self.namespace.clone(), run_id: run_id.to_owned(), ..Default::default() };
        self.ask_until_known(Call::Cancel { run_id: run_id.to_owned() }, || self.client.cancel_run(request.clone())).await
    }

    /// Records any call that answers with a run. It is sent a few times while its outcome is unknown, so it needs a request id.
    pub(crate) async fn ask<F: Future<Output = Result<v1::Run, Error>>>(&self, call: Call, send: impl FnMut() -> F) -> Asked<v1::Run> {
        self.record(call, ASKS, send, |run| answer_of(Some(run))).await
    }

    /// The same, but it never returns [`Asked::Unknown`], nor a refusal for lack of room.
    pub(crate) async fn ask_until_known<F>(&self, call: Call, send: impl FnMut() -> F) -> Asked<v1::Run>
    where
        F: Future<Output = Result<v1::Run, Error>>,
    {
        self.record(call, u32::MAX, send, |run| answer_of(Some(run))).await
    }

    /// Records any call as one operation. It is sent at most `asks` times while its outcome is unknown; `u32::MAX` never gives up.
    pub(crate) async fn record<T, F>(&self, call: Call, asks: u32, mut send: impl FnMut() -> F, answer: impl Fn(&T) -> Answer) -> Asked<T>
    where
        F: Future<Output = Result<T, Error>>,
    {
        let Shared { name, free_names, names, .. } = &*self.shared;
        let name = free_names.lock().pop().unwrap_or_else(|| format!("{name}.{}", names.fetch_add(1, Ordering::Relaxed)));
        let id = self.story.invoke(&name, call);
        let (mut tries, mut again) = (0, false);
        let (ending, asked) = loop {
            tries += 1;
            let sent = Box::pin(send());
            let result;
            (result, again) = RETRIED.scope(Cell::new(again), async { (sent.await, RETRIED.with(Cell::get)) }).await;
            match result {
                Ok(done) => break (Ending::Ok(answer(&done)), Asked::Done(done)),
                Err(error) if work::is_answer(&error, again || asks == u32::MAX) => {
                    break (Ending::Fail { reason: error.reason().to_owned() }, Asked::Refused(error.reason().to_owned()));
                }
                Err(error) if tries == asks => break (Ending::Info { what: work::kind_of(&error) }, Asked::Unknown),
                Err(_) => again = true,
            }
            sleep(AGAIN_AFTER).await;
        };
        if !matches!(asked, Asked::Unknown) {
            free_names.lock().push(name);
        }
        self.story.end(id, ending, |operation| {
            if let Call::Start { retried, .. } = &mut operation.call {
                *retried = again;
            }
        });
        asked
    }
}
