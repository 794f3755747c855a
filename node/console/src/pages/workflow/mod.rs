//! The page of a workflow.
//!
//! - `runs.rs`: reads its last runs. `trend.rs`: their durations and results over time. `grid.rs`: their steps.
//! - `related.rs`: its schedules, triggers and objectives.
//! - `definition.rs`: the definition as YAML. `versions.rs`: the versions and their differences.
//! - `templates.rs`: the page of the templates that workflows use.
//!
//! The parameter `name` names the workflow, and `version` one of its versions. Without it, the latest one is shown.

mod definition;
mod grid;
mod related;
pub(super) mod runs;
pub(crate) mod templates;
mod trend;
mod versions;

use axum::{
    http::StatusCode,
    response::{IntoResponse, Redirect, Response},
};
use maud::{Html, html};
use quorus_node_base::clock::{Clock as _, SystemClock};
use quorus_proto::v1::{self, Metadata, WorkflowVersion};
use quorus_text as text;
use quorus_views::report::Results;
use tonic::Status;

pub(super) use self::versions::differences;
use crate::{
    answer::{Page, Refusal, fingerprint},
    graph,
    offer::Permitted,
    params::Params,
    parts::{Fragment as _, Tone, badge, icon, missing, web_link, when},
    visitor::Visitor,
    zone,
};

/// The tabs: values of the parameter `tab`, and titles.
const TABS: [(&str, &str); 3] = [("", "Overview"), ("definition", "Definition"), ("versions", "Versions")];
/// The number of runs in the figures and charts.
const RUNS_MAX: u32 = 500;
/// The overview is requested again after this many seconds. It reads many runs, and each is an entry in the audit log.
const UPDATE_SECONDS: u32 = 10;
/// An overview is built again after this time even if no run has changed.
const OUTDATED_MS: i64 = 60_000;

/// Shows a workflow.
pub(crate) async fn page(visitor: Visitor, params: Params) -> Result<Response, Refusal> {
    if params.get("name").is_empty() {
        return Ok(Redirect::to(&params.elsewhere().link("workflows")).into_response());
    }
    let shown = read(&visitor, &params, number(&params, "version")?).await?;
    let latest = if params.get("version").is_empty() { shown.version } else { read(&visitor, &params, 0).await?.version };
    let head = head(&params, &shown, latest, Permitted::read(&visitor, &params).await);
    let (view, version) = match params.get("tab") {
        "definition" if params.get("format") == "yaml" => return Ok(definition::download(&shown)),
        "definition" => (definition::view(&params, &shown), None),
        "versions" => (versions::view(&visitor, &params, &shown).await?, None),
        _ => {
            let (runs, related) =
                tokio::join!(runs::last(&visitor, &params, params.get("name"), RUNS_MAX), related::view(&visitor, &params));
            let runs = runs?;
            let version = version_of(&visitor, &format!("{}{}", head.source(), related.source()), &runs);
            if visitor.has == version {
                return Ok(visitor.unchanged());
            }
            (overview(&visitor, &params, &shown, &runs, &related).await, Some(version))
        }
    };
    let page = Page::new(params.get("name"), html! { (head) (view) }).under("Workflows");
    Ok(visitor.show(&params, Page { version, ..page }))
}

/// The number of a version in a parameter. 0 if it is not given.
pub(super) fn number(params: &Params, name: &str) -> Result<u64, Refusal> {
    let wrong = || Refusal::new(StatusCode::BAD_REQUEST, format!("`{name}` must be the number of a version, such as 3."));
    if params.get(name).is_empty() { Ok(0) } else { params.number(name).ok_or_else(wrong) }
}

/// Reads a version of the workflow. 0 is the latest.
async fn read(visitor: &Visitor, params: &Params, version: u64) -> Result<WorkflowVersion, Status> {
    let request = v1::GetWorkflowRequest { namespace: params.namespace().to_owned(), name: params.get("name").to_owned(), version };
    Ok(visitor.api.workflows().get_workflow(request).await?.into_inner().workflow.unwrap_or_default())
}

/// The plan of a definition.
async fn plan(visitor: &Visitor, workflow: Option<v1::Workflow>) -> Result<v1::PlanWorkflowResponse, Status> {
    let definition = workflow.map(v1::plan_workflow_request::Definition::Workflow);
    let plan = visitor.api.workflows().plan_workflow(v1::PlanWorkflowRequest { definition, ..Default::default() }).await?.into_inner();
    match plan.problems.iter().find(|problem| !problem.warning) {
        Some(problem) => Err(Status::failed_precondition(format!("{}: {}", problem.path, problem.message))),
        None => Ok(plan),
    }
}

pub(super) fn metadata(version: &WorkflowVersion) -> Metadata {
    version.workflow.as_ref().and_then(|workflow| workflow.metadata.clone()).unwrap_or_default()
}

/// The parameters that name the workflow, without those of a tab.
fn of_workflow(params: &Params) -> Params {
    params.elsewhere().with("name", params.get("name"))
}

/// The ETag of an overview. It is known before the steps of runs are read.
fn version_of(visitor: &Visitor, other_parts: &str, runs: &[v1::Run]) -> String {
    let runs: Vec<_> = runs.iter().map(|run| (&run.run_uid, run.sequence)).collect();
    let period = SystemClock.now().0 / OUTDATED_MS;
    format!("\"{}\"", fingerprint(format!("{} {} {period} {other_parts} {runs:?}", visitor.name, zone::name()).as_bytes()))
}

