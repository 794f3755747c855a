//! Checkpoint: a worker stores its progress for the next attempt.

use crate::{AttemptRef, EventKind, Payload, Rejection, decide::Decider};

pub(in crate::decide) fn checkpoint(
    decider: &mut Decider<'_, '_, '_>,
    attempt: &AttemptRef,
    checkpoint: &Payload,
) -> Result<(), Rejection> {
    let (instance, state) = decider.live(attempt)?;
    // Every heartbeat repeats the last checkpoint, so record only one that changed or is from a new
    // attempt.
    if state.checkpoint_attempt != attempt.attempt || state.checkpoint.as_ref() != Some(checkpoint) {
        let grows = state.checkpoint.as_ref().is_none_or(|before| before.data.len() < checkpoint.data.len());
        if grows && instance.goes_forward() && !decider.can_keep(Some(checkpoint)) {
            return Err(Rejection::RunTooLarge);
        }
        decider.push(EventKind::StepCheckpointed { step: instance.id.clone(), attempt: attempt.attempt, checkpoint: checkpoint.clone() });
    }
    Ok(())
}
