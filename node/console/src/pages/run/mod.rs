//! The page about a run: its status and what it waits for, then one of several tabs.
//!
//! - `steps.rs`: a table of the steps, and one step in detail. `items.rs`: the items of a loop.
//! - `graph.rs`: which step needs which. `waterfall.rs`: the attempts of each step on a time axis, which `axis.rs`
//!   computes.
//! - `history.rs`: the events. `logs.rs`: the log lines of steps. `data.rs`: the input and the output.
//!
//! `approval.rs` is a page of its own, about one approval.
//!
//! `version.rs`: finds out cheaply whether the browser already has the current version of the page.

pub(crate) mod approval;
mod axis;
mod data;
mod graph;
mod history;
mod items;
mod logs;
mod steps;
mod version;
mod waterfall;

use axum::response::Response;
use maud::{Markup, html};
use quorus_proto::v1::{self, ExplainRunResponse};
use quorus_spec::text;
use tonic::Status;

use super::change;
use crate::{
    answer::{Page, Refusal},
    offer,
    params::Params,
    parts::{Tone, block, duration, pairs, plain, run_tone, run_words, step_badge, table, verdict, web_link, when},
    visitor::Visitor,
};

/// The tabs: values of the parameter `tab`, and titles.
const TABS: &[(&str, &str)] =
    &[("", "Steps"), ("graph", "Graph"), ("waterfall", "Waterfall"), ("history", "History"), ("logs", "Logs"), ("data", "Data")];
/// The largest number of waiting steps that are listed.
const WAITING: usize = 20;

/// The run that a page is about.
struct Subject<'p> {
    namespace: &'p str,
    run_id: &'p str,
    run_uid: String,
}

/// Shows the run that the parameters `id` and `uid` name. Without `uid`, the newest run with this id.
pub(crate) async fn page(visitor: Visitor, params: Params) -> Result<Response, Refusal> {
    let (namespace, run_id, uid) = (params.namespace(), params.get("id"), params.get("uid"));
    if version::is_current(&visitor, &params).await {
        return Ok(visitor.unchanged());
    }
    let request = v1::ExplainRunRequest { namespace: namespace.to_owned(), run_id: run_id.to_owned(), ..Default::default() };
    let mut explained = visitor.api.lifecycle().explain_run(request).await?.into_inner();
    let is_newest = uid.is_empty() || explained.run.as_ref().is_some_and(|run| run.run_uid == uid);
    if !is_newest {
        // The API explains only the newest run with an id.
        let subject = Subject { namespace, run_id, run_uid: uid.to_owned() };
        explained = ExplainRunResponse { run: Some(whole(&visitor, &subject).await?), ..ExplainRunResponse::default() };
    }
    let run = explained.run.clone().unwrap_or_default();
    let subject = Subject { namespace, run_id, run_uid: run.run_uid.clone() };
    let view = match params.get("tab") {
        "graph" => graph::view(&visitor, &params, &subject, &run).await?,
        "waterfall" => waterfall::view(&visitor, &params, &subject, &run).await?,
        "history" => history::view(&visitor, &params, &subject, &run).await?,
        "logs" => logs::view(&visitor, &params, &subject).await?,
        "data" => data::view(&visitor, &subject).await?,
        _ if !params.get("items").is_empty() => items::view(&visitor, &params, &subject).await?,
        _ => steps::view(&visitor, &params, &subject).await?,
    };
    let runbook = if run_tone(run.status()) == Tone::Bad { runbook_of(&visitor, &subject, &run).await } else { String::new() };
    // All changes of a run need the same permission.
    let why_not = offer::why_not(&visitor, &params, "CancelRun").await;
    let body = html! {
        (head(&params, &explained, &run, &runbook))
        // The API changes only the newest run with an id.
        @if is_newest { (change::offers(&params, &run, why_not.as_deref())) }
        nav class="tabs" aria-label="Views" {
            @for (tab, title) in TABS {
                a href=(of_run(&params).with("tab", tab).link("run")) aria-current=[(params.get("tab") == *tab).then_some("page")] { (title) }
            }
        }
        (view)
    };
    Ok(visitor.show(&params, Page { version: Some(version::of(&visitor, &params, &run)), ..Page::new(run_id, body).under("Runs") }))
}

/// The log of a run or a step as a file.
pub(crate) async fn download(visitor: Visitor, params: Params) -> Result<Response, Refusal> {
    page(visitor, params).await
}

/// The parameters that name the run, without those of a tab.
fn of_run(params: &Params) -> Params {
    params.to_run(params.get("id"), params.get("uid"))
}

/// Reads a run with its steps.
async fn whole(visitor: &Visitor, subject: &Subject<'_>) -> Result<v1::Run, Refusal> {
    read(visitor, subject, false).await
}

/// Reads a run with its steps, and if asked with their commands.
async fn read(visitor: &Visitor, subject: &Subject<'_>, with_commands: bool) -> Result<v1::Run, Refusal> {
    let request = v1::GetRunRequest {
        with_commands,
        namespace: subject.namespace.to_owned(),
        run_id: subject.run_id.to_owned(),
        run_uid: subject.run_uid.clone(),
        ..v1::GetRunRequest::default()
    };
    Ok(visitor.api.runs().get_run(request).await?.into_inner().run.unwrap_or_default())
}

/// Reads the workflow in the version that the run uses.
async fn workflow(visitor: &Visitor, subject: &Subject<'_>, run: &v1::Run) -> Result<Option<v1::Workflow>, Status> {
    let request =
        v1::GetWorkflowRequest { namespace: subject.namespace.to_owned(), name: run.workflow.clone(), version: run.workflow_version };
    Ok(visitor.api.workflows().get_workflow(request).await?.into_inner().workflow.unwrap_or_default().workflow)
}

