//! I6: after healing, every run ends, unless the workload has predicted that it stays open.
//!
//! A run may be open at the export in these cases only:
//! - it needs attention, the workload has predicted or allowed that, and no attempt of it is open;
//! - its status is the predicted one, and each open step is predicted to wait. What it waits for has not come;
//! - it only waits for child runs, or for a key, and the runs behind that may be open themselves;
//! - it only waits for its client, which was told that the run does not exist: a start with an unknown outcome came late.
//!
//! Sources: histories, shapes, operations; the ledger only explains a violation. Limits: let `T` be two leases plus the clock
//! bound plus [`SETTLE_US`], or a shorter time that the experiment names. If the export came less than `T` after healing or after
//! the start of a run, that run makes the verdict unknown only.

use quorus_proto::v1::{EventType, HistoryEvent, RunStatus, StepStatus};

use crate::{
    findings::{Findings, Invariant},
    joined::{Joined, RunView},
    predicted,
    record::{Call, Prediction},
    standing::{self, Waits},
    testimony::{due_ms, signed},
    verdict::Counterexample,
};

pub(crate) const INVARIANT: Invariant = Invariant { id: "I6", title: "every run ends, unless it is predicted to stay open", check };

/// How long a cluster may take after healing until every run makes progress again.
const SETTLE_US: i64 = 10_000_000;

const PREDICTED: &str = "the run was predicted to stay open";

/// Why a run should not be open, and the event since which it waits.
type Stuck<'e> = (&'static str, &'e HistoryEvent);

fn check(joined: &Joined<'_>, findings: &mut Findings) {
    let setup = &joined.evidence.setup;
    let usual = 2 * joined.lease_us() + joined.clock.slack_us + SETTLE_US;
    let patience = if setup.end_within_us == 0 { usual } else { usual.min(signed(setup.end_within_us)) };
    let judge = Judge { joined, long_ago: signed(setup.exported_us) - patience };
    for run in joined.runs.values() {
        let Some(started) = run.started().filter(|_| is_open(run)) else {
            findings.look();
            continue;
        };
        match judge.cause(run, &[]) {
            Ok(cause) => findings.excused(cause),
            Err((summary, _)) if judge.long_ago < signed(setup.healed_us).max(joined.clock.at_us(started)) => {
                findings.unknown(format!("run {} had less than {} s without faults to end: {summary}", run.name(), patience / 1_000_000));
            }
            Err((summary, event)) => findings.expect(false, || {
                Counterexample::new(run.name(), format!("the run has not ended: {summary}"))
                    .step(&event.step)
                    .with([joined.clock.event(event)])
                    .with(joined.executions(run.uid(), &event.step).iter().flat_map(|execution| execution.testimony()))
            }),
        }
    }
}

fn is_open(run: &RunView<'_>) -> bool {
    !run.record.events.is_empty() && !standing::is_final(standing::status(&run.record.events))
}

