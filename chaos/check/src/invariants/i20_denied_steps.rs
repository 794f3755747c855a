//! I20: a step that a policy denies never has an attempt, and a policy denies no other step.
//!
//! For every run with a known shape, and every instance `i` of a task:
//! - if the shape says that a policy denies the task: `i` is never queued or granted, and no ledger has a line about it;
//! - otherwise `i` never fails with `QuorusPolicyDenied`, and neither does any compensation. Exception: `denied_later`.
//!
//! Sources: histories, ledger, shapes. Limits: I8 judges whether a denied step fails when it is ready.

use quorus_proto::v1::{EventType, HistoryEvent};

use crate::{
    Counterexample,
    findings::{Findings, Invariant},
    joined::Joined,
    path,
};

pub(crate) const INVARIANT: Invariant = Invariant { id: "I20", title: "a denied step never has an attempt", check };

/// The type of the failure of a denied step.
const DENIED: &str = "QuorusPolicyDenied";

fn check(joined: &Joined<'_>, findings: &mut Findings) {
    for run in joined.runs.values() {
        for (step, view) in &run.steps {
            let Some(shape) = run.planned(step).filter(|shape| shape.kind == "task") else { continue };
            let events = || view.events.iter().map(|(_, event)| *event);
            let told = |event: &HistoryEvent| joined.clock.event(event);
            let denied: Vec<&HistoryEvent> = events().filter(|event| is_denial(event)).collect();
            if shape.denied && !path::is_undoing(step) {
                let given: Vec<&HistoryEvent> =
                    events().filter(|event| matches!(event.r#type(), EventType::StepQueued | EventType::StepLeased)).collect();
                let executions = joined.executions(run.uid(), step);
                findings.expect(given.is_empty() && executions.is_empty(), || {
                    Counterexample::new(run.name(), "a step that a policy denies was offered to workers")
                        .step(*step)
                        .with(given.iter().copied().map(told))
                        .with(executions.iter().flat_map(|execution| execution.testimony()))
                });
            } else if !denied.is_empty() && !shape.denied_later {
                // Other tasks are not counted, so that an experiment without a policy does not seem to have tested one.
                findings.expect(false, || {
                    Counterexample::new(run.name(), "a step was denied that no policy may deny")
                        .step(*step)
                        .with(denied.iter().copied().map(told))
                });
            }
        }
    }
}

fn is_denial(event: &HistoryEvent) -> bool {
    event.r#type() == EventType::StepEnded && event.failure.as_ref().is_some_and(|failure| failure.r#type == DENIED)
}

#[cfg(test)]
mod tests {
    use quorus_proto::v1::StepStatus;

    use super::*;
    use crate::{
        Verdict,
        record::{Evidence, Shape, StepShape},
        testing::{Scene, event, result},
    };

    /// A run in which the steps `executed` succeed, and the steps `denied` are denied. Only `forbidden` should be denied.
    fn evidence(executed: &[&str], denied: &[&str]) -> Evidence {
        let task =
            |step: &str| StepShape { step: step.to_owned(), kind: "task".to_owned(), denied: step == "forbidden", ..StepShape::default() };
        let mut scene = Scene::new();
        scene.shape(Shape { workflow: "w".to_owned(), steps: ["a", "forbidden"].map(task).into(), ..Shape::default() });
        let run = scene.start("r", "w");
        for step in executed {
            scene.task(&run, step);
        }
        for step in denied {
            scene.push(&run, event(EventType::StepEnded).step(step).step_status(StepStatus::Failed).failure(DENIED));
        }
        scene.evidence()
    }

    fn violations(evidence: &Evidence) -> Vec<String> {
        result(evidence, "I20").violations.into_iter().map(|violation| violation.step).collect()
    }

    #[test]
    fn a_denied_step_without_an_attempt_is_valid_and_counted() {
        let result = result(&evidence(&["a", "a:compensate"], &["forbidden"]), "I20");
        assert_eq!((result.verdict, result.checked), (Verdict::Valid, 1));
    }

    #[test]
    fn an_attempt_of_a_denied_step_is_found_in_the_history_and_in_the_ledger() {
        let executed = evidence(&["a", "forbidden"], &[]);
        assert_eq!(violations(&Evidence { ledger: Vec::new(), ..executed.clone() }), ["forbidden"]);
        assert_eq!(violations(&Evidence { ledger: executed.ledger, ..evidence(&["a"], &["forbidden"]) }), ["forbidden"]);
    }

    #[test]
    fn a_denied_compensation_is_found() {
        assert_eq!(violations(&evidence(&["a"], &["forbidden", "a:compensate"])), ["a:compensate"]);
    }
}
