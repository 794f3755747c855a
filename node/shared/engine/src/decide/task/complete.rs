//! Complete: a worker reports how its attempt ended.

use crate::{
    AttemptRef, Failure, Outcome, Payload, Rejection,
    decide::{Decider, reserved},
    failure_type,
};

/// A repeated report gets the same answer, even after the run ended. Any other report about an
/// ended attempt is rejected.
pub(in crate::decide) fn complete(decider: &mut Decider<'_, '_, '_>, attempt: &AttemptRef, outcome: &Outcome) -> Result<(), Rejection> {
    let outcome = within_bounds(outcome);
    match decider.live(attempt).map(|(instance, _)| instance) {
        Ok(instance) => {
            let outcome = match outcome {
                Outcome::Succeeded(_) if let Some(wait) = decider.reopened_wait(&instance) => Outcome::Suspended(Box::new(wait)),
                Outcome::Succeeded(output) if instance.goes_forward() && !decider.can_keep(output.as_ref()) => {
                    Outcome::Failed(decider.run_too_large("output"))
                }
                Outcome::Failed(failure) if !decider.can_keep(failure.details.as_ref()) => {
                    let message = format!("{} [its details are left out: the run holds too much]", failure.message);
                    Outcome::Failed(Failure { message, details: None, ..failure })
                }
                // The next attempt goes on from the last checkpoint that was stored.
                Outcome::Released(checkpoint) if instance.goes_forward() && !decider.can_keep(checkpoint.as_ref()) => {
                    Outcome::Released(None)
                }
                Outcome::Suspended(wait) => decider.suspension(&instance, wait),
                Outcome::Continued(next) => decider.continuation_of_function(next),
                outcome => outcome,
            };
            decider.end_attempt(&instance, outcome);
            decider.settle();
            Ok(())
        }
        Err(_) if is_recorded(decider, attempt, &outcome) => Ok(()),
        Err(rejection) => Err(rejection),
    }
}

/// True if this outcome of the attempt is recorded already.
pub(in crate::decide) fn is_recorded(decider: &Decider<'_, '_, '_>, attempt: &AttemptRef, outcome: &Outcome) -> bool {
    let recorded = decider.draft.step(&attempt.step).map(|state| state.outcomes.as_slice()).unwrap_or_default();
    recorded.iter().any(|known| known.attempt == attempt.attempt && known.token == attempt.token && known.kind == outcome.kind())
}

/// Limits the size of what a worker reports. An output that is too large fails the attempt for
/// good, so that the worker does not send it again and again. Details and checkpoints that are too
/// large are dropped, and long messages are cut.
fn within_bounds(outcome: &Outcome) -> Outcome {
    let fits = |payload: &Payload| payload.data.len() <= Payload::BYTES_MAX;
    let cut = |failure: &Failure| Failure {
        kind: shortened(&failure.kind),
        message: shortened(&failure.message),
        details: failure.details.clone().filter(fits),
        ..*failure
    };
    match outcome {
        Outcome::Succeeded(Some(output)) if !fits(output) => {
            let message = format!("the output has {} bytes, more than {}", output.data.len(), Payload::BYTES_MAX);
            Outcome::Failed(Failure { non_retryable: true, ..reserved(failure_type::OUTPUT_TOO_LARGE, message) })
        }
        Outcome::Failed(failure) => Outcome::Failed(cut(failure)),
        Outcome::Blocked(failure) => Outcome::Blocked(cut(failure)),
        Outcome::TimedOut(failure) => Outcome::TimedOut(cut(failure)),
        Outcome::Abandoned(reason) => Outcome::Abandoned(shortened(reason)),
        Outcome::Released(checkpoint) => Outcome::Released(checkpoint.clone().filter(fits)),
        Outcome::Succeeded(_) | Outcome::Suspended(_) | Outcome::Continued(_) | Outcome::Cancelled { .. } => outcome.clone(),
    }
}

/// Maximum size of a failure's message, which is copied to the step and to the run.
const TEXT_BYTES_MAX: usize = 8 * 1024;

fn shortened(text: &str) -> String {
    if text.len() <= TEXT_BYTES_MAX {
        return text.to_owned();
    }
    format!("{}…", &text[..text.floor_char_boundary(TEXT_BYTES_MAX - '…'.len_utf8())])
}
