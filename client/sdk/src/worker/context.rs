//! The interface between a registered function and the worker: the attempt's context, outputs and
//! errors.

use std::{
    collections::BTreeMap,
    fmt,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use parking_lot::Mutex;
use quorus_lease::{CUT_MARK, LOG_LINE_BYTES_MAX, Stored, cut_with_mark};
use quorus_proto::v1::{Failure, LogLine, Payload, Task};
use quorus_secrets::{Cut, Mask, Resolved};
use serde::{Serialize, de::DeserializeOwned};
use tokio::{
    sync::{mpsc::UnboundedSender, watch},
    time::Instant,
};
use tokio_util::sync::CancellationToken;
use tonic::metadata::AsciiMetadataValue;
use tracing::warn;

use crate::{Encryption, PAYLOAD_BYTES_MAX};

/// A message from an attempt to the driver.
#[derive(Debug)]
pub(super) enum Report {
    /// The attempt ended with this outcome, which must be sent to a node.
    Ended(quorus_proto::v1::TaskOutcome),
    /// The attempt made a checkpoint or an entry of its journal, to be stored for the next attempt.
    Checkpoint { lease: Bytes, number: u64, payload: Stored },
    /// The attempt reports progress.
    Progress { lease: Bytes },
    /// The attempt wrote a log line.
    Log { lease: Bytes, line: LogLine },
    /// Total usage of the attempt so far, by unit.
    Usage { lease: Bytes, usage: BTreeMap<String, f64> },
}

/// Why an attempt is asked to stop.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CancelReason {
    /// The cluster asks for it, with this reason. An example is a cancelled run.
    Requested(String),
    /// The lease has ended. Another attempt may begin at any time, so this one must stop having
    /// effects at once.
    LeaseLost,
    /// The worker is stopping. The task is released for another worker.
    Shutdown,
}

/// A request to an attempt to stop.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cancellation {
    /// Why the attempt must stop.
    pub reason: CancelReason,
    /// Time that the attempt has to stop. After it the function is dropped at its next `await`.
    pub grace: Duration,
}

/// The stop signal of one attempt, shared by the driver and the function.
#[derive(Clone, Debug)]
pub(super) struct Signal {
    token: CancellationToken,
    state: watch::Sender<Option<(Cancellation, Instant)>>,
}

impl Signal {
    pub(super) fn new() -> Self {
        Self { token: CancellationToken::new(), state: watch::Sender::new(None) }
    }

    /// Asks the attempt to stop. Only the first request counts. The exception is a lost lease: it
    /// replaces earlier requests, because their grace period would be too long.
    pub(super) fn cancel(&self, cancellation: Cancellation) {
        self.state.send_modify(|state| {
            if state.is_none() || cancellation.reason == CancelReason::LeaseLost {
                let until = Instant::now() + cancellation.grace;
                *state = Some((cancellation, until));
            }
        });
        self.token.cancel();
    }

    pub(super) fn get(&self) -> Option<Cancellation> {
        self.state.borrow().as_ref().map(|(cancellation, _)| cancellation.clone())
    }

    async fn cancelled(&self) -> Cancellation {
        self.token.cancelled().await;
        // `cancel` sets the state before the token, so the state is there.
        self.get().unwrap_or(Cancellation { reason: CancelReason::LeaseLost, grace: Duration::ZERO })
    }

