//! I5: no work is repeated without a cause of its own.
//!
//! For every attempt `a`, whatever faults there were:
//! - the ledger has at most one `begin` of `a`;
//! - `a` has at most as many effects as its input states, and exactly so many if its worker says that it succeeded;
//! - if `a` was abandoned, [`crate::causes`] finds a cause during its lease;
//! - if `a` was given back, its input says `release`, or it was asked to stop, or its worker was drained;
//! - if `a` succeeded or was cancelled, it is the last attempt of its generation.
//!
//! Sources: histories, ledger, faults, probes. Limits: I3 compares failures and suspensions with the ledger, and I9 judges
//! timeouts. I26 counts the effects of built-in steps, and I30 those of durable functions.

use std::collections::BTreeSet;

use quorus_proto::v1::{EventType, HistoryEvent, JournalKind};
use serde_json::Value;

use crate::{
    causes::Lease,
    findings::{Findings, Invariant},
    joined::{Attempt, Joined, RunView, StepView},
    verdict::Counterexample,
};

pub(crate) const INVARIANT: Invariant = Invariant { id: "I5", title: "no work is repeated without a cause of its own", check };

fn check(joined: &Joined<'_>, findings: &mut Findings) {
    for run in joined.runs.values() {
        for view in run.steps.values() {
            for attempt in &view.attempts {
                let input = input_of(view, attempt);
                ending(joined, run, view, attempt, &input, findings);
                if !attempt.is_builtin() && view.of_type(EventType::StepJournaled).next().is_none() {
                    effects(joined, run, attempt, &input, findings);
                }
            }
        }
    }
    for ((uid, step), executions) in &joined.executed {
        let mut begun = BTreeSet::new();
        for execution in executions.iter().filter(|execution| execution.begin.is_some()) {
            findings.expect(begun.insert((execution.attempt, execution.token)), || {
                let same = executions.iter().filter(|other| (other.attempt, other.token) == (execution.attempt, execution.token));
                let run = joined.runs.get(uid).map_or_else(|| (*uid).to_owned(), |run| run.name());
                Counterexample::new(run, "an attempt was executed twice").step(*step).with(same.flat_map(|execution| execution.testimony()))
            });
        }
    }
}

/// The input of an attempt; `null` if it is no JSON. Only the first event of a generation has it.
fn input_of(view: &StepView<'_>, attempt: &Attempt<'_>) -> Value {
    let offers = view.of_type(EventType::StepQueued).chain(view.of_type(EventType::StepLeased));
    let input = offers.filter(|(generation, _)| *generation == attempt.generation).find_map(|(_, event)| event.payload.as_ref());
    input.and_then(|input| serde_json::from_slice(&input.data).ok()).unwrap_or_default()
}

fn ending(joined: &Joined<'_>, run: &RunView<'_>, view: &StepView<'_>, attempt: &Attempt<'_>, input: &Value, findings: &mut Findings) {
    let Some(ended) = attempt.ended else { return };
    let next = view.attempts.iter().find(|next| next.generation == attempt.generation && next.leased.sequence > ended.sequence);
    let execution = joined.execution(run, attempt);
    let wrong = |summary: &str| {
        let events = [attempt.leased, ended].into_iter().chain(next.map(|next| next.leased));
        Counterexample::new(run.name(), summary)
            .step(&ended.step)
            .with(events.map(|event| joined.clock.event(event)))
            .with(
                execution.into_iter().flat_map(|execution| execution.begin.into_iter().chain(execution.end)).map(crate::testimony::ledger),
            )
            .with(joined.faults_between(joined.clock.at_us(attempt.leased), joined.clock.at_us(ended)))
    };
    let lease = || Lease::of(joined, run, attempt);
    match attempt.outcome() {
        "abandoned" => findings.expect_or_excuse(false, || lease().cause_of_loss(), || wrong("a healthy worker was given up")),
        "released" => {
            let is_planned = input["release"] == true && execution.is_some_and(|execution| execution.outcome() == "released");
            let holds = is_planned || view.request_to_stop(attempt).is_some();
            findings.expect_or_excuse(holds, || lease().end_of_holder(), || wrong("a healthy worker gave its task back"));
        }
        "failed" | "timed_out" | "suspended" | "blocked" | "continued" => findings.look(),
        "cancelled"
            if next.is_some_and(|next| {
                view.of_type(EventType::StepJournaled).any(|(_, entry)| is_stop_between(entry, ended, next.leased))
            }) =>
        {
            findings.look();
        }
        _ => findings.expect(next.is_none(), || wrong("the step was granted again without a reported failure")),
    }
}

