//! Judges a team's own runs, of which only the histories are known.
//!
//! Some invariants have a part that a history alone can show; its title says which. All others are *not checked*.
//!
//! A history shows that a step was repeated, but not whether that did harm. So a repeated step makes the verdict unknown,
//! unless the team has named it as safe to repeat (R1).

use crate::{
    demand::{Bound, Demand},
    findings::{Findings, Invariant},
    impact::{Impact, longest_silence},
    invariants::{INVARIANTS, i03_one_outcome, i04_one_live_attempt, i09_never_early, i16_unique_ids, i18_coverage},
    joined::Joined,
    verdict::{InvariantResult, Verdict},
};

/// What histories can show. These take the place of the invariants with the same ids.
const FROM_HISTORIES: [Invariant; 6] = [
    Invariant { id: "I3", title: "each run, step and attempt has one outcome", check: i03_one_outcome::in_histories },
    Invariant { id: "I4", title: "leases are disjoint, and tokens rise", check: i04_one_live_attempt::in_histories },
    Invariant { id: "I6", title: "every selected run ends, or needs attention", check: runs_end },
    Invariant { check: i09_never_early::in_histories, ..i09_never_early::INVARIANT },
    i16_unique_ids::INVARIANT,
    Invariant { id: "I18", title: "the faults hit runs, and the limits of the experiment hold", check: tested },
];

/// The check that only own runs need.
const REPEATS: Invariant = Invariant { id: "R1", title: "only steps that are safe to repeat were repeated", check: repeats };

/// The results of all invariants, and of R1.
pub(crate) fn judge(joined: &Joined<'_>) -> Vec<InvariantResult> {
    let result = |invariant: &Invariant| match FROM_HISTORIES.iter().find(|part| part.id == invariant.id) {
        Some(part) => part.judge(joined),
        None => InvariantResult {
            verdict: Verdict::NotChecked,
            reason: "it needs the ledgers of workers, the calls of clients, or all replicas".to_owned(),
            ..Findings::default().into_result(invariant, None)
        },
    };
    INVARIANTS.iter().map(result).chain([REPEATS.judge(joined)]).collect()
}

/// Only the team knows how long its runs may take, so an open run is no violation.
fn runs_end(joined: &Joined<'_>, findings: &mut Findings) {
    let impact = Impact::of_joined(joined);
    (impact.open.len() as u64..impact.runs).for_each(|_| findings.look());
    if let Some(first) = impact.open.first() {
        findings.unknown(format!("{} of {} runs had not ended in time, such as {first}", impact.open.len(), impact.runs));
    }
}

fn tested(joined: &Joined<'_>, findings: &mut Findings) {
    if joined.runs.is_empty() {
        findings.unknown("no run was selected");
    }
    if joined.windows.is_empty() {
        findings.unknown("no fault was recorded");
    }
    i18_coverage::demands(joined, findings);
    // A person or the workflow may have meant these ends, or the fault may have forced them. Only a limit says what is accepted.
    let impact = Impact::of_joined(joined);
    for status in ["cancelled", "terminated"] {
        let first = impact.stopped.iter().find(|(_, known)| *known == status);
        if let Some((id, _)) = first.filter(|_| limit(joined, &format!("runs.{status}")).is_none()) {
            findings.unknown(format!("run {id} was {status}, and the experiment has no `max.runs.{status}`"));
        }
    }
    if let Some((id, item)) = impact.failed_items.first().filter(|_| limit(joined, "items.failed").is_none()) {
        findings.unknown(format!("item {item} of run {id} failed, and the experiment has no `max.items.failed`"));
    }
    if let Some((limit_ms, silence)) = limit(joined, "pause_ms").zip(longest_silence(joined))
        && silence.us / 1000 > limit_ms
    {
        let (what, ms) = (silence.what, silence.us / 1000);
        findings.unknown(format!(
            "pause_ms: {what} for {ms} ms after a fault began, and histories don't show whether it worked or stood still"
        ));
    }
}

/// The upper limit that the experiment has for a count.
fn limit(joined: &Joined<'_>, name: &str) -> Option<u64> {
    let setup = &joined.evidence.setup;
    let is_it = |text: &str| Demand::of(text, setup.release_build) == Demand { name, bound: Bound::AtMost, counts: true };
    setup.expects.iter().filter(|(text, _)| is_it(text)).map(|(_, limit)| *limit).min()
}

fn repeats(joined: &Joined<'_>, findings: &mut Findings) {
    let Some(own) = &joined.evidence.setup.own_runs else { return };
    let impact = Impact::of_joined(joined);
    (0..impact.runs).for_each(|_| findings.look());
    for (step, runs) in impact.repeated_steps.iter().filter(|(step, _)| !own.may_repeat(step)) {
        findings.unknown(format!("{step} was repeated in {runs} of {} runs, and histories don't show whether that did harm", impact.runs));
    }
}

#[cfg(test)]
mod tests {
    use quorus_proto::v1::{EventType, RunStatus, StepStatus};

    use crate::{
        Verdict, judge,
        record::{Evidence, OwnRuns, Probe},
        testing::{Scene, duplicate_event, event, result},
    };

    /// One run that a fault hits, with only the evidence that own runs have.
    fn day(then: impl FnOnce(&mut Scene, &str)) -> Evidence {
        let mut scene = Scene::new();
        let run = scene.start("order-1", "order");
        scene.fault("own", "pod quorus-1", 1_000);
        then(&mut scene, &run);
        let mut evidence = Evidence { operations: Vec::new(), ledger: Vec::new(), ..scene.evidence() };
        evidence.replicas.truncate(1);
        evidence.setup.own_runs = Some(OwnRuns::default());
        evidence.setup.expects = [("faults".to_owned(), 1), ("max.runs.failed".to_owned(), 0)].into();
        evidence
    }

