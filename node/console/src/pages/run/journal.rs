//! The section of a step's panel with the calls of a durable function, newest first.

use maud::{Html, html};
use quorus_proto::v1::{self, JournalKind, StepState, StepStatus};
use quorus_text as text;
use tonic::Status;

use super::{Subject, ansi, selection::Selected};
use crate::{
    params::Params,
    parts::{Fragment as _, Tone, badge, duration, when},
    visitor::Visitor,
};

const PAGE: u32 = 50;
/// Longest result that is shown, in characters.
const RESULT_MAX: usize = 500;
/// The largest number of links to open child runs.
const CHILDREN_MAX: usize = 10;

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

pub(super) fn show(params: &Params, selected: &Selected, page: &v1::GetRunHistoryResponse) -> Html {
    let to = |before: &str| params.with("step", &selected.step.step).with("show", "journal").with("before", before).link("run");
    let is_call = |event: &&v1::HistoryEvent| event.journal.as_ref().is_some_and(|entry| !entry.name.is_empty());
    let newest = page.events.iter().find(is_call).filter(|_| params.get("before").is_empty());
    html! {
        ol class="entries" {
            @if let Some(failure) = newest.and_then(|newest| unrecorded(selected.worker_step(), newest)) { li { (failure) } }
            @for event in &page.events { @if let Some(entry) = &event.journal { li { (call(params, event, entry)) } } }
        }
        div class="actions" {
            @if !params.get("before").is_empty() { a class="button small" data-swap href=(to("")) { "Newest calls" } }
            @if !page.next_page_token.is_empty() { a class="button small" data-swap href=(to(&page.next_page_token)) { "Earlier calls" } }
        }
    }
}

/// A failure that ends an attempt at once is in no entry, so the journal would seem to end well.
fn unrecorded(step: &StepState, newest: &v1::HistoryEvent) -> Option<Html> {
    let failure = step.failure.as_ref().filter(|_| matches!(step.status(), StepStatus::Failed | StepStatus::BackingOff))?;
    let is_recorded = newest.failure.as_ref().is_some_and(|recorded| recorded.message == failure.message);
    // Nodes fail a function wherever it is, and code that does not fit its journal fails before the end of that.
    let is_elsewhere = failure.r#type.starts_with("Quorus") || failure.r#type == "StepOrderChanged";
    let last = newest.journal.as_ref().filter(|_| !is_recorded && !is_elsewhere)?;
    Some(html! {
        div class="actions" { strong { "What follows " q { bdi { (name(last)) } } } (badge(Tone::Bad, "failed")) }
        p class="quiet" { "The next call has failed, or the code before it. That is not recorded, so a retry executes it again." }
    })
}

/// Links to the child runs whose ends a function has not got yet.
pub(super) fn children(params: &Params, step: &StepState) -> Html {
    let Some(journal) = step.journal.as_ref().filter(|journal| !journal.children.is_empty()) else { return Html::default() };
    let more = (journal.children_count as usize).saturating_sub(CHILDREN_MAX);
    html! {
        "Child runs: "
        @for (position, child) in journal.children.iter().take(CHILDREN_MAX).enumerate() {
            @if position > 0 { ", " }
            a href=(params.to_run(&child.run_id, &child.run_uid).link("run")) title=(child.run_id) { (child.workflow) }
        }
        @if more > 0 { " and " (more) " more" }
    }
}

fn is_reply(entry: &v1::JournalEntry) -> bool {
    entry.kind() == JournalKind::Publish && !entry.signal_id.is_empty()
}

fn name(entry: &v1::JournalEntry) -> &str {
    if is_reply(entry) { "reply" } else { &entry.name }
}

/// What an entry records.
fn what(event: &v1::HistoryEvent, entry: &v1::JournalEntry) -> String {
    match entry.kind() {
        _ if is_reply(entry) => "to a signal".to_owned(),
        JournalKind::Wait if entry.signal.is_empty() && event.failure.is_none() => "waited until its time had come".to_owned(),
        JournalKind::Begin if entry.child.is_empty() => "began".to_owned(),
        JournalKind::Begin => "started a child run".to_owned(),
        JournalKind::Cancel => "cancelled its child run".to_owned(),
        _ => text::call(entry),
    }
}

fn call(params: &Params, event: &v1::HistoryEvent, entry: &v1::JournalEntry) -> Html {
    let lasts = matches!(entry.kind(), JournalKind::Step | JournalKind::Wait);
    let took = Some(duration(entry.started_at.as_ref(), entry.ended_at.as_ref())).filter(|took| lasts && !took.is_empty());
    html! {
        div class="actions" { strong { bdi { (name(entry)) } } @if event.failure.is_some() { (badge(Tone::Bad, "failed")) } }
        ul class="about" {
            @if entry.child_run_id.is_empty() {
                li { bdi { (what(event, entry)) } }
            } @else {
                li { a href=(params.to_run(&entry.child_run_id, "").link("run")) { "child run" } }
            }
            li { (when(entry.started_at.as_ref())) }
            @if let Some(took) = took { li { (took) } }
        }
        @if event.failure.is_some() { p { bdi { (text::brief(&ansi::plain(&text::failure(event.failure.as_ref())), RESULT_MAX)) } } }
        @if let Some(value) = &event.payload {
            p { @if entry.kind() == JournalKind::Begin { span class="quiet" { "with " } } samp { bdi { (text::payload(value, RESULT_MAX)) } } }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{
        super::testing::{step, words},
        *,
    };

    #[test]
    fn a_journal_says_after_which_call_its_function_has_failed() {
        let failure = Some(v1::Failure { message: "declined".into(), ..Default::default() });
        let selected = Selected { step: StepState { failure: failure.clone(), ..step("pay", StepStatus::Failed) }, ..Selected::default() };
        let shown = |failure| {
            let entry = v1::JournalEntry { name: "reserve".into(), kind: JournalKind::Step.into(), ..Default::default() };
            let events = vec![v1::HistoryEvent { journal: Some(entry.into()), failure, ..Default::default() }];
            words(&show(&Params::default(), &selected, &v1::GetRunHistoryResponse { events, ..Default::default() }))
        };
        assert!(shown(None).contains("What follows reserve"), "{}", shown(None));
        assert!(!shown(failure).contains("What follows"), "the entry shows this failure");
    }
}
