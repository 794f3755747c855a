//! What is different in a dry run (ADR 0086).
//!
//! Invariants:
//! - A dry run queues or leases only gates and steps with `read_only: true`. Its child runs are dry runs.
//! - Every other task, and each step that waits, ends with [`SkipCause::DryRun`]. Its output then describes what it would
//!   have done. Expressions can't read that output, and see the step as succeeded.
//! - A step that needs a value which only a real run has ends with [`SkipCause::DryRunStop`], and so do its dependents and
//!   the containers around it. That is no failure: the other steps continue.
//! - A dry run takes no slot, undoes nothing, and never needs attention.

use serde_json::{Value, json};

use super::{Decider, End, task::schedule::GenerationStart};
use crate::{
    BuiltIn, Command, Failure, Millis, Payload, PlannedKind, PlannedTask, Role, SkipCause, StepId, StepStatus, failure_type,
    run::{Instance, ScopeId, States, in_scope},
};

/// The beginning of the id of each dry run. So a dry run does not take the id of a real run.
pub const DRY_RUN_PREFIX: &str = "dry-run-";
/// How deep the child runs of a dry run are nested. A recursion may end only because of the steps that are skipped.
pub(super) const DRY_RUN_DEPTH_MAX: u32 = 8;
/// Time limit of a gate in a dry run. It may wait for the effect of a step that was skipped.
const DRY_RUN_GATE: Millis = Millis(60 * 1_000);

/// False for commands that a dry run refuses. A migration could make it execute a step that is no longer read-only, and a
/// signal would be lost.
pub(super) fn accepts(command: &Command) -> bool {
    !matches!(
        command,
        Command::Signal { .. }
            | Command::Retry { .. }
            | Command::RestartFrom { .. }
            | Command::Skip { .. }
            | Command::Compensate { .. }
            | Command::Migrate { .. }
    )
}

fn is_gate(instance: &Instance<'_>) -> bool {
    let is_guard = matches!(instance.step.role, Role::Guard { .. });
    !is_guard && instance.step.kind.task().is_some_and(|task| task.builtin == Some(BuiltIn::Gate))
}

fn value_of(payload: Option<&Payload>) -> Value {
    payload.and_then(|payload| serde_json::from_slice(&payload.data).ok()).unwrap_or_default()
}

impl<'d> Decider<'_, 'd, '_> {
    pub(super) fn is_dry_run(&self) -> bool {
        self.draft.run.info().dry_run
    }

    /// The time limit of a step in this run.
    pub(super) fn step_timeout(&self, instance: &Instance<'d>) -> Option<Millis> {
        self.planned_timeout(instance)
            .ok()?
            .map(|timeout| if self.is_dry_run() && is_gate(instance) { timeout.min(DRY_RUN_GATE) } else { timeout })
    }

    /// Returns what a task of a dry run is scheduled with. `None` if the task was skipped instead.
    pub(super) fn task_of_dry_run(
        &mut self,
        instance: &Instance<'d>,
        task: &PlannedTask,
        first: GenerationStart,
    ) -> Option<GenerationStart> {
        if instance.step.read_only {
            return Some(first);
        }
        let mut with = value_of(first.input.as_ref());
        if is_gate(instance) {
            let Some(hold_for) = with.get_mut("hold_for_ms") else { return Some(first) };
            *hold_for = 0.into();
            return Some(GenerationStart { input: Some(Payload::json(&with)), ..first });
        }
        let mut would = match task.builtin {
            Some(builtin) => json!({"kind": builtin.kind(), "with": with}),
            None => json!({"kind": "task", "type": task.task_type, "queue": task.queue_of_pool(0, first.route.as_deref()), "with": with}),
        };
        if !task.selectors.is_empty() {
            would["selectors"] = json!(task.selectors(first.route.as_deref()));
        }
        self.skip_in_dry_run(instance, Some(would));
        None
    }

    /// Skips a step that would start a child run.
    pub(super) fn skip_child(&mut self, instance: &Instance<'d>, workflow: &str, input: Option<&Payload>) {
        self.skip_in_dry_run(instance, Some(json!({"kind": "workflow", "name": workflow, "with": value_of(input)})));
    }

