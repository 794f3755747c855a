//! Finds the steps of a scope that may start: all their dependencies have ended, and the scope's
//! phase lets them. Also finds the next item of a `for_each`.

use super::{EntryKey, EntrySummary, Index, remove_scope};
use crate::run::instance::{self, Instance, ScopeId};
use crate::run::states::States;
use crate::{PlannedKind, PlannedStep, RunOn, StepState};

impl Index<'_> {
    pub(super) fn settle_dependents(&mut self, states: &impl States, instance: &Instance<'_>, ended: bool) {
        let plan = states.plan();
        if instance.undoes {
            return;
        }
        for &dependent in &instance.step.dependents {
            let step = &plan.steps[dependent];
            let place = (instance.scope.clone(), instance::position(step));
            self.count_need(place, step, ended);
            self.find_step(states, &instance.scope, step);
        }
    }

    /// Updates how many dependencies of a step are unfinished. `ended` is false if a dependency was
    /// reset to start again.
    pub(super) fn count_need(&mut self, place: EntryKey, step: &PlannedStep, ended: bool) {
        let missing = self.missing.get(&place).copied().unwrap_or_else(|| needs(step));
        let missing = if ended { missing.saturating_sub(1) } else { missing + 1 };
        if missing < needs(step) {
            self.missing.insert(place, missing);
        } else {
            self.missing.remove(&place);
        }
    }

    /// Adds a step to the ready steps or removes it, whichever its state demands.
    fn find_step(&mut self, states: &impl States, scope: &ScopeId, step: &PlannedStep) {
        let Some(instance) = Instance::of(states.plan(), &instance::in_scope(scope, step)) else { return };
        let place = (scope.clone(), instance::position(step));
        let summary = EntrySummary::of(states, &instance);
        self.find_if_ready(states, &instance, &place, &summary);
    }

    pub(super) fn find_if_ready(&mut self, states: &impl States, instance: &Instance<'_>, place: &EntryKey, summary: &EntrySummary) {
        if instance.item.is_some() || instance.undoes {
            return;
        }
        let missing = self.missing.get(place).copied().unwrap_or_else(|| needs(instance.step));
        if !summary.started && missing == 0 && states.may_begin(instance) {
            self.ready.insert(place.clone(), ());
        } else {
            self.ready.remove(place);
        }
    }

    /// Finds all ready steps of a scope again, after the phase of the scope changed.
    pub(super) fn find_ready(&mut self, states: &impl States, scope: &ScopeId) {
        let plan = states.plan();
        remove_scope(&mut self.ready, scope);
        let Some(id) = scope else {
            if states.head().status.is_final() {
                return;
            }
            let observed =
                |&&index: &&usize| observes_if(states, plan.body.as_slice(), None) || plan.steps[index].role != crate::Role::Body;
            let all = plan.body.iter().chain(&plan.finally).chain(&plan.on_attention).filter(observed);
            return all.for_each(|&index| self.find_step(states, scope, &plan.steps[index]));
        };
        let Some(instance) = Instance::of(plan, id) else { return };
        if instance.has_items() {
            return self.find_next_item(states, scope);
        }
        if observes_if(states, &instance.step.body, states.entry(id)) {
            instance.step.body.iter().for_each(|&index| self.find_step(states, scope, &plan.steps[index]));
        }
        if let Some(guard) = guard(instance.step) {
            self.find_step(states, scope, &plan.steps[guard]);
        }
    }

    /// Finds the next item of a `for_each` that may start within `max_parallel`. The iterations of
    /// a `repeat` are started by its review instead, one after another.
    pub(super) fn find_next_item(&mut self, states: &impl States, scope: &ScopeId) {
        remove_scope(&mut self.ready, scope);
        let Some(tally) = self.tallies.get(scope).copied() else { return };
        let Some(container) = scope.as_ref().and_then(|id| Instance::of(states.plan(), id)) else { return };
        let PlannedKind::ForEach(items) = &container.step.kind else { return };
        let runs = states.entry(&container.id).and_then(|state| state.scope.as_ref()).filter(|scope| scope.phase == crate::Phase::Forward);
        let Some(total) = runs.map(|scope| scope.total) else { return };
        if tally.open >= items.max_parallel || tally.sleeping > 0 {
            return;
        }
        match self.first_again(scope) {
            Some(position) => self.ready.insert((scope.clone(), position), ()),
            None if tally.next < total => self.ready.insert((scope.clone(), tally.next), ()),
            None => {}
        }
    }
}

/// True if steps of the body may start: the scope goes forward, or at least one step has a `run_on`
/// that observes failures.
fn observes_if(states: &impl States, body: &[usize], scope: Option<&StepState>) -> bool {
    let phase = match scope {
        Some(state) => state.scope.as_ref().map_or(crate::Phase::Stopping, |scope| scope.phase),
        None => states.head().phase(),
    };
    phase == crate::Phase::Forward || body.iter().any(|&index| states.plan().steps[index].run_on != RunOn::Success)
}

fn needs(step: &PlannedStep) -> u32 {
    u32::try_from(step.needs.len()).unwrap_or(u32::MAX)
}

fn guard(step: &PlannedStep) -> Option<usize> {
    match &step.kind {
        PlannedKind::Group(group) => group.guard,
        _ => None,
    }
}
