//! Renders the verdicts: invariants with their counterexamples, and the coverage.

use quorus_check::{Bound, Demand, is_invariant};
use serde_json::Value;

use super::{
    super::{
        html::{count, escape, number, table},
        material::Counterexample,
    },
    Page, badge,
};

impl Page<'_> {
    /// A table of the invariants, followed by all counterexamples.
    pub fn invariants(&self) -> String {
        let Some(judged) = &self.material.judged else {
            return "<section><h2>Verdict per invariant</h2><p>Nothing was judged.</p></section>".to_owned();
        };
        let rows: Vec<Vec<String>> = judged
            .invariants
            .iter()
            .map(|one| {
                let violated =
                    if one.violated > 0 { format!(", <b>{}</b>", count(one.violated, "violation", "violations")) } else { String::new() };
                vec![
                    escape(&one.id),
                    escape(&one.title),
                    badge(&one.verdict),
                    format!("{}{violated}", number(one.checked)),
                    one.excused
                        .iter()
                        .map(|(cause, facts)| format!("{}: {}", number(*facts), escape(cause)))
                        .collect::<Vec<_>>()
                        .join("<br>"),
                    escape(&one.reason),
                ]
            })
            .collect();
        let mut html = table("Verdict per invariant", &["Id", "What must hold", "Verdict", "Facts checked", "Facts excused", "Why"], &rows);
        for one in judged.invariants.iter().filter(|one| !one.violations.is_empty()) {
            let more = one.violated.saturating_sub(one.violations.len() as u64);
            let shown = if more > 0 {
                format!(" <span class=\"soft\">(the first {}; {more} more)</span>", one.violations.len())
            } else {
                String::new()
            };
            html.push_str(&format!("<h3>{}: {}{shown}</h3>", escape(&one.id), escape(&one.title)));
            one.violations.iter().for_each(|violation| html.push_str(&self.counterexample(violation)));
        }
        format!("<section><h2>Verdict per invariant</h2>{html}</section>")
    }

    fn counterexample(&self, violation: &Counterexample) -> String {
        let mut html = format!("<div class=\"counterexample\"><p><b>{}</b>", escape(&violation.summary));
        if !violation.run.is_empty() {
            let run = escape(&violation.run);
            html.push_str(&format!("<br>run <a href=\"#runs\" data-run=\"{run}\">{run}</a>"));
        }
        if !violation.step.is_empty() {
            html.push_str(&format!(", step <code>{}</code>", escape(&violation.step)));
        }
        html.push_str("</p><ol>");
        for testimony in &violation.evidence {
            let at = (testimony.at_us as f64 - self.series.from_us as f64) / 1e6;
            html.push_str(&format!("<li><time>{at:.3} s</time> <b>{}</b>: {}</li>", escape(&testimony.who), escape(&testimony.said)));
        }
        html.push_str("</ol></div>");
        html
    }

    /// The counts of what the experiment did and observed, compared with the promised ones.
    pub fn coverage(&self) -> String {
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
            let shown = seen.map_or_else(|| escape(&value.to_string()), number);
            rows.push(vec![escape(name), shown, promised, kept.to_owned()]);
        });
        for (demand, wanted) in demands {
            let name = escape(demand.name);
            if !rows.iter().any(|row| row.first().is_some_and(|known| *known == name || known.ends_with(&format!(".{name}")))) {
                let (promised, kept) = promise(demand, wanted, None);
                rows.push(vec![name, "–".to_owned(), promised, kept.to_owned()]);
            }
        }
        if rows.is_empty() {
            return String::new();
        }
        let note = "A verdict is worth what was tested: faults that hit work, and paths that were really taken. Less than was promised makes it unknown.";
        let headers = ["What", "Seen", "Promised", ""];
        format!("<section><h2>Coverage</h2><p>{note}</p>{}</section>", table("Coverage", &headers, &rows))
    }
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
