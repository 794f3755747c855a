//! Tests of decisions, with a clock that the test sets: overlap policies, pauses and missed times.

mod backfills;

use std::collections::BTreeSet;

use prost::Message;
use quorus_engine::Timestamp;
use quorus_node_request::{
    definitions::{
        schedule,
        schedule::{Definition, never_fires},
        timing::parse_time,
    },
    wire::to_proto::time,
};
use quorus_proto::{
    log::{Firing, FiringCause, FiringStatus, OverlapPolicy, PauseWindow, StoredPause, StoredSchedule},
    v1::Schedule,
};

use super::decide::{Decision, DecisionInput, decide, reason, skip_held};

const START: &str = "2026-11-24T00:00:00Z";

fn at(text: &str) -> Timestamp {
    parse_time(text).unwrap()
}

fn read(spec: &str) -> Schedule {
    let yaml = format!("api_version: quorus/v1\nkind: Schedule\nmetadata: {{name: s}}\nspec: {{{spec}, run: {{workflow: w}}}}\n");
    quorus_language::read_resource(&yaml, "s.yaml", schedule::KIND).unwrap()
}

/// A schedule whose decisions are recorded as in group 0, and whose runs end when the test says so.
struct World {
    definition: Definition,
    state: StoredSchedule,
    firings: Vec<Firing>,
    ended: BTreeSet<String>,
    refusal: Option<&'static str>,
}

impl World {
    fn new(spec: &str) -> Self {
        let definition = schedule::compile(&read(spec)).unwrap();
        let state = StoredSchedule { uid: 7, version: 1, decided_until_ms: at(START).0, ..StoredSchedule::default() };
        Self { definition, state, firings: Vec::new(), ended: BTreeSet::new(), refusal: None }
    }

    fn every_minute(overlap: &str) -> Self {
        Self::new(&format!("every: 1m, overlap: {overlap}"))
    }

    fn look(&self, now: Timestamp) -> Decision {
        self.decide(now, false)
    }

    fn decide(&self, now: Timestamp, replaced: bool) -> Decision {
        let with = |number: &u64| self.firings.iter().find(|firing| firing.number == *number).cloned();
        let starting: Vec<Firing> = self.state.starting.iter().filter_map(with).collect();
        let waiting = with(&self.state.waiting);
        decide(&DecisionInput {
            name: "s",
            definition: &self.definition,
            state: &self.state,
            starting: &starting,
            waiting: waiting.as_ref(),
            ended: &self.ended,
            now,
            replaced,
            refusal: self.refusal,
        })
    }

    /// Decides, records the decision, and starts the firings that are `starting`.
    fn step(&mut self, now: &str) -> Vec<(u64, FiringStatus, String)> {
        self.record(self.look(at(now)))
    }

    /// Decides as before the definition is replaced, and records the decision.
    fn settle(&mut self, now: &str) -> Vec<(u64, FiringStatus, String)> {
        self.record(self.decide(at(now), true))
    }

    fn record(&mut self, decision: Decision) -> Vec<(u64, FiringStatus, String)> {
        let before = self.firings.len();
        let Some(record) = decision.record else { return Vec::new() };
        assert_eq!(record.expected_version, self.state.version);
        self.state.version += 1;
        self.state.decided_until_ms = record.decided_until_ms;
        self.state.active_runs.retain(|run| !record.ended_runs.contains(run));
        let mut changed: Vec<u64> = record.updates.iter().map(|firing| firing.number).collect();
        for firing in record.updates {
            let place = self.firings.iter().position(|known| known.number == firing.number).unwrap();
            self.firings[place] = firing;
        }
        for mut firing in record.firings {
            self.state.asked.retain(|asked| asked.run_id != firing.run_id);
            firing.number = self.firings.len() as u64 + 1;
            changed.push(firing.number);
            self.firings.push(firing);
        }
        for range in record.backfills {
            let over = range.done_until_ms >= range.until_ms;
            self.state.backfills.retain(|known| known.id != range.id || !over);
            for known in self.state.backfills.iter_mut().filter(|known| known.id == range.id) {
                *known = range.clone();
            }
        }
        self.state.waiting = self.firings.iter().find(|firing| firing.status() == FiringStatus::Waiting).map_or(0, |firing| firing.number);
        for firing in self.firings.iter_mut().filter(|firing| firing.status() == FiringStatus::Starting) {
            firing.status = FiringStatus::Started.into();
            if firing.overlap() != OverlapPolicy::Allow {
                self.state.active_runs.push(firing.run_id.clone());
            }
        }
        assert!(self.firings.len() >= before);
        changed.sort_unstable();
        changed
            .iter()
            .map(|number| &self.firings[*number as usize - 1])
            .map(|firing| (firing.number, firing.status(), firing.reason.clone()))
            .collect()
    }

