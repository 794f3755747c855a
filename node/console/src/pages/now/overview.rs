//! The part of the first page that shows what the cluster does: figures, a chart, the latest runs, and what comes next.

use maud::{Html, html};
use quorus_proto::v1::{self, RunStatus};
use quorus_text as text;
use quorus_views::report::Results;

use super::{Answers, LISTED, SINCE, needs::Needs};
use crate::{
    pages::{
        across,
        runs::{
            chart::{self, number},
            counts::Counts,
            state::State,
            table::table,
            tree::Row,
        },
    },
    params::Params,
    parts::{Tone, icon, when},
};

/// The number of open runs with a status.
fn open(answers: &Answers, status: RunStatus) -> u64 {
    answers.open.iter().flat_map(|open| &open.by_status).filter(|part| part.status() == status).map(|part| part.count).sum()
}

/// The number of the day's runs without redrives and dry runs, as reports have it, and the number of these.
fn whole_runs(answers: &Answers, day: &Counts, status: Option<RunStatus>) -> (String, u64) {
    let parts = answers.partial.iter().flat_map(|partial| &partial.by_status);
    let others = parts.filter(|part| status.is_none_or(|status| part.status() == status)).map(|part| part.count).sum();
    let whole = day.runs(status.map(State::Status)).saturating_sub(others);
    (format!("{}{}", if day.is_whole() { "" } else { "≥ " }, number(whole)), others)
}

/// The title of a section, and a link at its right.
pub(super) fn title(name: &Html, address: &str, words: &str) -> Html {
    html! { div class="now-title" { h2 { (name) } a href=(address) { (words) (icon("right")) } } }
}

/// The needs of the namespace that the page is about, or of all.
pub(super) fn chosen<'n>(params: &Params, needs: &'n [Needs]) -> Vec<&'n Needs> {
    needs.iter().filter(|needs| params.is_all_namespaces() || needs.namespace == params.namespace()).collect()
}

/// The success rate of the newest runs of the day, and what it covers.
fn success(rated: &v1::ListRunsResponse) -> (String, String) {
    let results = Results::of(&rated.runs);
    let covers = if rated.next_page_token.is_empty() {
        "in 24 hours".to_owned()
    } else {
        format!("of the last {}", number(rated.runs.len() as u64))
    };
    let repaired = results.repaired_text().map(|repaired| format!(", {repaired}")).unwrap_or_default();
    (results.success_text().unwrap_or_else(|| "–".to_owned()), format!("{covers}{repaired}"))
}

/// A row of figures. Each is a link to its page. Those that the visitor can't see are left out.
pub(super) fn figures(params: &Params, answers: &Answers) -> Html {
    let (elsewhere, of_day) = (params.elsewhere(), params.elsewhere().with("since", SINCE));
    let figure = |address: String, name: &str, value: String, note: &str| {
        html! { li { a href=(address) { (name) b { (value) } span { (note) } } } }
    };
    html! {
        ul id="open" class="facts" data-live {
            @if let Ok(counts) = &answers.open {
                @let value = format!("{}{}", if counts.more { "≥ " } else { "" }, number(counts.count));
                @let note = format!("{} queued", number(open(answers, RunStatus::Queued)));
                (figure(elsewhere.with("filter", "status=open").link("runs"), "Open runs", value, &note))
            }
            @if let Ok(day) = &answers.day {
                @let (started, others) = whole_runs(answers, day, None);
                @let note = if others > 0 { format!("in 24 hours, without {} redriven or dry", number(others)) } else { "in 24 hours".to_owned() };
                (figure(of_day.link("runs"), "Started", started, &note))
                @if let Ok((rate, covers)) = answers.rated.as_ref().map(success) {
                    (figure(of_day.with("state", "succeeded").link("runs"), "Success rate", rate, &covers))
                }
                (figure(of_day.link("failures"), "Failed", whole_runs(answers, day, Some(RunStatus::Failed)).0, "in 24 hours, not repaired"))
            }
            @if let Ok(queues) = &answers.queues {
                @let note = match queues.queues.iter().filter(|queue| queue.waiting > 0).count() {
                    0 => "queues empty".to_owned(),
                    busy => format!("in {}", text::plural(busy, "queue")),
                };
                @let waiting = number(queues.queues.iter().map(|queue| queue.waiting).sum());
                (figure(elsewhere.link("queues"), "Waiting tasks", waiting, &note))
            }
            @if let Ok(cluster) = &answers.cluster {
                @let up = format!("{} of {}", cluster.nodes.iter().filter(|node| node.reachable).count(), cluster.nodes.len());
                @let note = match cluster.shards.iter().filter(|shard| !shard.healthy).count() {
                    0 => text::lacking_replicas(cluster).or_else(|| text::unreplicated(cluster)).map_or_else(|| "shards healthy".to_owned(), |lacking| format!("shards: {lacking}")),
                    ill => format!("{} not healthy", text::plural(ill, "shard")),
                };
                (figure(elsewhere.link("cluster"), "Nodes up", up, &note))
            }
        }
    }
}

