//! The page of runs that match a filter, newest first, with a chart of their start times.
//!
//! - `choices.rs`: the form and the filter. `find.rs`: a pasted id. `search.rs`: why words have found a run.
//! - `state.rs`: the states of runs.
//! - `counts.rs` counts the runs, and `chart.rs` draws them.
//! - `tree.rs` reads the runs of a page, and `table.rs` shows them.

pub(crate) mod chart;
pub(crate) mod choices;
pub(crate) mod counts;
mod find;
mod search;
pub(crate) mod state;
pub(crate) mod table;
pub(crate) mod tree;

use axum::response::{IntoResponse as _, Redirect, Response};
use maud::{Html, html};
use quorus_node_base::clock::{Clock as _, SystemClock};
use quorus_proto::v1;
use quorus_text::results::{POLL_LABEL, WITHOUT_POLLS};
use tonic::{Code, Status};

pub(crate) use self::table::run_table;
use self::{
    choices::{Options, choices, wanted},
    counts::{Axis, Counts},
    search::Search,
    state::State,
    table::Waits,
    tree::{Listed, Row},
};
use super::{approvals, bulk::picked, change::Change};
use crate::{
    answer::{Page, Refusal},
    offer::{Permitted, capital, for_all},
    params::{ALL_NAMESPACES, Params},
    parts::{heading, icon},
    visitor::Visitor,
};

/// The longest filter in a link that changes all its runs, in bytes. Proxies refuse much longer addresses.
const LINKED_FILTER_MAX: usize = 4000;

/// All that the page shows about the runs of a filter.
#[derive(Debug, Default)]
struct Found {
    /// The whole filter, with the chosen state.
    filter: String,
    listed: Listed,
    /// The runs in all states, whichever is chosen.
    counts: Counts,
    waits: Waits,
}

/// Shows the runs that match the parameter `filter` and the choices. If `filter` is the id or uid of a run, leads to that.
pub(crate) async fn page(visitor: Visitor, params: Params) -> Result<Response, Refusal> {
    if let Some(address) = find::address(&visitor.api, &params).await {
        return Ok(Redirect::to(&address).into_response());
    }
    let (found, mut options) = tokio::join!(read(&visitor, &params), Options::read(&visitor, &params));
    let found = match found {
        Err(status) if !is_about_filter(&params, &status) => return Err(status.into()),
        found => found,
    };
    let runs = found.as_ref().map(|found| found.listed.runs.as_slice()).unwrap_or_default();
    if let Some(address) = find::by_uid(&params, runs) {
        return Ok(Redirect::to(&address).into_response());
    }
    for run in runs {
        options.add(&run.workflow, &run.labels);
    }
    // A change of all namespaces asks for one, and checks the permission there.
    let permitted = if params.is_all_namespaces() { Permitted::ALL } else { Permitted::read(&visitor, &params).await };
    Ok(visitor.show(&params, Page::new("Runs", body(&params, &options, &found, permitted))))
}

/// True for an error that is shown beside the filter: a mistake, or search values that the visitor may not see.
pub(super) fn is_about_filter(params: &Params, status: &Status) -> bool {
    status.code() == Code::InvalidArgument || (status.code() == Code::PermissionDenied && params.get("filter").contains("search."))
}

async fn read(visitor: &Visitor, params: &Params) -> Result<Found, Status> {
    let (api, namespace, wanted) = (&visitor.api, params.namespace(), wanted(params));
    let approvals = approvals::all(visitor, params).await?;
    let filter = match (params.get("state"), State::named(params.get("state"))) {
        ("", _) => wanted.clone(),
        (_, Some(state)) => format!("{wanted} {}", state.conditions(namespace, &approvals)).trim_start().to_owned(),
        (name, None) => {
            return Err(Status::invalid_argument(format!("`{name}` is not a state; there are {}", State::ALL.map(State::name).join(", "))));
        }
    };
    let first = v1::ListRunsRequest {
        namespace: namespace.to_owned(),
        filter: filter.clone(),
        page_token: params.get("page").to_owned(),
        with_failed_items: true,
        ..Default::default()
    };
    let list = |request: v1::ListRunsRequest| async move { api.runs().list_runs(request).await.map(tonic::Response::into_inner) };
    let listed = tree::read(list, first, children(params)).await?;
    let shown: Vec<_> = tree::rows(&listed.runs, children(params)).iter().filter_map(Row::run).collect();
    let waits = Waits::read(api, &shown, approvals).await;
    let counts = if listed.is_all && filter == wanted {
        counts::of_listed(&wanted, &listed.runs, &waits.approvals, SystemClock.now().0)
    } else {
        counts::read(api, (namespace, &wanted), &waits.approvals, Axis::OfFilter).await?
    };
    Ok(Found { filter, listed, counts, waits })
}

