//! I9: timers, retries and timeouts are never early.
//!
//! In every history, by the times that the leaders recorded, no timer fires before its recorded due
//! time. This is exact, because a new leader adds the clock bound to the timers of earlier terms.
//! Compared are:
//! - the end of a wait, or the begin of a postponed step, with the due time of the wait;
//! - the next queueing or grant after a failed attempt, and the next try of a container or child,
//!   with the due time of the retry;
//! - the timeout of an attempt, of a queued task, of a step that waits for a signal or an approval,
//!   and of a run, with its recorded deadline.
//!
//! By the experiment's clock, which is independent of the nodes' clocks. A pause that is short by less than the clock
//! bound is excused if a clock was changed, or a fault may have changed the leader, during that pause:
//! - a step after a wait of length `w` begins at least `w` after everything that the wait needs has
//!   ended;
//! - an attempt begins at least the recorded pause after the end of the previous one;
//! - within the clock bound and a margin, the recorded times are right:
//!   no grant is recorded later than its worker began, no reported
//!   end earlier than its worker wrote it, and no event later than the export. Without this check a
//!   leader whose clock is a day ahead would pass: it fires nothing early by its own clock, but its
//!   timers then sleep for a day.
//!
//! By the shape:
//! - a wait, and the pause after a failed attempt, is at least as long as the shape says;
//! - a generation has at most as many failed attempts as the shape allows. A function counts anew after each wait.
//!
//! Sources: histories, ledger, shapes. Limits: deadlines that the history does not show (of a whole
//! step with attempts, and of heartbeats) are judged only if the shape has them. Late timers are not judged,
//! except those that are overdue at the end (I6).

use std::collections::BTreeMap;

use quorus_proto::v1::{EventType, HistoryEvent};

use crate::{
    causes,
    findings::{Findings, Invariant},
    joined::{Joined, RunView, StepView},
    path,
    testimony::{due_ms, signed, wall_ms},
    verdict::Counterexample,
};

pub(crate) const INVARIANT: Invariant = Invariant { id: "I9", title: "timers, retries and timeouts are never early", check };

/// Nodes count whole milliseconds, and read their clock once for several commands.
const RESOLUTION_US: i64 = 10_000;

fn check(joined: &Joined<'_>, findings: &mut Findings) {
    in_histories(joined, findings);
    for run in joined.runs.values() {
        of_the_future(joined, run, findings);
        for (step, view) in &run.steps {
            planned_timeouts(joined, run, step, view, findings);
            retries(joined, run, step, view, findings);
            outside(joined, run, step, findings);
            recorded_right(joined, run, step, view, findings);
        }
    }
}

/// The rules that need neither a ledger nor the experiment's clock.
pub(crate) fn in_histories(joined: &Joined<'_>, findings: &mut Findings) {
    for run in joined.runs.values() {
        run_timeout(joined, run, findings);
        for (step, view) in &run.steps {
            fired(joined, run, step, view, findings);
            timed_out(joined, run, step, view, findings);
        }
    }
}

fn early(
    joined: &Joined<'_>,
    run: &RunView<'_>,
    step: &str,
    what: &str,
    armed: &HistoryEvent,
    fired: &HistoryEvent,
    findings: &mut Findings,
) {
    let Some(due) = due_ms(armed) else { return };
    findings.expect(wall_ms(fired) >= due, || {
        Counterexample::new(run.name(), format!("{what} {} ms early", due - wall_ms(fired)))
            .step(step)
            .with([joined.clock.event(armed), joined.clock.event(fired)])
    });
}

