//! Calendars: the days on which schedules don't fire, and on which changes may have to wait.

use maud::{Html, html};
use quorus_proto::v1::{self, CalendarStatus};
use quorus_text as text;
use tonic::Status;

use crate::{
    offer,
    offer::Offers,
    pages::objectives::overridden,
    params::Params,
    parts::{Tone, badge, left_out, missing, plain, table},
};

/// The largest number of days and ranges that a row names. The others are counted.
const DAYS: usize = 6;

pub(super) fn list(params: &Params, answer: &Result<v1::ListCalendarsResponse, Status>, why_not: Option<&str>) -> Html {
    let row = |status: &CalendarStatus| {
        let calendar = status.calendar.clone().unwrap_or_default();
        let (name, spec) = (calendar.metadata.unwrap_or_default().name, calendar.spec.unwrap_or_default());
        let command = format!("quorus calendars override {}", text::shell_word(&name));
        let about = "let changes begin in all namespaces, although the calendar holds them back";
        let offers = offer::overrides(&command, &format!("calendar {name}"), about, status.overridden.is_some());
        let offers = Offers { address: params.elsewhere().with("calendar", &name).link("schedules"), offers, ..Offers::default() };
        let (named, others) = spec.days.split_at(spec.days.len().min(DAYS));
        vec![
            html! { b { (name) } },
            html! { (named.join(", ")) @if !others.is_empty() { " " span class="quiet" title=(others.join(", ")) { "and " (others.len()) " more" } } },
            plain(if spec.time_zone.is_empty() { "UTC" } else { &spec.time_zone }),
            match (spec.hold_changes, &status.overridden) {
                (false, _) => plain("may begin"),
                (true, None) => badge(Tone::Waiting, "wait on these days"),
                (true, Some(made)) => html! { (badge(Tone::Unsure, "overridden")) " " (overridden(made)) },
            },
            if spec.hold_changes { offers.show(why_not) } else { Html::default() },
        ]
    };
    html! {
        @match answer {
            Err(status) => (missing(status)),
            Ok(answer) if answer.calendars.is_empty() => {
                p class="empty" { "There are no calendars. " code { "quorus calendars apply" } " makes some." }
            }
            Ok(answer) => {
                (table("Calendars", &["Calendar", "Days", "Time zone", "Changes", "Override"], &answer.calendars.iter().map(row).collect::<Vec<_>>()))
                (left_out(answer.left_out))
            }
        }
    }
}
