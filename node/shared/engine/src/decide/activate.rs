//! Starts a step that became ready.

use serde_json::{Value, json};

use super::{Decider, End, permanent, task::schedule::GenerationStart};
use crate::{
    EvaluationError, EventKind, Failure, Millis, Payload, Phase, PlannedFail, PlannedKind, PlannedTask, PlannedTemplate, PlannedWait,
    Route, RunOn, SkipCause, StepStatus, Timestamp,
    expr::{format_timestamp, parse_millis, parse_timestamp},
    failure_type,
    run::{Instance, States, Verdict, WithoutWriteOnly, verdict},
};

/// What a new generation of a step keeps, see [`EventKind::StepReopened`].
#[derive(Clone, Copy, Default)]
pub(super) struct Keeps {
    pub(super) doubt: bool,
    pub(super) child: bool,
    pub(super) journal: bool,
}

impl<'d> Decider<'_, 'd, '_> {
    /// Starts a step, an item or a compensation, unless its dependencies or its `if` say that it is
    /// skipped.
    pub(super) fn activate(&mut self, instance: &Instance<'d>) {
        let step = instance.step;
        self.open_generation(instance);
        self.draft.begin_step();
        if instance.item.is_some() {
            return self.start_item(instance);
        }
        if instance.is_child_compensation() {
            return self.request_child_compensation(instance);
        }
        if self.is_behind_stop(instance) {
            return self.end_stopped(instance, None);
        }
        if let Verdict::Skip(cause) = self.verdict(instance) {
            return self.end(instance, End { skip: Some(cause), ..End::of(StepStatus::Skipped) });
        }
        if self.is_only_observed(instance) || self.has_lost(instance) || self.is_too_late(instance) {
            return self.end(instance, End::of(StepStatus::Cancelled));
        }
        match step.condition.as_ref().map(|condition| condition.evaluate_bool(&self.draft.view(instance))) {
            Some(Ok(false)) => return self.end(instance, End { skip: Some(SkipCause::If), ..End::of(StepStatus::Skipped) }),
            Some(Err(error)) => return self.fail_step(instance, error.into_failure("if")),
            Some(Ok(true)) | None => {}
        }
        match self.planned_timeout(instance) {
            Ok(_) => self.execute(instance),
            Err(failure) => self.fail_step(instance, failure),
        }
    }

    fn execute(&mut self, instance: &Instance<'d>) {
        let step = instance.step;
        let step_deadline = self.step_deadline(instance);
        match &step.kind {
            PlannedKind::Set(value) => match self.render(instance, value, "set") {
                Ok(output) => self.succeed(instance, Some(output)),
                Err(failure) => self.fail_step(instance, failure),
            },
            PlannedKind::Wait(wait) => match self.wake_time(instance, wait) {
                Ok(until) if until <= self.context.now => self.succeed(instance, None),
                Ok(until) if self.is_dry_run() => {
                    self.skip_in_dry_run(instance, Some(json!({"kind": "wait", "with": {"until": format_timestamp(until)}})));
                }
                Ok(until) => self.push(EventKind::StepWaiting { step: instance.id.clone(), until, step_deadline }),
                Err(failure) => self.fail_step(instance, failure),
            },
            PlannedKind::Task(task) => match self.begin_task(instance, task) {
                Ok(first) => self.schedule(instance, task, GenerationStart { step_deadline, ..first }),
                Err(failure) => self.fail_step(instance, failure),
            },
            PlannedKind::Signal(signal) if self.is_dry_run() => {
                self.skip_in_dry_run(instance, Some(json!({"kind": "signal", "name": signal.name})));
            }
            PlannedKind::Approval(approval) if self.is_dry_run() => {
                let with = json!({"approvers": approval.approvers, "required": approval.required});
                self.skip_in_dry_run(instance, Some(json!({"kind": "approval", "with": with})));
            }
            PlannedKind::Signal(signal) => self.await_signal(instance, signal, step_deadline),
            PlannedKind::Approval(_) => self.push(EventKind::StepAwaiting { step: instance.id.clone(), step_deadline, restores: 0 }),
            PlannedKind::Group(_) | PlannedKind::ForEach(_) | PlannedKind::Repeat(_) => self.start_scope(instance),
            PlannedKind::Workflow(child) => self.request_child(instance, child),
            PlannedKind::Fail(fail) => {
                let failure = self.failure_of(instance, fail).unwrap_or_else(|failure| failure);
                self.fail_step(instance, failure);
            }
        }
    }

