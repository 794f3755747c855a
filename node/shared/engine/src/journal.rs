//! The journal of a durable function: what its calls have returned, and what it waits for (ADR 0119).
//!
//! Each entry is an event that names the event of the entry before it. So the state of a step has only the end of that
//! chain, and does not grow with the journal.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::{ChildState, Failure, Millis, Payload, RunStatus, RunUid, SignalKey, SkipCause, StepStatus, Timestamp};

/// Maximum number of entries of a journal.
pub const JOURNAL_ENTRIES_MAX: u32 = 25_000;
/// Maximum size of a journal. The entry that ends a wait is added even if it exceeds this.
pub const JOURNAL_BYTES_MAX: u64 = 16 * 1024 * 1024;
/// Maximum number of names under which a function publishes values.
pub const PUBLISHED_NAMES_MAX: usize = 100;
/// Maximum number of a function's open waits, and that of the child runs whose end it has not got.
pub const OPEN_WAITS_MAX: usize = 1_000;

/// What an entry records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum JournalKind {
    /// A step of the function has returned or failed.
    #[default]
    Step,
    /// A wait for a time, a signal or a child run has ended.
    Wait,
    /// The function has published a value.
    Publish,
    /// A call has begun. Since format 6, like the following kinds.
    Begin,
    /// The function has cancelled a child run.
    Cancel,
    /// The function has taken the new way of a patch.
    Patch,
    /// A person has retried the task, and has kept its journal.
    Retry,
    /// The step was cancelled, and the function may tidy up.
    Stop,
}

/// The end of one call of a function, or something that happened between two ends.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct JournalEntry {
    /// What was called.
    pub kind: JournalKind,
    /// Name of the call.
    pub name: String,
    /// Number of the call. Only workers read it.
    pub call: u32,
    /// How many entries the function had got when it made the call. Only workers read it.
    pub after: u32,
    /// Tells calls with the same name apart. Only workers read it.
    pub fingerprint: Bytes,
    /// The result, the payload of the signal, the output of the child run, or the published value.
    pub value: Option<Payload>,
    /// Why the step or the child run has failed.
    pub failure: Option<Failure>,
    /// When the call was made.
    pub started_at: Option<Timestamp>,
    /// When the call ended.
    pub ended_at: Option<Timestamp>,
    /// Name of the function that undoes the call. May be empty.
    pub undo: String,
    /// The signal that ended a wait. Empty if none did.
    pub signal: String,
    /// Who sent that signal.
    pub sender: String,
    /// The child run that a wait was for.
    pub child_run_id: String,
    /// Position of the call's `Begin` in the journal, from 1; 0 if it has none. Since format 6, like the following fields.
    pub begin: u32,
    /// Of a `Begin`: the workflow of the child run to start. `value` is its input.
    pub child: String,
    /// Id of the signal that ended a wait, or that a published value replies to.
    pub signal_id: String,
    /// See [`JournalState::repairable`].
    pub repairable: bool,
    /// See [`JournalState::tidies_up`].
    pub tidies_up: bool,
    /// Of a repairable function's wait that its time has ended: the signals that it was for. Only nodes read it.
    pub missed_signals: Vec<String>,
}

impl JournalEntry {
    /// The entry of a wait for these signals, if its time ends it.
    pub(crate) fn timed_out(&self, signals: &[String]) -> Self {
        Self { missed_signals: if self.repairable { signals.to_vec() } else { Vec::new() }, ..self.clone() }
    }

    /// What the entry counts for against [`JOURNAL_BYTES_MAX`].
    pub fn bytes(&self) -> u64 {
        const OTHER_FIELDS_BYTES: usize = 100;
        let failure = self.failure.iter().flat_map(|failure| [&failure.kind, &failure.message]);
        let texts = [&self.name, &self.undo, &self.signal, &self.sender, &self.child_run_id, &self.child, &self.signal_id];
        let texts = texts.into_iter().chain(failure).map(String::len);
        let payloads = self.value.iter().chain(self.failure.iter().filter_map(|failure| failure.details.as_ref()));
        (OTHER_FIELDS_BYTES + texts.chain(payloads.map(|payload| payload.data.len() + payload.encoding.len())).sum::<usize>()) as u64
    }
}

