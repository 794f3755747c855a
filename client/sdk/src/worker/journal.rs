//! Durable functions: the steps, waits and published values of a task. `docs/design/journal.md` has the rules.
//!
//! Calls are made one after another, so the position of a call is that of its entry.

use std::time::{Duration, SystemTime};

use quorus_lease::Stored;
use quorus_proto::v1::{Failure, JournalAppend, JournalEntry, JournalKind, Payload, TaskSuspended, task_suspended::Time};
use serde::{Serialize, de::DeserializeOwned};

use super::{Output, TaskContext, TaskError};
use crate::EncryptionError;

/// How far an attempt has come in its journal.
#[derive(Default)]
pub(super) struct Calls {
    /// Number of the calls that have an entry.
    done: u32,
    /// The outcome of the attempt, whatever its function returns.
    pub(super) end: Option<Result<Box<TaskSuspended>, TaskError>>,
}

/// A signal that a function has received.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct Received {
    /// Name of the signal.
    pub name: String,
    /// Its payload; null if it has none.
    pub value: serde_json::Value,
    /// Who sent it.
    pub sender: String,
}

/// A function passes the errors of these calls on with `?`. That is also how a wait suspends it.
impl TaskContext {
    /// Awaits a future and records its result, unless an earlier attempt has recorded it. An error is not recorded, and ends
    /// the attempt. To handle a failure in the function, return it as a part of the result.
    pub async fn step<T: Serialize + DeserializeOwned>(
        &self,
        name: &str,
        future: impl Future<Output = Result<T, TaskError>>,
    ) -> Result<T, TaskError> {
        self.record(name, "", future).await
    }

    /// Records how the step `name` is undone, before that step begins. So it is also undone if it fails or its worker dies.
    ///
    /// The task's compensation finds an entry in `task().undo`, with this name as its `undo`, and with the value.
    pub async fn add_undo(&self, name: &str, value: &impl Serialize) -> Result<(), TaskError> {
        let value = serde_json::to_value(value).map_err(|error| format!("the value for the undo of `{name}` is not JSON: {error}"));
        let checked = match value {
            _ if name.is_empty() => Err("an undo needs the name of its step".to_owned()),
            _ if !self.task.has_compensation => Err(format!("`{name}` has an undo, so the step `{}` needs `compensate`", self.task.step)),
            value => value,
        };
        let value = checked.map_err(|message| TaskError::failed("InvalidStep", message).non_retryable());
        self.record(&format!("begin {name}"), name, async { value }).await.map(drop)
    }

    async fn record<T: Serialize + DeserializeOwned>(
        &self,
        name: &str,
        undo: &str,
        future: impl Future<Output = Result<T, TaskError>>,
    ) -> Result<T, TaskError> {
        let execute = async |entry: JournalEntry| {
            let entry = JournalEntry { undo: self.secrets.mask_text(undo).into_owned(), ..entry };
            let value = self.secrets.mask_payload(json(name, &future.await?)?);
            let stored = self.encryption.iter().try_fold(value.clone(), |value, encryption| encryption.encrypt_checkpoint(value));
            self.append(JournalEntry { value: Some(stored.map_err(not_encrypted)?), ..entry.clone() }).await?;
            Ok(JournalEntry { value: Some(value), ..entry })
        };
        parse(&self.call(JournalKind::Step, name, execute).await?)
    }

    /// Publishes a value, which clients read without a worker.
    pub async fn publish(&self, name: &str, value: &impl Serialize) -> Result<(), TaskError> {
        let value = json(name, value);
        let execute = async |entry: JournalEntry| {
            self.append(JournalEntry { value: Some(self.like_output(value?)?), ..entry.clone() }).await?;
            Ok(entry)
        };
        self.call(JournalKind::Publish, name, execute).await.map(drop)
    }

    /// Waits without a lease or a slot.
    pub async fn wait(&self, duration: Duration) -> Result<(), TaskError> {
        self.suspend("wait", Ok(TaskSuspended { time: Some(after(duration)), ..TaskSuspended::default() })).await.map(drop)
    }

    /// Waits for the oldest signal with one of these names. `None` if the timeout comes first.
    pub async fn receive(&self, names: &[&str], timeout: Option<Duration>) -> Result<Option<Received>, TaskError> {
        let signals = names.iter().map(|name| (*name).to_owned()).collect();
        let entry = self.suspend("receive", Ok(TaskSuspended { time: timeout.map(after), signals, ..TaskSuspended::default() })).await?;
        let value = parse(&entry)?;
        Ok((!entry.signal.is_empty()).then_some(Received { name: entry.signal, value, sender: entry.sender }))
    }

    /// Starts a child run, and waits for its output or its failure. The workflow must be among the task's `children`.
    pub async fn child<T: DeserializeOwned>(&self, workflow: &str, input: &impl Serialize) -> Result<Result<T, Failure>, TaskError> {
        let input = json(workflow, input).and_then(|input| self.like_output(input));
        let wait = input.map(|input| TaskSuspended { child: workflow.to_owned(), child_input: Some(input), ..TaskSuspended::default() });
        let entry = self.suspend(workflow, wait).await?;
        entry.failure.clone().map_or_else(|| parse(&entry).map(Ok), |failure| Ok(Err(failure)))
    }

