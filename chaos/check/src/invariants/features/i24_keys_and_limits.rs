//! I24: concurrency keys and limits are never exceeded.
//!
//! - At most `limit` runs hold a key at a time, each from its grant to its end. A run has attempts only while it holds its key.
//! - A run is rejected or replaced only with that `on_conflict`, and only if `limit` other runs had claims to its key.
//! - Workers execute at most `concurrency` attempts of a limit at a time.
//! - In any time, no more attempts are granted than the `burst` of a rate and the tokens of that time.
//! - No attempt is granted while its breaker is open. It is stored a moment after it opens, so a lost leader excuses one.
//!
//! Sources: shapes, histories, ledger, the record of limits.

use std::collections::BTreeMap;

use quorus_proto::v1::{EventType, HistoryEvent};

use crate::{
    findings::{Findings, Invariant},
    joined::{Joined, RunView, StepView},
    record::{
        Call, Concurrency, MISBEHAVING_PREFIX,
        automation::{Limit, Rule, Span},
    },
    verdict::Counterexample,
};

pub(crate) const INVARIANT: Invariant = Invariant { id: "I24", title: "concurrency keys and limits are never exceeded", check };

/// A permit may be on its way for a second, and then wait for a worker for half a second.
const PERMIT_LASTS_US: i64 = 1_500_000;

fn check(joined: &Joined<'_>, findings: &mut Findings) {
    keys(joined, findings);
    for limit in &joined.evidence.automation.limits {
        match limit.rule {
            Rule::Concurrency(most) => concurrency(joined, limit, most, findings),
            Rule::Rate { each_ms, burst } => rate(joined, limit, each_ms * 1000, burst, findings),
            Rule::Breaker { open_ms } => breaker(joined, limit, open_ms * 1000, findings),
        }
    }
}

/// Expects that at most `most` of the named spans contain any moment.
pub(super) fn at_most(joined: &Joined<'_>, most: usize, mut spans: Vec<(Span, String)>, what: &str, findings: &mut Findings) {
    spans.retain(|(span, _)| span.from_us < span.to_us);
    spans.sort_by_key(|(span, _)| span.from_us);
    let mut open: Vec<&(Span, String)> = Vec::new();
    for next in &spans {
        let now = next.0.from_us;
        open.retain(|(span, _)| span.to_us > now);
        open.push(next);
        findings.expect(open.len() <= most, || {
            let names: Vec<&str> = open.iter().map(|(_, name)| name.as_str()).collect();
            Counterexample::new(&next.1, format!("{} {what} at {} ms, and {most} may: {}", open.len(), now / 1000, names.join(", ")))
                .with(joined.faults_between(open[0].0.from_us, now))
        });
    }
}

/// A time in which a run was certainly between this event and its next end. The ledger has no clock differences, so the attempts
/// whose outcomes were recorded make it longer.
pub(super) fn active<'e>(joined: &Joined<'e>, run: &RunView<'e>, from: &HistoryEvent) -> Span {
    let clock = joined.clock;
    let end = next(run, EventType::RunEnded, from);
    let mut span =
        Span { from_us: clock.at_us(from) + clock.slack_us, to_us: end.map_or(i64::MAX, |end| clock.at_us(end) - clock.slack_us) };
    let sequences = from.sequence..end.map_or(u64::MAX, |end| end.sequence);
    for (path, step) in &run.steps {
        for attempt in
            step.attempts.iter().filter(|attempt| attempt.outcome() == "succeeded" && sequences.contains(&attempt.leased.sequence))
        {
            let work = joined.executions(run.uid(), path).iter().find(|work| work.token == attempt.leased.token);
            if let Some(work) = work.filter(|work| !work.worker.starts_with(MISBEHAVING_PREFIX)) {
                span = Span { from_us: span.from_us.min(work.begun_us()), to_us: span.to_us.max(work.last_deed_us()) };
            }
        }
    }
    span
}

