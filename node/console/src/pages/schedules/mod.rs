//! The page of schedules and triggers, which start runs automatically.
//!
//! The parameters `schedule` and `trigger` each choose one to show in detail.

mod schedule;
mod trigger;

use axum::response::{IntoResponse, Redirect, Response};
use maud::{Markup, html};
use quorus_proto::v1::{self, Principal, Problem};
use quorus_spec::text;

use self::schedule::Chosen;
use super::change::unknown;
use crate::{
    answer::{Page, Refusal},
    offer,
    params::Params,
    parts::{Tone, badge, block, plain, when},
    visitor::{Form, Visitor},
};

/// The number of schedules, triggers or firings on a page.
const LISTED: u32 = 100;
/// The number of future times that are shown for a schedule.
const TIMES: u32 = 10;

/// The API's response for each subject.
#[derive(Default)]
struct Answers {
    schedules: v1::ListSchedulesResponse,
    triggers: v1::ListTriggersResponse,
    schedule: Option<Chosen>,
    trigger: Option<v1::TriggerState>,
}

/// Shows the schedules and triggers of a namespace.
pub(crate) async fn page(visitor: Visitor, params: Params) -> Result<Response, Refusal> {
    let namespace = || params.namespace().to_owned();
    let (mut schedules, mut triggers) = (visitor.api.schedules(), visitor.api.triggers());
    let schedule = match params.get("schedule") {
        "" => None,
        name => {
            let get = v1::GetScheduleRequest { namespace: namespace(), name: name.to_owned(), next: TIMES };
            let list = v1::ListFiringsRequest {
                namespace: namespace(),
                name: name.to_owned(),
                page_size: LISTED,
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
    let of_schedules = v1::ListSchedulesRequest { namespace: namespace(), page_size: LISTED, page_token: params.get("page").to_owned() };
    let of_triggers = v1::ListTriggersRequest { namespace: namespace(), page_size: LISTED, page_token: params.get("triggers").to_owned() };
    let (schedules, triggers) = tokio::join!(schedules.list_schedules(of_schedules), triggers.list_triggers(of_triggers));
    let answers = Answers { schedules: schedules?.into_inner(), triggers: triggers?.into_inner(), schedule, trigger };
    // One check is enough for all buttons: everybody who may pause schedules may also pause triggers and start runs.
    let why_not = offer::why_not(&visitor, &params, "PauseSchedule").await;
    Ok(visitor.show(&params, Page::new("Schedules", body(&params, &answers, why_not.as_deref()))))
}

fn body(params: &Params, answers: &Answers, why_not: Option<&str>) -> Markup {
    let Answers { schedules, triggers, schedule, trigger } = answers;
    html! {
        h1 { "Schedules and triggers" }
        @if let Some(chosen) = schedule { (schedule::detail(params, chosen, why_not)) }
        @if let Some(state) = trigger { (trigger::detail(params, state, why_not)) }
        (block("schedules", "Schedules", &schedule::list(params, schedules)))
        (block("triggers", "Triggers", &trigger::list(params, triggers)))
    }
}

/// Shows whether a schedule or trigger is paused, with its warnings.
fn state(is_paused: bool, warnings: &[Problem]) -> Markup {
    html! {
        @if is_paused { (badge(Tone::Unsure, "paused")) } @else { (badge(Tone::Good, "on")) }
        @for warning in warnings { " " span class="unsure" { (warning.message) "; " (warning.hint) } }
    }
}

/// The owner of a schedule or trigger. Without an owner, the unverified name of the person who applied it.
fn owner(applied_by: Option<&Principal>) -> Markup {
    match text::owner(applied_by) {
        owner if !owner.is_empty() => plain(&owner),
        _ => html! { @if let Some(by) = applied_by.filter(|by| !by.subject.is_empty()) { (by.subject) " (unverified)" } },
    }
}

/// Who paused a schedule or trigger, when and why.
fn paused(since: Option<&prost_types::Timestamp>, by: Option<&Principal>, reason: &str) -> Markup {
    html! { "by " (by.map(|by| by.subject.as_str()).unwrap_or_default()) " " (when(since)) @if !reason.is_empty() { ": " (reason) } }
}

/// Links to the first and the next page of a list. `field` is the parameter with the page token.
fn pages(params: &Params, field: &str, next: &str, (first, more): (&str, &str)) -> Markup {
    html! {
        p class="pages" {
            @if !params.get(field).is_empty() { a href=(params.with(field, "").link("schedules")) { (first) } " " }
            @if !next.is_empty() { a href=(params.with(field, next).link("schedules")) rel="next" { (more) } }
        }
    }
}

/// Carries out the change of a form, and redirects to the schedule or trigger.
pub(crate) async fn change(params: Params, form: Form) -> Result<Response, Refusal> {
    let (api, fields) = (form.visitor.api, form.fields);
    let (namespace, reason, principal) = (params.namespace().to_owned(), fields.get("reason").to_owned(), offer::principal());
    match (fields.get("change"), params.get("schedule"), params.get("trigger")) {
        (change, "", trigger) if !trigger.is_empty() => {
            let name = trigger.to_owned();
            match change {
                "pause" => drop(api.triggers().pause_trigger(v1::PauseTriggerRequest { namespace, name, reason, principal }).await?),
                "resume" => drop(api.triggers().resume_trigger(v1::ResumeTriggerRequest { namespace, name, principal }).await?),
                _ => return Err(unknown()),
            }
        }
        (change, schedule, _) => {
            let name = schedule.to_owned();
            match change {
                "pause" => drop(api.schedules().pause_schedule(v1::PauseScheduleRequest { namespace, name, reason, principal }).await?),
                "resume" => drop(api.schedules().resume_schedule(v1::ResumeScheduleRequest { namespace, name, principal }).await?),
                "fire" => {
                    let request_id = fields.get("request").to_owned();
                    let request =
                        v1::TriggerScheduleRequest { namespace, name, request_id, principal, ..v1::TriggerScheduleRequest::default() };
                    api.schedules().trigger_schedule(request).await?;
                }
                _ => return Err(unknown()),
            }
        }
    }
    Ok(Redirect::to(&params.link("schedules")).into_response())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_owner_has_the_form_of_grants() {
        let by = Principal { subject: "ada".into(), issuer: "corp".into(), verified: true, ..Principal::default() };
        assert_eq!(owner(Some(&by)).into_string(), "corp:ada");
        assert_eq!(owner(Some(&Principal { verified: false, ..by })).into_string(), "ada (unverified)");
        let warning = Problem { message: "<it> never fires".into(), hint: "look".into(), ..Problem::default() };
        assert!(state(true, &[warning]).into_string().contains("paused</span> <span class=\"unsure\">&lt;it&gt; never fires; look"));
    }

    #[test]
    fn an_empty_namespace_shows_how_to_add_something() {
        let text = body(&Params::default(), &Answers::default(), None).into_string();
        assert!(text.contains("There are no schedules") && text.contains("There are no triggers"), "{text}");
    }
}
