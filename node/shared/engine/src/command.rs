//! The commands that a run accepts, and their results: a decision or a rejection.

use std::sync::Arc;

use crate::{
    ApprovalsBehind, Event, Failure, Outcome, Payload, Plan, Principal, RunInfo, RunStatus, RunUid, Spent, StepId, TimerKind, Timestamp,
    Token, Usage, WorkerId,
};

/// Maximum number of signals that a run stores until a step takes them.
pub const SIGNALS_UNREAD_MAX: u32 = 1_000;

/// A request to change a run: from users, workers, the dispatcher, timers or other runs.
#[derive(Clone, Debug, PartialEq)]
pub enum Command {
    /// Start the run. The caller has already settled conflicts with other runs of the same id.
    Start(Box<RunInfo>),
    /// Start a run that repeats a single item of another run, see [`RunInfo::redrives`].
    Redrive {
        /// The run to start.
        info: Box<RunInfo>,
        /// The recorded ends ([`crate::EventKind::StepEnded`]) of the steps before the item. The
        /// new run records them unchanged.
        ended: Vec<crate::EventKind>,
    },
    /// Record a child run that was cancelled before its start as terminated. None of its steps begins.
    Bury(Box<RunInfo>),
    /// Lease a queued task to a worker that has room.
    Lease {
        /// The step whose task is leased.
        step: StepId,
        /// The worker that has room.
        worker: WorkerId,
    },
    /// A worker reports how an attempt ended.
    Complete {
        /// The attempt that ended.
        attempt: AttemptRef,
        /// How the attempt ended.
        outcome: Outcome,
    },
    /// A worker stores the progress of an attempt, so that the next attempt can continue from
    /// there.
    Checkpoint {
        /// The attempt that made the progress.
        attempt: AttemptRef,
        /// Data that the next attempt receives.
        checkpoint: Payload,
    },
    /// A worker appends to the journal of its function.
    Journal {
        /// The attempt that made the calls.
        attempt: AttemptRef,
        /// Length of the journal before the first of the entries.
        offset: u32,
        /// The entries. The journal may have some of them already.
        entries: Vec<crate::JournalEntry>,
    },
    /// A worker asks to end those waits of its function that are over, while the attempt goes on.
    Poll {
        /// The attempt that waits.
        attempt: AttemptRef,
        /// Length of the journal, as the worker knows it.
        offset: u32,
        /// All open waits.
        waits: crate::OpenWaits,
    },
    /// A worker reports what its attempt has used.
    ReportUsage {
        /// The attempt that reports its usage.
        attempt: AttemptRef,
        /// Total usage of the attempt so far.
        usage: Usage,
        /// True if the attempt has ended, and its outcome is the next command.
        ended: bool,
    },
    /// The dispatcher ends an attempt because its lease expired or its worker is gone for good.
    Abandon {
        /// The attempt to end.
        attempt: AttemptRef,
        /// Reason for the command, which the history shows.
        reason: String,
    },
    /// The dispatcher saw an attempt exceed its timeout.
    AttemptTimeout {
        /// The attempt that timed out.
        attempt: AttemptRef,
    },
    /// The dispatcher saw no heartbeat of an attempt within the heartbeat timeout.
    HeartbeatTimeout {
        /// The attempt without heartbeats.
        attempt: AttemptRef,
    },
    /// A queued task found no room in a limit that is set to `fail`.
    LimitExceeded {
        /// The step whose task was queued.
        step: StepId,
        /// Name of the limit.
        limit: String,
    },
    /// The dispatcher saw that no worker took a queued task before its deadline.
    ScheduleTimeout {
        /// The step whose task was queued.
        step: StepId,
        /// The deadline that passed. If the state has another deadline, the command is stale.
        deadline: Timestamp,
    },
    /// A durable timer is due.
    FireTimer {
        /// The step that has the timer. `None` for a timer of the run itself.
        step: Option<StepId>,
        /// Which timer of the step or the run.
        kind: TimerKind,
        /// When the timer was due. If the state has another time, the command is stale.
        due: Timestamp,
    },
    /// Continue a fan-out that was too large for one decision.
    Advance,
    /// Stop the run in order: executing attempts get time to stop, then the run undoes its work and
    /// executes `finally`.
    Cancel {
        /// Who cancels the run.
        principal: Principal,
        /// Reason for the command, which the history shows.
        reason: String,
        /// Whether the run undoes its work.
        compensate: bool,
    },
    /// End the run at once, without undoing anything.
    Terminate {
        /// Who terminates the run.
        principal: Principal,
        /// Reason for the command, which the history shows.
        reason: String,
    },
    /// Deliver a signal that a step may wait for.
    Signal {
        /// Name of the signal.
        name: String,
        /// Id of the signal. A signal with an id that the run has already received changes nothing.
        id: String,
        /// Data for the step that takes the signal.
        payload: Option<Payload>,
        /// Who sends the signal.
        principal: Principal,
        /// True if the sender would have started a run for the signal.
        with_start: bool,
    },
    /// A person approves or rejects an approval step.
    Approve {
        /// The approval step.
        step: StepId,
        /// True to approve, false to reject. One rejection fails the step.
        approve: bool,
        /// The values that the step asks for.
        values: Option<Payload>,
        /// The person who decides.
        principal: Principal,
        /// Reason for the command, which the history shows.
        reason: String,
    },
    /// Pause the run: no new attempts start.
    Pause {
        /// Who pauses the run.
        principal: Principal,
        /// Reason for the command, which the history shows.
        reason: String,
    },
    /// Resume a paused run. Timers that expired in the meantime act now, and blocked functions are tried again.
    Resume {
        /// Who resumes the run.
        principal: Principal,
        /// Reason for the command, which the history shows.
        reason: String,
        /// Amount to add to the run's budget, in the budget's unit. 0 adds nothing.
        raise_budget: f64,
    },
    /// Continue from the steps that failed or were undone.
    Retry {
        /// Who retries the run.
        principal: Principal,
        /// Reason for the command, which the history shows.
        reason: String,
        /// Amount to add to the run's budget, in the budget's unit. 0 adds nothing.
        raise_budget: f64,
        /// Functions go on from their journals, and the tasks that are retried keep their idempotency keys.
        keep_journal: bool,
    },
    /// Undo a step and all steps that depend on it, then start again with that step.
    RestartFrom {
        /// The step to start with.
        step: StepId,
        /// Who restarts the run.
        principal: Principal,
        /// Reason for the command, which the history shows.
        reason: String,
    },
    /// Continue without a step that waits, or that failed in a run that needs attention.
    Skip {
        /// The step to skip.
        step: StepId,
        /// Output that the step gets instead of its own.
        output: Option<Payload>,
        /// Who skips the step.
        principal: Principal,
        /// Reason for the command, which the history shows.
        reason: String,
    },
    /// Undo the work of a run that is held for attention or has ended.
    Compensate {
        /// Who asks for the compensation.
        principal: Principal,
        /// Reason for the command, which the history shows.
        reason: String,
        /// The parent's step that asks for it, if a parent run does. It is told when the work is
        /// undone.
        notify: Option<StepId>,
    },
    /// Continue with another version of the workflow. The last event of the decision is
    /// [`crate::EventKind::RunMigrated`]. After this event is applied, the caller reloads the run
    /// with the new plan ([`crate::Run::replan`]) and sends [`Command::Advance`].
    Migrate {
        /// The new version.
        version: u64,
        /// SHA-256 of the new version's definition.
        digest: [u8; 32],
        /// Plan of the new version.
        plan: PlanRef,
        /// Who migrates the run.
        principal: Principal,
        /// Reason for the command, which the history shows.
        reason: String,
    },
    /// Add a note to the history.
    Annotate {
        /// Who writes the note.
        principal: Principal,
        /// Text of the note.
        text: String,
        /// True if the note says that the run caused an incident.
        incident: bool,
        /// What the note records.
        kind: crate::NoteKind,
    },
    /// The answer that a child run was accepted, or has begun to undo its work.
    ChildStarted {
        /// The step that started the child run.
        step: StepId,
        /// Uid of the child run.
        child: RunUid,
    },
    /// The answer that a child run ended, or has undone its work.
    ChildEnded {
        /// The step that started the child run.
        step: StepId,
        /// Uid of the child run.
        child: RunUid,
        /// Final status of the child run.
        status: RunStatus,
        /// Output of the child run.
        output: Option<Payload>,
        /// Why the child run failed, if it did.
        failure: Option<Failure>,
        /// True if the child run is past a point of no return. Then the parent is, too.
        no_return: bool,
        /// See [`crate::RunHead::unknown_result`].
        unknown_result: bool,
    },
    /// The answer that a child run can't be started.
    ChildRefused {
        /// The step that asked for the child run.
        step: StepId,
        /// Uid that the child run would have had.
        child: RunUid,
        /// Why the child run was refused.
        failure: Failure,
    },
    /// The parent run has recorded the end of this run.
    ParentNotified,
    /// Group 0 granted the concurrency slot that the run requested.
    SlotGranted,
    /// Group 0 denied the concurrency slot that the run requested.
    SlotDenied {
        /// Why the slot was denied.
        reason: String,
    },
    /// Group 0 has recorded that the run released its concurrency slot.
    SlotReleased,
}

