//! The dispatcher ends an attempt: its worker is gone, or the attempt ran out of time.

use super::{Decider, reserved, task::complete::is_recorded};
use crate::{AttemptRef, Failure, Millis, Outcome, Rejection, failure_type, payload::stored_message::OUT_OF_TIME, run::Instance};

pub(super) fn abandon(decider: &mut Decider<'_, '_, '_>, attempt: &AttemptRef, reason: &str) -> Result<(), Rejection> {
    // The leader does not renew a lease after the grace period, so its end does not mean that the worker is lost.
    if decider.live(attempt).is_ok_and(|(_, state)| state.cancel_deadline.is_some_and(|deadline| deadline <= decider.context.now)) {
        return end(decider, attempt, Outcome::Cancelled { nothing_done: false });
    }
    end(decider, attempt, Outcome::Abandoned(reason.to_owned()))
}

pub(super) fn time_out(decider: &mut Decider<'_, '_, '_>, attempt: &AttemptRef, kind: &str) -> Result<(), Rejection> {
    let limit = decider.live(attempt).ok().and_then(|(instance, state)| {
        if kind == failure_type::HEARTBEAT_TIMEOUT {
            let timeout = decider.limit_in_force(instance.step.kind.task()?.heartbeat_timeout)?;
            return Some(format!(": `heartbeat_timeout` is {timeout}"));
        }
        let lease = state.lease.as_ref()?;
        let field =
            decider.learned_timeout(&instance, state.attempt).map_or("`attempt_timeout` is", |_| "`attempt_timeout_times_usual` allows");
        Some(format!(": {field} {}", Millis(lease.attempt_deadline?.0.abs_diff(lease.leased_at.0))))
    });
    let failure = reserved(kind, format!("attempt {}{OUT_OF_TIME}{}", attempt.attempt, limit.unwrap_or_default()));
    match decider.live(attempt).map(|(instance, state)| (instance, state.timed_out().is_some())) {
        Ok((_, true)) => return Ok(()),
        Ok((instance, false)) if decider.stops_before_timeout(&instance) => {
            decider.ask_to_stop(&instance, &failure.message, Some(failure.kind));
            decider.settle();
            return Ok(());
        }
        _ => {}
    }
    let details = (decider.context.last_lines)(&attempt.step, attempt.attempt);
    end(decider, attempt, Outcome::TimedOut(Failure { details, ..failure }))
}

fn end(decider: &mut Decider<'_, '_, '_>, attempt: &AttemptRef, outcome: Outcome) -> Result<(), Rejection> {
    match decider.live(attempt).map(|(instance, _)| instance) {
        Ok(instance) => {
            decider.end_attempt(&instance, outcome);
            decider.settle();
            Ok(())
        }
        Err(_) if is_recorded(decider, attempt, &outcome) => Ok(()),
        Err(rejection) => Err(rejection),
    }
}

impl<'d> Decider<'_, 'd, '_> {
    /// True if an attempt that times out is asked to stop first. Otherwise it loses its lease at once.
    pub(super) fn stops_before_timeout(&self, instance: &Instance<'d>) -> bool {
        let Some(task) = instance.step.kind.task() else { return false };
        task.grace(self.context.cancel_grace, true).0 > 0 || task.is_awaited(self.draft.run.plan(), self.draft.head().parent.is_some())
    }

    /// The outcome of an attempt that has timed out before it stopped. A success does not replace it, because a command may
    /// exit with 0 when it is interrupted. What a command has `reported` becomes the details, with its results and files.
    pub(super) fn earlier_timeout(&self, instance: &Instance<'d>, reported: &Outcome) -> Option<Outcome> {
        let state = self.draft.step(&instance.id)?;
        let timeout = state.timed_out()?;
        let made = match reported {
            Outcome::Succeeded(made) | Outcome::Failed(Failure { details: made, .. }) if instance.step.kind.is_command() => made.clone(),
            _ => None,
        };
        let details = made.or_else(|| (self.context.last_lines)(&instance.id, state.attempt));
        let non_retryable = timeout.kind == failure_type::STEP_TIMEOUT;
        Some(Outcome::TimedOut(Failure { details, non_retryable, ..reserved(&timeout.kind, &timeout.message) }))
    }
}
