//! The items of a loop: their counts by state, and a grid of their names.

use maud::{Html, html};
use quorus_engine::StepId;
use quorus_proto::v1::{Run, StepState, StepStatus};
use quorus_text as text;
use quorus_views::states::{Items, Settled};

use super::{Look, Rollback, look_of_rollback};
use crate::parts::Tone;

/// The largest number of items in the open box of a loop.
pub(crate) const IN_BOX_MAX: usize = 24;
/// The longest failure in the tooltip of an item, in characters.
const FAILURE_MAX: usize = 120;

/// The number of items, or of steps of a group, that are in one state.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Count {
    /// The result of [`class_of`] for these items. Empty for those that have not begun.
    pub(crate) class: &'static str,
    pub(crate) tone: Tone,
    pub(crate) words: &'static str,
    pub(crate) number: u32,
}

/// The class of states that an item is counted in.
pub(crate) fn class_of(item: &StepState) -> &'static str {
    match item.status() {
        StepStatus::Succeeded | StepStatus::Skipped => "succeeded",
        StepStatus::Failed => Settled::of(item).filter(|settled| *settled != Settled::Unknown).map_or("failed", Settled::word),
        _ => "unfinished",
    }
}

/// The counts of a container that are not zero.
pub(crate) fn counts(run: &Run, container: &StepState, rollback: Rollback) -> Vec<Count> {
    let Some(scope) = &container.scope else { return Vec::new() };
    let (tone, words) = look_of_rollback(rollback).unwrap_or((Tone::Good, "succeeded"));
    // Some of the items may be undone and others not. The counts don't tell how many.
    let good = match rollback {
        Rollback::Running => (tone, "in rollback"),
        Rollback::Partial | Rollback::Incomplete => (tone, "in partial rollback"),
        _ => (tone, words),
    };
    let open = if container.ended_at.is_some() { (Tone::Quiet, "cancelled") } else { (Tone::Busy, "running") };
    let items = Items::of(run, container);
    let settled = |settled: Settled, tone, number| (settled.word(), (tone, settled.word()), number);
    let all = [
        ("succeeded", good, scope.succeeded),
        settled(Settled::Redriven, Tone::Good, items.redriven),
        ("failed", (Tone::Bad, "failed"), items.failed),
        settled(Settled::Discarded, Tone::Quiet, items.discarded),
        ("unfinished", open, scope.started.saturating_sub(scope.succeeded + scope.failed)),
        ("", (Tone::Pending, "not begun"), scope.total.saturating_sub(scope.started)),
    ];
    all.into_iter()
        .filter(|(_, _, number)| *number > 0)
        .map(|(class, (tone, words), number)| Count { class, tone, words, number })
        .collect()
}

/// A bar with a part for each count. A single failure among thousands of items is still visible.
pub(crate) fn bar(counts: &[Count]) -> Html {
    let total: u32 = counts.iter().map(|count| count.number).sum();
    let widths: Vec<u64> = counts.iter().map(|count| (u64::from(count.number) * 1000 / u64::from(total)).max(25)).collect();
    let begins = widths.iter().scan(0, |next, width| Some(std::mem::replace(next, *next + width)));
    html! {
        svg class="graph-bar" viewBox={ "0 0 " (widths.iter().sum::<u64>().max(1)) " 1" } preserveAspectRatio="none" aria-hidden="true" {
            @for ((count, width), begin) in counts.iter().zip(&widths).zip(begins).filter(|((count, _), _)| !count.class.is_empty()) {
                rect class=(count.tone.class()) x=(begin) width=(width) height="1" {}
            }
        }
    }
}

/// The name of an item, or else its position.
pub(crate) fn name(item: &StepState) -> &str {
    let own_name = item.item_name.rsplit(" / ").next().filter(|_| item.step.matches('[').count() > 1).unwrap_or(&item.item_name);
    if own_name.is_empty() { item.step.rsplit('.').next().unwrap_or_default() } else { own_name }
}

/// One cell of a grid of items. `is_here` is false if the link leads to the page of another run.
pub(crate) fn cell(item: &StepState, rollback: Rollback, link: &str, is_here: bool, is_selected: bool) -> Html {
    let Look { tone, words } = Look::of(item, rollback);
    let took = text::between(item.ready_at.as_ref(), item.ended_at.as_ref()).map(text::span);
    let failure = text::brief(&text::failure(item.failure.as_ref()), FAILURE_MAX);
    html! {
        a class={ "graph-item " (tone.class()) } href=(link) data-swap[is_here] aria-current=[is_selected.then_some("true")]
            title={
                (text::named(&item.step, &item.item_name)) ": " (words)
                @if let Some(took) = took { ", " (took) }
                @if !failure.is_empty() { "\n" (failure) }
            } {
            (tone.icon()) span { (name(item)) }
        }
    }
}

/// Chooses the items for the box of a loop. If not all fit, the selected one, failed ones and unfinished ones come first.
pub(super) fn for_box<'s>(first: &'s [StepState], listed: impl Iterator<Item = &'s StepState>, selected: &str) -> Vec<&'s StepState> {
    let position = |item: &StepState| StepId::from(item.step.as_str()).as_item().map(|(_, position)| position);
    let classes = ["failed", "unfinished", "redriven", "discarded", "succeeded"];
    let urgency = |item: &StepState| classes.iter().position(|class| *class == class_of(item));
    let mut items: Vec<&StepState> = first.iter().chain(listed).collect();
    items.sort_by_key(|item| position(item));
    items.dedup_by_key(|item| position(item));
    if items.len() > IN_BOX_MAX {
        items.sort_by_key(|item| (item.step != selected, urgency(item)));
        items.truncate(IN_BOX_MAX);
        items.sort_by_key(|item| (urgency(item), position(item)));
    }
    items
}
