//! The dispatcher ends an attempt: its worker is gone, or the attempt ran out of time.

use super::{Decider, reserved, task::complete::is_recorded};
use crate::{AttemptRef, Failure, Millis, Outcome, Rejection, failure_type};

pub(super) fn abandon(decider: &mut Decider<'_, '_, '_>, attempt: &AttemptRef, reason: &str) -> Result<(), Rejection> {
    end(decider, attempt, Outcome::Abandoned(reason.to_owned()))
}

pub(super) fn time_out(decider: &mut Decider<'_, '_, '_>, attempt: &AttemptRef, kind: &str) -> Result<(), Rejection> {
    let limit = decider.live(attempt).ok().and_then(|(instance, state)| {
        if kind == failure_type::HEARTBEAT_TIMEOUT {
            let timeout = decider.limit_in_force(instance.step.kind.task()?.heartbeat_timeout)?;
            return Some(format!(": `heartbeat_timeout` is {timeout}"));
        }
        let lease = state.lease.as_ref()?;
        Some(format!(": `attempt_timeout` is {}", Millis(lease.attempt_deadline?.0.abs_diff(lease.leased_at.0))))
    });
    let failure = reserved(kind, format!("attempt {} ran out of time{}", attempt.attempt, limit.unwrap_or_default()));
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