/// A plan inside of a command. Two references are equal only if they share the same plan in memory.
#[derive(Clone, Debug)]
pub struct PlanRef(pub Arc<Plan>);

impl PartialEq for PlanRef {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

/// Identifies one attempt of a step within its run.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct AttemptRef {
    /// The step that is attempted.
    pub step: StepId,
    /// Number of the attempt, from 1.
    pub attempt: u32,
    /// Fencing token of the attempt's lease.
    pub token: Token,
}

/// The result of an accepted command. Without events, the command was carried out before or has
/// nothing to change.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Decision {
    /// The events to commit, in this order.
    pub events: Vec<Event>,
}

/// Why a command is refused. A rejection is a deterministic answer to the caller, never a fault of
/// this node.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum Rejection {
    /// There is no run with this id, or it has another uid.
    #[error("the run does not exist")]
    UnknownRun,
    /// The run was to be started, but exists already.
    #[error("the run exists already")]
    RunExists,
    /// The command needs a run that has not ended.
    #[error("the run has ended as {0:?}")]
    RunEnded(crate::RunStatus),
    /// The run's plan has no such step.
    #[error("the plan has no step {0}")]
    UnknownStep(StepId),
    /// The attempt does not hold the lease of its step any more.
    #[error("the attempt no longer holds the lease on step {step}: {why}")]
    StaleLease {
        /// The step that the attempt belongs to.
        step: StepId,
        /// Who holds the lease, or how the attempt or the step ended.
        why: String,
    },
    /// The state has no such timer or deadline for this time.
    #[error("the timer is not armed for that time")]
    StaleTimer,
    /// The timer is armed, but not due yet. It stays armed.
    #[error("the timer is not due before {0}")]
    TimerNotDue(Timestamp),
    /// The task of the step is not waiting in a queue.
    #[error("step {0} does not wait for a worker")]
    NotQueued(StepId),
    /// The run is paused: until it is resumed no attempt starts and no timer acts.
    #[error("the run is paused")]
    Paused,
    /// The run needs attention, so this step may not continue until somebody has repaired the run.
    #[error("the run needs attention; step {0} continues when that is settled")]
    HeldBack(StepId),
    /// The workflow declares its signals, and this name is not among them.
    #[error("the workflow knows no signal `{0}`")]
    UnknownSignal(String),
    /// The run already stores the maximum number of signals that no step has taken.
    #[error("the run has {} signals that no step has taken", crate::SIGNALS_UNREAD_MAX)]
    TooManySignals,
    /// The payload of a signal does not fit beside the values that the run holds.
    #[error("the run holds as many bytes of inputs, outputs and signals as the node allows (`limits.run_mib`)")]
    RunTooLarge,
    /// Entries can't be added to a journal. The text has the reason.
    #[error("{0}")]
    JournalRefused(String),
    /// The step is not an approval, or does not wait for one now.
    #[error("step {0} does not wait for an approval")]
    NotAwaitingApproval(StepId),
    /// The person has none of the roles that may decide this approval.
    #[error("step {step} wants one of the roles {}", .roles.join(", "))]
    NotAnApprover {
        /// The approval step.
        step: StepId,
        /// The roles that may decide.
        roles: Vec<String>,
    },
    /// The step starts a workflow whose definition was deleted or can't be read, so nobody knows
    /// which approvals skipping the step would bypass.
    #[error("nobody can do without step {step}: workflow `{workflow}` may have asked people, and its definition is lost")]
    ApproversLost {
        /// The step to skip.
        step: StepId,
        /// The workflow without a definition: the one that the step starts, or one further below.
        workflow: String,
    },
    /// This approval excludes the person who started the run.
    #[error("step {0} can't be approved by the person who started the run")]
    StarterExcluded(StepId),
    /// The person has already decided this approval.
    #[error("{subject} has approved step {step} already")]
    AlreadyApproved {
        /// The approval step.
        step: StepId,
        /// Name of the person.
        subject: String,
    },
    /// The values of an approval can't be taken.
    #[error("the values for step {step} are refused: {why}")]
    InvalidValues {
        /// The approval step.
        step: StepId,
        /// What is wrong, and what to do.
        why: String,
    },
    /// The identity of the person is not verified, and the cluster requires that for approvals.
    #[error("the claims of {0} are not verified, and the cluster does not allow unverified approvals")]
    Unverified(String),
    /// The run is still active. This repair needs a run that has ended or needs attention.
    #[error("{}", why_active(*.0))]
    RunActive(RunStatus),
    /// The run has no failed or undone steps to retry.
    #[error("the run is {0:?}: nothing failed and nothing was undone")]
    NothingToRetry(RunStatus),
    /// A retry can't keep the journals. The text has the reason.
    #[error("the retry can't go on from the journal: {0}")]
    JournalNotKept(String),
    /// The run has no completed steps to undo.
    #[error("the run is {0:?}: there is nothing to undo")]
    NothingToCompensate(RunStatus),
    /// The budget is used up, and is not raised enough to continue.
    #[error("the budget is used up: {0}; raise it to continue")]
    BudgetSpent(Spent),
    /// The budget can't be raised, because the workflow has none.
    #[error("the run's workflow has no budget")]
    NoBudget,
    /// A dry run is not repaired, and takes no signals.
    #[error("a dry run can't be repaired, and takes no signals; start a new one")]
    DryRun,
    /// The concurrency key of the run can't be evaluated, so the run can't request a slot.
    #[error("the run can't wait for its turn: {0}")]
    NoKey(String),
    /// The run can't be restarted from this step alone.
    #[error("a run can't be restarted from step {step}: {why}")]
    CantRestartFrom {
        /// The step to restart from.
        step: StepId,
        /// The reason, and which container can be restarted instead.
        why: String,
    },
    /// The run can't go back, because this step is past its point of no return.
    #[error("step {0} is a point of no return, and its work has begun")]
    PastNoReturn(StepId),
    /// The step neither waits nor holds up the run.
    #[error("step {step} can't be skipped: it is {}", .status.name())]
    CantSkip {
        /// The step to skip.
        step: StepId,
        /// Current status of the step.
        status: crate::StepStatus,
    },
    /// Steps that were started are different in the new version. The texts name the differences.
    #[error("the version does not fit to what was done: {}", .0.join("; "))]
    CantMigrate(Vec<String>),
    /// The step has no such child run, or that child run has ended.
    #[error("step {0} does not wait for that child")]
    UnknownChild(StepId),
    /// Policies deny the start of the run.
    #[error("the start is {0}")]
    PolicyDenied(Box<crate::Denial>),
    /// The run did not ask for this answer, such as a slot that it never requested.
    #[error("the run does not wait for that answer")]
    UnexpectedAnswer,
}

