//! The tab with the log lines of a run's steps.

use maud::{Markup, html};
use quorus_proto::v1;
use quorus_spec::text;

use super::{Subject, of_run};
use crate::{answer::Refusal, params::Params, parts::block, visitor::Visitor};

/// The largest number of lines; the last ones are shown.
const LINES: usize = 1000;
/// Longest log line that the page shows, in characters.
const LINE_MAX: usize = 2000;
/// The largest size of all lines, in bytes.
const BYTES: usize = 200_000;

/// Shows the lines of all steps, or those of the step that the parameter `step` names.
pub(super) async fn view(visitor: &Visitor, params: &Params, subject: &Subject<'_>) -> Result<Markup, Refusal> {
    let step = params.get("step");
    let request =
        v1::GetRunLogsRequest { run_uid: subject.run_uid.clone(), step: step.to_owned(), namespace: subject.namespace.to_owned() };
    let answer = visitor.api.logs().get_run_logs(request).await?.into_inner();
    let title = if step.is_empty() { "Logs".to_owned() } else { format!("Logs of {step}") };
    Ok(block("logs", &title, &list(params, &answer)))
}

fn list(params: &Params, answer: &v1::GetRunLogsResponse) -> Markup {
    let mut room = BYTES;
    let fits = |line: &&v1::StepLogLine| {
        let size = line.text.len().min(LINE_MAX);
        let fits = size <= room;
        room = room.saturating_sub(size);
        fits
    };
    let mut lines: Vec<_> = answer.lines.iter().rev().take(LINES).take_while(fits).collect();
    lines.reverse();
    html! {
        @if !params.get("step").is_empty() { p { a href=(of_run(params).with("tab", "logs").link("run")) { "All steps" } } }
        @for node in &answer.missing_nodes { p class="unsure" { "Node " (node) " does not answer: the lines that it keeps are missing." } }
        @if lines.len() < answer.lines.len() || answer.truncated {
            p class="quiet" { "These are the last lines that fit. " code { "quorus runs logs" } " prints more." }
        }
        @if lines.is_empty() { p { "Nothing was written." } }
        ol class="log" {
            @for line in &lines {
                li class=[(line.stream == "stderr").then_some("unsure")] {
                    a href=(of_run(params).with("tab", "logs").with("step", &line.step).link("run")) { (line.step) @if line.attempt > 1 { "#" (line.attempt) } }
                    " " code { (text::cut(&line.text, LINE_MAX)) }
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_lines_are_shown_in_their_order() {
        let line =
            |number: u32, text: &str| v1::StepLogLine { step: "build".into(), attempt: number, text: text.into(), ..Default::default() };
        let mut lines = vec![line(1, "first <b>"), line(2, "second")];
        let answer = v1::GetRunLogsResponse { lines: lines.clone(), missing_nodes: vec![3], truncated: false };
        let text = list(&Params::default(), &answer).into_string();
        assert!(text.find("first &lt;b&gt;") < text.find("second") && text.contains("build#2") && text.contains("Node 3"), "{text}");
        lines.extend((0..2000).map(|number| line(number, &"x".repeat(1000))));
        let text = list(&Params::default(), &v1::GetRunLogsResponse { lines, ..Default::default() }).into_string();
        assert!(text.len() < 300_000 && text.contains("#1999") && !text.contains("second"), "{} bytes", text.len());
    }
}
