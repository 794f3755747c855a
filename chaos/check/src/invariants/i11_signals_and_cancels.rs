//! I11: acknowledged changes of runs are kept, and applied once.
//!
//! - For every signal id `x` sent to a run `r`: if an operation with `x` succeeded, `r` received
//!   `x` exactly once. If every operation with `x` was definitely refused, `r` never received it.
//!   Otherwise `r` received it at most once.
//! - Steps consume at most as many signals of a name as the run had received before.
//! - An approval that succeeded is recorded with its step, its subject and its decision.
//! - The signal of an `emit` step that succeeded was received.
//! - A repair, a migration or a remark is recorded at most once, and exactly once if it succeeded. A discarded item has a
//!   remark, and a redriven one a run.
//! - While a cancel, a pause or a resume that succeeded was under way, the run was in the state that it asked for. For a
//!   cancel, a run that is failing or in a later phase is enough. After a terminate that succeeded, the run is terminated.
//! - A paused run begins no attempts and no child runs.
//! - A cancelled run does not succeed or fail, and is granted only compensations and the steps of `finally`, until a repair
//!   reopens it. Exceptions: grants while a failure is observed (`run_on`), or after a request for attention (`on_attention`).
//! - Later than one lease after a cancel was acknowledged, no healthy worker begins an attempt that was granted before it.
//!
//! Sources: operations, histories, ledger.

use std::collections::BTreeMap;

use quorus_proto::v1::{EventType, HistoryEvent, RunStatus};

use crate::{
    findings::{Findings, Invariant},
    joined::{Joined, RunView},
    path,
    record::{Call, Operation},
    standing, testimony,
    verdict::Counterexample,
};

pub(crate) const INVARIANT: Invariant = Invariant { id: "I11", title: "changes of runs are kept, and applied once", check };

fn check(joined: &Joined<'_>, findings: &mut Findings) {
    for operation in &joined.evidence.operations {
        if let Some(answer) = operation.answer()
            && let Some(why) = super::i01_no_lost_submission::missing_export(joined, answer)
        {
            findings.unknown(why);
            continue;
        }
        kept(joined, operation, findings);
        recorded_once(joined, operation, findings);
    }
    signals(joined, findings);
    emitted(joined, findings);
    for run in joined.runs.values() {
        taken(joined, run, findings);
        while_paused(joined, run, findings);
        while_cancelled(joined, run, findings);
        after_cancel(joined, run, findings);
    }
}

/// Checks that the history of the run has what an acknowledged operation requested.
fn kept(joined: &Joined<'_>, operation: &Operation, findings: &mut Findings) {
    if let Some(summary) = lost(joined, operation) {
        findings.expect(summary.is_empty(), || Counterexample::new(operation.call.run(), summary).with(testimony::operation(operation)));
    }
}

/// True if a history that the run may have had while the operation was under way has a property. Such a history has all that
/// clients were told before, and not more than the operation's own answer.
fn meanwhile(joined: &Joined<'_>, run: &RunView<'_>, operation: &Operation, holds: impl Fn(&[HistoryEvent]) -> bool) -> bool {
    let earlier = joined.operations_on(run).filter(|earlier| earlier.acked_us() < testimony::signed(operation.invoked_us));
    let told = earlier.filter_map(Operation::answer).filter(|answer| answer.run_uid == run.uid()).map(|answer| answer.sequence).max();
    let until = operation.answer().map(|answer| answer.sequence).filter(|sequence| *sequence > 0).unwrap_or(u64::MAX);
    let events = &run.record.events;
    (1..=events.len()).rev().any(|length| (told.unwrap_or(0)..=until).contains(&(length as u64)) && holds(&events[..length]))
}

/// True if a cancel has nothing more to do after these events.
fn is_stopped(events: &[HistoryEvent]) -> bool {
    let last = |holds: fn(&&HistoryEvent) -> bool| events.iter().rfind(holds);
    match standing::status(events) {
        RunStatus::Running => last(|event| event.step.is_empty() && !event.phase.is_empty()).is_some_and(|event| event.phase == "finally"),
        RunStatus::NeedsAttention => {
            last(|event| event.r#type() == EventType::AttentionRequested).is_some_and(|event| event.outcome != "hold")
        }
        status => status != RunStatus::Queued,
    }
}

/// The events that record a repair or a remark.
fn records<'e>(run: &RunView<'e>, call: &Call) -> Vec<&'e HistoryEvent> {
    match call {
        Call::Repair { repair, step, reason, .. } => {
            run.of_type(EventType::Repaired).filter(|event| (&event.repair, &event.step, &event.reason) == (repair, step, reason)).collect()
        }
        Call::Annotate { text, .. } => run.of_type(EventType::RunAnnotated).filter(|event| event.reason == *text).collect(),
        _ => Vec::new(),
    }
}

