//! The page of workflows, from which runs are started.

use axum::response::Response;
use maud::{Markup, html};
use quorus_proto::v1;
use quorus_spec::text;

use crate::{
    answer::{Page, Refusal},
    params::Params,
    parts::{Tone, badge, block, plain, table, when},
    visitor::Visitor,
};

/// The number of workflows on a page.
const WORKFLOWS: u32 = 100;
/// Longest description of a workflow in the list, in characters.
const TEXT_MAX: usize = 120;

/// Shows the latest version of each workflow.
pub(crate) async fn page(visitor: Visitor, params: Params) -> Result<Response, Refusal> {
    let request = v1::ListWorkflowsRequest {
        namespace: params.namespace().to_owned(),
        page_size: WORKFLOWS,
        page_token: params.get("page").to_owned(),
    };
    let answer = visitor.api.workflows().list_workflows(request).await?.into_inner();
    Ok(visitor.show(&params, Page::new("Workflows", body(&params, &answer))))
}

fn body(params: &Params, answer: &v1::ListWorkflowsResponse) -> Markup {
    let next = answer.next_page_token.as_str();
    let rows: Vec<_> = answer.workflows.iter().map(|workflow| row(params, workflow)).collect();
    let list = html! {
        @if rows.is_empty() {
            p { "There are no workflows in the namespace " (params.namespace()) ". " code { "quorus apply -f FILE" } " adds one." }
        } @else {
            (table("Workflows", &["Workflow", "What it is for", "Version", "Applied", "State", "Runs"], &rows))
        }
        p class="pages" { @if !next.is_empty() { a href=(params.with("page", next).link("workflows")) rel="next" { "More" } } }
    };
    html! {
        h1 { "Workflows" }
        p { "Choose one to start a run of it." }
        (block("workflows", "By name", &list))
    }
}

fn row(params: &Params, version: &v1::WorkflowVersion) -> Vec<Markup> {
    let metadata = version.workflow.clone().unwrap_or_default().metadata.unwrap_or_default();
    let (start, runs) = (params.elsewhere().with("workflow", &metadata.name), format!("workflow={}", metadata.name));
    vec![
        html! { a href=(start.link("start")) { (metadata.name) } },
        plain(&text::cut(&metadata.description, TEXT_MAX)),
        html! { (version.version) },
        when(version.applied_at.as_ref()),
        if version.paused.is_some() { badge(Tone::Unsure, "paused") } else { Markup::default() },
        html! { a href=(params.elsewhere().with("filter", &runs).link("runs")) { "find" } },
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_workflow_leads_to_its_form() {
        let metadata = v1::Metadata { name: "failover".into(), description: "<b>".into(), ..v1::Metadata::default() };
        let workflow = Some(v1::Workflow { metadata: Some(metadata), ..v1::Workflow::default() });
        let version = v1::WorkflowVersion { workflow, version: 3, ..v1::WorkflowVersion::default() };
        let answer = v1::ListWorkflowsResponse { workflows: vec![version], next_page_token: "g".into() };
        let text = body(&Params::parse("namespace=shop"), &answer).into_string();
        for part in
            ["start?namespace=shop&amp;workflow=failover", "workflows?namespace=shop&amp;page=g", "&lt;b&gt;", "filter=workflow%3Dfailover"]
        {
            assert!(text.contains(part), "{part} is not in {text}");
        }
    }
}
