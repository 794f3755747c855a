//! Tests of backfills: their ranges, their order, and their effect on other firings.

use quorus_proto::{
    log::{Principal, ScheduleRange},
    v1::BackfillScheduleRequest,
};

use super::*;
use crate::schedules::backfill::{self, Cancel};

fn range(from: &str, until: &str, overlap: OverlapPolicy) -> ScheduleRange {
    ScheduleRange { id: "b1".into(), done_until_ms: at(from).0 - 1, until_ms: at(until).0, overlap: overlap.into(), principal: None }
}

#[test]
fn a_backfill_starts_all_times_of_its_range_as_runs_of_their_own() {
    let mut world = World::new("cron: '0 2 * * *', time_zone: Europe/Berlin");
    world.state.backfills.push(range("2026-10-24T00:00:00Z", "2026-10-27T00:00:00Z", OverlapPolicy::Allow));
    assert_eq!(world.step("2026-11-24T00:00:01Z"), [started(1), started(2), started(3)]);
    let runs: Vec<_> = world.firings.iter().map(|firing| firing.run_id.as_str()).collect();
    assert_eq!(
        runs,
        ["s-20261024T000000Z-b1", "s-20261025T000000Z-b1", "s-20261026T010000Z-b1"],
        "a time that clocks show twice fires once"
    );
    assert!(world.state.backfills.is_empty());
    assert_eq!(world.step("2026-11-24T00:00:02Z"), []);
}

#[test]
fn a_backfill_that_buffers_goes_one_by_one_and_loses_nothing() {
    let mut world = World::new("every: 1h");
    world.state.backfills.push(range("2026-11-23T01:00:00Z", "2026-11-23T03:00:00Z", OverlapPolicy::BufferOne));
    for (number, hour) in (1..=3).zip(["01", "02", "03"]) {
        assert_eq!(world.step("2026-11-24T00:00:01Z"), [started(number)]);
        assert_eq!(world.step("2026-11-24T00:00:02Z"), []);
        world.end(&format!("s-20261123T{hour}0000Z-b1"));
    }
    assert!(world.state.backfills.is_empty());
}

/// The number of times between two dates, and the first and the last of them.
fn days(spec: &str, from: &str, until: &str, now: &str) -> Result<(u64, String, String), String> {
    let timing = World::new(spec).definition.timing;
    let request = BackfillScheduleRequest { from_day: from.into(), until_day: until.into(), ..Default::default() };
    let (after, until) = backfill::range(&timing, &request, at(now)).map_err(|(field, message)| format!("{field} {message}"))?;
    let (last, count) = timing.span(after, until, 1000).unwrap();
    Ok((count, timing.local(timing.after(after).unwrap()), timing.local(last)))
}

#[test]
fn dates_are_whole_days_in_the_time_zone_of_the_schedule() {
    let later = "2027-01-01T00:00:00Z";
    assert_eq!(days("cron: '0 2 * * *'", "2026-12-18", "2026-12-24", later).unwrap().0, 7);
    for (zone, day, count, first, last) in [
        ("Asia/Tokyo", "2026-12-24", 24, "00:00:00+09:00", "23:00:00+09:00"),
        ("Europe/Berlin", "2026-10-25", 25, "00:00:00+02:00", "23:00:00+01:00"),
        // Clocks skip midnight.
        ("America/Santiago", "2024-09-08", 23, "01:00:00-03:00", "23:00:00-03:00"),
        ("America/Santiago", "2024-09-07", 24, "00:00:00-04:00", "23:00:00-04:00"),
        // Clocks show midnight twice.
        ("America/Havana", "2024-11-03", 25, "00:00:00-04:00", "23:00:00-05:00"),
    ] {
        let found = days(&format!("cron: '0 * * * *', time_zone: {zone}"), day, day, later);
        assert_eq!(found, Ok((count, format!("{day}T{first}"), format!("{day}T{last}"))), "{zone}");
    }
}

#[test]
fn today_ends_now_and_tomorrow_is_refused() {
    // In Tokyo, it is half past five on the 25th.
    let until = |day: &str| days("cron: '0 * * * *', time_zone: Asia/Tokyo", "2026-12-25", day, "2026-12-24T20:30:00Z");
    assert_eq!(until("2026-12-25").unwrap().2, "2026-12-25T05:00:00+09:00");
    assert!(until("2026-12-26").unwrap_err().starts_with("until is in the future"));
    assert!(days("cron: '0 2 * * *', time_zone: Europe/Berlin", "0001-01-01", "9999-12-31", START).unwrap_err().contains("future"));
    assert_eq!(until("2026-12-24").unwrap_err(), "until is before `from`");
    assert!(until("2026-02-30").unwrap_err().starts_with("until_day is not a date"));
}