/// True if a fault of nodes was in force at some time of the span.
pub(super) fn met_fault(joined: &Joined<'_>, span: Span) -> bool {
    let mut within = joined.windows.iter().filter(|window| window.from_us <= span.to_us && span.from_us <= window.to_us);
    within.any(|window| !window.fault.kind.starts_with("worker"))
}

fn next<'e>(run: &RunView<'e>, kind: EventType, after: &HistoryEvent) -> Option<&'e HistoryEvent> {
    run.of_type(kind).find(|event| event.sequence > after.sequence)
}

fn keys(joined: &Joined<'_>, findings: &mut Findings) {
    for shape in joined.evidence.shapes.values() {
        let Some(rule) = &shape.concurrency else { continue };
        let mut by_key: BTreeMap<&str, Vec<&RunView<'_>>> = BTreeMap::new();
        for run in joined.runs.values().filter(|run| run.record.workflow == shape.workflow) {
            let key = run.of_type(EventType::SlotRequested).next().map_or("", |request| request.key.as_str());
            by_key.entry(key).or_default().push(run);
            works_with_key(joined, run, findings);
        }
        for (key, runs) in by_key {
            let mut holds = Vec::new();
            for run in &runs {
                holds.extend(run.of_type(EventType::SlotGranted).map(|grant| (active(joined, run, grant), run.name())));
                conflicts(joined, rule, run, &runs, findings);
            }
            at_most(joined, rule.limit as usize, holds, &format!("runs hold the key {key:?}"), findings);
        }
    }
}

fn works_with_key(joined: &Joined<'_>, run: &RunView<'_>, findings: &mut Findings) {
    let mut holds = false;
    let without = run.record.events.iter().find(|event| {
        match event.r#type() {
            EventType::SlotGranted => holds = true,
            EventType::SlotReleased | EventType::RunEnded => holds = false,
            _ => {}
        }
        event.r#type() == EventType::StepLeased && !holds
    });
    findings.expect(without.is_none(), || {
        Counterexample::new(run.name(), "an attempt was granted while the run did not hold its key")
            .with(without.map(|event| joined.clock.event(event)))
    });
}

fn rejection<'e>(run: &RunView<'e>) -> Option<&'e HistoryEvent> {
    let is_about_key = |event: &&HistoryEvent| event.failure.as_ref().is_some_and(|failure| failure.r#type == "QuorusConcurrency");
    run.of_type(EventType::RunFailing).find(is_about_key)
}

