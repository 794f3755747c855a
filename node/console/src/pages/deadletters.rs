//! The page of dead letters: runs that need attention, and items that failed for good in runs that went on without them.

use std::collections::BTreeMap;

use axum::response::{IntoResponse, Redirect, Response};
use maud::{Html, html};
use quorus_engine::DeadLetterCause;
use quorus_node_request::wire::room::is_item;
use quorus_proto::v1::{self, DeadLetter};
use quorus_text as text;
use tonic::{Code, Status};

use super::{
    across,
    change::{Change, unknown},
};
use crate::{
    answer::{Page, Refusal},
    calls::Calls,
    offer,
    offer::{Offer, Offers, chosen, in_namespace},
    params::Params,
    parts::{Tone, badge, heading, pages, pairs, plain, run_badge, search, table, when},
    visitor::{Form, Visitor},
};

/// The number of dead letters on a page.
const LETTERS: u32 = 100;
/// Longest failure in the list, in characters.
const FAILURE_MAX: usize = 120;

/// The ways to settle an item that failed for good.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Settle {
    Redrive,
    Discard,
}

impl Settle {
    pub(crate) const ALL: [Self; 2] = [Self::Redrive, Self::Discard];

    pub(crate) fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|settle| settle.name() == name)
    }

    /// The name of the way to settle an item, which is also the subcommand of `quorus deadletters`.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Redrive => "redrive",
            Self::Discard => "discard",
        }
    }

    pub(crate) fn about(self) -> &'static str {
        match self {
            Self::Redrive => "execute the item again, in a new run",
            Self::Discard => "give the item up; the history keeps the reason",
        }
    }

    /// The offer to settle this item. Afterwards, the visitor sees the new run, or the list with the filter of `params`.
    pub(crate) fn offer(self, params: &Params, letter: &DeadLetter) -> Offer {
        let (run, item) = (text::shell_word(&letter.run_id), text::shell_word(&letter.step));
        let command = format!("quorus deadletters {} {run} --item {item}{}", self.name(), in_namespace(params));
        let title = format!("{} {}", self.name(), text::named(&letter.step, &letter.item_name));
        let offer = Offer { address: Some(of_item(params, letter)), ..Offer::new(self.name(), self.about(), command).titled(title) };
        let note = |text: &str| html! { p class="quiet" { (text) } };
        match self {
            Self::Redrive => {
                let child = format!("The new run is a child of {}, which keeps its result.", letter.run_id);
                Offer { effects: note(&format!("{child} The item stays a dead letter until the new run has succeeded.")), ..offer }
            }
            Self::Discard => Offer { needs_reason: true, effects: note("The item can't be redriven after that."), ..offer.danger() },
        }
    }

    /// Settles an item. Returns the new run if the item is redriven.
    pub(crate) async fn carry_out(self, api: Calls, letter: DeadLetter, reason: String) -> Result<Option<v1::Run>, Status> {
        let DeadLetter { namespace, run_id, run_uid, step, .. } = letter;
        let principal = offer::principal();
        match self {
            Self::Redrive => {
                let request = v1::RedriveDeadLetterRequest { namespace, run_id, run_uid, step, reason, principal };
                Ok(api.index().redrive_dead_letter(request).await?.into_inner().run)
            }
            Self::Discard => {
                let request = v1::DiscardDeadLetterRequest { namespace, run_id, run_uid, step, reason, principal };
                api.index().discard_dead_letter(request).await.map(|_| None)
            }
        }
    }
}

