//! Usual durations of runs and steps, and how a run compares with them. Pure.
//!
//! A step is measured from when it is ready until it ends. So the longest path through the steps is as long as the run.

mod forecast;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use quorus_engine::{Millis, Plan, PlannedKind, PlannedStep, Role, StepId, StepState, StepStatus, Timestamp, times_usual};
use quorus_node_request::wire::{from_proto, to_proto};
use quorus_node_state::store::LoadedRun;
use quorus_proto::v1;

/// With fewer measured durations, there is no usual one.
const SAMPLES_MIN: usize = 10;
/// The number of steps of a workflow that are measured, beside those whose timeouts need it.
const MEASURED_STEPS_MAX: usize = 200;
/// A run or step is unusually long beyond this many times its p95.
const UNUSUAL_FACTOR: f64 = 2.0;

/// The shortest time limit that follows a usual duration. A change of the leader can delay an outcome by seconds.
const ATTEMPT_TIMEOUT_MIN: Millis = Millis(5_000);

/// A step has no usual attempt while most of its last this many executions had several. It may have become slower, and only
/// attempts without a learned limit can show that.
const RECENT_RUNS: usize = 5;

/// The usual duration of a run or a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Usual {
    median: Millis,
    pub(super) p95: Millis,
    samples: usize,
}

/// What became of a step in an earlier run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum StepTime {
    Took(Millis),
    /// The first attempt succeeded. `attempt` is without the wait for a worker.
    OneAttempt {
        took: Millis,
        attempt: Millis,
    },
    Skipped,
    /// The run did not have the step, or did not reach its end.
    Unknown,
}

/// The usual durations of a workflow's runs and of their steps.
#[derive(Debug)]
pub(super) struct UsualDurations {
    run: Usual,
    steps: BTreeMap<StepId, UsualStep>,
}

#[derive(Clone, Copy, Debug)]
struct UsualStep {
    /// In the runs that executed the step.
    executed: Option<Usual>,
    /// In all runs that had the step. A skipped step counts as zero. This is what to expect before the step begins.
    planned: Option<Usual>,
    /// Of first attempts that succeeded. Attempts that hang would otherwise raise their own time limit.
    attempt: Option<Usual>,
}

impl Usual {
    /// Median and p95 by nearest rank, so each is a duration that occurred.
    fn of(mut samples: Vec<Millis>) -> Option<Self> {
        samples.sort_unstable();
        let percentile = |percent: usize| samples[(samples.len() * percent).div_ceil(100) - 1];
        (samples.len() >= SAMPLES_MIN).then(|| Self { median: percentile(50), p95: percentile(95), samples: samples.len() })
    }

    /// The usual duration of these runs, which have ended.
    pub(super) fn of_runs(runs: &[v1::Run]) -> Option<Self> {
        let took = |run: &v1::Run| between(run.started_at.as_ref().map(from_proto::time), run.ended_at.as_ref().map(from_proto::time));
        Self::of(runs.iter().filter_map(took).collect())
    }

    fn is_exceeded_by(self, elapsed: Millis) -> bool {
        elapsed > times_usual(self.p95, UNUSUAL_FACTOR)
    }

    fn to_proto(self) -> v1::UsualDuration {
        let runs = u32::try_from(self.samples).unwrap_or(u32::MAX);
        v1::UsualDuration { median: Some(duration(self.median)), p95: Some(duration(self.p95)), runs }
    }
}

impl StepTime {
    /// `took` is `None` for a step that ended in the decision in which it became ready, such as `set`.
    pub(super) fn new(status: StepStatus, took: Option<Millis>) -> Self {
        match status {
            StepStatus::Succeeded | StepStatus::Failed => Self::Took(took.unwrap_or_default()),
            StepStatus::Skipped => Self::Skipped,
            _ => Self::Unknown,
        }
    }

    /// Like [`Self::new`], for a step that has had this many attempts, which took `executed` from the first lease to the end.
    pub(super) fn with_attempts(status: StepStatus, took: Option<Millis>, attempts: u32, executed: Option<Millis>) -> Self {
        match (status, attempts, took.zip(executed)) {
            (StepStatus::Succeeded, 1, Some((took, attempt))) => Self::OneAttempt { took, attempt },
            _ => Self::new(status, took),
        }
    }
}

