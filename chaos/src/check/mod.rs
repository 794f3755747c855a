//! Judges the evidence of an experiment: one file per invariant, each with its formal statement.
//!
//! The checkers are pure: they use no clock, files or randomness. The same evidence always gets the
//! same verdict, and newer checkers can judge old evidence again. [`joined`] sorts and joins the
//! evidence once, and each invariant makes a few passes over the result: O(n log n).
//!
//! The verdict of an experiment is `violated` if any invariant is violated, else `unknown` if any
//! is unknown, else `valid`. The coverage check (I18) makes it `unknown` if the experiment tested
//! less than it promised. A checker that examined no facts never answers `valid`.
//!
//! The checkers share no code with the engine, so that a mistake in the engine can't hide itself.

pub mod coverage;
mod demand;
mod findings;
mod i01_no_lost_submission;
mod i02_no_phantom;
mod i03_one_outcome;
mod i04_one_live_attempt;
mod i05_server_faults_repeat_nothing;
mod i06_nothing_orphaned;
mod i07_compensation;
mod i08_order;
mod i09_never_early;
mod i10_linearizable;
mod i11_signals_and_cancels;
mod i12_late_completion;
mod i13_replicas_agree;
mod i14_power_loss;
mod i15_corruption;
mod i16_unique_ids;
mod i17_overload;
mod i18_coverage;
pub(crate) mod i19_backups;
pub(crate) mod i20_denied_steps;
pub(crate) mod i21_progress;
mod joined;
mod path;
pub mod recheck;
mod standing;
mod testimony;
pub mod verdict;

#[cfg(test)]
mod properties;
#[cfg(test)]
mod testing;

use crate::record::Evidence;
pub(crate) use demand::{Bound, Demand, figure_in_words};
use findings::{Findings, Invariant};
use joined::Joined;
pub(crate) use path::in_shape;
pub use verdict::{Counterexample, InvariantResult, Results, Testimony, Verdict};

/// All invariants, in the order of their numbers.
const INVARIANTS: [Invariant; 18] = [
    i01_no_lost_submission::INVARIANT,
    i02_no_phantom::INVARIANT,
    i03_one_outcome::INVARIANT,
    i04_one_live_attempt::INVARIANT,
    i05_server_faults_repeat_nothing::INVARIANT,
    i06_nothing_orphaned::INVARIANT,
    i07_compensation::INVARIANT,
    i08_order::INVARIANT,
    i09_never_early::INVARIANT,
    i10_linearizable::INVARIANT,
    i11_signals_and_cancels::INVARIANT,
    i12_late_completion::INVARIANT,
    i13_replicas_agree::INVARIANT,
    i14_power_loss::INVARIANT,
    i15_corruption::INVARIANT,
    i16_unique_ids::INVARIANT,
    i17_overload::INVARIANT,
    i18_coverage::INVARIANT,
];

/// Runs the checker of every invariant and derives the verdict of the whole experiment.
pub fn judge(evidence: &Evidence) -> Results {
    let joined = Joined::new(evidence);
    let invariants: Vec<InvariantResult> = INVARIANTS
        .iter()
        .map(|invariant| {
            let mut findings = Findings::default();
            (invariant.check)(&joined, &mut findings);
            findings.into_result(invariant, evidence.setup.expects.get(invariant.id).copied())
        })
        .collect();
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
pub(crate) fn is_invariant(name: &str) -> bool {
    INVARIANTS.iter().any(|invariant| invariant.id == name)
}
