//! The last runs of a workflow, and figures about them. Dry runs and redrives are left out.

use maud::{Html, html};
use quorus_proto::v1::{self, ListApprovalsResponse, Run, RunStatus};
use quorus_views::report::{Outcome, is_whole_run};
use tonic::Status;

use crate::{
    chart::{ms, percentile, span},
    pages::{approvals, runs::state::State},
    params::Params,
    parts::{Tone, badge},
    visitor::Visitor,
    zone,
};

/// The largest number of API calls for the last runs of a workflow, and the size of those after the first.
const READS: usize = 5;
const LATER_PAGE: u32 = 1000;

/// Reads up to `count` runs, the newest first. The index of the workflow makes this independent of the number of runs.
pub(crate) async fn last(visitor: &Visitor, params: &Params, workflow: &str, count: u32) -> Result<Vec<Run>, Status> {
    let mut request = v1::ListRunsRequest {
        namespace: params.namespace().to_owned(),
        workflow: workflow.to_owned(),
        filter: "dry_run=false".to_owned(),
        page_size: count,
        ..v1::ListRunsRequest::default()
    };
    let mut runs = Vec::new();
    for _ in 0..READS {
        let page = visitor.api.runs().list_runs(request.clone()).await?.into_inner();
        runs.extend(page.runs.into_iter().filter(is_whole_run));
        if runs.len() >= count as usize || page.next_page_token.is_empty() {
            break;
        }
        (request.page_token, request.page_size) = (page.next_page_token, LATER_PAGE);
    }
    runs.truncate(count as usize);
    Ok(runs)
}

/// The pending approvals, if one of the runs can have any. If they can't be read, their runs are shown as running.
pub(crate) async fn pending(visitor: &Visitor, params: &Params, runs: &[&Run]) -> ListApprovalsResponse {
    let is_any_running = runs.iter().any(|run| run.status() == RunStatus::Running);
    if is_any_running { approvals::all(visitor, params).await.unwrap_or_default() } else { ListApprovalsResponse::default() }
}

/// The state of a run, as a link to it.
pub(crate) fn state_link(params: &Params, run: &Run, pending: &ListApprovalsResponse) -> Html {
    let state = State::of(run, pending);
    html! { a href=(params.to_run(&run.run_id, &run.run_uid).link("run")) title=(run.run_id) { (badge(state.tone(), &state.words())) } }
}

/// The address of the list of a workflow's runs. `more` are further conditions.
pub(crate) fn link(params: &Params, workflow: &str, more: &str) -> String {
    params.elsewhere().with("filter", format!("workflow={workflow} {more}").trim_end()).link("runs")
}

pub(super) fn started_ms(run: &Run) -> i64 {
    run.started_at.as_ref().map_or(0, ms)
}

/// `None` if the run has not ended, or was repaired: then most of its time is the wait for a person.
pub(super) fn took_ms(run: &Run) -> Option<i64> {
    Some((ms(run.ended_at.as_ref().filter(|_| !run.repaired)?) - started_ms(run)).max(0))
}

/// A run in a few words, for a mark in a chart.
pub(super) fn describe(run: &Run, state: State) -> String {
    let repaired = if run.repaired { " after a repair" } else { "" };
    let took = took_ms(run).map_or_else(|| repaired.to_owned(), |ms| format!(" in {}", span(ms)));
    format!("{}: {}{took}, started {}", run.run_id, state.words(), zone::time(run.started_at.as_ref()))
}

/// The duration of a bar with the whole height, and whether a run took longer. One slow run must not flatten all others.
pub(super) fn scale(durations_ms: impl Iterator<Item = i64> + Clone) -> (i64, bool) {
    let longest = durations_ms.clone().max().unwrap_or_default();
    let scale = percentile(durations_ms, 50).filter(|median| *median > 0).map_or(longest, |median| longest.min(4 * median));
    (scale, longest > scale)
}

/// A bar that leads to a run. It has the whole height if the run took at least `scale_ms`, and is an outline if it has not ended.
pub(super) fn bar(params: &Params, run: &Run, state: State, scale_ms: i64, is_tab_stop: bool) -> Html {
    let height = took_ms(run).map_or(100, |ms| (100 * ms / scale_ms.max(1)).clamp(12, 100));
    let tone = if Outcome::of(run) == Some(Outcome::Repaired) { Tone::Retrying } else { state.tone() };
    html! {
        a href=(params.to_run(&run.run_id, &run.run_uid).link("run")) tabindex=[(!is_tab_stop).then_some(-1)] title=(describe(run, state)) {
            svg class={ "run-bar " (tone.class()) @if run.ended_at.is_none() { " hollow" } } aria-hidden="true" {
                rect y={ (100 - height) "%" } width="100%" height={ (height) "%" } rx="2" {}
            }
        }
    }
}

/// A bar for each run, from the oldest to the newest. The keyboard skips them; the list of runs has the same links.
pub(crate) fn strip(params: &Params, runs: &[Run], pending: &ListApprovalsResponse) -> Html {
    let (scale_ms, _) = scale(runs.iter().filter_map(took_ms));
    html! {
        @if !runs.is_empty() {
            span class="run-strip" { @for run in runs.iter().rev() { (bar(params, run, State::of(run, pending), scale_ms, false)) } }
        }
    }
}

/// A run that started at a second and took some seconds.
#[cfg(test)]
pub(crate) fn example(at: i64, status: RunStatus, took: Option<i64>) -> Run {
    let time = |seconds: i64| crate::chart::timestamp(seconds * 1000);
    let (started_at, ended_at) = (Some(time(at)), took.map(|took| time(at + took)));
    Run { run_id: format!("r-{at}"), status: status.into(), started_at, ended_at, workflow_version: 1, ..Run::default() }
}
