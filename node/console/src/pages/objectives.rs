//! The page of objectives: the remaining error budgets, and the times of maintenance.
//!
//! The parameter `slo` chooses an objective to show in detail.

use axum::response::{IntoResponse, Redirect, Response};
use maud::{Html, html};
use quorus_proto::v1::{self, MaintenanceStatus, Metadata, SloStatus};
use quorus_text as text;

use super::across;
use crate::{
    answer::{Page, Refusal},
    offer,
    offer::{Offers, chosen, gauge, in_namespace},
    params::Params,
    parts::{Tone, badge, block, facts, heading, left_out, pairs, plain, table, web_link, when},
    visitor::{Form, Visitor},
};

/// Shows the objectives and the maintenance of a namespace.
pub(crate) async fn page(visitor: Visitor, params: Params) -> Result<Response, Refusal> {
    let (mut objectives, mut maintenances) = (v1::ListSlosResponse::default(), v1::ListMaintenancesResponse::default());
    for namespace in visitor.namespaces(&params).await? {
        let (mut of_objectives, mut of_maintenances) = (visitor.api.slos(), visitor.api.slos());
        let (slos, times) = tokio::join!(
            of_objectives.list_slos(v1::ListSlosRequest { namespace: namespace.clone(), name: String::new() }),
            of_maintenances.list_maintenances(v1::ListMaintenancesRequest { namespace, name: String::new() }),
        );
        let (slos, times) = (slos?.into_inner(), times?.into_inner());
        objectives.slos.extend(slos.slos);
        objectives.left_out += slos.left_out;
        maintenances.maintenances.extend(times.maintenances);
        maintenances.left_out += times.left_out;
    }
    let why_not = offer::why_not(&visitor, &params, "OverrideSlo").await;
    Ok(visitor.show(&params, Page::new("Objectives", body(&params, &objectives, &maintenances, why_not.as_deref()))))
}

fn body(params: &Params, objectives: &v1::ListSlosResponse, maintenances: &v1::ListMaintenancesResponse, why_not: Option<&str>) -> Html {
    let is_chosen = !params.get("slo").is_empty() && !params.is_all_namespaces();
    let objective = objectives.slos.iter().find(|status| is_chosen && metadata(status).name == params.get("slo"));
    html! {
        (heading("Objectives", &Html::default()))
        @if let Some(status) = objective { (detail(params, status, why_not)) }
        (block("slos", "Error budgets", &html! { (list(params, &objectives.slos)) (left_out(objectives.left_out)) }))
        (block("maintenance", "Maintenance", &html! { (maintenance(params, &maintenances.maintenances)) (left_out(maintenances.left_out)) }))
    }
}

fn metadata(status: &SloStatus) -> Metadata {
    status.slo.as_ref().and_then(|slo| slo.metadata.clone()).unwrap_or_default()
}

fn spec(status: &SloStatus) -> v1::SloSpec {
    status.slo.as_ref().and_then(|slo| slo.spec.clone()).unwrap_or_default()
}

pub(crate) const HEADERS: [&str; 6] = ["Objective", "Workflows", "Target", "Runs", "Budget left", "State"];

fn list(params: &Params, objectives: &[SloStatus]) -> Html {
    html! {
        @if objectives.is_empty() {
            p class="empty" { "There are no objectives in " (across::place(params)) ". " code { "quorus slo --help" } " has an example." }
        } @else {
            (table("Objectives", &HEADERS, &objectives.iter().map(|status| row(params, &across::of_row(params, &metadata(status).namespace), status)).collect::<Vec<_>>()))
        }
    }
}

/// `own` are the parameters for the links of the row.
pub(crate) fn row(params: &Params, own: &Params, status: &SloStatus) -> Vec<Html> {
    let (name, spec) = (metadata(status).name, spec(status));
    vec![
        html! { (across::tag(params, own)) a href=(own.with("slo", &name).link("objectives")) { (name) } },
        workflows(own, &spec.workflows),
        plain(&text::slo_demand(&spec)),
        html! { (reached(status)) " " span class="quiet" { (status.good) " good, " (status.bad) " bad" } },
        left(status),
        state(status),
    ]
}

fn workflows(params: &Params, names: &[String]) -> Html {
    let link = |name: &str| params.elsewhere().with("name", name).link("workflow");
    html! { @for (number, name) in names.iter().enumerate() { @if number > 0 { ", " } a href=(link(name)) { (name) } } }
}

/// The share of good runs. It is rounded down, so a missed target never looks reached.
fn reached(status: &SloStatus) -> String {
    let share = (status.good * 10_000).checked_div(status.good + status.bad);
    share.map_or_else(|| "–".to_owned(), |share| format!("{}%", share as f64 / 100.0))
}

/// The part of the error budget that is left.
fn left(status: &SloStatus) -> Html {
    let left = status.budget.saturating_sub(status.bad);
    gauge(if left * 4 < status.budget { Tone::Unsure } else { Tone::Good }, left, status.budget, &text::slo_left(status))
}

/// Who made an override, until when and why.
pub(crate) fn overridden(made: &v1::Override) -> Html {
    let by = made.by.as_ref().map(|by| by.subject.as_str()).unwrap_or_default();
    html! { "by " (by) " " (when(made.since.as_ref())) ", ends " (when(made.until.as_ref())) ": " (made.reason) }
}

fn state(status: &SloStatus) -> Html {
    let tone = match status {
        SloStatus { spent: true, overridden: None, .. } => Tone::Bad,
        SloStatus { spent: true, .. } => Tone::Unsure,
        _ => Tone::Good,
    };
    badge(tone, text::slo_state(status))
}

