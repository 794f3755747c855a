//! Renders the title and the summary.

use maud::{Html, html};

use super::{super::html::with_code, Page, word};

impl Page<'_> {
    /// The verdict, what was broken on purpose, what that did to the runs, and what to do next.
    pub fn first_screen(&self) -> Html {
        let (about, summary) = (&self.material.about, self.summary);
        let items = |lines: &[String]| html! { @for line in lines { li { (with_code(line)) } } };
        html! {
            header {
                p.soft {
                    "Quorus game day"
                    @if !about.experiment.is_empty() { ": " code { (about.experiment) } }
                    @if let Some((day, _)) = about.begun.split_once('T') { ", " (day) }
                    @if !about.target.is_empty() { ", on " code { (about.target) } }
                }
                h1 { (self.material.title()) }
            }
            section class={ "verdict " (summary.verdict) } aria-label="Verdict" {
                strong { (word(summary.verdict)) }
                p { (summary.headline) }
                @if !summary.reasons.is_empty() { ul { (items(&summary.reasons)) } }
            }
            section.summary {
                @if !summary.broken.is_empty() {
                    h2 { "Broken on purpose" }
                    ul { (items(&summary.broken)) }
                }
                @if !summary.figures.is_empty() {
                    h2 { "What happened to the runs" }
                    ul.facts {
                        @for figure in &summary.figures {
                            li { b { (figure.value) } " " strong { (figure.name) } " " (figure.note) }
                        }
                    }
                }
                h2 { "What to do next" }
                ul { (items(&summary.next)) }
            }
        }
    }
}
