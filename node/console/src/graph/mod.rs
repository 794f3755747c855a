//! The graph of a plan.

use maud::{Markup, html};
use quorus_proto::v1::PlannedStep;

use crate::params::Params;

/// Draws a definition.
pub(crate) fn plan(_params: &Params, steps: &[PlannedStep]) -> Markup {
    html! { (steps.len()) }
}
