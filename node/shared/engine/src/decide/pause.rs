//! Pause and resume. Resuming also ends the hold of a run that had used up its budget. Timers keep
//! running during a pause: those that expired act when the run is resumed.

use std::ops::Bound;

use super::{Decider, Justification, task::schedule::GenerationStart};
use crate::{
    EventKind, Principal, Rejection, RunStatus, StepStatus, TimerKind, Timestamp,
    run::{Instance, States, entry_at},
};

/// Pausing a paused run changes nothing.
pub(super) fn pause(decider: &mut Decider<'_, '_, '_>, principal: &Principal, reason: &str) -> Result<(), Rejection> {
    decider.alive()?;
    if decider.draft.head().paused_by.is_none() {
        decider.push(EventKind::RunPaused { principal: principal.clone(), reason: reason.to_owned() });
    }
    Ok(())
}

/// Resuming a run that is not paused only tries its blocked functions again, and adds `raise_budget`.
pub(super) fn resume(decider: &mut Decider<'_, '_, '_>, why: Justification<'_>, raise_budget: f64) -> Result<(), Rejection> {
    decider.alive()?;
    let (is_paused, is_spent) = (decider.draft.head().paused_by.is_some(), decider.draft.head().spent.is_some());
    if is_spent || raise_budget > 0.0 {
        decider.may_raise_budget(raise_budget)?;
        decider.raise_budget(raise_budget, why);
    }
    let is_blocked = decider.draft.head().blocked > 0;
    if !is_paused && !is_spent && !is_blocked {
        return Ok(());
    }
    decider.push(EventKind::RunResumed { principal: why.principal.clone(), reason: why.reason.to_owned() });
    if is_spent {
        decider.queue_anew();
    }
    if is_blocked {
        decider.try_blocked(|_| true);
    }
    decider.catch_up()?;
    decider.settle();
    Ok(())
}

impl<'d> Decider<'_, 'd, '_> {
    /// Catches up after the run was paused, needed attention or waited for its slot: fires the
    /// timers that expired, and leases queued tasks.
    pub(super) fn catch_up(&mut self) -> Result<(), Rejection> {
        if self.draft.head().paused_by.is_some() || self.draft.head().status == RunStatus::Queued {
            return Ok(());
        }
        self.fire_expired()?;
        self.offer_to_workers();
        for instance in self.open_instances() {
            self.start_children(&instance);
        }
        Ok(())
    }

    /// Fires all expired timers in the order of their due times, then ends queued tasks that no
    /// worker took in time.
    fn fire_expired(&mut self) -> Result<(), Rejection> {
        let now = self.context.now;
        let own = self.draft.head().timers().map(|(kind, due)| (due, None, kind));
        let mut expired: Vec<(Timestamp, Option<crate::StepId>, TimerKind)> = own.collect();
        for instance in self.open_instances() {
            let Some(state) = self.draft.current(&instance) else { continue };
            expired.extend(state.timers().map(|(kind, due)| (due, Some(instance.id.clone()), kind)));
        }
        expired.retain(|(due, ..)| *due <= now);
        expired.sort();
        for (due, step, kind) in expired {
            // An earlier timer of this loop may have disarmed this one.
            let armed = match &step {
                None => self.draft.head().timers().any(|timer| timer == (kind, due)),
                Some(step) => self.draft.entry(step).is_some_and(|state| state.timers().any(|timer| timer == (kind, due))),
            };
            let held = match step.as_ref().filter(|step| kind == TimerKind::Due && self.begins_something(step)) {
                Some(step) => self.is_held_back(&self.instance(step)?),
                None => false,
            };
            if armed && !held {
                self.fire(step.as_ref(), kind)?;
            }
        }
        for instance in self.open_instances() {
            let state = self.draft.current(&instance).filter(|state| state.status == StepStatus::Queued);
            if state.and_then(|state| state.schedule_deadline).is_some_and(|deadline| deadline <= now) {
                self.not_taken(&instance);
            }
        }
        Ok(())
    }

    /// Queues the tasks that waited for the budget again. Their schedule timeout starts anew,
    /// because in the meantime they were not waiting for a worker.
    fn queue_anew(&mut self) {
        for instance in self.open_instances() {
            let is_queued = self.draft.current(&instance).is_some_and(|state| state.status == StepStatus::Queued);
            if let Some(task) = instance.step.kind.task().filter(|_| is_queued && instance.goes_forward()) {
                self.schedule(&instance, task, GenerationStart::default());
            }
        }
    }

    /// Leases queued tasks to workers that have room now.
    fn offer_to_workers(&mut self) {
        for instance in self.open_instances() {
            if self.is_held_back(&instance) {
                continue;
            }
            let is_offered = |state: &&crate::StepState| state.status == StepStatus::Queued && state.journal.is_none();
            let queue = self.draft.current(&instance).filter(is_offered).map(|state| state.queue.clone());
            let Some((queue, task)) = queue.zip(instance.step.kind.task()) else { continue };
            if let Some(spent) = self.spent(&instance) {
                self.hold_for_budget(spent);
                continue;
            }
            if self.denies_attempt(&instance) {
                continue;
            }
            let route = self.draft.current(&instance).and_then(|state| state.route.as_deref());
            if let Some(worker) = self.context.credits.take(&queue, route, instance.step, task, self.draft.run.info()) {
                self.lease(&instance, task, worker, GenerationStart::default());
            }
        }
    }

    pub(super) fn open_instances(&self) -> Vec<Instance<'d>> {
        let plan = self.draft.run.plan();
        let open = self.draft.index.open.from(Bound::Unbounded);
        open.filter_map(|((scope, position), ())| Instance::of(plan, &entry_at(plan, scope, *position)?)).collect()
    }
}