    /// Skips a step. `would` describes what it would have done. It is `None` if the steps inside describe that.
    pub(super) fn skip_in_dry_run(&mut self, instance: &Instance<'d>, would: Option<Value>) {
        let output = would.as_ref().map(Payload::json);
        self.end(instance, End { output, skip: Some(SkipCause::DryRun), ..End::of(StepStatus::Skipped) });
    }

    /// True if the failure only says that a value is missing because this is a dry run.
    pub(super) fn is_unknown(&self, failure: &Failure) -> bool {
        self.is_dry_run() && failure.kind == failure_type::DRY_RUN_STOPPED
    }

    /// Ends a step that needs a value which only a real run has.
    pub(super) fn stop_at(&mut self, instance: &Instance<'d>, failure: Failure) {
        // No step waits for a guard.
        if matches!(instance.step.role, Role::Guard { .. }) {
            return self.skip_in_dry_run(instance, None);
        }
        self.end_stopped(instance, Some(failure.stopping_at(&instance.id)));
    }

    /// Ends a step at which the dry run does not continue. `cause` is `None` if it has stopped before the step.
    pub(super) fn end_stopped(&mut self, instance: &Instance<'d>, cause: Option<Failure>) {
        self.end(instance, End { failure: cause, skip: Some(SkipCause::DryRunStop), ..End::of(StepStatus::Skipped) });
    }

    /// True if the dry run has stopped at a step that this one needs, or before it.
    pub(super) fn is_behind_stop(&self, instance: &Instance<'d>) -> bool {
        let plan = self.draft.run.plan();
        let is_stopped = |id: StepId| self.draft.entry(&id).is_some_and(|state| state.skip == Some(SkipCause::DryRunStop));
        self.is_dry_run() && instance.step.needs.iter().any(|need| is_stopped(in_scope(&instance.scope, &plan.steps[need.index])))
    }

    /// Ends a container of a dry run whose steps have ended, if the dry run has stopped in it or lacks the output of an
    /// item. Returns false if the container has not ended.
    pub(super) fn end_incomplete(&mut self, instance: &Instance<'d>) -> bool {
        if !self.is_dry_run() {
            return false;
        }
        let scope = Some(instance.id.clone());
        let inner: Vec<StepId> = if instance.has_items() {
            let begun = self.draft.index.tallies.get(&scope).map_or(0, |tally| tally.next);
            (0..begun).map(|position| instance.id.item(position)).collect()
        } else {
            self.ids_of(&scope, &instance.step.body)
        };
        if let Some(cause) = self.first_stop(&inner) {
            self.end_stopped(instance, Some(cause));
            return true;
        }
        let is_skipped = |id: &StepId| self.draft.entry(id).is_some_and(|state| state.skip == Some(SkipCause::DryRun));
        let lacks_item = instance.has_items() && matches!(instance.step.kind, PlannedKind::ForEach(_)) && inner.iter().any(is_skipped);
        if lacks_item {
            self.skip_in_dry_run(instance, None);
        }
        lacks_item
    }

    /// Why the run has stopped at one of its steps. `None` if it has not, or if it is no dry run.
    pub(super) fn stop_of_run(&self) -> Option<Failure> {
        let plan = self.draft.run.plan();
        let lists = self.is_dry_run().then_some([&plan.body, &plan.finally])?;
        lists.into_iter().find_map(|steps| self.first_stop(&self.ids_of(&None, steps)))
    }

    fn ids_of(&self, scope: &ScopeId, steps: &[usize]) -> Vec<StepId> {
        steps.iter().map(|&index| in_scope(scope, &self.draft.run.plan().steps[index])).collect()
    }

    fn first_stop(&self, entries: &[StepId]) -> Option<Failure> {
        let mut stopped = entries.iter().filter_map(|id| self.draft.entry(id)).filter(|state| state.skip == Some(SkipCause::DryRunStop));
        stopped.find_map(|state| state.failure.clone())
    }
}