/// Checks that waits and pauses between attempts are not shorter than recorded.
fn fired(joined: &Joined<'_>, run: &RunView<'_>, step: &str, view: &StepView<'_>, findings: &mut Findings) {
    let mut armed: Option<&HistoryEvent> = None;
    for (_, event) in &view.events {
        match event.r#type() {
            EventType::StepWaiting | EventType::ScopeRetried => armed = Some(event),
            // A person may end the pause of a blocked function.
            EventType::AttemptEnded => armed = Some(*event).filter(|event| event.outcome != "blocked"),
            EventType::ChildRequested if event.journal.is_some() => {}
            // A function gets the end of a child run that came earlier, or is cancelled and tidies up.
            EventType::StepJournaled if event.journal.as_ref().is_some_and(|entry| is_not_of_time(entry)) => armed = None,
            // An operator or a cancel ended the step, so its timer did not fire.
            EventType::StepEnded if event.step_status() != quorus_proto::v1::StepStatus::Succeeded => armed = None,
            // A function got what it waited for.
            EventType::SignalConsumed | EventType::ChildEnded => armed = armed.filter(|armed| armed.outcome != "suspended"),
            EventType::ChildRequested | EventType::StepAwaiting if armed.is_some_and(|armed| armed.outcome == "suspended") => {}
            EventType::StepQueued
            | EventType::StepLeased
            | EventType::StepAwaiting
            | EventType::StepEnded
            | EventType::ScopeStarted
            | EventType::ChildRequested => match armed.take() {
                Some(armed) if due_ms(armed) > Some(wall_ms(event)) && was_repaired(run, view, armed, event) => {
                    findings.excused("a person began the step again")
                }
                Some(armed) => early(joined, run, step, "a wait or a pause was over", armed, event, findings),
                None => {}
            },
            _ => {}
        }
    }
    let Some(planned) = run.planned(step).filter(|planned| planned.wait_ms > 0 && !path::is_undoing(step)) else { return };
    for (_, event) in view.of_type(EventType::StepWaiting) {
        let wait_ms = due_ms(event).map_or(0, |due| due - wall_ms(event));
        findings.expect(wait_ms >= signed(planned.wait_ms), || {
            Counterexample::new(run.name(), format!("a wait of {} ms was set to {wait_ms} ms", planned.wait_ms))
                .step(step)
                .with([joined.clock.event(event)])
        });
    }
}

fn is_not_of_time(entry: &quorus_proto::v1::JournalEntry) -> bool {
    !entry.child_run_id.is_empty() || entry.kind() == quorus_proto::v1::JournalKind::Stop
}

/// True if a repair has reopened the step between the two events.
fn was_repaired(run: &RunView<'_>, view: &StepView<'_>, from: &HistoryEvent, to: &HistoryEvent) -> bool {
    let is_between = |event: &HistoryEvent| (from.sequence..to.sequence).contains(&event.sequence);
    run.of_type(EventType::Repaired).any(is_between) && view.of_type(EventType::StepReopened).any(|(_, event)| is_between(event))
}

