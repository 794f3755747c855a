//! Workers that break the rules of the worker protocol on purpose.
//!
//! They use `quorus.v1.WorkerService` directly. Each takes a task and executes it like a correct
//! worker, with all ledger lines written while its lease is valid. Then it sends the outcome late,
//! repeatedly or not at all. The node's answer to a late or repeated outcome is recorded as
//! [`Call::Complete`]. A repeated outcome must get the same answer as the first. An outcome counts
//! as late by this worker's own clock, without any heartbeat. Only the history shows whether its
//! token was still current when it arrived; if not, it must have been refused.
//!
//! Invariant: these workers have no effect after their lease expired. They send wrong messages, but
//! do no work without a lease.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use anyhow::Context as _;
use quorus_chaos_base::random::Rng;
use quorus_check::record::{Answer, Call, Ending};
use quorus_sdk::{LedgerEvent, content_digest, v1};
use tokio::{
    sync::mpsc,
    time::{Instant, timeout_at},
};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::Streaming;
use v1::{
    Task, TaskOutcome, WorkRequest, WorkResponse, task_outcome, work_request, work_response, worker_service_client::WorkerServiceClient,
};

use super::{
    recorder::Recorder,
    site::Site,
    tasks::{self, Input, LedgerWriter, Verdict},
};

/// How long a worker waits for the answer to an outcome.
const ANSWER_PATIENCE: Duration = Duration::from_secs(20);
/// How long a late worker waits after its lease has expired, so that another worker can take over.
const BEYOND: Duration = Duration::from_millis(1_500);
/// Pause before the worker opens another stream.
const PAUSE: Duration = Duration::from_millis(500);

/// The way in which a worker breaks the protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Violation {
    /// Sends an outcome, waits for the answer, and sends the outcome again.
    Repeat,
    /// Sends an outcome twice without waiting for the answer.
    Stutter,
    /// Sends no heartbeats, and sends the outcome after the lease has expired.
    Late,
    /// Like `Late`, but also reads nothing in the meantime, like a paused process. Then it opens a
    /// new stream to any node and sends the outcome there.
    Pause,
    /// Never sends anything about the task again.
    Forget,
}

impl Violation {
    /// All ways to break the protocol.
    pub const ALL: [Self; 5] = [Self::Repeat, Self::Stutter, Self::Late, Self::Pause, Self::Forget];

    /// The word for this way in the names of workers.
    pub fn word(self) -> &'static str {
        match self {
            Self::Repeat => "repeat",
            Self::Stutter => "stutter",
            Self::Late => "late",
            Self::Pause => "pause",
            Self::Forget => "forget",
        }
    }
}

/// A worker that breaks the protocol in one way.
pub struct Misbehaving {
    site: Arc<dyn Site>,
    recorder: Recorder,
    ledger_writer: LedgerWriter,
    queue: String,
    violation: Violation,
    rng: Rng,
    incarnation: String,
    session: u64,
    /// The longest additional pause between two tasks, so that correct workers get most of the
    /// tasks.
    rest: Duration,
    /// The leases that this worker received. A node may push a task again if the worker does not
    /// report that it holds it; the worker must then not execute it twice.
    given: BTreeSet<bytes::Bytes>,
}

/// A stream between this worker and a node.
struct Link {
    requests: mpsc::Sender<WorkRequest>,
    responses: Streaming<WorkResponse>,
    lease: Duration,
}

impl Misbehaving {
    /// Creates a worker with a random number generator of its own. It has the worker name of
    /// `ledger_writer`.
    pub fn new(
        site: Arc<dyn Site>,
        recorder: Recorder,
        ledger_writer: LedgerWriter,
        queue: &str,
        violation: Violation,
        mut rng: Rng,
        rest: Duration,
    ) -> Self {
        let incarnation = rng.hex();
        Self {
            site,
            recorder,
            ledger_writer,
            queue: queue.to_owned(),
            violation,
            rng,
            incarnation,
            session: 0,
            rest,
            given: BTreeSet::new(),
        }
    }

    /// Works until `stop` is cancelled. A task that it is executing then is abandoned.
    pub async fn run(mut self, stop: CancellationToken) {
        let stopped = stop.clone();
        tokio::select! {
            () = stopped.cancelled() => {}
            () = self.work(&stop) => {}
        }
    }

    async fn work(&mut self, stop: &CancellationToken) {
        while !stop.is_cancelled() {
            // Streams often break under faults; the next task uses a new one.
            let _ = self.one_task().await;
            let rest = u64::try_from(self.rest.as_millis()).unwrap_or(u64::MAX);
            tokio::time::sleep(PAUSE + Duration::from_millis(self.rng.between(0, rest))).await;
        }
    }

    async fn one_task(&mut self) -> anyhow::Result<()> {
        let mut link = self.connect(Vec::new()).await?;
        let task = loop {
            match link.responses.message().await?.and_then(|response| response.message) {
                Some(work_response::Message::Task(task)) if self.given.insert(task.lease.clone()) => break task,
                Some(_) => {}
                None => return Ok(()),
            }
        };
        let until = Instant::now() + link.lease;
        // The worker accepts no second task, to keep the cases simple.
        link.say(work_request::Message::Capacity(v1::SetCapacity { capacity: 0 })).await?;
        let Some(outcome) = self.act(&task, until).await? else { return Ok(()) };
        match self.violation {
            Violation::Forget => tokio::time::sleep_until(until + BEYOND).await,
            Violation::Repeat => {
                link.say(work_request::Message::Outcome(outcome.clone())).await?;
                let first = link.answer(&task.lease).await;
                if first.as_ref().is_ok_and(|ack| ack.accepted) {
                    self.complete(&mut link, &task, outcome, true, false).await?;
                }
            }
            Violation::Stutter => {
                link.say(work_request::Message::Outcome(outcome.clone())).await?;
                // Only the second outcome is recorded. It is not a repeated one in the sense of
                // `Call::Complete`, since the first was not acknowledged yet.
                self.complete(&mut link, &task, outcome, false, false).await?;
            }
            Violation::Late => {
                tokio::time::sleep_until(until + BEYOND).await;
                if link.requests.is_closed() {
                    link = self.connect(Vec::new()).await?;
                }
                self.complete(&mut link, &task, outcome, false, true).await?;
            }
            Violation::Pause => {
                tokio::time::sleep_until(until + BEYOND).await;
                drop(link);
                let mut link = self.connect(vec![task.lease.clone()]).await?;
                self.complete(&mut link, &task, outcome, false, true).await?;
            }
        }
        Ok(())
    }

