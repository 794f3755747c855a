//! What an experiment demands in `expects`. The prefix of a name says how the count is compared with the number.
//!
//! | name | demands |
//! |---|---|
//! | `kill` | at least this many; with less, the experiment proves nothing |
//! | `max.operations.info` | at most this much; more is a violation |
//! | `min.join.step_rate_percent` | at least this much; less is a violation |
//! | `release.max.drain.gap_ms` | the same, but only for programs built with `--release` |

use std::collections::BTreeMap;

/// The prefix of demands that count only for release builds.
const IN_RELEASE: &str = "release.";

/// How a count is compared with the number in `expects`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bound {
    /// The experiment proves nothing with a lower count.
    Needed,
    /// A higher count breaks a promise of the cluster.
    AtMost,
    /// A lower count breaks a promise of the cluster.
    AtLeast,
}

/// A name in `expects`, split into its parts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Demand<'a> {
    /// The name that the coverage has for the count.
    pub name: &'a str,
    /// How the count is compared with the number in `expects`.
    pub bound: Bound,
    /// False if the demand is ignored, because it is for release builds and this is a debug build.
    pub counts: bool,
}

impl<'a> Demand<'a> {
    /// Reads a name in `expects`.
    pub fn of(text: &'a str, is_release: bool) -> Self {
        let (name, counts) = text.strip_prefix(IN_RELEASE).map_or((text, true), |name| (name, is_release));
        let limits = [("max.", Bound::AtMost), ("min.", Bound::AtLeast)];
        let limited = limits.into_iter().find_map(|(prefix, bound)| Some((name.strip_prefix(prefix)?, bound)));
        let (name, bound) = limited.unwrap_or((name, Bound::Needed));
        Self { name, bound, counts }
    }

    /// True if a count is as demanded.
    pub fn is_met(&self, counted: u64, wanted: u64) -> bool {
        if self.bound == Bound::AtMost { counted <= wanted } else { counted >= wanted }
    }
}

/// A measured figure and the demands on it, as a line for people. The flag is false if one of them is not met.
pub fn figure_in_words(name: &str, value: u64, expects: &BTreeMap<String, u64>, is_release: bool) -> (String, bool) {
    let (mut words, mut all_met) = (format!("{name}: {value}"), true);
    for (text, wanted) in expects {
        let demand = Demand::of(text, is_release);
        if demand.counts && demand.name.trim_start_matches("faults.") == name {
            let is_met = demand.is_met(value, *wanted);
            let limit = if demand.bound == Bound::AtMost { "at most" } else { "at least" };
            words.push_str(&format!(" ({}{limit} {wanted})", if is_met { "" } else { "NOT " }));
            all_met &= is_met;
        }
    }
    (words, all_met)
}
