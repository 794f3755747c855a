//! Stops everything that is executing in a scope.

use super::{Decider, End};
use crate::run::{Instance, ScopeId, States, entry_at};
use crate::{EventKind, Failure, OnParentClose, Phase, PlannedKind, RunStatus, StepStatus};

impl<'d> Decider<'_, 'd, '_> {
    /// Fails a scope and stops what is in it. Does nothing if the scope is being stopped already.
    pub(super) fn fail_scope(&mut self, scope: &ScopeId, failure: Failure) {
        let Some(id) = scope else { return self.fail_run(failure) };
        if matches!(self.phase(scope), Phase::Forward | Phase::Closing) {
            self.push(EventKind::PhaseChanged { scope: scope.clone(), phase: Phase::Stopping, failure: Some(failure), deadline: None });
            self.stop_steps(scope, &format!("{id} is failing"));
        }
    }

    pub(super) fn fail_run(&mut self, failure: Failure) {
        if self.draft.head().status == RunStatus::Running && self.draft.head().phase() == Phase::Forward {
            self.push(EventKind::RunFailing { failure });
            self.stop_steps(&None, "the run is failing");
        }
    }

    /// Stops all open entries of a scope. Steps without an entry don't get one; in an ended run
    /// they show as cancelled.
    pub(super) fn stop_steps(&mut self, scope: &ScopeId, reason: &str) {
        let plan = self.draft.run.plan();
        let open: Vec<u32> = self.draft.index.open_in(scope).collect();
        for position in open {
            if let Some(instance) = entry_at(plan, scope, position).and_then(|id| Instance::of(plan, &id)) {
                self.stop(&instance, reason);
            }
        }
    }

    fn stop(&mut self, instance: &Instance<'d>, reason: &str) {
        let Some(state) = self.draft.current(instance) else { return };
        // Compensations are never stopped. A function that tidies up was stopped before.
        if instance.undoes || state.journal.as_ref().is_some_and(|journal| journal.is_tidying) {
            return;
        }
        match state.status {
            StepStatus::Queued | StepStatus::Waiting | StepStatus::BackingOff | StepStatus::Awaiting => {
                self.end(instance, End::of(StepStatus::Cancelled));
            }
            StepStatus::Leased => {
                if state.cancel_deadline.is_none() {
                    self.ask_to_stop(instance, reason, None);
                }
                if self.only_reads_in_vain(instance) {
                    self.end_attempt(instance, crate::Outcome::Cancelled { nothing_done: true });
                }
            }
            StepStatus::Running if state.child.is_some() => self.stop_child(instance, reason),
            StepStatus::Running => {
                let scope = Some(instance.id.clone());
                match self.phase(&scope) {
                    Phase::Forward | Phase::Closing | Phase::Observing => {
                        self.push(EventKind::PhaseChanged { scope: scope.clone(), phase: Phase::Stopping, failure: None, deadline: None });
                        self.stop_steps(&scope, reason);
                    }
                    // The container is stopping already. Containers inside of it may still execute
                    // steps that observe a failure, and these are stopped, too.
                    Phase::Stopping => self.stop_steps(&scope, reason),
                    Phase::Compensating | Phase::Compensated | Phase::Finally | Phase::Rewinding => {}
                }
            }
            StepStatus::Pending | StepStatus::Succeeded | StepStatus::Failed | StepStatus::Skipped | StepStatus::Cancelled => {}
        }
    }

    /// Asks the current attempt to stop. A grace period that has begun stays as it is.
    pub(super) fn ask_to_stop(&mut self, instance: &Instance<'d>, reason: &str, timeout: Option<String>) {
        let Some((task, state)) = instance.step.kind.task().zip(self.draft.step(&instance.id)) else { return };
        let grace = task.grace(self.context.cancel_grace, timeout.is_some());
        let deadline = state.stop_deadline().unwrap_or(self.context.now.plus(grace));
        self.push(EventKind::StepCancelRequested { step: instance.id.clone(), deadline, reason: reason.to_owned(), timeout });
    }

    /// Cancels the child run of a step, which waits until the child has ended. If the child is to
    /// outlive its parent, the step ends at once.
    fn stop_child(&mut self, instance: &Instance<'d>, reason: &str) {
        if goes_on_by_itself(instance) {
            return self.end(instance, End::of(StepStatus::Cancelled));
        }
        self.cancel_child(instance, reason);
    }

    /// Asks for the cancellation of the step's child run, unless that was done before.
    pub(super) fn cancel_child(&mut self, instance: &Instance<'d>, reason: &str) {
        let child = self.draft.current(instance).and_then(|state| state.child.as_ref());
        if child.is_some_and(|child| child.cancel.is_none()) {
            self.push(EventKind::ChildCancelRequested { step: instance.id.clone(), reason: reason.to_owned() });
        }
    }
}

/// True if the child run continues when its parent is stopped (`on_parent_close: abandon`).
pub(super) fn goes_on_by_itself(instance: &Instance<'_>) -> bool {
    matches!(&instance.step.kind, PlannedKind::Workflow(child) if child.on_parent_close == OnParentClose::Abandon)
}