/// When a wait ends at the latest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WaitTime {
    /// This long after the suspension.
    For(Millis),
    /// At this time.
    Until(Timestamp),
}

impl WaitTime {
    /// The time, for a wait that begins at `now`.
    pub fn at(self, now: Timestamp) -> Timestamp {
        match self {
            Self::For(duration) => now.plus(duration),
            Self::Until(time) => time,
        }
    }
}

/// One of several waits: for a time, signals, or the first of both.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct OpenWait {
    /// The entry that will end the wait, without the answer.
    pub entry: JournalEntry,
    /// When the wait ends at the latest. In a recorded suspension it is no duration.
    pub time: Option<WaitTime>,
    /// Names of the signals that end the wait.
    pub signals: Vec<String>,
}

/// All open waits of a function. Since format 6.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct OpenWaits {
    /// A signal goes to the first that names it.
    pub waits: Vec<OpenWait>,
    /// The positions of the `Begin` entries of the child runs that the function waits for.
    pub children: Vec<u32>,
}

/// What a suspended function waits for: a time, signals, the first of both, a child run, or several of these.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Suspension {
    /// The length of the journal, as the worker knows it.
    pub journal_length: u32,
    /// The entry that will end the wait, without the answer.
    pub entry: JournalEntry,
    /// When the wait ends at the latest.
    pub time: Option<WaitTime>,
    /// Names of the signals that end the wait.
    pub signals: Vec<String>,
    /// Workflow of the child run. Empty if there is none.
    pub child: String,
    /// Input of the child run.
    pub child_input: Option<Payload>,
    /// In place of one wait. When it is recorded, `entry`, `time` and `signals` sum these waits up.
    pub several: Option<OpenWaits>,
}

/// How a function begins again. Since format 6.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct NextRound {
    /// The input of the round.
    pub input: Option<Payload>,
    /// See [`JournalState::repairable`].
    pub repairable: bool,
    /// See [`JournalState::tidies_up`].
    pub tidies_up: bool,
}

/// A child run that a function has started with a `Begin`, and whose end it has not got. Since format 6.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct FunctionChild {
    /// Sequence of the event with the `Begin`. That event has the input.
    pub seq: u64,
    /// The entry that the function will get; until the start is requested, with the input. Its `begin` is 0 if the function never will: the run only has to be cancelled then.
    pub entry: JournalEntry,
    /// `None` while the start has to wait, for example during a pause.
    pub run: Option<ChildState>,
}

impl FunctionChild {
    /// The child run, if it was requested and has not ended.
    pub fn open_run(&self) -> Option<&ChildState> {
        self.run.as_ref().filter(|run| run.ended.is_none())
    }

    /// The status with which the child run has ended.
    pub fn ended(&self) -> Option<RunStatus> {
        self.run.as_ref()?.ended
    }
}

/// The end of a step that is recorded when the child runs of its function have ended. Since format 6.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct PendingEnd {
    /// Final status of the step.
    pub status: StepStatus,
    /// Output of the step.
    pub output: Option<Payload>,
    /// Why the step has failed.
    pub failure: Option<Failure>,
    /// Why the step was skipped.
    pub skip: Option<SkipCause>,
}

/// What has happened to a function outside of its journal. Since format 6.
#[derive(Clone, Debug, PartialEq)]
pub enum FunctionChange {
    /// Something has happened to a [`FunctionChild`].
    Child {
        /// See [`FunctionChild::seq`].
        seq: u64,
        /// Name of the call.
        name: String,
        /// Uid of the child run.
        uid: RunUid,
        /// Run id of the child run.
        run_id: String,
        /// What has happened.
        news: ChildNews,
    },
    /// The step ends like this, after the child runs.
    Closing(PendingEnd),
    /// The run forgets these signals of earlier rounds, and their ids.
    SignalsForgotten(Vec<(SignalKey, String)>),
}