fn why_active(status: RunStatus) -> String {
    match status {
        RunStatus::NeedsAttention => {
            "the run needs attention for a cause that this repair does not settle; retry it, or skip its step".to_owned()
        }
        _ => format!("the run is {status:?}: only a run that has ended or needs attention is repaired like this"),
    }
}

/// Everything that a decision reads besides the state and the command. Time and randomness are
/// inputs, so that a decision is deterministic.
pub struct Context<'a> {
    /// Time of the leader's clock.
    pub now: Timestamp,
    /// Random seed for the jitter of delays and for the ids of child runs. Events record what
    /// follows from it.
    pub seed: u64,
    /// How long a lease is valid without renewal.
    pub lease: crate::Millis,
    /// How long a cancelled attempt may take to stop.
    pub cancel_grace: crate::Millis,
    /// The most bytes that the inputs, outputs and signals of a run may have together.
    pub run_bytes_max: usize,
    /// Whether people with an unverified identity may approve.
    pub allow_unverified: bool,
    /// True if a run that is started now may not begin by itself, because its workflow is or may be
    /// paused. The run then requests a slot, even without `concurrency` in its definition.
    pub parks: bool,
    /// Usage of all runs of the workflow in the current hour, day or month, in the budget's unit
    /// and as far as this leader knows. Read only if the budget counts per hour, day or month.
    pub used_by_all: f64,
    /// The approvals in the workflows that the steps start. Read only to skip a step, to migrate or to terminate.
    pub behind: &'a ApprovalsBehind,
    /// The era of the cluster, which is a part of each [`crate::Token`].
    pub era: u32,
    /// How often the cluster was restored or recovered, see [`RunInfo::restores`].
    pub restores: u32,
    /// What the command of this attempt of a step wrote last. If the attempt times out, that becomes the details of its failure.
    pub last_lines: &'a dyn Fn(&StepId, u32) -> Option<crate::Payload>,
    /// Why a run of this workflow can't be started with this input, as far as this node knows.
    pub refuses_child: &'a dyn Fn(&str, Option<&Payload>) -> Option<String>,
    /// True for a unit that a limit or the price of a worker has. A run counts it even if it has too many others.
    pub is_cost: &'a dyn Fn(&str) -> bool,
    /// Judges the start of the run and its tasks.
    pub policies: &'a dyn crate::Judge,
    /// The workers that have room, so that one decision can both schedule and lease a ready step.
    pub credits: &'a mut dyn Credits,
}

/// The workers that have room for one more task.
pub trait Credits {
    /// Reserves a worker with room for the task of this step in a queue, if one is known. The worker must know the type
    /// and have the labels that the step selects, and the task must not have to wait for a limit. The reservation is
    /// used up when the decision commits.
    fn take(
        &mut self,
        queue: &str,
        route: Option<&crate::Route>,
        step: &crate::PlannedStep,
        task: &crate::PlannedTask,
        info: &RunInfo,
    ) -> Option<WorkerId>;
}

/// No worker has room, so every ready step is queued.
pub struct NoCredits;

impl Credits for NoCredits {
    fn take(&mut self, _: &str, _: Option<&crate::Route>, _: &crate::PlannedStep, _: &crate::PlannedTask, _: &RunInfo) -> Option<WorkerId> {
        None
    }
}
