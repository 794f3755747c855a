//! The last runs of a workflow by step: a column for each run, and a row for each step.

use std::collections::{HashMap, HashSet};

use futures::{StreamExt as _, stream};
use maud::{Html, html};
use quorus_engine::{KindName, RoleName};
use quorus_proto::v1::{self, PlannedStep, Run, StepState, StepStatus};
use quorus_text as text;
use tonic::{Request, Status, metadata::MetadataValue};

use super::runs::{bar, scale, took_ms};
use crate::{
    chart::{ms, percentile, span},
    graph::{Look, Rollback},
    pages::{run::rollback::Rollbacks, runs::state::State},
    params::Params,
    parts::{Tone, missing},
    visitor::Visitor,
};

/// The largest number of runs and of steps in the grid.
const COLUMNS_MAX: usize = 30;
const ROWS_MAX: usize = 60;
/// No further run is read once those before it have this many events. A node reads all items of a run for its steps.
const EVENTS_MAX: u64 = 100_000;
/// The number of requests at a time.
const AT_A_TIME: usize = 4;
/// The size limit of a response. The API leaves out large values, which the grid does not need.
const RESPONSE_BYTES: u32 = 1 << 20;

const LEGEND: [(Tone, &str); 11] = [
    (Tone::Good, "succeeded"),
    (Tone::Retrying, "retried"),
    (Tone::Unsure, "partly failed or undone"),
    (Tone::Bad, "failed"),
    (Tone::Undone, "undone"),
    (Tone::Busy, "running"),
    (Tone::Waiting, "waiting"),
    (Tone::Approval, "approval"),
    (Tone::Quiet, "cancelled"),
    (Tone::Skipped, "skipped"),
    (Tone::Pending, "not executed"),
];

/// A run, and its steps.
pub(super) type Column<'r> = (&'r Run, Result<Steps, Status>);

pub(super) struct Steps {
    by_id: HashMap<String, StepState>,
    rollbacks: Rollbacks,
}

impl Steps {
    fn new(states: impl IntoIterator<Item = StepState>, rollbacks: Rollbacks) -> Self {
        Self { by_id: states.into_iter().map(|state| (state.step.clone(), state)).collect(), rollbacks }
    }
}

/// Reads the steps of the newest of `runs`. The oldest is the first column.
pub(super) async fn read<'r>(visitor: &Visitor, runs: &'r [Run]) -> Vec<Column<'r>> {
    let runs = &runs[..readable(runs)];
    let requests: Vec<_> = runs.iter().rev().map(|run| steps(visitor, run)).collect();
    runs.iter().rev().zip(stream::iter(requests).buffered(AT_A_TIME).collect::<Vec<_>>().await).collect()
}

/// How many of the newest runs are read.
fn readable(runs: &[Run]) -> usize {
    let before = runs.iter().scan(0, |events, run| Some(std::mem::replace(events, *events + run.sequence)));
    before.take(COLUMNS_MAX).take_while(|events| *events < EVENTS_MAX).count()
}

async fn steps(visitor: &Visitor, run: &Run) -> Result<Steps, Status> {
    let mut request = Request::new(v1::GetRunRequest {
        namespace: run.namespace.clone(),
        run_id: run.run_id.clone(),
        run_uid: run.run_uid.clone(),
        consistency: v1::Consistency::Stale.into(),
        ..v1::GetRunRequest::default()
    });
    request.metadata_mut().insert(quorus_proto::MAX_MESSAGE_METADATA, MetadataValue::from(RESPONSE_BYTES));
    let run = visitor.api.runs().get_run(request).await?.into_inner().run.unwrap_or_default();
    let rollbacks = Rollbacks::read(visitor, &run).await;
    Ok(Steps::new(run.steps, rollbacks))
}

