//! Schedules: their next times, and the results of their firings.

use maud::{Html, html};
use quorus_proto::v1::{self, Firing, Metadata, ScheduleState};
use quorus_text as text;

use super::{Denials, Outcomes, backfill, starts_as, state};
use crate::{
    offer::{Offer, Offers, chosen, in_namespace},
    pages::across,
    params::Params,
    parts::{block, duration, pages, pairs, plain, switched, table, when},
};

/// Longest reason of a firing in a list, in characters.
const REASON_MAX: usize = 200;

/// The schedule that is shown in detail.
pub(super) struct Chosen {
    pub(super) state: ScheduleState,
    pub(super) firings: v1::ListFiringsResponse,
}

pub(super) fn metadata(state: &ScheduleState) -> Metadata {
    state.schedule.as_ref().and_then(|schedule| schedule.metadata.clone()).unwrap_or_default()
}

pub(super) fn spec(state: &ScheduleState) -> v1::ScheduleSpec {
    state.schedule.as_ref().and_then(|schedule| schedule.spec.clone()).unwrap_or_default()
}

pub(super) fn list(params: &Params, answer: &v1::ListSchedulesResponse, outcomes: &Outcomes) -> Html {
    let row = |schedule: &ScheduleState| {
        let (Metadata { name, namespace, owner, .. }, spec) = (metadata(schedule), spec(schedule));
        let own = across::of_row(params, &namespace);
        let next = schedule.next.first().filter(|_| schedule.pause.is_none());
        vec![
            html! { (across::tag(params, &own)) a href=(own.with("schedule", &name).link("schedules")) { (name) } },
            html! { code { (text::schedule_timing(&spec)) } },
            workflow(&own, &spec.run.unwrap_or_default().workflow),
            when(next.and_then(|next| next.due_at.as_ref())),
            schedule
                .recent
                .first()
                .map(|firing| last(&own, firing, outcomes))
                .unwrap_or_else(|| html! { span class="quiet" { "has not fired yet" } }),
            plain(&owner),
            state(schedule.pause.is_some(), &schedule.warnings),
        ]
    };
    html! {
        @if answer.schedules.is_empty() {
            p class="empty" { "There are no schedules in " (across::place(params)) ". " code { "quorus schedules create" } " makes one." }
        } @else {
            (table("Schedules", &["Schedule", "When", "Starts", "Next", "Last result", "Owner", "State"], &answer.schedules.iter().map(row).collect::<Vec<_>>()))
        }
        (pages(params, ("schedules", "page"), &answer.next_page_token, ("First schedules", "More schedules")))
    }
}

fn workflow(params: &Params, name: &str) -> Html {
    html! { a href=(params.elsewhere().with("name", name).link("workflow")) { (name) } }
}

/// The result of the last firing.
fn last(params: &Params, firing: &Firing, outcomes: &Outcomes) -> Html {
    html! {
        (outcomes.show(params, firing)) " "
        span class="quiet" { (when(firing.scheduled_at.as_ref())) " " (text::cut(&text::firing_reason(firing), 80)) }
    }
}

pub(super) fn detail(params: &Params, Chosen { state: schedule, firings }: &Chosen, outcomes: &Outcomes, denials: &Denials) -> Html {
    let details = html! {
        div class="columns" { (about(params, schedule)) div { h3 { "Next times" } (next(schedule)) } }
        (backfill::list(params, schedule, denials.repair.as_deref()))
    };
    let (title, state) = (format!("Schedule {}", metadata(schedule).name), state(schedule.pause.is_some(), &[]));
    html! {
        (chosen("schedule", &title, &state, &offers(params, schedule, denials).show(None), &details))
        (block("firings", "Firings", &firing_list(params, firings, outcomes)))
    }
}

