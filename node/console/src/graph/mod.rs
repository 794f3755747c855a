//! The graph of a plan: which step needs which, and in a run the state of each step.
//!
//! The node sends a box for each step, with the ids of its needs. `graph.js` places the boxes and draws the edges.
//! Without the script, the boxes are a nested list.
//!
//! - `opened.rs`: which containers are open.
//! - `progress.rs`: the states of a run's steps, which [`quorus_views::states`] decides. `look.rs`: how a state looks.
//! - `boxes.rs`: the markup of the boxes. `items.rs`: that of the items of a loop, and of their counts.
//!
//! Invariant: each edge is a need. Guards and the steps of `finally` and `on_attention` need no step of the body, so
//! no edge leads to them from there.

mod boxes;
pub(crate) mod items;
mod look;
mod opened;
mod progress;
#[cfg(test)]
mod tests;

use maud::{Html, html};
use quorus_proto::v1::PlannedStep;
pub(crate) use quorus_views::states::{Outline, Rollback, compensation_inside, has_begun, is_loop, lists_remaining};

use self::boxes::Drawing;
pub(crate) use self::{
    look::{Look, look_of_rollback},
    opened::Opened,
    progress::{Content, Progress},
};
use crate::{params::Params, parts::icon};

/// What a group is if it is more than a group: a race, or the use of a template, which has the name of that.
pub(crate) fn kind_of_group(step: &PlannedStep) -> Option<&str> {
    if step.race { Some("race") } else { Some(step.template.as_str()).filter(|name| !name.is_empty()) }
}

/// Draws a definition, with all containers open.
pub(crate) fn plan(steps: &[PlannedStep]) -> Html {
    pane(&Drawing::of_definition(&Outline::new(steps)).all(), false)
}

/// Draws a run. The parameter `step` names the selected step.
pub(crate) fn run(params: &Params, progress: &Progress<'_>, opened: &Opened) -> Html {
    pane(&Drawing::of_run(params, progress, opened, "").all(), true)
}

/// The boxes of a child run, for the open box with this key.
pub(crate) fn child(params: &Params, progress: &Progress<'_>, opened: &Opened, key: &str) -> Content {
    Content::Boxes(Drawing::of_run(params, progress, opened, &format!("{key}/")).all())
}

/// Only the boxes are live, so that an update disturbs neither the search nor a drag.
fn pane(boxes: &Html, is_live: bool) -> Html {
    let buttons = [("out", "minus", "Zoom out (-)"), ("in", "plus", "Zoom in (+)"), ("fit", "fit", "Show all steps (0)")];
    html! {
        div class="graph" {
            div class="graph-tools" {
                input class="graph-find" type="search" aria-label="Find a step" placeholder="Find a step" autocomplete="off" spellcheck="false";
                span class="graph-count" role="status" {}
                @for (action, symbol, label) in buttons {
                    button type="button" data-zoom=(action) title=(label) aria-label=(label) { (icon(symbol)) }
                }
            }
            // Each box is a stop of the tab key. These two links lead past all of them, in both directions.
            a id="graph-begin" class="skip" href="#graph-end" { "Skip the graph" }
            div class="graph-pane" tabindex="0" role="group" aria-label="Graph of the steps. The arrow keys move it." {
                div class="graph-world" { div id="graph" class="graph-scope" data-live[is_live] { (boxes) } }
            }
            a id="graph-end" class="skip" href="#graph-begin" { "Back to the beginning of the graph" }
        }
    }
}