impl FunctionChange {
    /// The signals that the run forgets, with their ids.
    pub fn forgotten(&self) -> &[(SignalKey, String)] {
        if let Self::SignalsForgotten(signals) = self { signals } else { &[] }
    }
}

/// What has happened to a [`FunctionChild`]. The events of other child runs have the same names.
#[derive(Clone, Debug, PartialEq)]
pub enum ChildNews {
    /// The run owes the start from now on.
    Requested,
    /// The child run was accepted.
    Started,
    /// The run owes the cancellation from now on, with this reason.
    CancelRequested(String),
    /// The child run has ended, or was refused.
    Ended {
        /// Its final status.
        status: RunStatus,
        /// Its output, if it has succeeded.
        output: Option<Payload>,
        /// Why the function gets no output.
        failure: Option<Failure>,
        /// See [`crate::RunHead::unknown_result`].
        unknown_result: bool,
    },
}

/// What the entry of a step knows of its journal.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct JournalState {
    /// Number of entries.
    pub length: u32,
    /// Size of the entries.
    pub bytes: u64,
    /// Number of the waits and rounds that have ended.
    pub waits: u32,
    /// Sequence of the event with the last entry; 0 if there is none.
    pub last: u64,
    /// Number of the attempt that the last entry belongs to.
    pub attempt: u32,
    /// For each name, the sequence of the event with the newest published value.
    pub published: BTreeMap<String, u64>,
    /// Set while the function is suspended.
    pub wait: Option<Suspension>,
    /// How many of `waits` have led to no attempt of their own. Since format 6, like the following fields.
    pub joined_waits: u32,
    /// How many entries at the end of the journal are answers to polls of the last attempt.
    pub polled: u32,
    /// True if a mistake blocks the function, and each of its steps has its own attempts.
    pub repairable: bool,
    /// How many attempts in a row were blocked.
    pub blocked: u32,
    /// True if the function gets one more attempt when its step is cancelled.
    pub tidies_up: bool,
    /// True once the journal has its `Stop`.
    pub is_tidying: bool,
    /// How often the function has continued with a new input.
    pub round: u64,
    /// The input of the current round, unless that is the first.
    pub input: Option<Payload>,
    /// Ordered by their `seq`.
    pub children: Vec<FunctionChild>,
    /// Set while the step only waits for the end of `children`.
    pub closing: Option<PendingEnd>,
    /// The last entry if it has [`JournalEntry::missed_signals`], after the sequence of the event with the entry before it.
    pub timed_out: Option<(u64, JournalEntry)>,
}

impl crate::StepState {
    /// What the step waits for, if it is a suspended function.
    pub fn suspension(&self) -> Option<&Suspension> {
        self.journal.as_ref()?.wait.as_ref()
    }

    /// True if the step is a function that waits for other code.
    pub fn is_blocked(&self) -> bool {
        self.journal.as_ref().is_some_and(|journal| journal.blocked > 0)
    }

    /// True if the step is a function that only waits for the end of its child runs.
    pub fn is_closing(&self) -> bool {
        self.journal.as_ref().is_some_and(|journal| journal.closing.is_some())
    }

    /// The child runs that the step's function has started with a `Begin`.
    pub fn function_children(&self) -> &[FunctionChild] {
        self.journal.as_ref().map_or(&[], |journal| &journal.children)
    }

    /// The input of the next attempt.
    pub fn task_input(&self) -> Option<&Payload> {
        self.journal.as_ref().filter(|journal| journal.round > 0).map_or(self.input.as_ref(), |journal| journal.input.as_ref())
    }

    /// The input of the step's child run.
    pub fn child_input(&self) -> Option<&Payload> {
        match &self.journal {
            Some(_) => self.suspension()?.child_input.as_ref(),
            None => self.input.as_ref(),
        }
    }
}
