//! Child runs: a step starts one, waits for it, cancels it when the step is stopped, and may ask it
//! to undo its work. The run records each request as owed, see [`crate::Owed`]. The answers arrive
//! as commands.
//!
//! When a person retries the run, a step first asks for the child run of its last try. If somebody has
//! repaired that run, the step waits for it or takes its result. Otherwise it starts a new one.

use std::sync::Arc;

use serde_json::{Map, Value};

use super::{
    Decider, End,
    activate::{bounded_input, output},
    dry_run::{DRY_RUN_DEPTH_MAX, DRY_RUN_PREFIX},
    permanent, reserved,
};
use crate::{
    DEPTH_MAX_DEFAULT, EventKind, Failure, Payload, Phase, PlannedChild, PlannedKind, Rejection, RunStatus, RunUid, StepId, StepStatus,
    failure_type,
    payload::stored_message::CHILD_FAILED,
    run::{Instance, States, View},
};

/// The child run was accepted, or has begun to undo its work. A repeated answer changes nothing.
pub(super) fn started(decider: &mut Decider<'_, '_, '_>, step: &StepId, child: RunUid) -> Result<(), Rejection> {
    let instance = decider.instance(step)?;
    if let Some(begun) = decider.begun_child(&instance, child) {
        decider.begun_child_started(&instance, &begun);
        return Ok(());
    }
    let (instance, known) = decider.child(step, child)?;
    // A step that has ended ignores the answer.
    let waits = decider.draft.current(&instance).is_some_and(|state| state.status == StepStatus::Running);
    if waits && !known.started && known.ended.is_none() {
        decider.push(EventKind::ChildStarted { step: step.clone() });
        decider.settle();
    }
    Ok(())
}

/// How a child run ended.
pub(super) struct Ended<'c> {
    pub(super) status: RunStatus,
    pub(super) output: Option<&'c Payload>,
    pub(super) failure: Option<Failure>,
    /// The child run never started, or refused to undo its work.
    pub(super) refused: bool,
    /// The child run is past a point of no return.
    pub(super) no_return: bool,
    /// See [`crate::RunHead::unknown_result`].
    pub(super) unknown_result: bool,
}

/// The child run ended. A repeated answer changes nothing.
pub(super) fn ended(decider: &mut Decider<'_, '_, '_>, step: &StepId, child: RunUid, ended: Ended<'_>) -> Result<(), Rejection> {
    let instance = decider.instance(step)?;
    if let Some(begun) = decider.begun_child(&instance, child) {
        decider.begun_child_ended(&instance, &begun, &ended);
        return Ok(());
    }
    let (instance, known) = decider.child(step, child)?;
    if known.ended.is_some() {
        return Ok(());
    }
    let is_unrepaired = known.again && !known.started && known.cancel.is_none() && ended.status != RunStatus::Succeeded;
    let failure = ended.failure.clone().filter(|_| !is_unrepaired);
    let unknown_result = ended.unknown_result && !is_unrepaired;
    decider.push(EventKind::ChildEnded { step: step.clone(), status: ended.status, failure, unknown_result });
    let waits = decider.draft.current(&instance).is_some_and(|state| state.status == StepStatus::Running);
    // A child run that its parent abandoned does not bind the parent.
    if ended.no_return && (waits || known.cancel.is_some()) {
        decider.pass_no_return(&instance);
    }
    // If the step no longer waits, for example after a terminate, only the end of the child is
    // recorded. That clears what the run owes.
    if waits && is_unrepaired {
        decider.replace_child(&instance);
    } else if waits && instance.step.kind.task().is_some() {
        decider.child_of_function_ended(&instance, ended);
    } else if waits {
        decider.after_child(&instance, ended);
    }
    if !decider.draft.head().status.is_final() {
        decider.settle();
    }
    Ok(())
}

impl<'d> Decider<'_, 'd, '_> {
    fn child(&self, step: &StepId, child: RunUid) -> Result<(Instance<'d>, crate::ChildState), Rejection> {
        let instance = self.instance(step)?;
        let known = self.draft.entry(step).and_then(|state| state.child.as_deref()).filter(|known| known.uid == child);
        known.map(|known| (instance, known.clone())).ok_or_else(|| Rejection::UnknownChild(step.clone()))
    }

