//! The page of pending approvals: which runs wait for one, and who may give it.

use std::collections::BTreeMap;

use axum::response::Response;
use maud::{Html, html};
use quorus_proto::v1;
use quorus_text as text;
use tonic::Status;

use super::across;
use crate::{
    answer::{Page, Refusal},
    approver::Approver,
    params::Params,
    parts::{Tone, badge, heading, pages, plain, search, table, when},
    visitor::Visitor,
};

/// The number of approvals on a page.
const APPROVALS: usize = 100;
/// The largest number of approvals that other pages know of. A condition of a filter can't name more runs.
const KNOWN_MAX: usize = 1000;
/// The largest number of parts that are read for one page. The API may return empty parts before the last one.
const READS: usize = 20;

/// Shows the pending approvals. With the parameter `role`, only those that this role may give.
pub(crate) async fn page(visitor: Visitor, params: Params) -> Result<Response, Refusal> {
    let listed = list(&visitor, &params, params.get("role"), (params.get("page"), APPROVALS)).await?;
    let mut approvers = BTreeMap::new();
    for (namespace, _) in &listed.entries {
        if !approvers.contains_key(namespace) {
            approvers.insert(namespace.clone(), Approver::of(&visitor, &params.in_namespace(namespace)).await?);
        }
    }
    Ok(visitor.show(&params, Page::new("Approvals", body(&params, &listed, &approvers))))
}

/// Returns the pending approvals of the namespace, or of all. The answer has a page token if there may be more.
pub(crate) async fn all(visitor: &Visitor, params: &Params) -> Result<v1::ListApprovalsResponse, Status> {
    let Listed { entries, next } = list(visitor, params, "", ("", KNOWN_MAX)).await?;
    Ok(v1::ListApprovalsResponse { approvals: entries.into_iter().map(|(_, pending)| pending).collect(), next_page_token: next })
}

/// Approvals with their namespaces, and the token for the next ones.
struct Listed {
    entries: Vec<(String, v1::PendingApproval)>,
    next: String,
}

async fn list(visitor: &Visitor, params: &Params, role: &str, (token, size): (&str, usize)) -> Result<Listed, Status> {
    let read = |namespace: String, page_size, page_token| async move {
        let request = v1::ListApprovalsRequest { namespace: namespace.clone(), role: role.to_owned(), page_size, page_token };
        let answer = visitor.api.lifecycle().list_approvals(request).await?.into_inner();
        let entries: Vec<_> = answer.approvals.into_iter().map(|pending| (namespace.clone(), pending)).collect();
        Ok::<_, Status>((entries, answer.next_page_token))
    };
    let mut listed = Listed { entries: Vec::new(), next: token.to_owned() };
    for _ in 0..READS {
        let (entries, next) = across::page(visitor, params, ((size - listed.entries.len()) as u32, &listed.next), read).await?;
        listed.entries.extend(entries);
        listed.next = next;
        if listed.next.is_empty() || listed.entries.len() >= size {
            break;
        }
    }
    Ok(listed)
}

fn body(params: &Params, listed: &Listed, approvers: &BTreeMap<String, Approver>) -> Html {
    let next = listed.next.as_str();
    let mut approvals: Vec<_> = listed.entries.iter().collect();
    approvals.sort_by_key(|(_, pending)| since(pending));
    let rows: Vec<_> = approvals.iter().map(|(namespace, pending)| row(params, namespace, pending, approvers.get(namespace))).collect();
    let role = params.get("role");
    html! {
        (heading("Approvals", &search(params, "approvals", "role", ("Role", "any role"), &Html::default())))
        section id="approvals" class="approval-list" aria-label="Pending approvals" data-live {
            @if approvals.is_empty() && next.is_empty() {
                p class="empty" { "No run of " (across::place(params)) " waits for an approval" @if !role.is_empty() { " by " (role) } "." }
            } @else {
                (table("Pending approvals", &HEADERS, &rows))
            }
            (pages(params, ("approvals", "page"), next, ("First page", "Next page")))
        }
    }
}

/// The second in which an approval was asked for. The API lists approvals in no useful order.
pub(crate) fn since(pending: &v1::PendingApproval) -> Option<i64> {
    Some(pending.step.as_ref()?.ready_at?.seconds)
}

