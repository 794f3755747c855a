//! Texts about schedules and their firings, for people.

use anstyle::AnsiColor;
use quorus_engine::Zone;
use quorus_sdk::v1::{Expect, Firing, FiringStatus, ScheduleState, ScheduleTime};

use super::firing_results::FiringResults;
use crate::output::{
    table,
    text::{age, between, cut, firing_reason, lower, now, overlap, owner, painted, schedule_timing, span, time, utc_time},
};

pub(crate) fn name(state: &ScheduleState) -> String {
    state.schedule.as_ref().and_then(|schedule| schedule.metadata.as_ref()).map(|metadata| metadata.name.clone()).unwrap_or_default()
}

/// When the schedule fires next, in its own time zone.
pub(crate) fn next(state: &ScheduleState) -> String {
    state.next.first().map_or_else(|| "never".to_owned(), |next| next.local.clone())
}

pub(crate) fn schedules(results: &FiringResults, schedules: &[ScheduleState]) -> String {
    let row = |state: &ScheduleState| {
        let last = state.recent.first();
        let unknown = |firing: &Firing| {
            if firing.status() == FiringStatus::Started { "started, result not known".to_owned() } else { status(firing) }
        };
        let result = |firing: &Firing| results.text(state, firing).unwrap_or_else(|| unknown(firing));
        let (last_at, last_status) =
            last.map_or(("-".to_owned(), "-".to_owned()), |firing| (age(firing.scheduled_at.as_ref()), result(firing)));
        let next = if state.pause.is_some() { painted(AnsiColor::Yellow.on_default(), "paused") } else { next(state) };
        [name(state), timing(state), workflow(state), next, last_at, last_status]
    };
    table::table(["NAME", "WHEN", "WORKFLOW", "NEXT", "LAST", "STATUS"], schedules.iter().map(row))
}

/// All details of a schedule.
pub(crate) fn schedule(results: &FiringResults, state: &ScheduleState) -> String {
    let spec = state.schedule.clone().and_then(|schedule| schedule.spec).unwrap_or_default();
    let metadata = state.schedule.clone().and_then(|schedule| schedule.metadata).unwrap_or_default();
    let who = |principal: &Option<quorus_sdk::v1::Principal>| principal.as_ref().map(|who| who.subject.clone()).unwrap_or_default();
    let pause = state.pause.as_ref().map(|pause| {
        let reason = if pause.reason.is_empty() { String::new() } else { format!(": {}", pause.reason) };
        painted(AnsiColor::Yellow.on_default(), &format!("since {} by {}{reason}", time(pause.since.as_ref()), who(&pause.principal)))
    });
    let backfills =
        state.backfills.iter().map(|range| format!("{}: {} to {}", range.id, time(range.from.as_ref()), time(range.until.as_ref())));
    let duration = |value: Option<prost_types::Duration>, default: &str| {
        value.map_or_else(|| default.to_owned(), |value| quorus_language::format_duration(&value))
    };
    let mut text = table::facts([
        ("Schedule", name(state)),
        ("Namespace", metadata.namespace),
        ("Description", metadata.description),
        ("Owner", metadata.owner),
        ("When", timing(state)),
        ("Not before", spec.not_before.clone()),
        ("Not after", spec.not_after.clone()),
        ("Not on", spec.not_on.join(", ")),
        ("Workflow", workflow(state)),
        ("Overlap", overlap(spec.overlap())),
        ("Catch-up window", duration(spec.catch_up_window, "1h")),
        ("Jitter", duration(spec.jitter, "")),
        ("Expected", spec.expect.as_ref().map(expect).unwrap_or_default()),
        ("Paused", pause.unwrap_or_default()),
        ("Created", format!("{} by {}", time(state.created_at.as_ref()), who(&state.created_by))),
        ("Applied", format!("{} by {}", time(state.applied_at.as_ref()), who(&state.applied_by))),
        ("Starts runs as", owner(state.applied_by.as_ref())),
        ("So far", format!("{} started, {} skipped, {} failed", state.started_total, state.skipped_total, state.failed_total)),
        ("Missing", if state.missing == 0 { String::new() } else { format!("runs since firing {}", state.missing) }),
        ("Active runs", state.active_runs.join(", ")),
        ("Backfills", backfills.collect::<Vec<_>>().join(", ")),
    ]);
    if !state.next.is_empty() {
        text.push_str(&format!("\nNext:\n{}", times(&state.next)));
    }
    if !state.recent.is_empty() {
        text.push_str(&format!("\nLatest firings:\n{}", firings(results, state, &state.recent)));
    }
    text
}

