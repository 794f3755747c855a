//! RestartFrom: undoes a step and all steps that depend on it, and starts again with that step.
//!
//! For a step inside of a container, the steps after the container are undone first, then those
//! after the step inside of the container. The other steps in the container keep their results, and
//! the container continues.
//!
//! A task that is withheld after a restore is only executed. Nothing is undone for it.

use super::{super::Decider, Justification};
use crate::run::{Instance, States, downstream, entry_at};
use crate::{Phase, PlannedKind, Rejection, Repair, Role, StepId};

pub(in super::super) fn restart_from(decider: &mut Decider<'_, '_, '_>, step: &StepId, why: Justification<'_>) -> Result<(), Rejection> {
    if let Some(withheld) = decider.instance(step).ok().filter(|instance| decider.is_withheld(instance)) {
        decider.repaired(Repair::Retry, Some(step.clone()), why, false);
        decider.execute_withheld(&withheld);
        decider.settle();
        return Ok(());
    }
    let head = decider.draft.head();
    if !head.status.is_final() && !decider.is_held() {
        return Err(Rejection::RunActive(head.status));
    }
    let instance = decider.instance(step)?;
    let refuse = |why: String| Err(Rejection::CantRestartFrom { step: step.clone(), why });
    if instance.undoes || instance.step.role != Role::Body {
        return refuse("it is not part of the run's own work".to_owned());
    }
    if let Some((container, why)) = decider.indivisible(&instance) {
        return refuse(format!("{why}; restart from `{container}`"));
    }
    if decider.draft.current(&instance).is_none() {
        return refuse("it was never started".to_owned());
    }
    if let Some(bound) = decider.past_no_return(&instance) {
        return Err(Rejection::PastNoReturn(bound));
    }
    decider.may_retake_slot()?;
    decider.repaired(Repair::RestartFrom, Some(step.clone()), why, false);
    decider.reopen_run(Phase::Rewinding);
    decider.settle();
    Ok(())
}

impl<'d> Decider<'_, 'd, '_> {
    /// The outermost container around the step that can only be undone as a whole, and the reason.
    /// `None` if the step can be restarted by itself.
    fn indivisible(&self, instance: &Instance<'d>) -> Option<(StepId, &'static str)> {
        let plan = self.draft.run.plan();
        let outer = |instance: &Instance<'d>| instance.scope.as_ref().and_then(|scope| Instance::of(plan, scope));
        let around = std::iter::successors(outer(instance), outer);
        let reasons = around.filter_map(|container| {
            let state = self.draft.current(&container);
            let why = if container.item.is_none() && matches!(container.step.kind, PlannedKind::Repeat(_)) {
                "iterations follow from those before them"
            } else if container.item.is_none() && container.step.compensation.is_some() {
                "what is around it is undone as a whole"
            } else if state.is_some_and(|state| self.draft.is_undone(&container.id, state)) {
                "what is around it was undone"
            } else {
                return None;
            };
            Some((container.id, why))
        });
        reasons.last()
    }

    /// The point of no return that prevents this restart: the step itself, or a step that depends
    /// on it or on a container around it.
    fn past_no_return(&self, step: &Instance<'d>) -> Option<StepId> {
        let plan = self.draft.run.plan();
        let outer = |instance: &Instance<'d>| instance.scope.as_ref().and_then(|scope| Instance::of(plan, scope));
        // No step depends on a single item.
        let around = std::iter::successors(Some(step.clone()), outer).filter(|instance| instance.item.is_none());
        let after = around.flat_map(|instance| {
            let after = downstream(plan, [instance.step]).into_iter();
            after.filter_map(move |position| Instance::of(plan, &entry_at(plan, &instance.scope, position)?)).collect::<Vec<_>>()
        });
        after.chain([step.clone()]).find(|instance| self.is_past_no_return(instance)).map(|instance| instance.id)
    }

    /// Continues to undo the steps that will run again, for a restart or a retry. After the last
    /// one the run goes forward.
    pub(in super::super) fn rewind(&mut self) {
        let head = self.draft.head();
        let from = head.rewinds_to.clone();
        if head.cancelled_by.is_some() {
            // The compensations that are executing end first.
            if !self.draft.has_any_open() {
                self.turn_back();
            }
            return;
        }
        if let Some(instance) = self.next_to_take_back(&None, from.as_ref()) {
            return self.undo_if_idle(&instance);
        }
        if from.is_some() && self.draft.index.has_open(&None) {
            return self.stop_steps(&None, "the run begins again");
        }
        self.enter_run(Phase::Forward);
        self.run_again(&None, from.as_ref());
    }
}
