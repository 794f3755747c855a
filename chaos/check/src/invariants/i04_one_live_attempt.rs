//! I4: at most one attempt of a step is live.
//!
//! For every run, every step `s`, and attempts `a`, `b` of `s` granted one after the other:
//! - (a, `exclusive` and `tokens`) the history ends `a` before it grants `b`. The token of every
//!   grant is the sequence of its event, so tokens rise strictly within a run, across leaders. The
//!   attempt numbers of `s` rise strictly.
//! - (b, `apart`) `a` wrote nothing in the ledger (begin, effect, end as succeeded or failed) after
//!   the begin of `b`. It is excused if a worker was frozen, or if `a` was timed out or cancelled, which its worker learns later.
//! - (c, `by_itself`) if `a` was abandoned, it wrote nothing in the ledger after that record, within the clock bound and a
//!   margin. If it was timed out or cancelled, it has the life of one renewal more. A frozen worker is excused. One that is only
//!   cut off must stop by its own clock, unless the fault has delayed the task on its way.
//! - (d, `in_its_time`) if `a` was abandoned, at least a whole lease lies between the grant and that record, within the clock
//!   bound and a margin. Only the end of its worker's process is an excuse. A clock that jumps is none: nodes ignore its time.
//!
//! Sources: histories, ledger, faults. Limits: the log does not have the renewals of leases. So (b)
//! and (c) judge by the time at which the history recorded the loss, not by the deadline that the
//! worker computed.

use quorus_proto::v1::EventType;

use crate::{
    causes::{Lease, committed_by},
    findings::{Findings, Invariant},
    joined::{Attempt, Execution, Joined, RunView, StepView},
    verdict::Counterexample,
};

pub(crate) const INVARIANT: Invariant = Invariant { id: "I4", title: "leases are disjoint, tokens rise, lost workers stop", check };

fn check(joined: &Joined<'_>, findings: &mut Findings) {
    in_histories(joined, findings);
    for run in joined.runs.values() {
        for (step, view) in &run.steps {
            for attempt in &view.attempts {
                in_its_time(joined, run, step, attempt, findings);
            }
            let executions = joined.executions(run.uid(), step);
            for pair in executions.windows(2) {
                apart(joined, run, step, view, (&pair[0], &pair[1]), findings);
            }
            for execution in executions {
                by_itself(joined, run, step, view, execution, findings);
            }
        }
    }
}

/// The rules that need neither a ledger nor the length of a lease.
pub(crate) fn in_histories(joined: &Joined<'_>, findings: &mut Findings) {
    for run in joined.runs.values() {
        tokens(joined, run, findings);
        for (step, view) in &run.steps {
            exclusive(joined, run, step, view, findings);
        }
    }
}

fn tokens(joined: &Joined<'_>, run: &RunView<'_>, findings: &mut Findings) {
    let mut last = 0;
    for event in run.of_type(EventType::StepLeased) {
        findings.expect(event.token == event.sequence && event.token > last, || {
            Counterexample::new(run.name(), format!("token {} of a grant is not its sequence, or does not rise above {last}", event.token))
                .step(&event.step)
                .with([joined.clock.event(event)])
        });
        last = last.max(event.token);
    }
}

fn exclusive(joined: &Joined<'_>, run: &RunView<'_>, step: &str, view: &StepView<'_>, findings: &mut Findings) {
    for pair in view.attempts.windows(2) {
        let (first, second) = (&pair[0], &pair[1]);
        let gone = first.ended.is_some_and(|ended| ended.sequence < second.leased.sequence);
        let rises = first.leased.attempt < second.leased.attempt;
        findings.expect(gone && rises, || {
            let summary = if gone { "the numbers of attempts do not rise" } else { "an attempt was granted while another one was live" };
            let evidence = [Some(first.leased), first.ended, Some(second.leased), second.ended];
            Counterexample::new(run.name(), summary).step(step).with(evidence.into_iter().flatten().map(|event| joined.clock.event(event)))
        });
    }
}

fn apart(
    joined: &Joined<'_>,
    run: &RunView<'_>,
    step: &str,
    view: &StepView<'_>,
    (first, second): (&Execution<'_>, &Execution<'_>),
    findings: &mut Findings,
) {
    let overlaps = first.last_deed_us() > second.begun_us();
    let cause = || {
        let was_stopped = matches!(attempt_of(view, first).map_or("", Attempt::outcome), "timed_out" | "cancelled");
        let older = if first.token < second.token { first } else { second };
        cause_of_late_work(joined, view, older).or(was_stopped.then_some("the earlier attempt was being stopped"))
    };
    findings.expect_or_excuse(!overlaps, cause, || {
        Counterexample::new(run.name(), "two attempts of a step were executed at the same time")
            .step(step)
            .with(first.testimony().chain(second.testimony()))
            .with(history(joined, view, [first, second]))
            .with(joined.faults_between(first.begun_us(), second.begun_us()))
    });
}

