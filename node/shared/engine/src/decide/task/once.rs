//! `on_crash: fail`: no attempt follows one whose result is unknown (ADR 0130).
//!
//! A restored or recovered cluster does not know what its runs did after the state that it has. So it *withholds* such a task:
//! the step is in doubt, has no timeout, and waits until a person skips it or lets it be executed.

use super::schedule::GenerationStart;
use crate::{
    BuiltIn, EventKind, Failure, Outcome, Owed, Payload, PlannedStep, PlannedTask, RunInfo, StepState, StepStatus,
    decide::{Decider, reserved},
    failure_type,
    run::{Instance, States, in_scope},
};

impl PlannedStep {
    /// True if the step has `on_crash: fail`, may have been executed without a record, and was not withheld for that yet.
    /// `restores` is [`crate::Context::restores`].
    pub fn may_have_run(&self, info: &RunInfo, state: Option<&StepState>, restores: u32) -> bool {
        info.restores < restores
            && !info.dry_run
            && self.kind.task().is_some_and(|task| task.fail_on_crash)
            && state.is_none_or(|state| state.restores < restores)
    }

    /// True if only a person can let the task begin. For a task that was in its queue at the restore, that is recorded only when
    /// something would happen to it.
    pub fn is_withheld(&self, info: &RunInfo, state: &StepState, restores: u32) -> bool {
        (state.status == StepStatus::Awaiting && state.restores > 0 && state.suspension().is_none() && !state.is_closing())
            || (is_between_attempts(state) && self.may_have_run(info, Some(state), restores))
    }
}

/// Failures with which a worker reports that a command or container did not come to its own end.
const CUT_OFF: &[&str] = &["ContainerLost", "Evicted", "OutOfMemory", "ProcessLost", "Signal"];

fn is_result_unknown(step: &PlannedStep, state: &StepState) -> bool {
    if !matches!(state.status, StepStatus::Failed | StepStatus::Cancelled | StepStatus::Skipped) {
        return false;
    }
    let Some(task) = step.kind.task().filter(|task| task.fail_on_crash && state.in_doubt) else { return false };
    // A person skips such a step because it has had its effect.
    if state.status == StepStatus::Skipped {
        return true;
    }
    let kind = state.failure.as_ref().map_or("", |failure| failure.kind.as_str());
    let was_stopped = state.status == StepStatus::Cancelled;
    // For a call, `on_crash` is only about a lost node or a restore.
    means_unknown(task, kind) || was_stopped && (task.builtin != Some(BuiltIn::Http) || state.preemptions > 0 || state.restores > 0)
}

/// True if a task with `on_crash: fail` has an unknown result after a failure of this type.
pub(super) fn means_unknown(task: &PlannedTask, kind: &str) -> bool {
    let is_http = task.builtin == Some(BuiltIn::Http);
    task.fail_on_crash
        && if is_http { kind == failure_type::HTTP_INTERRUPTED } else { kind.starts_with("Quorus") || CUT_OFF.contains(&kind) }
}

fn is_between_attempts(state: &StepState) -> bool {
    matches!(state.status, StepStatus::Queued | StepStatus::BackingOff)
}

impl<'d> Decider<'_, 'd, '_> {
    pub(in crate::decide) fn may_have_run(&self, instance: &Instance<'d>) -> bool {
        let (info, restores) = (self.draft.run.info(), self.context.restores);
        // Ordinary runs are spared the search for the entry.
        info.restores < restores && instance.step.may_have_run(info, self.draft.current(instance), restores)
    }

    pub(in crate::decide) fn is_withheld(&self, instance: &Instance<'d>) -> bool {
        self.draft.current(instance).is_some_and(|state| instance.step.is_withheld(self.draft.run.info(), state, self.context.restores))
    }

    /// Withholds a task that waits for its next attempt, if it may have run. Returns true if it did that.
    pub(in crate::decide) fn withholds(&mut self, instance: &Instance<'d>) -> bool {
        let withholds = self.may_have_run(instance) && self.draft.current(instance).is_some_and(is_between_attempts);
        if withholds {
            self.withhold(instance);
        }
        withholds
    }

