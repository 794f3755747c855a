//! Parts of the pages that list things which can be changed: schedules, queues, objectives and dead letters.

use maud::{Html, html};

use crate::parts::Tone;

/// The width of a gauge, in pixels.
const GAUGE: u64 = 72;

/// The thing that the visitor has chosen from a list: its name, state and buttons, and then its details.
pub(crate) fn chosen(id: &str, title: &str, state: &Html, offers: &Html, details: &Html) -> Html {
    html! {
        section id=(id) class="card subject" data-live {
            div class="heading" { h2 { (title) } (state) div class="actions" { (offers) } }
            (details)
        }
    }
}

/// A bar that shows a part of a whole, followed by a text that says the same.
pub(crate) fn gauge(tone: Tone, part: u64, whole: u64, text: &str) -> Html {
    let width = (part.min(whole).saturating_mul(GAUGE)).div_ceil(whole.max(1));
    html! {
        span class="gauge" { svg class=(tone.class()) width=(GAUGE) height="6" aria-hidden="true" { rect width=(width) height="6" {} } (text) }
    }
}
