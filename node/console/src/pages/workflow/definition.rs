//! The definition of a workflow as YAML, as `quorus workflows get` prints it.

use axum::{
    http::header,
    response::{IntoResponse, Response},
};
use maud::{Html, html};
use quorus_proto::v1::WorkflowVersion;

use super::{metadata, of_workflow};
use crate::{
    params::Params,
    parts::{icon, when},
};

/// The largest number of lines that are shown of a definition, or of the differences between two.
pub(super) const LINES_MAX: usize = 5_000;

pub(super) fn yaml(version: &WorkflowVersion) -> String {
    version.workflow.as_ref().map(quorus_language::to_yaml).unwrap_or_default()
}

/// The definition as a file.
pub(super) fn download(version: &WorkflowVersion) -> Response {
    // The name of a workflow has no characters that need an escape.
    let file = format!("attachment; filename=\"{}.yaml\"", metadata(version).name);
    ([(header::CONTENT_TYPE, "application/yaml".to_owned()), (header::CONTENT_DISPOSITION, file)], yaml(version)).into_response()
}

/// When and by whom a version was applied.
pub(super) fn applied(version: &WorkflowVersion) -> Html {
    let by = version.applied_by.as_ref().filter(|by| !by.subject.is_empty());
    html! { (when(version.applied_at.as_ref())) @if let Some(by) = by { " by " bdi { (by.subject) } @if !by.verified { " (unverified)" } } }
}

pub(super) fn view(params: &Params, version: &WorkflowVersion) -> Html {
    let text = yaml(version);
    let file = of_workflow(params).with("tab", "definition").with("version", &version.version.to_string()).with("format", "yaml");
    let lines = text.lines().count();
    html! {
        section id="workflow-definition" class="source" data-live {
            div class="source-head" {
                span { b { "Version " (version.version) } span class="quiet" { ", applied " (applied(version)) } }
                a class="button small" href=(file.link("workflow")) download { (icon("download")) "Download" }
            }
            pre { @for line in coloured(&text).take(LINES_MAX) { span class="source-line" { (line) "\n" } } }
            @if lines > LINES_MAX { p class="unsure" { "Of " (lines) " lines, the first " (LINES_MAX) " are shown. The download has all." } }
        }
    }
}

/// The lines of a text that `quorus_language::to_yaml` has printed, with keys and expressions marked.
pub(super) fn coloured(text: &str) -> impl Iterator<Item = Html> {
    // The column of the key whose value is a block of lines, such as a script.
    let mut block = None;
    text.lines().map(move |line| {
        if block.is_some_and(|column| line.len() - line.trim_start().len() > column) {
            return value(line);
        }
        let (indent, rest) = line.split_at(line.len() - line.trim_start_matches([' ', '-']).len());
        block = line.trim_end_matches(['-', '+', '2']).ends_with(": |").then_some(indent.len());
        match rest.split_once(':').filter(|_| !rest.starts_with(['"', '['])) {
            Some((key, rest)) => html! { (indent) span class="source-key" { (key) } ":" (value(rest)) },
            None => value(line),
        }
    })
}

fn value(text: &str) -> Html {
    html! {
        @for part in text.split_inclusive('}') {
            @match part.find("${").filter(|at| part.ends_with('}') && !part[..*at].ends_with('$')) {
                Some(at) => { (&part[..at]) span class="source-expression" { (&part[at..]) } }
                None => (part),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::parts::Fragment as _;

    #[test]
    fn keys_and_expressions_are_marked_and_scripts_stay_text() {
        let text = "- id: a\n  command: |\n    echo: <b> $${x}\n  url: \"h://${input.host}/\"\n  - \"x: y\"\n";
        let lines: Vec<_> = coloured(text).map(|line| line.source().replace("span class=\"source-", "").replace("\">", ">")).collect();
        let expected = [
            "- <key>id</span>: a",
            "  <key>command</span>: |",
            "    echo: &lt;b&gt; $${x}",
            "  <key>url</span>: &quot;h://<expression>${input.host}</span>/&quot;",
            "  - &quot;x: y&quot;",
        ];
        assert_eq!(lines, expected);
    }
}
