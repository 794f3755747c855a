//! I21: while one node is sick, the healthy majority starts and ends runs. Only the simulation checks this.

use crate::{
    findings::Findings,
    verdict::{Counterexample, InvariantResult},
};

/// The runs that began while one node was sick, after the cluster had had time to adapt.
pub struct SickRound {
    /// The node, and what was wrong with it.
    pub sickness: String,
    pub runs: usize,
    /// Number of those that did not end in time.
    pub late: usize,
}

pub fn judge(rounds: &[SickRound]) -> InvariantResult {
    let mut findings = Findings::default();
    for SickRound { sickness, runs, late } in rounds {
        findings.expect(*late == 0 && *runs > 0, || {
            Counterexample::new("", format!("{late} of {runs} runs did not end in time beside {sickness}"))
        });
    }
    findings.into_named("I21", "a healthy majority makes progress", None)
}
