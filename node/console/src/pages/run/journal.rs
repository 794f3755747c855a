//! The section of a step's panel with the calls of a durable function, newest first.

use maud::{Markup, html};
use quorus_proto::v1;
use quorus_text as text;
use tonic::Status;

use super::{Subject, ansi};
use crate::{
    params::Params,
    parts::{Tone, badge, duration, when},
    visitor::Visitor,
};

const PAGE: u32 = 50;
/// Longest result that is shown, in characters.
const RESULT_MAX: usize = 500;

/// Reads the page that the parameter `before` names.
pub(super) async fn read(
    visitor: &Visitor,
    subject: &Subject<'_>,
    params: &Params,
    step: &str,
) -> Result<v1::GetRunHistoryResponse, Status> {
    let request = v1::GetRunHistoryRequest { journal_of: step.to_owned(), ..subject.history_request(params.get("before"), PAGE) };
    Ok(visitor.api.runs().get_run_history(request).await?.into_inner())
}

pub(super) fn show(params: &Params, step: &str, page: &v1::GetRunHistoryResponse) -> Markup {
    let to = |before: &str| params.with("step", step).with("show", "journal").with("before", before).link("run");
    html! {
        ol class="entries" { @for event in &page.events { @if let Some(entry) = &event.journal { li { (call(params, event, entry)) } } } }
        div class="actions" {
            @if !params.get("before").is_empty() { a class="button small" data-swap href=(to("")) { "Newest calls" } }
            @if !page.next_page_token.is_empty() { a class="button small" data-swap href=(to(&page.next_page_token)) { "Earlier calls" } }
        }
    }
}

fn call(params: &Params, event: &v1::HistoryEvent, entry: &v1::JournalEntry) -> Markup {
    html! {
        div class="actions" { strong { bdi { (entry.name) } } @if event.failure.is_some() { (badge(Tone::Bad, "failed")) } }
        ul class="about" {
            @if entry.child_run_id.is_empty() {
                li { bdi { (text::call(entry)) } }
            } @else {
                li { a href=(params.to_run(&entry.child_run_id, "").link("run")) { "child run" } }
            }
            li { (when(entry.started_at.as_ref())) }
            li { (duration(entry.started_at.as_ref(), entry.ended_at.as_ref())) }
        }
        @if event.failure.is_some() { p { bdi { (text::brief(&ansi::plain(&text::failure(event.failure.as_ref())), RESULT_MAX)) } } }
        @if let Some(value) = &event.payload { p { samp { bdi { (text::payload(value, RESULT_MAX)) } } } }
    }
}
