//! Judges the measurements of a gate or a guard. Nodes and `quorus test` use the same rules. The
//! code is pure: values and times are parameters.
//!
//! A value can be infinite, NaN (0/0) or missing. A comparison with NaN or a missing value has no
//! meaning, so a condition that depends on one neither holds nor is broken. A gate then measures
//! again, and a guard is not breached.

use std::{collections::BTreeMap, time::Duration};

use serde_json::{Number, Value};

use crate::{Failure, expr::GateCondition, failure_type};

/// Number of failed measurements in a row after which the attempt fails.
const ERRORS_MAX: u32 = 5;

/// The rules by which measurements are judged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct GateRules {
    /// Time between two measurements.
    pub interval: Duration,
    /// How long the condition must hold. For a guard: how long it must be broken.
    pub hold_for: Duration,
    /// True for a guard, which watches for a broken condition.
    pub guard: bool,
    /// True if a measurement without data is a failure.
    pub no_data_fails: bool,
}

impl GateRules {
    /// The longest time between two measurements that still counts as covered. After a longer gap
    /// nobody knows whether the condition held in between.
    fn gap_max(&self) -> Duration {
        self.interval * 2 + Duration::from_secs(30)
    }
}

/// The result of one measurement.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct GateLook {
    /// Value of each query. `None` if the query returned no data or failed.
    pub values: BTreeMap<String, Option<f64>>,
    /// Why a query failed, if one did.
    pub error: Option<String>,
}

/// What follows from the measurements so far.
#[derive(Clone, Debug, PartialEq)]
pub enum GateVerdict {
    /// Measure again after the interval.
    GoOn,
    /// The condition held long enough: the gate succeeds.
    Passed,
    /// The gate fails, or the guard is breached.
    Failed(Failure),
}

/// The conditions of a gate, and what its measurements have shown so far.
#[derive(Debug)]
pub struct GateJudge {
    rules: GateRules,
    condition: GateCondition,
    fail_if: Option<GateCondition>,
    progress: Duration,
    /// Time of the last measurement, if it counted towards `progress`.
    last: Option<Duration>,
    errors: u32,
}

/// The meaning of a single measurement.
#[derive(Clone, Debug, PartialEq)]
enum Seen {
    /// Whether the condition holds. `None` if a value is not comparable.
    Condition(Option<bool>),
    /// The condition `fail_if` is true.
    FailIf,
    /// The query with this name returned no data.
    NoData(String),
    /// A query failed for this reason.
    Error(String),
}

impl GateJudge {
    /// Compiles the conditions. `queries` has the names that they may read, or is `None` for a
    /// single query without a name. `of_run` has what they read of the run, by root. `progress` is that of an
    /// earlier attempt.
    ///
    /// # Errors
    /// Returns a description of what is wrong with the conditions.
    pub fn new(
        rules: GateRules,
        queries: Option<&[&str]>,
        condition: &str,
        fail_if: Option<&str>,
        constants: &BTreeMap<String, Value>,
        of_run: &BTreeMap<String, Value>,
        progress: Duration,
    ) -> Result<Self, String> {
        let compile = |field: &str, source: &str| {
            GateCondition::compile_in_run(source, queries, constants, of_run).map_err(|problems| {
                let what: Vec<_> = problems.iter().map(|problem| problem.message.as_str()).collect();
                format!("`{field}`: {}", what.join("; "))
            })
        };
        let fail_if = fail_if.map(|source| compile("fail_if", source)).transpose()?;
        Ok(Self { rules, condition: compile("condition", condition)?, fail_if, progress, last: None, errors: 0 })
    }

    /// The rules that this judge applies.
    pub fn rules(&self) -> &GateRules {
        &self.rules
    }

    /// How long the condition has held without a break. For a guard: how long it has been broken.
    pub fn progress(&self) -> Duration {
        self.progress
    }

    /// True if earlier measurements count towards the verdict.
    pub fn is_counting(&self) -> bool {
        self.last.is_some() || !self.progress.is_zero()
    }

    /// Adds a measurement taken at the time `at`, which must not decrease.
    pub fn look(&mut self, at: Duration, look: GateLook) -> GateVerdict {
        // A missing value is treated as NaN, since neither can be compared.
        let values: BTreeMap<String, f64> = look.values.iter().map(|(name, value)| (name.clone(), value.unwrap_or(f64::NAN))).collect();
        match self.see(&values, look) {
            Ok(seen) => self.add(at, seen, &values),
            Err(failure) => GateVerdict::Failed(failure),
        }
    }

