//! The page of costs: the figures of `quorus report`, a chart of the usage, and the budgets.
//!
//! The parameters `since`, `until` and `by` are the options of that command. `filter` selects runs, and `unit` the usage
//! that is shown. With `all`, the page takes the time to read all runs and their histories. It reads many runs, so it is
//! not updated automatically.

mod budgets;
mod chart;
mod sums;

use std::collections::BTreeSet;

use axum::response::Response;
use maud::{Html, html};
use quorus_node_base::clock::{Clock as _, SystemClock};
use quorus_proto::{time::timestamp, v1};
use quorus_text as text;
use quorus_views::report::{By, Compared, Figures, Period, Report, amount, instant, success};
use tonic::{Code, Status};

use self::sums::{Group, Sums};
use crate::{
    answer::{Page, Refusal},
    offer::{capital, sentence},
    pages::runs::choices::quoted,
    params::Params,
    parts::{Tone, heading, result},
    visitor::Visitor,
    zone,
};

/// The largest number of groups that are listed.
const COST_ROWS: usize = 100;
/// The defaults of the parameters.
const SINCE: &str = "7d";
const BY: &str = "workflow";

pub(crate) async fn page(visitor: Visitor, params: Params) -> Result<Response, Refusal> {
    let (now, mut limits) = (SystemClock.now().0, visitor.api.limits());
    let (sums, limits) = tokio::join!(read(&visitor, &params, now), limits.list_limits(v1::ListLimitsRequest::default()));
    let sums = match sums {
        Err(status) if status.code() != Code::InvalidArgument => return Err(status.into()),
        // A mistake in a field is shown below the form.
        sums => sums,
    };
    let body = html! {
        div class="costs" {
            (heading("Costs", &periods(&params, now)))
            (choices(&params, sums.as_ref().ok()))
            @match &sums {
                Ok(sums) => (figures(&params, sums)),
                Err(status) => p class="bad" role="alert" { (capital(status.message())) },
            }
            (budgets::budgets(&params, &limits.map(tonic::Response::into_inner)))
        }
    };
    Ok(visitor.show(&params, Page::new("Costs", body)))
}

fn or<'a>(value: &'a str, default: &'a str) -> &'a str {
    if value.is_empty() { default } else { value }
}

async fn read(visitor: &Visitor, params: &Params, now: i64) -> Result<Sums, Status> {
    let until = Some(params.get("until").trim()).filter(|until| !until.is_empty());
    let period = Period::of(or(params.get("since").trim(), SINCE), until, now, "").map_err(Status::invalid_argument)?;
    let by = By::parse(or(params.get("by"), BY)).map_err(Status::invalid_argument)?;
    let mut sums = Sums::new(by, period, !params.get("all").is_empty());
    sums.read(&visitor.api, params.namespace(), params.get("filter")).await?;
    Ok(sums)
}

/// Links to the usual periods.
fn periods(params: &Params, now: i64) -> Html {
    let first_day = |time: i64| format!("{}-01", instant(time).get(..7).unwrap_or_default());
    let this_month = first_day(now);
    let last_month = first_day(Period::of(&this_month, None, now, "").map_or(now, |month| month.since) - 1);
    let periods = [
        ("1 hour", "1h", ""),
        ("24 hours", "1d", ""),
        ("7 days", SINCE, ""),
        ("30 days", "30d", ""),
        ("This month", &this_month, ""),
        ("Last month", &last_month, &this_month),
    ];
    html! {
        @for (words, since, until) in periods {
            @let is_chosen = (or(params.get("since"), SINCE), params.get("until")) == (since, until);
            a class="chip" href=(params.with("since", since).with("until", until).with("all", "").link("costs"))
                aria-current=[is_chosen.then_some("true")] { (words) }
        }
    }
}

