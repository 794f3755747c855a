//! Starts ready steps and reviews changed scopes until nothing more follows. This is a loop, not a
//! recursion, because a chain of up to 10,000 steps may end in one decision.

use super::{Decider, reserved};
use crate::run::{EntryKey, Instance, entry_at};
use crate::{EventKind, Failure, Payload, RunStatus, failure_type};

/// Estimated size at which a decision stops starting steps, and leaves the rest of a fan-out to the
/// next decision. It limits the size of a log record and the time that a run actor is busy,
/// whatever the width of the plan: thousands of steps with small inputs fit, or one with the
/// largest. The decision stops only if an entry is open, because that entry is the recorded waker
/// of the run.
const DECISION_BYTES_MAX: usize = 1024 * 1024;
/// A run keeps values up to this size, however much it holds already.
const SMALL_BYTES_MAX: usize = 4 * 1024;

impl<'d> Decider<'_, 'd, '_> {
    /// Starts ready steps and reviews each scope that changed.
    pub(super) fn settle(&mut self) {
        let plan = self.draft.run.plan();
        // A run that waits for its slot starts nothing. When it gets the slot, everything is
        // reviewed.
        if self.draft.head().status == RunStatus::Queued {
            return;
        }
        loop {
            let may_begin = !(self.is_too_large() && self.draft.has_any_open());
            if let Some(place) = self.next_ready().filter(|_| may_begin) {
                match entry_at(plan, &place.0, place.1).and_then(|id| Instance::of(plan, &id)) {
                    Some(instance) => self.start_or_postpone(&instance),
                    None => self.draft.index.ready.remove(&place),
                }
                continue;
            }
            match self.draft.take_touched() {
                Some(None) => self.review_run(),
                Some(Some(scope)) => self.review_scope(&scope),
                None => return,
            }
        }
    }

    /// The next step that may start. While the run needs attention, only compensations and the
    /// steps of `on_attention` may. While its open steps are large or many, some others wait.
    fn next_ready(&self) -> Option<EntryKey> {
        if self.draft.head().status != RunStatus::NeedsAttention && !self.draft.index.sizes.is_full() {
            return self.draft.next_ready();
        }
        self.draft.index.first_with_room(&*self.draft, |instance| !self.is_held_back(instance))
    }

    /// True if the run can keep this value, too. Small values always fit, so that a full run can end.
    pub(super) fn can_keep(&self, value: Option<&Payload>) -> bool {
        let bytes = value.map_or(0, |value| value.data.len());
        bytes <= SMALL_BYTES_MAX || self.draft.index.sizes.kept + bytes <= self.context.run_bytes_max
    }

    /// True if small values have filled the run, so that a loop may begin no further items.
    pub(super) fn is_full_for(&self, container: &Instance<'d>) -> bool {
        self.draft.index.sizes.kept > self.context.run_bytes_max && container.goes_forward()
    }

    /// The failure of a step with a value that the run can't keep.
    pub(super) fn run_too_large(&self, what: &str) -> Failure {
        let message = format!(
            "the {what} does not fit: a run may hold {} MiB of steps, inputs and outputs (`limits.run_mib`). Pass large data as files, or give parts of the work to child runs",
            self.context.run_bytes_max >> 20
        );
        Failure { non_retryable: true, ..reserved(failure_type::RUN_TOO_LARGE, message) }
    }

    pub(super) fn is_too_large(&self) -> bool {
        self.draft.bytes() >= DECISION_BYTES_MAX || self.draft.is_exhausted()
    }

    pub(super) fn start_or_postpone(&mut self, instance: &Instance<'d>) {
        if self.is_too_large() { self.postpone(instance) } else { self.activate(instance) }
    }

    /// Leaves a step to the next decision. The step waits until now, and its timer is the recorded
    /// waker of the run.
    pub(super) fn postpone(&mut self, instance: &Instance<'d>) {
        self.open_generation(instance);
        self.push(EventKind::StepWaiting { step: instance.id.clone(), until: self.context.now, step_deadline: None });
    }
}
