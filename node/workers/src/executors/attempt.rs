//! An attempt of a built-in step, as its executor sees it, and its result.
//!
//! For every executor, secrets are inserted into the request, and masked in everything that the
//! attempt reports. A panic becomes a failure of the attempt.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use quorus_engine::Payload;
use quorus_proto::v1::{self, task_outcome};
use quorus_secrets::Resolved;
use serde::{Serialize, de::DeserializeOwned};
use tokio::{
    sync::{mpsc::UnboundedSender, watch},
    time::Instant,
};

use super::Services;

/// The result of an attempt.
pub(super) type Ending = task_outcome::Result;

/// The messages from an attempt to the session of the built-in worker.
#[derive(Debug)]
pub(super) enum Report {
    /// The attempt of a step has ended.
    Ended { lease: Bytes, ending: Ending },
    /// Store this checkpoint for the next attempt.
    Checkpoint { lease: Bytes, number: u64, payload: v1::Payload },
    /// The attempt of a step makes progress.
    Progress { lease: Bytes },
    /// A log line for people who follow the attempt.
    Line { lease: Bytes, stream: &'static str, text: String },
}

/// Why an attempt of a step must stop.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Stop {
    /// The run wants the attempt to stop, and waits for the outcome until this time.
    Cancelled { until: Instant },
    /// The node is about to stop, and waits for the outcome until this time.
    Draining { until: Instant },
    /// The lease has ended: the outcome has no effect.
    LeaseLost,
}

/// An attempt of a built-in step. Cheap to clone.
#[derive(Clone)]
pub(super) struct Attempt {
    task: Arc<v1::Task>,
    pub(super) secrets: Arc<Resolved>,
    /// The request as it was before its secrets were inserted. Null if it has none.
    marked: Arc<serde_json::Value>,
    /// Texts that are masked like secrets, such as tokens.
    derived: Arc<parking_lot::Mutex<Vec<String>>>,
    stop: watch::Receiver<Option<Stop>>,
    reports: UnboundedSender<Report>,
    committed: watch::Receiver<u64>,
    numbers: Arc<AtomicU64>,
}

/// The session's side of an attempt: requests to stop it, and the number of its last stored
/// checkpoint. Dropping it stops the attempt.
pub(super) struct AttemptHandle {
    pub(super) stop: watch::Sender<Option<Stop>>,
    pub(super) committed: watch::Sender<u64>,
}

impl Attempt {
    /// Creates an attempt, and the handle by which its session controls it.
    pub(super) fn new(task: v1::Task, reports: UnboundedSender<Report>) -> (Self, AttemptHandle) {
        let handle = AttemptHandle { stop: watch::Sender::new(None), committed: watch::Sender::new(0) };
        let (stop, committed) = (handle.stop.subscribe(), handle.committed.subscribe());
        let attempt = Self {
            task: Arc::new(task),
            secrets: Arc::default(),
            marked: Arc::default(),
            derived: Arc::default(),
            stop,
            reports,
            committed,
            numbers: Arc::default(),
        };
        (attempt, handle)
    }

    /// The task that the attempt executes.
    pub(super) fn task(&self) -> &v1::Task {
        &self.task
    }

    /// True if the request contains secrets.
    pub(super) fn is_confidential(&self) -> bool {
        !self.secrets.is_empty()
    }

    /// A text of the request with the markers of its secrets. `None` if the request has no secrets.
    pub(super) fn marked(&self, pointer: &str) -> Option<String> {
        self.marked
            .pointer(pointer)
            .filter(|part| !part.is_null())
            .map(|part| part.as_str().map_or_else(|| part.to_string(), str::to_owned))
    }

    /// Masks a text in the result of the attempt.
    pub(super) fn mask_too(&self, text: &str) {
        self.derived.lock().push(text.to_owned());
    }

    /// Masks the message of a failure that other attempts will report, because they don't know this attempt's secrets.
    pub(super) fn masked_for_others(&self, mut fault: Fault) -> Fault {
        fault.0.message = self.secrets.masking(self.derived.lock().clone()).mask_text(&fault.0.message).into_owned();
        fault
    }

    /// Parses the step's request.
    pub(super) fn request<T: DeserializeOwned>(&self) -> Result<T, Fault> {
        let data = self.task.input.as_ref().map_or(&b"null"[..], |input| &input.data);
        serde_json::from_slice(data).map_err(|error| {
            // The position is in a document that the author has never seen.
            let why = error.to_string().replace(&format!(" at line {} column {}", error.line(), error.column()), "");
            Fault::invalid(format!("the request can't be read: {why}"))
        })
    }

    /// Parses the checkpoint of an earlier attempt. `None` if there is none, or if it has another
    /// form.
    pub(super) fn last_checkpoint<T: DeserializeOwned>(&self) -> Option<T> {
        serde_json::from_slice(&self.task.checkpoint.as_ref()?.data).ok()
    }