    /// Waits until the attempt was asked to stop and its grace period has ended.
    pub(super) async fn grace_over(&self) {
        let mut changes = self.state.subscribe();
        loop {
            let until = changes.borrow_and_update().as_ref().map(|(_, until)| *until);
            let over = async {
                match until {
                    Some(until) => tokio::time::sleep_until(until).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                () = over => return,
                changed = changes.changed() => {
                    if changed.is_err() {
                        return;
                    }
                }
            }
        }
    }
}

/// The lease of the attempt has ended. Its results are ignored from now on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the lease was lost")]
pub struct LeaseLost;

/// Why a checkpoint was not stored.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CheckpointError {
    /// The lease of the attempt has ended, see [`LeaseLost`].
    #[error(transparent)]
    LeaseLost(#[from] LeaseLost),
    /// The value can't be stored; the message has the reason. The previous checkpoint remains, and
    /// the attempt may continue.
    #[error("{0}")]
    Refused(String),
}

/// Allows functions to end with this error: `context.try_checkpoint(value).await?`.
impl From<CheckpointError> for TaskError {
    fn from(error: CheckpointError) -> Self {
        match error {
            CheckpointError::LeaseLost(_) => Self::Cancelled { nothing_done: false },
            CheckpointError::Refused(why) => Self::failed("CheckpointRefused", why).non_retryable(),
        }
    }
}

/// Results of an attempt's checkpoints, by their numbers.
#[derive(Clone, Debug, Default)]
pub(super) struct Checkpoints {
    /// Number of the last checkpoint that was stored.
    pub(super) committed: u64,
    /// Number of the last checkpoint that was refused, and the reason.
    pub(super) refused: Option<(u64, String)>,
}

/// What an attempt has reported so far.
#[derive(Default)]
pub(super) struct Reported {
    /// Number of the newest checkpoint.
    pub(super) number: AtomicU64,
    /// The newest checkpoint: one of this attempt, or else the one from an earlier attempt.
    pub(super) checkpoint: Mutex<Option<Payload>>,
    /// Total usage, by unit.
    pub(super) usage: Mutex<BTreeMap<String, f64>>,
    /// Replaces the worker's encryption for the output, if the function has added fields.
    pub(super) encryption: Mutex<Option<Encryption>>,
    /// The texts that were encrypted in the input.
    pub(super) decrypted: OnceLock<Mask>,
    /// The calls of a durable function.
    pub(super) calls: Mutex<super::journal::Calls>,
    /// Held during such a call.
    pub(super) turn: tokio::sync::Mutex<()>,
    /// Held for reading while a checkpoint is stored, and for writing while an entry of the journal is.
    pub(super) storing: tokio::sync::RwLock<()>,
}

/// The attempt that a function executes.
#[derive(Clone)]
pub struct TaskContext {
    pub(super) task: Arc<Task>,
    pub(super) cluster: Option<AsciiMetadataValue>,
    pub(super) secrets: Arc<Resolved>,
    pub(super) encryption: Option<Encryption>,
    pub(super) signal: Signal,
    pub(super) reports: UnboundedSender<Report>,
    pub(super) checkpoints: watch::Receiver<Checkpoints>,
    pub(super) reported: Arc<Reported>,
    pub(super) lease_end: Option<watch::Receiver<Option<Instant>>>,
}

impl fmt::Debug for TaskContext {
    /// Leaves out the input, because it has the values of secrets.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Task { run_id, step, attempt, .. } = &*self.task;
        f.debug_struct("TaskContext").field("run_id", run_id).field("step", step).field("attempt", attempt).finish_non_exhaustive()
    }
}

impl TaskContext {
    /// The task as the node sent it: run, step, attempt, token, idempotency key and so on.
    pub fn task(&self) -> &Task {
        &self.task
    }

    /// The id of the cluster that sent the task. Empty if its nodes name none.
    #[doc(hidden)]
    pub fn cluster_id(&self) -> &str {
        self.cluster.as_ref().and_then(|id| id.to_str().ok()).unwrap_or_default()
    }

    /// Parses the input as JSON. If it does not fit the type, the error says that the attempt must
    /// not be retried.
    pub fn input<T: DeserializeOwned>(&self) -> Result<T, TaskError> {
        let payload = self.task.input.clone().unwrap_or_default();
        let text: &[u8] = if payload.data.is_empty() { b"null" } else { &payload.data };
        serde_json::from_slice(text).map_err(|error| TaskError::invalid_input(error.to_string()))
    }

    /// Parses the last checkpoint of an earlier attempt as JSON. `None` if there is none, or if it
    /// does not fit the type. A line in the step's log then says so.
    pub fn last_checkpoint<T: DeserializeOwned>(&self) -> Option<T> {
        let checkpoint = serde_json::from_slice(&self.task.checkpoint.as_ref()?.data).ok();
        if checkpoint.is_none() {
            self.log(format!("the last checkpoint is not used: it is no `{}`", std::any::type_name::<T>()));
        }
        checkpoint
    }