fn head(params: &Params, shown: &WorkflowVersion, latest: u64, permitted: Permitted) -> Html {
    let metadata = metadata(shown);
    let named = params.elsewhere().with("workflow", &metadata.name);
    let to_tab = |tab: &str| of_workflow(params).with("version", params.get("version")).with("tab", tab).link("workflow");
    html! {
        // The graph is no live part. With another id, a new version replaces the whole page, and so the graph too.
        div id={ "workflow-head-" (shown.version) } class="workflow-head" data-live data-every=(UPDATE_SECONDS) {
            div class="heading" {
                h1 { (metadata.name) }
                a class="chip" href=(to_tab("versions")) { "version " (shown.version) }
                @if shown.paused.is_some() { (badge(Tone::Paused, "paused")) }
                @for (name, value) in &metadata.labels { bdi class="chip" { (name) "=" (value) } }
                div class="actions" {
                    a class="button" href=(runs::link(params, &metadata.name, "")) { (icon("list")) "Runs" }
                    @if shown.version == latest {
                        a class="button" href=(named.link("try")) { (icon("code")) "Edit" }
                    } @else {
                        a class="button" href=(named.with("version", &shown.version.to_string()).link("try")) { (icon("code")) "Edit version " (shown.version) }
                    }
                    @if permitted.start {
                        a class="button primary" href=(named.link("start")) {
                            (icon("play")) @if shown.version == latest { "Start a run" } @else { "Start the latest version (" (latest) ")" }
                        }
                    }
                }
            }
            p class="workflow-about" {
                @if !metadata.description.is_empty() { bdi { (metadata.description) } }
                @if !metadata.owner.is_empty() { span class="quiet" { "Owner: " bdi { (metadata.owner) } } }
                @if !metadata.runbook.is_empty() { span class="quiet" { "Runbook: " (web_link(&metadata.runbook)) } }
            }
            @if let Some(pause) = &shown.paused {
                p class="unsure" {
                    "Paused" @if !pause.reason.is_empty() { ": " bdi { (pause.reason) } } ". Runs that wait: " (shown.parked_runs) ". "
                    code { "quorus workflows resume " (metadata.name) (text::namespace_option(params.namespace())) } " lets them begin."
                }
            }
            nav class="tabs" aria-label="Views" {
                @for (tab, title) in TABS { a href=(to_tab(tab)) aria-current=[(params.get("tab") == tab).then_some("page")] { (title) } }
            }
        }
    }
}

/// `runs` are the last runs, the newest first.
async fn overview(visitor: &Visitor, params: &Params, shown: &WorkflowVersion, runs: &[v1::Run], related: &Html) -> Html {
    let all: Vec<_> = runs.iter().collect();
    let (plan, columns, pending) =
        tokio::join!(plan(visitor, shown.workflow.clone()), grid::read(visitor, runs), runs::pending(visitor, params, &all));
    let steps = plan.as_ref().map(|plan| plan.steps.as_slice()).unwrap_or_default();
    html! {
        div class="workflow-overview" {
            @if !runs.is_empty() { div id="workflow-facts" data-live { (figures(params, runs, &pending)) } }
            section id="workflow-graph" class="card" aria-label="Graph" {
                @match &plan {
                    Ok(plan) => {
                        (graph::plan(&plan.steps))
                        @if plan.steps_left_out > 0 { p class="unsure" { "The last " (plan.steps_left_out) " steps are not drawn." } }
                    }
                    Err(status) => (missing(status)),
                }
            }
            section id="workflow-grid" class="card" data-live { (grid::view(params, steps, &columns, &pending, runs.len())) }
            section id="workflow-related" class="card" data-live { (related) }
            @if !runs.is_empty() { div id="workflow-trend" class="columns" data-live { (trend::view(params, runs)) } }
        }
    }
}

fn figures(params: &Params, runs: &[v1::Run], pending: &v1::ListApprovalsResponse) -> Html {
    let (results, newest) = (Results::of(runs), &runs[0]);
    let took = |percent: usize| results.duration(percent).map_or_else(|| "–".to_owned(), text::span);
    let to_repaired = runs::link(params, params.get("name"), "repaired=true status=succeeded");
    let to_active = runs::link(params, params.get("name"), "status=open");
    html! {
        ul class="facts" {
            li { b { (runs::state_link(params, newest, pending)) } "last run, " (when(newest.started_at.as_ref())) }
            li {
                b { (results.success_text().as_deref().unwrap_or("–")) }
                "succeeded: " (results.good) " of the last " (results.counted())
                @if let Some(repaired) = results.repaired_text() { a class="repaired" href=(to_repaired) { (repaired) } }
            }
            li { b { (took(50)) } "median of successful runs" }
            li { b { (took(95)) } "95th percentile" }
            li { b { a href=(to_active) { (runs.iter().filter(|run| run.ended_at.is_none()).count()) } } "active, of the last " (runs.len()) }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_buttons_of_an_older_version_say_which_version_they_use() {
        let workflow = v1::Workflow { metadata: Some(Metadata { name: "shop".into(), ..Default::default() }), ..Default::default() };
        let shown = WorkflowVersion { version: 2, workflow: Some(workflow), ..Default::default() };
        let [latest, older] = [2, 3].map(|latest| head(&Params::parse("name=shop&version=2"), &shown, latest, Permitted::ALL).source());
        assert!(latest.contains("try?workflow=shop") && latest.contains("Start a run"), "{latest}");
        assert!(older.contains("try?version=2&amp;workflow=shop") && older.contains("Start the latest version (3)"), "{older}");
    }
}