fn by_itself(joined: &Joined<'_>, run: &RunView<'_>, step: &str, view: &StepView<'_>, execution: &Execution<'_>, findings: &mut Findings) {
    let Some(attempt) = attempt_of(view, execution) else { return };
    let Some(ended) = attempt.ended else { return };
    let lost_at = match attempt.outcome() {
        "abandoned" => joined.clock.at_us(ended),
        "timed_out" | "cancelled" => joined.clock.at_us(ended) + joined.granted_lease_us(),
        _ => return,
    };
    let late = execution.last_deed_us() > lost_at + joined.clock.slack_us;
    findings.expect_or_excuse(
        !late,
        || {
            let renewed_until = committed_by(joined, run.shard, joined.clock.at_us(ended)) + joined.granted_lease_us();
            let was_renewed = attempt.outcome() != "abandoned" && execution.last_deed_us() <= renewed_until + joined.clock.slack_us;
            cause_of_late_work(joined, view, execution).or(was_renewed.then_some("its end was committed after an outage of its shard"))
        },
        || {
            Counterexample::new(run.name(), "a worker went on after its lease was over")
                .step(step)
                .with(execution.testimony())
                .with(history(joined, view, [execution]))
                .with(joined.faults_between(execution.begun_us(), lost_at))
        },
    );
}

fn in_its_time(joined: &Joined<'_>, run: &RunView<'_>, step: &str, attempt: &Attempt<'_>, findings: &mut Findings) {
    let Some(ended) = attempt.ended.filter(|ended| ended.outcome == "abandoned") else { return };
    let (granted_at, lost_at) = (joined.clock.at_us(attempt.leased), joined.clock.at_us(ended));
    let early = lost_at - granted_at < joined.lease_us() - joined.clock.slack_us;
    findings.expect_or_excuse(
        !early,
        || Lease::of(joined, run, attempt).end_of_holder(),
        || {
            Counterexample::new(run.name(), "an attempt was given up before its lease could be over, though its worker was alive")
                .step(step)
                .with([joined.clock.event(attempt.leased), joined.clock.event(ended)])
                .with(joined.executions(run.uid(), step).iter().flat_map(|execution| execution.testimony()))
                .with(joined.faults_between(granted_at, lost_at))
        },
    );
}

/// Why a worker could not know that its lease was over.
fn cause_of_late_work(joined: &Joined<'_>, view: &StepView<'_>, work: &Execution<'_>) -> Option<&'static str> {
    if joined.cannot_stop(work) {
        return Some("its worker was frozen, or misbehaves on purpose");
    }
    // A worker assumes that its task was on its way for at most a quarter of the granted lease.
    let granted_us = joined.clock.at_us(attempt_of(view, work)?.leased);
    let is_delayed = work.begun_us() - granted_us > joined.granted_lease_us() / 4;
    (is_delayed && joined.worker_was_hit(work.worker, granted_us, work.begun_us())).then_some("a fault of its worker delayed the task")
}

fn attempt_of<'v, 'e>(view: &'v StepView<'e>, execution: &Execution<'_>) -> Option<&'v Attempt<'e>> {
    view.attempts.iter().find(|attempt| attempt.leased.attempt == execution.attempt && attempt.leased.token == execution.token)
}

fn history<'v, const N: usize>(
    joined: &'v Joined<'_>,
    view: &'v StepView<'_>,
    executions: [&'v Execution<'_>; N],
) -> impl Iterator<Item = crate::verdict::Testimony> + 'v {
    let attempts = executions.into_iter().filter_map(|execution| attempt_of(view, execution));
    attempts.flat_map(|attempt| [Some(attempt.leased), attempt.ended]).flatten().map(|event| joined.clock.event(event))
}

#[cfg(test)]
mod tests {
    use quorus_proto::v1::EventType;
    use quorus_sdk::{LedgerEntry, LedgerEvent};

    use crate::{
        record::Evidence,
        testing::{Scene, assert_only, each_event, event, remove_event, result},
    };

    /// A worker is lost after 31 seconds; then another attempt succeeds. A fault of `fault` is
    /// recorded if given.
    fn abandoned(fault: Option<&str>) -> Evidence {
        let mut scene = Scene::new();
        let run = scene.start("r", "w");
        if let Some(target) = fault {
            scene.fault("worker-pause", target, 40_000);
        }
        scene.abandon(&run, "a", 31_000);
        scene.task(&run, "a");
        scene.succeed(&run);
        scene.evidence()
    }

    #[test]
    fn a_grant_after_the_last_one_was_given_up_is_legal() {
        assert_only(&abandoned(Some("worker-1")), &[]);
    }

