//! Counts the facts that each invariant checked and excused.

use std::{collections::BTreeMap, fmt};

use quorus_check::Results;
use serde::{Deserialize, Serialize};

/// The facts of one seed or of many, by the number of the invariant.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Tally(BTreeMap<u32, Facts>);

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Facts {
    /// The seeds that checked at least one fact.
    seeds: u64,
    checked: u64,
    /// By cause.
    excused: BTreeMap<String, u64>,
}

impl Tally {
    /// The facts of one seed.
    pub(crate) fn of(results: &Results) -> Self {
        let facts = results.invariants.iter().filter_map(|result| {
            let facts = Facts { seeds: u64::from(result.checked > 0), checked: result.checked, excused: result.excused.clone() };
            Some((result.id.strip_prefix('I')?.parse().ok()?, facts))
        });
        Self(facts.collect())
    }

    pub(crate) fn add(&mut self, other: &Self) {
        for (number, facts) in &other.0 {
            let sum = self.0.entry(*number).or_default();
            sum.seeds += facts.seeds;
            sum.checked += facts.checked;
            for (cause, count) in &facts.excused {
                *sum.excused.entry(cause.clone()).or_default() += count;
            }
        }
    }

    /// Each invariant's id, and the number of facts that it checked.
    pub(super) fn checked(&self) -> impl Iterator<Item = (String, u64)> {
        self.0.iter().map(|(number, facts)| (format!("I{number}"), facts.checked))
    }

    /// A line for each invariant, with the causes of its excuses.
    pub(crate) fn lines(&self) -> impl Iterator<Item = String> {
        self.0.iter().map(|(number, Facts { seeds, checked, excused })| {
            let causes: Vec<_> = excused.iter().map(|(cause, count)| format!("{cause} {count}")).collect();
            let causes = if causes.is_empty() { "none".to_owned() } else { causes.join(", ") };
            format!("I{number}: {checked} checked in {seeds} seeds; excused: {causes}")
        })
    }
}

/// The invariants that had facts, on one line.
impl fmt::Display for Tally {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let parts = self.0.iter().filter_map(|(number, facts)| match (facts.checked, facts.excused.values().sum::<u64>()) {
            (0, 0) => None,
            (checked, 0) => Some(format!("I{number} {checked}")),
            (checked, excused) => Some(format!("I{number} {checked} (+{excused} excused)")),
        });
        f.write_str(&parts.collect::<Vec<_>>().join(", "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn facts_are_added_up_and_excuses_keep_their_causes() {
        let repeated = Facts { seeds: 1, checked: 40, excused: [("worker-kill".to_owned(), 2)].into() };
        let seed = Tally([(5, repeated), (10, Facts { seeds: 1, checked: 7, ..Facts::default() }), (15, Facts::default())].into());
        assert_eq!(seed.to_string(), "I5 40 (+2 excused), I10 7");
        let mut sum = seed.clone();
        sum.add(&seed);
        let lines: Vec<_> = sum.lines().collect();
        assert_eq!(lines[0], "I5: 80 checked in 2 seeds; excused: worker-kill 4");
        assert_eq!(lines[2], "I15: 0 checked in 0 seeds; excused: none");
    }
}