    /// Sends a checkpoint for the next attempt, without waiting until it is stored. Returns its
    /// number.
    pub(super) fn send_checkpoint(&self, value: &impl Serialize) -> u64 {
        let number = self.numbers.fetch_add(1, Ordering::Relaxed) + 1;
        let report = Report::Checkpoint { lease: self.task.lease.clone(), number, payload: self.secrets.mask_payload(payload(value)) };
        // An error means that the session of the built-in worker has ended, and the lease with it.
        self.reports.send(report).ok();
        number
    }

    /// Sends a checkpoint for the next attempt, and waits until it is stored. Returns false if the
    /// lease ends before that.
    pub(super) async fn commit_checkpoint(&self, value: &impl Serialize) -> bool {
        let number = self.send_checkpoint(value);
        self.committed.clone().wait_for(|committed| *committed >= number).await.is_ok()
    }

    /// Reports that the attempt makes progress.
    pub(super) fn progress(&self) {
        self.reports.send(Report::Progress { lease: self.task.lease.clone() }).ok();
    }

    /// Reports a log line for people who follow the attempt.
    pub(super) fn log(&self, text: &str) {
        self.line("worker", text);
    }

    /// Reports a log line with a result. Like the last lines of a command, the last ones reach the leader, and become part
    /// of the failure if the attempt times out.
    pub(super) fn print(&self, text: &str) {
        self.line("stdout", text);
    }

    fn line(&self, stream: &'static str, text: &str) {
        let text = self.secrets.mask_text(text).into_owned();
        self.reports.send(Report::Line { lease: self.task.lease.clone(), stream, text }).ok();
    }

    /// Why the attempt must stop. `None` if it need not.
    pub(super) fn stop(&self) -> Option<Stop> {
        self.stop.borrow().clone()
    }

    /// Waits until the attempt must stop.
    pub(super) async fn stopped(&self) -> Stop {
        let mut stop = self.stop.clone();
        match stop.wait_for(Option::is_some).await {
            Ok(stop) => stop.clone().unwrap_or(Stop::LeaseLost),
            Err(_) => Stop::LeaseLost,
        }
    }