/// Shows the dead letters of runs that match the parameter `filter`. The parameters `id`, `uid` and `item` choose an
/// item to show in detail.
pub(crate) async fn page(visitor: Visitor, params: Params) -> Result<Response, Refusal> {
    let (api, filter) = (&visitor.api, params.get("filter"));
    let read = |namespace, page_size, page_token| async move {
        let request = v1::ListDeadLettersRequest { namespace, filter: filter.to_owned(), page_size, page_token };
        let answer = api.index().list_dead_letters(request).await?.into_inner();
        Ok::<_, Status>((answer.dead_letters, answer.next_page_token))
    };
    let found = match across::page(&visitor, &params, (LETTERS, params.get("page")), read).await {
        Ok((dead_letters, next_page_token)) => Ok(v1::ListDeadLettersResponse { dead_letters, next_page_token }),
        // A mistake in the filter is shown beside it.
        Err(status) if status.code() == Code::InvalidArgument => Err(status),
        Err(status) => return Err(status.into()),
    };
    let item = if params.get("item").is_empty() { None } else { item(&visitor, &params).await? };
    let mut why_not = WhyNot::new();
    for letter in found.iter().flat_map(|found| &found.dead_letters).chain(&item) {
        if !why_not.contains_key(&letter.namespace) {
            let why = offer::why_not(&visitor, &params.in_namespace(&letter.namespace), "RedriveDeadLetter").await;
            why_not.insert(letter.namespace.clone(), why);
        }
    }
    // For all namespaces, the page for many runs asks for one, and checks the permission there.
    let permitted = if params.is_all_namespaces() { offer::Permitted::ALL } else { offer::Permitted::read(&visitor, &params).await };
    Ok(visitor.show(&params, Page::new("Dead letters", body(&params, &found, item.as_ref(), &why_not, permitted))))
}

/// Why the visitor can't settle items, for each namespace on the page.
type WhyNot = BTreeMap<String, Option<String>>;

fn refusal<'w>(why_not: &'w WhyNot, letter: &DeadLetter) -> Option<&'w str> {
    why_not.get(&letter.namespace)?.as_deref()
}

/// The parameters for the links and forms of a dead letter.
fn of_letter(params: &Params, letter: &DeadLetter) -> Params {
    if params.is_all_namespaces() { params.in_namespace(&letter.namespace).with("page", "") } else { params.clone() }
}

/// Finds the item that the parameters name. `None` if it was settled.
async fn item(visitor: &Visitor, params: &Params) -> Result<Option<DeadLetter>, Status> {
    let mut request = v1::ListDeadLettersRequest {
        namespace: params.namespace().to_owned(),
        filter: format!("id={}", params.get("id")),
        page_size: 1000,
        page_token: String::new(),
    };
    // An address that somebody typed may have no uid.
    let uid = params.get("uid");
    loop {
        let answer = visitor.api.index().list_dead_letters(request.clone()).await?.into_inner();
        let is_it = |letter: &DeadLetter| (uid.is_empty() || letter.run_uid == uid) && letter.step == params.get("item");
        if let Some(letter) = answer.dead_letters.into_iter().find(is_it) {
            return Ok(Some(letter));
        }
        if answer.next_page_token.is_empty() {
            return Ok(None);
        }
        request.page_token = answer.next_page_token;
    }
}

fn of_item(params: &Params, letter: &DeadLetter) -> String {
    of_letter(params, letter).with("id", &letter.run_id).with("uid", &letter.run_uid).with("item", &letter.step).link("deadletters")
}

fn body(
    params: &Params,
    found: &Result<v1::ListDeadLettersResponse, Status>,
    item: Option<&DeadLetter>,
    why_not: &WhyNot,
    permitted: offer::Permitted,
) -> Html {
    html! {
        (heading("Dead letters", &Html::default()))
        @if let Some(letter) = item { (detail(params, letter, refusal(why_not, letter))) }
        @if item.is_none() && !params.get("item").is_empty() {
            @let to_item = params.to_run(params.get("id"), params.get("uid")).with("step", params.get("item")).link("run");
            p { "The item " (params.get("item")) " is settled. " a href=(to_item) { "Show what became of it" } }
        }
        (search(params, "deadletters", "filter", ("Filter", "workflow=release label.team=payments started>2h"), &Html::default()))
        @match found {
            Ok(answer) => section id="deadletters" data-live { (list(params, answer, why_not, permitted)) },
            Err(status) => p class="refusal" role="alert" { (status.message()) },
        }
    }
}

