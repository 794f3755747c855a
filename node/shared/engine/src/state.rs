//! The state of a run: one small head and one entry per step. So the cost of a step does not grow
//! with the size of the run.

use std::collections::BTreeMap;

use crate::{
    Failure, Millis, OnConflict, OutcomeKind, Parent, Payload, Principal, RunUid, Spent, StepId, StepUsage, Timestamp, Token, Usage,
    WorkerId,
};

/// The status of a run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum RunStatus {
    /// The run executes steps or waits for them.
    #[default]
    Running,
    /// A step failed for good. Executing steps are being stopped.
    Failing,
    /// Somebody cancelled the run. Executing steps are being stopped.
    Cancelling,
    /// All steps of the run ended without an unhandled failure.
    Succeeded,
    /// A step failed for good, or the run timed out.
    Failed,
    /// The run ended after somebody cancelled it.
    Cancelled,
    /// Somebody ended the run at once, without undoing anything.
    Terminated,
    /// The run waits for a concurrency slot.
    Queued,
    /// The run is undoing its work.
    Compensating,
    /// The run does not continue until somebody retries, skips, compensates or terminates it.
    NeedsAttention,
}

impl RunStatus {
    /// True if the run has ended. Only a repair can still change it.
    pub fn is_final(self) -> bool {
        match self {
            Self::Succeeded | Self::Failed | Self::Cancelled | Self::Terminated => true,
            Self::Running | Self::Failing | Self::Cancelling | Self::Queued | Self::Compensating | Self::NeedsAttention => false,
        }
    }
}

/// What a scope is doing. A scope is the run, a group, a `for_each` or `repeat`, an item or an
/// iteration.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Phase {
    /// The scope executes its steps.
    #[default]
    Forward,
    /// All steps of the scope have ended. Guards, which only watch, are being stopped.
    Closing,
    /// Something failed, or somebody cancelled. Executing steps are being stopped.
    Stopping,
    /// The scope failed, and executes the steps that observe the failure.
    Observing,
    /// The work of the scope is being undone.
    Compensating,
    /// The work of the scope is undone.
    Compensated,
    /// The steps of `finally` are executed. Only for the run itself.
    Finally,
    /// A step and all that depend on it are being undone, to run again. Only for the run itself.
    Rewinding,
}

/// The status of a step.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum StepStatus {
    /// The step waits for its dependencies. Usually it has no entry yet. In a run that has ended, a
    /// step without an entry was never started and shows as cancelled.
    #[default]
    Pending,
    /// The task waits in its queue for a worker.
    Queued,
    /// A worker holds the lease and executes the task.
    Leased,
    /// A `wait` step or a suspended function sleeps, or the step was postponed to the next decision.
    Waiting,
    /// The step waits for its next try after a failure.
    BackingOff,
    /// The step did its work.
    Succeeded,
    /// The step failed, and has no retries left.
    Failed,
    /// The step was not executed, see [`SkipCause`].
    Skipped,
    /// The step was stopped, because its run or container was.
    Cancelled,
    /// The steps, the items or the child run of the step are executed.
    Running,
    /// The step waits for a signal or an approval, or its task is withheld after a restore.
    Awaiting,
}

impl StepStatus {
    /// True if the step has ended. Only a new generation of it can run again.
    pub fn is_final(self) -> bool {
        match self {
            Self::Succeeded | Self::Failed | Self::Skipped | Self::Cancelled => true,
            Self::Pending | Self::Queued | Self::Leased | Self::Waiting | Self::BackingOff | Self::Running | Self::Awaiting => false,
        }
    }
}

/// Why a step was skipped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SkipCause {
    /// The `if` of the step was false.
    If,
    /// A dependency did not succeed, but none failed.
    Upstream,
    /// A dependency failed, or was itself skipped for this cause. Users see `upstream`.
    UpstreamFailure,
    /// The step runs only after a failure (`run_on`), and there was none.
    RunOn,
    /// An operator skipped the step.
    Operator,
    /// A dry run did not execute the step. The output describes what it would have done. Since format 4.
    DryRun,
    /// A dry run stopped at the step, in it or before it, because it lacks a value. Since format 4.
    DryRunStop,
}

/// Whether the work of a run is undone.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Compensation {
    /// No compensation was started.
    #[default]
    None,
    /// The compensation is in progress, or needs attention.
    Running,
    /// All work of the run is undone.
    Completed,
}

/// Why a run needs attention.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum AttentionCause {
    /// The run failed, and its workflow has `on_failure: hold`.
    #[default]
    Hold,
    /// The run failed or was cancelled after a point of no return, so it can't undo its work.
    NoReturn,
    /// A compensation failed, and has no retries left.
    CompensationFailed,
    /// The compensation exceeded its timeout.
    CompensationTimeout,
}

