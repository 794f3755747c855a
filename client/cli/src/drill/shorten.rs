//! Shortens the waits and retries of a definition, so that a drill can execute it many times.

use std::time::{Duration, SystemTime};

use quorus_language::applying::Definition;
use quorus_sdk::v1::{self, any_definition, compensation, journal_wait, step::Kind, task_suspended::Time, wait_step::When};

/// The type of the failures that a drill causes. It stands for a step whose attempts are used up: the step does not retry it, but
/// a container around it does.
pub(super) const FAILURE_TYPE: &str = "DrillFailure";
/// A gate can't look more often. An answer to a signal needs some time, too.
const SECOND: Duration = Duration::from_secs(1);
/// The drill has to see a step wait, so that it can cancel the run then.
const WAIT_MIN: Duration = Duration::from_millis(150);
/// The concurrency of a limit that has none.
const NO_LIMIT: u32 = 1_000;

/// No wait, pause or interval is longer than `max` afterwards. `answered` are the signals that the drill sends.
pub(super) fn workflow(workflow: &mut v1::Workflow, max: Duration, answered: &[&str]) {
    let Some(spec) = &mut workflow.spec else { return };
    let shorten = Shorten { max, answered, is_in_race: false };
    // A budget for all runs of an hour would be used up by the drill.
    spec.budget.take_if(|budget| !matches!(budget.per(), v1::BudgetPer::Unspecified | v1::BudgetPer::Run));
    spec.defaults.get_or_insert_default().retry.get_or_insert_default();
    shorten.defaults(&mut spec.defaults);
    let templates = spec.templates.values_mut().map(|template| &mut template.steps);
    [&mut spec.steps, &mut spec.finally, &mut spec.on_attention].into_iter().chain(templates).for_each(|steps| shorten.steps(steps));
}

/// Leaves only the concurrency of a limit. The runs of a drill would use up a rate or a budget, and open a breaker.
pub(super) fn limit(definition: &mut Definition) {
    if let Some(any_definition::Definition::Limit(mut limit)) = definition.any().definition
        && let Some(spec) = &mut limit.spec
    {
        (spec.rate, spec.budget, spec.breaker, spec.min_concurrency) = (None, None, None, 0);
        if spec.concurrency == 0 {
            spec.concurrency = NO_LIMIT;
        }
        *definition = Definition::of(&limit);
    }
}

#[derive(Clone, Copy)]
struct Shorten<'a> {
    /// A shorter wait would win the race.
    is_in_race: bool,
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
                Some(Kind::Wait(_) | Kind::Signal(_)) if self.is_in_race => {}
                Some(Kind::Wait(wait)) => {
                    let fixed = if let Some(When::For(time)) = wait.when { Duration::try_from(time).ok() } else { None };
                    wait.when = fixed.unwrap_or(self.max).min(self.max).max(WAIT_MIN).try_into().ok().map(When::For);
                }
                Some(Kind::Signal(signal)) if !self.answered.contains(&signal.name.as_str()) => {
                    if !std::mem::take(&mut step.timeout_expression).is_empty() {
                        step.timeout = self.max.max(WAIT_MIN).try_into().ok();
                    }
                    cap(&mut step.timeout, self.max.max(WAIT_MIN));
                }
                Some(Kind::Gate(gate)) => self.gate(gate),
                Some(Kind::Group(group)) => Self { is_in_race: self.is_in_race || group.race, ..*self }.steps(&mut group.steps),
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

/// Shortens the wait of a durable function. Of several waits, only the first to end is shortened, so that it still is the first.
pub(super) fn suspension(wait: &mut v1::TaskSuspended, max: Duration) {
    // The timeout of a child run must not win only because of the drill.
    let mut several = wait.waits.as_mut().filter(|several| several.children.is_empty());
    let several = several.as_mut().map_or(&mut [][..], |several| &mut several.waits);
    let has_signals = !wait.signals.is_empty() || several.iter().any(|wait| !wait.signals.is_empty());
    let max_ms = u64::try_from(if has_signals { max.max(SECOND) } else { max }.as_millis()).unwrap_or(u64::MAX);
    let ms_until = |until| {
        let left = SystemTime::try_from(until).ok().and_then(|until| until.duration_since(SystemTime::now()).ok());
        u64::try_from(left.unwrap_or_default().as_millis()).unwrap_or(u64::MAX)
    };
    let timed = several.iter_mut().filter_map(|wait| match wait.time? {
        journal_wait::Time::ForMs(ms) => Some((ms, wait)),
        journal_wait::Time::Until(until) => Some((ms_until(until), wait)),
    });
    if let Some((_, first)) = timed.min_by_key(|(ms, _)| *ms).filter(|(ms, _)| *ms > max_ms) {
        first.time = Some(journal_wait::Time::ForMs(max_ms));
    }
    let ms = match wait.time {
        Some(Time::ForMs(ms)) => ms,
        Some(Time::Until(until)) => ms_until(until),
        None => return,
    };
    if ms > max_ms {
        wait.time = Some(Time::ForMs(max_ms));
    }
}
