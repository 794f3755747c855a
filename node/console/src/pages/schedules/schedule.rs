//! Schedules: their next times, and the results of their firings.

use maud::{Markup, html};
use quorus_proto::v1::{self, Firing, FiringStatus, Metadata, ScheduleState};
use quorus_spec::text;

use super::{owner, pages, paused, state};
use crate::{
    offer::{Offer, Offers, in_namespace},
    params::Params,
    parts::{Tone, badge, block, duration, pairs, plain, table, when},
};

/// Longest reason of a firing in a list, in characters.
const REASON_MAX: usize = 200;

/// The schedule that is shown in detail.
pub(super) struct Chosen {
    pub(super) state: ScheduleState,
    pub(super) firings: v1::ListFiringsResponse,
}

fn metadata(state: &ScheduleState) -> Metadata {
    state.schedule.as_ref().and_then(|schedule| schedule.metadata.clone()).unwrap_or_default()
}

fn spec(state: &ScheduleState) -> v1::ScheduleSpec {
    state.schedule.as_ref().and_then(|schedule| schedule.spec.clone()).unwrap_or_default()
}

pub(super) fn list(params: &Params, answer: &v1::ListSchedulesResponse) -> Markup {
    let row = |schedule: &ScheduleState| {
        let (name, spec) = (metadata(schedule).name, spec(schedule));
        let next = schedule.next.first().filter(|_| schedule.pause.is_none());
        vec![
            html! { a href=(params.elsewhere().with("schedule", &name).link("schedules")) { (name) } },
            plain(&text::schedule_timing(&spec)),
            plain(&spec.run.unwrap_or_default().workflow),
            when(next.and_then(|next| next.due_at.as_ref())),
            schedule.recent.first().map(last).unwrap_or_default(),
            owner(schedule.applied_by.as_ref()),
            state(schedule.pause.is_some(), &schedule.warnings),
        ]
    };
    html! {
        @if answer.schedules.is_empty() {
            p { "There are no schedules in the namespace " (params.namespace()) ". " code { "quorus schedules create" } " makes one." }
        } @else {
            (table("Schedules", &["Schedule", "When", "Starts", "Next", "Last", "Owner", "State"], &answer.schedules.iter().map(row).collect::<Vec<_>>()))
        }
        (pages(params, "page", &answer.next_page_token, ("First schedules", "More schedules")))
    }
}

/// The result of the last firing.
fn last(firing: &Firing) -> Markup {
    html! { (when(firing.scheduled_at.as_ref())) " " (status(firing)) " " (text::cut(&text::firing_reason(firing), 80)) }
}

fn status(firing: &Firing) -> Markup {
    match firing.status() {
        FiringStatus::Started => badge(Tone::Good, "started"),
        FiringStatus::Failed => badge(Tone::Bad, "refused"),
        FiringStatus::Skipped => badge(Tone::Unsure, "skipped"),
        FiringStatus::Starting => badge(Tone::Busy, "starting"),
        FiringStatus::Waiting => badge(Tone::Busy, "waits for an earlier run"),
        FiringStatus::Unspecified => Markup::default(),
    }
}

pub(super) fn detail(params: &Params, Chosen { state, firings }: &Chosen, why_not: Option<&str>) -> Markup {
    let name = metadata(state).name;
    html! {
        (block("schedule", &format!("Schedule {name}"), &html! { (about(params, state)) (offers(params, state).show(why_not)) }))
        (block("next", "Next times", &next(state)))
        (block("firings", "Firings", &firing_list(params, firings)))
    }
}

fn about(params: &Params, state: &ScheduleState) -> Markup {
    let spec = spec(state);
    let run = spec.run.clone().unwrap_or_default();
    let to_run = |id: &str| params.elsewhere().with("id", id).link("run");
    let started = params.elsewhere().with("filter", &format!("label.quorus.schedule={}", metadata(state).name)).link("runs");
    let lasting = |duration: Option<&prost_types::Duration>| duration.map(quorus_spec::format_duration).unwrap_or_default();
    let rows = vec![
        ("Description", plain(&metadata(state).description)),
        ("When", plain(&text::schedule_timing(&spec))),
        ("Not before", plain(&spec.not_before)),
        ("Not after", plain(&spec.not_after)),
        ("Starts", html! { (run.workflow) @if run.workflow_version > 0 { ", version " (run.workflow_version) } }),
        ("If an earlier run is active", plain(&text::overlap(spec.overlap()).replace('_', " "))),
        ("Catch-up window", plain(&lasting(spec.catch_up_window.as_ref()))),
        ("Jitter", plain(&lasting(spec.jitter.as_ref()))),
        (
            "Paused",
            state.pause.as_ref().map(|pause| paused(pause.since.as_ref(), pause.principal.as_ref(), &pause.reason)).unwrap_or_default(),
        ),
        ("Owner", owner(state.applied_by.as_ref())),
        ("Applied", when(state.applied_at.as_ref())),
        (
            "So far",
            html! { a href=(started) { (state.started_total) " started" } ", " (state.skipped_total) " skipped, " (state.failed_total) " refused" },
        ),
        ("Active runs", html! { @for id in &state.active_runs { a href=(to_run(id)) { (id) } " " } }),
        ("Warnings", html! { @for warning in &state.warnings { p class="unsure" { (warning.message) "; " (warning.hint) } } }),
    ];
    pairs("About the schedule", rows)
}

