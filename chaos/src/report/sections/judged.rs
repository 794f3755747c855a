//! Renders the verdicts: invariants with their counterexamples, and the coverage.

use maud::{Html, html};
use quorus_check::{Bound, Demand, is_invariant};
use serde_json::Value;

use super::{
    super::{
        html::{table, text},
        material::{Counterexample, Invariant},
        words::{count, number},
    },
    Page, word,
};

impl Page<'_> {
    /// A table of the invariants, followed by all counterexamples.
    pub fn invariants(&self) -> Html {
        let Some(judged) = &self.material.judged else {
            return html! { section { h2 { "Verdict per invariant" } p { "Nothing was judged." } } };
        };
        let (unchecked, mut checked): (Vec<_>, Vec<_>) = judged.invariants.iter().partition(|one| one.verdict == "not_checked");
        checked
            .sort_by_key(|one| ["violated", "unknown", "valid"].iter().position(|verdict| *verdict == one.verdict).unwrap_or(usize::MAX));
        let facts = count(checked.iter().map(|one| one.checked).sum(), "fact", "facts");
        let excused = number(checked.iter().flat_map(|one| one.excused.values()).sum());
        let headers = ["Id", "What must hold", "Verdict", "Facts checked", "Facts excused", "Why"];
        html! {
            section {
                h2 { "Verdict per invariant" }
                p { (facts) " checked, " (excused) " excused." }
                (table("Verdict per invariant", &headers, checked.iter().copied().map(cells)))
                @if let Some(first) = unchecked.first() {
                    details {
                        summary { "– Not checked: " (unchecked.len()) " more invariants" }
                        p { "Each is not checked because " (first.reason) "." }
                        ul { @for one in &unchecked { li { (one.id) ": " (one.title) } } }
                    }
                }
                @for one in checked.iter().filter(|one| !one.violations.is_empty()) {
                    @let more = one.violated.saturating_sub(one.violations.len() as u64);
                    h3 {
                        (one.id) ": " (one.title)
                        @if more > 0 { " " span.soft { "(the first " (one.violations.len()) "; " (more) " more)" } }
                    }
                    @for violation in &one.violations { (self.counterexample(violation)) }
                }
            }
        }
    }

    fn counterexample(&self, violation: &Counterexample) -> Html {
        html! {
            div.counterexample {
                p {
                    b { (violation.summary) }
                    @if !violation.run.is_empty() { br; "run " a href="#runs" data-run=(violation.run) { (violation.run) } }
                    @if !violation.step.is_empty() { ", step " code { (violation.step) } }
                }
                ol {
                    @for testimony in &violation.evidence {
                        @let at = (testimony.at_us as f64 - self.series.from_us as f64) / 1e6;
                        li { time { (format!("{at:.3} s")) } " " b { (testimony.who) } ": " (testimony.said) }
                    }
                }
            }
        }
    }

    /// The counts of what the experiment did and observed, compared with the promised ones.
    pub fn coverage(&self) -> Html {
        let judged = self.material.judged.as_ref().map(|judged| &judged.coverage).unwrap_or(&Value::Null);
        let coverage = if judged.is_null() { &self.material.coverage } else { judged };
        let setup = &self.material.evidence.setup;
        // Demands on invariants are shown in the table of invariants.
        let demands = setup.expects.iter().filter(|(name, _)| !is_invariant(name));
        let demands: Vec<(Demand<'_>, u64)> = demands.map(|(name, wanted)| (Demand::of(name, setup.release_build), *wanted)).collect();
        let mut rows = Vec::new();
        flatten(coverage, "", &mut |name, value| {
            let demanded = demands.iter().find(|(demand, _)| name == demand.name || name.ends_with(&format!(".{}", demand.name)));
            let seen = value.as_u64();
            let (promised, kept) = demanded.map(|(demand, wanted)| promise(*demand, *wanted, seen)).unwrap_or_default();
            let shown = seen.map_or_else(|| value.to_string(), number);
            rows.push(vec![name.to_owned(), shown, promised, kept.to_owned()]);
        });
        for (demand, wanted) in demands {
            let name = demand.name.to_owned();
            if !rows.iter().any(|row| row.first().is_some_and(|known| *known == name || known.ends_with(&format!(".{name}")))) {
                let (promised, kept) = promise(demand, wanted, None);
                rows.push(vec![name, "–".to_owned(), promised, kept.to_owned()]);
            }
        }
        if rows.is_empty() {
            return Html::default();
        }
        let note = "A verdict is worth what was tested: faults that hit work, and paths that were really taken. Less than was promised makes it unknown.";
        let headers = ["What", "Seen", "Promised", ""];
        let rows = rows.into_iter().map(|row| row.into_iter().map(text).collect::<Vec<_>>());
        html! { section { h2 { "Coverage" } p { (note) } (table("Coverage", &headers, rows)) } }
    }
}

/// The row of an invariant.
fn cells(one: &Invariant) -> Vec<Html> {
    let class = if ["valid", "violated", "not_applicable"].contains(&one.verdict.as_str()) { one.verdict.as_str() } else { "unknown" };
    vec![
        text(&one.id),
        text(&one.title),
        html! { span class={ "badge " (class) } { (word(&one.verdict)) } },
        html! { (number(one.checked)) @if one.violated > 0 { ", " b { (count(one.violated, "violation", "violations")) } } },
        html! { @for (cause, facts) in &one.excused { div { (number(*facts)) ": " (cause) } } },
        text(&one.reason),
    ]
}

/// Returns texts for the demand on a count, and for whether the count meets it. `seen` is None if nothing was
/// counted.
fn promise(demand: Demand<'_>, wanted: u64, seen: Option<u64>) -> (String, &'static str) {
    let met = seen.is_some_and(|seen| demand.is_met(seen, wanted));
    let kept = match (demand.bound, met) {
        _ if !demand.counts => "not judged: a debug build",
        (Bound::Needed, true) => "✓ enough",
        (Bound::Needed, false) => "✗ too little",
        (_, true) => "✓ kept",
        (_, false) => "✗ not kept",
    };
    let limit = if demand.bound == Bound::AtMost { "at most" } else { "at least" };
    (format!("{limit} {}", number(wanted)), kept)
}

/// Calls `found` for each value in nested maps and lists, with its path.
fn flatten(value: &Value, prefix: &str, found: &mut impl FnMut(&str, &Value)) {
    match value {
        Value::Object(map) => {
            for (name, inner) in map {
                let path = if prefix.is_empty() { name.clone() } else { format!("{prefix}.{name}") };
                flatten(inner, &path, found);
            }
        }
        Value::Array(items) if items.iter().any(|item| item.is_object() || item.is_array()) => {
            for (at, inner) in items.iter().enumerate() {
                flatten(inner, &format!("{prefix}.{at}"), found);
            }
        }
        Value::Null => {}
        other => found(prefix, other),
    }
}
