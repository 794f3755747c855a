//! The log lines of a run or of one step: on a page, and as a file.

use std::collections::BTreeMap;

use axum::{
    http::header,
    response::{self, IntoResponse, Response},
};
use maud::{Html, html};
use prost_types::Timestamp;
use quorus_proto::v1::{self, GetRunLogsResponse, StepLogLine};
use quorus_text as text;
use tonic::Status;

use super::{
    ansi::{self, Line, Style},
    to_step,
};
use crate::{answer::Refusal, params::Params, parts::icon, visitor::Visitor, zone};

/// The largest number of lines on a page. A fifth of them are the first lines, and the others the last ones.
const LINES: usize = 1000;
/// Longest log line that a page shows, in characters.
const LINE_MAX: usize = 2000;
/// The largest size of all lines on a page, in bytes.
const BYTES: usize = 200_000;
/// The parameter of the route `log` that names the step. `step` is the selected step, which links must keep.
const OF: &str = "of";

/// The log of a step, or of all steps of a run.
pub(super) struct Log {
    /// The parameters of the run's page, with its uid.
    params: Params,
    /// Empty for all steps.
    step: String,
    answer: GetRunLogsResponse,
}

/// Responds with the log as a text file. With the parameter `lines`, it responds with the HTML of the lines: the script
/// follows a log with that, so that the whole run is not read again.
pub(crate) async fn page(visitor: Visitor, params: Params) -> Result<Response, Refusal> {
    let mut uid = params.get("uid").to_owned();
    if uid.is_empty() {
        let (namespace, run_id) = (params.namespace().to_owned(), params.get("id").to_owned());
        let explained = visitor.api.lifecycle().explain_run(v1::ExplainRunRequest { namespace, run_id, ..Default::default() }).await?;
        uid = explained.into_inner().run.unwrap_or_default().run_uid;
    }
    let log = Log::read(&visitor, &params.with(OF, "").with("lines", ""), &uid, params.get(OF)).await?;
    if !params.get("lines").is_empty() {
        return Ok(response::Html(log.lines().into_string()).into_response());
    }
    let name = format!("{}-{}", params.get("id"), log.step);
    let name = name.replace(|character: char| !character.is_ascii_alphanumeric() && !"._-".contains(character), "-");
    let attachment = format!("attachment; filename=\"{}.log\"", name.trim_matches('-'));
    Ok(([(header::CONTENT_DISPOSITION, attachment)], log.file()).into_response())
}

impl Log {
    pub(super) async fn read(visitor: &Visitor, params: &Params, run_uid: &str, step: &str) -> Result<Self, Status> {
        let namespace = params.namespace().to_owned();
        let request = v1::GetRunLogsRequest { run_uid: run_uid.to_owned(), step: step.to_owned(), namespace, attempt: 0 };
        let mut answer = visitor.api.logs().get_run_logs(request).await?.into_inner();
        if !step.is_empty() {
            // The clocks of two workers may differ.
            answer.lines.sort_by_key(|line| line.attempt);
        }
        Ok(Self { params: params.with("uid", run_uid), step: step.to_owned(), answer })
    }

    /// True if there are no lines, and no node could have any.
    pub(super) fn is_empty(&self) -> bool {
        self.answer.lines.is_empty() && self.answer.missing_nodes.is_empty()
    }

    /// If the lines of a failed attempt are lost, uses those that its failure has kept.
    pub(super) fn or_last_lines(mut self, kept: &[v1::LastLines]) -> Self {
        let is_lost = |last: &&v1::LastLines| last.step == self.step && self.answer.lines.iter().all(|line| line.attempt != last.attempt);
        if let Some(last) = kept.iter().find(is_lost) {
            let note = ["The log is not available. These are its last lines.".to_owned()];
            for (stream, texts) in [("gap", &note[..]), ("stdout", &last.stdout), ("stderr", &last.stderr)] {
                let line =
                    |text: &String| StepLogLine { attempt: last.attempt, stream: stream.into(), text: text.clone(), ..Default::default() };
                self.answer.lines.extend(texts.iter().map(line));
            }
        }
        self
    }

