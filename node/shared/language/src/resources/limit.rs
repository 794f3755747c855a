//! Checks the fields of a limit. The command line does so before it sends a limit, and a node
//! before it stores one.

use quorus_engine::is_unit;
use quorus_proto::v1::{Budget, BudgetPer, Limit, OnLimit, budget, limit_spec::Target};
use quorus_rules::{is_name, violation};

use crate::resources::run_match::{compile_match, is_no_condition};

mod key;

pub use key::KeyTemplate;

/// Returns all mistakes in a limit, each as the name of the field and what is wrong with it.
pub fn limit_problems(limit: &Limit) -> Vec<(String, String)> {
    let mut problems = Vec::new();
    let mut must = |ok: bool, field: &str, what: &str| problems.extend(violation(ok, field, what));
    let spec = limit.spec.clone().unwrap_or_default();
    let name = limit.metadata.as_ref().map_or("", |metadata| metadata.name.as_str());
    must(is_name(name), "metadata.name", "must have 1 to 200 letters, digits, `.`, `_`, `-` or `:`");
    let bounds = spec.rate.is_some() || spec.concurrency > 0 || spec.breaker.is_some() || spec.budget.is_some();
    must(bounds, "spec", "one of rate, concurrency, breaker and budget is needed: else nothing is limited");
    must(
        spec.min_concurrency <= spec.concurrency,
        "spec.min_concurrency",
        "needs a `concurrency` that is at least as high, as its upper bound",
    );
    if let Some(budget) = &spec.budget {
        must(is_unit(&budget.unit), "spec.budget.unit", "must have 1 to 200 printable ASCII characters without spaces");
        must(budget.limit.is_finite() && budget.limit > 0.0, "spec.budget.limit", "must be a number above 0");
        must(is_shared(budget), "spec.budget.per", "must be hour, day or month: all runs share a limit");
        must(budget::OnExceeded::try_from(budget.on_exceeded).is_ok(), "spec.budget.on_exceeded", "is not one that this version knows");
    }
    if let Some(Target::Match(condition)) = &spec.target {
        match compile_match(condition) {
            _ if condition.trim().is_empty() => must(false, "spec.match", "is empty: write a condition, or \"true\" for all runs"),
            Ok(compiled) => {
                must(!is_no_condition(&compiled, condition), "spec.match", "must be true or false, as `has(run.labels.team)` is");
            }
            Err(problem) => must(false, "spec.match", &problem),
        }
    }
    must(
        spec.namespaces.iter().all(|name| name == "*" || is_name(name)),
        "spec.namespaces",
        "must have names of namespaces, or `*` for all",
    );
    if let Err(problem) = KeyTemplate::parse(&spec.key) {
        must(false, "spec.key", &problem);
    }
    let is_time = |time: Option<prost_types::Duration>| time.is_none_or(|time| std::time::Duration::try_from(time).is_ok());
    if let Some(rate) = &spec.rate {
        let is_some_time = |per: prost_types::Duration| std::time::Duration::try_from(per).is_ok_and(|per| per.as_millis() > 0);
        must(rate.count > 0, "spec.rate.count", "must be at least 1");
        must(rate.per.is_none_or(is_some_time), "spec.rate.per", "must be at least 1 ms");
    }
    if let Some(breaker) = &spec.breaker {
        must((0.0..=1.0).contains(&breaker.ratio), "spec.breaker.ratio", "must be between 0 and 1");
        let opens = breaker.failures > 0 || breaker.ratio > 0.0;
        must(opens, "spec.breaker.failures", "or breaker.ratio is needed: else it never opens");
        must(is_time(breaker.window), "spec.breaker.window", "can't be negative");
        must(is_time(breaker.open_for), "spec.breaker.open_for", "can't be negative");
    }
    must(OnLimit::try_from(spec.on_exceeded).is_ok(), "spec.on_exceeded", "is not one that this version knows");
    problems
}

fn is_shared(budget: &Budget) -> bool {
    matches!(BudgetPer::try_from(budget.per), Ok(BudgetPer::Hour | BudgetPer::Day | BudgetPer::Month))
}

#[cfg(test)]
mod tests {
    use quorus_proto::v1::{LimitSpec, Metadata, Rate};

    use super::*;

    #[test]
    fn a_limit_has_to_limit_something() {
        let metadata = Some(Metadata { name: "api".into(), ..Metadata::default() });
        let limit = |spec| Limit { metadata: metadata.clone(), spec: Some(spec), ..Limit::default() };
        let fields = |limit| limit_problems(&limit).into_iter().map(|(field, _)| field).collect::<Vec<_>>();
        assert!(fields(limit(LimitSpec { concurrency: 1, ..LimitSpec::default() })).is_empty());
        assert_eq!(fields(limit(LimitSpec::default())), ["spec"]);
        assert_eq!(fields(limit(LimitSpec { concurrency: 1, min_concurrency: 2, ..LimitSpec::default() })), ["spec.min_concurrency"]);
        let spec = LimitSpec { rate: Some(Rate::default()), key: "${steps.a}".into(), ..LimitSpec::default() };
        assert_eq!(fields(limit(spec)), ["spec.key", "spec.rate.count"]);
    }

    #[test]
    fn a_wrong_match_of_a_limit_is_refused() {
        let problems = |condition: &str| {
            let spec = LimitSpec { target: Some(Target::Match(condition.into())), concurrency: 1, ..LimitSpec::default() };
            let metadata = Some(Metadata { name: "teams".into(), ..Metadata::default() });
            limit_problems(&Limit { metadata, spec: Some(spec), ..Limit::default() })
        };
        for good in ["true", "run.namespace == 'ml'", "has(run.labels.team)"] {
            assert!(problems(good).is_empty(), "{good}");
        }
        for bad in ["", "run.namspace == 'ml'", "input.team == 'a'", "run.namespace ==", "run.labels.team", "run.workflow"] {
            assert_eq!(problems(bad).iter().map(|(field, _)| field).collect::<Vec<_>>(), ["spec.match"], "{bad}");
        }
    }
}
