//! Backfills: a dialog takes the range, and a page then shows its times and asks whether to start their runs.

use std::time::{Duration, SystemTime};

use maud::{Html, html};
use prost_types::Timestamp;
use quorus_node_base::clock::{Clock as _, SystemClock};
use quorus_node_request::{labels, wire::to_proto};
use quorus_proto::v1::{self, OverlapPolicy, ScheduleState};
use quorus_text as text;
use tonic::Status;

use super::schedule::{command, spec};
use crate::{
    answer::Page,
    calls::Calls,
    offer,
    offer::{Offer, Offers, Question},
    params::Params,
    parts::{Tone, heading, moment, plain, result, table, when},
    visitor::Visitor,
};

/// The fields of the dialog. They are also the parameters of the page that asks.
pub(super) const RANGE: [&str; 3] = ["from", "until", "overlap"];
/// The largest number of times that the page lists.
const SHOWN: usize = 50;
const OVERLAPS: [(OverlapPolicy, &str); 5] = [
    (OverlapPolicy::BufferOne, "One after another"),
    (OverlapPolicy::Allow, "All at once"),
    (OverlapPolicy::Skip, "Skip a time while a run is active"),
    (OverlapPolicy::CancelOther, "Each cancels the active run"),
    (OverlapPolicy::TerminateOther, "Each terminates the active run"),
];

/// The offer that leads to the page with the times.
pub(super) fn offer(params: &Params, state: &ScheduleState) -> Offer {
    let zone = Some(spec(state).time_zone).filter(|zone| !zone.is_empty()).unwrap_or_else(|| "UTC".to_owned());
    let from = format!("A date in {zone} such as 2026-11-24, a time such as 2026-11-24T02:00:00Z, or a duration ago such as 7d.");
    let overlaps = OVERLAPS.iter().map(|(policy, label)| (text::overlap(*policy), (*label).to_owned())).collect();
    let offer = Offer::new("preview", "start a run for each time of a range that is over", command(params, "backfill"))
        .labelled("Backfill")
        .titled(format!("Backfill {}", params.get("schedule")))
        .without_reason()
        .ask(Question::text("from", "From", "--from").required().hint(from))
        .ask(Question::text("until", "Until", "--until").hint("Included; a date includes its whole day. Default: now."))
        .ask(Question::choice("overlap", "Order of the runs", "--overlap", overlaps));
    Offer { confirm: "Show the times".to_owned(), asks_again: true, ..offer }
}

/// Starts the backfill that `range` describes. With `dry_run`, only finds its times.
pub(super) async fn start(api: &Calls, params: &Params, range: &Params, dry_run: bool) -> Result<v1::BackfillScheduleResponse, Status> {
    let range = fixed(range, now())?;
    let bound = |name: &str| {
        if is_day(range.get(name)) { (None, range.get(name).to_owned()) } else { (range.get(name).parse().ok(), String::new()) }
    };
    let ((from, from_day), (until, until_day)) = (bound("from"), bound("until"));
    let request = v1::BackfillScheduleRequest {
        namespace: params.namespace().to_owned(),
        name: params.get("schedule").to_owned(),
        from,
        from_day,
        until,
        until_day,
        overlap: overlap(&range)?.0.into(),
        request_id: offer::request_id(&range),
        dry_run,
        principal: offer::principal(),
    };
    Ok(api.schedules().backfill_schedule(request).await?.into_inner())
}

fn now() -> Timestamp {
    Timestamp { nanos: 0, ..to_proto::time(SystemClock.now()) }
}

fn is_day(text: &str) -> bool {
    quorus_language::calendar_day(text).is_some()
}

fn overlap(range: &Params) -> Result<(OverlapPolicy, &'static str), Status> {
    let name = Some(range.get("overlap")).filter(|name| !name.is_empty()).unwrap_or("allow");
    let found = OVERLAPS.into_iter().find(|(policy, _)| text::overlap(*policy) == name);
    found.ok_or_else(|| Status::invalid_argument(format!("{name:?} is no policy for overlapping runs")))
}

/// Replaces durations and a missing end by times, so that the range that is started is the one that was shown.
fn fixed(range: &Params, now: Timestamp) -> Result<Params, Status> {
    let bound = |name: &str| {
        let given = range.get(name).trim();
        if is_day(given) || given.parse::<Timestamp>().is_ok() {
            return Ok(given.to_owned());
        }
        let ago = if given.is_empty() && name == "until" { Some(Duration::ZERO) } else { duration(given) };
        let then = ago.and_then(|ago| SystemTime::try_from(now).ok()?.checked_sub(ago)).filter(|then| *then >= SystemTime::UNIX_EPOCH);
        let expected = "a date such as 2026-11-24, a time such as 2026-11-24T02:00:00Z, or a duration such as 7d";
        then.map(|then| Timestamp::from(then).to_string()).ok_or_else(|| Status::invalid_argument(format!("{name} must be {expected}")))
    };
    Ok(range.with("from", &bound("from")?).with("until", &bound("until")?))
}

fn duration(text: &str) -> Option<Duration> {
    quorus_language::parse_duration(text).ok()?.try_into().ok()
}