/// `all` is the number of runs from which the columns were taken.
pub(super) fn view(params: &Params, plan: &[PlannedStep], columns: &[Column<'_>], pending: &v1::ListApprovalsResponse, all: usize) -> Html {
    if columns.is_empty() {
        return html! { h2 { "Last runs" } p class="empty" { "This workflow has no runs yet." } };
    }
    let (rows, left_out) = rows(plan, columns);
    let (scale_ms, is_exceeded) = scale(columns.iter().filter_map(|(run, _)| took_ms(run)));
    let cells = rows.iter().flat_map(|step| columns.iter().filter_map(|column| Some(outcome(column, state(column, step)?))));
    let tones: Vec<_> = cells.map(|(tone, _)| tone).collect();
    let to_run = |run: &Run| params.to_run(&run.run_id, &run.run_uid);
    html! {
        h2 { "Last runs by step" span class="quiet" { "the newest at the right" } }
        table class="step-grid" {
            caption { "The state of each step in each of the last runs" }
            thead {
                tr {
                    th scope="col" { @if scale_ms > 0 { small title="The height of the highest bar" { @if is_exceeded { "≥ " } (span(scale_ms)) } } "Step" }
                    @for (run, _) in columns {
                        th scope="col" class="run" { (bar(params, run, State::of(run, pending), scale_ms, true)) }
                    }
                    th scope="col" { "Failed" }
                    th scope="col" { "Median" }
                }
            }
            tbody {
                @for step in rows {
                    @let states = || columns.iter().filter_map(|column| state(column, step));
                    @let failed = states().filter(|state| has_failure(state)).count();
                    @let unrepaired = columns.iter().filter(|column| !column.0.repaired).filter_map(|column| state(column, step));
                    @let succeeded = unrepaired.filter(|state| state.status() == StepStatus::Succeeded);
                    tr {
                        th.inner[!step.parent.is_empty()] scope="row" title=(step.step) { (step.step) }
                        @for column in columns {
                            td class="run" { @if let Some(state) = state(column, step) { (cell(&to_run(column.0), state, outcome(column, state))) } }
                        }
                        td class="bad" { @if failed > 0 { (failed) } }
                        td { (percentile(succeeded.filter_map(step_ms), 50).map(span).unwrap_or_default()) }
                    }
                }
            }
        }
        ul class="chart-legend" aria-label="Legend" {
            @for (tone, words) in LEGEND.into_iter().filter(|(tone, _)| tones.contains(tone)) {
                li { span class={ "step-cell " (look(tone)) } { (mark(tone)) } (words) }
            }
        }
        p class="quiet too-narrow" { "A wider window shows more runs." }
        @if left_out > 0 { p class="quiet" { "Left out: " (text::plural(left_out, "step")) ". Those that failed are kept first." } }
        @if columns.len() < all.min(COLUMNS_MAX) { p class="quiet" { "These runs are very large, so older ones are left out." } }
        @if let Some(status) = columns.iter().find_map(|(_, steps)| steps.as_ref().err()) { (missing(status)) }
    }
}

fn state<'c>(column: &'c Column<'_>, step: &PlannedStep) -> Option<&'c StepState> {
    column.1.as_ref().ok()?.by_id.get(&step.step)
}

/// The steps that have a row, and how many more there are. The row of a loop stands for the steps in it.
fn rows<'p>(plan: &'p [PlannedStep], columns: &[Column<'_>]) -> (Vec<&'p PlannedStep>, usize) {
    let is_own = |step: &&PlannedStep| step.role == RoleName::Body || step.role == RoleName::Finally;
    let mut rows: Vec<_> = plan.iter().filter(is_own).filter(|step| columns.iter().any(|column| state(column, step).is_some())).collect();
    let left_out = rows.len().saturating_sub(ROWS_MAX);
    let mut by_failure = rows.clone();
    by_failure.sort_by_cached_key(|step| !columns.iter().filter_map(|column| state(column, step)).any(has_failure));
    let kept: HashSet<_> = by_failure.iter().take(ROWS_MAX).map(|step| &step.step).collect();
    rows.retain(|step| kept.contains(&step.step));
    (rows, left_out)
}

fn failed_items(state: &StepState) -> u32 {
    state.scope.as_ref().filter(|_| state.kind != KindName::Group).map_or(0, |scope| scope.failed)
}

fn has_failure(state: &StepState) -> bool {
    state.status() == StepStatus::Failed || failed_items(state) > 0
}

/// The time from when a step was ready until its end.
fn step_ms(state: &StepState) -> Option<i64> {
    Some(ms(state.ended_at.as_ref()?) - ms(state.ready_at.as_ref()?))
}

/// The tone and the words for the state of a step.
fn outcome(column: &Column<'_>, state: &StepState) -> (Tone, String) {
    let rollback = column.1.as_ref().map(|steps| steps.rollbacks.of(&state.step)).unwrap_or_default();
    let Look { tone, words } = Look::of(state, rollback);
    match state.status() {
        _ if rollback != Rollback::None => (tone, words),
        StepStatus::Succeeded if failed_items(state) > 0 => {
            (Tone::Unsure, format!("{} failed", text::plural(failed_items(state) as usize, "item")))
        }
        StepStatus::Succeeded if quorus_text::tries(state) > 1 => (Tone::Retrying, format!("succeeded in attempt {}", state.attempt)),
        _ => (tone, words),
    }
}

/// The classes of a cell.
fn look(tone: Tone) -> &'static str {
    if matches!(tone, Tone::Pending | Tone::Skipped) { "soft hollow" } else { tone.class() }
}

