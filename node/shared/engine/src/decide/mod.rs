//! Turns a command into events, or rejects it.
//!
//! A decision is a function of the run, the command and the [`Context`]. Only its events are
//! stored, so the rules for deciding may change between versions. Each event is folded into a draft
//! before the next one is decided. There is one file per command. These files are shared:
//!
//! - [`activate`] starts a step that became ready, [`scope`] a container, [`child`] a child run;
//! - [`budget`] checks whether the budget is used up;
//! - [`dry_run`] has what is different in a dry run;
//! - [`function`] has what is different for a durable function;
//! - [`task::attempt`] decides what follows from an attempt's outcome, [`end`] records the end of a step,
//!   [`stop`] stops the open steps of a scope;
//! - [`settle`] runs at the end of each command: it starts ready steps and reviews each scope that
//!   changed ([`review`] for containers, [`review_run`] for the run) until nothing more follows;
//! - [`unwind`] undoes the work of a scope.

mod activate;
mod advance;
mod approve;
mod budget;
mod cancel;
mod child;
mod dry_run;
mod end;
mod fire_timer;
mod function;
mod give_up;
mod pause;
mod repair;
mod review;
mod review_run;
mod scope;
mod settle;
mod signal;
mod slot;
mod start;
mod stop;
mod task;
mod terminate;
mod unwind;

pub use dry_run::DRY_RUN_PREFIX;
use end::End;
use repair::Justification;

use crate::{
    AttemptRef, Command, Context, Decision, Event, Failure, NextState, Phase, Rejection, Run, RunHead, RunStatus, StepId, StepState,
    failure_type,
    run::{Draft, Instance, ScopeId, States, entry_at},
};

/// Decides which events a command leads to. The run does not change until these events are applied
/// to it.
///
/// A start needs a run made by [`Run::new`] with the same info. Every other command needs a run
/// that was started.
pub fn decide(run: &Run, command: &Command, context: &mut Context<'_>) -> Result<Decision, Rejection> {
    Decisions::new(run).decide(command, context)
}

/// Like [`decide`], and returns the state after the events, too. [`Run::take_over`] applies both.
pub fn decide_with_state(run: &Run, command: &Command, context: &mut Context<'_>) -> Result<(Decision, NextState), Rejection> {
    let mut decisions = Decisions::new(run);
    let decision = decisions.decide(command, context)?;
    Ok((decision, decisions.draft.into_next_state()))
}

/// Decides several commands in a row without changing the run. Each command is decided on the state
/// after the decisions before it. The events of all can then be committed together and applied.
pub struct Decisions<'d> {
    draft: Draft<'d>,
}

impl<'d> Decisions<'d> {
    /// Starts from the current state of the run.
    pub fn new(run: &'d Run) -> Self {
        Self { draft: Draft::new(run) }
    }

    /// Decides the next command. The decision contains only the events of this command. A rejection
    /// changes nothing.
    pub fn decide(&mut self, command: &Command, context: &mut Context<'_>) -> Result<Decision, Rejection> {
        self.draft.now = context.now;
        let mut decider = Decider { draft: &mut self.draft, context };
        match command {
            Command::Start(info) => start::start(&mut decider, info, &[])?,
            Command::Redrive { info, ended } => start::start(&mut decider, info, ended)?,
            Command::Bury(info) => start::bury(&mut decider, info)?,
            _ if decider.draft.head().seq == 0 => return Err(Rejection::UnknownRun),
            _ if decider.is_dry_run() && !dry_run::accepts(command) => return Err(Rejection::DryRun),
            _ => decider.carry_out(command)?,
        }
        Ok(Decision { events: self.draft.take_events() })
    }

    /// The run's head after the decisions so far. These decisions are not applied yet.
    pub fn head(&self) -> &RunHead {
        self.draft.head()
    }

    /// The entry of a step after the decisions so far. These decisions are not applied yet.
    pub fn step(&self, id: &StepId) -> Option<&StepState> {
        self.draft.step(id)
    }
}

/// A decision in progress: the draft that it changes and the context that it reads.
struct Decider<'a, 'd, 'w> {
    draft: &'a mut Draft<'d>,
    context: &'a mut Context<'w>,
}

