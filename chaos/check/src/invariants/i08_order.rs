//! I8: a step begins after the steps that it needs; branches and outcomes are as predicted.
//!
//! For every run with a known shape, every instance `i` of a step `s`, every generation `g` of `i`,
//! and every step `p` that `s` needs:
//! - `i` has no event in `g` before `p` (in the same items) has ended. An end that an operator set,
//!   or that a cancel caused, is exempt;
//! - if an attempt of `p` succeeded before `i` was granted: no ledger line of `i` is earlier than
//!   the `end` of that attempt;
//! - if `i` was skipped in `g`, and not by an operator, no attempt of `i` was granted in `g`;
//! - `i` becomes ready for the first time at most once in `g`, so a join fires once.
//!
//! A run has predicted outcomes, too: from its start, and anew from each repair. When it ends or needs attention:
//! - the status of the run and of its steps is the predicted one;
//! - if an instance is predicted to fail `n` times: none of its first `n` attempts succeeded (each
//!   failed, or its worker died), and at most `n` attempts failed.
//!
//! A cancel, a terminate or a failure that depends on faults excuses a deviation that came after it.
//!
//! Sources: histories, ledger, shapes. Limits: runs without a shape are not judged. The prediction
//! is looked up by the run's input or its digest, else the one for any input is used.

use std::collections::BTreeMap;

use quorus_proto::v1::{EventType, HistoryEvent, StepStatus};

use crate::{
    findings::{Findings, Invariant},
    joined::{Joined, RunView, StepView},
    path,
    predicted::{self, Part},
    verdict::Counterexample,
};

pub(crate) const INVARIANT: Invariant = Invariant { id: "I8", title: "steps in order, branches and ends as predicted", check };

fn check(joined: &Joined<'_>, findings: &mut Findings) {
    for run in joined.runs.values().filter(|run| run.plan.is_some()) {
        order(joined, run, findings);
        for (step, view) in run.steps.iter().filter(|(step, _)| !path::is_undoing(step)) {
            begins(joined, run, step, findings);
            once(joined, run, step, view, findings);
        }
        for part in predicted::parts(joined, run) {
            as_predicted(joined, run, &part, findings);
        }
    }
}

/// Checks in the history that no step begins before the steps that it needs have ended.
fn order(joined: &Joined<'_>, run: &RunView<'_>, findings: &mut Findings) {
    let mut ended: BTreeMap<&str, &HistoryEvent> = BTreeMap::new();
    let mut begun: BTreeMap<&str, bool> = BTreeMap::new();
    for event in run.record.events.iter().filter(|event| !event.step.is_empty()) {
        let step = event.step.as_str();
        match event.r#type() {
            EventType::StepReopened | EventType::ScopeReopened => {
                ended.remove(step);
                begun.remove(step);
                continue;
            }
            // Events that name a step, but are not part of its work.
            EventType::PhaseChanged
            | EventType::Repaired
            | EventType::AttentionRequested
            | EventType::ChildEnded
            | EventType::NoReturnBound => continue,
            _ => {}
        }
        let passed =
            event.r#type() == EventType::StepEnded && (event.outcome == "operator" || event.step_status() == StepStatus::Cancelled);
        let first = !std::mem::replace(begun.entry(step).or_default(), true);
        if first && !passed && !path::is_undoing(step) {
            for need in run.planned(step).map(|planned| planned.needs.as_slice()).unwrap_or_default() {
                let Some(need) = path::beside(step, need) else { continue };
                findings.expect(ended.contains_key(need.as_str()), || {
                    let last = run.steps.get(need.as_str()).into_iter().flat_map(|view| &view.events).map(|(_, event)| *event);
                    Counterexample::new(run.name(), format!("the step began before {need}, which it needs, had ended")).step(step).with(
                        last.filter(|event| event.r#type() == EventType::StepEnded).chain([event]).map(|event| joined.clock.event(event)),
                    )
                });
            }
        }
        if event.r#type() == EventType::StepEnded {
            ended.insert(step, event);
        }
    }
}