    #[test]
    fn a_lease_that_is_given_up_before_its_time_is_found() {
        let early = |kind: &str, target: &str, after_ms: u64| {
            let mut scene = Scene::new();
            let run = scene.start("r", "w");
            scene.fault(kind, target, 40_000);
            scene.abandon(&run, "a", after_ms);
            scene.task(&run, "a");
            scene.succeed(&run);
            scene.evidence()
        };
        assert_only(&early("worker-pause", "worker-1", 29_000), &["I4"]);
        assert_only(&early("worker-pause", "worker-1", 29_600), &[]);
        assert_only(&early("worker-kill", "worker-1", 50), &[]);
        assert_only(&early("worker-kill", "worker-9", 50), &["I4", "I5"]);
        assert_only(&early("clock-jump", "node-1", 50), &["I4", "I5"]);
    }

    #[test]
    fn a_grant_that_nobody_began_may_have_gone_to_a_process_that_died_half_a_minute_ago() {
        let hit_before = |kind: &str, ms: u64| {
            let mut scene = Scene::new();
            let run = scene.start("r", "w");
            scene.fault(kind, "worker-1", 1_000);
            scene.pass(ms);
            scene.abandon(&run, "a", 50);
            scene.task(&run, "a");
            scene.succeed(&run);
            let mut evidence = scene.evidence();
            evidence.ledger.retain(|line| line.attempt != 1);
            evidence
        };
        assert_only(&hit_before("worker-kill", 20_000), &[]);
        assert_only(&hit_before("worker-kill", 40_000), &["I4", "I5"]);
        assert_only(&hit_before("worker-pause", 20_000), &["I4", "I5"]);
    }

    #[test]
    fn a_grant_beside_a_live_one_is_found() {
        let mut evidence = abandoned(Some("worker-1"));
        remove_event(&mut evidence, |event| event.r#type() == EventType::AttemptEnded && event.outcome == "abandoned");
        assert_only(&evidence, &["I4"]);
    }

    #[test]
    fn a_token_that_is_not_its_sequence_is_found() {
        let mut evidence = abandoned(Some("worker-1"));
        each_event(&mut evidence, |event| {
            if event.r#type() == EventType::StepLeased && event.attempt == 2 {
                event.token -= 1;
            }
        });
        for line in evidence.ledger.iter_mut().filter(|line| line.attempt == 2) {
            line.token -= 1;
        }
        assert_only(&evidence, &["I4"]);
    }

    #[test]
    fn a_deed_after_the_next_begin_needs_a_frozen_worker() {
        let late = |mut evidence: Evidence| {
            let begun = evidence.ledger.iter().find(|line| line.attempt == 2).unwrap().mono_us;
            let mut effect = evidence.ledger.iter().find(|line| line.attempt == 1).unwrap().clone();
            effect.event = LedgerEvent::Effect;
            effect.mono_us = begun + 100;
            evidence.ledger.push(effect);
            evidence
        };
        assert_only(&late(abandoned(Some("worker-1"))), &[]);
        assert_only(&late(abandoned(Some("worker-9"))), &["I4", "I5"]);
        assert_only(&late(abandoned(None)), &["I4", "I5"]);
        let mut cut_off = abandoned(Some("worker-1"));
        cut_off.faults.iter_mut().for_each(|fault| fault.kind = "worker-cut".to_owned());
        assert_only(&late(cut_off), &["I4"]);
    }

    #[test]
    fn work_after_a_timeout_is_excused_for_one_lease_after_the_outage_that_delayed_its_commit() {
        let violated = |outage_of: u32, is_answered: bool, works_ms: u64| {
            let mut scene = Scene::new();
            let run = scene.start("r", "w");
            scene.lease(&run, "a");
            scene.fault("disk-hangs", "node-1", 18_000);
            scene.outage(outage_of, 18_000);
            scene.push(&run, event(EventType::AttemptEnded).step("a").attempt(1).outcome("timed_out"));
            let mut evidence = scene.evidence();
            evidence.probes.iter_mut().for_each(|probe| probe.answered = is_answered);
            let begin = evidence.ledger[0].clone();
            evidence.ledger.push(LedgerEntry { event: LedgerEvent::Effect, mono_us: begin.mono_us + works_ms * 1000, ..begin });
            result(&evidence, "I4").violated
        };
        assert_eq!([violated(1, false, 55_000), violated(1, false, 62_000)], [0, 1]);
        assert_eq!([violated(2, false, 35_000), violated(2, false, 55_000)], [0, 1], "another shard's outage delays no commit");
        assert_eq!([violated(1, true, 44_000), violated(1, true, 55_000)], [0, 1], "the first answer ends the outage");
    }

    #[test]
    fn what_a_task_writes_itself_has_no_incarnation_and_is_its_workers_deed() {
        let mut evidence = abandoned(Some("worker-1"));
        let begin = evidence.ledger.iter().find(|line| line.attempt == 1).unwrap().clone();
        let worker = begin.worker.split('/').next().unwrap().to_owned();
        let effect = LedgerEntry { event: LedgerEvent::Effect, mono_us: begin.mono_us + 1, worker, ..begin };
        evidence.ledger.push(effect);
        assert_only(&evidence, &[]);
    }
}