impl<'d> Decider<'_, 'd, '_> {
    fn carry_out(&mut self, command: &Command) -> Result<(), Rejection> {
        match command {
            Command::Start(_) | Command::Redrive { .. } | Command::Bury(_) => Err(Rejection::RunExists),
            Command::Lease { step, worker } => task::lease::lease(self, step, worker),
            Command::Complete { attempt, outcome } => task::complete::complete(self, attempt, outcome),
            Command::Checkpoint { attempt, checkpoint } => task::checkpoint::checkpoint(self, attempt, checkpoint),
            Command::Journal { attempt, offset, entries } => function::append(self, attempt, *offset, entries),
            Command::Poll { attempt, offset, waits } => function::poll(self, attempt, *offset, waits),
            Command::ReportUsage { attempt, usage, ended } => budget::report_usage(self, attempt, usage, *ended),
            Command::Abandon { attempt, reason } => give_up::abandon(self, attempt, reason),
            Command::AttemptTimeout { attempt } => give_up::time_out(self, attempt, failure_type::ATTEMPT_TIMEOUT),
            Command::HeartbeatTimeout { attempt } => give_up::time_out(self, attempt, failure_type::HEARTBEAT_TIMEOUT),
            Command::LimitExceeded { step, limit } => task::limit_exceeded::limit_exceeded(self, step, limit),
            Command::ScheduleTimeout { step, deadline } => task::schedule_timeout::schedule_timeout(self, step, *deadline),
            Command::FireTimer { step, kind, due } => fire_timer::fire_timer(self, step.as_ref(), *kind, *due),
            Command::Advance => advance::advance(self),
            Command::Cancel { principal, reason, compensate } => cancel::cancel(self, principal, reason, *compensate),
            Command::Terminate { principal, reason } => terminate::terminate(self, principal, reason),
            Command::Signal { name, id, payload, principal, with_start } => {
                signal::signal(self, name, id, payload.as_ref(), principal, *with_start)
            }
            Command::Approve { step, approve, values, principal, reason } => {
                approve::approve(self, step, (*approve, values.as_ref()), principal, reason)
            }
            Command::Pause { principal, reason } => pause::pause(self, principal, reason),
            Command::Resume { principal, reason, raise_budget } => pause::resume(self, Justification { principal, reason }, *raise_budget),
            Command::Retry { principal, reason, raise_budget, keep_journal } => {
                repair::retry(self, Justification { principal, reason }, *raise_budget, *keep_journal)
            }
            Command::RestartFrom { step, principal, reason } => repair::restart_from(self, step, Justification { principal, reason }),
            Command::Skip { step, output, principal, reason } => {
                repair::skip(self, step, output.as_ref(), Justification { principal, reason })
            }
            Command::Compensate { principal, reason, notify } => {
                repair::compensate(self, notify.as_ref(), Justification { principal, reason })
            }
            Command::Migrate { version, digest, plan, principal, reason } => {
                repair::migrate(self, *version, *digest, &plan.0, Justification { principal, reason })
            }
            Command::Annotate { principal, text, incident, kind } => repair::annotate(self, principal, text, *incident, kind),
            Command::ChildStarted { step, child } => child::started(self, step, *child),
            Command::ChildEnded { step, child, status, output, failure, no_return, unknown_result } => {
                let (output, failure) = (output.as_ref(), failure.clone());
                let ended = child::Ended {
                    status: *status,
                    output,
                    failure,
                    refused: false,
                    no_return: *no_return,
                    unknown_result: *unknown_result,
                };
                child::ended(self, step, *child, ended)
            }
            Command::ChildRefused { step, child, failure } => {
                let kind =
                    if failure.kind == failure_type::POLICY_DENIED { failure_type::POLICY_DENIED } else { failure_type::CHILD_REFUSED };
                let failure = Failure { kind: kind.to_owned(), ..failure.clone() };
                let ended = child::Ended {
                    status: RunStatus::Failed,
                    output: None,
                    failure: Some(failure),
                    refused: true,
                    no_return: false,
                    unknown_result: false,
                };
                child::ended(self, step, *child, ended)
            }
            Command::ParentNotified => {
                let head = self.draft.head();
                match head.status.is_final() && head.parent.is_some() {
                    true if head.parent_notified => {}
                    true => self.push(crate::EventKind::ParentNotified),
                    false => return Err(Rejection::UnexpectedAnswer),
                }
                Ok(())
            }
            Command::SlotGranted => slot::granted(self),
            Command::SlotDenied { reason } => slot::denied(self, reason),
            Command::SlotReleased => slot::released(self),
        }
    }

    fn push(&mut self, kind: crate::EventKind) {
        self.draft.push(kind);
    }

