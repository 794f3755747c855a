//! FireTimer: a durable timer is due. The command is rejected as stale if the state has no such
//! timer.

use super::{Decider, reserved, task::schedule::GenerationStart};
use crate::{
    AttentionCause, EventKind, Failure, Millis, Outcome, PlannedKind, Rejection, RunStatus, StepId, StepState, StepStatus, TimerKind,
    Timestamp, failure_type,
    payload::stored_message::TOO_LONG,
    run::{Instance, States},
};

pub(super) fn fire_timer(
    decider: &mut Decider<'_, '_, '_>,
    step: Option<&StepId>,
    kind: TimerKind,
    due: Timestamp,
) -> Result<(), Rejection> {
    decider.alive()?;
    let armed = decider.armed(step, kind)?;
    if armed != Some(due) {
        return Err(Rejection::StaleTimer);
    }
    if decider.context.now < due {
        return Err(Rejection::TimerNotDue(due));
    }
    // In a paused run, timers wait, with two exceptions. The end of a grace period only stops an attempt. And a
    // paused run can become late.
    if !matches!(kind, TimerKind::CancelGrace | TimerKind::Late) {
        decider.not_paused()?;
    }
    if let Some(step) = step.filter(|_| kind == TimerKind::Due)
        && decider.begins_something(step)
        && decider.is_held_back(&decider.instance(step)?)
    {
        return Err(Rejection::HeldBack(step.clone()));
    }
    decider.fire(step, kind)?;
    decider.settle();
    Ok(())
}

impl<'d> Decider<'_, 'd, '_> {
    /// When this timer is due. `None` if it is not armed.
    fn armed(&self, step: Option<&StepId>, kind: TimerKind) -> Result<Option<Timestamp>, Rejection> {
        let Some(step) = step else {
            return Ok(self.draft.head().timers().find(|(of, _)| *of == kind).map(|(_, due)| due));
        };
        let state = self.draft.current(&self.instance(step)?).ok_or(Rejection::StaleTimer)?;
        Ok(state.timers().find(|(of, _)| *of == kind).map(|(_, due)| due))
    }

    /// True if work starts when the step's sleep is over. False for a `wait` step, which then only
    /// ends.
    pub(super) fn begins_something(&self, step: &StepId) -> bool {
        let Some(state) = self.draft.entry(step) else { return false };
        let is_wait =
            self.instance(step).is_ok_and(|instance| matches!(instance.step.kind, PlannedKind::Wait(_)) && instance.item.is_none());
        !is_wait || is_postponed(state)
    }

    /// Carries out the effect of a due timer.
    pub(super) fn fire(&mut self, step: Option<&StepId>, kind: TimerKind) -> Result<(), Rejection> {
        let Some(step) = step else {
            self.fire_of_run(kind);
            return Ok(());
        };
        let instance = self.instance(step)?;
        let state = self.draft.current(&instance).ok_or(Rejection::StaleTimer)?.clone();
        match kind {
            TimerKind::Due => self.wake(&instance, &state),
            TimerKind::StepTimeout => self.time_out(&instance, &state),
            TimerKind::CancelGrace => self.end_attempt(&instance, Outcome::Cancelled { nothing_done: false }),
            TimerKind::RunTimeout | TimerKind::CompensationTimeout | TimerKind::SlotTimeout | TimerKind::Late => {}
        }
        Ok(())
    }

    fn fire_of_run(&mut self, kind: TimerKind) {
        match kind {
            TimerKind::RunTimeout => {
                let failure = reserved(failure_type::RUN_TIMEOUT, self.took_too_long("run", self.draft.run.plan().timeout));
                match self.draft.head().status {
                    RunStatus::Queued => self.deny_slot(failure),
                    _ => self.fail_run(failure),
                }
            }
            TimerKind::CompensationTimeout => {
                let message = self.took_too_long("compensation", self.draft.run.plan().compensation_timeout);
                let failure = reserved(failure_type::COMPENSATION_TIMEOUT, message);
                self.ask_for_attention(AttentionCause::CompensationTimeout, None, Some(failure));
            }
            TimerKind::SlotTimeout => {
                self.deny_slot(reserved(failure_type::CONCURRENCY, "the run waited too long for others with its concurrency key"));
            }
            TimerKind::Late => self.push(EventKind::RunLate),
            TimerKind::Due | TimerKind::StepTimeout | TimerKind::CancelGrace => {}
        }
    }

