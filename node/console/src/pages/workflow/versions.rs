//! The versions of a workflow, and the differences between two of them.
//!
//! The version in the parameter `from` is compared with the one that the page shows. Without it, the one before is.

use std::time::Duration;

use maud::{Html, html};
use quorus_proto::v1::{self, WorkflowVersion};
use quorus_text as text;
use similar::{ChangeTag, TextDiff};

use super::{
    definition::{LINES_MAX, applied, coloured, yaml},
    number, of_workflow, read,
};
use crate::{answer::Refusal, params::Params, visitor::Visitor};

/// The number of versions on a page.
const VERSIONS: u32 = 20;
/// The number of equal lines that are shown before and after a difference.
const CONTEXT: usize = 4;
/// After this time, the comparison returns a result that is correct but may be longer than necessary.
const COMPARE_WITHIN: Duration = Duration::from_millis(300);

pub(super) async fn view(visitor: &Visitor, params: &Params, shown: &WorkflowVersion) -> Result<Html, Refusal> {
    let request = v1::ListWorkflowVersionsRequest {
        namespace: params.namespace().to_owned(),
        name: params.get("name").to_owned(),
        page_size: VERSIONS,
        page_token: params.get("page").to_owned(),
    };
    let listed = visitor.api.workflows().list_workflow_versions(request).await?.into_inner();
    let from = Some(number(params, "from")?).filter(|from| *from > 0).unwrap_or(shown.version.saturating_sub(1));
    let old = if from == 0 { String::new() } else { yaml(&read(visitor, params, from).await?) };
    let view = of_workflow(params).with("tab", "versions");
    Ok(html! {
        div class="workflow-versions" {
            nav id="workflow-versions" aria-label="Versions" data-live { (list(params, &view, &listed, shown.version)) }
            section id="workflow-changes" class="source" data-live {
                form class="source-head" action="workflow" {
                    @for (name, value) in view.except(&[]) { input type="hidden" name=(name) value=(value); }
                    span class="actions" {
                        label { "From version " input type="number" name="from" min="1" value=[(from > 0).then_some(from)]; }
                        label { "to " input type="number" name="version" min="1" value=(shown.version); }
                        button { "Compare" }
                    }
                    a class="button" href=(view.with("tab", "definition").with("version", &shown.version.to_string()).link("workflow")) {
                        "Show version " (shown.version)
                    }
                }
                (differences(&old, &yaml(shown), LINES_MAX))
            }
        }
    })
}

fn list(params: &Params, view: &Params, listed: &v1::ListWorkflowVersionsResponse, shown: u64) -> Html {
    let link = |version: u64| view.with("page", params.get("page")).with("version", &version.to_string()).link("workflow");
    html! {
        @for version in &listed.versions {
            a data-swap href=(link(version.version)) aria-current=[(version.version == shown).then_some("true")] {
                b { "Version " (version.version) }
                @if !version.reason.is_empty() { bdi { (text::brief(&version.reason, 200)) } }
                span class="quiet" { (applied(version)) }
            }
        }
        div class="pages" {
            @if !params.get("page").is_empty() { a class="button small" href=(view.link("workflow")) { "Newest" } }
            @if !listed.next_page_token.is_empty() {
                a class="button small" rel="next" href=(params.with("page", &listed.next_page_token).link("workflow")) { "Older" }
            }
        }
    }
}

/// The lines that differ, with some lines around them. They belong into an element with the class `source`.
pub(crate) fn differences(old: &str, new: &str, lines_max: usize) -> Html {
    let diff = TextDiff::configure().timeout(COMPARE_WITHIN).diff_lines(old, new);
    let groups = diff.grouped_ops(CONTEXT);
    if groups.is_empty() {
        return html! { p class="quiet" { "These versions have the same definition." } };
    }
    let (old, new): (Vec<_>, Vec<_>) = (coloured(old).collect(), coloured(new).collect());
    let mut lines = Vec::new();
    for group in &groups {
        if !lines.is_empty() {
            lines.push(html! { span class="source-gap" { "⋯\n" } });
        }
        lines.extend(group.iter().flat_map(|operation| diff.iter_changes(operation)).map(|change| {
            let (from, to) = (change.old_index(), change.new_index());
            let text = to.and_then(|at| new.get(at)).or(from.and_then(|at| old.get(at))).cloned().unwrap_or_default();
            let numbers = [from, to].map(|at| format!("{:>5}", at.map(|at| (at + 1).to_string()).unwrap_or_default())).concat();
            match change.tag() {
                ChangeTag::Equal => html! { span class="source-line" data-numbers=(numbers) { "  " (text) "\n" } },
                ChangeTag::Delete => html! { del class="source-line bad" data-numbers=(numbers) { "- " (text) "\n" } },
                ChangeTag::Insert => html! { ins class="source-line good" data-numbers=(numbers) { "+ " (text) "\n" } },
            }
        }));
    }
    html! {
        pre { @for line in lines.iter().take(lines_max) { (line) } }
        @if lines.len() > lines_max {
            p class="unsure" { "Of " (lines.len()) " lines, the first " (lines_max) " are shown. Download both versions to compare all." }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::parts::Fragment as _;

    #[test]
    fn changed_lines_are_shown_with_their_numbers_and_neighbours() {
        let text = |changed: &str| {
            (1..=40).map(|line| format!("k{line}: {}\n", if line % 30 == 5 { changed } else { "same" })).collect::<String>()
        };
        let shown = differences(&text("old"), &text("<new>"), LINES_MAX).into_string();
        assert_eq!(["<del", "<ins", "source-gap"].map(|part| shown.matches(part).count()), [2, 2, 1], "{shown}");
        assert!(shown.contains(r#"data-numbers="        35">+ "#) && shown.contains("&lt;new&gt;"), "{shown}");
        assert!(shown.contains(">k9<") && !shown.contains(">k10<"), "{shown}");
        assert!(differences("a: 1\n", "a: 1\n", LINES_MAX).source().contains("the same definition"));
        assert!(differences("", &"a: 1\n".repeat(LINES_MAX + 1), LINES_MAX).source().contains("Of 5001 lines"));
    }
}