    /// True if this entry is or contains a step with `on_crash: fail` whose result is unknown, also in a child run.
    pub(in crate::decide) fn has_unknown_result(&self, instance: &Instance<'d>) -> bool {
        let plan = self.draft.run.plan();
        let Some(state) = self.draft.current(instance) else { return false };
        if instance.has_items() {
            let item = |position| Instance::of(plan, &instance.id.item(position)).filter(|item| self.draft.current(item).is_some());
            return (0..u32::MAX).map_while(item).any(|item| self.has_unknown_result(&item));
        }
        if instance.step.body.is_empty() {
            // A terminated run does not wait for its child, so it can't know what that was executing.
            let is_cut_off = state.owes() == Some(Owed::CancelChild)
                && self.context.behind.get(&instance.step.id).is_some_and(|behind| behind.fail_on_crash);
            return is_cut_off || state.unknown_result || is_result_unknown(instance.step, state);
        }
        let scope = Some(instance.id.clone());
        let mut inner = instance.step.body.iter().filter_map(|&index| Instance::of(plan, &in_scope(&scope, &plan.steps[index])));
        inner.any(|inner| self.has_unknown_result(&inner))
    }

    /// The value of [`crate::RunHead::unknown_result`] for a run that ends now.
    pub(in crate::decide) fn reports_unknown_result(&self) -> bool {
        let plan = self.draft.run.plan();
        let mut steps = plan.body.iter().chain(plan.finally.iter()).filter_map(|&index| Instance::of(plan, &plan.steps[index].id));
        self.draft.head().parent.is_some() && steps.any(|step| self.has_unknown_result(&step))
    }

    /// Adds to the failure of a container or child run why its `retry` does not apply, if the reason is an unknown result.
    pub(in crate::decide) fn with_unknown_result(&self, instance: &Instance<'d>, mut failure: Failure) -> Failure {
        if instance.item.is_none() && instance.step.retry.is_some() && !failure.non_retryable && self.has_unknown_result(instance) {
            failure.message.push_str("; not retried, because a step with `on_crash: fail` may have had an effect");
            failure.non_retryable = true;
        }
        failure
    }

    fn withhold(&mut self, instance: &Instance<'d>) {
        self.push(EventKind::StepAwaiting { step: instance.id.clone(), step_deadline: None, restores: self.context.restores });
        if instance.step.point_of_no_return {
            self.pass_no_return(instance);
        }
    }

    /// Schedules a withheld task. It keeps its idempotency key, and its timeout begins again.
    pub(in crate::decide) fn execute_withheld(&mut self, instance: &Instance<'d>) {
        if self.may_have_run(instance) {
            self.withhold(instance);
        }
        let Some((task, state)) = instance.step.kind.task().zip(self.draft.current(instance)) else { return };
        // With the checkpoint of a lost call, the node would refuse to call.
        if task.builtin == Some(BuiltIn::Http) && state.checkpoint.is_some() {
            let (attempt, checkpoint) = (state.attempt, Payload::json(&serde_json::Value::Null));
            self.push(EventKind::StepCheckpointed { step: instance.id.clone(), attempt, checkpoint });
        }
        let step_deadline = self.step_timeout(instance).map(|timeout| self.context.now.plus(timeout));
        self.schedule(instance, task, GenerationStart { step_deadline, ..GenerationStart::default() });
    }
}

/// The failure with which `on_crash: fail` ends a step after this outcome. `None` if the usual rules apply.
pub(super) fn final_failure(task: &PlannedTask, state: &StepState, outcome: &Outcome) -> Option<Failure> {
    let is_http = task.builtin == Some(BuiltIn::Http);
    // A node stores a checkpoint before it calls. Without one, nothing was sent.
    if !task.fail_on_crash || (is_http && state.checkpoint_attempt != state.attempt) {
        return None;
    }
    let what = match outcome {
        Outcome::Abandoned(reason) => format!("was lost ({reason})"),
        Outcome::Released(_) => "was given back by its worker".to_owned(),
        // A node reports a slow server itself. So this node is lost, and its lease is only longer than the timeout.
        Outcome::TimedOut(_) if is_http && state.failures + 1 < task.retry.max_attempts => "was lost".to_owned(),
        Outcome::TimedOut(failure) => return Some(Failure { non_retryable: true, ..failure.clone() }),
        // A command that was killed and a pod that was evicted are reported as failures, too.
        Outcome::Failed(failure) if !is_http && !failure.nothing_done => return Some(failure.clone()),
        Outcome::Blocked(failure) if !failure.nothing_done => return Some(Failure { non_retryable: true, ..failure.clone() }),
        Outcome::Failed(_) | Outcome::Succeeded(_) | Outcome::Cancelled { .. } => return None,
        Outcome::Suspended(_) | Outcome::Blocked(_) | Outcome::Continued(_) => return None,
    };
    let kind = if is_http { failure_type::HTTP_INTERRUPTED } else { failure_type::INTERRUPTED };
    let message =
        format!("attempt {} {what}, and the step has `on_crash: fail`; check whether it had an effect before you retry it", state.attempt);
    Some(Failure { non_retryable: true, ..reserved(kind, message) })
}