/// Describes why a run needs attention.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Attention {
    /// Why the run needs attention.
    pub cause: AttentionCause,
    /// The step because of which the run needs attention, if any.
    pub step: Option<StepId>,
    /// The failure because of which the run needs attention, if any.
    pub failure: Option<Failure>,
    /// When the run came to need attention.
    pub since: Timestamp,
}

/// The concurrency key of a run that only waits until its workflow is resumed. Any number of runs
/// may hold it. An evaluated key is never empty, so the two can't be confused.
pub const UNBOUNDED_KEY: &str = "";

/// The concurrency slot of a run, or its request for one.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct SlotState {
    /// The evaluated concurrency key, or [`UNBOUNDED_KEY`].
    pub key: String,
    /// Number of runs that may hold a slot of this key at a time.
    pub limit: u32,
    /// What happens if there is no free slot.
    pub on_conflict: OnConflict,
    /// When the run gives up waiting. Armed as a timer while the run waits.
    pub deadline: Option<Timestamp>,
    /// True while the run holds the slot.
    pub granted: bool,
    /// True once group 0 has recorded the release.
    pub released: bool,
}

/// The workflow version that a run was migrated to.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Migrated {
    /// Number of the version.
    pub version: u64,
    /// SHA-256 of the definition that the plan is made from.
    pub digest: [u8; 32],
    /// Number of steps in the plan.
    pub steps_total: u32,
}

/// The small part of a run's state that changes with its events.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct RunHead {
    /// Status of the run.
    pub status: RunStatus,
    /// Number of events folded so far. Each decision names the number that it was based on.
    pub seq: u64,
    /// When the run started.
    pub started_at: Timestamp,
    /// When the run times out. Armed as a timer. `None` once the run is being stopped or has ended.
    pub deadline: Option<Timestamp>,
    /// When the run ended.
    pub ended_at: Option<Timestamp>,
    /// Number of ended steps. Counts only steps that have at most one entry, see
    /// [`StepId::is_plain`].
    pub steps_ended: u32,
    /// Why the run is failing or failed.
    pub failure: Option<Failure>,
    /// Who cancelled the run, and their reason.
    pub cancelled_by: Option<(Principal, String)>,
    /// Output of the run.
    pub output: Option<Payload>,
    /// What the run is doing. Stays `Forward` while the steps of a failing or cancelled run are
    /// being stopped.
    pub phase: Phase,
    /// Rises each time the run is reopened after its end or after it needed attention.
    pub generation: u32,
    /// How often the run needed attention.
    pub attentions: u32,
    /// Why the run needs attention now. `None` if it does not.
    pub attention: Option<Attention>,
    /// Who paused the run, and their reason. `None` if it is not paused.
    pub paused_by: Option<(Principal, String)>,
    /// Whether the run undoes its work after being cancelled.
    pub cancel_compensates: bool,
    /// Whether the work of the run is undone.
    pub compensation: Compensation,
    /// When the compensation times out. Armed as a timer.
    pub compensation_deadline: Option<Timestamp>,
    /// The step that the run will start again with, while that step and its dependents are being
    /// undone.
    pub rewinds_to: Option<StepId>,
    /// Number of steps that are past a point of no return.
    pub no_return: u32,
    /// True if a child run ended with an unknown result of a task with `on_crash: fail`, in it or below it. No `retry` above
    /// it applies then.
    pub unknown_result: bool,
    /// Number of signals that no step has taken.
    pub signals_unread: u32,
    /// The concurrency slot of the run, if it needs one.
    pub slot: Option<SlotState>,
    /// The parent run, if this is a child run.
    pub parent: Option<Parent>,
    /// The parent's step to tell of the next end. `None` for the step that started the run.
    pub notify: Option<StepId>,
    /// True once the parent run has recorded the end of this run.
    pub parent_notified: bool,
    /// The workflow version that the run was migrated to. `None` if it still has its first one.
    pub migrated: Option<Migrated>,
    /// Usage of all attempts, including those of compensations.
    pub usage: Usage,
    /// Amount that was added to the workflow's budget for this run.
    pub budget_raised: f64,
    /// The used up budget, while it keeps attempts from starting. Compensations are not affected.
    pub spent: Option<Spent>,
    /// The time by which the run should be done. A timer is armed for it until the run is late. `None` if the
    /// definition has no `expect`, or if the run was reopened.
    pub expected_by: Option<Timestamp>,
    /// The time at which the run became late. Kept after the end of the run.
    pub late_since: Option<Timestamp>,
    /// True once a note says that the run caused an incident.
    pub caused_incident: bool,
    /// The last repairs of the run, oldest first. Since format 4.
    pub repairs: Vec<crate::RecordedRepair>,
    /// The values that the run is found by, by name. None is empty. Since format 5.
    pub search: BTreeMap<String, String>,
    /// Number of functions that wait for other code. Since format 6.
    pub blocked: u32,
    /// True if the last repair was a retry that keeps journals and idempotency keys. Since format 6.
    pub keeps_journals: bool,
}