fn failure(event: &HistoryEvent) -> &str {
    event.failure.as_ref().map_or("", |failure| &failure.r#type)
}

fn timed_out(joined: &Joined<'_>, run: &RunView<'_>, step: &str, view: &StepView<'_>, findings: &mut Findings) {
    for attempt in &view.attempts {
        if let Some(ended) = attempt.ended.filter(|ended| ended.outcome == "timed_out" && failure(ended) == "QuorusAttemptTimeout") {
            let fired = view.request_to_stop(attempt).unwrap_or(ended);
            early(joined, run, step, "an attempt ran out of time", attempt.leased, fired, findings);
        }
    }
    let mut last: BTreeMap<&str, &HistoryEvent> = BTreeMap::new();
    for (_, event) in &view.events {
        match (event.r#type(), failure(event)) {
            (EventType::StepQueued, _) => drop(last.insert("QuorusScheduleTimeout", event)),
            (EventType::StepAwaiting, _) => drop(last.insert("QuorusStepTimeout", event)),
            (EventType::StepEnded | EventType::PoolChanged, failure @ ("QuorusScheduleTimeout" | "QuorusStepTimeout")) => {
                if let Some(armed) = last.get(failure) {
                    early(joined, run, step, "a step ran out of time", armed, event, findings);
                }
            }
            _ => {}
        }
    }
}

/// Checks the timeouts whose deadlines the history does not show.
fn planned_timeouts(joined: &Joined<'_>, run: &RunView<'_>, step: &str, view: &StepView<'_>, findings: &mut Findings) {
    let Some((planned, (_, first))) = run.planned(step).zip(view.events.first()).filter(|_| !path::is_undoing(step)) else { return };
    for (_, event) in &view.events {
        let is_due = match failure(event) {
            "QuorusStepTimeout" if planned.timeout_ms > 0 => wall_ms(event) >= wall_ms(first) + signed(planned.timeout_ms),
            "QuorusHeartbeatTimeout" if planned.reports_progress => false,
            _ => continue,
        };
        // A worker that has lost its lease reports no more progress. The timeout can then come before the leader ends the lease.
        let cause = || {
            let attempt = view.attempts.iter().rfind(|attempt| attempt.leased.sequence < event.sequence)?;
            let is_lost = joined.execution(run, attempt).is_none_or(|execution| matches!(execution.outcome(), "" | "lost"));
            causes::Lease::of(joined, run, attempt).cause_of_loss().filter(|_| is_lost && failure(event) == "QuorusHeartbeatTimeout")
        };
        findings.expect_or_excuse(is_due, cause, || {
            Counterexample::new(run.name(), "a timeout fired that was not due")
                .step(step)
                .with([*first, *event].map(|at| joined.clock.event(at)))
        });
    }
}

fn run_timeout(joined: &Joined<'_>, run: &RunView<'_>, findings: &mut Findings) {
    let mut armed = run.started();
    for event in &run.record.events {
        match event.r#type() {
            EventType::RunReopened => armed = Some(event),
            EventType::PhaseChanged if event.step.is_empty() && event.phase == "running" => armed = Some(event),
            EventType::RunFailing if failure(event) == "QuorusRunTimeout" => {
                if let Some(armed) = armed {
                    early(joined, run, "", "the run ran out of time", armed, event, findings);
                }
            }
            _ => {}
        }
    }
}

/// Checks the pauses between attempts, and the number of failed attempts, against the shape.
fn retries(joined: &Joined<'_>, run: &RunView<'_>, step: &str, view: &StepView<'_>, findings: &mut Findings) {
    let Some(planned) = run.planned(step).filter(|_| !path::is_undoing(step)) else { return };
    let mut failed: BTreeMap<(u32, usize), Vec<&HistoryEvent>> = BTreeMap::new();
    for (position, attempt) in view.attempts.iter().enumerate() {
        let Some(ended) = attempt.ended.filter(|ended| matches!(ended.outcome.as_str(), "failed" | "timed_out")) else { continue };
        let waits = view.attempts[..position].iter().filter(|earlier| earlier.outcome() == "suspended").count();
        let failures = failed.entry((attempt.generation, waits)).or_default();
        let doubled = planned.retry_after_ms << failures.len().min(32);
        let least = doubled.min(planned.retry_after_max_ms).max(planned.retry_after_ms);
        failures.push(ended);
        let next = view.attempts.get(position + 1).filter(|next| next.generation == attempt.generation);
        if let Some(next) = next.filter(|_| planned.retry_after_ms > 0) {
            let pause = due_ms(ended).map_or(0, |due| due - wall_ms(ended));
            findings.expect(pause >= signed(least), || {
                Counterexample::new(run.name(), format!("the pause before the next attempt was {pause} ms, less than {least}"))
                    .step(step)
                    .with([joined.clock.event(ended), joined.clock.event(next.leased)])
            });
        }
    }
    for ended in failed.into_values().filter(|_| planned.attempts_max > 0) {
        findings.expect(ended.len() <= planned.attempts_max as usize, || {
            Counterexample::new(run.name(), format!("{} attempts failed, at most {} are allowed", ended.len(), planned.attempts_max))
                .step(step)
                .with(ended.iter().map(|event| joined.clock.event(event)))
        });
    }
}

