//! Durable functions: the steps, waits and published values of a task. `docs/design/journal.md` has the rules.
//!
//! Calls are made one after another, so the number of a call finds its entry.

use std::{
    collections::HashMap,
    time::{Duration, SystemTime},
};

use quorus_lease::Stored;
use quorus_proto::v1::{
    Failure, JournalAppend, JournalEntry, JournalKind, JournalWait, JournalWaits, Payload, TaskContinued, TaskSuspended,
    task_outcome::Result as Ending, task_suspended::Time,
};
use serde::{Serialize, de::DeserializeOwned};

use super::{Output, TaskContext, TaskError};
use crate::EncryptionError;

/// How far an attempt has come in its journal.
#[derive(Default)]
pub(super) struct Calls {
    /// Number of the calls that have ended.
    pub(super) done: u32,
    /// Number of the entries that this attempt has appended.
    appended: u32,
    is_repairable: bool,
    tidies_up: bool,
    /// True once a call has told the function of its cancellation.
    knows_stop: bool,
    polls: bool,
    /// For the number of each recorded call, the index of its last entry. The end of a child run does not count.
    recorded: Option<HashMap<u32, usize>>,
    /// The outcome of the attempt, whatever its function returns.
    pub(super) end: Option<Result<Ending, TaskError>>,
}