    /// The parameter with the text that is searched. Both logs can be on one page.
    fn search_field(&self) -> &'static str {
        if self.step.is_empty() { "search_all" } else { "search" }
    }

    fn id(&self) -> &'static str {
        if self.step.is_empty() { "run-log" } else { "step-log" }
    }

    /// The search and the download.
    pub(super) fn tools(&self, params: &Params) -> Html {
        let field = self.search_field();
        let file = params.to_run(params.get("id"), self.params.get("uid")).with(OF, &self.step).link("log");
        html! {
            form class="log-tools" action="run" data-log=(self.id()) {
                @for (name, value) in params.except(&[field]) { input type="hidden" name=(name) value=(value); }
                output class="quiet" {}
                input id=[(self.step.is_empty() || params.get("tab") != "logs").then_some("filter")] type="search" name=(field)
                    value=(params.get(field)) placeholder="Search" autocomplete="off" spellcheck="false"
                    aria-label=(if self.step.is_empty() { "Search the log of the run" } else { "Search the log of the step" });
                a class="button small" href=(file) download title="Download the log" aria-label="Download the log" { (icon("download")) }
            }
        }
    }

    /// The lines in a box that is scrolled to its end. With `is_growing`, the script asks for new lines.
    pub(super) fn show(&self, is_growing: bool) -> Html {
        let source = is_growing.then(|| self.params.with(OF, &self.step).with("lines", "yes").link("log"));
        let label = if self.step.is_empty() { "Log of the run".to_owned() } else { format!("Log of {}", self.step) };
        html! {
            div id=(self.id()) class="log" tabindex="0" role="region" aria-label=(label) data-source=[source] {
                (self.lines())
                p class="log-zone" { "Times in " (zone::name()) }
            }
        }
    }

    fn lines(&self) -> Html {
        let wanted = self.params.get(self.search_field()).to_lowercase();
        let is_wanted = |line: &&StepLogLine| wanted.is_empty() || ansi::plain(&line.text).to_lowercase().contains(&wanted);
        let lines: Vec<_> = self.answer.lines.iter().filter(is_wanted).collect();
        let (first, rest) = lines.split_at(fitting(lines.iter(), LINES / 5, BYTES / 5));
        let (hidden, last) = rest.split_at(rest.len() - fitting(rest.iter().rev(), LINES - first.len(), BYTES - BYTES / 5));
        html! {
            ol data-partial[!hidden.is_empty() || !wanted.is_empty()] {
                @if lines.is_empty() {
                    li class="note" { (if wanted.is_empty() { "No lines." } else { "No line has this text." }) }
                }
                (self.part(first, 1))
                @if !hidden.is_empty() {
                    li class="note unsure" { (text::plural(hidden.len(), "line")) " are left out here. The download has them, and Enter searches them." }
                }
                (self.part(last, first.last().map_or(1, |line| line.attempt)))
                @for gap in self.gaps() { li class="note unsure" { (gap) } }
            }
        }
    }

    /// Lines that follow each other. `attempt` is that of the line before them.
    fn part(&self, lines: &[&StepLogLine], mut attempt: u32) -> Html {
        let mut styles: BTreeMap<(&str, u32, &str), Style> = BTreeMap::new();
        html! {
            @for line in lines {
                @if std::mem::replace(&mut attempt, line.attempt) != line.attempt && !self.step.is_empty() {
                    li class="note" { "Attempt " (line.attempt) }
                }
                @let style = styles.entry((&line.step, line.attempt, &line.stream)).or_default();
                li class=[["stderr", "gap", "worker"].into_iter().find(|stream| *stream == line.stream)] {
                    span { (zone::clock(time(line).as_ref()).split('.').next().unwrap_or_default().trim()) }
                    @if self.step.is_empty() { a data-swap href=(to_step(&self.params, &line.step)) { (origin(line)) } }
                    code { (Line::parse(&text::cut(&line.text, LINE_MAX), style).markup()) }
                }
            }
        }
    }

    /// Says which lines the API has not returned.
    fn gaps(&self) -> Vec<String> {
        let nodes =
            self.answer.missing_nodes.iter().map(|node| format!("Node {node} does not answer: the lines that it keeps are missing."));
        let remedy = if self.step.is_empty() { "The log of a single step has more" } else { "`quorus runs logs --attempt` prints more" };
        nodes.chain(self.answer.truncated.then(|| format!("There are more lines than fit into one answer. {remedy}."))).collect()
    }

    /// All lines without colours, each with its time, step and stream.
    fn file(&self) -> String {
        let line = |line: &StepLogLine| {
            let time = time(line).map(|time| format!("{}T{}Z", &text::time(Some(&time))[..10], text::clock(Some(&time))));
            let text = Line::parse(&line.text, &mut Style::default()).text();
            format!("{} {} {} | {text}\n", time.unwrap_or_default(), text::brief(&ansi::plain(&origin(line)), LINE_MAX), line.stream)
        };
        self.answer.lines.iter().map(line).chain(self.gaps().iter().map(|gap| format!("{gap}\n"))).collect()
    }
}