    async fn suspend(&self, name: &str, wait: Result<TaskSuspended, TaskError>) -> Result<JournalEntry, TaskError> {
        let execute = async |entry: JournalEntry| {
            let wait = TaskSuspended { journal_length: entry.after, entry: Some(entry), ..wait? };
            self.reported.calls.lock().end = Some(Ok(Box::new(wait)));
            Err(TaskError::Released)
        };
        self.call(JournalKind::Wait, name, execute).await
    }

    /// Returns the recorded entry of the next call, or that of `execute`. After an error, no further call is made.
    async fn call(
        &self,
        kind: JournalKind,
        name: &str,
        execute: impl AsyncFnOnce(JournalEntry) -> Result<JournalEntry, TaskError>,
    ) -> Result<JournalEntry, TaskError> {
        let invalid = |message: &str| TaskError::failed("InvalidStep", message).non_retryable();
        let name = self.secrets.mask_text(name).into_owned();
        let turn = self.reported.turn.try_lock();
        let (done, end) = {
            let calls = self.reported.calls.lock();
            (calls.done, calls.end.clone())
        };
        let entry = match self.task.journal.get(done as usize) {
            _ if end.is_some() => return Err(end.and_then(Result::err).unwrap_or(TaskError::Released)),
            _ if turn.is_err() => Err(invalid("a durable function makes its calls one after another, and steps can't nest")),
            _ if !self.task.has_journal => Err(invalid("durable functions need a cluster with format 5; upgrade all nodes")),
            Some(entry) if entry.kind() == kind && entry.name == name && entry.call == done + 1 => Ok(entry.clone()),
            Some(entry) => Err(order_changed(&format!("call {} is `{name}`", done + 1), entry)),
            None if self.cancellation().is_some() => Err(TaskError::Cancelled { nothing_done: false }),
            None => {
                let started_at = Some(SystemTime::now().into());
                execute(JournalEntry { kind: kind.into(), name, call: done + 1, after: done, started_at, ..JournalEntry::default() }).await
            }
        };
        let mut calls = self.reported.calls.lock();
        match &entry {
            Ok(_) => calls.done += 1,
            Err(error) => drop(calls.end.get_or_insert_with(|| Err(error.clone()))),
        }
        entry
    }

    async fn append(&self, entry: JournalEntry) -> Result<(), TaskError> {
        // A checkpoint at the same time would replace the append, and its acknowledgement would count for both.
        let _alone = self.reported.storing.write().await;
        let append =
            JournalAppend { offset: entry.after, entries: vec![JournalEntry { ended_at: Some(SystemTime::now().into()), ..entry }] };
        let bytes = append.entries[0].value.as_ref().map_or(0, |value| value.data.len());
        if bytes > crate::PAYLOAD_BYTES_MAX {
            let message = format!("the value of `{}` has {bytes} bytes, more than {}", append.entries[0].name, crate::PAYLOAD_BYTES_MAX);
            return Err(TaskError::failed("CheckpointRefused", message).non_retryable());
        }
        Ok(self.store(self.next_number(), Stored::Journal(append)).await?)
    }

    fn like_output(&self, value: Payload) -> Result<Payload, TaskError> {
        let value = self.secrets.mask_payload(value);
        self.output_encryption().iter().try_fold(value, |value, encryption| encryption.encrypt_output(value)).map_err(not_encrypted)
    }

    /// The end of an attempt that its calls have determined. `has_succeeded` is true if the function has returned an output.
    pub(super) fn end_of_calls(&self, has_succeeded: bool) -> Option<Result<Box<TaskSuspended>, TaskError>> {
        let mut calls = self.reported.calls.lock();
        let missed = self.task.journal.get(calls.done as usize).filter(|_| has_succeeded);
        let missed = missed.map(|entry| Err(order_changed(&format!("the task returned before call {}", calls.done + 1), entry)));
        calls.end.take().or(missed)
    }
}

fn after(duration: Duration) -> Time {
    Time::ForMs(u64::try_from(duration.as_nanos().div_ceil(1_000_000)).unwrap_or(u64::MAX))
}

fn order_changed(what: &str, recorded: &JournalEntry) -> TaskError {
    let message = format!("{what}, but an earlier attempt recorded `{}` there. Each attempt must make the same calls", recorded.name);
    TaskError::failed("StepOrderChanged", message).non_retryable()
}

fn not_encrypted(error: EncryptionError) -> TaskError {
    TaskError::failed("EncryptionFailed", error.to_string()).non_retryable()
}

fn json(name: &str, value: &impl Serialize) -> Result<Payload, TaskError> {
    let invalid = |error| TaskError::failed("InvalidOutput", format!("the value of `{name}` is not JSON: {error}")).non_retryable();
    serde_json::to_value(value).map(|value| Output::from(value).0).map_err(invalid)
}

fn parse<T: DeserializeOwned>(entry: &JournalEntry) -> Result<T, TaskError> {
    let text = entry.value.as_ref().map(|value| &value.data[..]).filter(|data| !data.is_empty()).unwrap_or(b"null");
    let invalid = |error| TaskError::failed("InvalidStep", format!("the result of `{}` does not fit its type: {error}", entry.name));
    serde_json::from_slice(text).map_err(|error| invalid(error).non_retryable())
}
