//! The events of a run. Only events are replicated; [`crate::fold()`] turns them into state.
//!
//! Invariant: an event has everything that fold needs, so that fold reads no clock, no randomness
//! and no definition. If the meaning of an event changes, it becomes a new event kind; its fold
//! never changes.

use crate::{
    Approval, AttentionCause, Failure, Millis, OnConflict, Outcome, Payload, Phase, Principal, RunInfo, RunStatus, RunUid, SignalKey,
    SkipCause, StepId, StepStatus, Timestamp, Token, Usage,
};

/// A recorded event, with the time of its decision.
#[derive(Clone, Debug, PartialEq)]
pub struct Event {
    /// Time of the leader's clock at the decision.
    pub time: Timestamp,
    /// The kind of the event, with its data.
    pub kind: EventKind,
}

/// What happened to the run.
#[derive(Clone, Debug, PartialEq)]
pub enum EventKind {
    /// The run was accepted. Always the first event.
    RunStarted(Box<RunInfo>),
    /// A task waits in its queue for a worker: for its first attempt or a retry.
    StepQueued {
        /// The step that is ready.
        step: StepId,
        /// The evaluated `with`. Set only by the first event of a generation.
        input: Option<Payload>,
        /// The computed queues and selectors. Set only by the first event of a generation.
        route: Option<Box<crate::Route>>,
        /// Queue of the task.
        queue: String,
        /// Priority of the task, from 1 to 5.
        priority: u8,
        /// When the step fails if no worker has taken the task.
        schedule_deadline: Option<Timestamp>,
        /// When the step times out. Set only by the first event of a generation.
        step_deadline: Option<Timestamp>,
    },
    /// A worker got the lease. If the task was never queued, `input` and `step_deadline` are set
    /// here.
    StepLeased {
        /// The step whose task was leased.
        step: StepId,
        /// Number of the attempt, from 1.
        attempt: u32,
        /// Fencing token: the sequence number of this event, and the era of the cluster above it.
        token: Token,
        /// The worker that got the lease.
        worker: WorkerId,
        /// The computed queues and selectors. Set only by the first event of a generation.
        route: Option<Box<crate::Route>>,
        /// The queue that the task came from, or would have waited in.
        queue: String,
        /// Priority of the task, from 1 to 5.
        priority: u8,
        /// How long the lease is valid without renewal.
        lease: Millis,
        /// The evaluated `with`, if this is the first event of the generation.
        input: Option<Payload>,
        /// When the step times out, if this is the first event of the generation.
        step_deadline: Option<Timestamp>,
        /// When the attempt times out.
        attempt_deadline: Option<Timestamp>,
    },
    /// An attempt stored its progress for the next attempt.
    StepCheckpointed {
        /// The step that made progress.
        step: StepId,
        /// Number of the attempt.
        attempt: u32,
        /// Data that the next attempt receives.
        checkpoint: Payload,
    },
    /// The journal of a durable function got an entry. One of the kind `Wait` ends the suspension. Since format 5.
    StepJournaled {
        /// The step of the function.
        step: StepId,
        /// Number of the attempt that made the call.
        attempt: u32,
        /// Sequence of the event with the entry before this one; 0 for the first.
        previous: u64,
        /// The new entry.
        entry: Box<crate::JournalEntry>,
    },
    /// Something has happened to a durable function outside of its journal. Since format 6.
    FunctionChanged {
        /// The step of the function.
        step: StepId,
        /// What has happened.
        change: Box<crate::FunctionChange>,
    },
    /// An attempt ended. The events after it, or `retry_at`, say what follows.
    AttemptEnded {
        /// The step of the attempt.
        step: StepId,
        /// Number of the attempt.
        attempt: u32,
        /// How the attempt ended.
        outcome: Outcome,
        /// When the next attempt starts, if there is one and it has to wait. After a suspension: at the latest.
        retry_at: Option<Timestamp>,
        /// The step is in doubt after this attempt, although the outcome alone would not imply
        /// that.
        in_doubt: bool,
    },
    /// A `wait` step sleeps. If `until` is the time of the event, a large decision left the step to
    /// the next one.
    StepWaiting {
        /// The step that sleeps.
        step: StepId,
        /// When the sleep ends.
        until: Timestamp,
        /// When the step times out.
        step_deadline: Option<Timestamp>,
    },
    /// An attempt was asked to stop. It keeps its lease meanwhile.
    StepCancelRequested {
        /// The step of the attempt.
        step: StepId,
        /// End of the grace period.
        deadline: Timestamp,
        /// Reason that the worker is told.
        reason: String,
        /// The type of the failure if the attempt has timed out. `None` if the step is cancelled. Since format 6.
        timeout: Option<String>,
    },
    /// A step ended. Recorded once per generation of the step.
    StepEnded {
        /// The step that ended.
        step: StepId,
        /// Final status: succeeded, failed, skipped or cancelled.
        status: StepStatus,
        /// Output of the step.
        output: Option<Payload>,
        /// Why the step failed.
        failure: Option<Failure>,
        /// Why the step was skipped.
        skip: Option<SkipCause>,
        /// The step failed, and the steps that depend on it continue.
        handled: bool,
        /// A compensation may have to undo the step, so its input, checkpoint and place in the undo
        /// order are kept.
        undo: bool,
        /// The items of the step may start again, so its list is kept.
        keeps_items: bool,
    },
    /// A step failed for good, or the run timed out. Executing steps are asked to stop.
    RunFailing {
        /// Why the run is failing.
        failure: Failure,
    },
    /// Somebody cancelled the run.
    RunCancelRequested {
        /// Who cancelled the run.
        principal: Principal,
        /// Reason given by the principal.
        reason: String,
        /// Whether the run undoes its work.
        compensate: bool,
    },
    /// The run ended. A repair may reopen it.
    RunEnded {
        /// Final status: succeeded, failed, cancelled or terminated.
        status: RunStatus,
        /// Output of the run.
        output: Option<Payload>,
        /// Why the run failed.
        failure: Option<Failure>,
        /// Who terminated the run.
        principal: Option<Principal>,
        /// Reason for the termination.
        reason: String,
        /// True if a child run ended with an unknown result of a task with `on_crash: fail`, in it or below it.
        unknown_result: bool,
    },
    /// A group, an item or an iteration starts its steps, or a `for_each` or `repeat` starts its
    /// items.
    ScopeStarted {
        /// The container or item that starts.
        step: StepId,
        /// Number of the try, from 1.
        attempt: u32,
        /// The evaluated list of a `for_each`.
        input: Option<Payload>,
        /// Number of items in the list.
        total: u32,
        /// When the step times out. Set only by the first event of a generation.
        step_deadline: Option<Timestamp>,
    },
    /// A scope enters another phase. For the failure of the run itself there is `RunFailing`.
    PhaseChanged {
        /// The scope; `None` for the run itself.
        scope: Option<StepId>,
        /// The new phase.
        phase: Phase,
        /// Why the scope is being stopped, if it failed.
        failure: Option<Failure>,
        /// When the compensation of the run times out.
        deadline: Option<Timestamp>,
    },
    /// A container or a child run failed, and is tried again as a new generation.
    ScopeRetried {
        /// The step that is tried again.
        step: StepId,
        /// Why the last try failed.
        failure: Failure,
        /// When the next try starts.
        retry_at: Timestamp,
    },
    /// A step was reset. Its new generation keeps only the number of attempts and whether it is in
    /// doubt.
    StepReopened {
        /// The step that was reset.
        step: StepId,
        /// Number of the new generation.
        generation: u32,
        /// Generation of the scope, see [`crate::StepState::epoch`].
        epoch: u32,
        /// Earlier work was not undone: the step stays in doubt, and keeps what its compensation
        /// needs.
        in_doubt: bool,
        /// The step keeps its child run, because somebody may have repaired it. Since format 4.
        keeps_child: bool,
        /// The step keeps its journal, its checkpoint and its idempotency key. Since format 6.
        keeps_journal: bool,
    },
    /// An ended container is reopened, because steps in it run again.
    ScopeReopened {
        /// The container or item that is reopened.
        step: StepId,
        /// When the container times out now.
        step_deadline: Option<Timestamp>,
    },
    /// A step waits for a signal or an approval.
    StepAwaiting {
        /// The step that waits.
        step: StepId,
        /// When the step times out.
        step_deadline: Option<Timestamp>,
        /// If not 0, a task is withheld until a person decides, and this is the [`crate::Context::restores`]. Since format 6.
        restores: u32,
    },
    /// A signal arrived. Its key is its name with the sequence number of this event.
    SignalReceived {
        /// Name of the signal.
        name: String,
        /// Id that identifies a repeated signal.
        id: String,
        /// Data for the step that takes the signal.
        payload: Option<Payload>,
        /// Who sent the signal.
        principal: Principal,
        /// See [`crate::SignalState::with_start`].
        with_start: bool,
    },
    /// A step took a signal.
    SignalConsumed {
        /// Key of the signal.
        signal: SignalKey,
        /// The step that took the signal.
        step: StepId,
    },
    /// A person approved or rejected.
    ApprovalRecorded {
        /// The approval step.
        step: StepId,
        /// The person and their decision.
        approval: Approval,
    },
    /// A child run is to be started. The run owes the start from now on, see [`crate::Owed`].
    ChildRequested {
        /// The step that starts the child run.
        step: StepId,
        /// Number of the try, from 1.
        attempt: u32,
        /// Uid of the child run, and request id of its start.
        child: RunUid,
        /// Run id of the child run.
        run_id: String,
        /// Workflow of the child run.
        workflow: String,
        /// Version of that workflow; `None` for the latest.
        version: Option<u64>,
        /// True for the child run of the last try: the step only asks whether it was repaired. Since format 4.
        again: bool,
        /// Input of the child run.
        input: Option<Payload>,
        /// When the step times out. Set only by the first event of a generation.
        step_deadline: Option<Timestamp>,
    },
    /// The child run was accepted.
    ChildStarted {
        /// The step that started the child run.
        step: StepId,
    },
    /// The child run is to be cancelled. The run owes the cancellation from now on.
    ChildCancelRequested {
        /// The step that started the child run.
        step: StepId,
        /// Reason that the child run is told.
        reason: String,
    },
    /// A child run that succeeded is to undo its work. The run owes the request from now on.
    ChildCompensationRequested {
        /// The compensation step.
        step: StepId,
        /// Uid of the child run.
        child: RunUid,
        /// Run id of the child run.
        run_id: String,
    },
    /// The child run ended or was refused. The events after this one say what follows.
    ChildEnded {
        /// The step that started the child run.
        step: StepId,
        /// Final status of the child run; `Failed` if it was refused.
        status: RunStatus,
        /// Why the child run failed.
        failure: Option<Failure>,
        /// The `unknown_result` of the child run.
        unknown_result: bool,
    },
    /// The parent run has recorded the end of this run.
    ParentNotified,
    /// The run waits for a concurrency slot. It owes the request from now on.
    SlotRequested {
        /// The evaluated concurrency key.
        key: String,
        /// Number of runs that may hold a slot of this key at a time.
        limit: u32,
        /// What happens if there is no free slot.
        on_conflict: OnConflict,
        /// When the run gives up waiting.
        deadline: Option<Timestamp>,
    },
    /// The run got its slot and starts.
    SlotGranted,
    /// The run's slot is free again, or its request was withdrawn.
    SlotReleased,
    /// The run is paused: no new attempts start.
    RunPaused {
        /// Who paused the run.
        principal: Principal,
        /// Reason given by the principal.
        reason: String,
    },
    /// The run is resumed: attempts start again.
    RunResumed {
        /// Who resumed the run.
        principal: Principal,
        /// Reason given by the principal.
        reason: String,
    },
    /// A step passed its point of no return: its first attempt was leased, or its child run passed
    /// one.
    NoReturnBound {
        /// The step that binds the run.
        step: StepId,
    },
    /// A step is no longer past its point of no return: all its attempts reported that they did
    /// nothing.
    NoReturnLifted {
        /// The step that bound the run.
        step: StepId,
    },
    /// The run needs attention. It does not continue by itself.
    AttentionRequested {
        /// Why the run needs attention.
        cause: AttentionCause,
        /// The step because of which the run needs attention, if any.
        step: Option<StepId>,
        /// The failure because of which the run needs attention, if any.
        failure: Option<Failure>,
        /// Only the reason of the last request changes: the steps of `on_attention` don't begin again. Since format 6.
        amends: bool,
    },
    /// Somebody repairs the run. The events after this one say what changes.
    Repaired {
        /// Kind of the repair.
        repair: Repair,
        /// The step that the repair names, if any.
        step: Option<StepId>,
        /// Who repairs the run.
        principal: Principal,
        /// Reason given by the principal.
        reason: String,
        /// The repair bypasses an approval that was not given.
        overrides: bool,
        /// The failure that the repair addresses. If this is set, the head keeps the repair. Since format 4.
        addresses: Option<Box<crate::FailureKey>>,
        /// The tasks that are retried keep their journals and idempotency keys. Since format 6.
        keeps_journals: bool,
    },
    /// The run continues after its end, or after it needed attention.
    RunReopened {
        /// The phase in which the run continues.
        phase: Phase,
        /// When the run, or its compensation, times out.
        deadline: Option<Timestamp>,
        /// The parent's step to tell of the next end; `None` for the step that started the run.
        notify: Option<StepId>,
    },
    /// The run continues with another version of its workflow.
    RunMigrated {
        /// The new version.
        version: u64,
        /// SHA-256 of the definition that the plan is made from.
        digest: [u8; 32],
        /// Number of steps in the new plan.
        steps_total: u32,
    },
    /// Somebody added a note.
    RunAnnotated {
        /// Who wrote the note.
        principal: Principal,
        /// Text of the note.
        text: String,
        /// True if the note says that the run caused an incident.
        incident: bool,
        /// What the note records; `None` before format 6.
        kind: Option<crate::NoteKind>,
    },
    /// A task moved to the next of its worker pools.
    PoolChanged {
        /// The step of the task.
        step: StepId,
        /// Position of the new pool in the step's list.
        pool: u32,
    },
    /// An attempt reported what it has used.
    UsageReported {
        /// The step of the attempt.
        step: StepId,
        /// Number of the attempt.
        attempt: u32,
        /// The attempt's total usage so far, for each unit that rose.
        usage: Usage,
    },
    /// The budget is used up. Until the run is resumed, only compensations start attempts.
    BudgetExceeded {
        /// The unit that the budget counts.
        unit: String,
        /// Amount that was used.
        used: f64,
        /// Amount that the budget allows.
        limit: f64,
    },
    /// Somebody raised the budget of this run.
    BudgetRaised {
        /// Amount that is added, in the budget's unit.
        by: f64,
        /// Who raised the budget.
        principal: Principal,
        /// Reason given by the principal.
        reason: String,
    },
    /// The run is not done although it was expected to be. It goes on.
    RunLate,
    /// Values that the run is found by have changed. Since format 5.
    SearchValuesSet {
        /// The new values by name. An empty one removes the value.
        values: std::collections::BTreeMap<String, String>,
        /// Why the run has no value, by name.
        problems: std::collections::BTreeMap<String, String>,
    },
    /// The start of the run or a step violated a policy. If a step is denied, its end follows. Since format 4.
    PolicyViolated {
        /// The step; `None` for the start of the run. The event does not change the step.
        step: Option<StepId>,
        /// The policy, and what followed.
        violation: Box<crate::PolicyViolation>,
    },
}

