//! The tab with the steps of a run: a table in the order of the plan, and one step in detail.

use maud::{Markup, html};
use quorus_proto::v1::{self, StepState, StepStatus};
use quorus_spec::text::{self, tree};

use super::{Subject, data::value, of_run, read};
use crate::{
    answer::Refusal,
    params::Params,
    parts::{block, duration, pairs, plain, run_badge, step_badge, table, when},
    visitor::Visitor,
};

/// The number of steps on a page. A run can have thousands.
const STEPS: usize = 200;
/// Longest detail in the table, in characters.
const DETAIL_MAX: usize = 120;
/// Steps that are nested deeper are not indented any further.
const DEPTH_MAX: usize = 6;

/// Shows the step that the parameter `step` names in detail, then the table of steps.
pub(super) async fn view(visitor: &Visitor, params: &Params, subject: &Subject<'_>) -> Result<Markup, Refusal> {
    let id = params.get("step");
    let run = read(visitor, subject, !id.is_empty()).await?;
    let chosen = match run.steps.iter().find(|step| step.step == id) {
        Some(step) => Some(step.clone()),
        None => item(visitor, subject, id).await,
    };
    Ok(html! {
        @if let Some(step) = &chosen { (block("step", &format!("Step {}", text::named(id, &step.item_name)), &detail(params, step))) }
        @if chosen.is_none() && !id.is_empty() { p class="unsure" { "The run lists no step " (id) " now. Steps in items are listed until they succeed." } }
        (block("steps", "Steps", &list(params, &run)))
    })
}

/// Finds a loop item by its id. The API does not list items that have succeeded among the steps of the run.
async fn item(visitor: &Visitor, subject: &Subject<'_>, id: &str) -> Option<StepState> {
    let (container, position) = id.strip_suffix(']')?.rsplit_once('[')?;
    let request = v1::ListItemsRequest {
        namespace: subject.namespace.to_owned(),
        run_id: subject.run_id.to_owned(),
        run_uid: subject.run_uid.clone(),
        step: container.to_owned(),
        page_size: 1,
        page_token: position.to_owned(),
    };
    let items = visitor.api.runs().list_items(request).await.ok()?.into_inner().items;
    items.into_iter().find(|item| item.step == id)
}

fn list(params: &Params, run: &v1::Run) -> Markup {
    let steps = tree::ordered(&run.steps);
    let from = params.number("from").map_or(0, |from| from as usize).min(steps.len());
    let shown: Vec<_> = steps.iter().skip(from).take(STEPS).map(|(depth, step)| row(params, *depth, step)).collect();
    let link = |from: usize| of_run(params).with("from", &from.to_string()).link("run");
    html! {
        (table("Steps in the order of the plan", &["Step", "Kind", "Status", "Attempt", "Took", "Detail"], &shown))
        p class="pages" {
            @if from > 0 { a href=(link(from.saturating_sub(STEPS))) rel="prev" { "Steps before" } " " }
            @if from + STEPS < steps.len() { a href=(link(from + STEPS)) rel="next" { "Steps after" } }
        }
        @if !run.more_steps.is_empty() { p class="quiet" { "The run has more steps than fit into one response." } }
    }
}

fn row(params: &Params, depth: usize, step: &StepState) -> Vec<Markup> {
    let link = of_run(params).with("step", &step.step).link("run");
    vec![
        html! { a href=(link) class={ "depth-" (depth.min(DEPTH_MAX)) } { (tree::label(step)) } },
        plain(&step.kind),
        step_badge(step.status()),
        html! { @if step.attempt > 0 { (step.attempt) } },
        duration(step.started_at.or(step.ready_at).as_ref(), step.ended_at.as_ref()),
        short(params, step),
    ]
}

/// The most useful detail of a step in its current status.
fn short(params: &Params, step: &StepState) -> Markup {
    let failure = || plain(&text::cut(&text::failure(step.failure.as_ref()), DETAIL_MAX));
    if let Some(scope) = &step.scope {
        return html! {
            (scope.succeeded) " of " (scope.total) " done" @if scope.failed > 0 { ", " (scope.failed) " failed" }
            @if has_items(step) { " " a href=(of_run(params).with("items", &step.step).link("run")) { "items" } }
        };
    }
    match (step.status(), &step.child) {
        (_, Some(child)) => {
            let link = params.to_run(&child.run_id, &child.run_uid).link("run");
            html! { "run " a href=(link) { (child.run_id) } }
        }
        (StepStatus::Leased, None) => html! { "on " (step.worker) },
        (StepStatus::Skipped, None) if step.failure.is_some() => failure(),
        (StepStatus::Skipped, None) if is_described(step) => {
            plain(&step.output.as_ref().map(|output| text::cut(&text::would(output).action, 200)).unwrap_or_default())
        }
        (StepStatus::Skipped, None) => plain(skipped_because(&step.skip_cause)),
        (StepStatus::Waiting | StepStatus::Awaiting, None) if step.due_at.is_some() => html! { "due " (when(step.due_at.as_ref())) },
        (StepStatus::BackingOff, None) => html! { "next " (when(step.due_at.as_ref())) "; " (failure()) },
        _ => failure(),
    }
}

