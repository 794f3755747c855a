//! The last runs of a workflow, and figures about them. Dry runs don't count.

use maud::{Markup, html};
use quorus_proto::v1::{self, ListApprovalsResponse, Run, RunStatus};
use quorus_spec::text;
use tonic::Status;

use crate::{
    chart::{ms, percentile, span},
    pages::{approvals, runs::state::State},
    params::Params,
    parts::badge,
    visitor::Visitor,
};

/// Reads up to `count` runs, the newest first. The index of the workflow makes this independent of the number of runs.
pub(crate) async fn last(visitor: &Visitor, params: &Params, workflow: &str, count: u32) -> Result<Vec<Run>, Status> {
    let request = v1::ListRunsRequest {
        namespace: params.namespace().to_owned(),
        workflow: workflow.to_owned(),
        filter: "dry_run=false".to_owned(),
        page_size: count,
        ..v1::ListRunsRequest::default()
    };
    Ok(visitor.api.runs().list_runs(request).await?.into_inner().runs)
}

/// The pending approvals, if one of the runs can have any. If they can't be read, their runs are shown as running.
pub(crate) async fn pending(visitor: &Visitor, params: &Params, runs: &[&Run]) -> ListApprovalsResponse {
    let is_any_running = runs.iter().any(|run| run.status() == RunStatus::Running);
    if is_any_running { approvals::all(visitor, params).await.unwrap_or_default() } else { ListApprovalsResponse::default() }
}

/// The state of a run, as a link to it.
pub(crate) fn state_link(params: &Params, run: &Run, pending: &ListApprovalsResponse) -> Markup {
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

/// `None` if the run has not ended.
pub(super) fn took_ms(run: &Run) -> Option<i64> {
    Some((ms(run.ended_at.as_ref()?) - started_ms(run)).max(0))
}

/// A run in a few words, for a mark in a chart.
pub(super) fn describe(run: &Run, state: State) -> String {
    let took = took_ms(run).map(|ms| format!(" in {}", span(ms))).unwrap_or_default();
    format!("{}: {}{took}, started {}", run.run_id, state.words(), text::time(run.started_at.as_ref()))
}

/// The duration of a bar with the whole height, and whether a run took longer. One slow run must not flatten all others.
pub(super) fn scale(durations_ms: impl Iterator<Item = i64> + Clone) -> (i64, bool) {
    let longest = durations_ms.clone().max().unwrap_or_default();
    let scale = percentile(durations_ms, 50).filter(|median| *median > 0).map_or(longest, |median| longest.min(4 * median));
    (scale, longest > scale)
}

/// A bar that leads to a run. It has the whole height if the run took at least `scale_ms`, and is an outline if it has not ended.
pub(super) fn bar(params: &Params, run: &Run, state: State, scale_ms: i64, is_tab_stop: bool) -> Markup {
    let height = took_ms(run).map_or(100, |ms| (100 * ms / scale_ms.max(1)).clamp(12, 100));
    html! {
        a href=(params.to_run(&run.run_id, &run.run_uid).link("run")) tabindex=[(!is_tab_stop).then_some(-1)] title=(describe(run, state)) {
            svg class={ "run-bar " (state.tone().class()) @if run.ended_at.is_none() { " hollow" } } aria-hidden="true" {
                rect y={ (100 - height) "%" } width="100%" height={ (height) "%" } rx="2" {}
            }
        }
    }
}

/// A bar for each run, from the oldest to the newest. The keyboard skips them; the list of runs has the same links.
pub(crate) fn strip(params: &Params, runs: &[Run], pending: &ListApprovalsResponse) -> Markup {
    let (scale_ms, _) = scale(runs.iter().filter_map(took_ms));
    html! {
        @if !runs.is_empty() {
            span class="run-strip" { @for run in runs.iter().rev() { (bar(params, run, State::of(run, pending), scale_ms, false)) } }
        }
    }
}

/// Figures about some runs.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Summary {
    pub(super) succeeded: usize,
    /// The runs that succeeded, failed, were terminated or need attention. As for objectives, cancelled ones don't count.
    pub(super) decided: usize,
    pub(super) active: usize,
    /// Of the runs that succeeded.
    pub(crate) median_ms: Option<i64>,
    pub(super) p95_ms: Option<i64>,
}

impl Summary {
    pub(crate) fn of(runs: &[Run]) -> Self {
        let succeeded = || runs.iter().filter(|run| run.status() == RunStatus::Succeeded);
        let is_bad = |run: &&Run| matches!(run.status(), RunStatus::Failed | RunStatus::Terminated | RunStatus::NeedsAttention);
        Self {
            succeeded: succeeded().count(),
            decided: succeeded().count() + runs.iter().filter(is_bad).count(),
            active: runs.iter().filter(|run| run.ended_at.is_none()).count(),
            median_ms: percentile(succeeded().filter_map(took_ms), 50),
            p95_ms: percentile(succeeded().filter_map(took_ms), 95),
        }
    }

    /// The share of runs that succeeded. It is rounded down, so only runs without any failure have 100%.
    pub(crate) fn success(&self) -> String {
        (self.succeeded * 100).checked_div(self.decided).map_or_else(|| "–".to_owned(), |share| format!("{share}%"))
    }
}

/// A run that started at a second and took some seconds.
#[cfg(test)]
pub(crate) fn example(at: i64, status: RunStatus, took: Option<i64>) -> Run {
    let time = |seconds: i64| crate::chart::timestamp(seconds * 1000);
    let (started_at, ended_at) = (Some(time(at)), took.map(|took| time(at + took)));
    Run { run_id: format!("r-{at}"), status: status.into(), started_at, ended_at, workflow_version: 1, ..Run::default() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cancelled_and_active_runs_do_not_count_for_success() {
        let mut runs: Vec<_> = (1..=299).map(|at| example(at, RunStatus::Succeeded, Some(at))).collect();
        runs.extend([
            example(0, RunStatus::Failed, Some(900)),
            example(0, RunStatus::Cancelled, Some(1)),
            example(0, RunStatus::Running, None),
        ]);
        let summary = Summary::of(&runs);
        assert_eq!(summary, Summary { succeeded: 299, decided: 300, active: 1, median_ms: Some(150_000), p95_ms: Some(285_000) });
        assert_eq!((summary.success().as_str(), Summary::of(&[]).success().as_str()), ("99%", "–"));
    }
}
