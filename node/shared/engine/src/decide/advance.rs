//! Advance: starts more steps of a fan-out that was too large for one decision. Every command does
//! this at its end; this one does nothing else.

use super::Decider;
use crate::Rejection;

pub(super) fn advance(decider: &mut Decider<'_, '_, '_>) -> Result<(), Rejection> {
    decider.alive()?;
    decider.review_everything();
    decider.settle();
    Ok(())
}