/// Checks the same order in the ledger, which does not depend on the nodes' clocks.
fn begins(joined: &Joined<'_>, run: &RunView<'_>, step: &str, findings: &mut Findings) {
    let Some(executions) = joined.executed.get(&(run.uid(), step)) else { return };
    for need in run.planned(step).map(|planned| planned.needs.as_slice()).unwrap_or_default() {
        let Some(need) = path::beside(step, need) else { continue };
        let (Some(view), Some(before)) = (run.steps.get(need.as_str()), joined.executed.get(&(run.uid(), need.as_str()))) else { continue };
        for execution in executions {
            let won = view
                .attempts
                .iter()
                .rfind(|attempt| attempt.outcome() == "succeeded" && attempt.ended.is_some_and(|ended| ended.sequence < execution.token));
            let Some(won) = won else { continue };
            let Some(winner) = before.iter().find(|known| known.token == won.leased.token) else { continue };
            let Some(end) = winner.end.filter(|end| end.outcome == "succeeded") else { continue };
            findings.expect(execution.lines().all(|line| line.mono_us >= end.mono_us), || {
                Counterexample::new(run.name(), format!("a worker began the step before {need}, which it needs, had ended"))
                    .step(step)
                    .with(winner.testimony().chain(execution.testimony()))
            });
        }
    }
}