fn choices(params: &Params, sums: Option<&Sums>) -> Html {
    let by = or(params.get("by"), BY);
    let mut labels: BTreeSet<&str> = sums.iter().flat_map(|sums| &sums.labels).map(String::as_str).collect();
    labels.extend(by.strip_prefix("label."));
    html! {
        form class="choose" action="costs" {
            @for (name, value) in params.except(&["by", "since", "until", "filter", "all"]) { input type="hidden" name=(name) value=(value); }
            label { "By "
                select name="by" {
                    option value=(BY) { "workflow" }
                    @for label in labels { @let value = format!("label.{label}"); option value=(value) selected[value == by] { "label " (label) } }
                }
            }
            label title="A duration ago, a day in UTC, or an RFC 3339 time" { "Since " input name="since" size="10" value=(or(params.get("since"), SINCE)) autocomplete="off"; }
            label { "Until " input name="until" size="10" value=(params.get("until")) placeholder="now" autocomplete="off"; }
            input id="filter" class="long" type="search" name="filter" value=(params.get("filter")) autocomplete="off" spellcheck="false"
                aria-label="Filter for runs" placeholder="Only some runs, such as label.team=payments";
            button { "Show" }
        }
    }
}

fn moment(at_ms: i64) -> String {
    zone::time(Some(&timestamp(at_ms)))
}

fn name(group: &Group) -> &str {
    group.as_deref().unwrap_or("(none)")
}

fn used(figures: &Figures, unit: &str) -> f64 {
    figures.usage.get(unit).copied().unwrap_or(0.0)
}

/// A bar that is filled to a share from 0 to 1. A number beside it says the same.
fn meter(share: f64, class: &str) -> Html {
    let width = if share.is_nan() { 0.0 } else { share.clamp(0.0, 1.0) * 100.0 };
    html! { svg class={ "filled " (class) } aria-hidden="true" { rect width={ (format!("{width:.1}")) "%" } height="100%" {} } }
}

/// How much a figure differs from that of the period before, such as `+12%`. `None` if that was 0.
fn trend(current: f64, previous: f64) -> Option<String> {
    (previous > 0.0).then(|| format!("{:+}%", ((current / previous - 1.0) * 100.0).round() as i64))
}

/// The address of the runs that started in a span of time, and meet a further condition.
fn runs(params: &Params, since: i64, until: i64, condition: &str) -> String {
    let filter = format!("{} {condition} started>={} started<{}", params.get("filter"), timestamp(since), timestamp(until));
    params.elsewhere().with("filter", filter.trim()).link("runs")
}

fn figures(params: &Params, sums: &Sums) -> Html {
    let Report { total, groups, current, .. } = &sums.report;
    let units: BTreeSet<&str> = total.current.usage.keys().chain(total.previous.usage.keys()).map(String::as_str).collect();
    let unit = [params.get("unit"), "usd"].into_iter().find(|unit| units.contains(unit)).or(units.first().copied());
    let mut ranking: Vec<(&Group, &Compared)> =
        groups.iter().filter(|(_, group)| group.current.runs > 0 || !group.current.usage.is_empty() || sums.is_comparable()).collect();
    let rank = |group: &Compared| used(&group.current, unit.unwrap_or_default());
    ranking.sort_by(|(_, one), (_, other)| rank(other).total_cmp(&rank(one)).then(other.current.runs.cmp(&one.current.runs)));
    let names: Vec<&Group> = ranking.iter().map(|(name, _)| *name).collect();
    let choices = html! {
        @if units.len() > 1 {
            div class="actions" {
                @for other in &units {
                    a class="chip" href=(params.with("unit", other).link("costs")) aria-current=[(Some(*other) == unit).then_some("true")] { (other) }
                }
            }
        }
    };
    html! {
        (unread(params, sums))
        (totals(sums, &units))
        @if let Some(unit) = unit {
            section class="card" id="usage" { (chart::chart(sums, unit, &names, &choices, |since, until| runs(params, since, until, ""))) }
        } @else if !ranking.is_empty() {
            p class="empty" { "No run has reported usage. " code { "quorus worker exec --price usd=1.10/h" } " gives a worker a price." }
        }
        @if ranking.is_empty() {
            p class="empty" { "No run started between " (moment(current.since)) " and " (moment(current.until)) "." }
        } @else {
            (table(params, sums, unit, &ranking))
        }
        @for note in &sums.notes { p class="unsure" { (sentence(note)) } }
        @if !sums.has_counts && sums.is_comparable() && !ranking.is_empty() {
            p class="quiet" {
                "Items, preemptions, repairs and denied steps are not counted. " a href=(params.with("all", "1").link("costs")) { "Count them, too" }
            }
        }
    }
}