    /// Resets the entry of the step if it is left over from an earlier generation.
    pub(super) fn open_generation(&mut self, instance: &Instance<'d>) {
        let Some(epoch) = self.draft.epoch(instance) else { return };
        let (generation, is_bound) = match self.draft.entry(&instance.id) {
            Some(state) if state.epoch == epoch => return,
            Some(state) => (state.generation + 1, state.no_return),
            None if epoch == 0 => return,
            None => (0, false),
        };
        self.begin_anew(instance, generation, epoch, Keeps { doubt: is_bound, ..Keeps::default() });
    }

    /// Resets the entry of a step for a new generation. A step that is past a point of no return
    /// stays past it, although the reset event clears the mark.
    pub(super) fn begin_anew(&mut self, instance: &Instance<'d>, generation: u32, epoch: u32, keeps: Keeps) {
        let is_bound = self.draft.index.bound.contains(&instance.id);
        let Keeps { doubt: in_doubt, child: keeps_child, journal: keeps_journal } = keeps;
        self.push(EventKind::StepReopened { step: instance.id.clone(), generation, epoch, in_doubt, keeps_child, keeps_journal });
        if is_bound {
            self.pass_no_return(instance);
        }
    }

    /// Whether the step is executed or skipped, decided from the outcomes of its dependencies.
    pub(super) fn verdict(&self, instance: &Instance<'d>) -> Verdict {
        let plan = self.draft.run.plan();
        let nothing = crate::StepState::default();
        let needs = instance.step.needs.iter().map(|need| {
            let id = crate::run::in_scope(&instance.scope, &plan.steps[need.index]);
            (need.accept, self.draft.entry(&id).unwrap_or(&nothing))
        });
        verdict(instance.step.run_on, needs)
    }

    /// True if the step may not start because its scope has failed: from then on only steps that
    /// observe the failure start.
    fn is_only_observed(&self, instance: &Instance<'d>) -> bool {
        instance.is_body() && instance.step.run_on == RunOn::Success && self.phase(&instance.scope) == Phase::Observing
    }

    /// When the step times out. The time counts from when the step first became ready.
    pub(super) fn step_deadline(&self, instance: &Instance<'d>) -> Option<Timestamp> {
        let ready_at = self.draft.current(instance).and_then(|state| state.ready_at).unwrap_or(self.context.now);
        self.step_timeout(instance).map(|timeout| ready_at.plus(timeout))
    }

    /// The `timeout` of a step. A computed one is the same in each try.
    pub(super) fn planned_timeout(&self, instance: &Instance<'d>) -> Result<Option<Millis>, Failure> {
        let Some(expression) = instance.step.computed_timeout.as_ref().filter(|_| instance.item.is_none()) else {
            return Ok(instance.step.timeout);
        };
        let value = expression.evaluate(&self.draft.view_when_ready(instance)).map_err(|error| error.into_failure("timeout"))?;
        let timeout = value.as_str().and_then(parse_millis).filter(|timeout| timeout.0 > 0);
        timeout
            .map(Some)
            .ok_or_else(|| permanent(failure_type::EXPRESSION, "timeout: the value is not a duration above zero, such as \"90s\""))
    }

    /// Renders a template to a value that becomes an output.
    pub(super) fn render(&self, instance: &Instance<'d>, template: &PlannedTemplate, what: &str) -> Result<Payload, Failure> {
        let output = output(template.0.render(&self.draft.view(instance)), what)?;
        if instance.goes_forward() && !self.can_keep(Some(&output)) {
            return Err(Failure { nothing_done: true, ..self.run_too_large("value") });
        }
        Ok(output)
    }

    /// Evaluates what a task keeps for all its attempts, and lets the policies judge that.
    fn begin_task(&mut self, instance: &Instance<'d>, task: &PlannedTask) -> Result<GenerationStart, Failure> {
        let input = self.input(instance, task)?;
        let route = self.route(instance, task)?;
        self.judge(instance, input.as_ref(), route.as_deref())?;
        Ok(GenerationStart { input, route, step_deadline: None })
    }

