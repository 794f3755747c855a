//! Writes objectives for other programs: rules for Prometheus, or OpenSLO.
//!
//! An alert fires if the share of bad runs in a long window is too high for the objective. It ends when a short
//! window shows that runs are good again. Runs are rarer than requests: a short window without any run proves
//! nothing, so the alert continues.

use std::{
    collections::BTreeMap,
    fmt::{self, Write as _},
};

use quorus_language::{DEFAULT_NAMESPACE, Objective};
use quorus_sdk::v1;
use serde_json::{Value, json};

/// The counter of runs that count for objectives.
const RUNS: &str = "quorus_slo_runs_total";
/// All windows for which the share of bad runs is recorded.
const WINDOWS: [&str; 7] = ["5m", "30m", "1h", "2h", "6h", "1d", "3d"];
/// The highest threshold for the share of bad runs. Without it, the threshold of a lax objective would be above 1,
/// and its alert would never fire.
const RATIO_MAX: f64 = 0.95;

/// A condition of an alert: in two windows, the budget is used `factor` times faster than the objective allows.
struct Burn {
    long: &'static str,
    short: &'static str,
    factor: f64,
}

const fn burn(long: &'static str, short: &'static str, factor: f64) -> Burn {
    Burn { long, short, factor }
}

/// The factors are those of the book "The Site Reliability Workbook", chapter 5.
const ALERTS: [(&str, &str, &str, [Burn; 2]); 2] = [
    ("QuorusSloBurnsFast", "page", "uses up its error budget fast", [burn("1h", "5m", 14.4), burn("6h", "30m", 6.0)]),
    ("QuorusSloBurnsSlowly", "ticket", "uses up its error budget", [burn("1d", "2h", 3.0), burn("3d", "6h", 1.0)]),
];

/// An objective, with the values that its rules are made of.
struct Rules {
    /// The label of the objective in metrics.
    label: String,
    metadata: v1::Metadata,
    spec: v1::SloSpec,
    objective: Objective,
}

impl Rules {
    fn of(slo: &v1::Slo) -> Self {
        let metadata = slo.metadata.clone().unwrap_or_default();
        let spec = slo.spec.clone().unwrap_or_default();
        let is_default = metadata.namespace.is_empty() || metadata.namespace == DEFAULT_NAMESPACE;
        let label = if is_default { metadata.name.clone() } else { format!("{}/{}", metadata.namespace, metadata.name) };
        Self { label, objective: Objective::of(&spec), metadata, spec }
    }

    /// A PromQL selector for the runs that count for the objective: those with this result, or all if `result` is
    /// empty.
    fn runs(&self, result: &str) -> String {
        let result = if result.is_empty() { String::new() } else { format!(",result={result:?}") };
        format!("{RUNS}{{slo={:?}{result}}}", self.label)
    }

    /// The number of runs in a window. Workflows in maintenance don't count.
    fn increase(&self, result: &str, window: &str) -> String {
        format!("sum by (slo) (increase({}[{window}]) unless on (workflow) quorus_maintenance == 1)", self.runs(result))
    }

    /// The condition of an alert.
    fn burns(&self, burns: &[Burn]) -> String {
        let slo = format!("{{slo={:?}}}", self.label);
        // Between two scrapes Prometheus extrapolates, so numbers of runs are not whole.
        let fewest = f64::from(self.objective.min_bad) - 0.5;
        let burns = burns.iter().map(|Burn { long, short, factor }| {
            let ratio = round((factor * self.objective.tolerated_ratio()).min(RATIO_MAX));
            format!(
                "(slo:quorus_bad_runs:ratio_{long}{slo} > {ratio} and slo:quorus_bad_runs:increase_{long}{slo} > {fewest} \
                 unless slo:quorus_bad_runs:ratio_{short}{slo} <= {ratio})"
            )
        });
        burns.collect::<Vec<_>>().join(" or ")
    }

    /// The labels of alerts: those of the objective that Prometheus accepts, and what alerts are grouped by.
    fn labels(&self, severity: &str) -> BTreeMap<String, String> {
        let is_label = |name: &str| {
            let letter = |c: char| c.is_ascii_alphabetic() || c == '_';
            name.starts_with(letter) && !name.starts_with("__") && name.chars().all(|c| letter(c) || c.is_ascii_digit())
        };
        let mut labels = self.metadata.labels.clone();
        labels.retain(|name, _| is_label(name));
        let namespace = if self.metadata.namespace.is_empty() { DEFAULT_NAMESPACE } else { &self.metadata.namespace };
        let (slo, workflow, owner) = (self.label.as_str(), self.workflows(), self.metadata.owner.as_str());
        for (name, value) in
            [("namespace", namespace), ("severity", severity), ("slo", slo), ("workflow", workflow.as_str()), ("owner", owner)]
        {
            if !value.is_empty() {
                labels.insert(name.to_owned(), value.to_owned());
            }
        }
        labels
    }

    fn workflows(&self) -> String {
        self.spec.workflows.join(",")
    }

    fn annotations(&self, summary: String, description: String) -> BTreeMap<String, String> {
        let all = [
            ("summary", summary),
            ("description", description),
            ("runbook_url", self.metadata.runbook.clone()),
            ("link", self.spec.link.clone()),
        ];
        all.into_iter().filter(|(_, text)| !text.is_empty()).map(|(name, text)| (name.to_owned(), text)).collect()
    }

    /// Writes a recording rule. The label `slo` distinguishes it from the rules of other objectives.
    fn record(&self, text: &mut String, name: &str, expression: &str) -> fmt::Result {
        let (expression, slo) = (quoted(expression), quoted(&self.label));
        writeln!(text, "      - record: slo:quorus_bad_runs:{name}\n        expr: {expression}\n        labels: {{slo: {slo}}}")
    }