fn about(params: &Params, state: &ScheduleState) -> Html {
    let spec = spec(state);
    let run = spec.run.clone().unwrap_or_default();
    let to_run = |id: &str| params.elsewhere().with("id", id).link("run");
    let started = params.elsewhere().with("filter", &format!("label.quorus.schedule={}", metadata(state).name)).link("runs");
    let lasting = |duration: Option<&prost_types::Duration>| duration.map(quorus_language::format_duration).unwrap_or_default();
    let rows = vec![
        ("Description", plain(&metadata(state).description)),
        ("When", html! { code { (text::schedule_timing(&spec)) } }),
        ("Not on", plain(&spec.not_on.join(", "))),
        ("Not before", plain(&spec.not_before)),
        ("Not after", plain(&spec.not_after)),
        ("Starts", html! { (workflow(params, &run.workflow)) @if run.workflow_version > 0 { ", version " (run.workflow_version) } }),
        ("If an earlier run is active", plain(&text::overlap(spec.overlap()).replace('_', " "))),
        ("Catch-up window", plain(&lasting(spec.catch_up_window.as_ref()))),
        ("Jitter", plain(&lasting(spec.jitter.as_ref()))),
        (
            "Paused",
            state.pause.as_ref().map(|pause| switched(pause.since.as_ref(), pause.principal.as_ref(), &pause.reason)).unwrap_or_default(),
        ),
        ("Owner", plain(&metadata(state).owner)),
        ("Starts runs as", starts_as(state.applied_by.as_ref())),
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

/// The command for a change of the schedule that the parameters name.
pub(super) fn command(params: &Params, change: &str) -> String {
    format!("quorus schedules {change} {}{}", text::shell_word(params.get("schedule")), in_namespace(params))
}

fn offers(params: &Params, state: &ScheduleState, denials: &Denials) -> Offers {
    let (name, spec) = (metadata(state).name, spec(state));
    let switch = match &state.pause {
        Some(_) => Offer::new("resume", "fire again, from the next time on", command(params, "resume")).without_reason().primary(),
        None => Offer::new("pause", "skip all times until it is resumed", command(params, "pause")),
    };
    let switch = Offer { title: format!("{} schedule {name}", switch.change), why_not: denials.repair.clone(), ..switch };
    let fire =
        Offer::new("fire", "start a run at once", command(params, "trigger")).labelled("Fire now").titled(format!("Fire {name} now"));
    let overlap = match spec.overlap() {
        v1::OverlapPolicy::Unspecified | v1::OverlapPolicy::Skip => "the firing is skipped",
        v1::OverlapPolicy::BufferOne => "the firing waits for its end",
        v1::OverlapPolicy::Allow => "both are executed",
        v1::OverlapPolicy::CancelOther => "that run is cancelled",
        v1::OverlapPolicy::TerminateOther => "that run is terminated",
    };
    let effects = html! { p class="quiet" { "If an earlier run of the schedule is active, " (overlap) "." } };
    let fire = Offer { effects, why_not: denials.start.clone(), ..fire.without_reason() };
    let backfill = Offer { why_not: denials.start.clone(), ..backfill::offer(params, state) };
    // The request id is the same if the form is sent twice, so only one run is started. The creation time is part of
    // it, because a schedule that was deleted and created again counts its firings from 1 again.
    let created = state.created_at.map_or(0, |time| time.seconds);
    let request = format!("console-{created}-{}", state.recent.first().map_or(0, |firing| firing.number));
    Offers {
        address: params.link("schedules"),
        fields: vec![("request", request)],
        offers: vec![switch, fire, backfill],
        ..Offers::default()
    }
}

fn next(state: &ScheduleState) -> Html {
    html! {
        @if state.pause.is_some() { p class="quiet" { "None, because it is paused. These would be next:" } }
        @if state.next.is_empty() { p class="quiet" { "It never fires again." } }
        ul class="next-times" { @for time in &state.next { li { code { (time.local) } " " (when(time.due_at.as_ref())) } } }
    }
}

fn firing_list(params: &Params, answer: &v1::ListFiringsResponse, outcomes: &Outcomes) -> Html {
    let row = |firing: &Firing| {
        let by = firing.requested_by.as_ref().map(|by| by.subject.as_str()).unwrap_or_default();
        let cause = text::lower(firing.cause().as_str_name(), "FIRING_CAUSE_");
        vec![
            html! { (when(firing.scheduled_at.as_ref())) @if firing.skipped_until.is_some() { " to " (when(firing.skipped_until.as_ref())) } },
            outcomes.show(params, firing),
            html! { @if !firing.run_id.is_empty() { a href=(params.elsewhere().with("id", &firing.run_id).link("run")) { (firing.run_id) } } },
            outcomes.run(params, firing).map(|run| duration(run.started_at.as_ref(), run.ended_at.as_ref())).unwrap_or_default(),
            html! { (cause) @if !by.is_empty() { ", by " (by) } },
            if firing.started_at.is_some() { duration(firing.due_at.as_ref(), firing.started_at.as_ref()) } else { Html::default() },
            plain(&text::cut(&text::firing_reason(firing), REASON_MAX)),
        ]
    };
    html! {
        @if answer.firings.is_empty() {
            p class="empty" { "It has not fired yet." }
        } @else {
            (table("Firings, newest first", &["Time", "Result", "Run", "Took", "Cause", "Delay", "Reason"], &answer.firings.iter().map(row).collect::<Vec<_>>()))
        }
        (pages(params, ("schedules", "firings"), &answer.next_page_token, ("Newest firings", "Older firings")))
    }
}

#[cfg(test)]
mod tests {
    use quorus_proto::v1::FiringStatus;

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
        let text = list(&Params::parse("namespace=shop"), &answer, &Outcomes::default()).into_string();
        for part in
            ["schedules?namespace=shop&amp;schedule=nightly", "0 2 * * *", "report", "refused", "WORKFLOW_NOT_FOUND", "page=nightly"]
        {
            assert!(text.contains(part), "{part} is not in {text}");
        }
    }

    #[test]
    fn the_last_result_is_that_of_the_run() {
        let firing = Firing { status: FiringStatus::Started.into(), run_id: "n-1".into(), ..Firing::default() };
        let run = v1::Run { run_id: "n-1".into(), status: v1::RunStatus::Failed.into(), ..v1::Run::default() };
        let text = last(&Params::default(), &firing, &Outcomes([(("default".to_owned(), "n-1".to_owned()), run)].into())).into_string();
        assert!(text.contains("run?id=n-1") && text.contains("failed") && !text.contains("started"), "{text}");
        let text = last(&Params::default(), &firing, &Outcomes::default()).into_string();
        assert!(text.contains("result not known") && !text.contains("good"), "{text}");
    }

    #[test]
    fn a_paused_schedule_can_be_resumed_and_fires_once_for_two_clicks() {
        let pause = v1::SchedulePause { reason: "freeze".into(), ..v1::SchedulePause::default() };
        let chosen = Chosen { state: ScheduleState { pause: Some(pause), ..nightly() }, firings: v1::ListFiringsResponse::default() };
        let text = detail(&Params::parse("schedule=nightly"), &chosen, &Outcomes::default(), &Denials::default()).into_string();
        for part in [r#"value="resume""#, r#"value="fire""#, r#"value="console-0-4""#, "freeze", "It never fires again."] {
            assert!(text.contains(part), "{part} is not in {text}");
        }
        let denials = Denials { repair: Some("no role".into()), start: Some("no role".into()), calendars: None };
        let text = detail(&Params::parse("schedule=nightly"), &chosen, &Outcomes::default(), &denials).into_string();
        assert!(text.contains("quorus schedules trigger nightly") && !text.contains("<form"), "{text}");
    }
}
