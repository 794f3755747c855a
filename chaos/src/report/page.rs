//! Assembles the HTML page.

use maud::{DOCTYPE, Html, html};
use serde_json::{Value, json};

use super::{
    html::json as embed,
    material::Material,
    runs::{self, Runs},
    sections::{self, Page},
    series::Series,
    summary::Summary,
    timeline,
};

/// The browser must not load anything from outside, even if the escaping had a mistake.
const POLICY: &str = "default-src 'none'; style-src 'unsafe-inline'; script-src 'unsafe-inline'; img-src data:";

/// Renders the whole page.
pub fn render(material: &Material, summary: &Summary) -> String {
    let series = Series::of(&material.evidence);
    let runs = runs::gather(material, &series);
    let page = Page { material, summary, series: &series, runs: &runs };
    let markup = html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                meta http-equiv="Content-Security-Policy" content=(POLICY);
                title { (sections::word(summary.verdict)) ": " (material.title()) }
                style { (Html::from_already_escaped_const(include_str!("style.css"))) }
            }
            body {
                (Html::from_already_escaped_const(timeline::PATTERNS))
                main {
                    (page.first_screen())
                    (page.invariants())
                    (page.what_was_asked())
                    (page.timeline())
                    (page.runs())
                    (page.faults())
                    (page.coverage())
                    (page.setup())
                }
                script type="application/json" id="data" { (embed(&data(&series, &runs))) }
                script { (Html::from_already_escaped_const(include_str!("script.js"))) }
            }
        }
    };
    markup.into_string()
}

/// The data for the page's script: runs and faults, with times in milliseconds since the begin.
pub fn data(series: &Series, runs: &Runs) -> Value {
    let relative = |at: u64| at.saturating_sub(series.from_us) as f64 / 1_000.0;
    let fault = |band: &super::series::Band| {
        json!({
            "kind": band.name(), "from": relative(band.from_us), "to": band.to_us.map(relative), "state": band.state,
            "class": timeline::class(&band.kind), "text": timeline::describe(band, series.from_us),
        })
    };
    json!({"runs": runs, "faults": series.bands.iter().map(fault).collect::<Vec<_>>()})
}

#[cfg(test)]
mod tests;