fn offers(params: &Params, state: &ScheduleState) -> Offers {
    let command =
        |change: &str, reason: &str| format!("quorus schedules {change} {}{reason}{}", metadata(state).name, in_namespace(params));
    let switch = match &state.pause {
        Some(_) => Offer::new("resume", "fire again", command("resume", "")),
        None => Offer::new("pause", "skip all times until it is resumed", command("pause", " --reason TEXT")),
    };
    // The request id is the same if the form is sent twice, so only one run is started. The creation time is part of
    // it, because a schedule that was deleted and created again counts its firings from 1 again.
    let created = state.created_at.map_or(0, |time| time.seconds);
    let request = format!("console-{created}-{}", state.recent.first().map_or(0, |firing| firing.number));
    let fire = Offer { label: "fire now".to_owned(), ..Offer::new("fire", "start a run at once", command("trigger", "")) };
    Offers { address: params.link("schedules"), fields: vec![("request", request)], offers: vec![switch, fire], ..Offers::default() }
}

fn next(state: &ScheduleState) -> Markup {
    html! {
        @if state.pause.is_some() { p { "None, because it is paused. These would be next:" } }
        @if state.next.is_empty() { p { "It never fires again." } }
        ul { @for time in &state.next { li { (time.local) ", " (when(time.due_at.as_ref())) } } }
    }
}

fn firing_list(params: &Params, answer: &v1::ListFiringsResponse) -> Markup {
    let row = |firing: &Firing| {
        let by = firing.requested_by.as_ref().map(|by| by.subject.as_str()).unwrap_or_default();
        let cause = text::lower(firing.cause().as_str_name(), "FIRING_CAUSE_");
        vec![
            html! { (when(firing.scheduled_at.as_ref())) @if firing.skipped_until.is_some() { " to " (when(firing.skipped_until.as_ref())) } },
            status(firing),
            html! { @if !firing.run_id.is_empty() { a href=(params.elsewhere().with("id", &firing.run_id).link("run")) { (firing.run_id) } } },
            plain(&text::cut(&text::firing_reason(firing), REASON_MAX)),
            html! { (cause) @if !by.is_empty() { ", by " (by) } },
            if firing.started_at.is_some() { duration(firing.due_at.as_ref(), firing.started_at.as_ref()) } else { Markup::default() },
        ]
    };
    html! {
        @if answer.firings.is_empty() {
            p { "It has not fired yet." }
        } @else {
            (table("Firings, newest first", &["Time", "Result", "Run", "Reason", "Cause", "Delay"], &answer.firings.iter().map(row).collect::<Vec<_>>()))
        }
        (pages(params, "firings", &answer.next_page_token, ("Newest firings", "Older firings")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nightly() -> ScheduleState {
        let spec = v1::ScheduleSpec {
            when: Some(v1::schedule_spec::When::Cron("0 2 * * *".into())),
            run: Some(v1::RunTemplate { workflow: "report".into(), ..Default::default() }),
            ..Default::default()
        };
        let metadata = Some(Metadata { name: "nightly".into(), ..Metadata::default() });
        let schedule = Some(v1::Schedule { metadata, spec: Some(spec), ..v1::Schedule::default() });
        let firing =
            Firing { number: 4, count: 1, status: FiringStatus::Failed.into(), reason: "WORKFLOW_NOT_FOUND".into(), ..Firing::default() };
        ScheduleState { schedule, recent: vec![firing], ..ScheduleState::default() }
    }

    #[test]
    fn a_refused_firing_says_why() {
        let answer = v1::ListSchedulesResponse { schedules: vec![nightly()], next_page_token: "nightly".into() };
        let text = list(&Params::parse("namespace=shop"), &answer).into_string();
        for part in
            ["schedules?namespace=shop&amp;schedule=nightly", "0 2 * * *", "report", "refused", "WORKFLOW_NOT_FOUND", "page=nightly"]
        {
            assert!(text.contains(part), "{part} is not in {text}");
        }
    }

    #[test]
    fn a_paused_schedule_can_be_resumed_and_fires_once_for_two_clicks() {
        let pause = v1::SchedulePause { reason: "freeze".into(), ..v1::SchedulePause::default() };
        let chosen = Chosen { state: ScheduleState { pause: Some(pause), ..nightly() }, firings: v1::ListFiringsResponse::default() };
        let text = detail(&Params::parse("schedule=nightly"), &chosen, None).into_string();
        for part in [r#"value="resume""#, r#"value="fire""#, r#"value="console-0-4""#, "freeze", "It never fires again."] {
            assert!(text.contains(part), "{part} is not in {text}");
        }
        let text = detail(&Params::parse("schedule=nightly"), &chosen, Some("no role")).into_string();
        assert!(text.contains("quorus schedules trigger nightly") && !text.contains("<form"), "{text}");
    }
}