    fn see(&self, values: &BTreeMap<String, f64>, look: GateLook) -> Result<Seen, Failure> {
        let holds = |field: &str, condition: &GateCondition| {
            condition.holds(values).map_err(|why| failure(failure_type::EXPRESSION, format!("`{field}`: {why}"), true))
        };
        // Check `fail_if` first: it may be decided by the values that are there.
        if let Some(fail_if) = &self.fail_if
            && holds("fail_if", fail_if)? == Some(true)
        {
            return Ok(Seen::FailIf);
        }
        // A failed query is reported rather than one without data.
        if let Some(why) = look.error {
            return Ok(Seen::Error(why));
        }
        match look.values.into_iter().find(|(_, value)| value.is_none()) {
            Some((query, _)) => Ok(Seen::NoData(query)),
            None => holds("condition", &self.condition).map(Seen::Condition),
        }
    }

    fn add(&mut self, at: Duration, seen: Seen, values: &BTreeMap<String, f64>) -> GateVerdict {
        if !matches!(seen, Seen::Error(_)) {
            self.errors = 0;
        }
        let counts = match seen {
            Seen::Error(why) => {
                self.errors += 1;
                // `progress` is kept, but the time until the next successful measurement does not
                // count.
                self.last = None;
                if self.errors >= ERRORS_MAX {
                    let message = format!("{} looks in a row went wrong: {why}", self.errors);
                    return GateVerdict::Failed(failure("QuorusGateUnavailable", message, false));
                }
                return GateVerdict::GoOn;
            }
            Seen::NoData(query) if self.rules.no_data_fails => {
                return GateVerdict::Failed(failure("QuorusGateNoData", format!("query `{query}` has no data"), false));
            }
            Seen::FailIf => {
                let message = format!("`fail_if` is true for {}", metric_values(values));
                return GateVerdict::Failed(failure("QuorusGateFailed", message, true));
            }
            Seen::NoData(_) => false,
            Seen::Condition(condition) => condition.is_some_and(|holds| holds != self.rules.guard),
        };
        if !counts {
            (self.progress, self.last) = (Duration::ZERO, None);
            return GateVerdict::GoOn;
        }
        if let Some(last) = self.last
            && at - last <= self.rules.gap_max()
        {
            self.progress += at - last;
        }
        self.last = Some(at);
        if self.progress < self.rules.hold_for {
            return GateVerdict::GoOn;
        }
        if !self.rules.guard {
            return GateVerdict::Passed;
        }
        let since = match self.progress.as_secs() {
            0 => "the condition is broken".to_owned(),
            seconds => format!("the condition has been broken for {seconds} s"),
        };
        let message = format!("{since}: `{}` is false for {}", self.condition.source(), metric_values(values));
        GateVerdict::Failed(failure("QuorusGuardBreached", message, true))
    }
}

/// A failure of the gate itself. It leaves no doubt, because measuring changes nothing.
fn failure(kind: &str, message: String, non_retryable: bool) -> Failure {
    Failure { kind: kind.to_owned(), message, non_retryable, nothing_done: true, ..Failure::default() }
}

/// Measured values as JSON. JSON has no NaN and no infinity, so these become the texts `NaN`,
/// `+Inf` and `-Inf`, as in the answers of Prometheus.
pub fn metric_values(values: &BTreeMap<String, f64>) -> Value {
    values.iter().map(|(name, value)| (name.clone(), metric_value(*value))).collect()
}

