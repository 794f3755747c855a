//! What happens to a step after one of its attempts ended:
//!
//! | outcome | retried by policy |
//! |---|---|
//! | succeeded | - |
//! | failed, timed out (attempt, heartbeat) | yes, unless not retryable |
//! | abandoned | leased again at once; counts as a preemption |
//! | released | leased again, with back-off unless the checkpoint advanced; counts as a preemption |
//! | suspended | leased again after its wait; resets the counts of failures and preemptions |
//! | blocked | leased again after a pause; counts as nothing |
//! | continued | leased again at once; resets the counts |
//! | cancelled | no |
//!
//! `fold` decides whether the outcome leaves the step in doubt. A step that was asked to stop is
//! not retried. [`super::once`] has the rules of `on_crash: fail`.

use super::{backoff, schedule::GenerationStart};
use crate::{
    BuiltIn, EventKind, Failure, Millis, Outcome, Payload, PlannedTask, RetryPolicy, StepState, StepStatus,
    decide::{Decider, End, reserved},
    failure_type,
    run::{Instance, States},
};

/// Maximum number of preemptions of a step. Steps with pools have their own limits, and gates have
/// none.
const PREEMPTIONS_MAX: u32 = 10;

/// What happens to the step after its attempt.
enum Next {
    Succeed(Option<Payload>),
    Fail(Failure),
    Cancel(Option<Failure>),
    Retry(Millis),
    /// Queue the task in the next pool at once.
    Move,
    /// Wait for what the function has named, at most until this time.
    Suspend(Option<crate::Timestamp>),
    /// Begin the next round of the function.
    Continue,
}

impl<'d> Decider<'_, 'd, '_> {
    /// Records how the current attempt ended, and retries or ends the step.
    pub(in crate::decide) fn end_attempt(&mut self, instance: &Instance<'d>, outcome: Outcome) {
        let outcome = self.earlier_timeout(instance, &outcome).unwrap_or(outcome);
        let Some((task, state)) = instance.step.kind.task().zip(self.draft.step(&instance.id)) else { return };
        let (attempt, pool) = (state.attempt, state.pool);
        let outcome = self.named(instance, self.blocking(instance, outcome));
        let (next, outcome) = match self.next(instance, task, state, &outcome) {
            // Code that kills its workers can be repaired, too.
            Next::Fail(failure) if failure.kind == failure_type::PREEMPTION_LIMIT && self.is_repairable(instance) => {
                let outcome = self.blocking(instance, Outcome::Blocked(failure));
                (self.next(instance, task, state, &outcome), outcome)
            }
            next => (next, outcome),
        };
        let retry_at = match &next {
            Next::Retry(delay) if delay.0 > 0 => Some(self.context.now.plus(*delay)),
            Next::Suspend(due) => *due,
            Next::Retry(_) | Next::Succeed(_) | Next::Fail(_) | Next::Cancel(_) | Next::Move | Next::Continue => None,
        };
        let lifts = reports_nothing_done(&outcome);
        // A released attempt leaves no doubt, with two exceptions. If the step fails because too
        // many workers gave it back, nobody knows what they left behind. And a node that shuts down
        // during an HTTP or emit call does not know the result of that call.
        let is_call = matches!(task.builtin, Some(BuiltIn::Http | BuiltIn::Emit));
        let in_doubt = matches!(outcome, Outcome::Released(_)) && (is_call || task.fail_on_crash || matches!(next, Next::Fail(_)));
        self.push(EventKind::AttemptEnded { step: instance.id.clone(), attempt, outcome, retry_at, in_doubt });
        let after = self.draft.current(instance);
        if lifts && after.is_some_and(|after| after.no_return && !after.in_doubt && after.preemptions == 0 && after.journal.is_none()) {
            self.push(EventKind::NoReturnLifted { step: instance.id.clone() });
        }
        match next {
            Next::Succeed(output) => self.succeed(instance, output),
            Next::Fail(failure) => self.fail_step(instance, failure),
            Next::Cancel(failure) => self.end(instance, End { failure, ..End::of(StepStatus::Cancelled) }),
            Next::Retry(_) if retry_at.is_some() => {}
            Next::Retry(_) => self.schedule(instance, task, GenerationStart::default()),
            Next::Suspend(_) => self.begin_wait(instance),
            Next::Continue => self.begin_round(instance),
            Next::Move => {
                self.push(EventKind::PoolChanged { step: instance.id.clone(), pool: pool + 1 });
                self.schedule(instance, task, GenerationStart::default());
            }
        }
    }

