//! Concurrency slots, which group 0 grants. The run records the request and the release as owed,
//! see [`crate::Owed`]. The answers arrive as commands.
//!
//! A run holds its slot from its start to its end. A run that is reopened after its end has
//! released the slot. It waits for a new one before it does anything, forward or backward.

use serde_json::Value;

use super::{Decider, permanent, reserved};
use crate::{EventKind, Failure, OnConflict, Phase, PlannedConcurrency, Rejection, RunStatus, SlotState, Timestamp, failure_type};

/// The run got its slot. A repeated answer changes nothing. A run that ended in the meantime
/// rejects the answer: it already owes the release of the slot.
pub(super) fn granted(decider: &mut Decider<'_, '_, '_>) -> Result<(), Rejection> {
    let head = decider.draft.head();
    let Some(slot) = &head.slot else { return Err(Rejection::UnexpectedAnswer) };
    if head.status.is_final() {
        return Err(Rejection::RunEnded(head.status));
    }
    if !slot.granted {
        decider.push(EventKind::SlotGranted);
        // Timeouts don't run while a run waits for its slot, so they start now.
        if decider.draft.head().phase == Phase::Compensating {
            let deadline = decider.compensation_deadline();
            decider.push(EventKind::PhaseChanged { scope: None, phase: Phase::Compensating, failure: None, deadline });
        } else {
            decider.start_clocks(&None);
        }
        decider.review_everything();
        decider.catch_up()?;
        decider.settle();
    }
    Ok(())
}

pub(super) fn denied(decider: &mut Decider<'_, '_, '_>, reason: &str) -> Result<(), Rejection> {
    decider.alive()?;
    if decider.draft.head().status != RunStatus::Queued {
        return Err(Rejection::UnexpectedAnswer);
    }
    decider.deny_slot(reserved(failure_type::CONCURRENCY, reason));
    decider.settle();
    Ok(())
}

pub(super) fn released(decider: &mut Decider<'_, '_, '_>) -> Result<(), Rejection> {
    let head = decider.draft.head();
    match &head.slot {
        Some(slot) if slot.released => Ok(()),
        Some(_) if head.status.is_final() => {
            decider.push(EventKind::SlotReleased);
            Ok(())
        }
        _ => Err(Rejection::UnexpectedAnswer),
    }
}

impl Decider<'_, '_, '_> {
    /// Ends a run that got no slot, before anything in it starts.
    pub(super) fn deny_slot(&mut self, failure: Failure) {
        self.push(EventKind::RunFailing { failure });
        self.stop_steps(&None, "the run got no slot");
    }

    /// Requests a slot. Nothing in the run starts until the slot is granted.
    pub(super) fn request_slot(&mut self, concurrency: &PlannedConcurrency, on_conflict: OnConflict, deadline: Option<Timestamp>) {
        self.draft.begin_step();
        match self.concurrency_key(concurrency) {
            Ok(key) => self.push(EventKind::SlotRequested { key, limit: concurrency.limit, on_conflict, deadline }),
            Err(failure) => self.push(EventKind::RunFailing { failure }),
        }
    }

    /// Requests a slot for a run that is reopened after its end. The run always waits in line,
    /// whatever the workflow's `on_conflict` says. A person who repairs a run wants neither to lose
    /// it because no slot is free, nor to end another run for it; they can still cancel it.
    pub(super) fn retake_slot(&mut self) {
        let plan = self.draft.run.plan().clone();
        match (&plan.concurrency, self.draft.head().slot.clone()) {
            (Some(concurrency), _) => self.request_slot(concurrency, OnConflict::Queue, None),
            // The current plan has no concurrency key, but the run had a slot, for example because
            // its workflow was paused or had a key in an earlier version. Request the same slot.
            (None, Some(SlotState { key, limit, .. })) => {
                self.push(EventKind::SlotRequested { key, limit, on_conflict: OnConflict::Queue, deadline: None });
            }
            (None, None) => {}
        }
    }

    /// Rejects the repair of an ended run whose concurrency key can't be evaluated, since it could
    /// not request a slot. A migration can lead to this.
    pub(super) fn may_retake_slot(&self) -> Result<(), Rejection> {
        match &self.draft.run.plan().concurrency {
            Some(concurrency) if self.draft.head().ended_at.is_some() => {
                self.draft.begin_step();
                self.concurrency_key(concurrency).map(drop).map_err(|failure| Rejection::NoKey(failure.message))
            }
            _ => Ok(()),
        }
    }

    /// True while the run waits for its slot, and after the slot was denied or the run gave up
    /// waiting.
    pub(super) fn has_no_slot(&self) -> bool {
        self.draft.head().slot.as_ref().is_some_and(|slot| !slot.granted)
    }

    pub(super) fn concurrency_key(&self, concurrency: &PlannedConcurrency) -> Result<String, Failure> {
        match concurrency.key.0.render(&self.draft.view_of_run()).map_err(|error| error.into_failure("concurrency.key"))? {
            Value::String(key) if !key.is_empty() => Ok(key),
            Value::Number(number) => Ok(number.to_string()),
            _ => Err(permanent(failure_type::CONCURRENCY, "concurrency.key: the value is not a text")),
        }
    }
}