pub(crate) fn metric_value(value: f64) -> Value {
    match Number::from_f64(value) {
        Some(number) => Value::Number(number),
        None if value.is_nan() => "NaN".into(),
        None if value > 0.0 => "+Inf".into(),
        None => "-Inf".into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn judge(hold_s: u32, guard: bool, progress: Duration) -> GateJudge {
        let rules = GateRules { interval: SECOND, hold_for: SECOND * hold_s, guard, no_data_fails: false };
        GateJudge::new(rules, None, "value < 1.0", Some("value > 10.0"), &BTreeMap::new(), &BTreeMap::new(), progress).unwrap()
    }

    fn seen(value: Option<f64>) -> GateLook {
        GateLook { values: BTreeMap::from([("value".to_owned(), value)]), error: None }
    }

    /// Measures once per second, as the letters in `looks` say. Returns one letter for each
    /// verdict.
    fn verdicts(mut judge: GateJudge, looks: &str) -> String {
        let letter = |(second, look): (u32, char)| {
            let look = match look {
                't' => seen(Some(0.0)),
                'f' => seen(Some(2.0)),
                'x' => seen(Some(f64::INFINITY)),
                '?' => seen(Some(f64::NAN)),
                'n' => seen(None),
                _ => GateLook { error: Some("down".into()), ..seen(None) },
            };
            match judge.look(SECOND * second, look) {
                GateVerdict::GoOn => '.',
                GateVerdict::Passed => 'P',
                GateVerdict::Failed(_) => 'F',
            }
        };
        (0..).zip(looks.chars()).map(letter).collect()
    }

    #[test]
    fn a_gate_passes_when_its_condition_held_without_a_break() {
        let gate = |hold_s, looks| verdicts(judge(hold_s, false, Duration::ZERO), looks);
        assert_eq!(gate(0, "ft"), ".P", "a single look is enough");
        assert_eq!(gate(2, "ttt"), "..P");
        assert_eq!(gate(2, "ttfttt"), ".....P", "a break begins anew");
        assert_eq!(gate(2, "ttnttt"), ".....P", "so does a look without data");
        assert_eq!(gate(2, "tt?ttt"), ".....P", "and one with a value that is not a number");
        assert_eq!(gate(2, "ttett"), "....P", "an error neither counts nor breaks");
        assert_eq!(gate(2, "tx"), ".F");
    }

    #[test]
    fn what_another_node_saw_counts_and_the_time_between_does_not() {
        assert_eq!(verdicts(judge(3, false, SECOND * 2), "tt"), ".P");
        assert_eq!(verdicts(judge(3, false, SECOND * 2), "ft"), "..");
        let mut judge = judge(3, false, Duration::ZERO);
        for second in [0, 1, 100, 101] {
            assert_eq!(judge.look(SECOND * second, seen(Some(0.0))), GateVerdict::GoOn);
        }
        assert_eq!(judge.progress(), SECOND * 2);
    }

    #[test]
    fn a_guard_fails_when_its_condition_was_broken_throughout() {
        let guard = |looks| verdicts(judge(2, true, Duration::ZERO), looks);
        assert_eq!(guard("tttt"), "....");
        assert_eq!(guard("fftfff"), ".....F");
        assert_eq!(guard("ffnf"), "....", "nobody knows that it was broken throughout");
        assert_eq!(guard("ff?f"), "....", "nor with a value that is not a number");
        assert_eq!(verdicts(judge(0, true, Duration::ZERO), "t?nf"), "...F");
        let GateVerdict::Failed(failure) = judge(0, true, Duration::ZERO).look(SECOND, seen(Some(2.0))) else { panic!("not breached") };
        assert_eq!(failure.message, "the condition is broken: `value < 1.0` is false for {\"value\":2.0}");
    }

    #[test]
    fn errors_are_bounded_and_missing_data_can_be_a_failure() {
        assert_eq!(verdicts(judge(0, false, Duration::ZERO), "eeeefeeeee"), ".........F");
        let mut judge = judge(0, false, Duration::ZERO);
        judge.rules.no_data_fails = true;
        let GateVerdict::Failed(failure) = judge.look(SECOND, seen(None)) else { panic!("not a failure") };
        assert_eq!((failure.kind.as_str(), failure.non_retryable, failure.nothing_done), ("QuorusGateNoData", false, true));
        assert!(failure.message.contains("`value`"), "{failure:?}");
    }

    #[test]
    fn a_value_that_is_beyond_bounds_fails_the_gate_whatever_the_other_queries_say() {
        let rules = GateRules { interval: SECOND, ..GateRules::default() };
        let names = ["errors", "latency"];
        let looked = |look: GateLook| {
            let fail_if = Some("values.latency > 10.0 || values.errors > 5.0");
            GateJudge::new(rules, Some(&names), "values.errors < 1.0", fail_if, &BTreeMap::new(), &BTreeMap::new(), Duration::ZERO)
                .unwrap()
                .look(SECOND, look)
        };
        let look = |latency: Option<f64>| {
            let values = BTreeMap::from([("errors".to_owned(), Some(9.0)), ("latency".to_owned(), latency)]);
            GateLook { values, error: None }
        };
        for look in [look(Some(f64::NAN)), look(None), GateLook { error: Some("down".to_owned()), ..look(None) }] {
            let GateVerdict::Failed(failure) = looked(look) else { panic!("not a failure") };
            assert_eq!(failure.kind, "QuorusGateFailed");
            assert_eq!(failure.message, "`fail_if` is true for {\"errors\":9.0,\"latency\":\"NaN\"}");
        }
    }
}