    fn end(&mut self, run: &str) {
        assert!(self.state.active_runs.contains(&run.to_owned()), "{run} of {:?}", self.state.active_runs);
        self.ended.insert(run.to_owned());
    }
}

fn started(number: u64) -> (u64, FiringStatus, String) {
    (number, FiringStatus::Started, String::new())
}

fn waits(number: u64) -> (u64, FiringStatus, String) {
    (number, FiringStatus::Waiting, String::new())
}

fn skipped(number: u64, reason: &str) -> (u64, FiringStatus, String) {
    (number, FiringStatus::Skipped, reason.to_owned())
}

#[test]
fn nothing_happens_before_its_time() {
    let mut world = World::every_minute("skip");
    assert_eq!(world.look(at("2026-11-24T00:00:59Z")), Decision { record: None, wake: Some(at("2026-11-24T00:01:00Z")), blocked: false });
    assert_eq!(world.step("2026-11-24T00:01:00Z"), [started(1)]);
    assert_eq!(world.firings[0].run_id, "s-20261124T000100Z");
    assert_eq!(world.look(at("2026-11-24T00:01:00Z")).wake, Some(at("2026-11-24T00:02:00Z")));
}

#[test]
fn skip_leaves_out_what_falls_into_a_run() {
    let mut world = World::every_minute("skip");
    assert_eq!(world.step("2026-11-24T00:01:00Z"), [started(1)]);
    assert_eq!(world.step("2026-11-24T00:02:00Z"), [skipped(2, reason::OVERLAP)]);
    assert_eq!(world.firings[1].message, "run s-20261124T000100Z is active");
    world.end("s-20261124T000100Z");
    assert_eq!(world.step("2026-11-24T00:03:00Z"), [started(3)]);
    world.end("s-20261124T000300Z");
    assert_eq!(world.step("2026-11-24T00:05:30Z"), [started(4), skipped(5, reason::OVERLAP)]);
    assert_eq!(world.firings[4].message, "run s-20261124T000400Z is active", "the earlier one has ended");
}

#[test]
fn buffer_one_keeps_one_for_the_end_of_the_run() {
    let mut world = World::every_minute("buffer_one");
    assert_eq!(world.step("2026-11-24T00:01:00Z"), [started(1)]);
    assert_eq!(world.step("2026-11-24T00:02:00Z"), [waits(2)]);
    assert!(world.look(at("2026-11-24T00:02:01Z")).blocked);
    assert_eq!(world.step("2026-11-24T00:03:00Z"), [skipped(3, reason::BUFFER_FULL)]);
    world.end("s-20261124T000100Z");
    assert_eq!(world.step("2026-11-24T00:03:30Z"), [started(2)]);
    assert_eq!(world.state.active_runs, ["s-20261124T000200Z"]);
    assert_eq!(world.step("2026-11-24T00:04:00Z"), [waits(4)]);
}

#[test]
fn nothing_starts_while_the_owner_may_not_start_runs() {
    let mut world = World::every_minute("buffer_one");
    assert_eq!(world.step("2026-11-24T00:01:00Z"), [started(1)]);
    assert_eq!(world.step("2026-11-24T00:02:00Z"), [waits(2)]);
    world.refusal = Some("ada may not start runs");
    let refused = |number| (number, FiringStatus::Failed, "PERMISSION_DENIED".to_owned());
    assert_eq!(world.step("2026-11-24T00:03:00Z"), [refused(2), refused(3)], "a firing does not wait only to be refused");
    assert_eq!(world.firings[2].message, "ada may not start runs");
    world.refusal = None;
    world.end("s-20261124T000100Z");
    assert_eq!(world.step("2026-11-24T00:04:00Z"), [started(4)]);
}

#[test]
fn allow_starts_side_by_side() {
    let mut world = World::every_minute("allow");
    assert_eq!(world.step("2026-11-24T00:03:30Z"), [started(1), started(2), started(3)]);
    assert!(world.state.active_runs.is_empty());
}