/// The runbook of the run's workflow. Empty if there is none, or if it can't be read.
async fn runbook_of(visitor: &Visitor, subject: &Subject<'_>, run: &v1::Run) -> String {
    let workflow = workflow(visitor, subject, run).await.unwrap_or_default().unwrap_or_default();
    workflow.metadata.unwrap_or_default().runbook
}

/// The upper part of the page: the run's status with the reasons, and what each waiting step waits for.
fn head(params: &Params, explained: &ExplainRunResponse, run: &v1::Run, runbook: &str) -> Markup {
    let mut reasons: Vec<Markup> = explained.run_reasons.iter().map(|reason| plain(reason)).collect();
    if !run.undone.is_empty() {
        reasons.push(html! { "Not undone: " (text::cut(&text::not_undone(run), 500)) });
    }
    if !runbook.is_empty() {
        reasons.push(html! { "Runbook: " (web_link(runbook)) });
    }
    if run.late_since.is_some() {
        reasons.push(html! { "became late " (when(run.late_since.as_ref())) });
    }
    let words = if run.paused { format!("{}, paused", run_words(run.status())) } else { run_words(run.status()) };
    let words = if run.dry_run { format!("{words}, dry run") } else { words };
    html! {
        h1 { (run.run_id) }
        (verdict(run_tone(run.status()), &words, &reasons))
        @if !explained.last_lines.is_empty() { (block("last-lines", "Last lines", &logs::last_lines(params, &explained.last_lines))) }
        @if !explained.waiting.is_empty() { (block("waiting", "What it waits for", &waiting(params, explained))) }
        (block("about", "About the run", &about(params, run)))
    }
}

fn waiting(params: &Params, explained: &ExplainRunResponse) -> Markup {
    let row = |waiting: &v1::WaitingReason| {
        let asks_people = waiting.kind == "approval" && waiting.status() == v1::StepStatus::Awaiting;
        let approval = of_run(params).with("step", &waiting.step).link("approval");
        vec![
            html! { a href=(of_run(params).with("step", &waiting.step).link("run")) { (text::named(&waiting.step, &waiting.item_name)) } },
            step_badge(waiting.status()),
            html! { (waiting.reason) @if !waiting.description.is_empty() { ": " q { (text::brief(&waiting.description, 200)) } } @if asks_people { ". " a href=(approval) { "Approve or reject" } } },
            when(waiting.since.as_ref()),
            when(waiting.until.as_ref()),
        ]
    };
    let more = explained.waiting.len().saturating_sub(WAITING) + explained.waiting_left_out as usize;
    html! {
        (table("Waiting steps", &["Step", "Status", "Waits for", "Since", "Until"], &explained.waiting.iter().take(WAITING).map(row).collect::<Vec<_>>()))
        @if more > 0 { p class="quiet" { (text::plural(more, "more step")) "." } }
    }
}

fn about(params: &Params, run: &v1::Run) -> Markup {
    let by = run.started_by.as_ref().map(|by| format!("{}{}", by.subject, if by.verified { "" } else { " (unverified)" }));
    let labels: Vec<_> = run.labels.iter().map(|(name, value)| format!("{name}={value}")).collect();
    let parent = run.parent.as_ref().map(|parent| {
        let link = params.to_run(&parent.run_id, &parent.run_uid).link("run");
        html! { a href=(link) { (parent.run_id) } ", step " (parent.step) }
    });
    let workflow = params.elsewhere().with("filter", &format!("workflow={}", run.workflow)).link("runs");
    let rows = vec![
        ("Workflow", html! { a href=(workflow) { (run.workflow) } ", version " (run.workflow_version) }),
        ("Steps", html! { (text::steps_ended(run)) }),
        ("Started", html! { (when(run.started_at.as_ref())) @if let Some(by) = &by { " by " (by) } }),
        ("Expected by", when(run.expected_by.as_ref())),
        ("Ended", when(run.ended_at.as_ref())),
        ("Took", if run.ended_at.is_some() { duration(run.started_at.as_ref(), run.ended_at.as_ref()) } else { Markup::default() }),
        ("Parent", parent.unwrap_or_default()),
        ("Child runs", html! { a href=(params.elsewhere().with("filter", &format!("parent={}", run.run_id)).link("runs")) { "find" } }),
        (
            "Unread signals",
            if run.unread_signals > 0 {
                html! { (run.unread_signals) }
            } else {
                Markup::default()
            },
        ),
        ("Used", plain(&text::usage(&run.usage))),
        ("Labels", plain(&labels.join(", "))),
    ];
    pairs("About the run", rows)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn status_and_reasons_come_first() {
        let run = v1::Run { run_id: "release-7".into(), status: v1::RunStatus::NeedsAttention.into(), ..v1::Run::default() };
        let waiting = v1::WaitingReason {
            step: "sign_off".into(),
            kind: "approval".into(),
            status: v1::StepStatus::Awaiting.into(),
            reason: "1 approval by <managers>".into(),
            ..Default::default()
        };
        let explained = ExplainRunResponse {
            run_reasons: vec!["failed with ExitCode: exit code 1".into()],
            waiting: vec![waiting],
            ..ExplainRunResponse::default()
        };
        let text = head(&Params::parse("id=release-7"), &explained, &run, "https://example.org/release").into_string();
        let places = [
            "needs attention",
            "exit code 1",
            "https://example.org/release",
            "1 approval by &lt;managers&gt;",
            "approval?id=release-7&amp;step=sign_off",
            "About the run",
        ]
        .map(|part| text.find(part));
        assert!(places.iter().all(Option::is_some) && places.is_sorted(), "{places:?} in {text}");
    }
}
