//! The tab with the waterfall: a row with bars for each step, one bar for each attempt or wait.
//!
//! If a run was retried or restarted, each try has its own waterfall.

mod tries;

use maud::{Markup, html};
use quorus_node_base::clock::{Clock as _, SystemClock};
use quorus_proto::v1;
use quorus_spec::text;

use self::tries::{Bar, Tries};
use super::{
    Subject,
    axis::{Axis, LENGTH},
    of_run,
};
use crate::{answer::Refusal, params::Params, parts::block, visitor::Visitor};

/// The largest number of events that are read. If the history is longer, only its last events are drawn.
const EVENTS: u64 = 20_000;
/// The number of events in a request, which is the maximum of the API.
const PAGE: u32 = 1000;
/// The largest number of requests for the events of a run. A response has fewer events if they contain large values.
const REQUESTS: usize = 100;
/// The largest number of steps that are drawn.
const ROWS: usize = 300;

/// Draws the try with the number in the parameter `try`, or else the last one.
pub(super) async fn view(visitor: &Visitor, params: &Params, subject: &Subject<'_>, run: &v1::Run) -> Result<Markup, Refusal> {
    let mut request = v1::GetRunHistoryRequest {
        namespace: subject.namespace.to_owned(),
        run_id: subject.run_id.to_owned(),
        run_uid: subject.run_uid.clone(),
        page_size: PAGE,
        page_token: (run.sequence.saturating_sub(EVENTS) + 1).to_string(),
        max_staleness: None,
    };
    let (mut tries, mut more) = (Tries::default(), true);
    for _ in 0..REQUESTS {
        let page = visitor.api.runs().get_run_history(request.clone()).await?.into_inner();
        page.events.iter().for_each(|event| tries.add(event));
        more = !page.next_page_token.is_empty();
        if !more {
            break;
        }
        request.page_token = page.next_page_token;
    }
    let content = html! {
        @if run.sequence > EVENTS { p class="unsure" { "Of " (run.sequence) " events, the last " (EVENTS) " are drawn." } }
        @if more { p class="unsure" { "The events hold so much data that the later ones are not drawn." } }
        (draw(params, &tries, SystemClock.now().0))
    };
    Ok(block("waterfall", "Waterfall", &content))
}

fn draw(params: &Params, tries: &Tries, now_ms: i64) -> Markup {
    let last = tries.list.len();
    let number = params.number("try").map_or(last, |number| number as usize).clamp(1, last.max(1));
    let Some(chosen) = tries.list.get(number - 1) else { return html! { p { "Nothing has happened yet." } } };
    let link = |number: usize| of_run(params).with("tab", "waterfall").with("try", &number.to_string()).link("run");
    let end_ms = chosen.end_ms(now_ms);
    let axis = Axis::new(chosen.from_ms, end_ms, chosen.busy(end_ms));
    let idle: i64 = axis.cuts().map(|(_, _, cut_ms)| cut_ms).sum();
    html! {
        @if last > 1 {
            ul class="tries" aria-label="Tries" {
                @for (index, one) in tries.list.iter().enumerate() {
                    li { a href=(link(index + 1)) aria-current=[(index + 1 == number).then_some("true")] { "Try " (index + 1) } " " (one.cause) }
                }
            }
        }
        p {
            "From " (text::time(Some(&timestamp(chosen.from_ms)))) " on, " (span(end_ms - chosen.from_ms)) " in all."
            @if idle > 0 { " Cut out: " (span(idle)) " in which nothing was executed." }
        }
        div class="scroll" {
            table class="waterfall" {
                caption { "Steps with the times of their attempts" }
                thead { tr { th scope="col" { "Step" } th scope="col" { "When" } th scope="col" { "Executed for" } } }
                tbody { @for row in chosen.rows.iter().take(ROWS) { (bars(params, &row.step, &row.bars, &axis, end_ms)) } }
            }
        }
        @if chosen.rows.len() > ROWS { p class="unsure" { "Of " (chosen.rows.len()) " steps, the first " (ROWS) " are drawn." } }
    }
}

/// The row of a step.
fn bars(params: &Params, step: &str, bars: &[Bar], axis: &Axis, end_ms: i64) -> Markup {
    let executed: i64 = bars.iter().filter(|bar| bar.executes).map(|bar| bar.to_ms.unwrap_or(end_ms) - bar.from_ms).sum();
    html! {
        tr {
            th scope="row" { a href=(of_run(params).with("step", step).link("run")) { (step) } }
            td class="bars" {
                svg viewBox={ "0 0 " (LENGTH) " 16" } preserveAspectRatio="none" {
                    @for (begin, end, _) in axis.cuts() { rect class="cut" x=(tenths(begin)) y="0" width=(tenths(end - begin)) height="16" {} }
                    @for bar in bars { (drawn(bar, axis, end_ms)) }
                }
            }
            td { @if executed > 0 { (span(executed)) } }
        }
    }
}

fn drawn(bar: &Bar, axis: &Axis, end_ms: i64) -> Markup {
    let (begin, end) = (axis.place(bar.from_ms), axis.place(bar.to_ms.unwrap_or(end_ms)));
    let (y, height) = if bar.executes { (2, 12) } else { (6, 4) };
    // A bar needs a minimal width, so that very short attempts are visible.
    let width = (end - begin).max(2.0);
    html! {
        rect class=(bar.tone.class()) x=(tenths(begin.min(LENGTH - width))) y=(y) width=(tenths(width)) height=(height) {
            title { (bar.words) ", " (span(bar.to_ms.unwrap_or(end_ms) - bar.from_ms)) }
        }
    }
}

/// Formats a position with one decimal, which is precise enough for a screen.
fn tenths(place: f64) -> String {
    format!("{place:.1}")
}

fn span(ms: i64) -> String {
    text::span(std::time::Duration::from_millis(u64::try_from(ms).unwrap_or(0)))
}

fn timestamp(ms: i64) -> prost_types::Timestamp {
    prost_types::Timestamp { seconds: ms.div_euclid(1000), nanos: (ms.rem_euclid(1000) * 1_000_000) as i32 }
}

#[cfg(test)]
mod tests {
    use quorus_proto::v1::{EventType, HistoryEvent};

    use super::*;

    #[test]
    fn the_last_try_is_drawn_unless_another_one_is_chosen() {
        let event = |seconds, kind: EventType, step: &str| HistoryEvent {
            time: Some(prost_types::Timestamp { seconds, nanos: 0 }),
            r#type: kind.into(),
            step: step.into(),
            ..HistoryEvent::default()
        };
        let mut tries = Tries::default();
        for event in [
            event(1, EventType::StepLeased, "first"),
            event(2, EventType::AttemptEnded, "first"),
            event(3, EventType::RunReopened, ""),
            event(3, EventType::StepLeased, "second"),
        ] {
            tries.add(&event);
        }
        let drawn = |params: &str| draw(&Params::parse(params), &tries, 5000).into_string();
        let rows = |text: &str| (text.contains("step=first"), text.contains("step=second"));
        assert_eq!((rows(&drawn("id=r")), rows(&drawn("id=r&try=1"))), ((false, true), (true, false)));
        assert!(drawn("id=r").contains("try=1"), "{}", drawn("id=r"));
        assert!(draw(&Params::default(), &Tries::default(), 0).into_string().contains("Nothing has happened"));
    }
}