/// How many children of a run are shown. A filter that asks for children gets all of them.
fn children(params: &Params) -> usize {
    if params.get("filter").split_whitespace().any(|condition| condition.starts_with("parent=")) { usize::MAX } else { tree::CHILDREN }
}

fn body(params: &Params, options: &Options, found: &Result<Found, Status>, permitted: Permitted) -> Html {
    let is_live = found.as_ref().is_ok_and(|found| !found.listed.is_long_search);
    let actions = html! {
        @if let Ok(found) = found { div id="all" class="actions" data-live[is_live] { (all(params, found, permitted)) } }
        button id="offer-view" type="button" popovertarget="save-view" hidden { "Save view" }
        @if permitted.start {
            a class="button primary not-on-phones" href=(params.elsewhere().link("workflows")) { (icon("play")) "Start a run" }
        }
    };
    html! {
        (heading("Runs", &actions))
        (choices(params, "runs", options))
        (views())
        @match found {
            Ok(found) => {
                @let is_empty = found.counts.is_empty() && params.get("state").is_empty();
                section id="counts" class="card run-counts" aria-label="How many" hidden[is_empty] data-live[is_live]
                    data-every=[found.counts.every()] {
                    (chart::states(params, &found.counts))
                    (chart::chart(params, &found.counts))
                    @if !found.waits.approvals.next_page_token.is_empty() {
                        p class="quiet" { "Not all pending approvals could be read, so some of their runs may count as running." }
                    }
                }
                section id="runs" aria-label="Newest first" data-live[is_live] { (list(params, found, permitted)) }
                (selection(params, permitted))
            }
            Err(status) => p class="mistake bad" role="alert" { (status.message()) },
        }
    }
}

/// The saved views, and the form that saves one. `views.js` fills them in.
fn views() -> Html {
    html! {
        div id="saved-views" role="group" aria-label="Saved views" {}
        form id="save-view" popover {
            label for="view-name" { "Name of the view" }
            input id="view-name" maxlength="60" pattern=".*\\S.*" autocomplete="off" required autofocus;
            p class="quiet" { "This browser stores the filter and the choices. A view with the same name is replaced." }
            p class="refusal" role="alert" hidden { "This browser does not let the console store anything. Use a bookmark." }
            button class="primary" { "Save" }
        }
    }
}

/// The names and descriptions of the changes of runs that the visitor may make.
fn changes(permitted: Permitted) -> Vec<(&'static str, &'static str)> {
    let is_permitted = |change: &Change| if *change == Change::Signal { permitted.start } else { permitted.repair };
    Change::ALL.into_iter().filter(is_permitted).map(|change| (change.name(), change.about())).collect()
}

/// The form that sends the checkboxes. It is no live part, so `picks.js` can keep a selection in it.
fn selection(params: &Params, permitted: Permitted) -> Html {
    let changes = changes(permitted);
    html! {
        @if !changes.is_empty() {
            form id=(picked::FORM) action="bulk" {
                @for (name, value) in params.elsewhere().with(picked::FORM, "yes").except(&[]) { input type="hidden" name=(name) value=(value); }
                span class="gone" hidden {}
                output { "Selected runs" }
                button type="button" class="primary" popovertarget="picked-changes" { "Change selected" (icon("down")) }
                div id="picked-changes" class="offer-menu" popover {
                    @for (change, about) in changes { button name="change" value=(change) { (capital(change)) small { (about) } } }
                }
                button type="reset" { "Clear" }
            }
        }
    }
}

/// Links to the failures of all runs that match, and to changes of all of them.
fn all(params: &Params, found: &Found, permitted: Permitted) -> Html {
    let changes = changes(permitted);
    html! {
        a class="button" href=(params.with("state", "").with("page", "").link("failures")) { "Which steps failed" }
        @if !changes.is_empty() {
            @if found.filter.len() > LINKED_FILTER_MAX {
                button disabled title="To change all runs, write status=running into the filter, and choose no state." { "Change all" }
            } @else if !found.listed.runs.is_empty() {
                (for_all(params, &found.filter, changes))
            }
        }
    }
}