fn detail(params: &Params, status: &SloStatus, why_not: Option<&str>) -> Html {
    let (metadata, spec) = (metadata(status), spec(status));
    let window = spec.window.as_ref().map_or_else(|| "30d".to_owned(), quorus_language::format_duration);
    let of_workflows = format!("workflow={} parent=\"\"", spec.workflows.join(","));
    let failures = params.elsewhere().with("filter", &of_workflows).with("since", &window).link("failures");
    let figures = [
        (plain(&reached(status)), format!("of {} runs were good", status.good + status.bad)),
        (plain(&text::slo_demand(&spec)), "target".to_owned()),
        (left(status), "of the budget left".to_owned()),
        (html! { (status.bad) " of " (status.budget) }, "bad runs, until the budget is spent".to_owned()),
    ];
    let about = vec![
        ("Description", plain(&metadata.description)),
        ("Workflows", workflows(params, &spec.workflows)),
        ("Bad runs", html! { @if status.bad > 0 { a href=(failures) { "Which steps failed" } } }),
        ("Overridden", status.overridden.as_ref().map(overridden).unwrap_or_default()),
        ("Owner", plain(&metadata.owner)),
        ("Runbook", web_link(&metadata.runbook)),
        ("Link", web_link(&spec.link)),
    ];
    let command = format!("quorus slo override {}{}", text::shell_word(&metadata.name), in_namespace(params));
    let subject = format!("objective {}", metadata.name);
    let offers = offer::overrides(&command, &subject, "let changes begin although the budget is spent", status.overridden.is_some());
    let offers = Offers { address: params.link("objectives"), offers, ..Offers::default() };
    let offers = if spec.when_spent() == v1::WhenSpent::HoldChanges { offers.show(why_not) } else { Html::default() };
    chosen(
        "slo",
        &format!("Objective {}", metadata.name),
        &state(status),
        &offers,
        &html! { (facts(&figures)) (pairs("The objective", about)) },
    )
}

fn maintenance(params: &Params, maintenances: &[MaintenanceStatus]) -> Html {
    let row = |status: &MaintenanceStatus| {
        let maintenance = status.maintenance.clone().unwrap_or_default();
        let (metadata, spec) = (maintenance.metadata.unwrap_or_default(), maintenance.spec.unwrap_or_default());
        vec![
            html! { (across::tag(params, &across::of_row(params, &metadata.namespace))) (metadata.name) },
            html! { @if spec.workflows.is_empty() { "all" } @else { (spec.workflows.join(", ")) } },
            html! { @if status.until.is_some() { (badge(Tone::Busy, "under way")) ", ends " (when(status.until.as_ref())) } },
            when(status.next.as_ref()),
            plain(&spec.lasts.as_ref().map(quorus_language::format_duration).unwrap_or_default()),
            plain(&metadata.description),
        ]
    };
    let headers = ["Maintenance", "Workflows", "Now", "Next", "Lasts", "Description"];
    html! {
        @if maintenances.is_empty() {
            p class="empty" { "There is no maintenance in " (across::place(params)) ". " code { "quorus maintenance start" } " begins maintenance." }
        } @else {
            (table("Maintenance", &headers, &maintenances.iter().map(row).collect::<Vec<_>>()))
        }
    }
}

/// Begins or ends an override of an objective, and redirects to the objective.
pub(crate) async fn change(params: Params, form: Form) -> Result<Response, Refusal> {
    let (api, fields) = (form.visitor.api, form.fields);
    let (namespace, name, reason) = (params.namespace().to_owned(), params.get("slo").to_owned(), fields.get("reason").to_owned());
    let address = params.link("objectives");
    let refused = |status| offer::refused(&status, &address, &fields);
    let lasts = offer::lasts(&fields).map_err(refused)?;
    api.slos()
        .override_slo(v1::OverrideSloRequest { namespace, name, lasts, reason, principal: offer::principal() })
        .await
        .map_err(refused)?;
    Ok(Redirect::to(&address).into_response())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn spent_budget() -> SloStatus {
        let spec = v1::SloSpec {
            workflows: vec!["release".into(), "deploy".into()],
            objective: 99.5,
            when_spent: v1::WhenSpent::HoldChanges.into(),
            link: "javascript:alert(1)".into(),
            ..v1::SloSpec::default()
        };
        let metadata = Some(Metadata { name: "release-success".into(), ..Metadata::default() });
        let slo = Some(v1::Slo { metadata, spec: Some(spec), ..v1::Slo::default() });
        SloStatus { slo, good: 90, bad: 5, budget: 3, spent: true, holds_changes: true, ..SloStatus::default() }
    }

    fn shown(status: SloStatus) -> String {
        let objectives = v1::ListSlosResponse { slos: vec![status], left_out: 2 };
        body(&Params::parse("slo=release-success"), &objectives, &v1::ListMaintenancesResponse::default(), None).into_string()
    }

    #[test]
    fn held_back_changes_can_be_released_with_a_reason() {
        let text = shown(spent_budget());
        for part in [
            "spent, holds changes",
            "99.5% in 30d",
            "90 good, 5 bad",
            r#"value="override""#,
            " required",
            "since=30d",
            "2 more are left out",
        ] {
            assert!(text.contains(part), "{part} is not in {text}");
        }
        assert!(!text.contains("href=\"javascript"), "{text}");
        let made = Some(v1::Override { reason: "the fix".into(), ..v1::Override::default() });
        let status = SloStatus { overridden: made, holds_changes: false, ..spent_budget() };
        let text = shown(status);
        assert!(text.contains("spent, overridden") && text.contains("the fix") && text.contains(r#"value="end""#), "{text}");
    }
}
