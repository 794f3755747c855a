//! Judges the evidence of an experiment. [`record`] has its types and files, and [`invariants`] a file for each invariant.
//!
//! The checkers are pure: they use no clock, files or randomness. The same evidence always gets the
//! same verdict, and newer checkers can judge old evidence again. `joined` sorts and joins the
//! evidence once, and each invariant makes a few passes over the result: O(n log n).
//!
//! The verdict of an experiment is `violated` if any invariant is violated, else `unknown` if any
//! is unknown, else `valid`. The coverage check (I18) makes it `unknown` if the experiment tested
//! less than it promised. A checker that examined no facts never answers `valid`.
//!
//! Of a team's own runs only the histories are known; `own_runs` judges those. [`Impact`] counts what the faults did to runs.
//!
//! No fault turns an invariant off. An excuse covers one fact, names its cause, and is counted.
//!
//! The checkers share no code with the engine, so that a mistake in the engine can't hide itself.

#![cfg_attr(test, allow(clippy::unwrap_used))]

mod causes;
pub mod coverage;
mod demand;
mod findings;
mod impact;
pub mod invariants;
mod joined;
mod own_runs;
mod path;
mod predicted;
pub mod recheck;
pub mod record;
mod requests;
mod standing;
mod testimony;
pub mod verdict;

#[cfg(test)]
mod properties;
#[cfg(test)]
mod testing;

use crate::record::Evidence;
pub use demand::{Bound, Demand, figure_in_words};
use findings::Findings;
pub use impact::{Impact, Pause};
use invariants::INVARIANTS;
use joined::Joined;
pub use path::in_shape;
pub use verdict::{Counterexample, InvariantResult, Results, Testimony, Verdict};

/// Runs the checker of every invariant and derives the verdict of the whole experiment.
pub fn judge(evidence: &Evidence) -> Results {
    let joined = Joined::new(evidence);
    let invariants: Vec<InvariantResult> = match evidence.setup.own_runs {
        Some(_) => own_runs::judge(&joined),
        None => INVARIANTS.iter().map(|invariant| invariant.judge(&joined)).collect(),
    };
    let any = |verdict: Verdict| invariants.iter().any(|result| result.verdict == verdict);
    let verdict = if any(Verdict::Violated) {
        Verdict::Violated
    } else if any(Verdict::Unknown) {
        Verdict::Unknown
    } else {
        Verdict::Valid
    };
    let unknown = invariants.iter().filter(|result| result.verdict == Verdict::Unknown);
    let reasons = unknown.map(|result| format!("{}: {}", result.id, result.reason)).collect();
    let coverage = joined.coverage().clone();
    let setup = &evidence.setup;
    Results { title: setup.title.clone(), seed: setup.seed, commit: setup.commit.clone(), verdict, reasons, invariants, coverage }
}

/// True for names such as `I7`.
pub fn is_invariant(name: &str) -> bool {
    INVARIANTS.iter().any(|invariant| invariant.id == name)
}
