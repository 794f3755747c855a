//! Undoes the work of a scope. Steps that completed or are in doubt are undone one after another,
//! and the step that ended last comes first. A container counts as one step that ended when the
//! container did. If it has no compensation of its own, the steps in it are undone.

use super::Decider;
use crate::run::{Instance, ScopeId, States, entry_at};
use crate::{AttentionCause, EventKind, Failure, Phase, PlannedKind, RunStatus, StepId, StepStatus};

/// Progress of undoing one entry.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Undoing {
    NotBegun,
    UnderWay,
    /// The compensation failed, and the run needs attention because of it.
    Failed,
}

impl<'d> Decider<'_, 'd, '_> {
    /// Continues to undo a scope, or records that all of it is undone.
    pub(super) fn unwind(&mut self, scope: &ScopeId) {
        let plan = self.draft.run.plan();
        let container = scope.as_ref().and_then(|id| Instance::of(plan, id));
        // A container with its own compensation is undone by that compensation alone.
        if let Some(container) = &container
            && container.item.is_none()
            && container.step.compensation.is_some()
        {
            match self.undoing(container) {
                Undoing::NotBegun if self.is_undone(container) => self.undone(scope),
                Undoing::NotBegun => self.undo(container),
                Undoing::UnderWay | Undoing::Failed => {}
            }
            return;
        }
        let at_a_time = match container.as_ref().map(|container| (&container.step.kind, container.item)) {
            Some((PlannedKind::ForEach(items), None)) => items.compensate_parallel.max(1),
            _ => 1,
        };
        let last: Vec<u32> = self.draft.index.undo_in(scope).take(at_a_time as usize).collect();
        if last.is_empty() {
            return self.undone(scope);
        }
        for position in last {
            let Some(instance) = entry_at(plan, scope, position).and_then(|id| Instance::of(plan, &id)) else { continue };
            self.undo_if_idle(&instance);
        }
    }

    fn undone(&mut self, scope: &ScopeId) {
        self.push(EventKind::PhaseChanged { scope: scope.clone(), phase: Phase::Compensated, failure: None, deadline: None });
    }

    fn is_undone(&self, instance: &Instance<'d>) -> bool {
        self.draft.current(instance).is_some_and(|state| self.draft.is_undone(&instance.id, state))
    }

    fn undoing(&self, instance: &Instance<'d>) -> Undoing {
        let compensation = Instance::of(self.draft.run.plan(), &instance.id.compensation());
        if let Some(state) = compensation.and_then(|compensation| self.draft.current(&compensation)) {
            let waits_for_people = self.draft.head().status == RunStatus::NeedsAttention;
            return match state.status {
                StepStatus::Failed if waits_for_people => Undoing::Failed,
                // The compensation failed before a repair of the run, or a terminate stopped it.
                // Try it again.
                status if status.is_final() || status == StepStatus::Pending => Undoing::NotBegun,
                _ => Undoing::UnderWay,
            };
        }
        let is_final = self.draft.current(instance).is_some_and(|state| state.status.is_final());
        match self.phase(&Some(instance.id.clone())) {
            Phase::Compensating if is_final => Undoing::UnderWay,
            _ => Undoing::NotBegun,
        }
    }

    /// Starts to undo an entry, unless that has started already or needs attention.
    pub(super) fn undo_if_idle(&mut self, instance: &Instance<'d>) {
        if self.undoing(instance) == Undoing::NotBegun {
            self.undo(instance);
        }
    }

    /// Starts to undo an entry.
    fn undo(&mut self, instance: &Instance<'d>) {
        let compensation = Instance::of(self.draft.run.plan(), &instance.id.compensation()).filter(|_| instance.item.is_none());
        if let Some(compensation) = &compensation
            && self.draft.current(compensation).is_some_and(|state| state.status.is_final())
        {
            self.reopen(compensation);
        }
        match compensation {
            Some(compensation) => self.start_or_postpone(&compensation),
            None => {
                let scope = Some(instance.id.clone());
                self.push(EventKind::PhaseChanged { scope, phase: Phase::Compensating, failure: None, deadline: None });
            }
        }
    }

    /// A compensation failed and has no retries left, so the run needs attention.
    pub(super) fn compensation_failed(&mut self, instance: &Instance<'d>, failure: Failure) {
        let step = instance.id.undoes();
        self.ask_for_attention(AttentionCause::CompensationFailed, step, Some(failure));
    }

    pub(super) fn ask_for_attention(&mut self, cause: AttentionCause, step: Option<StepId>, failure: Option<Failure>) {
        if self.draft.head().status != RunStatus::NeedsAttention {
            self.push(EventKind::AttentionRequested { cause, step, failure, amends: false });
        }
    }

    /// Records that a step is past its point of no return. From then on the run can't undo its
    /// work.
    pub(super) fn pass_no_return(&mut self, instance: &Instance<'d>) {
        if !self.draft.index.bound.contains(&instance.id) {
            self.push(EventKind::NoReturnBound { step: instance.id.clone() });
        }
    }

    /// The scope would have to undo work past a point of no return, so the run needs attention
    /// instead.
    pub(super) fn point_of_no_return(&mut self, scope: &ScopeId) {
        let failure = self.draft.head().failure.clone().or_else(|| {
            let state = scope.as_ref().and_then(|id| self.draft.entry(id))?;
            state.scope.as_ref()?.failure.clone()
        });
        self.ask_for_attention(AttentionCause::NoReturn, scope.clone(), failure);
    }
}
