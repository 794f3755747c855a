//! All items of a `for_each`, or all iterations of a `repeat`, as a grid.
//!
//! The parameter `items` names the step. `state` and `name` filter its items, and `from` is the first position.

use maud::{Html, html};
use quorus_engine::{KindName, failed_step};
use quorus_proto::v1::{self, StepState};
use quorus_text as text;
use quorus_views::states::Items;

use super::Subject;
use crate::{
    answer::Refusal,
    graph::{Progress, items},
    params::Params,
    parts::{Tone, icon},
    visitor::Visitor,
};

/// The number of items on a page.
const ITEMS: usize = 500;
/// The number of items that a filter reads with one call, and the largest number of calls for one page.
const ITEMS_OF_CALL: usize = 1_000;
const CALLS_MAX: usize = 20;
/// The number of failed items whose failures are shown above the grid.
const FAILURES: usize = 5;
/// The longest of these failures, in characters.
const FAILURE_MAX: usize = 200;

/// Shows the items of the step that the parameter `items` names.
pub(super) async fn view(
    visitor: &Visitor,
    params: &Params,
    subject: &Subject<'_>,
    run: &v1::Run,
    progress: &Progress<'_>,
) -> Result<Html, Refusal> {
    let size = if is_filtered(params) { ITEMS_OF_CALL } else { ITEMS };
    let mut found = v1::ListItemsResponse { items: Vec::new(), next_page_token: params.get("from").to_owned() };
    for _ in 0..CALLS_MAX {
        let page = subject.items(visitor, params.get("items"), &found.next_page_token, size).await?;
        add(&mut found, page, params);
        if found.next_page_token.is_empty() || found.items.len() == ITEMS {
            break;
        }
    }
    Ok(page(params, run, progress, &found))
}

fn is_filtered(params: &Params) -> bool {
    !params.get("state").is_empty() || !params.get("name").trim().is_empty()
}

/// Adds the items that match the filter, until the page is full.
fn add(found: &mut v1::ListItemsResponse, page: v1::ListItemsResponse, params: &Params) {
    let (state, name) = (params.get("state"), params.get("name").trim().to_lowercase());
    let matches = |item: &StepState| {
        (state.is_empty() || items::class_of(item) == state) && (item.item_name.to_lowercase().contains(&name) || item.step.contains(&name))
    };
    let mut matching = page.items.into_iter().filter(matches);
    found.items.extend(matching.by_ref().take(ITEMS - found.items.len()).map(|item| StepState { output: None, ..item }));
    let position = |item: StepState| Some(item.step.rsplit_once('[')?.1.trim_end_matches(']').to_owned());
    found.next_page_token = matching.next().and_then(position).unwrap_or(page.next_page_token);
}

fn page(params: &Params, run: &v1::Run, progress: &Progress<'_>, found: &v1::ListItemsResponse) -> Html {
    let (step, selected) = (params.get("items"), params.get("step"));
    let state = progress.state(step);
    let counts = state.map(|state| items::counts(run, state, progress.rollback(state))).unwrap_or_default();
    let first = params.with("from", "");
    let back = first.with("items", "").with("state", "").with("name", "").with("tab", "graph");
    let choice = |class: &str| (params.get("state") == class).then_some("true");
    let is_selected = |item: &StepState| selected.strip_prefix(&item.step).is_some_and(|rest| rest.is_empty() || rest.starts_with('.'));
    html! {
        div class="items" {
            div id="items-head" class="items-head" data-live {
                a class="button small" href=(back.link("run")) data-swap { "Back to the graph" }
                h2 { "Items of " (step) }
                form action="run" role="search" aria-label="Items" {
                    @for (name, value) in first.except(&["name"]) { input type="hidden" name=(name) value=(value); }
                    input type="search" name="name" value=(params.get("name")) aria-label="Find an item" placeholder="Find an item";
                }
            }
            div id="items" data-live {
                @if !counts.is_empty() {
                    (items::bar(&counts))
                    nav class="actions" aria-label="States of the items" {
                        a class="chip" href=(first.with("state", "").link("run")) data-swap aria-current=[choice("")] {
                            "All " (counts.iter().map(|count| count.number).sum::<u32>())
                        }
                        @for count in &counts {
                            @let label = html! { (count.tone.icon()) (count.number) " " (count.words) };
                            @if count.class.is_empty() { span class="chip" { (label) } } @else {
                                a class={ "chip " (count.tone.class()) } href=(first.with("state", count.class).link("run")) data-swap
                                    aria-current=[choice(count.class)] { (label) }
                            }
                        }
                    }
                }
                @if !is_filtered(params) { (failures(params, run, state)) }
                @if found.items.is_empty() { p class="empty" { (if is_filtered(params) { "No item matches." } else { "No item has begun." }) } }
                div class="items-grid" {
                    @for item in &found.items {
                        (items::cell(item, progress.rollback(item), &params.with("step", &item.step).link("run"), true, is_selected(item)))
                    }
                }
                div class="pages" {
                    @if !params.get("from").is_empty() { a class="button small" href=(first.link("run")) data-swap { "First items" } }
                    @if !found.next_page_token.is_empty() {
                        a class="button small" href=(params.with("from", &found.next_page_token).link("run")) rel="next" data-swap { "Next items" (icon("right")) }
                    }
                }
            }
        }
    }
}

