//! I23: a task with `on_crash: fail` is granted at most once, and workers begin it at most once.
//!
//! Sources: histories, ledger. Limits: only for tasks that never report "nothing done" and that no person retries. Only seeds of
//! the simulation have such tasks, and it adds this verdict to the others.

use std::collections::BTreeMap;

use crate::{
    Counterexample, Findings, InvariantResult,
    joined::{Execution, Joined},
    record::Evidence,
};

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

/// Judges steps that a skip or a parent's retry may repeat if they did nothing, or if their result is known. After an effect with
/// an unknown result, the step has no further effect, in its run or in another child of the same parent.
///
/// Also counts the unknown results, by the workflow of the parent or else of the run.
pub fn judge_unknown(evidence: &Evidence, is_once: fn(&str) -> bool) -> (InvariantResult, BTreeMap<String, u64>) {
    let joined = Joined::new(evidence);
    let (mut findings, mut counts) = (Findings::default(), BTreeMap::<String, u64>::new());
    let mut acted = Vec::new();
    for run in joined.runs.values() {
        for (step, view) in run.steps.iter().filter(|(step, _)| is_once(step)) {
            for execution in joined.executions(run.uid(), step).iter().filter(|execution| !execution.effects.is_empty()) {
                let attempt = view.attempts.iter().find(|attempt| attempt.leased.token == execution.token);
                let is_known = attempt.is_some_and(|attempt| matches!(attempt.outcome(), "succeeded" | "failed"));
                acted.push((execution, joined.runs.get(run.record.parent_uid.as_str()).unwrap_or(run), *step, is_known));
            }
        }
    }
    acted.sort_by_key(|(execution, ..)| execution.begun_us());
    let mut unknown = BTreeMap::<(&str, &str), &Execution<'_>>::new();
    for (execution, root, step, is_known) in acted {
        let earlier = unknown.get(&(root.uid(), step)).copied();
        findings.expect(earlier.is_none(), || {
            Counterexample::new(root.name(), "a task with `on_crash: fail` was repeated after an unknown result")
                .step(step)
                .with(earlier.into_iter().chain([execution]).flat_map(|execution| execution.testimony()))
        });
        if !is_known {
            unknown.insert((root.uid(), step), execution);
            *counts.entry(root.record.workflow.clone()).or_default() += 1;
        }
    }
    (findings.into_named("I23", "an unknown result is never retried", None), counts)
}

#[cfg(test)]
mod tests {
    use quorus_sdk::{LedgerEntry, LedgerEvent};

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

    #[test]
    fn only_a_known_result_may_be_followed_by_another_effect() {
        for (is_lost, violated) in [(false, 0), (true, 1)] {
            let mut scene = Scene::new();
            let run = scene.start("r", "w");
            if is_lost {
                scene.abandon(&run, "once", 31_000);
            } else {
                scene.fail_attempt(&run, "once", 1_000);
            }
            scene.task(&run, "once");
            let mut evidence = scene.evidence();
            let begins = evidence.ledger.clone().into_iter().filter(|line| line.event == LedgerEvent::Begin);
            evidence.ledger.extend(begins.map(|line| LedgerEntry { event: LedgerEvent::Effect, ..line }));
            assert_eq!(judge_unknown(&evidence, |step| step == "once").0.violated, violated);
        }
    }
}