/// The calls that need not be made again. A retry starts the child runs again that have no end, or whose failure no call has followed.
fn recorded(journal: &[JournalEntry]) -> HashMap<u32, usize> {
    let (mut calls, mut open, mut failed) = (HashMap::new(), HashMap::new(), Vec::new());
    for (index, entry) in journal.iter().enumerate() {
        match entry.kind() {
            JournalKind::Retry => open.drain().map(|(_, call)| call).chain(failed.drain(..)).for_each(|call| _ = calls.remove(&call)),
            JournalKind::Wait if entry.begin > 0 => _ = open.remove(&(entry.begin as usize)),
            kind => {
                failed.clear();
                calls.insert(entry.call, index);
                open.extend((kind == JournalKind::Begin).then_some((index + 1, entry.call)));
            }
        }
        failed.extend((entry.kind() == JournalKind::Wait && entry.failure.is_some()).then_some(entry.call));
    }
    calls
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

impl Received {
    /// `None` if the time has ended the wait.
    pub(super) fn of(entry: JournalEntry) -> Result<Option<Self>, TaskError> {
        let value = parse(&entry)?;
        Ok((!entry.signal.is_empty()).then_some(Self { name: entry.signal, value, sender: entry.sender }))
    }
}

/// A function passes the errors of these calls on with `?`. That is also how a wait suspends it.
impl TaskContext {
    /// From now on, code that does not fit the journal blocks the function until other code is there, and each step has its own attempts.
    pub fn make_repairable(&self) {
        self.reported.calls.lock().is_repairable = true;
    }

    /// If the step is cancelled after the function's first call, the function gets one more attempt. There its open call returns
    /// [`TaskError::Cancelled`], and later steps are executed. It must not wait then.
    pub fn tidy_up(&self) {
        self.reported.calls.lock().tidies_up = true;
    }

    /// Polls each `receive` once before it is suspended, and ignores the answer. So a simulation has polls whose answers are lost.
    #[doc(hidden)]
    pub fn poll_in_vain(&self) {
        self.reported.calls.lock().polls = true;
    }

    /// Returns the error with which the function ends its round. It begins again with this input and an empty journal.
    pub fn continue_with(&self, input: &impl Serialize) -> TaskError {
        let input = json("continue_with", input).and_then(|input| self.like_output(input));
        let mut calls = self.reported.calls.lock();
        let next = input.map(|input| TaskContinued { input: Some(input), repairable: calls.is_repairable, tidies_up: calls.tidies_up });
        calls.end.get_or_insert(next.map(Ending::Continued));
        TaskError::Released
    }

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
        Received::of(entry)
    }

    /// Starts a child run, and waits for its output or its failure. The workflow must be among the task's `children`.
    pub async fn child<T: DeserializeOwned>(&self, workflow: &str, input: &impl Serialize) -> Result<Result<T, Failure>, TaskError> {
        let input = json(workflow, input).and_then(|input| self.like_output(input));
        let wait = input.map(|input| TaskSuspended { child: workflow.to_owned(), child_input: Some(input), ..TaskSuspended::default() });
        let entry = self.suspend(workflow, wait).await?;
        entry.failure.clone().map_or_else(|| parse(&entry).map(Ok), |failure| Ok(Err(failure)))
    }

    pub(super) async fn suspend(&self, name: &str, wait: Result<TaskSuspended, TaskError>) -> Result<JournalEntry, TaskError> {
        let execute = async |entry: JournalEntry| {
            let mut wait = TaskSuspended { journal_length: self.journal_length(), ..wait? };
            wait.waits.iter_mut().flat_map(|several| &mut several.waits).for_each(|wait| wait.entry = Some(entry.clone()));
            if !wait.signals.is_empty() && self.reported.calls.lock().polls {
                let waits = vec![JournalWait { entry: Some(entry.clone()), time: None, signals: wait.signals.clone() }];
                let poll = Some(JournalWaits { waits, children: Vec::new() });
                self.store(self.next_number(), Stored::Journal(JournalAppend { offset: wait.journal_length, entries: Vec::new(), poll }))
                    .await?;
            }
            self.reported.calls.lock().end = Some(Ok(Ending::Suspended(Box::new(TaskSuspended { entry: Some(entry), ..wait }))));
            Err(TaskError::Released)
        };
        self.call(JournalKind::Wait, name, execute).await
    }

    pub(super) fn journal_length(&self) -> u32 {
        u32::try_from(self.task.journal.len()).unwrap_or(u32::MAX) + self.reported.calls.lock().appended
    }

    /// The index of the entry of the next call, if that is recorded.
    pub(super) fn next_recorded(&self) -> Option<usize> {
        let mut calls = self.reported.calls.lock();
        let next = calls.done + 1;
        calls.recorded.get_or_insert_with(|| recorded(&self.task.journal)).get(&next).copied()
    }

    /// Returns the recorded entry of the next call, or that of `execute`. After an error, no further call is made.
    pub(super) async fn call(
        &self,
        kind: JournalKind,
        name: &str,
        execute: impl AsyncFnOnce(JournalEntry) -> Result<JournalEntry, TaskError>,
    ) -> Result<JournalEntry, TaskError> {
        let invalid = |message: &str| TaskError::failed("InvalidStep", message).non_retryable();
        let name = self.secrets.mask_text(name).into_owned();
        let turn = self.reported.turn.try_lock();
        let (done, end, repairable, tidies_up) = {
            let calls = self.reported.calls.lock();
            (calls.done, calls.end.clone(), calls.is_repairable, calls.tidies_up)
        };
        let entry = match self.next_recorded().map(|index| &self.task.journal[index]) {
            _ if end.is_some() => return Err(end.and_then(Result::err).unwrap_or(TaskError::Released)),
            _ if turn.is_err() => Err(invalid("a durable function makes its calls one after another, and steps can't nest")),
            Some(entry) if entry.kind() == kind && entry.name == name => Ok(entry.clone()),
            Some(entry) => Err(order_changed(&format!("call {} is `{name}`", done + 1), entry)),
            None if self.learns_of_stop() => return Err(TaskError::Cancelled { nothing_done: false }),
            None if self.cancellation().is_some() => Err(TaskError::Cancelled { nothing_done: false }),
            None => {
                let started_at = Some(SystemTime::now().into());
                let (kind, call) = (kind.into(), done + 1);
                execute(JournalEntry { kind, name, call, after: done, started_at, repairable, tidies_up, ..JournalEntry::default() }).await
            }
        };
        let mut calls = self.reported.calls.lock();
        match &entry {
            Ok(_) => calls.done += 1,
            Err(error) => drop(calls.end.get_or_insert_with(|| Err(error.clone()))),
        }
        entry
    }

    pub(super) fn is_tidying_up(&self) -> bool {
        self.reported.calls.lock().knows_stop
    }

    /// True for the first call without an entry of a function that tidies up. That call gets none, so each attempt learns it there.
    fn learns_of_stop(&self) -> bool {
        let mut calls = self.reported.calls.lock();
        let learns = calls.tidies_up && !calls.knows_stop && self.task.journal.iter().any(|entry| entry.kind() == JournalKind::Stop);
        if learns {
            (calls.knows_stop, calls.done) = (true, calls.done + 1);
        }
        learns
    }

    pub(super) async fn append(&self, entry: JournalEntry) -> Result<(), TaskError> {
        // A checkpoint at the same time would replace the append, and its acknowledgement would count for both.
        let _alone = self.reported.storing.write().await;
        let entries = vec![JournalEntry { ended_at: Some(SystemTime::now().into()), ..entry }];
        let append = JournalAppend { offset: self.journal_length(), entries, poll: None };
        let bytes = append.entries[0].value.as_ref().map_or(0, |value| value.data.len());
        if bytes > crate::PAYLOAD_BYTES_MAX {
            let message = format!("the value of `{}` has {bytes} bytes, more than {}", append.entries[0].name, crate::PAYLOAD_BYTES_MAX);
            return Err(TaskError::failed("CheckpointRefused", message).non_retryable());
        }
        self.store(self.next_number(), Stored::Journal(append)).await?;
        self.reported.calls.lock().appended += 1;
        Ok(())
    }

    pub(super) fn like_output(&self, value: Payload) -> Result<Payload, TaskError> {
        let value = self.secrets.mask_payload(value);
        self.output_encryption().iter().try_fold(value, |value, encryption| encryption.encrypt_output(value)).map_err(not_encrypted)
    }

    /// The end of an attempt that its calls have determined. `has_succeeded` is true if the function has returned an output.
    pub(super) fn end_of_calls(&self, has_succeeded: bool) -> Option<Result<Ending, TaskError>> {
        let missed = self.next_recorded().filter(|_| has_succeeded).map(|index| &self.task.journal[index]);
        let mut calls = self.reported.calls.lock();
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

pub(super) fn json(name: &str, value: &impl Serialize) -> Result<Payload, TaskError> {
    let invalid = |error| TaskError::failed("InvalidOutput", format!("the value of `{name}` is not JSON: {error}")).non_retryable();
    serde_json::to_value(value).map(|value| Output::from(value).0).map_err(invalid)
}

pub(super) fn parse<T: DeserializeOwned>(entry: &JournalEntry) -> Result<T, TaskError> {
    let text = entry.value.as_ref().map(|value| &value.data[..]).filter(|data| !data.is_empty()).unwrap_or(b"null");
    let invalid = |error| TaskError::failed("InvalidStep", format!("the result of `{}` does not fit its type: {error}", entry.name));
    serde_json::from_slice(text).map_err(|error| invalid(error).non_retryable())
}