#[test]
fn regular_firings_ignore_the_runs_of_a_backfill() {
    for policy in ["skip", "buffer_one", "cancel_other", "terminate_other"] {
        let mut world = World::every_minute(policy);
        world.state.backfills.push(range("2026-11-23T00:01:00Z", "2026-11-23T00:02:00Z", OverlapPolicy::BufferOne));
        assert_eq!(world.step("2026-11-24T00:00:01Z"), [started(1)]);
        assert_eq!(world.step("2026-11-24T00:01:00Z"), [started(2)], "{policy}");
        world.end("s-20261123T000100Z-b1");
        assert_eq!(world.step("2026-11-24T00:01:01Z"), [], "the backfill waits for the regular run");
        world.end("s-20261124T000100Z");
        assert_eq!(world.step("2026-11-24T00:01:02Z"), [started(3)]);
    }
}

#[test]
fn a_backfill_takes_neither_the_place_nor_all_room_of_regular_firings() {
    let mut world = World::every_minute("buffer_one");
    assert_eq!(world.step("2026-11-24T00:02:00Z"), [started(1), waits(2)]);
    world.state.backfills.push(range("2026-11-23T00:01:00Z", "2026-11-23T00:01:00Z", OverlapPolicy::CancelOther));
    assert_eq!(world.step("2026-11-24T00:02:01Z"), []);

    let mut world = World::every_minute("skip");
    world.state.backfills.push(range("2026-11-23T00:00:00Z", "2026-11-23T23:59:00Z", OverlapPolicy::Allow));
    // The runs of these firings can't be started, for example because of a quota.
    world.firings = world.look(at("2026-11-24T00:00:01Z")).record.unwrap().firings;
    (1..).zip(&mut world.firings).for_each(|(number, firing)| firing.number = number);
    world.state.starting = world.firings.iter().map(|firing| firing.number).collect();
    let firings = world.look(at("2026-11-24T00:01:00Z")).record.unwrap().firings;
    assert_eq!(
        firings.iter().map(|firing| (firing.cause(), firing.status())).collect::<Vec<_>>(),
        [(FiringCause::Time, FiringStatus::Starting)]
    );
}

#[test]
fn a_cancelled_backfill_records_its_remaining_times_and_starts_no_more_runs() {
    let cancel = |world: &mut World, id: &str| {
        let by = Principal { subject: "ada".into(), ..Principal::default() };
        let waiting = world.firings.iter().find(|firing| firing.status() == FiringStatus::Waiting).cloned();
        let cancel = Cancel { schedule: "s", id, by: &by, now: at(START) };
        let (record, answer) = cancel.decide(Some(&world.definition.timing), &world.state, waiting);
        world.record(Decision { record: Some(record), ..Decision::default() });
        (answer.ids.join(","), answer.skipped)
    };
    let mut world = World::new("every: 1h");
    world.state.backfills.push(range("2026-11-23T01:00:00Z", "2026-11-23T05:00:00Z", OverlapPolicy::BufferOne));
    assert_eq!(world.step("2026-11-24T00:00:01Z"), [started(1)]);
    assert_eq!(cancel(&mut world, "b2"), (String::new(), 0));
    assert_eq!(cancel(&mut world, ""), ("b1".to_owned(), 4));
    let rest = &world.firings[1];
    assert_eq!((rest.reason.as_str(), rest.message.as_str()), (reason::CANCELLED, "ada stopped backfill b1"));
    assert_eq!((rest.scheduled_at, rest.skipped_until), (Some(time(at("2026-11-23T02:00:00Z"))), Some(time(at("2026-11-23T05:00:00Z")))));

    world.state.backfills.push(range("2026-11-23T06:00:00Z", "2026-11-23T06:00:00Z", OverlapPolicy::CancelOther));
    assert_eq!(world.step("2026-11-24T00:00:02Z"), [waits(3)]);
    assert_eq!(cancel(&mut world, "b1"), ("b1".to_owned(), 1));
    world.end("s-20261123T010000Z-b1");
    assert_eq!(world.step("2026-11-24T00:00:03Z"), []);
}

#[test]
fn only_the_runs_of_a_backfill_name_one() {
    assert_eq!(backfill::of_run("a-b", &backfill::run_id("a-b", at(START), "b12")), Some("b12"));
    assert_eq!(backfill::of_run("a-b", "a-b-20261124T000000Z"), None);
    assert_eq!(backfill::of_run("a-b", &crate::schedules::decide::manual_run_id("a-b", "r")), None);
}