/// The reason why a step was skipped, in words.
fn skipped_because(cause: &str) -> &str {
    match cause {
        "if" => "its condition was false",
        "upstream" => "a step that it needs did not succeed",
        "run_on" => "nothing failed",
        "operator" => "by a person",
        "dry_run" => "its output is not known in a dry run",
        "dry_run_stop" => "the dry run stopped before it",
        other => other,
    }
}

/// True if a dry run has skipped the step, and its output describes what it would have done.
fn is_described(step: &StepState) -> bool {
    step.skip_cause == "dry_run" && step.output.is_some()
}

fn has_items(step: &StepState) -> bool {
    matches!(step.kind.as_str(), "for_each" | "repeat")
}

/// All details of a step.
fn detail(params: &Params, step: &StepState) -> Markup {
    let logs = of_run(params).with("tab", "logs").with("step", &step.step).link("run");
    let decision = |decision: &v1::Decision| {
        let by = decision.principal.as_ref().map(|by| by.subject.as_str()).unwrap_or_default();
        let what = if decision.approved { "approved by" } else { "rejected by" };
        html! { li { (what) " " (by) @if !decision.reason.is_empty() { ": " (decision.reason) } } }
    };
    let approval = step.approval.as_ref().map(|approval| {
        html! {
            (approval.required) " of " (approval.approvers.join(", "))
            ul { @for one in &approval.decisions { (decision(one)) } }
        }
    });
    let to_decide = html! { a href=(of_run(params).with("step", &step.step).link("approval")) { "approve or reject" } };
    let child = step.child.as_ref().map(|child| html! { (child.run_id) " " (run_badge(child.status())) });
    let rows = vec![
        ("Status", step_badge(step.status())),
        ("Kind", plain(&step.kind)),
        ("Attempt", html! { @if step.attempt > 0 { (step.attempt) } }),
        ("Worker", plain(&step.worker)),
        ("Command", html! { @if !step.command.is_empty() { pre tabindex="0" { (step.command) } } }),
        ("Ready", when(step.ready_at.as_ref())),
        ("Started", when(step.started_at.as_ref())),
        ("Ended", when(step.ended_at.as_ref())),
        ("Due", when(step.due_at.as_ref())),
        ("Begun again", html! { @if step.generation > 0 { (text::plural(step.generation as usize, "time")) } }),
        ("Given back by workers", html! { @if step.preemptions > 0 { (text::plural(step.preemptions as usize, "time")) } }),
        ("In doubt", html! { @if step.in_doubt { "an attempt may have changed something outside" } }),
        ("Signal", plain(&step.signal)),
        ("Description", step.approval.as_ref().map(|approval| plain(&approval.description)).unwrap_or_default()),
        ("Approvals", approval.unwrap_or_default()),
        ("To decide", if step.approval.is_some() && step.status() == StepStatus::Awaiting { to_decide } else { Markup::default() }),
        ("Child run", child.unwrap_or_default()),
        ("Used", plain(&text::usage(&step.usage))),
        ("Failure", plain(&text::failure(step.failure.as_ref()))),
        ("Details of the failure", step.failure.as_ref().and_then(|failure| failure.details.as_ref()).map(value).unwrap_or_default()),
        (if is_described(step) { "Would have done" } else { "Output" }, step.output.as_ref().map(value).unwrap_or_default()),
        ("Checkpoint", step.checkpoint.as_ref().map(value).unwrap_or_default()),
    ];
    html! {
        (pairs("The step", rows))
        p { a href=(logs) { "Log lines" } @if has_items(step) { " " a href=(of_run(params).with("items", &step.step).link("run")) { "Items" } } }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn step(id: &str, parent: &str) -> StepState {
        StepState { step: id.into(), parent: parent.into(), kind: "task".into(), status: StepStatus::Running.into(), ..Default::default() }
    }

    #[test]
    fn ten_thousand_items_fit_into_a_small_page() {
        let failure = Some(v1::Failure { r#type: "ExitCode".into(), message: "x".repeat(10_000), ..v1::Failure::default() });
        let item = |number| StepState {
            failure: failure.clone(),
            status: StepStatus::Failed.into(),
            ..step(&format!("hosts[{number}]"), "hosts")
        };
        let steps = std::iter::once(step("hosts", "")).chain((0..10_000).map(item)).collect();
        let run = v1::Run { steps, ..v1::Run::default() };
        let params = Params::parse(&format!("id={}&uid={}&namespace=shop", "r".repeat(200), "0".repeat(32)));
        let text = list(&params, &run).into_string();
        assert!(text.len() < 200_000, "{} bytes", text.len());
        assert!(text.contains("from=200") && text.contains("hosts[198]") && !text.contains("hosts[199]"));
        let text = list(&params.with("from", "10000"), &run).into_string();
        assert!(text.contains("hosts[9999]") && text.contains("from=9800") && !text.contains(r#"rel="next""#), "{text}");
    }

    #[test]
    fn an_output_with_markup_is_shown_as_text() {
        let output = v1::Payload { data: r#"{"html": "<script>alert(1)</script>"}"#.into(), encoding: String::new() };
        let text = detail(&Params::default(), &StepState { output: Some(output), ..step("build", "") }).into_string();
        assert!(text.contains("&lt;script&gt;alert(1)&lt;/script&gt;") && !text.contains("<script"), "{text}");
    }
}