/// Says which runs were not read in time.
fn unread(params: &Params, sums: &Sums) -> Html {
    let (words, what) = match sums.cut_at() {
        _ if sums.is_comparable() => return Html::default(),
        Some(cut) => (
            format!("Only the newest {} are counted", text::plural(sums.report.total.current.runs as usize, "run")),
            format!("Runs that started before {} are left out. ", moment(cut)),
        ),
        None => ("The period before is not compared".to_owned(), "It has too many runs to read them at once. ".to_owned()),
    };
    let remedy = html! {
        (what)
        @if sums.has_counts {
            code { "quorus report" } " counts any number of runs."
        } @else {
            a href=(params.with("all", "1").link("costs")) { "Count everything" } ", which takes longer."
        }
    };
    result(Tone::Unsure, &words, &[remedy])
}

fn hours_saved(figures: &Figures) -> Option<String> {
    figures.minutes_saved.map(|minutes| format!("{:.1}h", minutes / 60.0))
}

fn totals(sums: &Sums, units: &BTreeSet<&str>) -> Html {
    let Compared { current, previous } = &sums.report.total;
    let fact = |name: &str, figure: &dyn Fn(&Figures) -> Option<String>, trend: Option<String>| {
        html! {
            @if let Some(value) = figure(current) {
                li {
                    b { (value) } (name)
                    @if let Some(before) = figure(previous).filter(|_| sums.is_comparable() && previous.runs > 0) {
                        span class="before" { @if let Some(trend) = trend { (trend) ", " } "before " (before) }
                    }
                }
            }
        }
    };
    html! {
        ul class="facts" {
            @for unit in units { (fact(unit, &|figures| Some(amount(used(figures, unit))), trend(used(current, unit), used(previous, unit)))) }
            (fact("runs", &|figures| Some(figures.runs.to_string()), trend(current.runs as f64, previous.runs as f64)))
            (fact("success rate", &success, None))
            (fact("succeeded after a repair", &|figures| Some(figures.results.repaired).filter(|runs| *runs > 0).map(|runs| runs.to_string()), None))
            (fact("of manual work saved", &hours_saved, None))
        }
    }
}

/// A column of the table: its header, and its figure.
type Column<'a> = (String, Box<dyn Fn(&Figures) -> Option<String> + 'a>);

fn columns<'a>(unit: Option<&'a str>, has_counts: bool) -> Vec<Column<'a>> {
    fn column<'a>(header: &str, figure: impl Fn(&Figures) -> Option<String> + 'a) -> Column<'a> {
        (header.to_owned(), Box::new(figure))
    }
    let counted = |header, count: fn(&Figures) -> u64| column(header, move |figures| has_counts.then(|| count(figures).to_string()));
    vec![
        column(unit.unwrap_or_default(), move |figures| Some(amount(used(figures, unit?)))),
        column("Per run", move |figures| figures.per_run(unit?).map(amount)),
        column("Per item", move |figures| figures.per_item(unit?).map(amount)),
        column("Runs", |figures| Some(figures.runs.to_string())),
        column("Open", |figures| Some(figures.runs - figures.ended).filter(|open| *open > 0).map(|open| open.to_string())),
        column("Success", success),
        column("Repaired", |figures| Some(figures.results.repaired).filter(|runs| *runs > 0).map(|runs| runs.to_string())),
        column("p50", |figures| figures.results.duration(50).map(text::span)),
        column("p95", |figures| figures.results.duration(95).map(text::span)),
        counted("Preemptions", |figures| figures.counts.preemptions),
        counted("Repairs", |figures| figures.counts.repairs),
        counted("Denied steps", |figures| figures.counts.denied_steps),
        column("Time saved", hours_saved),
    ]
}

