//! The page of schedules and triggers, which start runs automatically.
//!
//! The parameters `schedule` and `trigger` each choose one to show in detail. With `from`, the page asks for a backfill.

mod backfill;
mod calendar;
mod outcomes;
mod schedule;
mod trigger;

use axum::response::{IntoResponse, Redirect, Response};
use maud::{Html, html};
use quorus_proto::v1::{self, Principal, Problem};
use quorus_text as text;
use tonic::Status;

pub(crate) use self::outcomes::Outcomes;
use self::schedule::Chosen;
use super::across;
use crate::{
    answer::{Page, Refusal},
    calls::Calls,
    offer,
    params::Params,
    parts::{Tone, badge, block, heading, plain},
    visitor::{Form, Visitor},
};

/// The number of schedules or triggers on a page.
const LISTED: u32 = 100;
/// The number of firings on a page.
const FIRINGS: u32 = 20;
/// The number of future times that are shown for a schedule.
const TIMES: u32 = 8;

/// The API's response for each subject.
struct Answers {
    schedules: v1::ListSchedulesResponse,
    triggers: v1::ListTriggersResponse,
    calendars: Result<v1::ListCalendarsResponse, Status>,
    outcomes: Outcomes,
    schedule: Option<Chosen>,
    trigger: Option<v1::TriggerState>,
}

/// Why the visitor can't make each kind of change.
#[derive(Default)]
struct Denials {
    /// Pausing and resuming, and cancelling a backfill.
    repair: Option<String>,
    /// Firing, and starting a backfill.
    start: Option<String>,
    calendars: Option<String>,
}

/// Shows the schedules and triggers of a namespace, and the calendars.
pub(crate) async fn page(visitor: Visitor, params: Params) -> Result<Response, Refusal> {
    if !params.get("from").is_empty() {
        return Ok(visitor.show(&params, backfill::page(&visitor, &params).await?));
    }
    let namespace = || params.namespace().to_owned();
    let (mut schedules, mut triggers) = (visitor.api.schedules(), visitor.api.triggers());
    let schedule = match params.get("schedule") {
        "" => None,
        name => {
            let get = v1::GetScheduleRequest { namespace: namespace(), name: name.to_owned(), next: TIMES };
            let list = v1::ListFiringsRequest {
                namespace: namespace(),
                name: name.to_owned(),
                page_size: FIRINGS,
                page_token: params.get("firings").to_owned(),
                ..v1::ListFiringsRequest::default()
            };
            let state = schedules.get_schedule(get).await?.into_inner().schedule.unwrap_or_default();
            Some(Chosen { state, firings: schedules.list_firings(list).await?.into_inner() })
        }
    };
    let trigger = match params.get("trigger") {
        "" => None,
        name => {
            let get = v1::GetTriggerRequest { namespace: namespace(), name: name.to_owned() };
            triggers.get_trigger(get).await?.into_inner().trigger
        }
    };
    let of_schedules = |namespace, page_size, page_token| {
        let mut schedules = visitor.api.schedules();
        async move {
            let page = schedules.list_schedules(v1::ListSchedulesRequest { namespace, page_size, page_token }).await?.into_inner();
            Ok((page.schedules, page.next_page_token))
        }
    };
    let of_triggers = |namespace, page_size, page_token| {
        let mut triggers = visitor.api.triggers();
        async move {
            let page = triggers.list_triggers(v1::ListTriggersRequest { namespace, page_size, page_token }).await?.into_inner();
            Ok((page.triggers, page.next_page_token))
        }
    };
    let mut calendars = visitor.api.schedules();
    let why_not = |method| offer::why_not(&visitor, &params, method);
    let (schedules, triggers, calendars, repair, start, of_calendars) = tokio::join!(
        across::page(&visitor, &params, (LISTED, params.get("page")), of_schedules),
        across::page(&visitor, &params, (LISTED, params.get("triggers")), of_triggers),
        calendars.list_calendars(v1::ListCalendarsRequest::default()),
        why_not("PauseSchedule"),
        why_not("TriggerSchedule"),
        why_not("OverrideCalendar"),
    );
    let schedules = schedules.map(|(schedules, next_page_token)| v1::ListSchedulesResponse { schedules, next_page_token })?;
    let triggers = triggers.map(|(triggers, next_page_token)| v1::ListTriggersResponse { triggers, next_page_token })?;
    let calendars = calendars.map(tonic::Response::into_inner);
    let own = |state: &v1::ScheduleState| across::of_row(&params, &schedule::metadata(state).namespace);
    let mut firings: Vec<_> = schedules.schedules.iter().filter_map(|state| Some((own(state), state.recent.first()?))).collect();
    if let Some(chosen) = &schedule {
        firings.extend(chosen.firings.firings.iter().map(|firing| (params.elsewhere(), firing)));
    }
    let outcomes = Outcomes::read(&visitor.api, firings).await;
    let answers = Answers { schedules, triggers, calendars, outcomes, schedule, trigger };
    Ok(visitor.show(&params, Page::new("Schedules", body(&params, &answers, &Denials { repair, start, calendars: of_calendars }))))
}

