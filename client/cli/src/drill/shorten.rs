//! Shortens the waits and retries of a definition, so that a drill can execute it many times.

use std::time::Duration;

use quorus_sdk::v1::{self, compensation, step::Kind, wait_step::When};

/// The type of the failures that a drill causes. It stands for a step whose attempts are used up: the step does not retry it, but
/// a container around it does.
pub(super) const FAILURE_TYPE: &str = "DrillFailure";
/// A gate can't look more often. An answer to a signal needs some time, too.
pub(super) const SECOND: Duration = Duration::from_secs(1);

/// No wait, pause or interval is longer than `max` afterwards. `answered` are the signals that the drill sends.
pub(super) fn workflow(workflow: &mut v1::Workflow, max: Duration, answered: &[&str]) {
    let Some(spec) = &mut workflow.spec else { return };
    let shorten = Shorten { max, answered };
    // A budget for all runs of an hour would be used up by the drill.
    spec.budget.take_if(|budget| !matches!(budget.per(), v1::BudgetPer::Unspecified | v1::BudgetPer::Run));
    spec.defaults.get_or_insert_default().retry.get_or_insert_default();
    shorten.defaults(&mut spec.defaults);
    let templates = spec.templates.values_mut().map(|template| &mut template.steps);
    [&mut spec.steps, &mut spec.finally, &mut spec.on_attention].into_iter().chain(templates).for_each(|steps| shorten.steps(steps));
}

struct Shorten<'a> {
    max: Duration,
    answered: &'a [&'a str],
}

impl Shorten<'_> {
    fn steps(&self, steps: &mut [v1::Step]) {
        for step in steps {
            // Gates don't take the `retry` of the defaults.
            if matches!(step.kind, Some(Kind::Gate(_))) {
                step.retry.get_or_insert_default();
            }
            self.retry(&mut step.retry);
            if matches!(step.kind, Some(Kind::Task(_) | Kind::Http(_) | Kind::Gate(_) | Kind::Emit(_))) {
                give_up_at_once(&mut step.retry);
            }
            if let Some(undo) = &mut step.compensate {
                self.retry(&mut undo.retry);
                if let Some(compensation::Kind::Gate(gate)) = &mut undo.kind {
                    self.gate(gate);
                }
            }
            match &mut step.kind {
                Some(Kind::Wait(wait)) => {
                    let fixed = if let Some(When::For(time)) = wait.when { Duration::try_from(time).ok() } else { None };
                    wait.when = fixed.unwrap_or(self.max).min(self.max).try_into().ok().map(When::For);
                }
                Some(Kind::Signal(signal)) if !self.answered.contains(&signal.name.as_str()) => {
                    if !std::mem::take(&mut step.timeout_expression).is_empty() {
                        step.timeout = self.max.try_into().ok();
                    }
                    cap(&mut step.timeout, self.max);
                }
                Some(Kind::Gate(gate)) => self.gate(gate),
                Some(Kind::Group(group)) => self.steps(&mut group.steps),
                Some(Kind::ForEach(each)) => {
                    cap(&mut each.stagger, self.max);
                    self.steps(&mut each.steps);
                }
                Some(Kind::Repeat(repeat)) => {
                    cap(&mut repeat.interval, self.max);
                    self.steps(&mut repeat.steps);
                }
                Some(Kind::Use(used)) => self.defaults(&mut used.defaults),
                _ => {}
            }
        }
    }

    fn defaults(&self, defaults: &mut Option<v1::StepDefaults>) {
        if let Some(defaults) = defaults {
            self.retry(&mut defaults.retry);
            give_up_at_once(&mut defaults.retry);
        }
    }

    fn retry(&self, retry: &mut Option<v1::RetryPolicy>) {
        let Some(retry) = retry else { return };
        retry.initial_interval = retry.initial_interval.or(SECOND.try_into().ok());
        retry.max_interval = retry.max_interval.or(self.max.try_into().ok());
        cap(&mut retry.initial_interval, self.max);
        cap(&mut retry.max_interval, self.max);
    }

    fn gate(&self, gate: &mut v1::GateStep) {
        const DEFAULT_INTERVAL: Duration = Duration::from_secs(15);
        gate.interval = gate.interval.or(DEFAULT_INTERVAL.try_into().ok());
        cap(&mut gate.interval, self.max.max(SECOND));
        cap(&mut gate.hold_for, self.max);
    }
}

fn give_up_at_once(retry: &mut Option<v1::RetryPolicy>) {
    retry.iter_mut().for_each(|retry| retry.non_retryable.push(FAILURE_TYPE.to_owned()));
}

fn cap(time: &mut Option<prost_types::Duration>, max: Duration) {
    if time.and_then(|time| Duration::try_from(time).ok()).is_some_and(|time| time > max) {
        *time = max.try_into().ok();
    }
}