    fn succeeds(scene: &mut Scene, run: &str) {
        scene.pass(2_000);
        scene.task(run, "charge");
        scene.succeed(run);
    }

    #[test]
    fn histories_are_judged_and_the_rest_is_not_checked() {
        let mut evidence = day(succeeds);
        assert_eq!(judge(&evidence).verdict, Verdict::Valid, "{:?}", judge(&evidence).reasons);
        assert_eq!(["I1", "I3", "I5"].map(|id| result(&evidence, id).verdict), [Verdict::NotChecked, Verdict::Valid, Verdict::NotChecked]);
        duplicate_event(&mut evidence, EventType::StepEnded);
        assert_eq!(result(&evidence, "I3").verdict, Verdict::Violated);
    }

    #[test]
    fn nothing_is_proven_without_runs_without_faults_or_with_open_runs() {
        let mut missed = day(succeeds);
        missed.faults.iter_mut().for_each(|fault| fault.at_us += 60_000_000);
        for (evidence, reason) in [
            (Evidence { replicas: Vec::new(), ..day(succeeds) }, "no run was selected"),
            (Evidence { faults: Vec::new(), ..day(succeeds) }, "no fault was recorded"),
            (missed, "1 that hit no work"),
            (day(|_, _| {}), "had not ended in time, such as order-1"),
        ] {
            let results = judge(&evidence);
            assert!(results.verdict == Verdict::Unknown && results.reasons.concat().contains(reason), "{reason}: {:?}", results.reasons);
        }
    }

    #[test]
    fn a_repeated_step_is_unknown_until_the_team_calls_it_safe() {
        let mut evidence = day(|scene, run| {
            scene.fail_attempt(run, "charge", 100);
            succeeds(scene, run);
        });
        assert!(judge(&evidence).reasons.concat().contains("order/charge was repeated in 1 of 1 runs"));
        for (safe, verdict) in [("ship", Verdict::Unknown), ("charge", Verdict::Valid), ("order/charge", Verdict::Valid)] {
            evidence.setup.own_runs = Some(OwnRuns { safe_to_repeat: vec![safe.to_owned()], ..OwnRuns::default() });
            assert_eq!(judge(&evidence).verdict, verdict, "{safe}");
        }
    }

    #[test]
    fn a_failed_run_exceeds_the_limit() {
        let evidence = day(|scene, run| {
            scene.fail(run, "charge", false);
            scene.end(run, RunStatus::Failed);
        });
        assert_eq!(result(&evidence, "I18").violations[0].summary, "runs.failed: 1, and it must be at most 0");
    }

    #[test]
    fn a_second_child_run_of_a_step_repeats_the_steps_of_the_first() {
        let repeats = |steps: [&str; 2], with_parent: bool| {
            let mut evidence = day(|scene, run| {
                for step in steps {
                    let child = scene.child(run, step);
                    succeeds(scene, &child);
                }
            });
            let runs = &mut evidence.replicas[0].runs;
            runs[1..].iter_mut().zip(steps).for_each(|(child, step)| child.parent_step = step.to_owned());
            runs.retain(|run| with_parent || !run.parent_uid.is_empty());
            result(&evidence, "R1").reason.contains("w/charge was repeated in 1 of")
        };
        assert!(repeats(["pay", "pay"], true) && repeats(["pay", "pay"], false));
        assert!(!repeats(["all[0].pay", "all[1].pay"], true));
    }

    #[test]
    fn a_stopped_run_or_a_failed_item_is_unknown_without_a_limit() {
        let ends = |status| day(|scene, run| scene.end(run, status));
        let loses_an_item = day(|scene, run| {
            scene.push(run, event(EventType::StepEnded).step("all[1]").step_status(StepStatus::Failed));
            succeeds(scene, run);
        });
        for (mut evidence, limit) in [
            (ends(RunStatus::Terminated), "max.runs.terminated"),
            (ends(RunStatus::Cancelled), "max.runs.cancelled"),
            (loses_an_item, "max.items.failed"),
        ] {
            assert!(judge(&evidence).reasons.concat().contains(limit), "{limit}");
            for (most, verdict) in [(0, Verdict::Violated), (1, Verdict::Valid)] {
                evidence.setup.expects.insert(limit.to_owned(), most);
                assert_eq!(result(&evidence, "I18").verdict, verdict, "{limit}");
            }
        }
    }

    #[test]
    fn a_limit_holds_only_with_a_measurement() {
        let judged = |mut evidence: Evidence, limit: &str, read_ms: Option<u64>| {
            let sent_us = evidence.faults[0].at_us;
            let probe = |ms| Probe { shards: Vec::new(), sent_us, ended_us: sent_us + ms * 1000, answered: true };
            evidence.probes.extend(read_ms.map(probe));
            evidence.setup.expects.insert(limit.to_owned(), 2_000);
            judge(&evidence).verdict
        };
        let verdicts = [None, Some(5), Some(8_000)].map(|read_ms| judged(day(succeeds), "max.pause_ms", read_ms));
        assert_eq!(verdicts, [Verdict::Unknown, Verdict::Valid, Verdict::Violated]);
        assert_eq!(judged(day(succeeds), "max.failed_calls", Some(5)), Verdict::Unknown);
        let frozen_worker = day(|scene, run| {
            scene.lease(run, "charge");
            scene.pass(8_000);
            scene.finish(run, "charge");
            scene.succeed(run);
        });
        assert_eq!(judged(frozen_worker, "max.pause_ms", Some(5)), Verdict::Unknown);
    }
}