#[test]
fn a_newer_firing_takes_the_place_of_one_that_waits_for_a_cancelled_run() {
    for policy in ["cancel_other", "terminate_other"] {
        let mut world = World::every_minute(policy);
        assert_eq!(world.step("2026-11-24T00:01:00Z"), [started(1)]);
        assert_eq!(world.step("2026-11-24T00:02:00Z"), [waits(2)]);
        assert_eq!(world.step("2026-11-24T00:03:00Z"), [skipped(2, reason::SUPERSEDED), waits(3)]);
        world.end("s-20261124T000100Z");
        assert_eq!(world.step("2026-11-24T00:03:01Z"), [started(3)], "{policy}");
    }
}

#[test]
fn what_is_late_within_the_window_fires_and_the_rest_is_told_as_missed() {
    let mut world = World::new("every: 1m, overlap: allow, catch_up_window: 3m");
    let told = world.step("2026-11-24T00:10:00Z");
    assert_eq!(told, [skipped(1, reason::MISSED), started(2), started(3), started(4), started(5)]);
    let missed = &world.firings[0];
    assert_eq!(
        (missed.count, missed.scheduled_at, missed.skipped_until),
        (6, Some(time(at("2026-11-24T00:01:00Z"))), Some(time(at("2026-11-24T00:06:00Z"))))
    );
    assert_eq!(world.firings[1].run_id, "s-20261124T000700Z");
}

#[test]
fn each_nominal_time_is_decided_once_however_the_looks_fall() {
    let mut looks = World::every_minute("allow");
    for now in ["2026-11-24T00:00:30Z", "2026-11-24T00:01:00Z", "2026-11-24T00:01:00Z", "2026-11-24T00:04:59Z", "2026-11-24T00:05:00Z"] {
        looks.step(now);
    }
    let mut one_look = World::every_minute("allow");
    one_look.step("2026-11-24T00:05:00Z");
    let runs = |world: &World| world.firings.iter().map(|firing| firing.run_id.clone()).collect::<Vec<_>>();
    assert_eq!(runs(&looks), runs(&one_look));
    assert_eq!(runs(&looks).len(), 5);
    // If the clock goes back, no time is decided again.
    assert_eq!(looks.step("2026-11-24T00:02:00Z"), []);
}

#[test]
fn a_schedule_that_was_paused_while_the_cluster_was_held_does_not_catch_up() {
    let mut world = World::every_minute("allow");
    let (held, paused) = (at("2026-11-24T00:00:10Z"), at("2026-11-24T00:05:30Z"));
    let skip = |world: &World| skip_held("s", &world.definition, &world.state, held);
    assert_eq!(skip(&world), None, "it is not paused");
    let pause = |since: Timestamp| Some(StoredPause { since_ms: since.0, ..StoredPause::default() });
    world.state.pause = pause(Timestamp(held.0 - 1));
    assert_eq!(skip(&world), None, "it was paused before");
    world.state.pause = pause(paused);
    let record = skip(&world);
    assert_eq!(world.record(Decision { record, ..Decision::default() }), [skipped(1, reason::PAUSED)]);
    assert_eq!(world.firings[0].count, 5, "later times are decided when the pause ends");
    assert_eq!((skip(&world), world.step("2026-11-24T00:09:30Z")), (None, Vec::new()));
    world.state.pause = None;
    world.state.pauses.push(PauseWindow { after_ms: paused.0, until_ms: at("2026-11-24T00:09:30Z").0 });
    assert_eq!(world.step("2026-11-24T00:10:00Z"), [skipped(2, reason::PAUSED), started(3)]);
}

#[test]
fn a_pause_is_told_when_it_is_over() {
    let mut world = World::every_minute("allow");
    let since = at("2026-11-24T00:02:30Z");
    world.state.pause = Some(StoredPause { since_ms: since.0, ..StoredPause::default() });
    // The schedule still fires for times before the pause.
    assert_eq!(world.step("2026-11-24T00:10:00Z"), [started(1), started(2)]);
    assert_eq!(world.look(at("2026-11-24T00:10:00Z")), Decision::default());
    world.state.pause = None;
    world.state.pauses.push(PauseWindow { after_ms: since.0, until_ms: at("2026-11-24T00:10:30Z").0 });
    assert_eq!(world.step("2026-11-24T00:11:00Z"), [skipped(3, reason::PAUSED), started(4)]);
    assert_eq!((world.firings[2].count, world.firings[2].skipped_until), (8, Some(time(at("2026-11-24T00:10:00Z")))));
}

