//! Simulates the executor of gates in virtual time, with scripted values. It uses the same
//! [`GateJudge`] as nodes.

use std::{collections::BTreeMap, time::Duration};

use quorus_engine::{Failure, GateCondition, GateJudge, GateLook, GateRules, GateVerdict, Millis, Outcome, Payload, metric_values};
use serde::Deserialize;
use serde_json::json;

use super::outcome::Sample;

/// Maximum number of evaluations of a gate. After this many without a decision, the gate counts as never
/// decided.
const EVALUATIONS_MAX: u64 = 100_000;

/// The input of a gate's executor, with the fields that are used here.
#[derive(Debug, Deserialize)]
struct Request {
    queries: BTreeMap<String, serde_json::Value>,
    #[serde(default)]
    single: bool,
    condition: String,
    #[serde(default)]
    fail_if: Option<String>,
    #[serde(default)]
    constants: BTreeMap<String, serde_json::Value>,
    #[serde(default)]
    of_run: BTreeMap<String, serde_json::Value>,
    interval_ms: u64,
    #[serde(default)]
    hold_for_ms: u64,
    #[serde(default)]
    no_data: String,
    #[serde(default)]
    guard: bool,
    #[serde(default)]
    breach_for_ms: u64,
}

/// Returns when and how the gate ends, counted from its first evaluation. `None` if these values
/// never decide it.
pub(super) fn look(input: Option<&Payload>, samples: &[Sample]) -> Option<(Millis, Outcome)> {
    let request = match input.map(|input| serde_json::from_slice::<Request>(&input.data)) {
        Some(Ok(request)) => request,
        Some(Err(error)) => return Some((Millis(0), refused(format!("`samples` are for gates and guards: {error}")))),
        None => return Some((Millis(0), refused("`samples` are for gates and guards".to_owned()))),
    };
    match decide(&request, samples) {
        Ok(decided) => decided,
        Err(message) => Some((Millis(0), refused(message))),
    }
}

fn decide(request: &Request, samples: &[Sample]) -> Result<Option<(Millis, Outcome)>, String> {
    let names: Vec<&str> = request.queries.keys().map(String::as_str).collect();
    let named = (!request.single).then_some(names.as_slice());
    let rules = GateRules {
        interval: Duration::from_millis(request.interval_ms),
        hold_for: Duration::from_millis(if request.guard { request.breach_for_ms } else { request.hold_for_ms }),
        guard: request.guard,
        no_data_fails: request.no_data == "fail",
    };
    let mut judge =
        GateJudge::new(rules, named, &request.condition, request.fail_if.as_deref(), &request.constants, &request.of_run, Duration::ZERO)?;
    for look in 0..EVALUATIONS_MAX {
        let at = Millis(look * request.interval_ms);
        let sample = usize::try_from(look).ok().and_then(|look| samples.get(look));
        let (sample, at_last) = (sample.or(samples.last()), sample.is_none());
        let Some(sample) = sample else { return Ok(None) };
        let values = values(sample);
        let seen = match &values {
            Some(values) => values.iter().map(|(name, value)| (name.clone(), Some(*value))).collect(),
            None => names.iter().map(|name| ((*name).to_owned(), None)).collect(),
        };
        match judge.look(Duration::from_millis(at.0), GateLook { values: seen, error: None }) {
            // The last value repeats from now on, and the judge counts nothing up. So the gate is
            // never decided.
            GateVerdict::GoOn if at_last && !judge.is_counting() => return Ok(None),
            GateVerdict::GoOn => {}
            GateVerdict::Passed => {
                let output = json!({"values": metric_values(&values.unwrap_or_default())});
                return Ok(Some((at, Outcome::Succeeded(Some(Payload::json(&output))))));
            }
            GateVerdict::Failed(failure) => return Ok(Some((at, Outcome::Failed(failure)))),
        }
    }
    Ok(None)
}

/// The values of a sample by name. `None` means that there are no data.
fn values(sample: &Sample) -> Option<BTreeMap<String, f64>> {
    match sample {
        Sample::NoData => None,
        Sample::Value(value) => Some([(GateCondition::SINGLE.to_owned(), *value)].into()),
        Sample::Values(values) => Some(values.clone()),
    }
}