fn table(params: &Params, sums: &Sums, unit: Option<&str>, ranking: &[(&Group, &Compared)]) -> Html {
    let Report { by, current, total, .. } = &sums.report;
    let compares = sums.is_comparable() && total.previous.runs > 0;
    let mut columns = columns(unit, sums.has_counts);
    columns.retain(|(_, figure)| figure(&total.current).is_some() || (compares && figure(&total.previous).is_some()));
    let link = |group: &Group| {
        let (own, condition) = match (by, group) {
            (By::Workflow, _) => {
                let (namespace, workflow) = name(group).split_once('/').unwrap_or((params.namespace(), name(group)));
                (params.in_namespace(namespace), format!("workflow={}", quoted(workflow)))
            }
            (By::Label(label), Some(value)) => (params.clone(), format!("label.{label}={}", quoted(value))),
            (By::Label(label), None) => (params.clone(), format!("!label.{label}")),
        };
        runs(&own, current.since, current.until, &condition)
    };
    html! {
        div class="scroll" tabindex="0" role="group" aria-label="Figures" {
            table id="figures" {
                caption { "Figures of each group" }
                thead { tr {
                    th scope="col" { @match by { By::Workflow => "Workflow", By::Label(label) => (label) } }
                    @if unit.is_some() { th scope="col" class="shares" { "Share" } }
                    @for (header, _) in &columns { th scope="col" class="number" { (header) } }
                } }
                tbody {
                    @for (place, (group, figures)) in ranking.iter().enumerate().take(COST_ROWS) {
                        tr {
                            td {
                                @if unit.is_some() { span class={ "swatch " (chart::colour(place)) } {} }
                                a href=(link(group)) { (name(group)) }
                            }
                            @if let Some(unit) = unit {
                                td class="shares" { (meter(used(&figures.current, unit) / used(&total.current, unit), &chart::colour(place))) }
                            }
                            @for (_, figure) in &columns {
                                td class="number" {
                                    (figure(&figures.current).as_deref().unwrap_or("–"))
                                    @if compares { span class="before" { (figure(&figures.previous).as_deref().unwrap_or("–")) } }
                                }
                            }
                        }
                    }
                }
            }
        }
        @if compares { p class="quiet" { "The second line of each row is the period before, from " (moment(sums.report.previous.since)) "." } }
        @if ranking.len() > COST_ROWS { p class="unsure" { (ranking.len() - COST_ROWS) " more with less usage are not listed. The totals include them." } }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: i64 = 86_400_000;

    /// The second week of 1970, by team.
    fn week() -> Sums {
        let mut sums = Sums::new(By::Label("team".into()), Period { since: 7 * DAY, until: 14 * DAY }, false);
        for (team, day, usd, dry_run) in
            [("<a>", 8, 1.0, false), ("b", 8, 3.0, false), ("", 9, 2.0, false), ("b", 1, 4.0, false), ("b", 8, 9.0, true)]
        {
            let labels = [("team".to_owned(), team.to_owned())].into_iter().filter(|_| !team.is_empty()).collect();
            let usage = [("usd".to_owned(), usd)].into();
            sums.add(v1::Run { started_at: Some(timestamp(day * DAY)), labels, usage, dry_run, ..v1::Run::default() });
        }
        sums
    }

    #[test]
    fn usage_is_added_up_by_label_and_time_and_is_compared() {
        let text = figures(&Params::default(), &week()).into_string();
        for part in [
            r#"<b>6</b>usd<span class="before">+50%, before 4<"#,
            "usd per 6 hours",
            "<title>4 usd from 1970-01-09 00:00:00Z\nb: 3\n&lt;a&gt;: 1</title>",
            r#"y="25.000%" height="75.000%""#,
            "filter=%21label.team+started%3E%3D1970-01-08T00%3A00%3A00Z",
        ] {
            assert!(text.contains(part), "{part} is not in {text}");
        }
        assert!(text.find(">b</a>") < text.find(">(none)</a>") && text.find(">(none)</a>") < text.find(">&lt;a&gt;</a>"), "{text}");
    }

    #[test]
    fn the_page_says_which_runs_it_leaves_out_and_compares_nothing_with_them() {
        let text = |day: i64| figures(&Params::default(), &Sums { read_since: Some(day * DAY), ..week() }).into_string();
        for part in ["Only the newest 3 runs are counted", "before 1970-01-09 00:00:00Z", "costs?all=1"] {
            assert!(text(8).contains(part), "{part} is not in {}", text(8));
        }
        assert!(text(1).contains("The period before is not compared") && !text(1).contains("Only the newest"), "{}", text(1));
        assert!(!text(8).contains(r#"class="before""#) && !text(1).contains(r#"class="before""#));
    }

    #[test]
    fn the_last_month_is_a_whole_month() {
        assert!(periods(&Params::default(), 370 * DAY).into_string().contains("costs?since=1970-12-01&amp;until=1971-01-01"));
    }
}
