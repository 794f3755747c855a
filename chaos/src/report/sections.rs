//! Renders the sections of the page.

mod course;
mod first_screen;
mod judged;
mod setup;

use maud::{Html, html};

use super::{
    html::{pairs, text},
    material::Material,
    runs::Runs,
    series::Series,
    summary::Summary,
    words::{count, number},
};
use crate::experiment::journal::{Run, SteadyState};

/// The data for all sections.
pub struct Page<'a> {
    /// The content of the results folder.
    pub material: &'a Material,
    /// The text of the first screen.
    pub summary: &'a Summary,
    /// The data of the timeline.
    pub series: &'a Series,
    /// The selected runs.
    pub runs: &'a Runs,
}

/// A verdict as a sign and a word, so that it does not depend on colours.
pub fn word(verdict: &str) -> &'static str {
    match verdict {
        "valid" => "✓ Valid",
        "violated" => "✗ Violated",
        "deviated" => "✗ Deviated",
        "none" => "– Not judged",
        "not_applicable" => "– Not applicable",
        _ => "? Unknown",
    }
}

impl Page<'_> {
    /// The experiment: its question, its hypothesis, its activities and its limits.
    pub fn what_was_asked(&self) -> Html {
        let (experiment, journal, day) = (&self.material.experiment, self.material.journal.as_ref(), &self.material.about.game_day);
        if experiment.is_null() {
            return Html::default();
        }
        let mut rows = Vec::new();
        if let Some(title) = experiment["steady-state-hypothesis"]["title"].as_str() {
            let states = journal.map(|journal| &journal.steady_states);
            rows.push(("Hypothesis", text(title)));
            rows.push(("Before the faults", held(states.and_then(|states| states.before.as_ref()))));
            rows.push(("After the faults", held(states.and_then(|states| states.after.as_ref()))));
            let during = states.map(|states| states.during.as_slice()).unwrap_or_default();
            if !during.is_empty() {
                let good = during.iter().filter(|state| state.steady_state_met).count();
                rows.push(("During the faults", text(format!("held in {good} of {} tests", during.len()))));
            }
        }
        rows.push(("Blast radius", text(&day.blast_radius)));
        rows.push(("Abort conditions", text(day.abort_conditions.join("; "))));
        if let Some(journal) = journal {
            rows.extend([("Method", activities(&journal.run)), ("Rollbacks", activities(&journal.rollbacks))]);
        }
        html! {
            section {
                h2 { "The experiment" }
                p { (experiment["description"].as_str().unwrap_or_default()) }
                (pairs("What was asked, and what was done", &rows))
            }
        }
    }

    /// The viewer for single runs.
    pub fn runs(&self) -> Html {
        let (shown, total) = (self.runs.list.len() as u64, self.runs.total as u64);
        if shown == 0 {
            return Html::default();
        }
        html! {
            section {
                h2 id="runs" { "Look into a run" }
                p {
                    @if shown < total {
                        "The page holds " (number(shown)) " of " (count(total, "run", "runs"))
                        ": violated ones, those that stand out, the slowest, and others spread over time. "
                    } @else {
                        "All of " (count(total, "run", "runs")) "; those that stand out come first. "
                    }
                    @if self.material.evidence.setup.own_runs.is_some() {
                        "Bars are attempts from the histories, from their grant to their recorded end."
                    } @else {
                        "Bars are attempts from the ledgers that workers keep, from begin to end, and calls of clients; marks in bars are "
                        "effects. A dashed bar has no end that anybody wrote down."
                    }
                }
                div.choose.noprint {
                    label.quiet for="run-filter" { "Filter" }
                    input id="run-filter" type="search" autocomplete="off";
                    label.quiet for="run-choice" { "Run" }
                    select id="run-choice" {}
                    button id="run-before" type="button" { "Previous" }
                    button id="run-after" type="button" { "Next" }
                }
                div id="run-view" aria-live="polite" { noscript { p { "This part needs scripts; everything else is here without." } } }
            }
        }
    }
}

fn held(state: Option<&SteadyState>) -> Html {
    text(match state {
        None => "not tested".to_owned(),
        Some(state) => state.trouble().map_or_else(|| "✓ held".to_owned(), |why| format!("✗ did not hold ({why})")),
    })
}

fn activities(runs: &[Run]) -> Html {
    html! {
        @for run in runs {
            div {
                @if run.done() { "✓ " } @else { "✗ (" (run.trouble()) ") " }
                (run.name()) " " span.soft { (format!("{:.1} s", run.duration)) }
            }
        }
    }
}