    /// True if a child run may start now. The rules are those for an attempt: not while the run is
    /// paused, and only compensations once the budget is used up. If it may not start, the step is
    /// postponed.
    pub(super) fn may_begin_child(&mut self, instance: &Instance<'d>) -> bool {
        let spent = self.spent(instance);
        let waits = self.draft.head().paused_by.is_some() || spent.is_some();
        let sleeps = self.draft.current(instance).is_some_and(|state| state.due.is_some());
        if waits && !sleeps {
            self.postpone(instance);
        }
        if let Some(spent) = spent {
            self.hold_for_budget(spent);
        }
        !waits
    }

    /// Requests the child run of a step: that of the last try if the step has kept it, else a new one.
    pub(super) fn request_child(&mut self, instance: &Instance<'d>, child: &PlannedChild) {
        // After a migration the step may start another workflow.
        let kept = self.draft.current(instance).and_then(|state| state.child.clone()).filter(|kept| kept.workflow == child.name);
        self.request(instance, child, kept.as_deref());
    }

    /// Requests a new child run, because nobody has repaired that of the last try.
    fn replace_child(&mut self, instance: &Instance<'d>) {
        match &instance.step.kind {
            PlannedKind::Workflow(child) if !self.is_held_back(instance) => self.request(instance, child, None),
            _ => self.postpone(instance),
        }
    }

    fn request(&mut self, instance: &Instance<'d>, child: &PlannedChild, kept: Option<&crate::ChildState>) {
        if !self.may_begin_child(instance) {
            return;
        }
        let depth_max = child.max_depth.unwrap_or(DEPTH_MAX_DEFAULT);
        if self.draft.run.info().depth() >= depth_max {
            let message = format!(
                "a run of workflow `{}` would be nested deeper than the step's `max_depth` of {depth_max}; \
                 check the condition that ends the recursion, or raise `max_depth`",
                child.name
            );
            return self.fail_step(instance, permanent(failure_type::CHILD_REFUSED, &message));
        }
        let input = match &child.input {
            None => Ok(None),
            Some(input) => {
                let value = input.0.render(&self.draft.view(instance)).map_err(|error| error.into_failure("with"));
                value.and_then(|value| bounded_input(Payload::json(&value), "with")).map(Some)
            }
        };
        let input = match input {
            Ok(input) => input,
            Err(failure) => return self.fail_step(instance, failure),
        };
        let info = self.draft.run.info();
        if info.dry_run && info.depth() >= DRY_RUN_DEPTH_MAX {
            return self.skip_child(instance, &child.name, input.as_ref());
        }
        let attempt = self.draft.current(instance).map_or(0, |state| state.attempt) + u32::from(kept.is_none());
        let uid = kept.map_or_else(|| self.child_uid(instance, attempt), |kept| kept.uid);
        self.push(EventKind::ChildRequested {
            step: instance.id.clone(),
            attempt,
            child: uid,
            run_id: format!("{}child-{uid}", if info.dry_run { DRY_RUN_PREFIX } else { "" }),
            workflow: child.name.clone(),
            version: kept.map_or_else(|| child.version(&info.pinned), |kept| kept.version),
            again: kept.is_some(),
            input,
            step_deadline: self.step_deadline(instance),
        });
        if instance.step.point_of_no_return {
            self.pass_no_return(instance);
        }
    }

    /// Derives a unique id for a child run from the random id of the parent, the seed of the
    /// decision, the step and the try. The event records it.
    pub(super) fn child_uid(&self, instance: &Instance<'d>, attempt: u32) -> RunUid {
        let parent = self.draft.run.info().uid.0;
        let words = [parent as u64, (parent >> 64) as u64, self.context.seed, self.draft.head().seq, u64::from(attempt)];
        let bytes = instance.id.as_str().bytes().map(u64::from);
        let mix = |start: u64| words.into_iter().chain(bytes.clone()).fold(start, |hash, word| super::task::backoff::splitmix(hash ^ word));
        RunUid(u128::from(mix(1)) << 64 | u128::from(mix(2)))
    }

    /// Asks the child run to undo its own work.
    pub(super) fn request_child_compensation(&mut self, compensation: &Instance<'d>) {
        let undone = compensation.id.undoes().and_then(|id| self.draft.entry(&id)?.child.clone());
        let Some(child) = undone.filter(|_| self.may_begin_child(compensation)) else { return };
        self.push(EventKind::ChildCompensationRequested { step: compensation.id.clone(), child: child.uid, run_id: child.run_id });
    }