/// The page that shows the times of the range in the parameters, and asks.
pub(super) async fn page(visitor: &Visitor, params: &Params) -> Result<Page, Status> {
    let range = fixed(params, now())?;
    let found = start(&visitor.api, params, &range, true).await?;
    let title = format!("Backfill {}", params.get("schedule"));
    let body = question(params, &range, overlap(&range)?.1, &found, format!("{:032x}", SystemClock.unique()));
    Ok(Page::new(&title, html! { (heading(&title, &Html::default())) (body) }).under("Schedules"))
}

fn question(params: &Params, range: &Params, order: &str, found: &v1::BackfillScheduleResponse, request: String) -> Html {
    let runs = text::plural(usize::try_from(found.count).unwrap_or(usize::MAX), "run");
    let given = || RANGE.into_iter().filter(|name| !range.get(name).is_empty()).map(|name| (name, range.get(name).to_owned()));
    let options: String = given().map(|(name, value)| format!(" --{name} {}", text::shell_word(&value))).collect();
    let start = Offer::new("backfill", "start the runs", command(params, "backfill") + &options).labelled(format!("Start {runs}"));
    let address = params.elsewhere().with("schedule", params.get("schedule")).link("schedules");
    let fields = given().chain([("request", request)]).collect();
    let offers = Offers { address, fields, offers: vec![start.without_reason()], ..Offers::default() };
    let span = html! { "From " (range.get("from")) " until " (range.get("until")) ". " (order) "." };
    let row = |time: &v1::ScheduleTime| vec![html! { code { (time.local) } }, when(time.scheduled_at.as_ref())];
    let rows: Vec<_> = found.times.iter().take(SHOWN).map(row).collect();
    html! {
        @if found.count == 0 {
            (result(Tone::Quiet, "The schedule has no times in this range", &[span]))
            a class="button" href=(offers.address) { "Back" }
        } @else {
            (result(Tone::Unsure, &format!("{runs} would be started"), &[span, plain("Times that have had a run get another one.")]))
            (offers.in_page(None))
            h2 { @if found.count > rows.len() as u64 { "The first " (rows.len()) " times" } @else { "The times" } }
            (table("Times of the backfill", &["In the time zone of the schedule", "When"], &rows))
        }
    }
}

/// The backfills that are under way, each with the offer to cancel it.
pub(super) fn list(params: &Params, state: &ScheduleState, why_not: Option<&str>) -> Html {
    let row = |backfill: &v1::ScheduleBackfill| {
        let runs = params.elsewhere().with("filter", &format!("label.{}={}", labels::BACKFILL, backfill.id)).link("runs");
        let cancel = format!("{} --cancel --id {}", command(params, "backfill"), backfill.id);
        let cancel = Offer::new("cancel_backfill", "skip the remaining times; runs that were started continue", cancel);
        let cancel = cancel.labelled("Cancel backfill").titled(format!("Cancel backfill {}", backfill.id)).without_reason().danger();
        let fields = vec![("backfill", backfill.id.clone())];
        vec![
            html! { a href=(runs) { (backfill.id) } },
            moment(backfill.from.as_ref()),
            moment(backfill.until.as_ref()),
            plain(OVERLAPS.iter().find(|(policy, _)| *policy == backfill.overlap()).map_or("", |(_, label)| label)),
            plain(backfill.principal.as_ref().map(|by| by.subject.as_str()).unwrap_or_default()),
            Offers { address: params.link("schedules"), fields, offers: vec![cancel], ..Offers::default() }.show(why_not),
        ]
    };
    let rows: Vec<_> = state.backfills.iter().map(row).collect();
    html! { @if !rows.is_empty() { (table("Backfills", &["Backfill", "Has reached", "Until", "Order", "By", "Change"], &rows)) } }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::parts::Fragment as _;

    const NOW: Timestamp = Timestamp { seconds: 1_764_014_401, nanos: 0 };

    #[test]
    fn the_range_that_is_shown_does_not_move_with_the_clock() {
        let range = |text: &str| fixed(&Params::parse(text), NOW).map(|range| format!("{} {}", range.get("from"), range.get("until")));
        assert_eq!(range("from=2d").unwrap(), "2025-11-22T20:00:01Z 2025-11-24T20:00:01Z");
        assert_eq!(range("from=+2025-11-01&until=2025-11-07T02:00:00Z").unwrap(), "2025-11-01 2025-11-07T02:00:00Z");
        for wrong in ["from=yesterday", "until=1d", "from=99999d"] {
            assert!(range(wrong).unwrap_err().message().starts_with("from must be a date"), "{wrong}");
        }
    }

    #[test]
    fn the_page_counts_the_runs_before_any_is_started() {
        let params = Params::parse("schedule=nightly&from=2025-11-01&until=2025-11-07&overlap=buffer_one");
        let ask = |count| question(&params, &params, "", &v1::BackfillScheduleResponse { count, ..Default::default() }, "r".into());
        let text = offer::words(&ask(7));
        assert!(text.contains("Start 7 runs"), "{text}");
        assert!(text.contains("quorus schedules backfill nightly --from 2025-11-01 --until 2025-11-07 --overlap buffer_one"), "{text}");
        assert!(!ask(0).source().contains("<form"));
    }
}
