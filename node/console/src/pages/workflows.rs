//! The list of workflows, each with the results of its last runs.

use axum::response::Response;
use maud::{Html, html};
use quorus_proto::v1;
use quorus_text as text;
use quorus_views::report::Results;
use tonic::Status;

use super::{
    across,
    workflow::{metadata, runs},
};
use crate::{
    answer::{Page, Refusal},
    offer::Permitted,
    params::Params,
    parts::{Tone, badge, heading, icon, missing, pages, plain, table, when},
    visitor::Visitor,
};

/// The number of workflows on a page, and of the runs that are read for each.
const WORKFLOWS: u32 = 50;
const RUNS: u32 = 20;
/// The page is requested again after this many seconds.
const UPDATE_SECONDS: u32 = 5;
/// Longest description of a workflow in the list, in characters.
const TEXT_MAX: usize = 100;

/// Shows the latest version of each workflow.
pub(crate) async fn page(visitor: Visitor, params: Params) -> Result<Response, Refusal> {
    let list = |namespace, page_size, page_token| {
        let mut workflows = visitor.api.workflows();
        async move {
            let page = workflows.list_workflows(v1::ListWorkflowsRequest { namespace, page_size, page_token }).await?.into_inner();
            Ok((page.workflows, page.next_page_token))
        }
    };
    let (workflows, next_page_token) = across::page(&visitor, &params, (WORKFLOWS, params.get("page")), list).await?;
    let names: Vec<_> = workflows.iter().map(metadata).map(|about| (across::of_row(&params, &about.namespace), about.name)).collect();
    let reads: Vec<_> = names.iter().map(|(own, name)| runs::last(&visitor, own, name, RUNS)).collect();
    let (runs, answer) = (across::all(reads).await, v1::ListWorkflowsResponse { workflows, next_page_token });
    let pending = runs::pending(&visitor, &params, &runs.iter().flatten().flatten().collect::<Vec<_>>()).await;
    Ok(visitor.show(&params, Page::new("Workflows", body(&params, &answer, &runs, &pending, Permitted::read(&visitor, &params).await))))
}

/// `runs` has the last runs of each workflow.
fn body(
    params: &Params,
    answer: &v1::ListWorkflowsResponse,
    runs: &[Result<Vec<v1::Run>, Status>],
    pending: &v1::ListApprovalsResponse,
    permitted: Permitted,
) -> Html {
    let next = answer.next_page_token.as_str();
    let rows: Vec<_> = answer.workflows.iter().zip(runs).map(|(workflow, runs)| row(params, workflow, runs, pending, permitted)).collect();
    html! {
        (heading("Workflows", &html! { a class="button" href=(params.elsewhere().link("try")) { (icon("plus")) "New workflow" } }))
        div id="workflows" data-live data-every=(UPDATE_SECONDS) {
            @if rows.is_empty() {
                p class="empty" { "There are no workflows in " (across::place(params)) ". " code { "quorus apply -f FILE" } " adds one." }
            } @else {
                (table("Workflows", &["Workflow", "Last run", &format!("Last {RUNS} runs"), "Success rate", "Median", "Version", "Actions"], &rows))
            }
            (pages(params, ("workflows", "page"), next, ("First", "More")))
        }
    }
}

fn row(
    params: &Params,
    version: &v1::WorkflowVersion,
    runs: &Result<Vec<v1::Run>, Status>,
    pending: &v1::ListApprovalsResponse,
    permitted: Permitted,
) -> Vec<Html> {
    let (metadata, known) = (metadata(version), runs.as_deref().unwrap_or_default());
    let (name, results, own) = (&metadata.name, Results::of(known), across::of_row(params, &metadata.namespace));
    let (tag, params) = (across::tag(params, &own), &own);
    let last = match runs.as_deref() {
        Ok([]) => html! { span class="quiet" { "none" } },
        Ok([run, ..]) => html! { (runs::state_link(params, run, pending)) " " span class="quiet" { (when(run.started_at.as_ref())) } },
        Err(status) => missing(status),
    };
    vec![
        html! {
            (tag) a href=(params.elsewhere().with("name", name).link("workflow")) { (name) }
            @if version.paused.is_some() { " " (badge(Tone::Paused, "paused")) }
            bdi class="quiet" { (text::brief(&metadata.description, TEXT_MAX)) }
        },
        last,
        runs::strip(params, known, pending),
        html! {
            @if !known.is_empty() { (results.success_text().as_deref().unwrap_or("–")) }
            @if let Some(repaired) = results.repaired_text() { " " span class="unsure" { (repaired) } }
        },
        plain(&results.duration(50).map(text::span).unwrap_or_default()),
        html! { (version.version) },
        html! {
            span class="actions" {
                a class="button small" href=(runs::link(params, name, "")) aria-label={ "Runs of " (name) } { "Runs" }
                @if permitted.start {
                    a class="button small" href=(params.elsewhere().with("workflow", name).link("start")) aria-label={ "Start " (name) } {
                        (icon("play")) "Start"
                    }
                }
            }
        },
    ]
}

#[cfg(test)]
mod tests {
    use quorus_proto::v1::RunStatus;

    use super::*;

    #[test]
    fn each_workflow_has_its_last_results_and_leads_to_its_page() {
        let metadata = v1::Metadata { name: "failover".into(), description: "<b>".into(), ..v1::Metadata::default() };
        let workflow = Some(v1::Workflow { metadata: Some(metadata), ..v1::Workflow::default() });
        let version = v1::WorkflowVersion { workflow, version: 3, ..v1::WorkflowVersion::default() };
        let answer = v1::ListWorkflowsResponse { workflows: vec![version; 2], next_page_token: "g".into() };
        let last = vec![runs::example(2, RunStatus::Failed, Some(1)), runs::example(1, RunStatus::Succeeded, Some(4))];
        let runs = [Ok(last), Err(Status::unavailable("no leader"))];
        let text =
            body(&Params::parse("namespace=shop"), &answer, &runs, &v1::ListApprovalsResponse::default(), Permitted::ALL).into_string();
        for part in [
            "workflow?name=failover&amp;namespace=shop",
            "start?namespace=shop&amp;workflow=failover",
            "workflows?namespace=shop&amp;page=g",
            "filter=workflow%3Dfailover",
            "&lt;b&gt;",
            "r-2: failed in 1.0s",
            ">50%<",
            ">4.0s<",
            "no leader",
        ] {
            assert!(text.contains(part), "{part} is not in {text}");
        }
    }
}