/// The last event about the run's concurrency key.
fn slot<'e>(run: &RunView<'e>) -> Option<&'e HistoryEvent> {
    run.record
        .events
        .iter()
        .rfind(|event| matches!(event.r#type(), EventType::SlotRequested | EventType::SlotGranted | EventType::SlotReleased))
}

struct Judge<'j, 'e> {
    joined: &'j Joined<'e>,
    /// What was due before this time must have happened.
    long_ago: i64,
}

impl<'e> Judge<'_, 'e> {
    /// Why an open run may be open. `waiting` has the uids of the runs that wait for it.
    fn cause(&self, run: &RunView<'e>, waiting: &[&'e str]) -> Result<&'static str, Stuck<'e>> {
        let events = &run.record.events;
        let (status, last) = (standing::status(events), &events[events.len() - 1]);
        if waiting.contains(&run.uid()) {
            return Err(("it waits for itself", last));
        }
        let waiting = [waiting, &[run.uid()]].concat();
        let prediction = predicted::parts(self.joined, run).pop().and_then(|part| part.prediction);
        let prediction = prediction.filter(|prediction| prediction.status == status.as_str_name());
        let is_held = status == RunStatus::NeedsAttention;
        let mut cause = match status {
            _ if standing::is_paused(events) => return Err(("it is still paused", last)),
            RunStatus::NeedsAttention | RunStatus::Queued if prediction.is_some() => Ok(PREDICTED),
            RunStatus::NeedsAttention if run.plan.as_ref().is_some_and(|plan| plan.shape.may_stay_held) => {
                Ok("the workload leaves held runs open")
            }
            RunStatus::NeedsAttention => Err(("it needs attention", last)),
            RunStatus::Queued => return self.of_key(run, slot(run).unwrap_or(last), &waiting),
            _ => Err(("nothing in it is open", last)),
        };
        for (_, waits, event) in standing::open(run) {
            // Only the attempts of a held run are sure to end.
            let goes_on = !is_held || matches!(waits, Waits::Outcome { .. }) && self.joined.clock.at_us(event) < self.long_ago;
            if waits != Waits::Inside && goes_on {
                cause = Ok(self.of_step(run, waits, event, prediction, &waiting).map_err(|summary| (summary, event))?);
            }
        }
        cause
    }

    fn of_key(&self, run: &RunView<'e>, requested: &'e HistoryEvent, waiting: &[&'e str]) -> Result<&'static str, Stuck<'e>> {
        let holds = |other: &&RunView<'e>| {
            slot(other).is_some_and(|event| event.r#type() == EventType::SlotGranted)
                && other.of_type(EventType::SlotRequested).last().is_some_and(|event| event.key == requested.key)
        };
        let holders = self.joined.runs.values().filter(holds).filter(|other| is_open(other) && self.cause(other, waiting).is_ok());
        let limit = run.plan.as_ref().and_then(|plan| plan.shape.concurrency.as_ref()).map_or(1, |key| key.limit);
        // The empty key has no limit.
        if requested.key.is_empty() || self.is_overdue(requested) || holders.count() < limit as usize {
            return Err(("it waits for a concurrency key that should be free", requested));
        }
        Ok("runs that stay open hold the key")
    }

    fn of_step(
        &self,
        run: &RunView<'e>,
        waits: Waits<'_>,
        event: &'e HistoryEvent,
        prediction: Option<&Prediction>,
        waiting: &[&'e str],
    ) -> Result<&'static str, &'static str> {
        let predicted = prediction.and_then(|prediction| StepStatus::from_str_name(prediction.steps.get(&event.step)?));
        let has_unread = run.of_type(EventType::SignalReceived).count() > run.of_type(EventType::SignalConsumed).count();
        let is_decided = run.of_type(EventType::ApprovalRecorded).any(|given| given.step == event.step && given.sequence > event.sequence);
        Err(match waits {
            Waits::Somebody | Waits::Time(_) if self.is_overdue(event) => "the step's timer was due long ago",
            Waits::Somebody if has_unread || is_decided => "a signal or an approval has arrived, and the step still waits",
            Waits::Somebody if predicted == Some(StepStatus::Awaiting) => return Ok(PREDICTED),
            Waits::Somebody if self.began_unnoticed(run) => return Ok("the run began after its client had given up"),
            Waits::Somebody => "the step waits for a signal or an approval",
            Waits::Time(_) if predicted == Some(StepStatus::Waiting) => return Ok(PREDICTED),
            Waits::Time(_) => "the step waits for a time",
            Waits::Worker => "the step waits in its queue",
            Waits::Nothing | Waits::Inside => "an attempt ended, and nothing followed",
            Waits::Outcome { attempt, token } => {
                match self.joined.executions(run.uid(), &event.step).iter().find(|work| (work.attempt, work.token) == (attempt, token)) {
                    Some(work) if work.end.is_some() => "the worker has ended the attempt, and the history has no end of it",
                    Some(_) => "an attempt has begun, and has no end",
                    None => "an attempt was granted, and has no end",
                }
            }
            Waits::Child(uid) => match self.joined.runs.get(uid) {
                None => "its child run does not exist",
                Some(child) if !is_open(child) => "its child run has ended, and it has not recorded that",
                Some(child) if self.cause(child, waiting).is_err() => "its child run has not ended",
                Some(_) => return Ok("a child run stays open"),
            },
        })
    }

    fn is_overdue(&self, event: &HistoryEvent) -> bool {
        due_ms(event).is_some_and(|due| (due - self.joined.clock.wall_at_zero_ms) * 1000 < self.long_ago)
    }

    /// True if the start was never acknowledged, and a later request did not find the run.
    fn began_unnoticed(&self, run: &RunView<'e>) -> bool {
        let operations = || self.joined.operations_on(run);
        let mut starts = operations().filter(|operation| matches!(operation.call, Call::Start { .. })).peekable();
        starts.peek().is_some()
            && starts.all(|start| start.answer().is_none())
            && operations().any(|operation| operation.refusal() == Some("RUN_NOT_FOUND"))
    }
}

#[cfg(test)]
mod tests {
    use EventType::{
        ApprovalRecorded, AttentionRequested, SignalReceived, SlotGranted, SlotReleased, SlotRequested, StepAwaiting, StepWaiting,
    };

    use super::*;
    use crate::{
        record::{Ending, Shape},
        testing::{Scene, event, result},
        verdict::Verdict,
    };

    /// The numbers of violations and of excuses, long after healing.
    fn judged(mut scene: Scene) -> (u64, u64) {
        scene.heal();
        let found = result(&scene.evidence(), "I6");
        (found.violated, found.excused_count())
    }

    /// A scene in which runs of `w` may stay held, or wait in their steps `go` and `far`.
    fn predicting() -> Scene {
        let steps = [("go", StepStatus::Awaiting), ("far", StepStatus::Waiting)]
            .map(|(step, status)| (step.to_owned(), status.as_str_name().to_owned()));
        let predictions = [(String::new(), Prediction { steps: steps.into(), ..Prediction::of(RunStatus::Running) })].into();
        let mut scene = Scene::new();
        scene.shape(Shape { workflow: "w".to_owned(), predictions, may_stay_held: true, ..Shape::default() });
        scene
    }

    #[test]
    fn a_run_may_wait_only_if_that_was_predicted() {
        for (workflow, expected) in [("w", (0, 1)), ("other", (1, 0))] {
            for waits in [event(StepAwaiting).step("go"), event(StepWaiting).step("far").due_in(3_600_000), event(AttentionRequested)] {
                let mut scene = predicting();
                let run = scene.start("r", workflow);
                scene.push(&run, waits);
                assert_eq!(judged(scene), expected);
            }
        }
    }

    #[test]
    fn no_prediction_covers_a_run_that_is_stuck() {
        type Plant = fn(&mut Scene, &str);
        let mistakes: [(&str, Plant); 11] = [
            ("a signal is not taken", |scene, run| scene.push(run, event(SignalReceived).signal("go"))),
            ("an approval is ignored", |scene, run| scene.push(run, event(ApprovalRecorded).step("go"))),
            ("a timeout does not fire", |scene, run| scene.push(run, event(StepAwaiting).step("go").due_in(1_000))),
            ("a timer does not fire", |scene, run| scene.push(run, event(StepWaiting).step("far").due_in(1_000))),
            ("nothing follows a step", |scene, run| scene.push(run, event(EventType::StepEnded).step("go"))),
            ("a task stays queued", |scene, run| scene.push(run, event(EventType::StepQueued).step("a"))),
            ("a grant reaches no worker", |scene, run| scene.push(run, event(EventType::StepLeased).step("a"))),
            ("a worker does not finish", |scene, run| scene.lease(run, "a")),
            ("the run stays paused", |scene, run| scene.pause(run, true)),
            ("a node's own worker does not finish", |scene, run| {
                scene.push(run, event(EventType::StepLeased).step("a"));
                scene.last_event(run).worker = "node-1/builtin".to_owned();
            }),
            ("the end of a child is not noticed", |scene, run| {
                let child = scene.child(run, "c");
                scene.succeed(&child);
            }),
        ];
        for (name, plant) in mistakes {
            let mut scene = predicting();
            let run = scene.start("r", "w");
            scene.push(&run, event(StepAwaiting).step("go"));
            plant(&mut scene, &run);
            assert_eq!(judged(scene), (1, 0), "{name}");
        }
    }

    #[test]
    fn a_run_may_wait_for_a_key_only_behind_a_run_that_may_stay_open() {
        let cases = [
            ("w", "k", SlotGranted, (0, 2)),
            ("other", "k", SlotGranted, (2, 0)),
            ("w", "k", SlotReleased, (1, 1)),
            ("w", "", SlotGranted, (1, 1)),
        ];
        for (workflow, key, last, expected) in cases {
            let mut scene = predicting();
            let (holds, waits) = (scene.start("h", workflow), scene.start("w", "w"));
            for kind in [SlotRequested, SlotGranted, SlotReleased, SlotRequested, last, AttentionRequested] {
                scene.push(&holds, event(kind).key(key));
            }
            scene.push(&waits, event(SlotRequested).key(key));
            assert_eq!(judged(scene), expected);
        }
    }

    #[test]
    fn a_parent_may_wait_for_a_held_child_but_not_for_one_that_waits_for_its_key() {
        for (kind, expected) in [(AttentionRequested, (0, 2)), (SlotRequested, (2, 0))] {
            let mut scene = predicting();
            let parent = scene.start("p", "other");
            scene.push(&parent, event(SlotRequested).key("k"));
            scene.push(&parent, event(SlotGranted));
            let child = scene.child(&parent, "c");
            scene.push(&child, event(kind).key("k"));
            assert_eq!(judged(scene), expected);
        }
    }

    #[test]
    fn a_run_that_its_client_could_not_know_gets_no_signal() {
        let mut scene = Scene::new();
        let run = scene.start("r", "w");
        scene.get(&run, false);
        scene.push(&run, event(StepAwaiting).step("go"));
        scene.heal();
        let mut evidence = scene.evidence();
        evidence.operations[1].ending = Some(Ending::Fail { reason: "RUN_NOT_FOUND".to_owned() });
        assert_eq!(result(&evidence, "I6").violated, 1);
        evidence.operations[0].ending = None;
        assert_eq!(result(&evidence, "I6").excused_count(), 1);
    }

    #[test]
    fn an_export_that_came_too_early_leaves_the_question_open() {
        let mut scene = Scene::new();
        let run = scene.start("r", "w");
        scene.task(&run, "a");
        let mut evidence = scene.evidence();
        assert_eq!(result(&evidence, "I6").verdict, Verdict::Unknown);
        evidence.setup.exported_us += 20_000_000;
        assert_eq!(result(&evidence, "I6").verdict, Verdict::Unknown);
        evidence.setup.end_within_us = 20_000_000;
        assert_eq!(result(&evidence, "I6").verdict, Verdict::Violated, "the experiment allows no more time");
    }
}