    /// Finds the planned step for the path of an entry. Rejects a path that the plan does not have.
    fn instance(&self, id: &StepId) -> Result<Instance<'d>, Rejection> {
        Instance::of(self.draft.run.plan(), id).ok_or_else(|| Rejection::UnknownStep(id.clone()))
    }

    /// The phase of a scope. A container that is not running counts as stopping, so that nothing
    /// starts in it.
    fn phase(&self, scope: &ScopeId) -> Phase {
        match scope {
            None => self.draft.head().phase(),
            Some(id) => self.draft.entry(id).and_then(|state| state.scope.as_ref()).map_or(Phase::Stopping, |scope| scope.phase),
        }
    }

    /// The step of an attempt, if the attempt still holds the lease. Rejects any other attempt.
    fn live(&self, attempt: &AttemptRef) -> Result<(Instance<'d>, &StepState), Rejection> {
        let instance = self.instance(&attempt.step)?;
        let Some(state) = self.draft.step(&attempt.step) else {
            return Err(self.stale(attempt, "the step was not leased yet".to_owned()));
        };
        match &state.lease {
            Some(lease) if lease.token == attempt.token && state.attempt == attempt.attempt => Ok((instance, state)),
            Some(lease) => {
                let why = format!("attempt {} holds it with token {}", state.attempt, lease.token.0);
                Err(self.stale(attempt, why))
            }
            None => {
                let recorded =
                    state.outcomes.iter().find(|recorded| recorded.token == attempt.token && recorded.attempt == attempt.attempt);
                let why = match recorded {
                    Some(recorded) => format!("the attempt ended before: {}", recorded.kind.name()),
                    None => format!("the step is {}", state.status.name()),
                };
                Err(self.stale(attempt, why))
            }
        }
    }

    /// The rejection for an attempt without a lease. In an ended run it names the end of the run,
    /// since that is the actual reason.
    fn stale(&self, attempt: &AttemptRef, why: String) -> Rejection {
        let status = self.draft.head().status;
        if status.is_final() { Rejection::RunEnded(status) } else { Rejection::StaleLease { step: attempt.step.clone(), why } }
    }

    fn alive(&self) -> Result<(), Rejection> {
        let status = self.draft.head().status;
        if status.is_final() { Err(Rejection::RunEnded(status)) } else { Ok(()) }
    }

    fn not_paused(&self) -> Result<(), Rejection> {
        if self.draft.head().paused_by.is_some() { Err(Rejection::Paused) } else { Ok(()) }
    }

    /// True if the step may not start now because the run needs attention. This holds for all
    /// ordinary work in every scope: steps, items, iterations and new attempts. Attempts that are
    /// executing continue, and so do compensations.
    fn is_held_back(&self, instance: &Instance<'_>) -> bool {
        self.draft.head().status == RunStatus::NeedsAttention && instance.goes_forward()
    }

    /// Marks the run and all its running scopes for review.
    fn review_everything(&mut self) {
        let scopes: Vec<ScopeId> = self.draft.index.tallies.from(std::ops::Bound::Unbounded).map(|(scope, _)| scope.clone()).collect();
        for scope in scopes {
            self.review_undoing(&scope);
            self.draft.touch(scope);
        }
    }

    /// Marks the ended scopes inside of this one that are being undone. The index has no counters
    /// for ended scopes, so they are found through the undo order.
    fn review_undoing(&mut self, scope: &ScopeId) {
        let plan = self.draft.run.plan();
        let positions: Vec<u32> = self.draft.index.undo_in(scope).collect();
        for position in positions {
            let inner = entry_at(plan, scope, position).map(Some);
            if let Some(inner) = inner.filter(|inner| self.phase(inner) == Phase::Compensating) {
                self.review_undoing(&inner);
                self.draft.touch(inner);
            }
        }
    }
}

/// A failure that the engine itself reports, with one of the reserved types.
fn reserved(kind: &str, message: impl Into<String>) -> Failure {
    Failure { kind: kind.to_owned(), message: message.into(), ..Failure::default() }
}

/// A failure of a step that has not done anything. It leaves no doubt, and is not retried, since
/// another try would fail in the same way.
fn permanent(kind: &str, message: &str) -> Failure {
    Failure { non_retryable: true, nothing_done: true, ..reserved(kind, message) }
}

/// Folds the committed events of a decision into the run.
pub fn apply(run: &mut Run, events: &[Event]) {
    for event in events {
        run.apply(event);
    }
}
