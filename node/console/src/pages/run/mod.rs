//! The page about a run. It has a head, and below it a view of the run beside the panel of one step.
//!
//! - The head: `head.rs`. `story.rs` says what has happened, `undone.rs` what was undone, and `comparison.rs` what earlier
//!   runs tell. `family.rs` adds up what its children have used.
//! - The views: `graph.rs` and `items.rs`, `timeline/`, `steps.rs`, `history.rs`, `logs.rs`, `data.rs` and `other_run.rs`.
//! - The panel: `panel.rs`, `sections.rs` and `journal.rs`. `selection.rs` chooses its step, and `trace.rs` finds the step's events.
//! - For all parts: `definition.rs` has the plan, and `rollback.rs` how far each step is undone.
//! - `ansi.rs`: the colours in log lines. `version.rs`: finds out cheaply whether the browser has the current page.
//!
//! `approval.rs` is a page of its own, about one approval.
//!
//! Invariant: the run is read once for a page, because each read of its data is an entry of the audit log.

mod ansi;
pub(crate) mod approval;
mod comparison;
mod data;
pub(crate) mod definition;
mod family;
mod graph;
mod head;
mod history;
mod items;
mod journal;
mod logs;
mod other_run;
mod panel;
pub(crate) mod rollback;
mod sections;
mod selection;
mod steps;
mod story;
#[cfg(test)]
pub(crate) mod testing;
mod timeline;
mod trace;
mod undone;
mod version;

use axum::response::Response;
use futures::FutureExt as _;
use maud::{Html, html};
use quorus_proto::v1::{self, ExplainRunResponse, RunStatus, StepStatus};
use tonic::Status;

pub(crate) use self::{data::terminal, logs::page as download};
use self::{
    definition::Definition,
    family::Family,
    logs::Log,
    panel::{Context, Panel},
    rollback::Rollbacks,
    story::Story,
};
use super::change::{Effects, Repairs};
use crate::{
    answer::{Page, Refusal},
    offer::{Permitted, denial},
    params::Params,
    parts::missing,
    visitor::Visitor,
};

/// The views: values of the parameter `tab`, and titles.
const TABS: &[(&str, &str)] = &[
    ("", "Graph"),
    ("timeline", "Timeline"),
    ("steps", "Steps"),
    ("history", "History"),
    ("logs", "Logs"),
    ("data", "Data"),
    ("compare", "Compare"),
];

/// The run that a page is about.
struct Subject<'p> {
    namespace: &'p str,
    run_id: &'p str,
    run_uid: String,
}

impl Subject<'_> {
    /// Reads up to `count` events, from the one with the sequence `from` on.
    async fn history(&self, visitor: &Visitor, from: &str, count: u32) -> Result<v1::GetRunHistoryResponse, Status> {
        Ok(visitor.api.runs().get_run_history(self.history_request(from, count)).await?.into_inner())
    }

    fn history_request(&self, from: &str, count: u32) -> v1::GetRunHistoryRequest {
        let (namespace, run_id, run_uid) = (self.namespace.to_owned(), self.run_id.to_owned(), self.run_uid.clone());
        v1::GetRunHistoryRequest { namespace, run_id, run_uid, page_size: count, page_token: from.to_owned(), ..Default::default() }
    }

    /// Reads up to `count` items of a loop, from the position `from` on.
    async fn items(&self, visitor: &Visitor, step: &str, from: &str, count: usize) -> Result<v1::ListItemsResponse, Status> {
        let (namespace, run_id, run_uid) = (self.namespace.to_owned(), self.run_id.to_owned(), self.run_uid.clone());
        let (step, page_size, page_token) = (step.to_owned(), count as u32, from.to_owned());
        Ok(visitor
            .api
            .runs()
            .list_items(v1::ListItemsRequest { namespace, run_id, run_uid, step, page_size, page_token })
            .await?
            .into_inner())
    }
}

