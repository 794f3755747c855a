//! The usage of attempts: money, tokens or GPU hours, in units that the authors of a workflow
//! choose.
//!
//! An attempt always reports its total usage so far. So a repeated report changes nothing, and a
//! lost one is made up for by the next.

use std::{collections::BTreeMap, fmt};

use chrono::{DateTime, Datelike, NaiveDate};
pub use quorus_rules::is_unit;

use crate::{BudgetPer, Timestamp};

/// Amounts by unit, such as `usd` or `gpu_seconds`.
pub type Usage = BTreeMap<String, f64>;

/// Number of units that a run counts, beside those of budgets and prices. The counters are part of the run's head, which is
/// read and written with each step.
pub const UNITS_MAX: usize = 16;

/// The unit of a limit's budget that the cluster counts itself: 1 for each attempt that begins. Since format 4.
pub const ATTEMPTS_UNIT: &str = "quorus.attempts";

impl BudgetPer {
    /// The end of the hour, day or month (in UTC) that contains this time. `None` if each run has
    /// its own budget.
    pub fn ends_after(self, time: Timestamp) -> Option<Timestamp> {
        let next = |length: i64| Some(Timestamp(time.0.div_euclid(length).saturating_add(1).saturating_mul(length)));
        match self {
            Self::Run => None,
            Self::Hour => next(60 * 60 * 1000),
            Self::Day => next(24 * 60 * 60 * 1000),
            Self::Month => {
                let date = DateTime::from_timestamp_millis(time.0)?.date_naive();
                let (year, month) = if date.month() == 12 { (date.year() + 1, 1) } else { (date.year(), date.month() + 1) };
                let first = NaiveDate::from_ymd_opt(year, month, 1)?.and_time(chrono::NaiveTime::MIN);
                Some(Timestamp(first.and_utc().timestamp_millis()))
            }
        }
    }
}

/// The usage of a step's attempts.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct StepUsage {
    /// Sum over all attempts of the step.
    pub total: Usage,
    /// Number of the last attempt that reported usage.
    pub attempt: u32,
    /// Usage of that attempt alone.
    pub of_attempt: Usage,
}

impl StepUsage {
    /// The amount that this attempt has reported so far.
    pub fn of(&self, attempt: u32, unit: &str) -> f64 {
        if self.attempt == attempt { self.of_attempt.get(unit).copied().unwrap_or(0.0) } else { 0.0 }
    }

    /// Records the total usage of an attempt. Returns the increase since its last report.
    pub(crate) fn report(&mut self, attempt: u32, usage: &Usage) -> Usage {
        if self.attempt != attempt {
            self.attempt = attempt;
            self.of_attempt.clear();
        }
        let mut added = Usage::new();
        for (unit, amount) in usage {
            let before = self.of_attempt.insert(unit.clone(), *amount).unwrap_or(0.0);
            *self.total.entry(unit.clone()).or_default() += amount - before;
            added.insert(unit.clone(), amount - before);
        }
        added
    }
}

/// A budget that is used up.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Spent {
    /// Unit that the budget counts.
    pub unit: String,
    /// Amount that was used.
    pub used: f64,
    /// Amount that the budget allows, including what was added for this run.
    pub limit: f64,
    /// Since when the budget keeps attempts from starting.
    pub since: Timestamp,
}

impl fmt::Display for Spent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} of {} {} are used", rounded(self.used), rounded(self.limit), self.unit)
    }
}

/// Rounds an amount for display, so that sums of 0.1 don't show as 0.30000000000000004.
pub fn rounded(amount: f64) -> f64 {
    let scale = 1e6;
    if amount.abs() < 1e9 { (amount * scale).round() / scale } else { amount }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn usd(amount: f64) -> Usage {
        [("usd".to_owned(), amount)].into()
    }

    #[test]
    fn reports_of_an_attempt_replace_each_other_and_those_of_several_add_up() {
        let mut usage = StepUsage::default();
        assert_eq!(usage.report(1, &usd(2.0)), usd(2.0));
        assert_eq!(usage.report(1, &usd(5.0)), usd(3.0));
        assert_eq!(usage.report(1, &usd(5.0)), usd(0.0));
        assert_eq!(usage.report(2, &usd(1.0)), usd(1.0));
        assert_eq!((usage.total, usage.of_attempt), (usd(6.0), usd(1.0)));
    }

    #[test]
    fn a_budget_begins_anew_with_the_hour_the_day_and_the_month() {
        let time = |text: &str| crate::expr::parse_timestamp(text).unwrap();
        let now = time("2027-12-31T23:30:00Z");
        assert_eq!(BudgetPer::Run.ends_after(now), None);
        assert_eq!(BudgetPer::Hour.ends_after(time("2027-12-31T22:00:00Z")), Some(time("2027-12-31T23:00:00Z")));
        for per in [BudgetPer::Hour, BudgetPer::Day, BudgetPer::Month] {
            assert_eq!(per.ends_after(now), Some(time("2028-01-01T00:00:00Z")), "{per:?}");
        }
        assert_eq!(BudgetPer::Month.ends_after(time("2028-02-29T12:00:00Z")), Some(time("2028-03-01T00:00:00Z")));
    }

    #[test]
    fn a_unit_is_a_word() {
        assert!(is_unit("gpu_seconds") && is_unit("USD"));
        assert!(!is_unit("") && !is_unit("two words") && !is_unit(&"x".repeat(201)));
    }
}