pub(crate) fn times(times: &[ScheduleTime]) -> String {
    let now = now();
    let row = |next: &ScheduleTime| {
        let left = between(Some(&now), next.due_at.as_ref()).map_or_else(|| "-".to_owned(), span);
        [next.local.clone(), utc_time(next.scheduled_at.as_ref()), left]
    };
    table::table(["LOCAL TIME", "UTC", "IN"], times.iter().map(row))
}

pub(crate) fn firings(results: &FiringResults, state: &ScheduleState, firings: &[Firing]) -> String {
    let zone = state.schedule.as_ref().and_then(|schedule| schedule.spec.as_ref()).map_or("", |spec| &spec.time_zone);
    let row = |firing: &Firing| {
        let until = firing.skipped_until.as_ref().map(|until| format!(" to {}", time(Some(until)))).unwrap_or_default();
        let delay = between(firing.due_at.as_ref(), firing.started_at.as_ref()).map_or_else(|| "-".to_owned(), span);
        let cause = lower(firing.cause().as_str_name(), "FIRING_CAUSE_");
        let run = if firing.run_id.is_empty() { "-".to_owned() } else { firing.run_id.clone() };
        let at = format!("{}{}{until}", time(firing.scheduled_at.as_ref()), local(firing, zone).unwrap_or_default());
        [
            firing.number.to_string(),
            at,
            cause,
            status(firing),
            delay,
            run,
            results.text(state, firing).unwrap_or_default(),
            cut(&firing_reason(firing), 80),
        ]
    };
    table::table_with(["NO", "TIME", "CAUSE", "STATUS", "DELAY", "RUN", "RESULT", "WHY"], &["RESULT"], firings.iter().map(row))
}

/// The time of a firing in a zone, in brackets. `None` if the zone has UTC at that time.
fn local(firing: &Firing, zone: &str) -> Option<String> {
    let seconds = firing.scheduled_at?.seconds;
    let offset = Zone::find(zone)?.period(seconds).offset;
    let local = utc_time(Some(&prost_types::Timestamp { seconds: seconds + offset, nanos: 0 }));
    (offset != 0).then(|| format!(" ({} local)", local.trim_end_matches('Z')))
}

fn status(firing: &Firing) -> String {
    let style = match firing.status() {
        FiringStatus::Started => AnsiColor::Green.on_default(),
        FiringStatus::Failed => AnsiColor::Red.on_default(),
        FiringStatus::Skipped => AnsiColor::Yellow.on_default(),
        FiringStatus::Starting | FiringStatus::Waiting | FiringStatus::Unspecified => AnsiColor::Cyan.on_default(),
    };
    let missing = if firing.missing { ", missing" } else { "" };
    painted(style, &format!("{}{missing}", lower(firing.status().as_str_name(), "FIRING_STATUS_")))
}

/// By when runs should be done.
fn expect(expect: &Expect) -> String {
    let within = expect.within.as_ref().map(|within| format!("within {}", quorus_language::format_duration(within)));
    let done_by = (!expect.done_by.is_empty()).then(|| format!("by {}", expect.done_by));
    within.into_iter().chain(done_by).collect::<Vec<_>>().join(", ")
}

fn timing(state: &ScheduleState) -> String {
    state.schedule.as_ref().and_then(|schedule| schedule.spec.as_ref()).map(schedule_timing).unwrap_or_default()
}

fn workflow(state: &ScheduleState) -> String {
    let run = state.schedule.as_ref().and_then(|schedule| schedule.spec.as_ref()).and_then(|spec| spec.run.clone()).unwrap_or_default();
    if run.workflow_version == 0 { run.workflow } else { format!("{} v{}", run.workflow, run.workflow_version) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_firing_also_has_the_time_of_its_zone() {
        let firing = [Firing { scheduled_at: "2026-12-22T15:30:00Z".parse().ok(), ..Firing::default() }];
        let shown = |zone: &str| {
            let spec = Some(quorus_sdk::v1::ScheduleSpec { time_zone: zone.to_owned(), ..Default::default() });
            let state = ScheduleState { schedule: Some(quorus_sdk::v1::Schedule { spec, ..Default::default() }), ..Default::default() };
            firings(&FiringResults::default(), &state, &firing)
        };
        assert!(shown("Asia/Tokyo").contains("2026-12-22 15:30:00Z (2026-12-23 00:30:00 local)"));
        assert!(!shown("").contains("local"));
    }
}