/// The entries of a run's steps. They are boxed because a map node has room for eleven entries of
/// 700 bytes, while most runs have only a few.
pub type StepEntries = BTreeMap<StepId, Box<StepState>>;

/// The entry of a step: its status and everything that its next decisions need.
///
/// Invariants: `lease.is_some() == (status == Leased)`; `due.is_some() == (status is Waiting or
/// BackingOff)`, except that a suspended function that is `Awaiting` may be due, too; deadlines are `None` once the step has ended.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct StepState {
    /// Status of the step.
    pub status: StepStatus,
    /// Rises each time the step is reset to run again.
    pub generation: u32,
    /// How many of the last generations have kept the idempotency key of the one before. Since format 6.
    pub kept_generations: u32,
    /// Number of the current or last attempt; 0 before the first.
    pub attempt: u32,
    /// Number of attempts that count against the retry policy. At most `attempt`.
    pub failures: u32,
    /// Number of attempts that ended because the worker was lost or gave the task back.
    pub preemptions: u32,
    /// True if an ended attempt may have changed the outside world.
    pub in_doubt: bool,
    /// When the step became ready.
    pub ready_at: Option<Timestamp>,
    /// When the first attempt was leased.
    pub started_at: Option<Timestamp>,
    /// When the step ended.
    pub ended_at: Option<Timestamp>,
    /// Queue of the task. Empty until it is queued or leased.
    pub queue: String,
    /// The computed queues and selectors, if the task has an expression in any.
    pub route: Option<Box<crate::Route>>,
    /// Priority of the task, from 1 to 5. 0 until it is queued or leased.
    pub priority: u8,
    /// The evaluated `with`. Dropped when the step ends, unless a compensation may need it. For a
    /// `for_each` this is the list of items, which is kept.
    pub input: Option<Payload>,
    /// The current lease.
    pub lease: Option<Lease>,
    /// The worker that holds the lease, or held the last one.
    pub worker: Option<WorkerId>,
    /// The last checkpoint. Dropped when the step ends, unless a compensation may need it.
    pub checkpoint: Option<Payload>,
    /// Number of the attempt that wrote the checkpoint; 0 if there is none. At most `attempt`.
    pub checkpoint_attempt: u32,
    /// The outcomes of the last attempts, oldest first, to recognise repeated reports. At most
    /// [`RecordedOutcome::KEPT_MAX`].
    pub outcomes: Vec<RecordedOutcome>,
    /// When the wait or the back-off ends. Armed as a timer.
    pub due: Option<Timestamp>,
    /// When the step times out. Armed as a timer.
    pub step_deadline: Option<Timestamp>,
    /// When a queued task has waited too long. The dispatcher watches it; it is not a durable
    /// timer.
    pub schedule_deadline: Option<Timestamp>,
    /// When the grace period of a cancelled attempt ends. Armed as a timer.
    pub cancel_deadline: Option<Timestamp>,
    /// Output of the step.
    pub output: Option<Payload>,
    /// Why the step or its last attempt failed.
    pub failure: Option<Failure>,
    /// Why the step was skipped.
    pub skip: Option<SkipCause>,
    /// The step failed, and the steps that depend on it continue.
    pub handled: bool,
    /// Generation of the owner that this entry belongs to. The owner is the scope; for a
    /// compensation the step that it undoes; for `finally` the run; for `on_attention` the run's
    /// current need for attention. If the owner has another generation now, the entry is outdated
    /// and ignored.
    pub epoch: u32,
    /// Sequence number of the step's end, if a compensation may have to undo it; else 0. Steps are
    /// undone in descending order of this number.
    pub end_seq: u64,
    /// State of a container or an item.
    pub scope: Option<ScopeState>,
    /// The child run of the step. For a compensation, the child run that undoes its work.
    pub child: Option<Box<ChildState>>,
    /// The decisions of people on this approval.
    pub approvals: Vec<Approval>,
    /// True if the step is past its point of no return, so that the run can't go back.
    pub no_return: bool,
    /// True if a child run of the step has reported an unknown result.
    pub unknown_result: bool,
    /// Position of the worker pool that the task currently uses.
    pub pool: u32,
    /// Preemptions that happened in earlier pools. They don't count against the current pool.
    pub pool_preemptions: u32,
    /// The [`crate::Context::restores`] when the task was last withheld; 0 if it never was. Since format 6.
    pub restores: u32,
    /// Usage of the step's attempts. Boxed because most steps report none.
    pub usage: Option<Box<StepUsage>>,
    /// Set once a durable function has recorded a call or was suspended. Kept after the end of the step. Since format 5.
    pub journal: Option<Box<crate::JournalState>>,
}