fn body(params: &Params, answers: &Answers, denials: &Denials) -> Html {
    let Answers { schedules, triggers, calendars, outcomes, schedule, trigger } = answers;
    html! {
        (heading("Schedules and triggers", &Html::default()))
        @if let Some(chosen) = schedule { (schedule::detail(params, chosen, outcomes, denials)) }
        @if let Some(state) = trigger { (trigger::detail(params, state, denials.repair.as_deref())) }
        (block("schedules", "Schedules", &schedule::list(params, schedules, outcomes)))
        (block("triggers", "Triggers", &trigger::list(params, triggers)))
        (block("calendars", "Calendars", &calendar::list(params, calendars, denials.calendars.as_deref())))
    }
}

/// Shows whether a schedule or trigger is paused, with its warnings.
fn state(is_paused: bool, warnings: &[Problem]) -> Html {
    html! {
        @if is_paused { (badge(Tone::Paused, "paused")) } @else { (badge(Tone::Good, "on")) }
        @for warning in warnings { " " span class="unsure" { (warning.message) "; " (warning.hint) } }
    }
}

/// In whose name a schedule or trigger starts its runs: that of the person who applied it.
fn starts_as(applied_by: Option<&Principal>) -> Html {
    match text::owner(applied_by) {
        owner if !owner.is_empty() => plain(&owner),
        _ => html! { @if let Some(by) = applied_by.filter(|by| !by.subject.is_empty()) { (by.subject) " (unverified)" } },
    }
}

/// Carries out the change of a form, and redirects to its subject.
pub(crate) async fn change(params: Params, form: Form) -> Result<Response, Refusal> {
    let (api, fields) = (form.visitor.api, form.fields);
    carry_out(&api, &params, &fields).await.map_err(|status| offer::refused(&status, &params.link("schedules"), &fields))?;
    let next = match fields.get("change") {
        "preview" => backfill::RANGE.iter().fold(params, |next, name| next.with(name, fields.get(name))),
        _ => params.with("calendar", ""),
    };
    Ok(Redirect::to(&next.link("schedules")).into_response())
}

async fn carry_out(api: &Calls, params: &Params, fields: &Params) -> Result<(), Status> {
    let (namespace, reason, principal) = (params.namespace().to_owned(), fields.get("reason").to_owned(), offer::principal());
    let is_trigger = params.get("schedule").is_empty() && !params.get("trigger").is_empty();
    let name = params.get(if is_trigger { "trigger" } else { "schedule" }).to_owned();
    let (mut schedules, mut triggers) = (api.schedules(), api.triggers());
    match fields.get("change") {
        "pause" if is_trigger => triggers.pause_trigger(v1::PauseTriggerRequest { namespace, name, reason, principal }).await.map(drop),
        "resume" if is_trigger => triggers.resume_trigger(v1::ResumeTriggerRequest { namespace, name, principal }).await.map(drop),
        "pause" => schedules.pause_schedule(v1::PauseScheduleRequest { namespace, name, reason, principal }).await.map(drop),
        "resume" => schedules.resume_schedule(v1::ResumeScheduleRequest { namespace, name, principal }).await.map(drop),
        "fire" => {
            let request_id = offer::request_id(fields);
            schedules.trigger_schedule(v1::TriggerScheduleRequest { namespace, name, request_id, principal, overlap: 0 }).await.map(drop)
        }
        change @ ("preview" | "backfill") => backfill::start(api, params, fields, change == "preview").await.map(drop),
        "cancel_backfill" => {
            let id = fields.get("backfill").to_owned();
            schedules.cancel_backfill(v1::CancelBackfillRequest { namespace, name, id, dry_run: false, principal }).await.map(drop)
        }
        "override" | "end" => {
            let (name, lasts) = (params.get("calendar").to_owned(), offer::lasts(fields)?);
            schedules.override_calendar(v1::OverrideCalendarRequest { name, lasts, reason, principal }).await.map(drop)
        }
        _ => Err(offer::unknown()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_starts_the_runs_has_the_form_of_grants() {
        let by = Principal { subject: "ada".into(), issuer: "corp".into(), verified: true, ..Principal::default() };
        assert_eq!(starts_as(Some(&by)).into_string(), "corp:ada");
        assert_eq!(starts_as(Some(&Principal { verified: false, ..by })).into_string(), "ada (unverified)");
        let warning = Problem { message: "<it> never fires".into(), hint: "look".into(), ..Problem::default() };
        assert!(state(true, &[warning]).into_string().contains("paused</span> <span class=\"unsure\">&lt;it&gt; never fires; look"));
    }

    #[test]
    fn an_empty_namespace_shows_how_to_add_something() {
        let answers = Answers {
            schedules: v1::ListSchedulesResponse::default(),
            triggers: v1::ListTriggersResponse::default(),
            calendars: Ok(v1::ListCalendarsResponse::default()),
            outcomes: Outcomes::default(),
            schedule: None,
            trigger: None,
        };
        let text = body(&Params::default(), &answers, &Denials::default()).into_string();
        assert!(text.contains("There are no schedules") && text.contains("There are no triggers"), "{text}");
    }
}