fn list(params: &Params, answer: &v1::ListDeadLettersResponse, why_not: &WhyNot, permitted: offer::Permitted) -> Html {
    let (next, filter) = (answer.next_page_token.as_str(), params.get("filter"));
    let (items, runs): (Vec<&DeadLetter>, Vec<&DeadLetter>) = answer.dead_letters.iter().partition(|letter| is_item(letter));
    let held = format!("{filter} status=needs_attention");
    let of_runs = [Change::Retry, Change::Compensate, Change::Terminate].map(|change| (change.name(), change.about()));
    let of_items = Settle::ALL.map(|settle| (settle.name(), settle.about()));
    let run_row = |letter: &&DeadLetter| {
        let link = of_letter(params, letter).to_run(&letter.run_id, &letter.run_uid).link("run");
        vec![
            html! { (across::tag(params, &of_letter(params, letter))) a class="unbroken" href=(link) { (letter.run_id) } },
            html! { span class="unbroken" { (letter.workflow) } },
            badge(Tone::Unsure, cause(letter)),
            when(letter.since.as_ref()),
            failure(letter),
        ]
    };
    let item_row = |letter: &&DeadLetter| {
        // The chosen item has its buttons above the list.
        let is_chosen = letter.run_id == params.get("id") && letter.step == params.get("item");
        vec![
            html! {
                a class="unbroken" href=(of_item(params, letter)) {
                    @if letter.item_name.is_empty() { (letter.step) } @else { (letter.item_name) " " span class="quiet" { (letter.step) } }
                }
            },
            html! {
                (across::tag(params, &of_letter(params, letter)))
                a class="unbroken" href=(of_letter(params, letter).to_run(&letter.run_id, &letter.run_uid).link("run")) { (letter.run_id) }
            },
            when(letter.since.as_ref()),
            failure(letter),
            if is_chosen { Html::default() } else { offers(&of_letter(params, letter), letter).show(refusal(why_not, letter)) },
        ]
    };
    html! {
        @if answer.dead_letters.is_empty() && next.is_empty() {
            p class="empty" {
                @if filter.is_empty() { "No run needs attention, and no item has failed for good" } @else { "No dead letter matches the filter" }
                " in " (across::place(params)) "."
            }
        }
        @if !runs.is_empty() {
            div class="list-head" { h2 { "Runs that need attention" } @if permitted.repair { (offer::for_all_of("Change all runs", params, held.trim(), of_runs)) } }
            (table("Runs that need attention", &["Run", "Workflow", "Cause", "Since", "Failure"], &runs.iter().map(run_row).collect::<Vec<_>>()))
        }
        @if !items.is_empty() {
            div class="list-head" { h2 { "Items that failed for good" } @if permitted.repair { (offer::for_all_of("Change all items", params, filter, of_items)) } }
            (table("Items that failed", &["Item", "Run", "Since", "Failure", "Change"], &items.iter().map(item_row).collect::<Vec<_>>()))
        }
        (pages(params, ("deadletters", "page"), next, ("First page", "Next page")))
    }
}

fn cause(letter: &DeadLetter) -> &str {
    match DeadLetterCause::from_name(&letter.cause) {
        Some(DeadLetterCause::Hold) => "held after a failure",
        Some(DeadLetterCause::NoReturn) => "past a point of no return",
        Some(DeadLetterCause::CompensationFailed) => "compensation failed",
        Some(DeadLetterCause::CompensationTimeout) => "compensation timed out",
        Some(DeadLetterCause::ItemFailed) => "item failed",
        None => &letter.cause,
    }
}

fn failure(letter: &DeadLetter) -> Html {
    plain(&text::brief(&text::failure(letter.failure.as_ref()), FAILURE_MAX))
}

/// A table of dead letters, without buttons, for other pages.
pub(crate) fn letters(params: &Params, letters: &[DeadLetter]) -> Html {
    let row = |letter: &DeadLetter| {
        let link = if is_item(letter) { of_item(params, letter) } else { params.to_run(&letter.run_id, &letter.run_uid).link("run") };
        vec![
            html! { a href=(link) { (letter.run_id) @if !letter.step.is_empty() { ", " (text::named(&letter.step, &letter.item_name)) } } },
            plain(&letter.workflow),
            run_badge(letter.run_status()),
            plain(cause(letter)),
            when(letter.since.as_ref()),
            failure(letter),
        ]
    };
    let headers = ["Run or item", "Workflow", "Status of the run", "Cause", "Since", "Failure"];
    table("Dead letters", &headers, &letters.iter().map(row).collect::<Vec<_>>())
}