impl UsualDurations {
    /// `times` has a row for each earlier run, newest first, with a column for each of `steps`.
    pub(super) fn new(run: Usual, steps: &[StepId], times: &[Vec<StepTime>]) -> Self {
        let usual = |column: usize, skipped: Option<Millis>| {
            let samples = times.iter().filter_map(|row| match row.get(column)? {
                StepTime::Took(took) | StepTime::OneAttempt { took, .. } => Some(*took),
                StepTime::Skipped => skipped,
                StepTime::Unknown => None,
            });
            Usual::of(samples.collect())
        };
        let attempt = |time: &StepTime| if let StepTime::OneAttempt { attempt, .. } = time { Some(*attempt) } else { None };
        let is_mostly_repeated = |column: usize| {
            let executed =
                times.iter().filter_map(|row| row.get(column)).filter(|time| !matches!(time, StepTime::Skipped | StepTime::Unknown));
            executed.take(RECENT_RUNS).filter(|time| attempt(time).is_none()).count() > RECENT_RUNS / 2
        };
        let of_step = |column: usize| UsualStep {
            executed: usual(column, None),
            planned: usual(column, Some(Millis(0))),
            attempt: Usual::of(times.iter().filter_map(|row| attempt(row.get(column)?)).collect()).filter(|_| !is_mostly_repeated(column)),
        };
        Self { run, steps: steps.iter().enumerate().map(|(column, id)| (id.clone(), of_step(column))).collect() }
    }

    /// The time limits of the first attempts of steps with `attempt_timeout_times_usual`.
    pub(super) fn attempt_timeouts(&self, plan: &Plan) -> BTreeMap<String, Millis> {
        let of_step = |step: &PlannedStep| {
            let (times, usual) = (step.attempt_timeout_times_usual?, self.steps.get(&step.id)?.attempt?);
            Some((step.id.to_string(), times_usual(usual.p95, times).max(ATTEMPT_TIMEOUT_MIN)))
        };
        plan.steps.iter().filter_map(of_step).collect()
    }

    /// See [`super::earliest_end`].
    pub(super) fn earliest_end(&self, plan: &Plan, run: &LoadedRun, now: Timestamp) -> Timestamp {
        now.plus(Millis(forecast::least_time_left(self, plan, run, now).median))
    }

    /// Compares a run, as it is at `now`, with the usual durations.
    pub(super) fn compare(&self, plan: &Plan, run: &LoadedRun, now: Timestamp) -> v1::Baseline {
        let now = run.head.ended_at.unwrap_or(now);
        let of_step = |step: &PlannedStep| {
            let usual = self.steps.get(&step.id)?.executed?;
            let state = run.steps.get(&step.id);
            let elapsed = state.and_then(|state| elapsed(state, now));
            Some(v1::StepBaseline {
                step: step.id.to_string(),
                usual: Some(usual.to_proto()),
                elapsed: elapsed.map(duration),
                unusually_long: elapsed.is_some_and(|elapsed| usual.is_exceeded_by(elapsed)),
                ended: state.is_some_and(|state| state.status.is_final()),
            })
        };
        let took = between(Some(run.head.started_at), Some(now)).unwrap_or_default();
        let mut baseline = v1::Baseline {
            usual: Some(self.run.to_proto()),
            elapsed: Some(duration(took)),
            unusually_long: self.run.is_exceeded_by(took),
            steps: plan.steps.iter().filter_map(of_step).collect(),
            ..v1::Baseline::default()
        };
        if !run.head.status.is_final() {
            match forecast::time_left(self, plan, run, now) {
                Ok(left) => {
                    baseline.expected_end = Some(to_proto::time(now.plus(Millis(left.median))));
                    baseline.expected_end_p95 = Some(to_proto::time(now.plus(Millis(left.p95))));
                }
                Err(why) => baseline.end_unknown = why,
            }
        }
        baseline
    }
}

/// The steps that get a usual duration: those that a successful run executes at most once. A loop is measured as a whole.
pub(super) fn measured_steps(plan: &Plan) -> Vec<StepId> {
    let is_in_loop = |step: &PlannedStep| {
        let mut around = std::iter::successors(step.parent, |index| plan.steps[*index].parent);
        around.any(|index| !matches!(plan.steps[index].kind, PlannedKind::Group(_)))
    };
    let measured = plan.steps.iter().filter(|step| matches!(step.role, Role::Body | Role::Finally) && !is_in_loop(step));
    let is_measured = |(place, step): &(usize, &PlannedStep)| *place < MEASURED_STEPS_MAX || step.attempt_timeout_times_usual.is_some();
    measured.enumerate().filter(is_measured).map(|(_, step)| step.id.clone()).collect()
}

/// The time from one instant to another; zero if a clock was set back in between.
pub(super) fn between(from: Option<Timestamp>, to: Option<Timestamp>) -> Option<Millis> {
    Some(Millis(u64::try_from(to?.0.saturating_sub(from?.0)).unwrap_or(0)))
}

/// How long a step has taken; `None` if it has not begun.
fn elapsed(state: &StepState, now: Timestamp) -> Option<Millis> {
    between(state.ready_at, state.ended_at.or(Some(now)))
}

fn duration(millis: Millis) -> prost_types::Duration {
    prost_types::Duration::try_from(std::time::Duration::from_millis(millis.0)).unwrap_or_default()
}