    /// On a worker with a state: when the lease ends unless it is renewed. The value becomes `None` when the lease is over,
    /// as after the acknowledgement of the outcome.
    #[doc(hidden)]
    pub fn lease(&self) -> Option<watch::Receiver<Option<Instant>>> {
        self.lease_end.clone()
    }

    /// Size of the largest output that can be stored, in bytes. Encryption makes a value a third longer.
    #[doc(hidden)]
    pub fn output_bytes_max(&self) -> usize {
        if self.encryption.is_some() { PAYLOAD_BYTES_MAX / 10 * 7 } else { PAYLOAD_BYTES_MAX }
    }

    /// Stores a checkpoint for the next attempt. Returns when it is committed. This also counts as
    /// progress.
    ///
    /// If the value can't be stored, this is no error: a line in the step's log has the reason, and
    /// the previous checkpoint remains. To handle this case, call [`TaskContext::try_checkpoint`].
    pub async fn checkpoint(&self, value: impl Into<Output>) -> Result<(), LeaseLost> {
        match self.try_checkpoint(value).await {
            Ok(()) => Ok(()),
            Err(CheckpointError::LeaseLost(lost)) => Err(lost),
            Err(CheckpointError::Refused(why)) => {
                warn!(run = self.task.run_id, step = self.task.step, attempt = self.task.attempt, why, "a checkpoint is not kept");
                self.log(format!("a checkpoint is not kept: {why}"));
                Ok(())
            }
        }
    }

    /// Stores a checkpoint like [`TaskContext::checkpoint`], but returns an error if that is not
    /// possible. The value may have up to 2 MiB. If its encoding is JSON, it must be valid JSON
    /// without integers beyond 64 bits.
    pub async fn try_checkpoint(&self, value: impl Into<Output>) -> Result<(), CheckpointError> {
        let mut payload = self.secrets.mask_payload(value.into().0);
        if let Some(encryption) = &self.encryption {
            payload = encryption.encrypt_checkpoint(payload).map_err(|error| CheckpointError::Refused(error.to_string()))?;
        }
        let bytes = payload.data.len();
        if bytes > PAYLOAD_BYTES_MAX {
            let why = format!(
                "the checkpoint has {bytes} bytes, more than {PAYLOAD_BYTES_MAX}; keep the data elsewhere and pass a reference to it"
            );
            return Err(CheckpointError::Refused(why));
        }
        let _beside_others = self.reported.storing.read().await;
        let number = self.next_number();
        let before = self.reported.checkpoint.lock().replace(payload.clone());
        let stored = self.store(number, payload.into()).await;
        // A released task takes the last checkpoint with it, so a refused one must not remain.
        if matches!(stored, Err(CheckpointError::Refused(_))) && self.reported.number.load(Ordering::Relaxed) == number {
            *self.reported.checkpoint.lock() = before;
        }
        stored
    }

    pub(super) fn next_number(&self) -> u64 {
        self.reported.number.fetch_add(1, Ordering::Relaxed) + 1
    }

    pub(super) async fn store(&self, number: u64, payload: Stored) -> Result<(), CheckpointError> {
        let report = Report::Checkpoint { lease: self.task.lease.clone(), number, payload };
        self.reports.send(report).map_err(|_| LeaseLost)?;
        let mut checkpoints = self.checkpoints.clone();
        // If a newer checkpoint replaced this one before it was sent, the result of the newer one
        // counts for both.
        let is_settled = |known: &Checkpoints| known.committed >= number || known.refused.as_ref().is_some_and(|(last, _)| *last >= number);
        let settled = checkpoints.wait_for(is_settled).await.map_err(|_| LeaseLost)?.clone();
        match settled.refused {
            Some((_, why)) if settled.committed < number => Err(CheckpointError::Refused(why)),
            _ => Ok(()),
        }
    }