/// The first failed items with their failures, on whichever page they are.
fn failures(params: &Params, run: &v1::Run, state: Option<&StepState>) -> Html {
    let is_failed =
        |item: &&StepState| item.kind == KindName::Item && item.parent == params.get("items") && items::class_of(item) == "failed";
    let failed: Vec<&StepState> = run.steps.iter().filter(is_failed).take(FAILURES).collect();
    let more = state.map_or(0, |state| (Items::of(run, state).failed as usize).saturating_sub(failed.len()));
    html! {
        @if !failed.is_empty() {
            div class="items-failures bad" {
                @for item in failed {
                    a href=(params.with("step", &item.step).link("run")) data-swap {
                        (Tone::Bad.icon()) b { (items::name(item)) } span { (text::brief(&cause(item), FAILURE_MAX)) }
                    }
                }
                @if more > 0 { a href=(params.with("from", "").with("state", "failed").link("run")) data-swap { (more) " more failed" (icon("right")) } }
            }
        }
    }
}

/// The failure of an item, without the path that its row already tells.
fn cause(item: &StepState) -> String {
    match item.failure.as_ref().and_then(|failure| failed_step(&failure.message)) {
        Some((step, message)) => format!("{}: {message}", step.planned()),
        None => text::failure(item.failure.as_ref()),
    }
}

#[cfg(test)]
mod tests {
    use quorus_proto::v1::StepStatus;

    use super::*;

    fn item(position: usize) -> StepState {
        let status = if position % 1000 == 76 { StepStatus::Failed } else { StepStatus::Succeeded };
        let (step, item_name) = (format!("hosts[{position}]"), format!("<Host>-{:05}", position + 1));
        StepState { step, item_name, status: status.into(), kind: "item".into(), parent: "hosts".into(), ..StepState::default() }
    }

    fn found(query: &str) -> v1::ListItemsResponse {
        let mut found = v1::ListItemsResponse::default();
        add(&mut found, v1::ListItemsResponse { items: (0..10_000).map(item).collect(), ..Default::default() }, &Params::parse(query));
        found
    }

    #[test]
    fn items_are_found_by_state_name_and_position() {
        assert_eq!(found("state=failed").items.len(), 10);
        assert_eq!(found("name=+host>-00077").items, [item(76)]);
        assert_eq!(found("name=[9999]").items, [item(9999)]);
        assert_eq!(found("name=00078&state=failed").items, []);
    }

    #[test]
    fn the_next_page_begins_with_the_first_match_that_did_not_fit() {
        let found = found("state=succeeded");
        assert_eq!((found.items.last(), found.next_page_token.as_str()), (Some(&item(500)), "501"));
    }

    #[test]
    fn a_page_of_ten_thousand_items_is_small_and_names_failures_of_later_pages() {
        let scope = Some(v1::ScopeCounts { total: 10_000, started: 10_000, succeeded: 9_990, failed: 10, ..Default::default() });
        let hosts = StepState { step: "hosts".into(), scope, ..StepState::default() };
        let run = v1::Run { steps: (76..10_000).step_by(1000).map(item).chain([hosts]).collect(), ..v1::Run::default() };
        let params = Params::parse(&format!("id=patch-2026-12-27&uid={}&items=hosts", "0".repeat(32)));
        let text = page(&params, &run, &Progress::new(&run, &crate::graph::Outline::new(&[]), &[]), &found("")).into_string();
        assert!(text.len() < 200_000, "{} bytes", text.len());
        for part in ["9990 succeeded", "10 failed", "&lt;Host&gt;-04077", "5 more failed", "from=500"] {
            assert!(text.contains(part), "{part}");
        }
        assert!(!text.contains("<Host>"));
    }
}