fn list(params: &Params, found: &Found, permitted: Permitted) -> Html {
    let Listed { runs, next, is_long_search, .. } = &found.listed;
    let search = Search::of(&found.filter);
    let is_filtered = !found.filter.is_empty() && found.filter != WITHOUT_POLLS;
    html! {
        @if !runs.is_empty() {
            (table::searched_table(params, &tree::rows(runs, children(params)), &found.waits, &search, !changes(permitted).is_empty()))
        } @else if !next.is_empty() {
            p class="empty" { "No match yet. The button below searches older runs." }
        } @else {
            p class="empty" {
                "There are no " @if !params.get("page").is_empty() { "older " } @else if is_filtered { "such " }
                "runs in " (params.namespace_words()) ". "
                @if !params.is_all_namespaces() {
                    a href=(params.in_namespace(ALL_NAMESPACES).with("page", "").link("runs")) { "Search all namespaces" }
                    @if is_filtered { " · " }
                }
                @if is_filtered { a href=(params.elsewhere().link("runs")) { "Show all runs" } }
            }
        }
        div class="pages" {
            @if !params.get("page").is_empty() { a class="button" href=(params.with("page", "").link("runs")) { "Newest" } }
            @if !next.is_empty() { a class="button" href=(params.with("page", next).link("runs")) rel="next" { "Older" (icon("right")) } }
            @if search.has_words() || (!next.is_empty() && runs.len() < tree::RUNS) { span class="quiet" { (search::reach(next)) } }
            @if search.has_words() && !runs.is_empty() && !params.is_all_namespaces() {
                a href=(params.in_namespace(ALL_NAMESPACES).with("page", "").link("runs")) { "Search all namespaces" }
            }
            @if choices::hides_polls(params) { a href=(params.with("page", "").with("label", POLL_LABEL).link("runs")) { "Polls of triggers have their own list" } }
            @if *is_long_search {
                span class="quiet" { "This search reads many runs, so the page is not updated automatically." }
            } @else if let Some(seconds) = found.counts.every() {
                span class="quiet" { "This page counts many runs, so it is updated every " (seconds) " seconds. A shorter time is updated more often." }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shown(params: &str, found: Found) -> String {
        body(&Params::parse(params), &Options::default(), &Ok(found), Permitted::ALL).into_string()
    }

    fn listed(runs: usize) -> Listed {
        let run = v1::Run { run_id: "r".into(), labels: [("team".into(), "web".into())].into(), ..v1::Run::default() };
        Listed { runs: vec![run; runs], next: "7.a".to_owned(), ..Listed::default() }
    }

    #[test]
    fn the_filter_goes_along_with_every_link() {
        let filter = "late=true status=failed".to_owned();
        let text = shown("filter=late%3Dtrue&namespace=shop&state=failed", Found { filter, listed: listed(1), ..Found::default() });
        for link in [
            "runs?filter=late%3Dtrue&amp;namespace=shop",
            "runs?filter=late%3Dtrue&amp;namespace=shop&amp;page=7.a&amp;state=failed",
            "runs?filter=late%3Dtrue&amp;label=team%3Dweb&amp;namespace=shop&amp;state=failed",
            "failures?filter=late%3Dtrue&amp;namespace=shop",
            "bulk?change=retry&amp;filter=late%3Dtrue+status%3Dfailed&amp;namespace=shop",
        ] {
            assert!(text.contains(&format!("href=\"{link}\"")), "{link} is not in {text}");
        }
    }

    #[test]
    fn a_costly_page_is_updated_less_often_or_never() {
        let small = shown("", Found::default());
        assert!(small.contains("data-live") && !small.contains("data-every"), "{small}");
        let large = shown("", Found { counts: Counts { is_large: true, ..Counts::default() }, ..Found::default() });
        assert!(large.contains("data-every=\"15\"") && large.contains("every 15 seconds"), "{large}");
        let long = shown("", Found { listed: Listed { is_long_search: true, ..listed(0) }, ..Found::default() });
        assert!(!long.contains("data-live") && long.contains("No match yet") && long.contains("page=7.a"), "{long}");
    }

    #[test]
    fn a_mistake_in_the_filter_is_shown_beside_it() {
        let mistake = Err(Status::invalid_argument("filter: column 1: <unknown>"));
        let text = body(&Params::parse("filter=%3Cunknown%3E"), &Options::default(), &mistake, Permitted::ALL).into_string();
        assert!(text.contains(r#"value="&lt;unknown&gt;""#) && text.contains("column 1: &lt;unknown&gt;"), "{text}");
    }

    #[test]
    fn only_permitted_changes_have_a_link() {
        let links = |start, repair| {
            let found = Ok(Found { listed: listed(1), ..Found::default() });
            let text = body(&Params::default(), &Options::default(), &found, Permitted { start, repair, approve: false }).into_string();
            ["Start a run", "Change all", "change=signal", "change=cancel"].map(|link| text.contains(link))
        };
        assert_eq!([links(false, false), links(true, false), links(true, true)], [[false; 4], [true, true, true, false], [true; 4]]);
    }
}