    /// Reports progress. This is only needed if the step has a heartbeat timeout. The worker renews
    /// the lease without it.
    pub fn progress(&self) {
        // The send fails only if the worker has ended. Then nobody needs the progress.
        let _ = self.reports.send(Report::Progress { lease: self.task.lease.clone() });
    }

    /// Adds to the usage of this attempt, for the budgets of workflows and limits:
    /// `add_usage("usd", 0.25)`. The amounts of each unit are summed. Nodes get the totals while
    /// the attempt runs, and with its outcome.
    ///
    /// A unit is a word without spaces. Another unit, or an amount below 0, is not counted, and
    /// a line in the step's log says so.
    pub fn add_usage(&self, unit: &str, amount: f64) {
        /// Nodes read 256 units of a report. The prices of the worker must be among them.
        const UNITS_MAX: usize = 128;
        let is_full = {
            let usage = self.reported.usage.lock();
            usage.len() >= UNITS_MAX && !usage.contains_key(unit)
        };
        if is_full {
            return self.log(format!("{unit}={amount} is not counted as usage, because the attempt has reported {UNITS_MAX} units"));
        }
        self.add_cost(unit, amount);
    }

    /// Adds to the usage, however many units it has.
    pub(super) fn add_cost(&self, unit: &str, amount: f64) {
        /// Nodes drop a sum that is not finite.
        const AMOUNT_MAX: f64 = 1e100;
        if !(quorus_rules::is_unit(unit) && amount.is_finite() && amount >= 0.0) {
            return self.log(format!("{unit}={amount} is not counted as usage, expected a word of ASCII characters and an amount from 0"));
        }
        if amount == 0.0 {
            return;
        }
        let mut usage = self.reported.usage.lock();
        let sum = usage.entry(self.secrets.mask_text(unit).into_owned()).or_default();
        *sum = (*sum + amount).min(AMOUNT_MAX);
        // Send while the lock is held, so that the totals arrive in order. The send fails only if
        // the worker has ended.
        let _ = self.reports.send(Report::Usage { lease: self.task.lease.clone(), usage: usage.clone() });
    }

    /// Writes a line to the step's log, which `quorus runs logs` shows. Nodes keep the first and the
    /// last 128 KiB of each attempt, and 4 KiB of a line.
    pub fn log(&self, line: impl AsRef<str>) {
        self.write_line("worker", line.as_ref(), false);
    }

    /// Writes a line of one of the attempt's output streams. `is_cut` says that the end of the line
    /// is missing. The line is left out if the output's field for this stream is encrypted.
    #[doc(hidden)]
    pub fn log_from(&self, stream: &str, line: &str, is_cut: bool) {
        if !self.encrypts(stream) {
            self.write_line(stream, line, is_cut);
        }
    }

    fn write_line(&self, stream: &str, line: &str, is_cut: bool) {
        let mut text = self.without_decrypted(self.without_secrets(line, is_cut.then_some(Cut::End)));
        if is_cut {
            text.push_str(CUT_MARK);
        }
        cut_with_mark(&mut text, LOG_LINE_BYTES_MAX);
        let since_epoch = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
        let time_ms = i64::try_from(since_epoch.as_millis()).unwrap_or(i64::MAX);
        let line = LogLine { time_ms, stream: stream.to_owned(), text, ..LogLine::default() };
        // The send fails only if the worker has ended.
        let _ = self.reports.send(Report::Log { lease: self.task.lease.clone(), line });
    }

    /// Masks the values of secrets in a text, including a value of which a cut has left only a
    /// part. Everything that leaves the attempt is masked anyway. But a text that is shortened
    /// before that must be masked first.
    #[doc(hidden)]
    pub fn without_secrets(&self, text: &str, cut: Option<Cut>) -> String {
        match cut {
            Some(cut) => self.secrets.mask_cut_text(text, cut),
            None => self.secrets.mask_text(text).into_owned(),
        }
    }

    /// Masks the values that were encrypted in the input.
    #[doc(hidden)]
    pub fn without_decrypted(&self, text: String) -> String {
        match self.reported.decrypted.get() {
            Some(mask) => mask.text(&text).into_owned(),
            None => text,
        }
    }