/// Checks waits and pauses by the experiment's clock, which is independent of the nodes' clocks.
fn outside(joined: &Joined<'_>, run: &RunView<'_>, step: &str, findings: &mut Findings) {
    let Some(executions) = joined.executed.get(&(run.uid(), step)) else { return };
    let Some(view) = run.steps.get(step) else { return };
    for pair in view.attempts.windows(2).filter(|pair| pair[0].generation == pair[1].generation) {
        let attempt = &pair[0];
        let Some((ended, due)) = attempt.ended.and_then(|ended| Some((ended, due_ms(ended)?))) else { continue };
        // Only if the worker itself reported the outcome does the pause start at the worker's
        // ledger line. A function may be woken before its time; I30 judges its waits.
        let reported = matches!(ended.outcome.as_str(), "failed" | "released");
        let (last, next) = (joined.execution(run, attempt).filter(|_| reported), joined.execution(run, &pair[1]));
        let (Some(last), Some(next)) = (last, next) else { continue };
        let Some(end) = last.end else { continue };
        apart(joined, run, step, due - wall_ms(ended), signed(end.mono_us), next.begun_us(), "the next attempt began", findings, || {
            last.testimony().chain(next.testimony()).chain([joined.clock.event(ended)]).collect()
        });
    }
    for need in run.planned(step).map(|planned| planned.needs.as_slice()).unwrap_or_default() {
        let Some(wait) = path::beside(step, need) else { continue };
        let Some(planned) = run.planned(&wait).filter(|planned| planned.kind == "wait" && planned.wait_ms > 0) else { continue };
        let waited = run.steps.get(wait.as_str()).filter(|view| view.events.iter().all(|(generation, _)| *generation == 0));
        let slept = waited.is_some_and(|view| {
            view.of_type(EventType::StepEnded).any(|(_, event)| event.step_status() == quorus_proto::v1::StepStatus::Succeeded)
        });
        let Some(first) = executions.first().filter(|_| slept) else { continue };
        let before = planned.needs.iter().filter_map(|need| path::beside(&wait, need));
        let ends = before.filter_map(|need| {
            let view = run.steps.get(need.as_str())?;
            let winner = view.attempts.iter().find(|attempt| attempt.outcome() == "succeeded")?;
            let execution = joined.executed.get(&(run.uid(), need.as_str()))?.iter().find(|known| known.token == winner.leased.token)?;
            execution.end
        });
        let Some(last) = ends.max_by_key(|end| end.mono_us) else { continue };
        apart(
            joined,
            run,
            step,
            signed(planned.wait_ms),
            signed(last.mono_us),
            first.begun_us(),
            "what follows a wait began",
            findings,
            || first.testimony().chain([crate::testimony::ledger(last)]).collect(),
        );
    }
}

/// Checks that no event is recorded later than the export.
fn of_the_future(joined: &Joined<'_>, run: &RunView<'_>, findings: &mut Findings) {
    let exported = signed(joined.evidence.setup.exported_us);
    for event in &run.record.events {
        let ahead = joined.clock.at_us(event) - exported;
        findings.expect(ahead <= joined.clock.slack_us, || {
            Counterexample::new(run.name(), format!("an event was recorded {} ms after the export", ahead / 1000))
                .step(&event.step)
                .with([joined.clock.event(event)])
        });
    }
}