    /// Continues a step after its sleep: ends a `wait`, starts the next try after a back-off, or
    /// starts a postponed step or item.
    fn wake(&mut self, instance: &Instance<'d>, state: &StepState) {
        let is_wait = matches!(instance.step.kind, PlannedKind::Wait(_));
        match (state.status, &instance.step.kind) {
            _ if state.suspension().is_some() => self.on_due(instance),
            (StepStatus::Waiting, _) if instance.item.is_some() || is_postponed(state) => self.activate(instance),
            // The step was postponed after it had asked for the child run of its last try.
            (StepStatus::Waiting, PlannedKind::Workflow(_)) => self.activate(instance),
            (StepStatus::Waiting, _) if is_wait => self.succeed(instance, None),
            (StepStatus::BackingOff, PlannedKind::Task(task)) => self.schedule(instance, task, GenerationStart::default()),
            (StepStatus::BackingOff, PlannedKind::Workflow(child)) => self.request_child(instance, child),
            (StepStatus::BackingOff, _) => self.start_scope(instance),
            // Steps with any other status don't sleep.
            _ => {}
        }
    }

    /// Ends a step that exceeded its timeout, without a retry.
    fn time_out(&mut self, instance: &Instance<'d>, state: &StepState) {
        if state.status == StepStatus::Leased && self.may_have_run(instance) {
            return self.end_attempt(instance, Outcome::Abandoned("the cluster was restored or recovered".to_owned()));
        }
        if self.withholds(instance) {
            return;
        }
        let failure = reserved(failure_type::STEP_TIMEOUT, self.took_too_long("step", self.step_timeout(instance)));
        let failure = Failure { non_retryable: true, ..failure };
        match state.status {
            StepStatus::Leased if self.stops_before_timeout(instance) => self.ask_to_stop(instance, &failure.message, Some(failure.kind)),
            StepStatus::Leased => {
                let failure = Failure { details: (self.context.last_lines)(&instance.id, state.attempt), ..failure };
                let outcome = Outcome::TimedOut(failure.clone());
                let (step, attempt) = (instance.id.clone(), state.attempt);
                self.push(EventKind::AttemptEnded { step, attempt, outcome, retry_at: None, in_doubt: false });
                self.fail_step(instance, failure);
            }
            // A container ends only after everything in it has ended, and a step with a child run
            // after the child.
            StepStatus::Running if state.child.is_some() => self.cancel_child(instance, &failure.message),
            StepStatus::Running => self.fail_scope(&Some(instance.id.clone()), failure),
            _ => self.fail_step(instance, failure),
        }
    }

    fn took_too_long(&self, what: &str, planned: Option<Millis>) -> String {
        let limit = self.limit_in_force(planned).map(|timeout| format!(" of {timeout}"));
        format!("the {what}{TOO_LONG}{}", limit.unwrap_or_default())
    }

    /// The plan's time limit, if it is surely the one that has passed. After a migration, a deadline may be that of the
    /// earlier version.
    pub(super) fn limit_in_force(&self, planned: Option<Millis>) -> Option<Millis> {
        planned.filter(|_| self.draft.head().migrated.is_none())
    }
}

/// True if the step was postponed to the next decision, and so still has to start. A postponed step
/// is due at the time when it became ready. A `wait` step never is: it would have ended at once.
fn is_postponed(state: &StepState) -> bool {
    state.due == state.ready_at
}