    fn route(&self, instance: &Instance<'d>, task: &PlannedTask) -> Result<Option<Box<Route>>, Failure> {
        let Some(planned) = &task.route else { return Ok(None) };
        let has_write_only = self.draft.run.plan().input_schema.as_ref().is_some_and(crate::has_write_only);
        let refuse = |message: String| permanent(failure_type::EXPRESSION, &message);
        let route = planned.evaluate(
            |field| {
                let value = field.template.render(&self.draft.view(instance)).map_err(|error| error.into_failure(&field.path))?;
                // Everybody who may see a run sees its queues and selectors.
                if has_write_only && field.template.render(&WithoutWriteOnly(self.draft.view(instance))).ok().as_ref() != Some(&value) {
                    return Err(refuse(format!("{}: the value depends on a part of the input with `writeOnly`", field.path)));
                }
                Ok(value)
            },
            refuse,
        )?;
        Ok(Some(Box::new(route)))
    }

    fn input(&self, instance: &Instance<'d>, task: &PlannedTask) -> Result<Option<Payload>, Failure> {
        let Some(with) = &task.with else {
            // An earlier generation's input may still be stored for its compensation. Record an
            // explicit null then, so that this generation does not get that input.
            let is_given = self.draft.current(instance).is_some_and(|state| state.input.is_some());
            return Ok(is_given.then(|| Payload::json(&Value::Null)));
        };
        let field = task.builtin.map_or("with", crate::BuiltIn::kind);
        let input = with.render_payload(&self.draft.view(instance)).map_err(|error| error.into_failure(field))?;
        let input = Some(bounded_input(input, field)?);
        if instance.goes_forward() && !self.can_keep(input.as_ref()) {
            return Err(Failure { nothing_done: true, ..self.run_too_large("input") });
        }
        Ok(input)
    }

    fn wake_time(&self, instance: &Instance<'d>, wait: &PlannedWait) -> Result<Timestamp, Failure> {
        let view = self.draft.view(instance);
        match wait {
            PlannedWait::For(duration) => Ok(self.context.now.plus(*duration)),
            PlannedWait::ForExpression(expression) => {
                let value = expression.0.evaluate(&view).map_err(|error| error.into_failure("wait.for"))?;
                let duration = value.as_str().and_then(parse_millis);
                duration
                    .map(|duration| self.context.now.plus(duration))
                    .ok_or_else(|| permanent(failure_type::EXPRESSION, "wait.for: the value is not a duration such as \"90s\""))
            }
            PlannedWait::Until(template) => {
                let value = template.0.render(&view).map_err(|error| error.into_failure("wait.until"))?;
                value
                    .as_str()
                    .and_then(parse_timestamp)
                    .ok_or_else(|| permanent(failure_type::EXPRESSION, "wait.until: the value is not an RFC 3339 time"))
            }
        }
    }

    fn failure_of(&self, instance: &Instance<'d>, fail: &PlannedFail) -> Result<Failure, Failure> {
        let view = self.draft.view(instance);
        let text = |template: &PlannedTemplate, what: &str| match template.0.render(&view) {
            Ok(Value::String(text)) => Ok(text),
            Ok(other) => Ok(other.to_string()),
            Err(error) => Err(error.into_failure(what)),
        };
        let (kind, message) = (text(&fail.failure_type, "fail.type")?, text(&fail.message, "fail.message")?);
        Ok(permanent(&kind, &message))
    }
}

/// Serializes a value that becomes an output. Fails if the value is too large.
pub(super) fn output(value: Result<Value, EvaluationError>, what: &str) -> Result<Payload, Failure> {
    let too_large = || permanent(failure_type::OUTPUT_TOO_LARGE, &format!("{what}: the value is larger than 2 MiB"));
    match value.map(|value| Payload::json(&value)) {
        Ok(output) if output.data.len() <= Payload::BYTES_MAX => Ok(output),
        Ok(_) | Err(EvaluationError::TooLarge) => Err(too_large()),
        Err(error) => Err(error.into_failure(what)),
    }
}

/// Checks the size of a value that becomes the input of a step or a child run.
pub(super) fn bounded_input(input: Payload, what: &str) -> Result<Payload, Failure> {
    if input.data.len() > Payload::BYTES_MAX {
        return Err(permanent(failure_type::INPUT_TOO_LARGE, &format!("{what}: the value is larger than 2 MiB")));
    }
    Ok(input)
}