    fn next(&self, instance: &Instance<'d>, task: &PlannedTask, state: &StepState, outcome: &Outcome) -> Next {
        let stopping = state.cancel_deadline.is_some();
        let is_tidying = state.journal.as_ref().is_some_and(|journal| journal.is_tidying);
        let is_unknown = matches!(outcome, Outcome::Abandoned(_) | Outcome::Released(_) | Outcome::TimedOut(_));
        if is_unknown && !stopping && self.may_have_run(instance) {
            // The task is withheld when it is scheduled.
            return Next::Retry(Millis(0));
        }
        if let Some(failure) = super::once::final_failure(task, state, outcome).filter(|_| !stopping) {
            return Next::Fail(failure);
        }
        match outcome {
            // A success counts even if the attempt was asked to stop: the work is done.
            Outcome::Succeeded(output) => Next::Succeed(output.clone()),
            // The request to stop may have caused the failure, so the result is unknown.
            Outcome::Failed(failure) if stopping && task.fail_on_crash && task.builtin.is_none() && !failure.nothing_done => {
                Next::Cancel(Some(failure.clone()))
            }
            Outcome::Failed(failure) | Outcome::TimedOut(failure) => {
                let failures = state.failures + 1;
                let retry = is_retryable(&task.retry, failure) && failures < task.retry.max_attempts;
                match (retry, stopping) {
                    (true, true) => Next::Cancel(Some(failure.clone())),
                    (true, false) => {
                        let delay = self.delay(instance, &task.retry, state, failures);
                        Next::Retry(failure.retry_after.map_or(delay, |after| delay.max(after)))
                    }
                    (false, _) => Next::Fail(failure.clone()),
                }
            }
            Outcome::Abandoned(_) | Outcome::Released(_) if stopping => Next::Cancel(None),
            Outcome::Suspended(_) | Outcome::Continued(_) | Outcome::Cancelled { .. } if stopping || is_tidying => Next::Cancel(None),
            Outcome::Blocked(failure) if stopping || is_tidying => Next::Cancel(Some(failure.clone())),
            Outcome::Suspended(wait) => Next::Suspend(wait.time.map(|time| time.at(self.context.now))),
            Outcome::Blocked(_) => Next::Retry(self.blocked_delay(instance, state)),
            Outcome::Continued(_) => Next::Continue,
            Outcome::Abandoned(_) => preempted(task, state).unwrap_or(Next::Retry(Millis(0))),
            Outcome::Released(checkpoint) => match preempted(task, state) {
                Some(next) => next,
                None if has_advanced(state, checkpoint.as_ref()) => Next::Retry(Millis(0)),
                None => Next::Retry(self.delay(instance, &task.retry, state, state.preemptions + 1)),
            },
            Outcome::Cancelled { nothing_done } => {
                let failure = reserved(failure_type::CANCELLED, "the worker stopped without being asked to");
                Next::Fail(Failure { non_retryable: true, nothing_done: *nothing_done, ..failure })
            }
        }
    }

    fn delay(&self, instance: &Instance<'d>, policy: &RetryPolicy, state: &StepState, failed: u32) -> Millis {
        backoff::delay(policy, failed, self.context.seed, salt(instance, state.attempt))
    }
}

/// What happens if this preemption exceeds the limit of the pool or the step. `None` if it does
/// not.
fn preempted(task: &PlannedTask, state: &StepState) -> Option<Next> {
    // A gate only watches, so it can be restarted without harm, and it may have to outlast any
    // number of node failures.
    if task.builtin == Some(BuiltIn::Gate) {
        return None;
    }
    let pool = task.pools.get(state.pool as usize);
    let (seen, most) = match pool {
        Some(pool) => (state.preemptions.saturating_sub(state.pool_preemptions), pool.max_preemptions),
        None => (state.preemptions, PREEMPTIONS_MAX),
    };
    if seen < most {
        return None;
    }
    if task.pools.len() > state.pool as usize + 1 {
        return Some(Next::Move);
    }
    let message = format!("workers were lost or gave the task back more than {most} times");
    Some(Next::Fail(Failure { non_retryable: true, ..reserved(failure_type::PREEMPTION_LIMIT, message) }))
}

/// Salt for the jitter, so that steps that are retried by the same decision get different delays.
pub(in crate::decide) fn salt(instance: &Instance<'_>, attempt: u32) -> u64 {
    let items =
        instance.id.as_str().bytes().filter(u8::is_ascii_digit).fold(0_u64, |hash, digit| hash.wrapping_mul(31).wrapping_add(digit.into()));
    let items = if instance.id.is_plain() && instance.within().is_none() { 0 } else { items };
    ((instance.step.index as u64) << 32 | u64::from(attempt)) ^ items.wrapping_mul(0x9E37_79B9_7F4A_7C15)
}

pub(in crate::decide) fn is_retryable(policy: &RetryPolicy, failure: &Failure) -> bool {
    !failure.non_retryable && !policy.non_retryable.contains(&failure.kind)
}

fn reports_nothing_done(outcome: &Outcome) -> bool {
    match outcome {
        Outcome::Failed(failure) => failure.nothing_done,
        Outcome::Cancelled { nothing_done } => *nothing_done,
        Outcome::Succeeded(_) | Outcome::TimedOut(_) | Outcome::Abandoned(_) | Outcome::Released(_) => false,
        Outcome::Suspended(_) | Outcome::Blocked(_) | Outcome::Continued(_) => false,
    }
}

/// True if the attempt made progress: it added to its journal, stored a checkpoint, or returned one that differs from the
/// stored one.
fn has_advanced(state: &StepState, checkpoint: Option<&Payload>) -> bool {
    state.journal.as_ref().is_some_and(|journal| journal.attempt == state.attempt)
        || state.checkpoint_attempt == state.attempt
        || checkpoint.is_some_and(|checkpoint| state.checkpoint.as_ref() != Some(checkpoint))
}