/// Compares the times that leaders recorded with those of the workers' ledger.
fn recorded_right(joined: &Joined<'_>, run: &RunView<'_>, step: &str, view: &StepView<'_>, findings: &mut Findings) {
    let Some(executions) = joined.executed.get(&(run.uid(), step)) else { return };
    let (clock, slack) = (joined.clock, joined.clock.slack_us);
    for attempt in &view.attempts {
        let Some(execution) = executions.iter().find(|known| known.token == attempt.leased.token) else { continue };
        let ahead = clock.at_us(attempt.leased) - execution.begun_us();
        findings.expect(ahead <= slack, || {
            Counterexample::new(run.name(), format!("a grant was recorded {} ms later than its worker began", ahead / 1000))
                .step(step)
                .with([clock.event(attempt.leased)])
                .with(execution.testimony())
        });
        let reported =
            attempt.ended.filter(|ended| matches!(ended.outcome.as_str(), "succeeded" | "failed" | "released" | "suspended" | "continued"));
        let (Some(ended), Some(end)) = (reported, execution.end) else { continue };
        let behind = signed(end.mono_us) - clock.at_us(ended);
        findings.expect(behind <= slack, || {
            Counterexample::new(run.name(), format!("an end was recorded {} ms before its worker reported it", behind / 1000))
                .step(step)
                .with([clock.event(ended)])
                .with(execution.testimony())
        });
    }
}

#[expect(clippy::too_many_arguments, reason = "one sentence, said in two places")]
fn apart(
    joined: &Joined<'_>,
    run: &RunView<'_>,
    step: &str,
    pause_ms: i64,
    from_us: i64,
    to_us: i64,
    what: &str,
    findings: &mut Findings,
    evidence: impl FnOnce() -> Vec<crate::verdict::Testimony>,
) {
    let passed = to_us - from_us;
    let missing_us = pause_ms * 1000 - passed - RESOLUTION_US;
    let cause = || {
        let was_set = joined.windows.iter().any(|window| {
            window.fault.kind == "clock-offset" && window.overlaps(from_us - joined.clock.slack_us, to_us + joined.clock.slack_us)
        });
        let is_within_bound = missing_us <= signed(joined.evidence.setup.clock_bound_ms).saturating_mul(1000);
        (is_within_bound && (was_set || causes::nodes_were_hit(joined, from_us, to_us))).then_some("clocks differed within their bound")
    };
    findings.expect_or_excuse(missing_us <= 0, cause, || {
        Counterexample::new(run.name(), format!("{what} after {} ms, the pause was {pause_ms} ms", passed / 1000))
            .step(step)
            .with(evidence())
    });
}

#[cfg(test)]
mod tests {
    use quorus_proto::v1::{EventType, StepStatus};

    use crate::{
        record::{Evidence, Shape, StepShape},
        testing::{Scene, assert_only, event, result},
    };

    fn shape() -> Shape {
        let step = |step: &str, kind: &str, needs: &[&str]| StepShape {
            step: step.to_owned(),
            kind: kind.to_owned(),
            needs: needs.iter().map(|need| (*need).to_owned()).collect(),
            ..StepShape::default()
        };
        let wait = StepShape { wait_ms: 5_000, ..step("wait", "wait", &["a"]) };
        let flaky = StepShape { retry_after_ms: 1_000, attempts_max: 2, ..step("flaky", "task", &[]) };
        Shape {
            workflow: "w".to_owned(),
            steps: vec![step("a", "task", &[]), wait, step("b", "task", &["wait"]), flaky],
            ..Shape::default()
        }
    }

    fn waited(armed_ms: u64, slept_ms: u64) -> Evidence {
        let mut scene = Scene::new();
        scene.shape(shape());
        let run = scene.start("r", "w");
        scene.task(&run, "a");
        scene.push(&run, event(EventType::StepWaiting).step("wait").due_in(armed_ms));
        scene.pass(slept_ms);
        scene.push(&run, event(EventType::StepEnded).step("wait").step_status(StepStatus::Succeeded));
        scene.task(&run, "b");
        scene.succeed(&run);
        scene.evidence()
    }

    #[test]
    fn a_wait_that_ends_early_in_the_log_or_for_the_world_is_found() {
        assert_only(&waited(5_000, 5_000), &[]);
        assert_only(&waited(5_000, 4_998), &["I9"]);
        assert_only(&waited(4_999, 5_000), &["I9"]);
    }

