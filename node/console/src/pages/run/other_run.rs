//! The tab that compares a run with another one: the one in the parameter `with`, or else the last good one.

use maud::{Html, html};
use quorus_proto::{REFERENCE_ENCODING, v1};
use quorus_text as text;
use quorus_views::{
    comparison::{Comparison, LastGood, Side, Step, Values, last_good},
    states,
};
use tonic::{Code, Response, Status};

use super::{Subject, data, definition::Definition, head, of_run, panel::Context, to_step, whole};
use crate::{
    graph::Look,
    offer::sentence,
    params::Params,
    parts::{Tone, badge, duration, missing, moment, plain, table, with_code},
    visitor::Visitor,
};

/// The largest number of calls that look for the last good run.
const READS: usize = 20;
/// The largest number of large values that are fetched for each run.
const LARGE_MAX: usize = 8;
/// The largest numbers of steps in the table, and of steps whose outputs are shown.
const STEPS_MAX: usize = 200;
const OUTPUTS_MAX: usize = 20;

/// The link that a failed run offers.
pub(super) fn link(params: &Params) -> Html {
    html! { a class="button small" data-swap href=(of_run(params).with("tab", "compare").link("run")) { "Compare with the last good run" } }
}

pub(super) async fn view(visitor: &Visitor, context: &Context<'_>) -> Html {
    let Context { params, run, .. } = *context;
    let asked = params.get("with").trim();
    let content = match other(visitor, run, asked).await {
        Ok(Some(other)) => {
            let subject = Subject { namespace: &other.namespace, run_id: &other.run_id, run_uid: other.run_uid.clone() };
            let plan = Definition::steps_for_states(visitor, &subject, &other).await;
            let (run, other) = tokio::join!(with_values(visitor, run.clone()), with_values(visitor, other));
            show(params, [&run, &other], &Comparison::of((&run, context.plan()), (&other, &plan)))
        }
        Ok(None) => html! { p { "No earlier run of " (run.workflow) " has succeeded. Enter the id of another run." } },
        Err(status) if matches!(status.code(), Code::NotFound | Code::InvalidArgument) => {
            html! { p class="refusal" { (status.message()) } }
        }
        Err(status) => missing(&status),
    };
    html! {
        form class="choose" action="run" {
            @for (name, value) in params.except(&["with"]) { input type="hidden" name=(name) value=(value); }
            label for="with" { "Compare with" }
            input id="with" name="with" value=(asked) placeholder="the last good run" autocomplete="off" spellcheck="false";
            button { "Compare" }
        }
        (content)
    }
}

async fn other(visitor: &Visitor, run: &v1::Run, asked: &str) -> Result<Option<v1::Run>, Status> {
    let (run_id, run_uid) = if asked.is_empty() {
        let list = |request: v1::ListRunsRequest| async move { visitor.api.runs().list_runs(request).await.map(Response::into_inner) };
        match last_good(run, READS, list).await? {
            LastGood::Found { run_id, run_uid } => (run_id, run_uid),
            LastGood::Missing => return Ok(None),
            LastGood::NotReached => {
                return Err(Status::not_found("No good run is among the runs just before this one. Enter the id of an older one."));
            }
        }
    } else {
        (asked.to_owned(), String::new())
    };
    whole(visitor, &Subject { namespace: &run.namespace, run_id: &run_id, run_uid }).await.map(Some)
}

async fn with_values(visitor: &Visitor, mut run: v1::Run) -> v1::Run {
    let mut large = Vec::new();
    for value in [&mut run.input, &mut run.output].into_iter().chain(run.steps.iter_mut().map(|step| &mut step.output)) {
        if value.as_ref().is_some_and(|value| value.encoding == REFERENCE_ENCODING) && large.len() < LARGE_MAX {
            large.push(value);
        }
    }
    for value in large {
        *value = data::resolved(visitor, value.as_ref()).await;
    }
    run
}

fn show(params: &Params, runs: [&v1::Run; 2], comparison: &Comparison) -> Html {
    let findings = comparison.findings();
    let outputs: Vec<_> = comparison.steps.iter().filter(|step| step.output.differ()).collect();
    html! {
        div class="findings" {
            @for (words, step, how) in &findings { p { (words) " " (step_link(params, runs, step)) ": " bdi { (how) } "." } }
            @if findings.is_empty() { p { "No step differs in its result or its output." } }
            @for obstacle in comparison.obstacles() { p class="unsure" { (with_code(&sentence(obstacle.words()))) } }
        }
        (table("The two runs", &["What", "This run", "Other run"], &facts(params, runs)))
        h2 { "Input" }
        (values("Differences of the input", &comparison.input))
        h2 { "Steps" }
        (steps(params, runs, comparison))
        @for step in outputs.iter().take(OUTPUTS_MAX) {
            h2 { "Output of " bdi { (step.name()) } }
            (values(&format!("Differences of the output of {}", step.step), &step.output))
        }
        @if outputs.len() > OUTPUTS_MAX { (left_out(&format!("{} more outputs differ", outputs.len() - OUTPUTS_MAX))) }
        @if runs.iter().any(|run| run.output.is_some()) {
            h2 { "Output of the run" }
            (values("Differences of the output of the run", &comparison.output))
        }
    }
}

