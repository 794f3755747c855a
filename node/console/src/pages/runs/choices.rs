//! The form that filters runs, by text and by choice, and the filter that results.
//!
//! Each choice has a parameter of its own, so it can be changed without editing the text: `workflow`, `label` (as
//! `NAME=VALUE`), `state`, and the start time as `since` (a duration) or `from` and `until` (milliseconds since 1970).

use std::collections::BTreeSet;

use maud::{Html, html};
use quorus_proto::v1;
use quorus_text::results::WITHOUT_POLLS;

use super::chart::period;
use crate::{params::Params, parts::icon, visitor::Visitor};

/// The choices for the start time: values of the parameter `since`, and what they mean.
const TIMES: &[(&str, &str)] =
    &[("1h", "last hour"), ("12h", "last 12 hours"), ("1d", "last day"), ("7d", "last week"), ("", "at any time")];
/// The largest number of workflows that are read for the choices.
const WORKFLOWS_MAX: u32 = 1000;
/// Examples of conditions, and the runs that they find.
const EXAMPLES: &[(&str, &str)] = &[
    ("fleet refused", "with both words in their id, workflow, labels, search values, failed step or error"),
    ("\"connection refused\"", "with this phrase in one of them"),
    ("search.customer=acme", "with this search value"),
    ("id=release-*", "ids that begin like this"),
    ("workflow=etl,report version>=3", "of one of these workflows, from version 3 on"),
    ("status=failed,terminated", "with one of these statuses; also open and ended"),
    ("label.team=payments", "with this label; != finds the others"),
    ("started>2h", "started in the last two hours"),
    ("ended<2026-11-24", "ended before this day"),
    ("error=ExitCode", "failed with this type of failure"),
    ("parent=release-7", "children of this run; parent=\"\" leaves out all children"),
    ("late=true", "became late; also blocked, dry_run and repaired"),
];

/// A value in a filter.
pub(crate) fn quoted(text: &str) -> String {
    format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\""))
}

/// True if the polls of triggers are left out, which would hide all other runs. A search, and the choice of a workflow or a label, find them.
pub(crate) fn hides_polls(params: &Params) -> bool {
    ["filter", "workflow", "label"].iter().all(|name| params.get(name).is_empty())
}

/// The filter of the page: its text, and a condition for each choice but the state.
pub(crate) fn wanted(params: &Params) -> String {
    let given = |name: &str| Some(params.get(name)).filter(|value| !value.is_empty());
    let label = |label: &str| match label.split_once('=') {
        Some((name, value)) => format!("label.{}={}", quoted(name), quoted(value)),
        None => format!("label.{}", quoted(label)),
    };
    // The text comes first, so that the columns in its errors are right.
    let conditions = [
        given("filter").map(str::to_owned),
        given("workflow").map(|workflow| format!("workflow={}", quoted(workflow))),
        given("label").map(label),
        given("since").map(|since| format!("started>{since}")),
        given("from").map(|from| format!("started>=@{from}")),
        given("until").map(|until| format!("started<@{until}")),
        hides_polls(params).then(|| WITHOUT_POLLS.to_owned()),
    ];
    conditions.into_iter().flatten().collect::<Vec<_>>().join(" ")
}

/// The workflows and labels that can be chosen.
#[derive(Debug, Default)]
pub(crate) struct Options {
    workflows: BTreeSet<String>,
    /// Those of the workflows and of the listed runs. Other runs may have others.
    labels: BTreeSet<String>,
    /// True if the namespace has further workflows.
    has_more: bool,
}

impl Options {
    /// The workflows of the namespace, and their labels. If they can't be read, the text still filters by them.
    pub(crate) async fn read(visitor: &Visitor, params: &Params) -> Self {
        let mut options = Self::default();
        for namespace in visitor.namespaces(params).await.unwrap_or_default() {
            let request = v1::ListWorkflowsRequest { namespace, page_size: WORKFLOWS_MAX, page_token: String::new() };
            let listed = visitor.api.workflows().list_workflows(request).await.map(tonic::Response::into_inner).unwrap_or_default();
            for metadata in listed.workflows.into_iter().filter_map(|version| version.workflow?.metadata) {
                options.add(&metadata.name, &metadata.labels);
            }
            if !listed.next_page_token.is_empty() || options.workflows.len() > WORKFLOWS_MAX as usize {
                options.has_more = true;
                break;
            }
        }
        options
    }