fn refused(message: String) -> Outcome {
    Outcome::Failed(Failure { kind: "BadTest".to_owned(), message, non_retryable: true, nothing_done: true, ..Failure::default() })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(guard: bool) -> Payload {
        Payload::json(&json!({
            "queries": {"value": {}}, "single": true, "condition": "value < 0.05", "fail_if": "value > 1.0", "interval_ms": 10_000,
            "hold_for_ms": 20_000, "no_data": "wait", "guard": guard, "breach_for_ms": 10_000,
        }))
    }

    fn looks(guard: bool, samples: &[Option<f64>]) -> Option<(u64, String)> {
        let samples: Vec<_> = samples.iter().map(|sample| sample.map_or(Sample::NoData, Sample::Value)).collect();
        look(Some(&request(guard)), &samples).map(|(at, outcome)| match outcome {
            Outcome::Failed(failure) => (at.0, failure.kind),
            other => (at.0, other.kind().name().to_owned()),
        })
    }

    #[test]
    fn a_gate_needs_its_condition_without_a_break() {
        assert_eq!(looks(false, &[Some(0.01)]), Some((20_000, "succeeded".to_owned())));
        assert_eq!(looks(false, &[Some(0.01), Some(0.01), Some(0.5), Some(0.01)]), Some((50_000, "succeeded".to_owned())));
        assert_eq!(looks(false, &[Some(0.01), None, Some(0.01)]), Some((40_000, "succeeded".to_owned())));
        assert_eq!(looks(false, &[Some(0.01), Some(f64::NAN)]), None, "NaN never satisfies");
        assert_eq!(looks(false, &[Some(0.01), Some(2.0)]), Some((10_000, "QuorusGateFailed".to_owned())));
    }

    #[test]
    fn a_guard_needs_a_breach_without_a_break() {
        assert_eq!(looks(true, &[Some(0.01)]), None);
        assert_eq!(looks(true, &[Some(0.01), Some(0.5), Some(0.01)]), None);
        assert_eq!(looks(true, &[Some(0.01), Some(0.5)]), Some((20_000, "QuorusGuardBreached".to_owned())));
        assert_eq!(looks(true, &[Some(0.01), Some(f64::NAN)]), None, "a service without traffic breaks nothing");
    }

    #[test]
    fn a_ratio_of_nothing_is_looked_at_again_as_a_node_does() {
        let ratio = Payload::json(&json!({
            "queries": {"errors": {}, "total": {}}, "condition": "values.errors / values.total < 0.05", "interval_ms": 10_000,
        }));
        let sample = |errors: f64, total: f64| Sample::Values([("errors".to_owned(), errors), ("total".to_owned(), total)].into());
        let passed = |at: u64, samples: &[Sample]| {
            let output = json!({"values": {"errors": 1.0, "total": 100.0}});
            assert_eq!(look(Some(&ratio), samples), Some((Millis(at), Outcome::Succeeded(Some(Payload::json(&output))))));
        };
        passed(0, &[sample(1.0, 100.0)]);
        passed(20_000, &[sample(0.0, 0.0), sample(1.0, 0.0), sample(1.0, 100.0)]);
        assert_eq!(look(Some(&ratio), &[sample(0.0, 0.0)]), None);
    }

    #[test]
    fn data_that_is_missing_fails_as_on_a_node() {
        let request =
            json!({"queries": {"value": {}}, "single": true, "condition": "value < 1.0", "interval_ms": 1_000, "no_data": "fail"});
        let Some((_, Outcome::Failed(failure))) = look(Some(&Payload::json(&request)), &[Sample::NoData]) else { panic!("not a failure") };
        assert_eq!((failure.kind.as_str(), failure.non_retryable), ("QuorusGateNoData", false));
    }

    #[test]
    fn samples_are_for_gates() {
        let outcome = look(Some(&Payload::json(&json!({"command": "x"}))), &[Sample::Value(1.0)]);
        assert!(matches!(outcome, Some((Millis(0), Outcome::Failed(failure))) if failure.kind == "BadTest"));
    }
}
