//! I25: each time of a schedule has exactly one run or a recorded reason, and each event of a trigger has exactly one run.
//!
//! - Each nominal time, each time of a backfill and each request to fire is in exactly one firing, and there are no others.
//! - A started firing has exactly one run, with its time, and not before it. There are no other runs.
//! - Any other firing is skipped, for a reason that is true. A time within a pause starts no run.
//! - Runs overlap only with `allow`. They are stopped only by their policy, and for a later firing.
//! - The runs of a trigger are those of its events. Its polls never overlap.
//!
//! Sources: histories, the record of schedules and triggers.

use std::{collections::BTreeMap, fmt::Debug};

use quorus_proto::v1::{EventType, RunStatus};
use serde_json::Value;

use super::i24_keys_and_limits::{active, at_most, met_fault};
use crate::{
    causes::committed_by,
    findings::{Findings, Invariant},
    joined::{Joined, RunView},
    record::automation::{Firing, Schedule, Span, Trigger},
    testimony::wall_ms,
    verdict::Counterexample,
};

pub(crate) const INVARIANT: Invariant =
    Invariant { id: "I25", title: "each time of a schedule and each event has one run or a reason", check };

/// A call that its client has given up can take effect after the next call.
const LATE_TRY: &str = "the outcome of a call to pause or resume was unknown";
/// A run is active until its end is committed. The time in its history is that of the decision.
const LATE_END: &str = "a measured outage delayed the end of the earlier run";

fn check(joined: &Joined<'_>, findings: &mut Findings) {
    for schedule in &joined.evidence.automation.schedules {
        let judged = Judged { joined, schedule, runs: runs_of(joined, &schedule.workflow) };
        judged.times(findings);
        judged.started(findings);
        judged.stopped(findings);
        for firing in schedule.firings.iter().filter(|firing| firing.status != "started") {
            judged.reason(firing, findings);
        }
    }
    for trigger in &joined.evidence.automation.triggers {
        events(joined, trigger, findings);
    }
}

fn runs_of<'j, 'e>(joined: &'j Joined<'e>, workflow: &str) -> Vec<&'j RunView<'e>> {
    joined.runs.values().filter(|run| run.record.workflow == workflow).collect()
}

fn input(run: &RunView<'_>) -> Value {
    run.started().and_then(|event| serde_json::from_slice(&event.payload.as_ref()?.data).ok()).unwrap_or_default()
}

/// Expects that each value is found as often as it is due.
fn same<T: Ord + Debug>(due: impl Iterator<Item = T>, found: impl Iterator<Item = T>, what: &str, findings: &mut Findings) {
    let mut counts: BTreeMap<T, (u32, u32)> = BTreeMap::new();
    due.for_each(|value| counts.entry(value).or_default().0 += 1);
    found.for_each(|value| counts.entry(value).or_default().1 += 1);
    for (value, (due, found)) in counts {
        findings.expect(due == found, || Counterexample::new("", format!("there are {found} {what} {value:?}, and not {due}")));
    }
}

fn one_at_a_time<'e>(joined: &Joined<'e>, runs: &[&RunView<'e>], what: &str, findings: &mut Findings) {
    let spans = runs.iter().filter_map(|run| Some((active(joined, run, run.started()?), run.name())));
    at_most(joined, 1, spans.collect(), what, findings);
}

fn events(joined: &Joined<'_>, trigger: &Trigger, findings: &mut Findings) {
    let event = |run: &RunView<'_>| input(run)["event"].to_string();
    let followed = trigger.after.iter().flat_map(|workflow| runs_of(joined, workflow));
    let ends = followed.filter(|run| run.record.status == RunStatus::Succeeded.as_str_name()).map(event);
    let found = runs_of(joined, &trigger.workflow).into_iter().map(event);
    same(trigger.events.iter().map(u64::to_string).chain(ends), found, &format!("runs of `{}` for the event", trigger.workflow), findings);
    if let Some(workflow) = &trigger.polls_with {
        one_at_a_time(joined, &runs_of(joined, workflow), "polls of a trigger are active", findings);
    }
}

/// A schedule with its runs.
struct Judged<'j, 'e> {
    joined: &'j Joined<'e>,
    schedule: &'j Schedule,
    runs: Vec<&'j RunView<'e>>,
}