/// The usual states have no icon, so that the others stand out.
fn mark(tone: Tone) -> Html {
    html! { @if !matches!(tone, Tone::Good | Tone::Pending) { (tone.icon()) } }
}

/// The keyboard skips cells. It reaches a run through the head of its column.
fn cell(run: &Params, state: &StepState, (tone, words): (Tone, String)) -> Html {
    let took = step_ms(state).filter(|_| state.status() != StepStatus::Skipped).map(|ms| format!(", {}", span(ms))).unwrap_or_default();
    html! {
        a class={ "step-cell " (look(tone)) } href=(run.with("step", &state.step).link("run")) tabindex="-1"
            title={ (state.step) " in " (run.get("id")) ": " (words) (took) } { (mark(tone)) }
    }
}

#[cfg(test)]
mod tests {
    use super::{super::runs::example, *};

    fn planned(step: &str) -> PlannedStep {
        PlannedStep { step: step.into(), role: "body".into(), ..PlannedStep::default() }
    }

    fn done(step: &str, status: StepStatus) -> StepState {
        StepState { step: step.into(), status: status.into(), ..StepState::default() }
    }

    fn column(run: &Run, states: impl IntoIterator<Item = StepState>) -> Column<'_> {
        let whole = Run { steps: states.into_iter().collect(), ..run.clone() };
        let rollbacks = Rollbacks::new(&whole, &[], &[]);
        (run, Ok(Steps::new(whole.steps, rollbacks)))
    }

    #[test]
    fn a_success_that_was_undone_retried_or_partial_is_not_green() {
        let good = |step| done(step, StepStatus::Succeeded);
        let states = [
            StepState { compensation: v1::CompensationState::Completed.into(), ..good("migrate") },
            StepState { attempt: 3, ..good("test") },
            StepState { scope: Some(v1::ScopeCounts { failed: 3, ..Default::default() }), ..good("hosts") },
            done("promote", StepStatus::Cancelled),
        ];
        let (run, plan) = (example(1, v1::RunStatus::Failed, Some(5)), ["migrate", "test", "hosts", "scan", "promote"].map(planned));
        let columns = [column(&run, states), (&run, Err(Status::unavailable("no leader")))];
        let text = view(&Params::default(), &plan, &columns, &v1::ListApprovalsResponse::default(), 2).into_string();
        for part in [
            "migrate in r-1: undone",
            "test in r-1: succeeded in attempt 3",
            "hosts in r-1: 3 items failed",
            "promote in r-1: not executed",
            "run?id=r-1&amp;step=hosts",
            "no leader",
        ] {
            assert!(text.contains(part), "{part} is not in {text}");
        }
        assert!(!text.contains("<a class=\"step-cell good") && !text.contains("scan"), "{text}");
    }

    #[test]
    fn a_loop_that_was_partly_undone_is_not_green() {
        let (run, plan) = crate::pages::run::testing::partly_undone();
        let columns = [(&run, Ok(Steps::new(run.steps.clone(), Rollbacks::new(&run, &plan, &[]))))];
        let text = view(&Params::default(), &plan, &columns, &v1::ListApprovalsResponse::default(), 1).into_string();
        assert!(text.contains(": not fully undone") && !text.contains("step-cell good"), "{text}");
    }

    #[test]
    fn a_large_plan_keeps_the_steps_that_failed() {
        let plan: Vec<_> = (0..1000).map(|index| planned(&format!("s{index}"))).collect();
        let status = |step: &str| if step == "s900" { StepStatus::Failed } else { StepStatus::Succeeded };
        let run = Run::default();
        let (rows, left_out) = rows(&plan, &[column(&run, plan.iter().map(|step| done(&step.step, status(&step.step))))]);
        assert_eq!((rows.len(), rows[0].step.as_str(), rows[ROWS_MAX - 1].step.as_str(), left_out), (ROWS_MAX, "s0", "s900", 940));
    }

    #[test]
    fn fewer_runs_are_read_if_they_are_large() {
        let of = |sequence| readable(&vec![Run { sequence, ..Run::default() }; 500]);
        assert_eq!([of(50), of(60_000), of(1_000_000)], [COLUMNS_MAX, 2, 1]);
    }
}
