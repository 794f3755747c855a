//! Finds what a range of seeds has left out: subjects that met no fault, features that never met each other, and invariants
//! without a fact.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Context as _;

use super::{Tally, subjects};
use crate::{features::Features, seed::Outcome};

/// Each line has names, a colon, and the reason why CI's seeds leave them out.
const EXEMPT: &str = include_str!("exempt.txt");
const EXEMPT_PATH: &str = "chaos/sim/src/gate/exempt.txt";

/// What some seeds have reached together.
#[derive(Default)]
pub(crate) struct Reach {
    pub(crate) judged: Tally,
    /// How often each subject met a fault.
    pub(crate) met: BTreeMap<String, u64>,
    pairs: BTreeSet<String>,
}

/// The differences between what was reached and what is demanded.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Gaps {
    /// Neither reached nor exempt.
    missing: Vec<String>,
    /// Exempt, although it was reached or does not exist.
    stale: Vec<String>,
}

impl Reach {
    pub(crate) fn add(&mut self, outcome: &Outcome) {
        self.judged.add(&outcome.judged);
        for (subject, count) in &outcome.met {
            *self.met.entry(subject.clone()).or_default() += count;
        }
        self.pairs.extend(pairs(&outcome.features));
    }

    pub(crate) fn gaps(&self) -> anyhow::Result<Gaps> {
        let features: Vec<_> = Features::all().names().into_iter().map(str::to_owned).collect();
        let mut left_out = subjects::all()?;
        left_out.extend(pairs(&features));
        left_out.retain(|name| !self.met.contains_key(name) && !self.pairs.contains(name));
        left_out.extend(self.judged.checked().filter(|(_, facts)| *facts == 0).map(|(id, _)| id));
        Gaps::of(&left_out, EXEMPT)
    }
}

/// Names such as `backup+secure`.
fn pairs(features: &[String]) -> impl Iterator<Item = String> {
    features.iter().flat_map(move |one| features.iter().filter(move |other| one < *other).map(move |other| format!("{one}+{other}")))
}

impl Gaps {
    fn of(left_out: &BTreeSet<String>, list: &str) -> anyhow::Result<Self> {
        let mut exempt = BTreeSet::new();
        for line in list.lines() {
            let (names, _) = line.trim().split_once(": ").with_context(|| format!("{EXEMPT_PATH}: `{line}` gives no reason"))?;
            exempt.extend(names.split_whitespace().map(str::to_owned));
        }
        Ok(Self { missing: left_out.difference(&exempt).cloned().collect(), stale: exempt.difference(left_out).cloned().collect() })
    }

    /// What is missing, on one line. A few seeds lack hundreds of pairs, so these are only counted.
    pub(crate) fn summary(&self) -> String {
        let (pairs, mut parts): (Vec<_>, Vec<_>) = self.missing.iter().cloned().partition(|name| name.contains('+'));
        parts.extend((!pairs.is_empty()).then(|| format!("{} pairs of features", pairs.len())));
        if parts.is_empty() { "nothing".to_owned() } else { parts.join(", ") }
    }

    /// Why the seeds are not complete, with the remedies. Empty if they are.
    pub(crate) fn complaints(&self) -> Vec<String> {
        let complaints = [
            (&self.missing, "these seeds never reached", "Add a load to chaos/sim/src/activities, or give the reason in"),
            (&self.stale, "no reason is needed for", "Remove them from"),
        ];
        let complaints = complaints.into_iter().filter(|(names, ..)| !names.is_empty());
        complaints.map(|(names, what, remedy)| format!("{what} {}. {remedy} {EXEMPT_PATH}", names.join(", "))).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_left_out_needs_a_reason_and_a_reason_needs_something_that_is_left_out() {
        let left_out = ["call.New", "a+b"].map(str::to_owned).into();
        assert!(Gaps::of(&left_out, "call.New a+b: why").unwrap().complaints().is_empty());
        let gaps = Gaps::of(&left_out, "a+b call.Old: why").unwrap();
        assert_eq!(gaps, Gaps { missing: vec!["call.New".to_owned()], stale: vec!["call.Old".to_owned()] });
        assert_eq!(gaps.complaints().len(), 2);
        assert!(Gaps::of(&left_out, "call.New a+b: ").is_err());
    }

    #[test]
    fn features_meet_only_within_one_seed() {
        let mut reach = Reach::default();
        for features in [["secure", "backup"], ["regions", "secure"]] {
            let met = [("step.http".to_owned(), 1)].into();
            reach.add(&Outcome { features: features.map(str::to_owned).into(), met, ..Outcome::default() });
        }
        let missing = reach.gaps().unwrap().missing;
        let is_missing = ["backup+secure", "backup+regions", "step.http", "step.gate"].map(|name| missing.contains(&name.to_owned()));
        assert_eq!(is_missing, [false, true, false, true]);
    }
}