    /// Ends the step or retries it, after its child run ended.
    fn after_child(&mut self, instance: &Instance<'d>, ended: Ended<'_>) {
        let Ended { status, output: value, failure, refused, .. } = ended;
        let failed = |kind: &str, message: String| Failure { message, ..failure.clone().unwrap_or_else(|| reserved(kind, "")) };
        if instance.undoes {
            // A child run that has undone its work ends as cancelled or failed. For the
            // compensation that is a success.
            return match status {
                RunStatus::Succeeded | RunStatus::Cancelled | RunStatus::Failed if !refused => self.succeed(instance, None),
                _ => {
                    let unable = || failed(failure_type::CHILD_FAILED, "the child run could not undo what it did".to_owned());
                    self.fail_step(instance, failure.clone().filter(|_| refused).unwrap_or_else(unable));
                }
            };
        }
        if status == RunStatus::Succeeded && self.is_dry_run() {
            if let Some(stop) = &failure {
                return self.end_stopped(instance, Some(Failure { message: format!("a child run, {}", stop.message), ..stop.clone() }));
            }
            // A dry run has no output if it can't be computed.
            if value.is_none() {
                return self.skip_in_dry_run(instance, None);
            }
        }
        if status == RunStatus::Succeeded {
            return match self.child_output(instance, value) {
                Ok(output) if !self.can_keep(output.as_ref()) => self.fail_step(instance, self.run_too_large("output of the child run")),
                Ok(output) => self.succeed(instance, output),
                Err(failure) => self.fail_step(instance, failure),
            };
        }
        let cancel = self.draft.current(instance).and_then(|state| state.child.as_ref()).and_then(|child| child.cancel.clone());
        let is_stopping = self.is_stopping(instance);
        let failure = match (cancel, status) {
            (Some(_), _) if is_stopping => return self.end(instance, End { failure, ..End::of(StepStatus::Cancelled) }),
            // The step is not being stopped, so only its own timeout can have cancelled the child
            // run.
            (Some(reason), _) => Failure { non_retryable: true, ..reserved(failure_type::STEP_TIMEOUT, reason) },
            (None, RunStatus::Cancelled) => reserved(failure_type::CHILD_FAILED, "the child run was cancelled"),
            (None, RunStatus::Terminated) => reserved(failure_type::CHILD_FAILED, "the child run was terminated"),
            (None, _) => {
                let message = failure.as_ref().map_or("", |failure| failure.message.as_str());
                // In a recursion each run would add the same words again. An ellipsis stands for the runs in between.
                let own = reserved("", CHILD_FAILED).of_step(&instance.id).message;
                let below = message.split_once(own.as_str()).map(|(_, below)| format!("… {}", below.trim_start_matches("… ")));
                failed(failure_type::CHILD_FAILED, format!("{CHILD_FAILED}{}", below.as_deref().unwrap_or(message)))
            }
        };
        let failure = self.with_unknown_result(instance, failure);
        match self.next_try(instance, &failure).filter(|_| !is_stopping) {
            Some(delay) => {
                let retry_at = self.context.now.plus(delay);
                self.push(EventKind::ScopeRetried { step: instance.id.clone(), failure, retry_at });
            }
            None => self.fail_step(instance, failure),
        }
    }

    pub(super) fn is_stopping(&self, instance: &Instance<'d>) -> bool {
        // While the run needs attention, its steps may not start either. That does not mean that
        // they are being stopped.
        let is_put_off =
            instance.scope.is_none() && self.is_held_back(instance) && matches!(self.phase(&None), Phase::Forward | Phase::Observing);
        !self.draft.may_begin(instance) && !is_put_off
    }

    fn child_output(&self, instance: &Instance<'d>, value: Option<&Payload>) -> Result<Option<Payload>, Failure> {
        let PlannedKind::Workflow(PlannedChild { output: Some(template), .. }) = &instance.step.kind else { return Ok(value.cloned()) };
        self.draft.begin_step();
        let value = self.draft.parse(value, "the output of the child").map_err(|reason| reserved(failure_type::EXPRESSION, reason))?;
        let given = Value::Object(Map::from_iter([("output".to_owned(), (*value).clone())]));
        output(template.0.render(&View { given: Some(Arc::new(given)), ..self.draft.view(instance) }), "workflow.output").map(Some)
    }
}
