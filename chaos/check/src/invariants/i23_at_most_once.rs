//! I23: a task with `on_crash: fail` is not repeated.
//!
//! For every task that its shape marks:
//! - within a generation, another attempt only follows one that was suspended, or has reported that it did nothing;
//! - after an effect with an unknown result, the task does not begin again, in its run or in another try of a step above it,
//!   unless a person has retried or restarted one of these runs in between.
//!
//! Sources: histories, ledger, shapes. Limits: I5 checks that an attempt begins once. An `http` attempt counts once the
//! service has carried out its request. The load gives such steps no `retry`.

use std::collections::BTreeMap;

use quorus_proto::v1::EventType;

use crate::{
    Counterexample,
    findings::{Findings, Invariant},
    joined::{Attempt, Execution, Joined, RunView},
    path,
};

pub(crate) const INVARIANT: Invariant = Invariant { id: "I23", title: "a task with `on_crash: fail` is never repeated", check };

fn check(joined: &Joined<'_>, findings: &mut Findings) {
    let mut begun = Vec::new();
    for run in joined.runs.values() {
        let has_effect = |attempt| joined.execution(run, attempt).is_some_and(|execution| !execution.effects.is_empty());
        for (step, view) in run.steps.iter().filter(|(step, _)| is_marked(run, step)) {
            let attempts: Vec<_> = view.attempts.iter().filter(|attempt| !attempt.is_builtin() || has_effect(*attempt)).collect();
            for (position, &attempt) in attempts.iter().enumerate() {
                let next = attempts.get(position + 1).filter(|next| next.generation == attempt.generation);
                findings.expect(next.is_none() || may_go_on(attempt), || {
                    let events = [Some(attempt.leased), attempt.ended, next.map(|next| next.leased)];
                    Counterexample::new(run.name(), "a task with `on_crash: fail` was repeated")
                        .step(*step)
                        .with(events.into_iter().flatten().map(|event| joined.clock.event(event)))
                });
                begun.extend(joined.execution(run, attempt).map(|execution| (execution, run, *step, attempt)));
            }
        }
    }
    begun.sort_by_key(|(execution, ..)| execution.begun_us());
    let mut unknown = BTreeMap::<_, &Execution<'_>>::new();
    for (execution, run, step, attempt) in begun {
        let above = ancestry(joined, run, step);
        let place = (above.last().map(|(root, _)| root.uid()), above.iter().map(|(_, step)| *step).collect::<Vec<_>>());
        if let Some(earlier) = unknown.remove(&place) {
            let between = earlier.begun_us() - joined.clock.slack_us..=execution.begun_us() + joined.clock.slack_us;
            let mut repairs = above.iter().flat_map(|(run, _)| run.of_type(EventType::Repaired));
            let is_wanted =
                repairs.any(|event| matches!(event.repair.as_str(), "retry" | "restart") && between.contains(&joined.clock.at_us(event)));
            findings.expect_or_excuse(
                false,
                || is_wanted.then_some("a person asked for it"),
                || {
                    Counterexample::new(run.name(), "a task with `on_crash: fail` was repeated after an unknown result")
                        .step(step)
                        .with(earlier.testimony().chain(execution.testimony()))
                },
            );
        }
        if !execution.effects.is_empty() && !matches!(attempt.outcome(), "succeeded" | "failed" | "suspended" | "continued") {
            findings.look();
            unknown.insert(place, execution);
        }
    }
}

/// A compensation has a mark of its own.
fn is_marked(run: &RunView<'_>, step: &str) -> bool {
    run.plan.iter().flat_map(|plan| &plan.shape.steps).any(|shape| shape.at_most_once && shape.step == path::in_shape(step))
}

fn may_go_on(attempt: &Attempt<'_>) -> bool {
    let did_nothing = attempt.ended.and_then(|ended| ended.failure.as_ref()).is_some_and(|failure| failure.nothing_done);
    matches!(attempt.outcome(), "suspended" | "continued") || (attempt.outcome() == "failed" && did_nothing)
}

/// A run with its step, then its parent with the step that started it, and so on.
fn ancestry<'j, 'e>(joined: &'j Joined<'e>, run: &'j RunView<'e>, step: &'e str) -> Vec<(&'j RunView<'e>, &'e str)> {
    let above = std::iter::successors(Some((run, step)), |(child, _)| {
        let parent = joined.runs.get(child.record.parent_uid.as_str())?;
        let request = parent.of_type(EventType::ChildRequested).find(|event| event.child_run_uid == child.uid())?;
        Some((parent, request.step.as_str()))
    });
    // Wrong evidence may have a cycle.
    above.take(joined.runs.len()).collect()
}

#[cfg(test)]
mod tests {
    use quorus_sdk::{LedgerEntry, LedgerEvent};

    use super::*;
    use crate::{
        record::{Shape, StepShape},
        testing::{Scene, event, result},
    };

    /// The number of violations if each attempt has an effect. Only the step `once` is marked.
    fn violations(play: impl FnOnce(&mut Scene, &str)) -> u64 {
        let mut scene = Scene::new();
        let steps = vec![StepShape { step: "once".to_owned(), at_most_once: true, ..StepShape::default() }];
        scene.shape(Shape { workflow: "w".to_owned(), steps, ..Shape::default() });
        let run = scene.start("r", "w");
        play(&mut scene, &run);
        let mut evidence = scene.evidence();
        let begins = evidence.ledger.clone().into_iter().filter(|line| line.event == LedgerEvent::Begin);
        evidence.ledger.extend(begins.map(|line| LedgerEntry { event: LedgerEvent::Effect, ..line }));
        result(&evidence, "I23").violated
    }

    #[test]
    fn only_an_attempt_that_did_nothing_is_retried() {
        for (step, nothing_done, expected) in [("once", false, 1), ("once", true, 0), ("other", false, 0), ("once:compensate", false, 0)] {
            let found = violations(|scene, run| {
                scene.fail_attempt(run, step, 1_000);
                scene.last_event(run).failure.as_mut().unwrap().nothing_done = nothing_done;
                scene.task(run, step);
            });
            assert_eq!(found, expected, "{step}");
        }
    }

    #[test]
    fn a_retry_by_a_person_may_repeat_an_unknown_result_and_a_skip_may_not() {
        for (repair, expected) in [("retry", 0), ("skip", 1)] {
            let found = violations(|scene, run| {
                scene.abandon(run, "once", 31_000);
                scene.push(run, event(EventType::Repaired));
                scene.last_event(run).repair = repair.to_owned();
                scene.push(run, event(EventType::StepReopened).step("once"));
                scene.task(run, "once");
            });
            assert_eq!(found, expected, "{repair}");
        }
    }

    #[test]
    fn a_parent_may_only_repeat_a_known_result() {
        for (is_lost, second_step, expected) in [(true, "child", 1), (false, "child", 0), (true, "sibling", 0)] {
            let found = violations(|scene, run| {
                let first = scene.child(run, "child");
                if is_lost {
                    scene.abandon(&first, "once", 31_000);
                } else {
                    scene.fail(&first, "once", false);
                }
                let second = scene.child(run, second_step);
                scene.task(&second, "once");
            });
            assert_eq!(found, expected, "{second_step}");
        }
    }
}
