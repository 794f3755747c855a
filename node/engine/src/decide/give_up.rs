//! The dispatcher ends an attempt: its worker is gone, or the attempt ran out of time.

use super::{Decider, reserved, task::complete::is_recorded};
use crate::{AttemptRef, Failure, Outcome, Rejection, failure_type};

pub(super) fn abandon(decider: &mut Decider<'_, '_, '_>, attempt: &AttemptRef, reason: &str) -> Result<(), Rejection> {
    end(decider, attempt, Outcome::Abandoned(reason.to_owned()))
}

pub(super) fn time_out(decider: &mut Decider<'_, '_, '_>, attempt: &AttemptRef, kind: &str) -> Result<(), Rejection> {
    let task = decider.instance(&attempt.step).ok().and_then(|instance| instance.step.kind.task());
    let limit = task.and_then(|task| match kind {
        failure_type::HEARTBEAT_TIMEOUT => task.heartbeat_timeout.map(|timeout| format!(": `heartbeat_timeout` is {timeout}")),
        _ => Some(format!(": `attempt_timeout` is {}", task.attempt_timeout)),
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