fn once(joined: &Joined<'_>, run: &RunView<'_>, step: &str, view: &StepView<'_>, findings: &mut Findings) {
    // Only the first queueing or grant of a generation carries the input. A second one with an
    // input means that the step became ready twice.
    let mut fired: BTreeMap<u32, &HistoryEvent> = BTreeMap::new();
    for (generation, event) in &view.events {
        let first = matches!(event.r#type(), EventType::StepQueued | EventType::StepLeased) && event.payload.is_some()
            || matches!(event.r#type(), EventType::StepAwaiting | EventType::ScopeStarted);
        if first {
            let known = fired.insert(*generation, event);
            findings.expect(known.is_none(), || {
                Counterexample::new(run.name(), "the step became ready twice")
                    .step(step)
                    .with(known.into_iter().chain([*event]).map(|event| joined.clock.event(event)))
            });
        }
    }
    for (generation, end) in view.of_type(EventType::StepEnded).filter(|(_, end)| end.step_status() == StepStatus::Skipped) {
        let granted = view.attempts.iter().find(|attempt| attempt.generation == generation);
        findings.expect(granted.is_none() || end.outcome == "operator", || {
            Counterexample::new(run.name(), "a step that was skipped was executed")
                .step(step)
                .with(granted.map(|attempt| attempt.leased).into_iter().chain([end]).map(|event| joined.clock.event(event)))
        });
    }
}

fn as_predicted<'e>(joined: &Joined<'e>, run: &RunView<'e>, part: &Part<'e>, findings: &mut Findings) {
    let Some((prediction, end)) = part.prediction.zip(part.result()) else { return };
    let disturbance = part.disturbance(run);
    let cause_of = |event: Option<&HistoryEvent>| {
        let cause = disturbance.filter(|(since, _)| event.is_none_or(|event| *since <= event.sequence));
        move || cause.map(|(_, cause)| cause)
    };
    let status = end.run_status().as_str_name();
    if !prediction.status.is_empty() {
        findings.expect_or_excuse(prediction.status == status, cause_of(Some(end)), || {
            let failures = part.events.iter().filter(|event| event.failure.is_some() || !event.repair.is_empty()).take(4);
            Counterexample::new(run.name(), format!("the predicted end of the run is {}, but it ended as {status}", prediction.status))
                .with(failures.chain([end]).map(|event| joined.clock.event(event)))
        });
    }
    // An end from before this part may stand only because the step did not get to run again.
    let own_end = |step: &str| part.end_of(run, step).filter(|end| end.sequence >= part.events[0].sequence);
    for (step, wanted) in &prediction.steps {
        let last = part.end_of(run, step);
        // A step without an end event never became ready; its predicted status is then "cancelled".
        let found = last.map_or(StepStatus::Cancelled.as_str_name(), |event| event.step_status().as_str_name());
        findings.expect_or_excuse(found == wanted, cause_of(own_end(step)), || {
            Counterexample::new(run.name(), format!("the predicted end of the step is {wanted}, but it is {found}"))
                .step(step)
                .with(last.into_iter().chain([end]).map(|event| joined.clock.event(event)))
        });
    }
    for (step, wanted) in &prediction.failures {
        let attempts = run.steps.get(step.as_str()).into_iter().flat_map(|view| &view.attempts);
        let attempts: Vec<_> = attempts.filter(|attempt| attempt.leased.sequence <= part.so_far.len() as u64).collect();
        let (wanted, failed) = (*wanted as usize, attempts.iter().filter(|attempt| attempt.outcome() == "failed").count());
        // The attempt number decides whether an attempt is planned to fail. If the worker of such
        // an attempt dies, no later attempt fails in its place.
        let came_off = attempts.get(..wanted).is_some_and(|first| first.iter().all(|attempt| attempt.outcome() != "succeeded"));
        findings.expect_or_excuse(came_off && failed <= wanted, cause_of(own_end(step)), || {
            Counterexample::new(run.name(), format!("{wanted} attempts were planned to fail, and {failed} failed"))
                .step(step)
                .with(attempts.iter().filter_map(|attempt| attempt.ended).map(|event| joined.clock.event(event)))
        });
    }
}

#[cfg(test)]
mod tests {
    use quorus_proto::v1::{EventType, RunStatus, StepStatus};

    use crate::{
        record::{Evidence, Prediction, Shape, StepShape},
        testing::{Scene, assert_only, each_event, event},
    };

    fn shape() -> Shape {
        let task = |step: &str, needs: &[&str]| StepShape {
            step: step.to_owned(),
            kind: "task".to_owned(),
            needs: needs.iter().map(|need| (*need).to_owned()).collect(),
            ..StepShape::default()
        };
        let prediction = Prediction {
            status: "RUN_STATUS_SUCCEEDED".to_owned(),
            steps: [("b".to_owned(), "STEP_STATUS_SUCCEEDED".to_owned())].into(),
            failures: [("a".to_owned(), 1)].into(),
        };
        Shape {
            workflow: "w".to_owned(),
            steps: vec![task("a", &[]), task("b", &["a"]), task("items[].x", &[]), task("items[].y", &["items[].x"])],
            predictions: [(String::new(), prediction)].into(),
            ..Shape::default()
        }
    }

    fn legal() -> Evidence {
        let mut scene = Scene::new();
        scene.shape(shape());
        let run = scene.start("r", "w");
        scene.fail_attempt(&run, "a", 500);
        scene.task(&run, "a");
        scene.task(&run, "b");
        scene.task(&run, "items[1].x");
        scene.task(&run, "items[0].x");
        scene.task(&run, "items[1].y");
        scene.succeed(&run);
        scene.evidence()
    }

    #[test]
    fn steps_in_order_are_legal() {
        assert_only(&legal(), &[]);
    }

    #[test]
    fn a_begin_before_the_end_of_a_need_is_found() {
        let mut evidence = legal();
        let end = evidence.ledger.iter().find(|line| line.step == "a" && line.outcome == "succeeded").unwrap().mono_us;
        let begin = evidence.ledger.iter_mut().find(|line| line.step == "b").unwrap();
        begin.mono_us = end - 1;
        assert_only(&evidence, &["I8"]);
    }

    #[test]
    fn an_event_before_the_end_of_a_need_is_found() {
        let mut scene = Scene::new();
        scene.shape(Shape { predictions: Default::default(), ..shape() });
        let run = scene.start("r", "w");
        scene.push(&run, event(EventType::StepEnded).step("b").step_status(StepStatus::Succeeded));
        scene.task(&run, "a");
        scene.succeed(&run);
        assert_only(&scene.evidence(), &["I8"]);
        let mut scene = Scene::new();
        scene.shape(Shape { predictions: Default::default(), ..shape() });
        let run = scene.start("r", "w");
        scene.task(&run, "items[0].x");
        scene.task(&run, "items[1].y");
        scene.succeed(&run);
        assert_only(&scene.evidence(), &["I8"]);
    }

    #[test]
    fn an_attempt_that_was_to_fail_may_die_but_not_succeed() {
        let ended = |first: fn(&mut Scene, &str)| {
            let mut scene = Scene::new();
            scene.shape(shape());
            let run = scene.start("r", "w");
            first(&mut scene, &run);
            scene.task(&run, "a");
            scene.task(&run, "b");
            scene.succeed(&run);
            scene.evidence()
        };
        let died = ended(|scene, run| {
            scene.fault("worker-kill", "worker-1", 1_000);
            scene.abandon(run, "a", 31_000);
        });
        assert_only(&died, &[]);
        assert_only(&ended(|_, _| {}), &["I8"]);
        let twice = ended(|scene, run| {
            scene.fail_attempt(run, "a", 500);
            scene.fail_attempt(run, "a", 500);
        });
        assert_only(&twice, &["I8"]);
    }

    #[test]
    fn a_step_that_was_skipped_and_executed_is_found() {
        let mut evidence = legal();
        each_event(&mut evidence, |event| {
            if event.r#type() == EventType::StepEnded && event.step == "items[0].x" {
                event.step_status = StepStatus::Skipped.into();
                event.outcome = "if".to_owned();
            }
        });
        assert_only(&evidence, &["I8"]);
    }

    #[test]
    fn an_end_that_was_not_foreseen_is_found_unless_somebody_stopped_the_run() {
        let end = |status: RunStatus, cancel: bool| {
            let mut scene = Scene::new();
            scene.shape(shape());
            let run = scene.start("r", "w");
            scene.fail_attempt(&run, "a", 500);
            scene.task(&run, "a");
            if cancel {
                scene.cancel(&run);
            } else {
                scene.task(&run, "b");
            }
            scene.end(&run, status);
            scene.evidence()
        };
        assert_only(&end(RunStatus::Succeeded, false), &[]);
        assert_only(&end(RunStatus::Failed, false), &["I8"]);
        assert_only(&end(RunStatus::Cancelled, true), &[]);
    }

    #[test]
    fn a_signal_that_was_to_time_out_excuses_nothing_and_any_other_loss_of_time_does() {
        let ended = |timed_out: [&str; 2], foreseen: bool, status: RunStatus| {
            let mut scene = Scene::new();
            let mut shape = shape();
            shape.steps.push(StepShape { step: "s".to_owned(), kind: "signal".to_owned(), ..StepShape::default() });
            shape.steps.push(StepShape { step: "g".to_owned(), kind: "group".to_owned(), ..StepShape::default() });
            let steps = foreseen.then(|| ("s".to_owned(), "STEP_STATUS_FAILED".to_owned())).into_iter().collect();
            let prediction = Prediction { status: "RUN_STATUS_FAILED".to_owned(), steps, ..Prediction::default() };
            scene.shape(Shape { predictions: [(String::new(), prediction)].into(), ..shape });
            let run = scene.start("r", "w");
            for step in timed_out {
                scene.push(&run, event(EventType::StepEnded).step(step).step_status(StepStatus::Failed).failure("QuorusStepTimeout"));
            }
            scene.end(&run, status);
            scene.evidence()
        };
        assert_only(&ended(["s", "g"], true, RunStatus::Failed), &[]);
        assert_only(&ended(["s", "g"], true, RunStatus::Succeeded), &["I8"]);
        assert_only(&ended(["s", "g"], false, RunStatus::Succeeded), &[]);
        assert_only(&ended(["s", "a"], true, RunStatus::Succeeded), &[]);
    }

    #[test]
    fn a_join_that_fires_twice_is_found() {
        let mut scene = Scene::new();
        let run = scene.start("r", "w");
        scene.shape(Shape { predictions: Default::default(), ..shape() });
        scene.push(&run, event(EventType::StepAwaiting).step("a"));
        scene.push(&run, event(EventType::StepAwaiting).step("a"));
        scene.push(&run, event(EventType::StepEnded).step("a").step_status(StepStatus::Succeeded));
        scene.succeed(&run);
        let evidence = scene.evidence();
        assert_only(&evidence, &["I8"]);
    }

    #[test]
    fn a_cancel_excuses_nothing_that_came_before_it() {
        let mut scene = Scene::new();
        scene.shape(shape());
        let run = scene.start("r", "w");
        scene.fail_attempt(&run, "a", 500);
        scene.task(&run, "a");
        scene.fail(&run, "b", true);
        scene.cancel(&run);
        scene.end(&run, RunStatus::Cancelled);
        let found = crate::testing::result(&scene.evidence(), "I8");
        assert_eq!((found.violated, found.excused_count()), (1, 1));
    }

    #[test]
    fn a_timeout_that_the_step_recovers_from_excuses_nothing() {
        let mut evidence = legal();
        each_event(&mut evidence, |event| match &mut event.failure {
            Some(failure) => failure.r#type = "QuorusAttemptTimeout".to_owned(),
            None => event.run_status = RunStatus::Failed.into(),
        });
        assert_eq!(crate::testing::result(&evidence, "I8").violated, 1);
    }

    #[test]
    fn a_run_is_judged_before_and_after_its_repair() {
        let with = |predicted: RunStatus, end: RunStatus| {
            let mut scene = Scene::new();
            scene.shape(Shape { predictions: [(String::new(), Prediction::of(predicted))].into(), ..shape() });
            let run = scene.start("r", "w");
            scene.push(&run, event(EventType::AttentionRequested).run_status(RunStatus::NeedsAttention));
            scene.repair(&run, "retry", "running", RunStatus::Succeeded);
            scene.end(&run, end);
            scene.evidence()
        };
        assert_only(&with(RunStatus::NeedsAttention, RunStatus::Succeeded), &[]);
        assert_only(&with(RunStatus::Succeeded, RunStatus::Succeeded), &["I8"]);
        assert_only(&with(RunStatus::NeedsAttention, RunStatus::Failed), &["I8"]);
    }
}