fn recorded_once(joined: &Joined<'_>, operation: &Operation, findings: &mut Findings) {
    let events: Vec<_> = joined.about(operation).into_iter().flat_map(|run| records(run, &operation.call)).collect();
    if !events.is_empty() {
        findings.expect(events.len() == 1, || {
            Counterexample::new(operation.call.run(), format!("one request to {} counted {} times", operation.call.kind(), events.len()))
                .with(testimony::operation(operation))
                .with(events.iter().map(|event| joined.clock.event(event)))
        });
    }
}

/// Why an acknowledged operation is lost; empty if the history has it. None if this invariant does
/// not judge the operation.
pub(crate) fn lost(joined: &Joined<'_>, operation: &Operation) -> Option<&'static str> {
    operation.answer()?;
    let runs = joined.about(operation);
    let any = |holds: &dyn Fn(&RunView<'_>) -> bool| runs.iter().any(|run| holds(run));
    let (holds, summary) = match &operation.call {
        Call::Signal { signal, signal_id, .. } => {
            let is_it = |event: &HistoryEvent| event.signal == *signal && event.signal_id == *signal_id;
            (any(&|run| run.of_type(EventType::SignalReceived).any(is_it)), "the signal was acknowledged, and the run does not have it")
        }
        Call::Approve { step, subject, approve, .. } => {
            let word = if *approve { "approved" } else { "rejected" };
            let is_it = |event: &HistoryEvent| {
                // A secure cluster records the owner of the key, whatever the request says.
                let is_theirs = event.principal.as_ref().is_some_and(|who| who.verified || who.subject == *subject);
                event.step == *step && event.outcome == word && is_theirs
            };
            (any(&|run| run.of_type(EventType::ApprovalRecorded).any(is_it)), "the approval was acknowledged, and the run does not have it")
        }
        Call::Cancel { .. } => {
            (any(&|run| meanwhile(joined, run, operation, is_stopped)), "the cancel was acknowledged, and the run was never asked to stop")
        }
        Call::Pause { .. } => {
            (any(&|run| meanwhile(joined, run, operation, standing::is_paused)), "the pause was acknowledged, and the run was not paused")
        }
        Call::Resume { .. } => {
            let goes_on = |events: &[HistoryEvent]| !standing::is_paused(events);
            (any(&|run| meanwhile(joined, run, operation, goes_on)), "the resume was acknowledged, and the run stayed paused")
        }
        Call::Repair { .. } | Call::Annotate { .. } => {
            (any(&|run| !records(run, &operation.call).is_empty()), "the repair or remark was acknowledged, and the run does not have it")
        }
        Call::Discard { reason, .. } => {
            let is_it = |event: &HistoryEvent| event.reason.ends_with(reason);
            (
                any(&|run| run.of_type(EventType::RunAnnotated).any(is_it)),
                "the discard was acknowledged, and the run has no remark about it",
            )
        }
        Call::Redrive { .. } => (any(&|run| run.record.is_redrive()), "the redrive was acknowledged, and no run executes the item"),
        Call::Terminate { .. } => {
            let is_it = |event: &HistoryEvent| event.run_status() == RunStatus::Terminated;
            (any(&|run| run.of_type(EventType::RunEnded).any(is_it)), "the terminate was acknowledged, and the run was never terminated")
        }
        _ => return None,
    };
    Some(if holds { "" } else { summary })
}

fn signals(joined: &Joined<'_>, findings: &mut Findings) {
    let mut sent: BTreeMap<(&str, &str, &str), Vec<&Operation>> = BTreeMap::new();
    for operation in &joined.evidence.operations {
        if let Call::Signal { run_id, signal, signal_id } = &operation.call {
            sent.entry((run_id, signal, signal_id)).or_default().push(operation);
        }
    }
    for run in joined.runs.values() {
        let mut received: BTreeMap<(&str, &str), Vec<&HistoryEvent>> = BTreeMap::new();
        for event in run.of_type(EventType::SignalReceived) {
            received.entry((&event.signal, &event.signal_id)).or_default().push(event);
        }
        for ((signal, id), events) in received {
            let operations = sent.get(&(run.record.run_id.as_str(), signal, id)).map_or(&[][..], Vec::as_slice);
            let refused = !operations.is_empty() && operations.iter().all(|operation| !joined.may_count(operation));
            let summary = if refused { "a signal was refused for good, and the run has it" } else { "a signal was received twice" };
            findings.expect(!refused && (events.len() == 1 || id.is_empty()), || {
                Counterexample::new(run.name(), format!("{summary}: {signal} with id {id}"))
                    .with(events.iter().map(|event| joined.clock.event(event)))
                    .with(operations.iter().flat_map(|operation| testimony::operation(operation)))
            });
        }
    }
}

fn emitted(joined: &Joined<'_>, findings: &mut Findings) {
    for (run_id, signals) in joined.emitted() {
        let mut received = joined.signals_of_runs(&run_id);
        for (signal, end) in signals.iter().filter_map(|signal| Some((signal, signal.succeeded?))) {
            let own = received.iter().position(|event| event.signal == signal.name).map(|at| received.remove(at));
            findings.expect(own.is_some(), || {
                Counterexample::new(&run_id, format!("an `emit` step has sent the signal {}, and the run does not have it", signal.name))
                    .with([joined.clock.event(end)])
            });
        }
    }
}

fn taken(joined: &Joined<'_>, run: &RunView<'_>, findings: &mut Findings) {
    let mut unread: BTreeMap<&str, u64> = BTreeMap::new();
    for event in &run.record.events {
        match event.r#type() {
            EventType::SignalReceived => *unread.entry(&event.signal).or_default() += 1,
            EventType::SignalConsumed => {
                let left = unread.entry(&event.signal).or_default();
                findings.expect(*left > 0, || {
                    let same = run.record.events.iter().filter(|other| {
                        matches!(other.r#type(), EventType::SignalReceived | EventType::SignalConsumed) && other.signal == event.signal
                    });
                    Counterexample::new(run.name(), "a signal was taken twice")
                        .step(&event.step)
                        .with(same.map(|event| joined.clock.event(event)))
                });
                *left = left.saturating_sub(1);
            }
            _ => {}
        }
    }
}

fn while_paused(joined: &Joined<'_>, run: &RunView<'_>, findings: &mut Findings) {
    for pause in run.of_type(EventType::RunPaused) {
        let later = run.record.events.iter().filter(|event| event.sequence > pause.sequence);
        let begun = later.take_while(|event| event.r#type() != EventType::RunResumed).find(|event| {
            matches!(event.r#type(), EventType::StepLeased | EventType::ChildRequested | EventType::ChildCompensationRequested)
        });
        findings.expect(begun.is_none(), || {
            Counterexample::new(run.name(), "a paused run began an attempt or a child run")
                .with([pause].into_iter().chain(begun).map(|event| joined.clock.event(event)))
        });
    }
}

fn while_cancelled(joined: &Joined<'_>, run: &RunView<'_>, findings: &mut Findings) {
    let (mut cancel, mut needs_attention) = (None, false);
    // The phases of the run and of its open containers.
    let mut phases: BTreeMap<&str, &str> = BTreeMap::new();
    let mut tidying = std::collections::BTreeSet::new();
    for event in &run.record.events {
        let wrong = move |summary: &str| {
            Counterexample::new(run.name(), summary)
                .step(&event.step)
                .with(cancel.into_iter().chain([event]).map(|event| joined.clock.event(event)))
        };
        match event.r#type() {
            EventType::RunCancelRequested => (cancel, needs_attention) = (Some(event), false),
            EventType::AttentionRequested => needs_attention = true,
            EventType::PhaseChanged => _ = phases.insert(&event.step, &event.phase),
            EventType::StepEnded => _ = (phases.remove(event.step.as_str()), tidying.remove(&event.step)),
            EventType::StepJournaled if event.journal.as_ref().is_some_and(|entry| entry.kind() == quorus_proto::v1::JournalKind::Stop) => {
                tidying.insert(&event.step);
            }
            EventType::RunReopened => {
                phases.insert("", &event.phase);
                cancel = cancel.filter(|_| !matches!(event.phase.as_str(), "running" | "rewinding"));
            }
            EventType::StepLeased if cancel.is_some() => {
                let observes = phases.values().any(|phase| *phase == "observing");
                let cause = || observes.then_some("a step observed a failure").or(needs_attention.then_some("the run needed attention"));
                let cleans_up = path::is_undoing(&event.step) || tidying.contains(&event.step) || phases.get("") == Some(&"finally");
                findings.expect_or_excuse(cleans_up, cause, || wrong("a step was granted after the run was cancelled"));
            }
            EventType::RunEnded if cancel.is_some() => {
                let has_stopped = matches!(event.run_status(), RunStatus::Cancelled | RunStatus::Terminated);
                findings.expect(has_stopped, || wrong("a cancelled run ended as if nobody had cancelled it"));
            }
            _ => {}
        }
    }
}

fn after_cancel(joined: &Joined<'_>, run: &RunView<'_>, findings: &mut Findings) {
    let Some(cancel) = run.of_type(EventType::RunCancelRequested).next() else { return };
    let acked = joined.operations.get(run.record.run_id.as_str()).into_iter().flatten().filter(|operation| {
        let mine = operation.answer().is_some_and(|answer| answer.run_uid.is_empty() || answer.run_uid == run.uid());
        matches!(operation.call, Call::Cancel { .. }) && mine
    });
    let Some(cancelled) = acked.min_by_key(|operation| operation.acked_us()) else { return };
    let latest = cancelled.acked_us().saturating_add(joined.lease_us()).saturating_add(joined.clock.slack_us);
    for step in run.steps.keys().filter(|step| !path::is_undoing(step)) {
        for execution in joined.executions(run.uid(), step).iter().filter(|execution| execution.token < cancel.sequence) {
            let hit = joined.worker_was_hit(execution.worker, cancelled.acked_us(), execution.begun_us());
            let cause = || hit.then_some("a fault hit the worker");
            findings.expect_or_excuse(execution.begun_us() <= latest, cause, || {
                Counterexample::new(run.name(), "a worker began a step long after the run was cancelled")
                    .step(*step)
                    .with(testimony::operation(cancelled))
                    .with(execution.testimony())
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use quorus_proto::v1::{EventType, RunStatus};

    use crate::{
        record::{Ending, Evidence},
        testing::{Scene, assert_only, duplicate_event, event, remove_event},
    };

    fn signalled() -> Evidence {
        let mut scene = Scene::new();
        let run = scene.start("r", "w");
        scene.signal(&run, "go", "s-1");
        scene.signal(&run, "go", "s-2");
        scene.push(&run, event(EventType::SignalConsumed).step("a").signal("go"));
        scene.push(&run, event(EventType::SignalConsumed).step("b").signal("go"));
        scene.succeed(&run);
        scene.evidence()
    }

    #[test]
    fn signals_that_are_received_and_taken_once_are_legal() {
        assert_only(&signalled(), &[]);
    }

    #[test]
    fn a_signal_that_is_lost_doubled_refused_or_taken_twice_is_found() {
        let mut evidence = signalled();
        remove_event(&mut evidence, |event| event.signal_id == "s-2");
        assert_only(&evidence, &["I11"]);
        let mut evidence = signalled();
        duplicate_event(&mut evidence, EventType::SignalReceived);
        assert_only(&evidence, &["I11"]);
        let mut evidence = signalled();
        let last = evidence.operations.len() - 1;
        evidence.operations[last].ending = Some(Ending::Info { what: "timeout".to_owned() });
        assert_only(&evidence, &[]);
        evidence.operations[last].ending = Some(Ending::Fail { reason: "RUN_ENDED".to_owned() });
        assert_only(&evidence, &["I2", "I11"]);
        let mut evidence = signalled();
        duplicate_event(&mut evidence, EventType::SignalConsumed);
        assert_only(&evidence, &["I11"]);
    }

    #[test]
    fn an_approval_that_is_lost_is_found() {
        let mut scene = Scene::new();
        let run = scene.start("r", "w");
        scene.approve(&run, "sign", "ann");
        scene.succeed(&run);
        let mut evidence = scene.evidence();
        assert_only(&evidence, &[]);
        remove_event(&mut evidence, |event| event.r#type() == EventType::ApprovalRecorded);
        assert_only(&evidence, &["I11"]);
    }

    #[test]
    fn a_cancel_or_terminate_that_is_lost_is_found() {
        let mut scene = Scene::new();
        let (cancelled, terminated) = (scene.start("c", "w"), scene.start("t", "w"));
        scene.cancel(&cancelled);
        scene.end(&cancelled, RunStatus::Cancelled);
        scene.terminate(&terminated);
        let evidence = scene.evidence();
        assert_only(&evidence, &[]);
        let mut scene = Scene::new();
        let run = scene.start("c", "w");
        scene.cancel(&run);
        scene.push(&run, event(EventType::StepAwaiting).step("go"));
        let mut evidence = scene.evidence();
        assert_only(&evidence, &[]);
        remove_event(&mut evidence, |event| event.r#type() == EventType::RunCancelRequested);
        assert_only(&evidence, &["I11"]);
    }

    #[test]
    fn an_end_after_the_answer_does_not_excuse_a_lost_cancel() {
        let mut scene = Scene::new();
        let run = scene.start("c", "w");
        scene.cancel(&run);
        scene.push(&run, event(EventType::StepAwaiting).step("go"));
        scene.end(&run, RunStatus::Succeeded);
        let mut evidence = scene.evidence();
        remove_event(&mut evidence, |event| event.r#type() == EventType::RunCancelRequested);
        assert_only(&evidence, &["I11"]);
    }

    #[test]
    fn a_grant_after_a_cancel_is_found_unless_it_undoes_or_comes_finally() {
        let with = |step: &str, phase: &str| {
            let mut scene = Scene::new();
            let run = scene.start("r", "w");
            scene.cancel(&run);
            if !phase.is_empty() {
                scene.push(&run, event(EventType::PhaseChanged).phase(phase));
            }
            scene.task(&run, step);
            scene.end(&run, RunStatus::Cancelled);
            scene.evidence()
        };
        assert_only(&with("a:compensate", "compensating"), &[]);
        assert_only(&with("bye", "finally"), &[]);
        assert_only(&with("a", ""), &["I11"]);
    }

    #[test]
    fn a_begin_long_after_a_cancel_is_found() {
        let mut scene = Scene::new();
        let run = scene.start("r", "w");
        scene.lease(&run, "a");
        scene.cancel(&run);
        scene.push(&run, event(EventType::AttemptEnded).step("a").attempt(1).outcome("cancelled"));
        scene.end(&run, RunStatus::Cancelled);
        let mut evidence = scene.evidence();
        assert_only(&evidence, &[]);
        evidence.ledger[0].mono_us += 40_000_000;
        assert_only(&evidence, &["I11"]);
    }

    #[test]
    fn a_pause_or_resume_that_is_lost_or_ignored_is_found() {
        let with = |works: bool| {
            let mut scene = Scene::new();
            let run = scene.start("r", "w");
            scene.pause(&run, true);
            if works {
                scene.task(&run, "a");
            }
            scene.pause(&run, false);
            scene.evidence()
        };
        assert_only(&with(false), &[]);
        assert_only(&with(true), &["I11"]);
        for lost in [EventType::RunPaused, EventType::RunResumed] {
            let mut evidence = with(false);
            remove_event(&mut evidence, |event| event.r#type() == lost);
            assert_only(&evidence, &["I11"]);
        }
    }

    #[test]
    fn a_repair_counts_exactly_once() {
        let mut scene = Scene::new();
        let run = scene.start("r", "w");
        scene.end(&run, RunStatus::Failed);
        scene.repair(&run, "retry", "running", RunStatus::Succeeded);
        scene.succeed(&run);
        let legal = scene.evidence();
        assert_only(&legal, &[]);
        let (mut lost, mut doubled, mut refused) = (legal.clone(), legal.clone(), legal);
        remove_event(&mut lost, |event| event.r#type() == EventType::Repaired);
        assert_only(&lost, &["I11"]);
        duplicate_event(&mut doubled, EventType::Repaired);
        assert_only(&doubled, &["I11"]);
        refused.operations[1].ending = Some(Ending::Fail { reason: "RUN_ACTIVE".to_owned() });
        assert_only(&refused, &["I2"]);
    }

    #[test]
    fn earlier_attention_excuses_nothing_after_a_cancel() {
        let mut scene = Scene::new();
        let run = scene.start("r", "w");
        scene.push(&run, event(EventType::AttentionRequested).outcome("hold"));
        scene.cancel(&run);
        scene.task(&run, "a");
        scene.succeed(&run);
        assert_eq!(crate::testing::result(&scene.evidence(), "I11").violated, 2);
    }
}