    /// Executes the task while its lease is valid. None if the time was not enough.
    async fn act(&self, task: &Task, until: Instant) -> anyhow::Result<Option<TaskOutcome>> {
        let input = Input::read(task.input.as_ref()).unwrap_or_default();
        let mut begin = self.ledger_writer.entry(LedgerEvent::Begin, task);
        begin.input_sha256 = content_digest(task.input.as_ref());
        self.ledger_writer.ledger.write(begin).await?;
        // At most half of the lease is used for the work, so that enough time is left for the
        // ledger.
        let time = Duration::from_millis(input.ms).min(until.saturating_duration_since(Instant::now()) / 2);
        tokio::time::sleep(time).await;
        for _ in 0..input.effects {
            if Instant::now() + PAUSE >= until {
                return Ok(None);
            }
            self.ledger_writer.ledger.write(self.ledger_writer.entry(LedgerEvent::Effect, task)).await?;
        }
        let result = match input.verdict(task.attempt) {
            Verdict::Succeed => task_outcome::Result::Succeeded(tasks::output(task.input.as_ref())),
            Verdict::Fail(failure) => task_outcome::Result::Failed(failure),
            Verdict::Release => task_outcome::Result::Released(v1::TaskReleased::default()),
        };
        let mut end = self.ledger_writer.entry(LedgerEvent::End, task);
        let (word, output) = match &result {
            task_outcome::Result::Succeeded(output) => ("succeeded", content_digest(Some(output))),
            task_outcome::Result::Released(_) => ("released", String::new()),
            _ => ("failed", String::new()),
        };
        (end.outcome, end.output_sha256) = (word.to_owned(), output);
        self.ledger_writer.ledger.write(end).await?;
        Ok(Some(TaskOutcome { lease: task.lease.clone(), result: Some(result), ..TaskOutcome::default() }))
    }

    /// Sends an outcome that breaks the protocol, and records the answer.
    async fn complete(&self, link: &mut Link, task: &Task, outcome: TaskOutcome, repeated: bool, late: bool) -> anyhow::Result<()> {
        let call = Call::Complete {
            run_uid: task.run_uid.clone(),
            step: task.step.clone(),
            attempt: task.attempt,
            token: task.token,
            repeated,
            late,
        };
        let id = self.recorder.invoke(&self.ledger_writer.worker, call);
        let sent = link.say(work_request::Message::Outcome(outcome)).await;
        let answer = match sent {
            Ok(()) => link.answer(&task.lease).await,
            Err(error) => Err(error),
        };
        let ending = match answer {
            Ok(ack) => {
                Ending::Ok(Answer { run_uid: task.run_uid.clone(), shard: task.shard, accepted: Some(ack.accepted), ..Answer::default() })
            }
            Err(error) => Ending::Info { what: format!("{error:#}") },
        };
        self.recorder.end(id, ending);
        Ok(())
    }

    async fn connect(&mut self, held: Vec<bytes::Bytes>) -> anyhow::Result<Link> {
        self.session += 1;
        let channel = self.site.channel(self.rng.index(self.site.nodes()))?;
        let (requests, receiver) = mpsc::channel(16);
        let register = v1::RegisterWorker {
            name: self.ledger_writer.worker.to_string(),
            incarnation: self.incarnation.clone(),
            session: self.session,
            queues: vec![self.queue.clone()],
            capacity: 1,
            held,
            ..v1::RegisterWorker::default()
        };
        requests.send(WorkRequest { message: Some(work_request::Message::Register(register)) }).await.context("registering")?;
        let mut client = WorkerServiceClient::new(channel);
        let mut responses = client.work(crate::site::request(ReceiverStream::new(receiver), self.site.key())).await?.into_inner();
        let registered = tokio::time::timeout(ANSWER_PATIENCE, responses.message()).await.context("registering")??;
        match registered.and_then(|response| response.message) {
            Some(work_response::Message::Registered(registered)) => {
                Ok(Link { requests, responses, lease: Duration::from_millis(registered.lease_ms) })
            }
            other => anyhow::bail!("the node answered a registration with {other:?}"),
        }
    }
}

impl Link {
    async fn say(&self, message: work_request::Message) -> anyhow::Result<()> {
        self.requests.send(WorkRequest { message: Some(message) }).await.context("the stream is closed")
    }

    /// Waits for the answer to the outcome of a lease.
    async fn answer(&mut self, lease: &bytes::Bytes) -> anyhow::Result<v1::OutcomeAck> {
        let until = Instant::now() + ANSWER_PATIENCE;
        loop {
            let response = timeout_at(until, self.responses.message()).await.context("no answer to an outcome")??;
            match response.context("the node ended the stream")?.message {
                Some(work_response::Message::OutcomeAck(ack)) if ack.lease == lease => return Ok(ack),
                _ => {}
            }
        }
    }
}
