//! Ends a step. All ends are recorded here, together with whether a compensation may have to undo
//! the step. A failure is passed on to the scope.

use super::Decider;
use crate::run::{Instance, States};
use crate::{EventKind, Failure, Payload, PlannedKind, Role, SkipCause, StepState, StepStatus};

/// The outcome of a step.
pub(super) struct End {
    pub(super) status: StepStatus,
    pub(super) output: Option<Payload>,
    pub(super) failure: Option<Failure>,
    pub(super) skip: Option<SkipCause>,
    pub(super) handled: bool,
}

impl End {
    pub(super) fn of(status: StepStatus) -> Self {
        Self { status, output: None, failure: None, skip: None, handled: false }
    }
}

impl<'d> Decider<'_, 'd, '_> {
    pub(super) fn end(&mut self, instance: &Instance<'d>, end: End) {
        if !self.defers_end(instance, &end) {
            self.end_at_once(instance, end);
        }
    }

    /// Ends a step without waiting for what its function has left to do.
    pub(super) fn end_at_once(&mut self, instance: &Instance<'d>, end: End) {
        self.journal_successes(instance);
        // A task that may have run ends in doubt.
        self.withholds(instance);
        let undo = self.may_need_undoing(instance, end.status);
        let keeps_items = instance.has_items() && self.draft.current(instance).is_some_and(|state| state.input.is_some());
        let End { status, output, failure, skip, handled } = end;
        self.push(EventKind::StepEnded { step: instance.id.clone(), status, output, failure, skip, handled, undo, keeps_items });
        if !instance.undoes {
            self.draft.set_search_values(Some(instance.step.index));
        }
    }

    pub(super) fn succeed(&mut self, instance: &Instance<'d>, output: Option<Payload>) {
        self.end(instance, End { output, ..End::of(StepStatus::Succeeded) });
    }

    /// Ends a step as failed. The scope fails, too, unless the step's `continue_on_error` handles
    /// the failure.
    pub(super) fn fail_step(&mut self, instance: &Instance<'d>, failure: Failure) {
        if self.is_unknown(&failure) {
            return self.stop_at(instance, failure);
        }
        let handled = !instance.undoes && instance.step.continue_on_error.matches(&failure.kind);
        let end = End { failure: Some(failure.clone()), handled, ..End::of(StepStatus::Failed) };
        if self.defers_end(instance, &end) {
            return;
        }
        self.end_at_once(instance, end);
        if !handled {
            self.failed(instance, failure);
        }
    }

    /// Passes the unhandled failure of an ended step on to its scope. Does nothing if the scope is
    /// being stopped already.
    pub(super) fn failed(&mut self, instance: &Instance<'d>, failure: Failure) {
        if instance.undoes {
            return self.compensation_failed(instance, failure);
        }
        // Failures in `finally` and `on_attention` don't change how the run ends.
        if instance.scope.is_none() && !matches!(instance.step.role, Role::Body) {
            return;
        }
        if !self.has_lost(instance) && !self.defers_failure(instance) {
            self.fail_scope(&instance.scope, failure.of_step(&instance.id));
        }
    }

    /// True if a compensation may have to undo this step: the step did its work, or may have done
    /// it, and has something that undoes it.
    fn may_need_undoing(&self, instance: &Instance<'d>, status: StepStatus) -> bool {
        if instance.undoes || instance.step.role != Role::Body || self.is_dry_run() {
            return false;
        }
        let Some(state) = self.draft.current(instance) else { return false };
        let done = status == StepStatus::Succeeded || state.in_doubt || state.journal.is_some();
        let undoable = match &instance.step.kind {
            PlannedKind::Group(_) | PlannedKind::ForEach(_) | PlannedKind::Repeat(_) => {
                if instance.item.is_none() && instance.step.compensation.is_some() {
                    status == StepStatus::Succeeded || self.has_begun(instance)
                } else {
                    self.draft.index.undo_in(&Some(instance.id.clone())).next().is_some()
                }
            }
            PlannedKind::Workflow(child) => {
                (instance.step.compensation.is_some() && done) || (child.compensate_child && status == StepStatus::Succeeded)
            }
            _ => instance.step.compensation.is_some() && done,
        };
        undoable && !self.draft.is_undone(&instance.id, state)
    }

    /// True if any work in this container was executed, or may have been.
    pub(super) fn has_begun(&self, instance: &Instance<'d>) -> bool {
        if instance.has_items() {
            return Instance::of(self.draft.run.plan(), &instance.id.item(0)).is_some_and(|item| self.draft.current(&item).is_some());
        }
        let scope = Some(instance.id.clone());
        instance.step.body.iter().any(|&index| {
            let id = crate::run::in_scope(&scope, &self.draft.run.plan().steps[index]);
            let state = Instance::of(self.draft.run.plan(), &id).and_then(|inner| self.draft.current(&inner));
            state.is_some_and(has_acted)
        })
    }
}

/// True if the step did its work or may have done it, or if it is a container that was started.
pub(super) fn has_acted(state: &StepState) -> bool {
    state.status == StepStatus::Succeeded || state.in_doubt || state.journal.is_some() || state.scope.is_some()
}