#[test]
fn what_waits_for_the_end_of_a_run_waits_for_the_end_of_a_pause_too() {
    let mut world = World::every_minute("buffer_one");
    assert_eq!(world.step("2026-11-24T00:01:00Z"), [started(1)]);
    assert_eq!(world.step("2026-11-24T00:02:00Z"), [waits(2)]);
    world.state.pause = Some(StoredPause { since_ms: at("2026-11-24T00:02:30Z").0, ..StoredPause::default() });
    world.end("s-20261124T000100Z");
    assert_eq!(world.look(at("2026-11-24T00:02:40Z")).record, None);
    world.state.pause = None;
    assert_eq!(world.step("2026-11-24T00:02:50Z"), [started(2)]);
}

#[test]
fn a_pause_inside_of_an_outage_splits_what_is_told() {
    let mut world = World::new("every: 1m, overlap: allow, catch_up_window: 1m");
    world.state.pauses.push(PauseWindow { after_ms: at("2026-11-24T00:02:30Z").0, until_ms: at("2026-11-24T00:04:30Z").0 });
    let told = world.step("2026-11-24T00:08:00Z");
    assert_eq!(told, [skipped(1, reason::MISSED), skipped(2, reason::PAUSED), skipped(3, reason::MISSED), started(4), started(5)]);
    assert_eq!(world.firings.iter().map(|firing| firing.count).sum::<u64>(), 8);
}

#[test]
fn jitter_delays_by_the_same_time_whoever_asks() {
    let mut world = World::new("every: 1h, jitter: 10m");
    let nominal = at("2026-11-24T01:00:00Z");
    let jitter = world.definition.jitter_of(7, nominal);
    assert!((1..=600_000).contains(&jitter));
    assert_eq!(jitter, World::new("every: 1h, jitter: 10m").definition.jitter_of(7, nominal));
    assert_ne!(jitter, world.definition.jitter_of(8, nominal));
    assert_eq!(world.look(nominal).wake, Some(Timestamp(nominal.0 + jitter)));
    assert_eq!(world.step("2026-11-24T01:10:01Z"), [started(1)]);
    assert_eq!(world.firings[0].due_at, Some(time(Timestamp(nominal.0 + jitter))));
}

#[test]
fn a_time_that_has_come_is_decided_before_the_definition_is_replaced() {
    // First case: the jitter delays a firing until after the definition is replaced.
    let mut world = World::new("every: 1h, jitter: 10m, catch_up_window: 10s");
    assert_eq!(world.look(at("2026-11-24T01:00:01Z")).record, None);
    assert_eq!(world.settle("2026-11-24T01:00:01Z"), [started(1)]);
    let firing = &world.firings[0];
    assert_eq!((firing.scheduled_at, firing.due_at), (Some(time(at("2026-11-24T01:00:00Z"))), Some(time(at("2026-11-24T01:00:01Z")))));
    assert_eq!(world.settle("2026-11-24T01:59:59Z"), [], "later times belong to the next definition");

    // Second case: the schedule is paused when the definition is replaced.
    let mut world = World::every_minute("skip");
    world.state.pause = Some(StoredPause { since_ms: at("2026-11-24T00:01:30Z").0, ..StoredPause::default() });
    assert_eq!(world.settle("2026-11-24T00:05:10Z"), [started(1), skipped(2, reason::PAUSED)]);
    assert_eq!(world.firings[1].count, 4);

    // Third case: more firings are due than may be `starting` at a time.
    let mut world = World::new("every: 1s, overlap: allow");
    assert_eq!(world.settle("2026-11-24T00:10:00Z").len(), 101);
    let last = world.firings.last().unwrap();
    assert_eq!((last.reason.as_str(), last.count, last.skipped_until), (reason::REPLACED, 500, Some(time(at("2026-11-24T00:10:00Z")))));
}