    #[test]
    fn a_short_pause_needs_a_fault_and_stays_within_the_clock_bound() {
        for (kind, missing_ms, expected) in [("worker-cut", 100, (1, 0)), ("clock-offset", 100, (0, 1)), ("clock-offset", 600, (1, 0))] {
            let mut scene = Scene::new();
            let run = scene.start("r", "w");
            scene.fault(kind, "node-1", 5_000);
            scene.fail_attempt(&run, "a", 1_000);
            scene.task(&run, "a");
            let mut evidence = scene.evidence();
            evidence.ledger.iter_mut().filter(|line| line.attempt == 2).for_each(|line| line.mono_us -= missing_ms * 1000);
            let result = result(&evidence, "I9");
            assert_eq!((result.violated, result.excused_count()), expected, "{kind}, {missing_ms} ms");
        }
    }

    #[test]
    fn only_its_signal_wakes_a_function_before_its_time() {
        for (meanwhile, violated) in [(EventType::SignalConsumed, 0), (EventType::UsageReported, 1)] {
            let mut scene = Scene::new();
            let run = scene.start("r", "w");
            scene.lease(&run, "a");
            scene.push(&run, event(EventType::AttemptEnded).step("a").attempt(1).outcome("suspended").signal("go").due_in(5_000));
            scene.push(&run, event(meanwhile).step("a"));
            scene.task(&run, "a");
            assert_eq!(result(&scene.evidence(), "I9").violated, violated);
        }
    }

    #[test]
    fn a_retry_that_is_early_or_one_too_many_is_found() {
        let retried = |pause_ms: u64, passes_ms: u64, failures: u32| {
            let mut scene = Scene::new();
            scene.shape(shape());
            let run = scene.start("r", "w");
            for _ in 0..failures {
                scene.fail_attempt(&run, "flaky", pause_ms);
                scene.pass(passes_ms);
            }
            scene.task(&run, "flaky");
            scene.succeed(&run);
            scene.evidence()
        };
        assert_only(&retried(1_000, 0, 1), &[]);
        assert_only(&retried(999, 0, 1), &["I9"]);
        assert_only(&retried(1_000, 0, 3), &["I9"]);
    }

    #[test]
    fn a_leader_whose_clock_is_wrong_is_found() {
        let shifted = |by_s: i64, with_task: bool| {
            let mut scene = Scene::new();
            let run = scene.start("r", "w");
            if with_task {
                scene.task(&run, "a");
            }
            scene.succeed(&run);
            let mut evidence = scene.evidence();
            for event in evidence.replicas.iter_mut().flat_map(|replica| &mut replica.runs).flat_map(|run| &mut run.events) {
                if let Some(time) = &mut event.time {
                    time.seconds += by_s;
                }
            }
            evidence
        };
        assert_only(&shifted(0, true), &[]);
        assert_only(&shifted(86_400, true), &["I9"]);
        assert_only(&shifted(-2, true), &["I9"]);
        // Without a worker's ledger, a time after the export still shows the wrong clock.
        assert_only(&shifted(86_400, false), &["I9"]);
    }

    #[test]
    fn an_attempt_that_runs_out_of_time_early_is_found() {
        let cut = |after_ms: u64| {
            let mut scene = Scene::new();
            let run = scene.start("r", "w");
            scene.lease(&run, "a");
            scene.last_event(&run).due_at = Some(scene_time(&scene, 10_000));
            scene.pass(after_ms);
            scene.push(&run, event(EventType::AttemptEnded).step("a").attempt(1).outcome("timed_out").failure("QuorusAttemptTimeout"));
            scene.push(&run, event(EventType::StepEnded).step("a").step_status(StepStatus::Failed).failure("QuorusAttemptTimeout"));
            scene.end(&run, quorus_proto::v1::RunStatus::Failed);
            scene.evidence()
        };
        assert_only(&cut(10_000), &[]);
        assert_only(&cut(9_000), &["I9"]);
    }

    fn scene_time(scene: &Scene, in_ms: u64) -> prost_types::Timestamp {
        scene.wall(in_ms)
    }
}