/// The chart of the last day, the latest runs, the next firings of schedules, and the budgets of objectives.
pub(super) fn activity(params: &Params, answers: &Answers) -> Html {
    let (elsewhere, of_day) = (params.elsewhere(), params.elsewhere().with("since", SINCE));
    let (schedules, objectives) = (next_firings(params, answers), budgets(params, answers));
    let side =
        [("Next starts", "schedules", "All schedules", &schedules), ("Error budgets left", "objectives", "All objectives", &objectives)];
    let day = answers.day.as_ref().ok();
    html! {
        div id="day" data-live data-every=[day.and_then(Counts::every)] {
            @if let Some(day) = day.filter(|day| !day.is_empty()) {
                (title(&html! { "Runs of the last 24 hours" }, &of_day.link("failures"), "Which steps failed"))
                div class="card run-counts" { (chart::states(&of_day, day)) (chart::chart(&of_day, day)) }
            }
        }
        div id="latest" class="now-columns" data-live {
            @if let Ok(latest) = &answers.latest {
                section {
                    (title(&html! { "Latest runs" }, &elsewhere.link("runs"), "All runs"))
                    @if latest.runs.is_empty() && latest.next_page_token.is_empty() {
                        div class="empty" {
                            p { @if params.is_all_namespaces() { "There are" } @else { "The namespace " (params.namespace()) " has" } " no runs yet." }
                            a class="button" href=(elsewhere.link("try")) { (icon("code")) "Write a workflow" }
                        }
                    } @else {
                        (table(&elsewhere, &latest.runs.iter().map(|run| Row::Run(0, run)).collect::<Vec<_>>(), &answers.waits))
                    }
                }
            }
            @if !schedules.is_empty() || !objectives.is_empty() {
                div class="now-side" {
                    @for (name, page, all, lines) in side {
                        @if !lines.is_empty() {
                            section {
                                (title(&html! { (name) }, &elsewhere.link(page), all))
                                ul class="card" { @for line in lines { li { (line) } } }
                            }
                        }
                    }
                }
            }
        }
    }
}

/// The schedules that fire next.
fn next_firings(params: &Params, answers: &Answers) -> Vec<Html> {
    fn next(state: &v1::ScheduleState) -> Option<(prost_types::Timestamp, &str)> {
        Some((state.next.first().filter(|_| state.pause.is_none())?.due_at?, &state.schedule.as_ref()?.metadata.as_ref()?.name))
    }
    let mut firings = Vec::new();
    for needs in chosen(params, answers.needs()) {
        let found = needs.schedules.iter().flat_map(|answer| &answer.schedules).filter_map(next);
        firings.extend(found.map(|(due, name)| (due, name, across::of_row(params, &needs.namespace))));
    }
    firings.sort_by_key(|(due, ..)| due.seconds);
    let line = |(due, name, own): &(_, &str, Params)| {
        html! { a href=(own.with("schedule", name).link("schedules")) { (across::tag(params, own)) (name) } (when(Some(due))) }
    };
    firings.iter().take(LISTED).map(line).collect()
}

/// The objectives of whose budgets least is left.
fn budgets(params: &Params, answers: &Answers) -> Vec<Html> {
    let left = |status: &v1::SloStatus| (status.budget.saturating_sub(status.bad) * 100).checked_div(status.budget).unwrap_or(100);
    let answered = chosen(params, answers.needs()).into_iter().flat_map(|needs| &needs.objectives);
    let mut objectives: Vec<_> = answered.flat_map(|answer| &answer.slos).collect();
    objectives.sort_by_key(|status| left(status));
    let line = |status: &v1::SloStatus| {
        let v1::Metadata { name, namespace, .. } = status.slo.as_ref().and_then(|slo| slo.metadata.clone()).unwrap_or_default();
        let own = across::of_row(params, &namespace);
        let tone = if status.spent { Tone::Bad } else { Tone::Good };
        html! {
            a href=(own.with("slo", &name).link("objectives")) { (across::tag(params, &own)) (name) }
            span class={ "share-bar " (tone.class()) } {
                b { (text::slo_left(status)) }
                svg aria-hidden="true" { rect width={ (left(status)) "%" } height="100%" rx="2" {} }
            }
        }
    };
    objectives.into_iter().take(LISTED).map(line).collect()
}

#[cfg(test)]
mod tests {
    use super::{
        super::tests::{no_needs, with},
        *,
    };

    #[test]
    fn the_next_starts_are_in_order_and_without_paused_schedules() {
        let schedule = |name: &str, seconds, is_paused: bool| v1::ScheduleState {
            schedule: Some(v1::Schedule { metadata: Some(v1::Metadata { name: name.into(), ..Default::default() }), ..Default::default() }),
            next: vec![v1::ScheduleTime { due_at: Some(prost_types::Timestamp { seconds, nanos: 0 }), ..Default::default() }],
            pause: is_paused.then(Default::default),
            ..Default::default()
        };
        let schedules = vec![schedule("weekly", 9, false), schedule("paused", 1, true), schedule("hourly", 5, false)];
        let answers = with(Needs { schedules: Ok(v1::ListSchedulesResponse { schedules, ..Default::default() }), ..no_needs("default") });
        let lines: Vec<_> = next_firings(&Params::default(), &answers).into_iter().map(Html::into_string).collect();
        assert!(lines.len() == 2 && lines[0].contains("hourly") && lines[1].contains("weekly"), "{lines:?}");
    }
}
