//! The feature in which attempts of the load are ended from outside in each way, so that this meets all faults of the seed.
//!
//! Their tasks work on until their grace period or their lease is over. The invariant I7 checks that nothing is undone before.

use super::Feature;
use crate::scene::Scene;

/// A step that outlasts each lease, with further fields.
macro_rules! stubborn {
    ($fields:literal) => {
        concat!(
            "{id: stubborn, task: {type: work, cancel_grace: 3s}, with: {ms: 60000, stubborn: true}, retry: {max_attempts: 2}, ",
            $fields,
            "compensate: {task: {type: work}, with: {ms: 50}}}"
        )
    };
}

/// The workflows, as name and steps. Clients cancel some of their runs.
const WORKFLOWS: [(&str, &str); 7] = [
    ("late-attempt", concat!(" [", stubborn!("attempt_timeout: 2s, "), "]")),
    ("silent-attempt", concat!(" [", stubborn!("heartbeat_timeout: 2s, "), "]")),
    ("late-step", concat!(" [", stubborn!("timeout: 6s, "), "]")),
    ("late-run", concat!(" [", stubborn!(""), "]\n  timeout: 6s")),
    (
        "late-child",
        " [{id: child, workflow: {name: late-step}, timeout: 3s}, {id: quick, task: {type: work}, with: {ms: 50}, compensate: {task: {type: work}, with: {ms: 50}}}]",
    ),
    (
        "failed-sibling",
        concat!(" [", stubborn!(""), ", {id: fails, task: {type: work}, with: {ms: 4000, fails: 99}, retry: {max_attempts: 1}}]"),
    ),
    ("lost-race", concat!(" [{id: race, group: {race: true, steps: [", stubborn!(""), ", {id: wins, wait: {for: 5s}}]}}]")),
];

/// The workflows that this seed adds to the load.
pub(crate) fn workflows(scene: &Scene) -> &'static [(&'static str, &'static str)] {
    if scene.features.has(Feature::Stops) { &WORKFLOWS } else { &[] }
}
