//! The verdicts on an experiment and its invariants, as `results.json` stores them.
//!
//! Invariant: `violated` beats `unknown`, which beats `valid`. An invariant with no facts to
//! examine is `unknown` or `not applicable`, never `valid`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::coverage::Coverage;

/// The verdict on an invariant or on a whole experiment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Verdict {
    /// Facts were examined, and none contradicts the invariant.
    Valid,
    /// At least one fact contradicts the invariant.
    Violated,
    /// The evidence is not enough to decide.
    Unknown,
    /// The experiment produced no facts for this invariant, and had not promised any.
    NotApplicable,
    /// Only for a whole experiment: nothing is violated, but its hypothesis did not hold after the faults.
    Deviated,
    /// Only for an invariant: it needs evidence that a game day with a team's own runs does not have.
    NotChecked,
}

impl Verdict {
    /// The verdict as tables show it.
    pub fn name(self) -> &'static str {
        match self {
            Self::Valid => "valid",
            Self::Violated => "VIOLATED",
            Self::Deviated => "DEVIATED",
            Self::Unknown => "unknown",
            Self::NotApplicable => "not applicable",
            Self::NotChecked => "not checked",
        }
    }
}

/// The judgement of an experiment: the content of `results.json`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Results {
    /// Title of the experiment.
    pub title: String,
    /// Seed of the experiment.
    pub seed: u64,
    /// Commit of the programs under test.
    pub commit: String,
    /// Verdict on the whole experiment: never [`Verdict::NotApplicable`].
    pub verdict: Verdict,
    /// Why the verdict is unknown: one sentence per unknown invariant.
    pub reasons: Vec<String>,
    /// The result of each invariant, in the order of their numbers.
    pub invariants: Vec<InvariantResult>,
    /// What the experiment did and observed, as counts.
    pub coverage: Coverage,
}

impl Results {
    /// Adds the result of an invariant that only some simulations can judge.
    pub fn add(&mut self, result: InvariantResult) {
        if result.verdict == Verdict::Violated {
            self.verdict = Verdict::Violated;
        }
        self.invariants.push(result);
        self.invariants.sort_by_key(|result| (result.id.len(), result.id.clone()));
    }
}

/// The result of one invariant.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct InvariantResult {
    /// Such as `I7`.
    pub id: String,
    /// The invariant in a few words.
    pub title: String,
    /// Verdict on this invariant.
    pub verdict: Verdict,
    /// Why the verdict is unknown or not applicable; else empty.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub reason: String,
    /// How many facts were examined.
    pub checked: u64,
    /// How many further facts were excused, by cause.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub excused: BTreeMap<String, u64>,
    /// How many violations were found.
    pub violated: u64,
    /// The first violations; `violated` counts all of them.
    pub violations: Vec<Counterexample>,
}

impl InvariantResult {
    /// How many facts were excused.
    pub fn excused_count(&self) -> u64 {
        self.excused.values().sum()
    }
}

/// A counterexample: facts that can't all be true if the invariant holds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Counterexample {
    /// What is wrong, in a sentence.
    pub summary: String,
    /// The run concerned: its id, and its uid if that is known.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub run: String,
    /// The step concerned; empty if the violation is not about a step.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub step: String,
    /// The facts, each with its source, in the order of time.
    pub evidence: Vec<Testimony>,
}

/// One fact with its source.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Testimony {
    /// Microseconds on the experiment's clock. The time of a history event is converted from the
    /// leader's wall clock, so it is only as exact as that clock.
    pub at_us: i64,
    /// The source: `history`, a worker, a client, a node or the nemesis.
    pub who: String,
    /// A sentence that states the fact.
    pub said: String,
}

impl Counterexample {
    /// A counterexample without evidence or step.
    pub(super) fn new(run: impl Into<String>, summary: impl Into<String>) -> Self {
        Self { summary: summary.into(), run: run.into(), step: String::new(), evidence: Vec::new() }
    }

    /// Names the step concerned.
    pub(super) fn step(self, step: impl Into<String>) -> Self {
        Self { step: step.into(), ..self }
    }

    /// Adds evidence. Entries are sorted by time, and duplicates are dropped.
    pub(super) fn with(mut self, evidence: impl IntoIterator<Item = Testimony>) -> Self {
        for testimony in evidence {
            if !self.evidence.contains(&testimony) {
                self.evidence.push(testimony);
            }
        }
        self.evidence.sort_by_key(|testimony| testimony.at_us);
        self
    }
}