/// The kinds of repair.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Repair {
    /// Continue from the steps that failed.
    #[default]
    Retry,
    /// Undo a step and those that depend on it, and start again with that step.
    RestartFrom,
    /// Continue without a step.
    Skip,
    /// Undo the work of the run.
    Compensate,
    /// Continue with another version of the workflow.
    Migrate,
}

/// A worker process that can hold leases.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct WorkerId {
    /// Name for people.
    pub name: String,
    /// Random id of the process. A lease belongs to one incarnation.
    pub incarnation: String,
}

impl Event {
    /// The step that the event changes, if any.
    pub fn step(&self) -> Option<&StepId> {
        match &self.kind {
            EventKind::StepQueued { step, .. }
            | EventKind::StepLeased { step, .. }
            | EventKind::StepCheckpointed { step, .. }
            | EventKind::StepJournaled { step, .. }
            | EventKind::FunctionChanged { step, .. }
            | EventKind::AttemptEnded { step, .. }
            | EventKind::StepWaiting { step, .. }
            | EventKind::StepCancelRequested { step, .. }
            | EventKind::StepEnded { step, .. }
            | EventKind::ScopeStarted { step, .. }
            | EventKind::ScopeRetried { step, .. }
            | EventKind::StepReopened { step, .. }
            | EventKind::ScopeReopened { step, .. }
            | EventKind::StepAwaiting { step, .. }
            | EventKind::SignalConsumed { step, .. }
            | EventKind::ApprovalRecorded { step, .. }
            | EventKind::ChildRequested { step, .. }
            | EventKind::ChildStarted { step }
            | EventKind::ChildCancelRequested { step, .. }
            | EventKind::ChildCompensationRequested { step, .. }
            | EventKind::ChildEnded { step, .. }
            | EventKind::NoReturnBound { step }
            | EventKind::NoReturnLifted { step }
            | EventKind::PoolChanged { step, .. }
            | EventKind::UsageReported { step, .. } => Some(step),
            EventKind::PhaseChanged { scope, .. } => scope.as_ref(),
            EventKind::AttentionRequested { step, .. } | EventKind::Repaired { step, .. } => step.as_ref(),
            EventKind::RunStarted(_)
            | EventKind::RunFailing { .. }
            | EventKind::RunCancelRequested { .. }
            | EventKind::RunEnded { .. }
            | EventKind::SignalReceived { .. }
            | EventKind::ParentNotified
            | EventKind::SlotRequested { .. }
            | EventKind::SlotGranted
            | EventKind::SlotReleased
            | EventKind::RunPaused { .. }
            | EventKind::RunResumed { .. }
            | EventKind::RunReopened { .. }
            | EventKind::RunMigrated { .. }
            | EventKind::RunAnnotated { .. }
            | EventKind::BudgetExceeded { .. }
            | EventKind::BudgetRaised { .. }
            | EventKind::PolicyViolated { .. }
            | EventKind::SearchValuesSet { .. }
            | EventKind::RunLate => None,
        }
    }
}

impl EventKind {
    /// Estimated size of the event in the log, in bytes.
    pub(crate) fn bytes(&self) -> usize {
        let payload = match self {
            Self::RunStarted(info) => Some(&info.input),
            Self::StepQueued { input, .. }
            | Self::StepLeased { input, .. }
            | Self::ScopeStarted { input, .. }
            | Self::ChildRequested { input, .. } => input.as_ref(),
            Self::StepCheckpointed { checkpoint, .. } => Some(checkpoint),
            Self::StepJournaled { entry, .. } => entry.value.as_ref(),
            Self::StepEnded { output, .. } | Self::RunEnded { output, .. } => output.as_ref(),
            Self::SignalReceived { payload, .. } => payload.as_ref(),
            Self::PolicyViolated { violation, .. } => return 300 + violation.message.len(),
            _ => None,
        };
        100 + payload.map_or(0, |payload| payload.data.len())
    }
}