impl<'j, 'e> Judged<'j, 'e> {
    /// When the clocks of nodes show this wall time.
    fn around(&self, wall_ms: i64) -> Span {
        let clock = self.joined.clock;
        let at_us = (wall_ms - clock.wall_at_zero_ms) * 1000;
        Span { from_us: at_us - clock.slack_us, to_us: at_us + clock.slack_us }
    }

    fn run_of(&self, firing: &Firing) -> Option<&'j RunView<'e>> {
        self.runs.iter().copied().find(|run| run.record.run_id == firing.run_id)
    }

    /// The firings to whose runs the schedule's `overlap` applies.
    fn regular(&self) -> impl Iterator<Item = &'j Firing> + use<'j> {
        self.schedule.firings.iter().filter(|firing| firing.cause != "backfill")
    }

    fn times(&self, findings: &mut Findings) {
        let schedule = self.schedule;
        let by = |cause: &'static str| schedule.firings.iter().filter(move |firing| firing.cause == cause);
        let times = |cause| by(cause).flat_map(|firing| schedule.times_of(firing));
        // The schedule began at some moment of the call that made it.
        let first = times("time").min().unwrap_or(i64::MAX);
        let is_due = |time: &i64| {
            let at = self.around(*time);
            at.from_us > schedule.made.to_us || (*time >= first && at.to_us >= schedule.made.from_us)
        };
        let due = (0..).map(|back: i64| schedule.last_ms - back * schedule.every_ms.max(1)).take_while(is_due);
        same(due, times("time"), "firings for the time", findings);
        same(schedule.backfilled_ms.iter().copied(), times("backfill"), "firings of backfills for the time", findings);
        same(schedule.triggered.iter(), by("manual").map(|firing| &firing.run_id), "firings for the request", findings);
    }

    fn started(&self, findings: &mut Findings) {
        let Self { joined, schedule, runs } = self;
        let started = || schedule.firings.iter().filter(|firing| firing.status == "started");
        same(started().map(|firing| &firing.run_id), runs.iter().map(|run| &run.record.run_id), "runs of a schedule with the id", findings);
        for firing in started() {
            let Some((run, start)) = self.run_of(firing).and_then(|run| Some((run, run.started()?))) else { continue };
            let wrong = |what: &str| Counterexample::new(run.name(), format!("{what}: {firing:?}")).with([joined.clock.event(start)]);
            let at = self.around(firing.at_ms);
            findings.expect(joined.clock.at_us(start) >= at.from_us && firing.decided_ms >= firing.at_ms - self.slack_ms(firing), || {
                wrong("a schedule fired early")
            });
            let given = input(run)["at"].as_str().and_then(|text| text.parse::<prost_types::Timestamp>().ok());
            findings.expect(given.is_some_and(|given| given.seconds == firing.at_ms / 1000), || wrong("the input has another time"));
            if firing.cause != "time" {
                continue;
            }
            // The jitter is shorter than the interval.
            let is_in_time = firing.decided_ms - firing.at_ms <= schedule.catch_up_ms + schedule.every_ms;
            findings.expect(is_in_time, || wrong("a schedule fired after its catch-up window"));
            let pause = schedule.pauses.iter().position(|(pause, resume)| pause.to_us < at.from_us && at.to_us < resume.from_us);
            let excuse = || self.may_be_repeated(schedule.pauses[pause?.checked_sub(1)?].1).then_some(LATE_TRY);
            findings.expect_or_excuse(pause.is_none(), excuse, || wrong("a paused schedule fired"));
        }
        if schedule.overlap != "allow" {
            let regular: Vec<_> = self.regular().filter_map(|firing| self.run_of(firing)).collect();
            one_at_a_time(joined, &regular, "runs of a schedule are active", findings);
        }
    }

    /// How far a firing may be decided before its time: the time of a request comes from another clock.
    fn slack_ms(&self, firing: &Firing) -> i64 {
        if firing.cause == "time" { 0 } else { self.joined.clock.slack_us / 1000 }
    }

    /// True if a fault has left a call in doubt.
    fn may_be_repeated(&self, call: Span) -> bool {
        self.schedule.in_doubt.contains(&call) && met_fault(self.joined, call)
    }