/// Shows the run that the parameters `id` and `uid` name. Without `uid`, the newest run with this id.
pub(crate) async fn page(visitor: Visitor, params: Params) -> Result<Response, Refusal> {
    if params.get("part") == "comparison" {
        return comparison::page(&visitor, &params).await;
    }
    if version::is_current(&visitor, &params).await {
        return Ok(visitor.unchanged());
    }
    let (namespace, run_id) = (params.namespace(), params.get("id"));
    let asked = Subject { namespace, run_id, run_uid: params.get("uid").to_owned() };
    // The page asks first whether the visitor may see data, because a refused call is written to the audit log.
    let (run, hidden) = tokio::join!(whole(&visitor, &asked), denial(&visitor, &params, "GetRunLogs"));
    let (run, hidden) = (run?, hidden.unwrap_or_default());
    let selected = match params.get("step") {
        "" => selection::default(&run).map_or("", |step| &step.step),
        asked => asked,
    };
    let explained = explain(&visitor, &asked, selected).await?;
    // The API explains and changes only the newest run with an id.
    let is_newest = explained.run.as_ref().is_some_and(|newest| newest.run_uid == run.run_uid);
    let explained = if is_newest { explained } else { ExplainRunResponse::default() };
    let subject = Subject { run_uid: run.run_uid.clone(), ..asked };
    let may_approve = Permitted::read(&visitor, &params).boxed().await.approve;
    let definition = Definition::read(&visitor, &subject, &run).boxed().await;
    let (definition, known) = (definition.as_ref(), definition.as_ref().ok());
    let context = Context { params: &params, run: &run, definition, explained: &explained, hidden: hidden.as_deref(), may_approve };
    let (plan, possible) = (known.map(|known| &known.plan), explained.possible_repairs.unwrap_or_default());
    // Boxed, because the compiler limits how deep futures are nested.
    let (family, view, panel, repairs) = tokio::join!(
        Family::read(&visitor, &run).boxed(),
        view(&visitor, &subject, &context, selected).boxed(),
        Panel::read(&visitor, &subject, &context, selected).boxed(),
        async { if is_newest { Some(Repairs::read(&visitor, &params, &run, plan, possible).await) } else { None } }.boxed(),
    );
    let panel = match panel {
        Ok(Some(panel)) => {
            let of_step = |repairs: &Repairs<'_>| repairs.for_step(&params, &run, &panel.selected.step);
            panel.show(&context, &repairs.as_ref().map(of_step).unwrap_or_default())
        }
        Ok(None) => panel::without_step(&html! { p class="empty" { "The run has no step " code { (selected) } ", or it has not begun." } }),
        Err(status) => panel::without_step(&missing(&status)),
    };
    let buttons = match &repairs {
        Some(repairs) => repairs.for_run(&params, &run),
        None => html! { a class="button" href=(params.to_run(run_id, "").link("run")) { "Open the newest run with this id" } },
    };
    let (effects, rollbacks) = (Effects::new(plan, &run), Rollbacks::new(&run, context.plan(), &[]));
    let story = Story { params: &params, run: &run, reasons: &explained.run_reason_parts, effects, rollbacks };
    let has_problem = run.failure.is_some() || matches!(run.status(), RunStatus::NeedsAttention | RunStatus::Terminated);
    let runbook = known.and_then(|known| known.workflow.metadata.as_ref()).filter(|_| has_problem).map_or("", |about| &about.runbook);
    let body = html! {
        div class="workspace" {
            (head::title(&params, &run, &family, &buttons))
            (head::summary(&story, runbook, &html! { @if is_newest && !run.dry_run { (comparison::link(&params, &run)) } }))
            (head::waiting(&params, &explained, may_approve))
            div class="panes" { (view?) (panel) }
        }
    };
    Ok(visitor.show(&params, Page { version: Some(version::of(&visitor, &params, &run)), ..Page::new(run_id, body).under("Runs") }))
}

/// The tabs, and the view that the parameter `tab` names.
async fn view(visitor: &Visitor, subject: &Subject<'_>, context: &Context<'_>, selected: &str) -> Result<Html, Refusal> {
    let Context { params, run, definition, hidden, .. } = *context;
    let tab = if params.get("tab") == "waterfall" { "timeline" } else { params.get("tab") };
    let tab = if TABS.iter().any(|(known, _)| *known == tab) { tab } else { "" };
    let marked = params.with("step", selected);
    let live = |content: Html| html! { div id="listing" class={ "scroll " (tab) } tabindex="0" data-live { (content) } };
    let mut tools = Html::default();
    let content = match (tab, hidden) {
        ("timeline", _) => timeline::view(visitor, &marked, subject, run, definition).await?,
        ("steps", _) if params.get("items").is_empty() => live(steps::view(params, run, context.plan(), selected)),
        ("history", _) => live(history::view(visitor, params, subject, run).await?),
        ("compare", _) => live(other_run::view(visitor, context).boxed().await),
        ("logs" | "data", Some(why)) => live(panel::not_permitted(why)),
        ("logs", None) => {
            let log = Log::read(visitor, params, &subject.run_uid, "").await?;
            tools = log.tools(params);
            html! { div id="all-lines" data-live { (log.show(run.steps.iter().any(|step| step.status() == StepStatus::Leased))) } }
        }
        ("data", None) => live(data::view(visitor, run).await),
        _ => graph::view(visitor, &marked, subject, run, definition).await?,
    };
    let kept = of_run(params).with("step", params.get("step")).with("show", params.get("show"));
    Ok(html! {
        section class="pane" aria-label="The run" {
            div class="pane-bar" {
                nav id="views" class="tabs" aria-label="Views" data-live {
                    @for (name, title) in TABS {
                        a data-swap href=(kept.with("tab", name).link("run")) aria-current=[(tab == *name).then_some("page")] { (title) }
                    }
                }
                div id="view-tools" data-live { (tools) }
            }
            div id="view" { (content) }
        }
    })
}

/// The parameters that name the run, without those of a view.
fn of_run(params: &Params) -> Params {
    params.to_run(params.get("id"), params.get("uid"))
}

/// The address of the same view with another step in the panel.
fn to_step(params: &Params, step: &str) -> String {
    params.with("step", step).link("run")
}

/// Reads a run with its steps. A run can have more steps than fit into one response, so this may take several calls.
async fn whole(visitor: &Visitor, subject: &Subject<'_>) -> Result<v1::Run, Status> {
    let mut request = v1::GetRunRequest {
        namespace: subject.namespace.to_owned(),
        run_id: subject.run_id.to_owned(),
        run_uid: subject.run_uid.clone(),
        ..v1::GetRunRequest::default()
    };
    let mut run = visitor.api.runs().get_run(request.clone()).await?.into_inner().run.unwrap_or_default();
    while !run.more_steps.is_empty() {
        (request.run_uid, request.page_token) = (run.run_uid.clone(), run.more_steps);
        let next = visitor.api.runs().get_run(request.clone()).await?.into_inner().run.unwrap_or_default();
        run.steps.extend(next.steps);
        run.more_steps = next.more_steps;
    }
    quorus_views::states::mark_repairs(&mut run);
    Ok(run)
}

async fn explain(visitor: &Visitor, subject: &Subject<'_>, step: &str) -> Result<ExplainRunResponse, Status> {
    let (namespace, run_id, step) = (subject.namespace.to_owned(), subject.run_id.to_owned(), step.to_owned());
    let request = v1::ExplainRunRequest { namespace, run_id, try_repairs: true, step, ..Default::default() };
    Ok(visitor.api.lifecycle().explain_run(request).await?.into_inner())
}