fn offers(params: &Params, letter: &DeadLetter) -> Offers {
    let offers = Settle::ALL.map(|settle| settle.offer(params, letter)).into();
    Offers { address: of_item(params, letter), offers, ..Offers::default() }
}

fn detail(params: &Params, letter: &DeadLetter, why_not: Option<&str>) -> Html {
    let to_run = params.to_run(&letter.run_id, &letter.run_uid);
    let about = vec![
        ("Run", html! { a href=(to_run.link("run")) { (letter.run_id) } " of " (letter.workflow) " " (run_badge(letter.run_status())) }),
        ("Failed", when(letter.since.as_ref())),
        ("Failure", plain(&text::failure(letter.failure.as_ref()))),
        ("Steps", html! { a href=(to_run.with("step", &letter.step).link("run")) { "What the item did" } }),
    ];
    let title = format!("Item {} of {}", text::named(&letter.step, &letter.item_name), letter.run_id);
    chosen("item", &title, &badge(Tone::Bad, "failed"), &offers(params, letter).show(why_not), &pairs("About the item", about))
}

/// Settles the item that the parameters name. Redirects to the new run if there is one, otherwise to the list.
pub(crate) async fn change(params: Params, form: Form) -> Result<Response, Refusal> {
    let (visitor, fields) = (form.visitor, form.fields);
    let settle = Settle::named(fields.get("change")).ok_or_else(unknown)?;
    let settled = async {
        let letter = item(&visitor, &params).await?;
        let letter = letter.ok_or_else(|| Status::failed_precondition("The item is already settled. Nothing was changed."))?;
        settle.carry_out(visitor.api.clone(), letter, fields.get("reason").to_owned()).await
    };
    let next = match settled.await.map_err(|status| offer::refused(&status, &params.link("deadletters"), &fields))? {
        Some(run) => params.to_run(&run.run_id, &run.run_uid).link("run"),
        None => params.with("id", "").with("uid", "").with("item", "").link("deadletters"),
    };
    Ok(Redirect::to(&next).into_response())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn letter(step: &str, cause: &str) -> DeadLetter {
        DeadLetter { run_id: "scan-3".into(), run_uid: "a1".into(), step: step.into(), cause: cause.into(), ..DeadLetter::default() }
    }

    #[test]
    fn a_run_leads_to_its_page_and_an_item_to_its_form() {
        let dead_letters = vec![letter("deploy", "no_return"), letter("hosts[12]", "item_failed")];
        let answer = Ok(v1::ListDeadLettersResponse { dead_letters, next_page_token: "1.a".into() });
        let text = body(&Params::parse("filter=workflow%3Dscan"), &answer, None, &WhyNot::new(), offer::Permitted::ALL).into_string();
        for part in [
            "run?id=scan-3&amp;uid=a1",
            "deadletters?filter=workflow%3Dscan&amp;id=scan-3&amp;item=hosts%5B12%5D&amp;uid=a1",
            "no return",
            "page=1.a",
            "bulk?change=retry&amp;filter=workflow%3Dscan+status%3Dneeds_attention",
            "bulk?change=redrive&amp;filter=workflow%3Dscan\"",
        ] {
            assert!(text.contains(part), "{part} is not in {text}");
        }
    }

    #[test]
    fn an_item_is_discarded_only_with_a_reason() {
        let item = letter("hosts[12]", "item_failed");
        let text = detail(&Params::parse("id=scan-3&uid=a1&item=hosts%5B12%5D"), &item, None).into_string();
        assert!(text.contains(" required") && text.contains(r#"value="redrive""#), "{text}");
        let text = detail(&Params::default(), &item, Some("no role"));
        let text = offer::words(&text);
        assert!(text.contains("quorus deadletters discard scan-3 --item 'hosts[12]' --reason TEXT"), "{text}");
    }
}