#[test]
fn what_people_ask_for_follows_the_policy_that_they_ask_for() {
    let mut world = World::every_minute("skip");
    let ask = |world: &mut World, run: &str, overlap: OverlapPolicy| {
        world.state.asked.push(Firing {
            run_id: run.into(),
            count: 1,
            overlap: overlap.into(),
            cause: FiringCause::Manual.into(),
            ..Firing::default()
        });
    };
    ask(&mut world, "a", OverlapPolicy::Skip);
    assert_eq!(world.step("2026-11-24T00:00:10Z"), [started(1)]);
    ask(&mut world, "b", OverlapPolicy::Skip);
    ask(&mut world, "c", OverlapPolicy::Allow);
    assert_eq!(world.step("2026-11-24T00:00:20Z"), [skipped(2, reason::OVERLAP), started(3)]);
    assert!(world.state.asked.is_empty());
    // Requested firings also start while the schedule is paused.
    world.state.pause = Some(StoredPause { since_ms: at(START).0, ..StoredPause::default() });
    ask(&mut world, "d", OverlapPolicy::Allow);
    assert_eq!(world.step("2026-11-24T00:05:00Z"), [started(4)]);
}

#[test]
fn more_than_can_start_at_a_time_waits_for_room() {
    let mut world = World::new("every: 1s, overlap: allow, catch_up_window: 1h");
    assert_eq!(world.step("2026-11-24T00:10:00Z").len(), 100);
    assert_eq!(world.step("2026-11-24T00:10:00Z").len(), 100);
    assert_eq!(world.firings.last().unwrap().run_id, "s-20261124T000320Z");
}

fn mistakes(spec: &str) -> Vec<(String, &'static str)> {
    let problems = schedule::compile(&read(spec)).unwrap_err();
    problems.into_iter().map(|problem| (problem.path, problem.code)).collect()
}

#[test]
fn mistakes_are_named_with_their_places() {
    assert_eq!(mistakes("cron: '61 * * * *'"), [("spec.cron".into(), "bad-cron")]);
    assert_eq!(mistakes("cron: '* * * * *', time_zone: Europe/Berln"), [("spec.time_zone".into(), "unknown-time-zone")]);
    assert_eq!(mistakes("every: 500ms"), [("spec.every".into(), "bad-duration")]);
    assert_eq!(mistakes("every: 1m, offset: 1m"), [("spec.offset".into(), "bad-duration")]);
    assert_eq!(mistakes("at: tomorrow"), [("spec.at".into(), "bad-time")]);
    assert_eq!(mistakes("every: 1m, catch_up_window: 1s, jitter: 25h").len(), 2);
    assert_eq!(mistakes("every: 1m, time_zone: Europe/Berlin"), [("spec.time_zone".into(), "unused-field")]);
    for zone in ["Europe/Berln", "Berlin", "berln"] {
        let hint = schedule::compile(&read(&format!("cron: '* * * * *', time_zone: {zone}"))).unwrap_err().remove(0).hint;
        assert_eq!(hint.as_deref(), Some("did you mean `Europe/Berlin`?"), "{zone}");
    }
}

#[test]
fn a_stored_pattern_that_is_refused_now_fires_as_before_and_says_so() {
    let schedule = read("cron: '0 0 * * jan'");
    assert_eq!(mistakes("cron: '0 0 * * jan'"), [("spec.cron".into(), "bad-cron")]);
    let (_, definition) = schedule::decode(schedule.encode_to_vec().into()).unwrap();
    assert_eq!(definition.timing.after(at(START)), Some(at("2026-11-30T00:00:00Z")), "a Monday");
    let [warning] = definition.outdated.as_slice() else { panic!("{:?}", definition.outdated) };
    assert!(warning.warning && warning.message.contains("`jan` is a month"), "{warning:?}");
    assert!(schedule::decode(read("cron: '61 * * * *'").encode_to_vec().into()).is_err());
}

#[test]
fn a_schedule_that_would_never_fire_says_why() {
    let why = |spec: &str| {
        let schedule = read(spec);
        never_fires(&schedule, &schedule::compile(&schedule).unwrap(), at(START)).map(|problem| (problem.path, problem.message))
    };
    let (path, message) = why("cron: '0 0 30 2 *'").unwrap();
    assert_eq!(
        (path.as_str(), message.as_str()),
        ("spec.cron", "no day of the calendar matches `0 0 30 2 *`, so the schedule would never fire")
    );
    assert_eq!(why("at: 2026-01-01T00:00:00Z").unwrap().0, "spec.at");
    assert_eq!(why("every: 1d, not_after: 2026-11-01T00:00:00Z").unwrap().0, "spec.not_after");
    assert_eq!(why("cron: '0 0 29 2 *'"), None);
}