/// Longest description of an approval in a list, in characters.
const DESCRIPTION_MAX: usize = 200;
const HEADERS: [&str; 7] = ["Approval", "Started by", "Who may approve", "So far", "Since", "Until", "Decision"];

fn address(params: &Params, pending: &v1::PendingApproval) -> String {
    let step = pending.step.as_ref().map(|step| step.step.as_str()).unwrap_or_default();
    params.to_run(&pending.run_id, &pending.run_uid).with("step", step).link("approval")
}

/// A link to the page about an approval, and its question.
pub(crate) fn link(params: &Params, pending: &v1::PendingApproval) -> Html {
    let step = pending.step.clone().unwrap_or_default();
    let description = step.approval.map(|approval| approval.description).unwrap_or_default();
    html! {
        a href=(address(params, pending)) { (pending.run_id) ", " (text::named(&step.step, &step.item_name)) }
        " " span class="quiet" { (pending.workflow) }
        @if !description.is_empty() { div { (text::brief(&description, DESCRIPTION_MAX)) } }
    }
}

/// A button that leads to the page about an approval.
pub(crate) fn review(params: &Params, pending: &v1::PendingApproval) -> Html {
    html! { div class="actions" { a class="button small" href=(address(params, pending)) { "Review" } } }
}

fn row(params: &Params, namespace: &str, pending: &v1::PendingApproval, approver: Option<&Approver>) -> Vec<Html> {
    let there = params.in_namespace(namespace);
    let step = pending.step.clone().unwrap_or_default();
    let approval = step.approval.clone().unwrap_or_default();
    let is_for_visitor = approver.is_some_and(|approver| approver.why_not(&approval, pending.started_by.as_ref()).is_none());
    let of_role = |role: &str| params.with("role", role).with("page", "").link("approvals");
    vec![
        html! { (across::tag(params, &there)) (link(&there, pending)) },
        plain(&text::person(pending.started_by.as_ref().filter(|by| !by.subject.is_empty()))),
        html! {
            @for role in &approval.approvers { a class="chip" href=(of_role(role)) { (role) } " " }
            @if is_for_visitor { (badge(Tone::Approval, "you can")) }
        },
        so_far(&approval),
        when(step.ready_at.as_ref()),
        when(step.due_at.as_ref()),
        review(&there, pending),
    ]
}

/// How many approvals were given, of how many, and by whom.
pub(crate) fn so_far(approval: &v1::ApprovalState) -> Html {
    let by: Vec<_> = approval.decisions.iter().map(|decision| text::person(decision.principal.as_ref())).collect();
    html! {
        (approval.decisions.iter().filter(|decision| decision.approved).count()) " of " (approval.required)
        @if !by.is_empty() { ": " (text::cut(&by.join(", "), 100)) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_approval_names_its_approvers_and_links_to_its_page() {
        let by = |subject: &str| Some(v1::Principal { subject: subject.into(), ..v1::Principal::default() });
        let decision = v1::Decision { principal: by("ada"), approved: true, ..v1::Decision::default() };
        let approval =
            v1::ApprovalState { approvers: vec!["managers".into()], required: 2, decisions: vec![decision], ..Default::default() };
        let step = Some(v1::StepState { step: "sign_off".into(), approval: Some(approval), ..v1::StepState::default() });
        let pending =
            v1::PendingApproval { run_id: "release-7".into(), run_uid: "a1".into(), step, started_by: by("bob"), ..Default::default() };
        let answer = Listed { entries: vec![("default".to_owned(), pending)], next: "2.".into() };
        let text = body(&Params::parse("role=managers"), &answer, &[("default".to_owned(), Approver::default())].into()).into_string();
        for part in [
            "approval?id=release-7&amp;step=sign_off&amp;uid=a1",
            "managers",
            "bob",
            "1 of 2: ada (unverified)",
            "you can",
            "approvals?page=2.&amp;role=managers",
        ] {
            assert!(text.contains(part), "{part} is not in {text}");
        }
        let none = body(&Params::default(), &Listed { entries: Vec::new(), next: String::new() }, &BTreeMap::new()).into_string();
        assert!(none.contains("waits for an approval"), "{none}");
    }
}
