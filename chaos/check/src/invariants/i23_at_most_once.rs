//! I23: a task with `on_crash: fail` is granted at most once, and workers begin it at most once.
//!
//! Sources: histories, ledger. Limits: only for tasks that never report "nothing done" and that no person retries. Only seeds of
//! the simulation have such tasks, and it adds this verdict to the others.

use crate::{Counterexample, Findings, InvariantResult, joined::Joined, record::Evidence};

/// Judges the steps for whose path `is_once` is true.
pub fn judge(evidence: &Evidence, is_once: fn(&str) -> bool) -> InvariantResult {
    let joined = Joined::new(evidence);
    let mut findings = Findings::default();
    for run in joined.runs.values() {
        for (step, view) in run.steps.iter().filter(|(step, _)| is_once(step)) {
            let executions = joined.executions(run.uid(), step);
            let begin_count = executions.iter().filter(|execution| execution.begin.is_some()).count();
            findings.expect(view.attempts.len() <= 1 && begin_count <= 1, || {
                Counterexample::new(run.name(), "a task with `on_crash: fail` was repeated")
                    .step(*step)
                    .with(view.attempts.iter().map(|attempt| joined.clock.event(attempt.leased)))
                    .with(executions.iter().flat_map(|execution| execution.testimony()))
            });
        }
    }
    findings.into_named("I23", "a task with `on_crash: fail` is never repeated", None)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Scene;

    #[test]
    fn a_repetition_is_found_in_the_history_and_in_the_ledger() {
        let violated = |evidence: &Evidence| judge(evidence, |step| step == "once").violated;
        let repeating = |step: &str| {
            let mut scene = Scene::new();
            let run = scene.start("r", "w");
            scene.abandon(&run, step, 31_000);
            scene.task(&run, "once");
            scene.task(&run, "other");
            scene.evidence()
        };
        assert_eq!(violated(&repeating("other")), 0);
        assert_eq!(violated(&Evidence { ledger: Vec::new(), ..repeating("once") }), 1);
        assert_eq!(violated(&Evidence { ledger: repeating("once").ledger, ..repeating("other") }), 1);
    }
}
