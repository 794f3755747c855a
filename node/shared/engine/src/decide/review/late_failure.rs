//! `on_step_failure`: a scope fails only after its other steps have ended.
//!
//! The scope stays in the phase `Forward` meanwhile. Nothing is recorded about that: it follows from the step that has failed.

use crate::{
    OnStepFailure, Phase, PlannedKind, Role, RunOn, StepStatus,
    decide::Decider,
    run::{Instance, ScopeId, States, entry_at},
};

impl<'d> Decider<'_, 'd, '_> {
    /// True if the failure of this step or item does not fail its scope yet. A guard and a race don't wait.
    pub(in crate::decide) fn defers_failure(&self, failed: &Instance<'d>) -> bool {
        let plan = self.draft.run.plan();
        let is_branch = failed.item.is_none() && failed.step.parent.is_some_and(|parent| plan.steps[parent].is_race());
        let is_iteration = failed.item.is_some() && matches!(failed.step.kind, PlannedKind::Repeat(_));
        let can_wait = (failed.item.is_some() || failed.is_body()) && !is_branch && !is_iteration;
        plan.on_step_failure != OnStepFailure::Cancel && can_wait && self.phase(&failed.scope) == Phase::Forward
    }

    /// True for a step that does not begin, because one beside it has failed.
    pub(in crate::decide) fn is_too_late(&self, step: &Instance<'d>) -> bool {
        let finishes = self.draft.run.plan().on_step_failure == OnStepFailure::Finish;
        finishes && step.is_body() && step.step.run_on == RunOn::Success && self.has_deferred_failure(&step.scope)
    }

    fn has_deferred_failure(&self, scope: &ScopeId) -> bool {
        self.draft.run.plan().on_step_failure != OnStepFailure::Cancel
            && self.draft.index.tallies.get(scope).is_some_and(|tally| tally.unhandled > 0)
    }

    /// Fails a scope that has a deferred failure, once its other steps have ended. False if it has none.
    pub(in crate::decide) fn fails_late(&mut self, scope: &ScopeId) -> bool {
        if !self.has_deferred_failure(scope) {
            return false;
        }
        let plan = self.draft.run.plan();
        let at = |position| entry_at(plan, scope, position).and_then(|id| Instance::of(plan, &id));
        let mut open = self.draft.index.open_in(scope).filter_map(at);
        if self.draft.index.has_ready(scope) || open.any(|entry| !matches!(entry.step.role, Role::Guard { .. })) {
            return true;
        }
        drop(open);
        let positions: Vec<u32> = match scope.as_ref().and_then(|id| Instance::of(plan, id)) {
            Some(container) if container.has_items() => (0..self.draft.index.tallies.get(scope).map_or(0, |tally| tally.next)).collect(),
            container => container
                .map_or(&plan.body, |container| &container.step.body)
                .iter()
                .filter_map(|index| u32::try_from(*index).ok())
                .collect(),
        };
        let failed = positions.into_iter().filter_map(at).filter_map(|entry| {
            let state = self.draft.current(&entry).filter(|state| state.status == StepStatus::Failed && !state.handled)?;
            Some((state.ended_at, state.failure.clone()?.of_step(&entry.id)))
        });
        if let Some((_, failure)) = failed.min_by_key(|(ended_at, _)| *ended_at) {
            self.fail_scope(scope, failure);
        }
        true
    }
}