    /// True if this field of the output, or a part of it, will be encrypted.
    #[doc(hidden)]
    pub fn encrypts(&self, field: &str) -> bool {
        self.output_encryption().is_some_and(|encryption| encryption.covers(field))
    }

    /// Encrypts one more field of the output, if the worker has keys.
    #[doc(hidden)]
    pub fn encrypt_too(&self, field: &str) {
        let mut encryption = self.output_encryption();
        encryption.iter_mut().for_each(|encryption| encryption.add_field(field));
        *self.reported.encryption.lock() = encryption;
    }

    pub(super) fn output_encryption(&self) -> Option<Encryption> {
        let of_worker = self.encryption.as_ref()?;
        Some(self.reported.encryption.lock().as_ref().unwrap_or(of_worker).clone())
    }

    /// Waits until the attempt is asked to stop.
    pub async fn cancelled(&self) -> Cancellation {
        self.signal.cancelled().await
    }

    /// Waits until the attempt was asked to stop and its grace period has ended. An external
    /// process should be killed then.
    pub async fn grace_over(&self) {
        self.signal.grace_over().await;
    }

    /// The request to stop. `None` if the attempt was not asked to stop.
    pub fn cancellation(&self) -> Option<Cancellation> {
        self.signal.get()
    }

    /// A token that is cancelled when the attempt is asked to stop, for libraries that accept one.
    pub fn cancellation_token(&self) -> CancellationToken {
        self.signal.token.clone()
    }
}

/// The output of a function: JSON, bytes with an encoding, or nothing.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Output(pub(crate) Payload);

impl Output {
    /// Converts a value to JSON.
    pub fn json(value: &impl Serialize) -> Result<Self, serde_json::Error> {
        Ok(Self(Payload { data: serde_json::to_vec(value)?.into(), encoding: "json".to_owned() }))
    }
}

impl From<Payload> for Output {
    fn from(payload: Payload) -> Self {
        Self(payload)
    }
}

impl From<serde_json::Value> for Output {
    fn from(value: serde_json::Value) -> Self {
        Self(Payload { data: value.to_string().into(), encoding: "json".to_owned() })
    }
}

impl From<()> for Output {
    fn from((): ()) -> Self {
        serde_json::Value::Null.into()
    }
}

/// Why an attempt did not succeed.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum TaskError {
    /// The attempt failed.
    #[error("{}: {}", .0.r#type, .0.message)]
    Failed(Failure),
    /// The attempt stopped because it was asked to.
    #[error("cancelled")]
    Cancelled {
        /// True if the attempt certainly had no effect outside of the cluster. See
        /// [`Failure::nothing_done`].
        nothing_done: bool,
    },
    /// The attempt releases the task, so that another worker can execute it.
    #[error("released")]
    Released,
}

impl TaskError {
    /// A failure after which the task may be retried.
    pub fn failed(kind: impl Into<String>, message: impl Into<String>) -> Self {
        Self::Failed(Failure { r#type: kind.into(), message: message.into(), ..Default::default() })
    }

    /// A failure caused by the input. The task is not retried, and the attempt had no effect.
    pub fn invalid_input(message: impl Into<String>) -> Self {
        Self::failed("InvalidInput", message).non_retryable().nothing_done()
    }

    /// Marks the failure as permanent, so that the task is not retried.
    pub fn non_retryable(self) -> Self {
        self.with(|failure| failure.non_retryable = true)
    }

    /// States that the attempt certainly had no effect outside of the cluster.
    pub fn nothing_done(self) -> Self {
        self.with(|failure| failure.nothing_done = true)
    }

    /// Adds details for programs that handle the failure.
    pub fn details(self, details: impl Into<Output>) -> Self {
        let payload = details.into().0;
        self.with(|failure| failure.details = Some(payload))
    }

    fn with(mut self, change: impl FnOnce(&mut Failure)) -> Self {
        if let Self::Failed(failure) = &mut self {
            change(failure);
        }
        self
    }
}