    /// Waits until the attempt must stop and its time for that is over.
    pub(super) async fn out_of_time(&self) -> Stop {
        let mut changes = self.stop.clone();
        loop {
            let stop = changes.borrow_and_update().clone();
            let over = async {
                match &stop {
                    Some(Stop::Cancelled { until } | Stop::Draining { until }) => tokio::time::sleep_until(*until).await,
                    Some(Stop::LeaseLost) => {}
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                () = over => return stop.unwrap_or(Stop::LeaseLost),
                changed = changes.changed() => {
                    if changed.is_err() {
                        return Stop::LeaseLost;
                    }
                }
            }
        }
    }

    /// How long the attempt may take. `None`: without limit.
    pub(super) fn timeout(&self) -> Option<Duration> {
        (self.task.attempt_timeout_ms > 0).then(|| Duration::from_millis(self.task.attempt_timeout_ms))
    }

    fn masked_ending(&self, ending: Ending) -> Ending {
        match ending {
            Ending::Succeeded(output) => Ending::Succeeded(self.secrets.mask_payload(output)),
            Ending::Failed(failure) => Ending::Failed(v1::Failure {
                message: self.secrets.mask_text(&failure.message).into_owned(),
                details: failure.details.map(|details| self.secrets.mask_payload(details)),
                ..failure
            }),
            of_function @ (Ending::Suspended(_) | Ending::Blocked(_) | Ending::Continued(_)) => of_function,
            Ending::Released(released) => Ending::Released(v1::TaskReleased {
                checkpoint: released.checkpoint.map(|checkpoint| self.secrets.mask_payload(checkpoint)),
            }),
            Ending::Cancelled(cancelled) => Ending::Cancelled(cancelled),
        }
    }
}

/// Executes an attempt, and reports its result.
pub(super) async fn run(services: Arc<Services>, attempt: Attempt) {
    let (lease, reports) = (attempt.task.lease.clone(), attempt.reports.clone());
    let ending = match quorus_tasks::short("builtin-executor", execute(services, attempt)).await {
        Ok(ending) => ending,
        // The message of the panic may contain a secret, so it is only in the node's log.
        Err(_) => Fault::new("QuorusPanic", "the node's executor panicked; see its log").ending(),
    };
    reports.send(Report::Ended { lease, ending }).ok();
}

async fn execute(services: Arc<Services>, mut attempt: Attempt) -> Ending {
    if !attempt.task.secrets.is_empty()
        && let Err(fault) = put_secrets_in(&services, &mut attempt).await
    {
        return fault.ending();
    }
    let ending = match &services.outgoing.outside {
        None => services.execute(&attempt).await,
        Some(outside) => outside.witness(&attempt.task, Box::pin(services.execute(&attempt))).await,
    };
    let derived = std::mem::take(&mut *attempt.derived.lock());
    if !derived.is_empty() {
        attempt.secrets = Arc::new(attempt.secrets.masking(derived));
    }
    match attempt.masked_ending(ending) {
        Ending::Succeeded(output) if output.data.len() > Payload::BYTES_MAX => too_large(output.data.len()).ending(),
        Ending::Failed(mut failure) => {
            if let Some(details) = failure.details.take_if(|details| details.data.len() > Payload::BYTES_MAX) {
                let (bytes, max) = (details.data.len(), Payload::BYTES_MAX);
                failure.message.push_str(&format!(" (without its details: they have {bytes} bytes as JSON, more than {max})"));
            }
            Ending::Failed(failure)
        }
        ending => ending,
    }
}

/// The failure for an output that is too large to be stored.
pub(super) fn too_large(bytes: usize) -> Fault {
    Fault::new("QuorusOutputTooLarge", format!("the output has {bytes} bytes as JSON, the bound is {}", Payload::BYTES_MAX)).non_retryable()
}

async fn put_secrets_in(services: &Services, attempt: &mut Attempt) -> Result<(), Fault> {
    let resolved = services.secrets.resolve(&attempt.task).await;
    let resolved = resolved.map_err(|error| Fault::new("QuorusSecretUnavailable", error.to_string()).nothing_done())?;
    let mut task = v1::Task::clone(&attempt.task);
    if let Some(input) = &mut task.input {
        let text = std::str::from_utf8(&input.data).map_err(|_| Fault::invalid("the request is not text"))?;
        attempt.marked = Arc::new(serde_json::from_str(text).unwrap_or_default());
        input.data = resolved.put_into_json(text).into();
    }
    attempt.task = Arc::new(task);
    attempt.secrets = Arc::new(resolved);
    Ok(())
}

/// Encodes a value as JSON. All values of built-in executors are JSON.
pub(super) fn payload(value: &impl Serialize) -> v1::Payload {
    v1::Payload { data: serde_json::to_vec(value).unwrap_or_default().into(), encoding: "json".to_owned() }
}

/// The attempt succeeded with this output.
pub(super) fn succeeded(output: &impl Serialize) -> Ending {
    Ending::Succeeded(payload(output))
}

/// The attempt is given back, so that another worker can execute the step.
pub(super) fn released(checkpoint: Option<v1::Payload>) -> Ending {
    Ending::Released(v1::TaskReleased { checkpoint })
}

/// The attempt stopped because its worker was asked to stop it.
pub(super) fn cancelled(nothing_done: bool) -> Ending {
    Ending::Cancelled(v1::TaskCancelled { nothing_done })
}

/// Why an attempt failed. Unless a method below changes that, the step may be retried, and what the
/// attempt did is in doubt.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Fault(v1::Failure);

impl Fault {
    pub(super) fn new(kind: &str, message: impl Into<String>) -> Self {
        Self(v1::Failure { r#type: kind.to_owned(), message: message.into(), ..Default::default() })
    }

    /// The step's request is wrong, so no other attempt can succeed.
    pub(super) fn invalid(message: impl Into<String>) -> Self {
        Self::new("QuorusInvalidRequest", message).non_retryable().nothing_done()
    }

    /// A failure that the engine decided.
    pub(super) fn of(failure: &quorus_engine::Failure) -> Self {
        Self(quorus_node_request::wire::to_proto::failure(failure))
    }

    /// The attempt has changed nothing in the outside world.
    pub(super) fn nothing_done(mut self) -> Self {
        self.0.nothing_done = true;
        self
    }

    /// The attempt may have changed something in the outside world, even if the failed part did
    /// not.
    pub(super) fn in_doubt(mut self) -> Self {
        self.0.nothing_done = false;
        self
    }

    /// Marks the failure as permanent, so that the step is not retried.
    pub(super) fn non_retryable(mut self) -> Self {
        self.0.non_retryable = true;
        self
    }

    /// Puts the name of the affected part before the message.
    pub(super) fn about(mut self, what: &str) -> Self {
        self.0.message = format!("{what}: {}", self.0.message);
        self
    }

    /// Puts what the author can do after the message.
    pub(super) fn remedy(mut self, remedy: &str) -> Self {
        self.0.message = format!("{}; {remedy}", self.0.message);
        self
    }

    pub(super) fn details(mut self, details: &impl Serialize) -> Self {
        self.0.details = Some(payload(details));
        self
    }

    pub(super) fn retry_after(mut self, after: Option<Duration>) -> Self {
        self.0.retry_after_ms = after.map_or(0, |after| u64::try_from(after.as_millis()).unwrap_or(u64::MAX));
        self
    }

    /// The least time until the next attempt.
    pub(super) fn wait(&self) -> Duration {
        Duration::from_millis(self.0.retry_after_ms)
    }

    pub(super) fn ending(self) -> Ending {
        Ending::Failed(self.0)
    }

    #[cfg(test)]
    pub(super) fn failure(&self) -> &v1::Failure {
        &self.0
    }
}
