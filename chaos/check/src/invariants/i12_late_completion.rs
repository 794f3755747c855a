//! I12: a late completion is never accepted, and a repeated one is answered like the first.
//!
//! For every answered completion `c` of attempt `a` with token `k`:
//! - if `c` was accepted: `a` was granted with token `k`, and the history records an outcome that a
//!   worker reported, not a lost worker or a timeout;
//! - if `c` repeats an acknowledged completion, and the history records the outcome that a worker
//!   reported: `c` is accepted again.
//!
//! In every history: no attempt of a step ends after a later attempt of that step was granted.
//!
//! Sources: operations, histories. Limits: the cluster recognises a repeated completion only while
//! it remembers the attempt: the last 16 of a step, and only within a generation. A refusal is excused
//! if it had forgotten this attempt by then. An operation does not have the reported outcome, so I3 compares outcomes with the ledger.

use quorus_proto::v1::EventType;

use crate::{
    findings::{Findings, Invariant},
    joined::{Attempt, Joined, RunView, StepView},
    record::Call,
    testimony,
    verdict::Counterexample,
};

pub(crate) const INVARIANT: Invariant =
    Invariant { id: "I12", title: "a late outcome is refused, a repeated one answered the same", check };

/// How many attempts of a step the cluster remembers.
const REMEMBERED: usize = 16;

fn check(joined: &Joined<'_>, findings: &mut Findings) {
    for operation in &joined.evidence.operations {
        let Call::Complete { run_uid, step, attempt: number, token, repeated, .. } = &operation.call else { continue };
        let accepted = match (operation.answer(), operation.refusal()) {
            (Some(answer), _) => answer.accepted.unwrap_or(true),
            (None, Some(_)) => false,
            // The outcome of the operation is not known.
            (None, None) => continue,
        };
        let view = joined.runs.get(run_uid.as_str()).and_then(|run| run.steps.get(step.as_str()));
        let attempts = view.map_or(&[][..], |view| view.attempts.as_slice());
        let attempt = attempts.iter().find(|attempt| attempt.leased.attempt == *number && attempt.leased.token == *token);
        let by_worker = attempt.is_some_and(|attempt| {
            matches!(attempt.outcome(), "succeeded" | "failed" | "released" | "suspended" | "blocked" | "continued" | "cancelled")
        });
        let forgotten = || {
            let (view, attempt) = view.zip(attempt).filter(|_| !accepted)?;
            let answered_us = operation.acked_us().saturating_add(joined.clock.slack_us);
            let since = |kind| {
                view.of_type(kind)
                    .filter(|(_, event)| event.sequence > attempt.leased.sequence && joined.clock.at_us(event) <= answered_us)
                    .count()
            };
            if joined.evidence.removed_us(run_uid).is_some_and(|removed_us| testimony::signed(removed_us) <= answered_us) {
                Some("the run had been removed")
            } else {
                (since(EventType::StepReopened) > 0 || since(EventType::StepLeased) >= REMEMBERED).then_some("the step had begun again")
            }
        };
        let summary = match (accepted, by_worker) {
            (true, false) => "an outcome was accepted for an attempt that had ended, or was never granted",
            (false, true) if *repeated => "an outcome that had been acknowledged was refused when it was sent again",
            _ => "",
        };
        findings.expect_or_excuse(summary.is_empty(), forgotten, || {
            let name = joined.runs.get(run_uid.as_str()).map_or_else(|| run_uid.clone(), RunView::name);
            Counterexample::new(name, summary).step(step).with(testimony::operation(operation)).with(
                attempts.iter().flat_map(|attempt| [Some(attempt.leased), attempt.ended]).flatten().map(|event| joined.clock.event(event)),
            )
        });
    }
    for run in joined.runs.values() {
        for (step, view) in &run.steps {
            in_history(joined, run, step, view, findings);
        }
    }
}

fn in_history(joined: &Joined<'_>, run: &RunView<'_>, step: &str, view: &StepView<'_>, findings: &mut Findings) {
    let mut latest: Option<&Attempt<'_>> = None;
    let mut granted = view.attempts.iter().peekable();
    for (_, event) in view.of_type(EventType::AttemptEnded) {
        while let Some(attempt) = granted.next_if(|attempt| attempt.leased.sequence < event.sequence) {
            latest = Some(attempt);
        }
        let newer = latest.filter(|attempt| attempt.leased.attempt > event.attempt);
        findings.expect(newer.is_none(), || {
            Counterexample::new(run.name(), "an attempt ended after a later one had been granted")
                .step(step)
                .with(newer.map(|attempt| attempt.leased).into_iter().chain([event]).map(|event| joined.clock.event(event)))
        });
    }
}

#[cfg(test)]
mod tests {
    use quorus_proto::v1::EventType;

    use crate::{
        record::Evidence,
        testing::{Scene, assert_only, event, result},
    };

    fn with(attempt: u32, repeated: bool, accepted: bool) -> Evidence {
        let mut scene = Scene::new();
        let run = scene.start("r", "w");
        scene.fault("worker-pause", "worker-1", 40_000);
        scene.abandon(&run, "a", 31_000);
        scene.task(&run, "a");
        scene.complete(&run, "a", attempt, repeated, accepted);
        scene.succeed(&run);
        scene.evidence()
    }

    #[test]
    fn a_late_outcome_is_refused_and_a_repeated_one_accepted() {
        assert_only(&with(1, false, false), &[]);
        assert_only(&with(2, true, true), &[]);
    }

    #[test]
    fn a_late_outcome_that_is_accepted_is_found() {
        assert_only(&with(1, false, true), &["I12"]);
        assert_only(&with(7, false, true), &["I12"]);
    }

    #[test]
    fn a_repeated_outcome_that_is_refused_is_found() {
        assert_only(&with(2, true, false), &["I12"]);
    }

    #[test]
    fn a_new_generation_excuses_only_the_refusals_after_it() {
        let mut scene = Scene::new();
        let run = scene.start("r", "w");
        scene.task(&run, "a");
        scene.complete(&run, "a", 1, true, false);
        scene.pass(1_000);
        scene.push(&run, event(EventType::StepReopened).step("a"));
        scene.complete(&run, "a", 1, true, false);
        let result = result(&scene.evidence(), "I12");
        assert_eq!((result.violated, result.excused_count()), (1, 1));
    }

    #[test]
    fn an_end_after_a_later_grant_is_found() {
        let mut scene = Scene::new();
        let run = scene.start("r", "w");
        scene.fault("worker-pause", "worker-1", 40_000);
        scene.abandon(&run, "a", 31_000);
        scene.lease(&run, "a");
        scene.push(&run, event(EventType::AttemptEnded).step("a").attempt(1).outcome("abandoned"));
        scene.finish(&run, "a");
        scene.succeed(&run);
        assert_only(&scene.evidence(), &["I3", "I12"]);
    }
}