/// A function that tidies up gets one more attempt after its cancellation.
fn is_stop_between(event: &HistoryEvent, from: &HistoryEvent, to: &HistoryEvent) -> bool {
    (from.sequence..to.sequence).contains(&event.sequence) && event.journal.as_ref().is_some_and(|entry| entry.kind() == JournalKind::Stop)
}

fn effects(joined: &Joined<'_>, run: &RunView<'_>, attempt: &Attempt<'_>, input: &Value, findings: &mut Findings) {
    let step = &attempt.leased.step;
    let executions = || joined.executions(run.uid(), step).iter().filter(|execution| execution.token == attempt.leased.token);
    let count = executions().map(|execution| execution.effects.len() as u64).sum::<u64>();
    let each_ms = joined.evidence.setup.effect_each_ms;
    let by_duration = input["ms"].as_u64().filter(|_| each_ms > 0).map(|ms| ms.div_ceil(each_ms));
    match input["effects"].as_u64().or(by_duration) {
        Some(planned) if executions().next().is_some() => {
            let is_complete = executions().any(|execution| execution.outcome() == "succeeded");
            findings.expect(count == planned || (count < planned && !is_complete), || {
                Counterexample::new(run.name(), format!("an attempt had {count} effects, and its input states {planned}"))
                    .step(step)
                    .with(executions().flat_map(|execution| execution.testimony()))
            });
        }
        None if count > 0 => findings.excused("its input states no number of effects"),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use quorus_proto::v1::{EventType, Payload};
    use quorus_sdk::{LedgerEntry, LedgerEvent};

    use crate::{
        record::Evidence,
        testing::{Scene, assert_only, each_event, event, result},
    };

    /// An attempt ends with `outcome` 40 s after what happens `meanwhile`. Then another one succeeds.
    fn repeated(outcome: &str, meanwhile: impl FnOnce(&mut Scene)) -> Evidence {
        let mut scene = Scene::new();
        let run = scene.start("r", "w");
        scene.lease(&run, "a");
        meanwhile(&mut scene);
        scene.pass(40_000);
        scene.push(&run, event(EventType::AttemptEnded).step("a").attempt(1).outcome(outcome));
        scene.task(&run, "a");
        scene.succeed(&run);
        scene.evidence()
    }

    /// The cause of the only repetition; None if it is a violation.
    fn cause(evidence: &Evidence) -> Option<String> {
        let result = result(evidence, "I5");
        assert_eq!(result.violated + result.excused_count(), 1, "{result:?}");
        result.excused.into_keys().next()
    }

    /// One task that succeeds, with or without a fault.
    fn single(fault: Option<(&str, &str)>) -> Evidence {
        let mut scene = Scene::new();
        let run = scene.start("r", "w");
        if let Some((kind, target)) = fault {
            scene.fault(kind, target, 60_000);
        }
        scene.task(&run, "a");
        scene.succeed(&run);
        scene.evidence()
    }

    const FAULTS: [Option<(&str, &str)>; 4] =
        [None, Some(("kill", "node-1")), Some(("partition", "node-1")), Some(("worker-kill", "worker-1"))];

    #[test]
    fn no_fault_excuses_a_second_begin() {
        for mut evidence in FAULTS.map(single) {
            assert_only(&evidence, &[]);
            let again = evidence.ledger.clone().into_iter().map(|line| LedgerEntry { mono_us: line.mono_us + 3_000, ..line });
            evidence.ledger.extend(again);
            assert_only(&evidence, &["I5"]);
        }
    }

    #[test]
    fn no_fault_excuses_a_wrong_number_of_effects() {
        let cases = [(2, "succeeded", 0), (4, "succeeded", 1), (1, "succeeded", 1), (1, "lost", 0), (3, "lost", 1)];
        for (fault, input) in FAULTS.into_iter().flat_map(|fault| [(fault, r#"{"effects": 2, "ms": 5}"#), (fault, r#"{"ms": 401}"#)]) {
            for (count, outcome, violated) in cases {
                let mut evidence = single(fault);
                evidence.setup.effect_each_ms = 400;
                each_event(&mut evidence, |event| event.payload = Some(Payload { data: input.into(), ..Payload::default() }));
                evidence.ledger[1].outcome = outcome.to_owned();
                evidence.ledger.extend(vec![LedgerEntry { event: LedgerEvent::Effect, ..evidence.ledger[0].clone() }; count]);
                assert_eq!(result(&evidence, "I5").violated, violated, "{count} effects for {input}, {outcome}");
            }
        }
    }

    #[test]
    fn a_lost_lease_needs_a_sufficient_fault_of_its_own_worker() {
        assert_only(&repeated("abandoned", |_| {}), &["I5"]);
        for (kind, target, lasts_ms, expected) in [
            ("worker-kill", "worker-1", 100, Some("its worker died or was drained")),
            ("worker-cut", "worker-1", 30_000, Some("its worker was cut off or frozen")),
            ("worker-cut", "worker-1", 5_000, None),
            ("worker-cut-from", "worker-1", 60_000, None),
            ("worker-kill", "worker-2", 60_000, None),
            ("kill", "node-1", 60_000, None),
            ("partition", "node-1", 60_000, None),
        ] {
            let evidence = repeated("abandoned", |scene| scene.fault(kind, target, lasts_ms));
            assert_eq!(cause(&evidence).as_deref(), expected, "{kind} of {target} for {lasts_ms} ms");
        }
    }

    #[test]
    fn a_death_excuses_only_the_attempt_that_it_interrupted() {
        let mut scene = Scene::new();
        let run = scene.start("r", "w");
        scene.abandon(&run, "a", 40_000);
        scene.pass(1_000);
        scene.fault("worker-kill", "worker-1", 100);
        scene.abandon(&run, "a", 40_000);
        scene.abandon(&run, "a", 40_000);
        let result = result(&scene.evidence(), "I5");
        assert_eq!((result.violated, result.excused_count()), (2, 1));
    }

    #[test]
    fn an_outage_must_be_long_of_the_own_shard_and_caused_by_a_fault() {
        let with = |kind: &str, shard: u32, lasts_ms: u64| {
            cause(&repeated("abandoned", |scene| {
                scene.fault(kind, "node-1", 60_000);
                scene.outage(shard, lasts_ms);
            }))
        };
        assert_eq!(with("partition", 1, 30_000).unwrap(), "a measured outage of its shard");
        assert_eq!([with("partition", 1, 12_000), with("partition", 2, 30_000), with("clock-offset", 1, 30_000)], [None, None, None]);
    }

    #[test]
    fn interruptions_add_up_unless_they_coincide_or_are_far_apart() {
        for (apart_ms, is_excused) in [(0, false), (13_000, true), (60_000, false)] {
            let evidence = repeated("abandoned", |scene| {
                scene.fault("kill", "node-1", 12_000);
                scene.outage(1, 12_000);
                scene.pass(apart_ms);
                scene.fault("worker-cut", "worker-1", 12_000);
            });
            assert_eq!(cause(&evidence).is_some(), is_excused, "{apart_ms} ms");
        }
    }

    #[test]
    fn a_built_in_attempt_needs_a_fault_of_its_own_node() {
        for (outcome, kind, target, is_excused) in [
            ("abandoned", "kill", "node-2", true),
            ("abandoned", "one-way", "link-1-2", true),
            ("released", "drain", "node-2", true),
            ("abandoned", "kill", "node-7", false),
            ("abandoned", "one-way", "link-1-3", false),
            ("abandoned", "clock-jump", "node-2", false),
            ("released", "disk-hangs", "node-2", false),
        ] {
            let mut evidence = repeated(outcome, |scene| scene.fault(kind, target, 30_000));
            evidence.ledger.clear();
            evidence.setup.hosts.insert(7, "node-2".to_owned());
            each_event(&mut evidence, |event| event.worker = "node-7/builtin".to_owned());
            assert_eq!(cause(&evidence).is_some(), is_excused, "{outcome} after {kind} of {target}");
        }
    }

    #[test]
    fn no_other_outcome_hides_a_repetition() {
        for outcome in ["released", "cancelled", "succeeded"] {
            assert_eq!(cause(&repeated(outcome, |scene| scene.fault("drain", "node-1", 5_000))), None, "{outcome}");
        }
    }

    #[test]
    fn a_worker_that_misbehaves_on_purpose_is_given_up_as_it_should_be() {
        let mut evidence = repeated("abandoned", |_| {});
        each_event(&mut evidence, |event| event.worker = "misbehaving-forget-4".to_owned());
        assert_eq!(cause(&evidence).unwrap(), "its worker misbehaves on purpose");
    }
}