    pub(super) fn add<'l>(&mut self, workflow: &str, labels: impl IntoIterator<Item = (&'l String, &'l String)>) {
        self.workflows.insert(workflow.to_owned());
        self.labels.extend(labels.into_iter().map(|(name, value)| format!("{name}={value}")));
    }
}

/// The form for the text of a filter, and for all choices but the state.
pub(crate) fn choices(params: &Params, page: &str, options: &Options) -> Html {
    let select = |name: &str, title: &str, values: &BTreeSet<String>, has_more: bool| {
        let chosen = params.get(name);
        html! {
            select name=(name) aria-label=(title) class=[(!chosen.is_empty()).then_some("is-set")] {
                option value="" { "Any " (name) }
                @if !chosen.is_empty() && !values.contains(chosen) { option value=(chosen) selected { (chosen) } }
                @for value in values { option value=(value) selected[value == chosen] { (value) } }
                @if has_more { option disabled { "Type others into the filter" } }
            }
        }
    };
    html! {
        form class="run-filter" action=(page) {
            @for (name, value) in params.except(&["filter", "workflow", "label", "page"]) { input type="hidden" name=(name) value=(value); }
            div class="typed" {
                input id="filter" type="search" name="filter" value=(params.get("filter")) aria-label="Filter" autocomplete="off"
                    spellcheck="false" placeholder="Words of an id, an error or a label, or a filter such as started>2h";
                button aria-label="Find" title="Find" { (icon("search")) }
                button type="button" popovertarget="filter-help" aria-label="How to write a filter" title="How to write a filter" { "?" }
            }
            (select("workflow", "Workflow", &options.workflows, options.has_more))
            (select("label", "Label", &options.labels, !options.labels.is_empty()))
            (times(params, page))
            div id="filter-help" popover {
                h2 { "A run must meet all conditions" }
                dl { @for (example, meaning) in EXAMPLES { dt { code { (example) } } dd { (meaning) } } }
            }
        }
    }
}

/// Links that choose the start time.
fn times(params: &Params, page: &str) -> Html {
    let link = |since: &str| params.with("since", since).with("from", "").with("until", "").with("page", "").link(page);
    let time = |name: &str| params.get(name).parse::<i64>().ok();
    let since = params.get("since");
    let other = match (time("from"), time("until")) {
        (Some(from), Some(until)) => Some(period(from, until)),
        (None, None) => TIMES.iter().all(|(known, _)| *known != since).then(|| since.to_owned()),
        _ => Some("another time".to_owned()),
    };
    html! {
        div class="run-times" role="group" aria-label="Started" {
            @for (value, words) in TIMES {
                a href=(link(value)) title=(words) aria-current=[(other.is_none() && since == *value).then_some("true")] {
                    @if value.is_empty() { "All" } @else { (value) }
                }
            }
            @if let Some(other) = &other { a href=(link("")) title="Show all times" aria-current="true" { (other) (icon("close")) } }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn choices_become_conditions_whatever_their_characters() {
        let params = Params::parse("filter=late%3Dtrue&workflow=etl&from=5&until=9").with("label", "a b=say \"x=y\"");
        let filter = quorus_node_state::query::parse("", &wanted(&params), quorus_engine::Timestamp(0)).unwrap();
        assert_eq!(filter.to_text(), r#"late=true workflow=etl label."a b"="say \"x=y\"" started>=@5 started<@9"#);
        assert_eq!(
            (wanted(&Params::default()), wanted(&Params::parse("since=1h"))),
            (WITHOUT_POLLS.to_owned(), format!("started>1h {WITHOUT_POLLS}"))
        );
    }

    #[test]
    fn the_form_shows_every_choice_and_keeps_the_others() {
        let text = choices(&Params::parse("workflow=gone&state=failed&since=30d&page=7.a"), "runs", &Options::default()).into_string();
        for part in [r#"value="gone" selected"#, r#"name="state" value="failed""#, r#"aria-current="true">30d<"#] {
            assert!(text.contains(part), "{part} is not in {text}");
        }
        assert!(!text.contains("7.a"), "another filter begins at the first page: {text}");
    }

    #[test]
    fn the_examples_are_filters() {
        for (example, _) in EXAMPLES {
            quorus_node_state::query::parse("", example, quorus_engine::Timestamp(0)).unwrap();
        }
    }
}