    fn write(&self, text: &mut String) -> fmt::Result {
        writeln!(text, "  - name: {}\n    rules:", quoted(&format!("quorus-slo-{}", self.label)))?;
        for window in WINDOWS {
            let (bad, all) = (self.increase("bad", window), self.increase("", window));
            self.record(text, &format!("ratio_{window}"), &format!("{bad} / {all}"))?;
            if ALERTS.iter().any(|(.., burns)| burns.iter().any(|burn| burn.long == window)) {
                self.record(text, &format!("increase_{window}"), &bad)?;
            }
        }
        for (name, severity, what, burns) in &ALERTS {
            let (percent, window) = (self.spec.objective, quorus_language::format_duration(&window(&self.objective)));
            let summary = format!("{} {what}", self.label);
            let description = format!(
                "{{{{ $value | humanizePercentage }}}} of the runs of {} were bad. The objective is that {percent}% are good in {window}.",
                self.workflows()
            );
            alert(text, name, &self.burns(burns), "0s", &self.labels(severity), &self.annotations(summary, description))?;
        }
        let summary = format!("{} has no data", self.label);
        let description = "No node of the cluster is scraped, or the objective was deleted. Without data it looks as if all were well.";
        let annotations = self.annotations(summary, description.to_owned());
        alert(text, "QuorusSloWithoutData", &format!("absent({})", self.runs("")), "15m", &self.labels("ticket"), &annotations)
    }
}

/// Writes recording rules and alerts for Prometheus.
pub(super) fn prometheus(slos: &[v1::Slo]) -> String {
    let mut text = "# Written by `quorus slo rules`.\ngroups:\n".to_owned();
    for slo in slos {
        // Writing to a text can't fail.
        let _ = Rules::of(slo).write(&mut text);
    }
    text
}

/// The objectives in the format of openslo.com, version 1.
pub(super) fn openslo(slos: &[v1::Slo]) -> Vec<Value> {
    let one = |slo: &v1::Slo| {
        let rules = Rules::of(slo);
        let metric = |result| {
            let query = format!("sum({})", rules.runs(result));
            json!({"metricSource": {"type": "Prometheus", "spec": {"query": query}}})
        };
        let name = rules.label.replace('/', "-");
        json!({
            "apiVersion": "openslo/v1",
            "kind": "SLO",
            "metadata": {"name": name, "displayName": rules.label},
            "spec": {
                "description": rules.metadata.description,
                "service": rules.workflows(),
                "indicator": {
                    "metadata": {"name": format!("{name}-runs")},
                    "spec": {"ratioMetric": {"counter": true, "good": metric("good"), "total": metric("")}},
                },
                "timeWindow": [{"duration": quorus_language::format_duration(&window(&rules.objective)), "isRolling": true}],
                "budgetingMethod": "Occurrences",
                "objectives": [{"displayName": "good runs", "target": round(1.0 - rules.objective.tolerated_ratio())}],
            },
        })
    };
    slos.iter().map(one).collect()
}

fn alert(
    text: &mut String,
    name: &str,
    expression: &str,
    lasts: &str,
    labels: &BTreeMap<String, String>,
    annotations: &BTreeMap<String, String>,
) -> fmt::Result {
    writeln!(text, "      - alert: {name}\n        expr: {}\n        for: {lasts}", quoted(expression))?;
    for (what, entries) in [("labels", labels), ("annotations", annotations)] {
        writeln!(text, "        {what}:")?;
        for (name, value) in entries {
            writeln!(text, "          {name}: {}", quoted(value))?;
        }
    }
    Ok(())
}

/// A text in JSON, which is also YAML.
fn quoted(text: &str) -> String {
    Value::from(text).to_string()
}

fn window(objective: &Objective) -> prost_types::Duration {
    // The window has at most 90 days.
    objective.window.try_into().unwrap_or_default()
}

/// Rounds a share of runs to six decimal places, the precision of objectives.
fn round(ratio: f64) -> f64 {
    (ratio * 1e9).round() / 1e9
}

#[cfg(test)]
mod tests {
    use super::*;

    fn slo(spec: v1::SloSpec) -> v1::Slo {
        let labels = [("team", "platform"), ("quorus.dev/set", "shop")].map(|(name, value)| (name.to_owned(), value.to_owned()));
        let metadata = v1::Metadata { name: "success".into(), namespace: "shop".into(), labels: labels.into(), ..Default::default() };
        v1::Slo { metadata: Some(metadata), spec: Some(v1::SloSpec { workflows: vec!["pay".into()], ..spec }), ..Default::default() }
    }

    #[test]
    fn alerts_have_the_labels_that_prometheus_accepts() {
        let labels = Rules::of(&slo(v1::SloSpec::default())).labels("page");
        let labels: Vec<_> = labels.iter().map(|(name, value)| format!("{name}={value}")).collect();
        assert_eq!(labels, ["namespace=shop", "severity=page", "slo=shop/success", "team=platform", "workflow=pay"]);
    }

    #[test]
    fn a_lax_objective_still_alerts_when_all_runs_fail() {
        let condition = |objective| Rules::of(&slo(v1::SloSpec { objective, ..Default::default() })).burns(&[burn("1h", "5m", 14.4)]);
        assert!(condition(99.5).starts_with("(slo:quorus_bad_runs:ratio_1h{slo=\"shop/success\"} > 0.072 and "), "{}", condition(99.5));
        assert!(condition(80.0).ends_with("ratio_5m{slo=\"shop/success\"} <= 0.95)"), "{}", condition(80.0));
    }
}