/// The step of a line, and its attempt if that is not the first one.
fn origin(line: &StepLogLine) -> String {
    let step = text::named(&line.step, &line.item_name);
    if line.attempt > 1 { format!("{step}#{}", line.attempt) } else { step }
}

fn time(line: &StepLogLine) -> Option<Timestamp> {
    // The time comes from a worker. The last year that can be printed is 9999.
    (1..253_402_300_800_000).contains(&line.time_ms).then(|| quorus_proto::time::timestamp(line.time_ms))
}

/// How many of these lines fit into both limits.
fn fitting<'l>(lines: impl Iterator<Item = &'l &'l StepLogLine>, lines_max: usize, bytes_max: usize) -> usize {
    let sums = lines.take(lines_max).scan(0, |bytes: &mut usize, line| {
        *bytes += line.text.len().min(LINE_MAX);
        Some(*bytes)
    });
    sums.take_while(|bytes| *bytes <= bytes_max).count()
}

#[cfg(test)]
mod tests {
    use super::{super::testing::words, *};
    use crate::parts::Fragment as _;

    fn line(attempt: u32, text: &str) -> StepLogLine {
        let (step, stream) = ("build".into(), "stdout".into());
        StepLogLine { step, attempt, stream, text: text.into(), time_ms: 1_764_014_401_250, ..Default::default() }
    }

    fn log(params: &str, lines: Vec<StepLogLine>) -> Log {
        Log { params: Params::parse(params), step: "build".into(), answer: GetRunLogsResponse { lines, ..Default::default() } }
    }

    fn long() -> Vec<StepLogLine> {
        (0..3000).map(|number| line(1, &format!("line {number}: {}", "x".repeat(500)))).collect()
    }

    #[test]
    fn lines_have_their_times_and_attempts_and_missing_nodes_are_named() {
        let mut log = log("", vec![line(1, "first <b>"), line(2, "second")]);
        log.answer.missing_nodes = vec![3];
        assert!(words(&log.lines()).starts_with("20:00:01first &lt;b&gt;Attempt 220:00:01secondNode 3"), "{}", log.lines().source());
    }

    #[test]
    fn a_long_log_keeps_its_beginning_and_its_end() {
        let text = log("", long()).lines().into_string();
        assert!(text.len() < 300_000 && !text.contains("line 1000:"), "{} bytes", text.len());
        let places = ["line 0:", "left out here", "line 2999:"].map(|part| text.find(part));
        assert!(places.iter().all(Option::is_some) && places.is_sorted(), "{places:?}");
    }

    #[test]
    fn the_search_and_the_file_have_the_lines_that_a_page_leaves_out() {
        let found = log("search=LINE+1000:", long()).lines().into_string();
        assert!(found.contains("line 1000:") && found.matches("<li").count() == 1, "{found}");
        assert_eq!(log("", long()).file().lines().count(), 3000);
        assert_eq!(log("", vec![line(2, "\x1b[32mPASS\x1b[0m")]).file(), "2025-11-24T20:00:01.250Z build#2 stdout | PASS\n");
    }

    #[test]
    fn the_last_lines_of_a_failure_replace_a_lost_log() {
        let kept = [v1::LastLines { step: "build".into(), attempt: 1, stderr: vec!["no space".into()], ..Default::default() }];
        assert!(words(&log("", Vec::new()).or_last_lines(&kept).lines()).ends_with("These are its last lines.no space"));
        assert!(!log("", vec![line(1, "whole")]).or_last_lines(&kept).lines().source().contains("no space"));
    }
}