    fn stopped(&self, findings: &mut Findings) {
        for (place, firing) in self.schedule.firings.iter().enumerate() {
            let Some(run) = self.run_of(firing) else { continue };
            let terminated = run.of_type(EventType::RunEnded).find(|end| end.run_status() == RunStatus::Terminated);
            for (policy, stop) in [("cancel_other", run.of_type(EventType::RunCancelRequested).next()), ("terminate_other", terminated)] {
                let Some(stop) = stop else { continue };
                let mut later = self.schedule.firings[place + 1..].iter().filter(|later| later.cause != "backfill");
                let has_cause = later.any(|later| self.around(later.decided_ms).from_us <= self.joined.clock.at_us(stop));
                findings.expect(self.schedule.overlap == policy && firing.cause != "backfill" && has_cause, || {
                    Counterexample::new(run.name(), "no later firing had to stop this run").with([self.joined.clock.event(stop)])
                });
            }
        }
    }

    /// Judges a firing without a run.
    fn reason(&self, firing: &Firing, findings: &mut Findings) {
        let schedule = self.schedule;
        let (overlap, decided) = (schedule.overlap.as_str(), self.around(firing.decided_ms));
        let is_for_overlap = matches!(
            (firing.reason.as_str(), overlap, firing.cause.as_str()),
            ("overlap", "skip", "time" | "manual") | ("buffer_full", "buffer_one", "time" | "manual")
        );
        for time in schedule.times_of(firing) {
            let at = self.around(time);
            let pause = schedule.pauses.iter().rfind(|(pause, _)| pause.from_us <= at.to_us);
            let is_true = match (firing.reason.as_str(), firing.cause.as_str()) {
                ("paused", "time") => pause.is_some_and(|(_, resume)| at.from_us <= resume.to_us),
                ("missed", "time") => firing.decided_ms - time > schedule.catch_up_ms,
                _ if is_for_overlap => self.was_busy(decided, |_, ended_us| ended_us),
                ("superseded", "time" | "manual") => overlap.ends_with("_other") && self.regular().last() != Some(firing),
                ("cancelled", "backfill") => schedule.cancelled_ms.contains(&time),
                _ => false,
            };
            let excuse = || {
                if is_for_overlap && firing.status == "skipped" {
                    return self.was_busy(decided, |shard, ended_us| committed_by(self.joined, shard, ended_us)).then_some(LATE_END);
                }
                (firing.reason == "paused" && self.may_be_repeated(pause?.0)).then_some(LATE_TRY)
            };
            findings.expect_or_excuse(firing.status == "skipped" && is_true, excuse, || {
                Counterexample::new("", format!("the time {time} has no run, and no true reason: {firing:?}"))
                    .with(self.joined.faults_between(at.from_us, decided.to_us))
            });
        }
    }

    /// True if a firing may have waited, been starting, or had an active run at this time. `known_us` gets the shard of a run and
    /// the time of its end, and returns from when others could know of that end.
    fn was_busy(&self, at: Span, known_us: impl Fn(u32, i64) -> i64) -> bool {
        self.regular().filter(|other| self.around(other.decided_ms).from_us <= at.to_us).any(|other| {
            let Some(run) = self.run_of(other) else { return false };
            let Some(end) = run.of_type(EventType::RunEnded).next() else { return true };
            known_us(run.shard, self.around(wall_ms(end).max(other.started_ms)).to_us) >= at.from_us
        })
    }
}

#[cfg(test)]
mod tests {
    use quorus_proto::v1::Payload;
    use serde_json::json;

    use super::*;
    use crate::{
        record::Evidence,
        testing::{Scene, result},
    };

    fn run(scene: &mut Scene, run_id: &str, workflow: &str, input: &Value) {
        let uid = scene.start(run_id, workflow);
        scene.last_event(&uid).payload = Some(Payload { data: input.to_string().into(), encoding: String::new() });
        scene.succeed(&uid);
    }

