//! The tab with the log lines of a run's steps.

use maud::{Markup, html};
use quorus_proto::v1;
use quorus_spec::text;

use super::{Subject, of_run};
use crate::{answer::Refusal, params::Params, parts::block, visitor::Visitor};

/// The largest number of lines. A fifth of them are the first lines, and the others the last ones.
const LINES: usize = 1000;
/// Longest log line that the page shows, in characters.
const LINE_MAX: usize = 2000;
/// The largest size of all lines, in bytes.
const BYTES: usize = 200_000;

/// Shows the lines of all steps, or those of the step that the parameter `step` names.
pub(super) async fn view(visitor: &Visitor, params: &Params, subject: &Subject<'_>) -> Result<Markup, Refusal> {
    let step = params.get("step");
    let request = v1::GetRunLogsRequest {
        run_uid: subject.run_uid.clone(),
        step: step.to_owned(),
        namespace: subject.namespace.to_owned(),
        attempt: 0,
    };
    let answer = visitor.api.logs().get_run_logs(request).await?.into_inner();
    let title = if step.is_empty() { "Logs".to_owned() } else { format!("Logs of {step}") };
    Ok(block("logs", &title, &list(params, &answer)))
}

fn list(params: &Params, answer: &v1::GetRunLogsResponse) -> Markup {
    let (first, rest) = answer.lines.split_at(fitting(answer.lines.iter(), LINES / 5, BYTES / 5));
    let (hidden, last) = rest.split_at(rest.len() - fitting(rest.iter().rev(), LINES - first.len(), BYTES - BYTES / 5));
    let item = |line: &v1::StepLogLine| {
        html! {
            li class=[matches!(line.stream.as_str(), "stderr" | "gap").then_some("unsure")] {
                a href=(of_step(params, &line.step)) { (text::named(&line.step, &line.item_name)) @if line.attempt > 1 { "#" (line.attempt) } }
                " " code { (text::cut(&line.text, LINE_MAX)) }
            }
        }
    };
    html! {
        @if !params.get("step").is_empty() { p { a href=(of_run(params).with("tab", "logs").link("run")) { "All steps" } } }
        @for node in &answer.missing_nodes { p class="unsure" { "Node " (node) " does not answer: the lines that it keeps are missing." } }
        @if answer.truncated { p class="quiet" { "There are more lines than fit into one answer. The log of a single step has more." } }
        @if answer.lines.is_empty() { p { "Nothing was written, or nodes have deleted the lines to make room for newer ones." } }
        ol class="log" {
            @for line in first { (item(line)) }
            @if !hidden.is_empty() {
                li class="unsure" { "[… lines are left out here: " code { "quorus runs logs" } " prints " (hidden.len()) " more …]" }
            }
            @for line in last { (item(line)) }
        }
    }
}

/// How many of these lines fit into both limits.
fn fitting<'l>(lines: impl Iterator<Item = &'l v1::StepLogLine>, lines_max: usize, bytes_max: usize) -> usize {
    let sums = lines.take(lines_max).scan(0, |bytes: &mut usize, line| {
        *bytes += line.text.len().min(LINE_MAX);
        Some(*bytes)
    });
    sums.take_while(|bytes| *bytes <= bytes_max).count()
}

fn of_step(params: &Params, step: &str) -> String {
    of_run(params).with("tab", "logs").with("step", step).link("run")
}

/// What failed commands wrote last.
pub(super) fn last_lines(params: &Params, steps: &[v1::LastLines]) -> Markup {
    html! {
        @for last in steps {
            p { a href=(of_step(params, &last.step)) { "Log of " (text::named(&last.step, &last.item_name)) } ", attempt " (last.attempt) }
            ol class="log" {
                @for line in &last.stdout { li { code { (line) } } }
                @for line in &last.stderr { li class="unsure" { code { (line) } } }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_and_the_last_lines_are_shown_in_their_order() {
        let line =
            |number: u32, text: &str| v1::StepLogLine { step: "build".into(), attempt: number, text: text.into(), ..Default::default() };
        let mut lines = vec![line(1, "first <b>"), line(2, "second")];
        let answer = v1::GetRunLogsResponse { lines: lines.clone(), missing_nodes: vec![3], ..Default::default() };
        let text = list(&Params::default(), &answer).into_string();
        assert!(text.find("first &lt;b&gt;") < text.find("second") && text.contains("build#2") && text.contains("Node 3"), "{text}");
        lines.extend((0..2000).map(|number| line(number, &"x".repeat(1000))));
        let text = list(&Params::default(), &v1::GetRunLogsResponse { lines, ..Default::default() }).into_string();
        assert!(text.len() < 300_000 && !text.contains("#1000<"), "{} bytes", text.len());
        let places = ["second", "left out here", "#1999"].map(|part| text.find(part));
        assert!(places.iter().all(Option::is_some) && places.is_sorted(), "{places:?}");
    }
}