/// Judges a run that was rejected or replaced. `all` has the runs with its key.
fn conflicts(joined: &Joined<'_>, rule: &Concurrency, run: &RunView<'_>, all: &[&RunView<'_>], findings: &mut Findings) {
    let clock = joined.clock;
    let began = |run: &RunView<'_>| run.started().map_or(0, |event| clock.at_us(event)) - clock.slack_us;
    let mut calls = joined.operations.get(run.record.run_id.as_str()).into_iter().flatten();
    let is_asked = calls.any(|operation| matches!(operation.call, Call::Cancel { .. }) && operation.may_have_been_done());
    // With other policies, I2 judges a cancellation that no client asked for.
    let replacement = run.of_type(EventType::RunCancelRequested).next().filter(|_| rule.on_conflict == "replace" && !is_asked);
    for (policy, event) in [("reject", rejection(run)), ("replace", replacement)] {
        let Some(event) = event else { continue };
        let others = all.iter().filter(|other| other.uid() != run.uid() && rejection(other).is_none());
        let rivals = others.filter(|other| {
            let released = other.of_type(EventType::SlotReleased).last();
            began(other) <= clock.at_us(event) && released.is_none_or(|released| clock.at_us(released) >= began(run))
        });
        let rivals = rivals.count();
        findings.expect(rule.on_conflict == policy && rivals >= rule.limit as usize, || {
            let Concurrency { limit, on_conflict } = rule;
            let summary = format!("the run lost its key to {rivals} others, with `limit: {limit}` and `on_conflict: {on_conflict}`");
            Counterexample::new(run.name(), summary).with([clock.event(event)])
        });
    }
}

/// The steps that count against a limit.
fn limited<'j, 'e>(joined: &'j Joined<'e>, limit: &Limit) -> Vec<(&'j RunView<'e>, &'e str, &'j StepView<'e>)> {
    let runs = joined.runs.values().filter(|run| run.record.workflow == limit.workflow);
    let steps = runs.flat_map(|run| run.steps.iter().map(move |(path, step)| (run, *path, step)));
    steps.filter(|(_, path, _)| limit.steps.iter().any(|named| named == path)).collect()
}

fn concurrency(joined: &Joined<'_>, limit: &Limit, most: usize, findings: &mut Findings) {
    let mut spans = Vec::new();
    for (run, path, step) in limited(joined, limit) {
        for work in joined.executions(run.uid(), path) {
            let is_lost = step.attempts.iter().any(|attempt| attempt.leased.token == work.token && attempt.outcome() == "abandoned");
            if is_lost && joined.cannot_stop(work) {
                findings.excused("the worker was frozen beyond its lease");
            } else {
                spans.push((Span { from_us: work.begun_us(), to_us: work.last_deed_us() }, format!("{path} of {}", run.record.run_id)));
            }
        }
    }
    at_most(joined, most, spans, "attempts of a limit are executed", findings);
}

fn rate(joined: &Joined<'_>, limit: &Limit, each_us: i64, burst: i64, findings: &mut Findings) {
    let clock = joined.clock;
    let mut grants = Vec::new();
    for (run, _, step) in limited(joined, limit) {
        for attempt in &step.attempts {
            // A task that has its permit is leased when the previous decision about its run is committed.
            let to_us = clock.at_us(attempt.leased);
            let from_us = run.record.events.iter().map(|event| clock.at_us(event)).filter(|at| *at < to_us).max().unwrap_or(to_us);
            let from_us = if met_fault(joined, Span { from_us, to_us }) { from_us } else { to_us };
            grants.push((Span { from_us, to_us }, run, attempt.leased));
        }
    }
    grants.sort_by_key(|(span, ..)| span.to_us);
    for (last, (now, run, _)) in grants.iter().enumerate() {
        let fits = |permitted: fn(&Span) -> i64| {
            let mut since = now.to_us;
            grants[..=last].iter().rev().zip(1..).all(|((span, ..), count): (_, i64)| {
                since = since.min(permitted(span));
                (count - burst) * each_us <= now.to_us - since + PERMIT_LASTS_US + clock.slack_us
            })
        };
        let excuse = || fits(|span| span.from_us).then_some("a fault delayed a task that had its permit");
        findings.expect_or_excuse(fits(|span| span.to_us), excuse, || {
            Counterexample::new(run.name(), format!("a rate of one attempt in {} ms with a burst of {burst} is exceeded", each_us / 1000))
                .with(grants[last.saturating_sub(5)..=last].iter().map(|(.., leased)| clock.event(leased)))
        });
    }
}

fn breaker(joined: &Joined<'_>, limit: &Limit, open_us: i64, findings: &mut Findings) {
    let clock = joined.clock;
    for (run, path, step) in limited(joined, limit) {
        for pair in step.attempts.windows(2) {
            let Some(failed) = pair[0].ended.filter(|ended| ended.outcome == "failed") else { continue };
            let pause = Span { from_us: clock.at_us(failed) - clock.slack_us, to_us: clock.at_us(pair[1].leased) };
            let excuse = || {
                let mut elections = joined.evidence.automation.elections.iter();
                let is_elected = elections.any(|election| election.from_us <= pause.to_us && pause.from_us <= election.to_us);
                is_elected.then_some("an election closed the breaker")
            };
            findings.expect_or_excuse(pause.to_us - pause.from_us >= open_us, excuse, || {
                Counterexample::new(run.name(), "an attempt was granted while its breaker was open")
                    .step(path)
                    .with([clock.event(failed), clock.event(pair[1].leased)])
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        record::{Evidence, Shape},
        testing::{Scene, event, result},
    };

    fn keyed(limit: u32, on_conflict: &str) -> Scene {
        let mut scene = Scene::new();
        let concurrency = Some(Concurrency { limit, on_conflict: on_conflict.to_owned() });
        scene.shape(Shape { workflow: "w".to_owned(), concurrency, ..Shape::default() });
        scene
    }

    fn ask(scene: &mut Scene, run_id: &str, key: &str) -> String {
        let uid = scene.start(run_id, "w");
        scene.push(&uid, event(EventType::SlotRequested).key(key));
        uid
    }

    fn violations(evidence: &Evidence) -> u64 {
        result(evidence, "I24").violated
    }

    fn with_limit(scene: Scene, rule: Rule) -> Evidence {
        let mut evidence = scene.evidence();
        evidence.automation.limits.push(Limit { workflow: "w".to_owned(), steps: vec!["a".to_owned()], rule });
        evidence
    }

    /// Two runs whose attempts overlap for some milliseconds.
    fn side_by_side(mut scene: Scene, keys: [&str; 2]) -> Scene {
        let runs = [ask(&mut scene, "r", keys[0]), ask(&mut scene, "s", keys[1])];
        for uid in &runs {
            scene.push(uid, event(EventType::SlotGranted));
            scene.lease(uid, "a");
        }
        for uid in &runs {
            scene.finish(uid, "a");
            scene.succeed(uid);
        }
        scene
    }

    #[test]
    fn a_key_with_too_many_runs_is_found_within_the_clock_bound() {
        for (limit, keys, expected) in [(1, ["k", "k"], 1), (2, ["k", "k"], 0), (1, ["k", "l"], 0)] {
            assert_eq!(violations(&side_by_side(keyed(limit, "queue"), keys).evidence()), expected, "{limit} {keys:?}");
        }
    }

    #[test]
    fn an_attempt_without_the_key_is_found() {
        let mut scene = keyed(1, "queue");
        let uid = ask(&mut scene, "r", "k");
        scene.task(&uid, "a");
        assert_eq!(violations(&scene.evidence()), 1);
    }

    #[test]
    fn a_run_loses_its_key_only_to_a_rival_and_by_its_policy() {
        for (policy, rival, expected) in
            [("reject", "k", 0), ("reject", "l", 1), ("queue", "k", 1), ("replace", "k", 0), ("replace", "l", 1)]
        {
            let mut scene = keyed(1, policy);
            let uid = ask(&mut scene, "r", "k");
            ask(&mut scene, "s", rival);
            let rejected = event(EventType::RunFailing).failure("QuorusConcurrency");
            scene.push(&uid, if policy == "replace" { event(EventType::RunCancelRequested) } else { rejected });
            assert_eq!(violations(&scene.evidence()), expected, "{policy} {rival}");
        }
    }

    #[test]
    fn too_many_attempts_at_once_or_in_a_time_are_found() {
        let rate = |burst| Rule::Rate { each_ms: 5_000, burst };
        for (rule, expected) in [(Rule::Concurrency(1), 1), (Rule::Concurrency(2), 0), (rate(1), 1), (rate(2), 0)] {
            assert_eq!(violations(&with_limit(side_by_side(Scene::new(), ["k", "l"]), rule)), expected, "{rule:?}");
        }
    }

    #[test]
    fn only_an_election_at_that_time_excuses_an_attempt_under_an_open_breaker() {
        let mut scene = Scene::new();
        let uid = scene.start("r", "w");
        scene.fail_attempt(&uid, "a", 500);
        scene.task(&uid, "a");
        let mut evidence = with_limit(scene, Rule::Breaker { open_ms: 4_000 });
        evidence.automation.elections.push(Span { from_us: 9_000_000, to_us: 9_100_000 });
        assert_eq!(violations(&evidence), 1);
        evidence.automation.elections.push(Span { from_us: 1_000_000, to_us: 1_100_000 });
        assert_eq!((violations(&evidence), result(&evidence, "I24").excused_count()), (0, 1));
    }
}