fn facts(params: &Params, runs: [&v1::Run; 2]) -> Vec<Vec<Html>> {
    let [run, other] = runs;
    let row = |name: &str, cell: &dyn Fn(&v1::Run) -> Html| vec![plain(name), cell(run), cell(other)];
    let versions = params.elsewhere().with("name", &run.workflow).with("tab", "versions");
    let versions = versions.with("from", &other.workflow_version.to_string()).with("version", &run.workflow_version.to_string());
    let has_other_version = run.workflow == other.workflow && run.workflow_version != other.workflow_version;
    vec![
        row("Run", &|one| html! { a href=(params.to_run(&one.run_id, &one.run_uid).link("run")) { (one.run_id) } }),
        row("State", &|one| {
            let (tone, words) = head::state(one);
            badge(tone, &words)
        }),
        row("Version", &|one| {
            html! {
                (one.workflow) " v" (one.workflow_version)
                @if has_other_version && one.run_uid == run.run_uid { ", " a href=(versions.link("workflow")) { "changes of the definition" } }
            }
        }),
        row("Started", &|one| moment(one.started_at.as_ref())),
        row("Took", &|one| duration(one.started_at.as_ref(), one.ended_at.as_ref())),
    ]
}

fn listed<'r>(run: &'r v1::Run, step: &Step) -> Option<&'r v1::StepState> {
    run.steps.iter().find(|state| state.step == step.step)
}

/// A link that selects the step. If only the other run has it, the link leads to that run.
fn step_link(params: &Params, [run, other]: [&v1::Run; 2], step: &Step) -> Html {
    let is_here = listed(run, step).is_some();
    let address = to_step(&if is_here { params.clone() } else { params.to_run(&other.run_id, &other.run_uid) }, &step.step);
    html! { a data-swap[is_here] href=(address) { bdi { (step.name()) } } }
}

fn steps(params: &Params, runs: [&v1::Run; 2], comparison: &Comparison) -> Html {
    let is_cut = comparison.steps.len() > STEPS_MAX;
    let shown = comparison.steps.iter().filter(|step| !is_cut || step.differs_in.is_some() || step.slower).take(STEPS_MAX);
    let side = |run: &v1::Run, step: &Step, side: &Side| {
        let tone = listed(run, step).map_or(Tone::Quiet, |state| Look::of(state, side.rollback).tone);
        html! {
            (badge(tone, &side.state)) " " span class="quiet" { (side.took()) }
            @if !side.detail.is_empty() { div class="quiet" { bdi { (side.detail) } } }
        }
    };
    let row = |step: &Step| {
        let notes = step.notes();
        let notes = html! { @if !notes.is_empty() { strong { (notes) } } };
        vec![step_link(params, runs, step), side(runs[0], step, &step.run), side(runs[1], step, &step.other), notes]
    };
    let rows: Vec<_> = shown.map(row).collect();
    html! {
        (table("The steps of both runs", &["Step", "This run", "Other run", "Differs"], &rows))
        @if is_cut { (left_out(&format!("Of {}, {} that differ are shown", text::plural(comparison.steps.len(), "step"), rows.len()))) }
        @if runs.iter().flat_map(|run| &run.steps).any(|step| states::is_loop(&step.kind)) {
            p class="quiet" { "Items are matched by position. Those that succeeded in both runs are compared by the output of their loop." }
        }
    }
}

fn left_out(what: &str) -> Html {
    html! { p class="quiet" { (what) ". " code { "quorus runs compare" } " prints all." } }
}

fn values(caption: &str, values: &Values) -> Html {
    let value =
        |text: &Option<String>| html! { @if let Some(text) = text { samp { bdi { (text) } } } @else { span class="quiet" { "none" } } };
    let place = |path: &str| html! { @if path.is_empty() { "whole value" } @else { samp { bdi { (path) } } } };
    let rows: Vec<_> = values.differences.iter().map(|one| vec![place(&one.path), value(&one.run), value(&one.other)]).collect();
    html! {
        @if values.differ() { (table(caption, &["Field", "This run", "Other run"], &rows)) }
        @if values.left_out > 0 { p class="quiet" { (values.left_out) " more fields differ." } }
        @if !values.not_compared.is_empty() { p class="quiet" { "Not all of it could be compared." } }
        @else if !values.differ() { p class="quiet" { "The same." } }
    }
}
