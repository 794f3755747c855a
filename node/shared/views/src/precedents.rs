//! Words for what earlier runs tell about a run: how long it usually takes, and what helped after the same failure.
//!
//! They are parts of sentences, because the console puts links between them.

use std::time::Duration;

use quorus_engine::Repair;
use quorus_proto::v1::{Precedents, Remedy, Run, RunStatus, UsualDuration};
use quorus_text::plural;

/// False while the run waits for a person. That time says nothing about its steps.
pub fn has_comparable_duration(run: &Run) -> bool {
    run.status() != RunStatus::NeedsAttention
}

/// For example `took 9m00s`, or `has taken 9m00s`.
pub fn took(elapsed: Option<prost_types::Duration>, has_ended: bool) -> String {
    format!("{} {}", if has_ended { "took" } else { "has taken" }, span(elapsed))
}

/// From the median to the 95th percentile, for example `40.0s to 55.0s`.
pub fn usual(usual: Option<UsualDuration>) -> String {
    let UsualDuration { median, p95, .. } = usual.unwrap_or_default();
    range(span(median), span(p95))
}

/// Both ends, or one if they are the same.
pub fn range(from: String, to: String) -> String {
    if from == to { from } else { format!("{from} to {to}") }
}

fn span(duration: Option<prost_types::Duration>) -> String {
    quorus_text::span(Duration::try_from(duration.unwrap_or_default()).unwrap_or_default())
}

/// The runs that failed in the same way, for example `at least 7 other runs`.
pub fn other_runs(found: &Precedents) -> String {
    let at_least = if found.more { "at least " } else { "" };
    format!("{at_least}{}", plural(found.other_runs as usize, "other run"))
}

/// What was done, for example `migrate and retry`.
pub fn repair(remedy: &Remedy) -> String {
    let migrate = if remedy.after_migration { "migrate and " } else { "" };
    format!("{migrate}{}", remedy.repair)
}

/// The word between the [`repair`] and its step. `None` if it has no step.
pub fn before_step(remedy: &Remedy) -> Option<&'static str> {
    let word = if remedy.repair == Repair::RestartFrom { "from" } else { "of" };
    (!remedy.step.is_empty()).then_some(word)
}

/// How often a repair helped, for example `5 of 6 times`.
pub fn helped(remedy: &Remedy) -> String {
    format!("{} of {}", remedy.helped, plural(remedy.tried as usize, "time"))
}
