//! Objectives: the rules for counting good and bad runs, and for when an error budget is spent.
//!
//! The window of an objective is divided into parts. For each part, the shards count good runs with one [`Meter`] and
//! bad runs with another. A meter ends when its part leaves the window. So the count for an objective is the sum of
//! its meters that have not ended.
//!
//! Invariant: group 0 decides with [`Count::is_spent`], so that rule must never change: all replicas must decide
//! alike.

use std::time::Duration;

use quorus_engine::{Millis, RunInfo, Timestamp};
use quorus_language::{DEFAULT_NAMESPACE, Objective};

use crate::limits::{Meter, MeterOwner};

/// The number of parts of an objective's window. One more part is counted, because the current one is not complete.
const PARTS: i64 = 24;

/// The label that marks a run as a change.
const CHANGE: &str = "change";

/// True if a run is a change, which an objective may hold back. Only the presence of the label matters, not its
/// value. So a start request can't remove a label that comes from the workflow. Child runs are not held back, because
/// their parent has already begun.
pub fn is_change(info: &RunInfo) -> bool {
    info.parent.is_none() && info.labels.contains_key(CHANGE)
}

/// The result of a run, determined by its first end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RunResult {
    /// The run succeeded, so it counts as good for the objective.
    Good,
    /// The run failed, was terminated, or needed attention.
    Bad,
}

impl RunResult {
    /// The name of the result in metrics.
    pub fn name(self) -> &'static str {
        match self {
            Self::Good => "good",
            Self::Bad => "bad",
        }
    }

    /// The result for an objective, for which a run that took too long is also bad. `took` is the duration of the
    /// run.
    pub fn under(self, objective: &Objective, took: Millis) -> Self {
        let in_time = objective.within.is_none_or(|within| Duration::from_millis(took.0) <= within);
        if in_time { self } else { Self::Bad }
    }
}

/// Namespace and name of an objective.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SloKey {
    /// The namespace of the objective and of its workflows.
    pub namespace: String,
    /// The name of the objective.
    pub name: String,
}

/// The label of a workflow or an objective in metrics: `NAMESPACE/NAME`, or only `NAME` in the default namespace.
/// Names have no slash, so labels are unique.
pub fn label(namespace: &str, name: &str) -> String {
    if namespace == DEFAULT_NAMESPACE { name.to_owned() } else { format!("{namespace}/{name}") }
}

impl SloKey {
    /// The label of the objective in metrics.
    pub fn label(&self) -> String {
        label(&self.namespace, &self.name)
    }

    /// The meter that counts a run with this result and end time.
    pub fn meter(&self, objective: &Objective, result: RunResult, time: Timestamp) -> Meter {
        let part = part(objective);
        let end = time.0.div_euclid(part).saturating_add(1).saturating_mul(part);
        self.meter_of(objective, result, Timestamp(end))
    }

    /// The meters whose sum is the number of runs with this result in the objective's window.
    pub fn meters(&self, objective: &Objective, result: RunResult, now: Timestamp) -> impl Iterator<Item = Meter> {
        let part = part(objective);
        let end = now.0.div_euclid(part).saturating_add(1).saturating_mul(part);
        (0..=PARTS).map(move |back| self.meter_of(objective, result, Timestamp(end.saturating_sub(back * part))))
    }

    /// The meter for the part of the objective's window that ends at `end`. Its unit contains the length of the window,
    /// so that changing the window starts a new count.
    fn meter_of(&self, objective: &Objective, result: RunResult, end: Timestamp) -> Meter {
        let window = Millis::of(objective.window);
        let owner = MeterOwner::Slo { namespace: self.namespace.clone(), slo: self.name.clone() };
        Meter { until: end.plus(window), owner, unit: format!("{} runs in {} ms", result.name(), window.0) }
    }
}

/// How many runs were good and bad in the window of an objective.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Count {
    /// The number of good runs.
    pub good: u64,
    /// The number of bad runs.
    pub bad: u64,
}

impl Count {
    /// The error budget: the number of bad runs with which it is spent.
    pub fn budget(self, objective: &Objective) -> u64 {
        let runs = self.good.saturating_add(self.bad);
        let tolerated = runs.saturating_mul(objective.tolerated.into()).div_ceil(1_000_000);
        tolerated.max(objective.min_bad.into()).max(1)
    }

    /// True if the budget is spent.
    pub fn is_spent(self, objective: &Objective) -> bool {
        self.bad >= self.budget(objective)
    }

    /// The remaining share of the budget, from 0 to 1.
    pub fn left(self, objective: &Objective) -> f64 {
        (1.0 - self.bad as f64 / self.budget(objective) as f64).max(0.0)
    }
}

/// The length of a part of the objective's window, in milliseconds.
fn part(objective: &Objective) -> i64 {
    (i64::try_from(objective.window.as_millis()).unwrap_or(i64::MAX) / PARTS).max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: i64 = 3_600_000;

    fn objective(percent: f64, min_bad: u32) -> Objective {
        let window = Some(prost_types::Duration { seconds: 24 * 3_600, nanos: 0 });
        Objective::of(&quorus_proto::v1::SloSpec { objective: percent, min_bad, window, ..Default::default() })
    }

    #[test]
    fn a_budget_is_spent_by_the_tolerated_share_of_bad_runs_but_not_by_a_few() {
        let objective = objective(99.5, 3);
        let is_spent = |good, bad| Count { good, bad }.is_spent(&objective);
        assert_eq!([is_spent(0, 0), is_spent(10, 2), is_spent(10, 3)], [false, false, true]);
        assert_eq!([is_spent(1_596, 4), is_spent(796, 4), is_spent(1_592, 8)], [false, true, true]);
        assert_eq!(Count { good: 1_596, bad: 4 }.budget(&objective), 8);
        assert_eq!(Count { good: 1_596, bad: 4 }.left(&objective), 0.5);
        assert_eq!(Count { good: 0, bad: 9 }.left(&objective), 0.0);
    }

    #[test]
    fn a_slow_run_is_bad_for_an_objective_about_duration() {
        let quick = Objective { within: Some(Duration::from_secs(60)), ..objective(99.0, 1) };
        let result = |result: RunResult, took| result.under(&quick, Millis(took));
        assert_eq!(result(RunResult::Good, 60_000), RunResult::Good);
        assert_eq!(result(RunResult::Good, 60_001), RunResult::Bad);
        assert_eq!(result(RunResult::Bad, 1), RunResult::Bad);
        assert_eq!(RunResult::Good.under(&objective(99.0, 1), Millis(u64::MAX)), RunResult::Good);
    }

    #[test]
    fn runs_count_until_they_leave_the_window() {
        let (objective, key) = (objective(99.0, 1), SloKey { namespace: "default".into(), name: "nightly".into() });
        let counted = key.meter(&objective, RunResult::Bad, Timestamp(100 * HOUR + 1));
        let counts = |result, now: i64| key.meters(&objective, result, Timestamp(now)).filter(|meter| *meter == counted).count();
        assert_eq!(counts(RunResult::Bad, 100 * HOUR + 1), 1);
        assert_eq!(counts(RunResult::Bad, 124 * HOUR + 1), 1, "a day later");
        assert_eq!(counts(RunResult::Bad, 125 * HOUR), 0);
        assert_eq!(counts(RunResult::Good, 100 * HOUR + 1), 0);
        let longer = Objective { window: Duration::from_secs(48 * 3_600), ..objective.clone() };
        assert!(key.meters(&longer, RunResult::Bad, Timestamp(101 * HOUR)).all(|meter| meter != counted), "another window counts anew");
        assert!(counted.until > Timestamp(124 * HOUR));
    }
}