/// State of a container or an item.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ScopeState {
    /// What the container or item is doing.
    pub phase: Phase,
    /// Number of items of a `for_each`.
    pub total: u32,
    /// Why the scope is being stopped. `None` if it was cancelled from outside.
    pub failure: Option<Failure>,
}

/// State of a child run, as its parent knows it.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ChildState {
    /// Uid of the child run, and request id of its start.
    pub uid: RunUid,
    /// Run id of the child run. Its namespace is that of the parent.
    pub run_id: String,
    /// Workflow of the child run. Empty in a compensation.
    pub workflow: String,
    /// Version of that workflow; `None` for the latest.
    pub version: Option<u64>,
    /// True once the child run was accepted.
    pub started: bool,
    /// Reason for cancelling the child run. `None` if it is not to be cancelled.
    pub cancel: Option<String>,
    /// Final status of the child run.
    pub ended: Option<RunStatus>,
    /// True if this is the compensation of a child run that succeeded.
    pub compensates: bool,
    /// True if this is the child run of the last try, which somebody may have repaired.
    pub again: bool,
}

/// One person's decision on an approval.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Approval {
    /// The person. Unverified people appear here only if the cluster's settings allow them to
    /// approve.
    pub principal: Principal,
    /// True for an approval, false for a rejection.
    pub approve: bool,
    /// Reason that the person gave.
    pub reason: String,
    /// When the person decided.
    pub time: Timestamp,
    /// SHA-256 of the definition that the person saw. The decision counts only for this definition.
    pub digest: [u8; 32],
    /// The values that the step asks for. Only its first approval has them. Since format 6.
    pub values: Option<Payload>,
}

/// A signal that a run received. The default stands for one that the run has forgotten, which has no entry.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct SignalState {
    /// Id that identifies a repeated signal.
    pub id: String,
    /// Data of the signal. Dropped when a step takes the signal.
    pub payload: Option<Payload>,
    /// Who sent the signal.
    pub principal: Principal,
    /// When the signal arrived.
    pub received_at: Timestamp,
    /// The step that took the signal.
    pub consumed_by: Option<StepId>,
    /// True if the sender would have started a run for the signal. Since format 6.
    pub with_start: bool,
}

/// A worker's right to execute an attempt.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Lease {
    /// Fencing token of the lease.
    pub token: Token,
    /// When the lease was granted.
    pub leased_at: Timestamp,
    /// How long the lease is valid without renewal.
    pub duration: Millis,
    /// When the attempt times out. The dispatcher watches it; it is not a durable timer.
    pub attempt_deadline: Option<Timestamp>,
    /// Set while an attempt that has timed out is stopping. Since format 6.
    pub timed_out: Option<Box<TimedOutAttempt>>,
}

/// The timeout of an attempt that has not stopped yet. It becomes the outcome, whatever the worker reports.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TimedOutAttempt {
    /// Type of the failure.
    pub kind: String,
    /// Message of the failure.
    pub message: String,
    /// When the grace period ends. Armed as a timer.
    pub deadline: Timestamp,
}

/// The outcome of an ended attempt, kept so that a repeated report gets the same answer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RecordedOutcome {
    /// Number of the attempt.
    pub attempt: u32,
    /// Fencing token of the attempt's lease.
    pub token: Token,
    /// How the attempt ended.
    pub kind: OutcomeKind,
}

impl RecordedOutcome {
    /// Number of outcomes that are kept. This is more than the default policy allows attempts and
    /// preemptions together. Reports about older attempts are rejected as stale.
    pub const KEPT_MAX: usize = 16;
}

/// The durable timers. Each is derived from a field of the state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum TimerKind {
    /// The run times out, see [`RunHead::deadline`].
    RunTimeout,
    /// A wait or a back-off ends, see [`StepState::due`].
    Due,
    /// The step times out, see [`StepState::step_deadline`].
    StepTimeout,
    /// The grace period of an attempt ends, see [`StepState::stop_deadline`].
    CancelGrace,
    /// The compensation of the run times out, see [`RunHead::compensation_deadline`].
    CompensationTimeout,
    /// The run gives up waiting for its concurrency slot, see [`SlotState::deadline`].
    SlotTimeout,
    /// The run becomes late at this time, see [`RunHead::expected_by`].
    Late,
}
