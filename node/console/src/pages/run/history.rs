//! The tab with the history of a run, in pages.

use maud::{Html, html};
use quorus_proto::v1::{self, HistoryEvent};
use quorus_text as text;

use super::{Subject, ansi, to_step};
use crate::{answer::Refusal, params::Params, parts::table, visitor::Visitor, zone};

/// The number of events on a page.
const EVENTS: u64 = 100;
/// Longest text of an event, in characters.
const TEXT_MAX: usize = 500;

/// Shows the events from the number `from` on. Without this parameter, the last ones.
pub(super) async fn view(visitor: &Visitor, params: &Params, subject: &Subject<'_>, run: &v1::Run) -> Result<Html, Refusal> {
    let from = params.number("from").unwrap_or((run.sequence + 1).saturating_sub(EVENTS)).max(1);
    let answer = subject.history(visitor, &from.to_string(), EVENTS as u32).await?;
    Ok(list(params, from, run.sequence, &answer))
}

/// The text of an event, whose due time is in the visitor's zone.
fn said(event: &HistoryEvent) -> String {
    let (said, due) = (text::event(event), event.due_at.as_ref());
    if due.is_some() { said.replace(&text::time(due), &zone::time(due)) } else { said }
}

fn list(params: &Params, from: u64, last: u64, answer: &v1::GetRunHistoryResponse) -> Html {
    let row = |event: &HistoryEvent| {
        vec![
            html! { (event.sequence) },
            html! { span title=(zone::time(event.time.as_ref())) { (zone::clock(event.time.as_ref())) } },
            html! { @if event.step.is_empty() { "run" } @else { a data-swap href=(to_step(params, &event.step)) { (text::named(&event.step, &event.item_name)) } } },
            html! { bdi { (text::brief(&ansi::plain(&said(event)), TEXT_MAX)) } },
        ]
    };
    let link = |from: u64| params.with("from", &from.to_string()).link("run");
    html! {
        (table("Events", &["#", &format!("Time ({})", zone::name()), "Step", "What happened"], &answer.events.iter().map(row).collect::<Vec<_>>()))
        p class="pages quiet" {
            @if from > 1 { a class="button small" href=(link(from.saturating_sub(EVENTS).max(1))) rel="prev" { "Earlier" } " " }
            @if !answer.next_page_token.is_empty() { a class="button small" href=(params.with("from", &answer.next_page_token).link("run")) rel="next" { "Later" } " " }
            @if !params.get("from").is_empty() { a class="button small" href=(params.with("from", "").link("run")) { "Last events" } " " }
            "The run has " (last) " events. " code { "quorus runs history" } " prints them."
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_event_links_to_its_step_and_a_page_to_the_next_one() {
        let event = HistoryEvent { sequence: 101, step: "build".into(), r#type: v1::EventType::StepQueued.into(), ..Default::default() };
        let answer = v1::GetRunHistoryResponse { events: vec![event], next_page_token: "201".into(), as_of: None };
        let text = list(&Params::parse("id=r&tab=history&from=101"), 101, 300, &answer).into_string();
        for link in [
            "run?from=101&amp;id=r&amp;step=build&amp;tab=history",
            "run?from=1&amp;id=r&amp;tab=history",
            "run?from=201&amp;id=r&amp;tab=history",
        ] {
            assert!(text.contains(&format!("href=\"{link}\"")), "{link} is not in {text}");
        }
        assert!(text.contains("queued") && text.contains("300 events"), "{text}");
    }
}