    /// A schedule with the times 11 s, 21 s and 31 s. The last one is in a pause.
    fn scheduled() -> Evidence {
        let mut scene = Scene::new();
        let mut firings = Vec::new();
        for (run_id, status, reason) in [("a", "started", ""), ("b", "started", ""), ("", "skipped", "paused")] {
            scene.pass(10_000);
            let at = prost_types::Timestamp { nanos: 0, ..scene.wall(0) };
            if status == "started" {
                run(&mut scene, run_id, "w", &json!({"at": at.to_string()}));
            }
            let ([cause, run_id, status, reason], at_ms) = (["time", run_id, status, reason].map(str::to_owned), at.seconds * 1000);
            firings.push(Firing { cause, at_ms, count: 1, status, reason, run_id, decided_ms: at_ms, started_ms: at_ms });
        }
        let mut evidence = scene.evidence();
        evidence.automation.schedules.push(Schedule {
            workflow: "w".to_owned(),
            every_ms: 10_000,
            last_ms: firings[2].at_ms,
            catch_up_ms: 10_000,
            overlap: "skip".to_owned(),
            made: second(5),
            pauses: vec![(second(25), second(35))],
            firings,
            ..Schedule::default()
        });
        evidence
    }

    fn second(number: i64) -> Span {
        Span { from_us: number * 1_000_000, to_us: number * 1_000_000 }
    }

    #[test]
    fn each_mistake_of_a_schedule_is_found() {
        assert_eq!(result(&scheduled(), "I25").violations, []);
        type Mistake = fn(&mut Schedule);
        let mistakes: [(&str, Mistake); 11] = [
            ("2 firings for the time", |schedule| schedule.firings.push(schedule.firings[2].clone())),
            ("0 firings for the time", |schedule| drop(schedule.firings.remove(0))),
            ("0 firings of backfills", |schedule| schedule.backfilled_ms.push(0)),
            ("0 firings for the request", |schedule| schedule.triggered.push("now".to_owned())),
            ("1 runs of a schedule", |schedule| schedule.firings[0].run_id = "c".to_owned()),
            ("fired early", |schedule| schedule.firings[0].decided_ms -= 1),
            ("after its catch-up window", |schedule| schedule.firings[0].decided_ms += 30_000),
            ("a paused schedule fired", |schedule| schedule.pauses[0].0 = second(15)),
            ("no true reason", |schedule| schedule.pauses.clear()),
            ("no true reason", |schedule| schedule.firings[2].reason = "overlap".to_owned()),
            ("no true reason", |schedule| schedule.firings[2].reason = "missed".to_owned()),
        ];
        for (expected, mistake) in mistakes {
            let mut evidence = scheduled();
            mistake(&mut evidence.automation.schedules[0]);
            let found = result(&evidence, "I25").violations;
            assert!(found.iter().any(|one| one.summary.contains(expected)), "{expected}: {found:?}");
        }
    }

    #[test]
    fn a_skip_for_a_run_that_has_ended_needs_an_outage_of_its_shard_until_then() {
        let violated = |outage_of: u32, lasts_ms: u64| {
            let mut scene = Scene::new();
            scene.pass(20_000);
            scene.fault("isolate", "node-1", lasts_ms);
            scene.outage(outage_of, lasts_ms);
            let Evidence { faults, probes, .. } = scene.evidence();
            let mut evidence = Evidence { faults, probes, ..scheduled() };
            evidence.automation.schedules[0].firings[2].reason = "overlap".to_owned();
            result(&evidence, "I25").violated
        };
        assert_eq!([violated(1, 12_000), violated(1, 6_000), violated(2, 12_000)], [0, 1, 1]);
    }

    #[test]
    fn a_lost_or_doubled_event_is_found() {
        for (posted, followers, expected) in [(&[1][..], 1, 0), (&[1, 2], 1, 1), (&[], 1, 1), (&[1], 0, 1), (&[1], 2, 1)] {
            let mut scene = Scene::new();
            run(&mut scene, "first", "w", &json!({"event": 1}));
            for number in 0..followers {
                run(&mut scene, &format!("second-{number}"), "x", &json!({"event": 1}));
            }
            let mut evidence = scene.evidence();
            evidence.automation.triggers = vec![
                Trigger { workflow: "w".to_owned(), events: posted.to_vec(), ..Trigger::default() },
                Trigger { workflow: "x".to_owned(), after: Some("w".to_owned()), ..Trigger::default() },
            ];
            assert_eq!(result(&evidence, "I25").violated, expected, "{posted:?} {followers}");
        }
    }
}
