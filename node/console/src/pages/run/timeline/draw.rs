//! The HTML and SVG of a timeline.

use std::collections::{BTreeMap, BTreeSet};

use maud::{Html, html};
use quorus_engine::StepId;
use quorus_proto::v1::{CompensationState, StepStatus};
use quorus_text as text;
use quorus_views::states::{self, Items, Settled};

use super::{
    axis::{Axis, merged},
    tree::{FAILED_ITEMS_MAX, LINES_MAX, Line, Plan, Shape, Tree},
    tries::{Bar, Kind, Row, Try},
};
use crate::{
    chart::{legend, percent, span},
    graph::{Rollback, look_of_rollback},
    pages::run::of_run,
    params::Params,
    parts::{Tone, icon, step_tone},
};

/// Heights in pixels: of a line, and of the drawing of a loop's items. `charts.css` takes them from the drawings.
const LINE: usize = 26;
const ITEMS: usize = 84;
/// The largest number of lanes in the drawing of items. Neighbouring items share a lane.
const LANES: usize = 36;
/// A line with more bars than this shows them merged, without descriptions.
const BARS: usize = 40;
/// The least width of a bar, so that very short attempts are visible.
const WIDTH_MIN: f64 = 0.6;
/// Merged bars are placed in this many columns.
const COLUMNS: f64 = 500.0;

/// The classes of a kind of bar, and its entry in the legend.
fn look(kind: Kind) -> (&'static str, &'static str) {
    match kind {
        // It has the colour of its line.
        Kind::Inside => ("pause", ""),
        Kind::Waiting => ("soft pause", "waiting"),
        Kind::Queued => ("waiting pause", "queued"),
        Kind::Approval => ("approval pause", "approval"),
        Kind::Succeeded => ("good", "succeeded"),
        Kind::Undone => ("undone hollow", "undone"),
        Kind::NotUndone => ("unsure", "not undone"),
        Kind::Undo => ("undone", "undo"),
        Kind::Running => ("busy", "running"),
        Kind::Stopped => ("soft", "stopped"),
        Kind::Redriven => ("good hollow", "redriven"),
        Kind::Settled => ("soft hollow", "failed, settled"),
        Kind::Failed => ("bad", "failed"),
    }
}

/// What all parts of a drawing need.
struct Drawing<'d> {
    /// The parameters of this view, without the selected step.
    view: Params,
    selected: &'d str,
    tree: Tree<'d>,
    axis: Axis,
    origin_ms: i64,
}

/// Draws the try with the number in the parameter `try`, or else the last one.
pub(super) fn timeline(params: &Params, tries: &[Try], plan: &Plan<'_>, notes: &[String], now_ms: i64) -> Html {
    let number = params.number("try").map_or(tries.len(), |number| number as usize).clamp(1, tries.len().max(1));
    let Some(chosen) = tries.get(number - 1) else { return html! { p class="empty" { "Nothing has happened yet." } } };
    let view = ["tab", "try", "zoom"].iter().fold(of_run(params), |view, name| view.with(name, params.get(name)));
    let (tree, origin_ms) = (Tree::new(chosen, plan, now_ms), chosen.from_ms);
    let total_ms = tree.end_ms - origin_ms;
    let (from_ms, to_ms) = zoom(params, total_ms).unwrap_or((0, total_ms));
    let axis = Axis::new(origin_ms + from_ms, origin_ms + to_ms, chosen.rows.iter().flat_map(|row| row.busy(tree.end_ms)).collect());
    let drawing = Drawing { view, selected: params.get("step"), tree, axis, origin_ms };
    let (lines, left_out) = drawing.tree.lines(drawing.selected);
    let to_try = |number: usize| drawing.link(&drawing.view.with("zoom", "").with("try", &number.to_string()));
    html! {
        @if tries.len() > 1 {
            nav class="timeline-bar" aria-label="Tries" {
                @for (index, _) in tries.iter().enumerate() {
                    a class="chip" data-swap href=(to_try(index + 1)) aria-current=[(index + 1 == number).then_some("true")] { "Try " (index + 1) }
                }
                span class="quiet" { (text::brief(&chosen.cause, 120)) }
            }
        }
        (drawing.summary(zoom(params, total_ms).is_some()))
        div class="scroll" {
            (drawing.ruler())
            @if lines.is_empty() { p class="empty" { "No step has begun." } }
            div class="timeline-lines" {
                (drawing.backdrop(&lines))
                @for line in &lines {
                    @match line.shape {
                        Shape::Items => (drawing.items(line)),
                        Shape::Calls(lane) => (drawing.calls(line, lane)),
                        Shape::Own | Shape::Closed => (drawing.line(line)),
                    }
                }
            }
        }
        div class="timeline-foot" {
            (drawing.legend())
            @for note in notes { p { (note) } }
            @for row in chosen.rows.iter().filter(|row| row.calls.left_out > 0) {
                p { "Of " (row.step) ", " (text::plural(row.calls.left_out, "call")) " with other names, or side by side, are only in its journal." }
            }
            @if left_out > 0 { p { (LINES_MAX) " lines are drawn, failures and the critical path first. " (left_out) " are left out." } }
        }
    }
}

/// The period in the parameter `zoom`. `None` if there is none, or if it is outside of the try.
fn zoom(params: &Params, total_ms: i64) -> Option<(i64, i64)> {
    let (from, to) = params.get("zoom").split_once('-')?;
    Some((from.parse().ok()?, total_ms.min(to.parse().ok()?))).filter(|(from, to)| from < to)
}

impl Drawing<'_> {
    /// The address of a view, with the step that is selected now.
    fn link(&self, view: &Params) -> String {
        view.with("step", self.selected).link("run")
    }

    /// How the time divides into working and waiting, and the buttons for the zoom.
    fn summary(&self, is_zoomed: bool) -> Html {
        let (total_ms, working_ms) = (self.tree.end_ms - self.origin_ms, self.tree.working_ms());
        let selected = self.tree.rows.iter().find(|row| !row.step.is_empty() && row.step == self.selected);
        let around = selected.map(|row| row.period(self.tree.end_ms)).filter(|(from, to)| from < to).map(|(from_ms, to_ms)| {
            let margin_ms = (to_ms - from_ms) / 20;
            format!("{}-{}", (from_ms - margin_ms - self.origin_ms).max(0), to_ms + margin_ms - self.origin_ms)
        });
        html! {
            div class="timeline-bar" {
                span {
                    b { (span(total_ms)) }
                    @if !self.tree.critical.is_empty() {
                        span class="quiet" { " on the critical path: " (span(working_ms)) " working, " (span(total_ms - working_ms)) " waiting" }
                    }
                }
                span class="actions" {
                    @if let Some(zoom) = around.filter(|zoom| zoom != self.view.get("zoom")) {
                        a class="button small" data-swap href=(self.link(&self.view.with("zoom", &zoom))) title="Or drag across the bars" {
                            (icon("search")) "Zoom to step"
                        }
                    }
                    @if is_zoomed { a class="button small" data-swap href=(self.link(&self.view.with("zoom", ""))) { (icon("fit")) "Show all" } }
                }
            }
        }
    }

    /// The labels of the axis. For `charts.js`, `data-scale` has pairs of a position and a time.
    fn ruler(&self) -> Html {
        let ends = self.axis.pieces.iter().flat_map(|piece| [(piece.begin, piece.from_ms), (piece.end, piece.to_ms)]);
        let scale: Vec<_> = ends.map(|(place, at_ms)| format!("{place:.3}:{}", at_ms - self.origin_ms)).collect();
        html! {
            div class="timeline-ruler" aria-hidden="true" {
                span { "Step" }
                svg height=(LINE) data-scale=(scale.join(" ")) data-view=(self.link(&self.view)) {
                    @for (place, label) in self.axis.ticks(self.origin_ms) { text class="tick" x=(percent(place)) dx="4" y="17" { (label) } }
                    @for cut in self.axis.cuts().filter(|cut| cut.end - cut.begin > 10.0) {
                        text class="cut" x=(percent(cut.begin.midpoint(cut.end))) y="17" { (span(cut.to_ms - cut.from_ms)) }
                    }
                }
                span { "In all" }
            }
        }
    }

    /// What is behind the lines: the grid, the shortened times, and the critical path.
    fn backdrop(&self, lines: &[Line]) -> Html {
        let (mut path, mut top) = (Vec::new(), 0);
        for line in lines {
            let (from_ms, to_ms) = self.tree.period(line.row);
            if line.shape == Shape::Own && self.tree.carries_path(line.row) {
                path.extend(self.axis.range(from_ms, to_ms).map(|(begin, end)| (begin, end, top + LINE - 3)));
            }
            top += if line.shape == Shape::Items { ITEMS } else { LINE };
        }
        path.sort_by(|one, other| one.0.total_cmp(&other.0));
        html! {
            svg class="timeline-backdrop" aria-hidden="true" {
                @for cut in self.axis.cuts() { rect class="cut" x=(percent(cut.begin)) width=(percent(cut.end - cut.begin)) height="100%" {} }
                @for (place, _) in self.axis.ticks(self.origin_ms) { line x1=(percent(place)) x2=(percent(place)) y2="100%" {} }
                @for (index, (begin, end, y)) in path.iter().enumerate() {
                    @let next = path.get(index + 1);
                    @let turn = percent(next.map_or(*end, |next| next.0));
                    line class="path" x1=(percent(*begin)) x2=(turn) y1=(y) y2=(y) {}
                    @if let Some((_, _, next_y)) = next { line class="path" x1=(turn) x2=(turn) y1=(y) y2=(next_y) {} }
                }
            }
        }
    }

    fn legend(&self) -> Html {
        let drawn = self.tree.rows.iter().filter(|row| row.status != StepStatus::Skipped);
        let mut kinds: Vec<_> = drawn
            .flat_map(|row| row.bars.iter().chain(row.calls.lanes.iter().flat_map(|lane| &lane.bars)))
            .map(|bar| bar.kind)
            .collect::<BTreeSet<_>>()
            .into_iter()
            .collect();
        kinds.sort_by_key(|kind| !kind.works());
        let path = (!self.tree.critical.is_empty()).then_some(("path", "critical path"));
        let cut = self.axis.cuts().next().map(|_| ("cut", "idle, not to scale"));
        legend(kinds.into_iter().filter(|kind| *kind != Kind::Inside).map(look).chain(path).chain(cut))
    }

    /// The line of a step or an item. All of it is a link that selects the step.
    fn line(&self, line: &Line) -> Html {
        let (row, (from_ms, to_ms)) = (&self.tree.rows[line.row], self.tree.period(line.row));
        let items = self.tree.items(line.row);
        let has_failed_items = items.iter().any(|item| self.tree.rows[*item].status == StepStatus::Failed);
        let ((tone, state), is_critical) = (state(row, has_failed_items), self.tree.critical.contains(&line.row));
        let bars = if line.shape == Shape::Closed { self.bars_in(line.row) } else { row.bars.iter().collect() };
        let is_selected = !row.step.is_empty() && row.step == self.selected;
        let tries = row.attempts.saturating_sub(row.resumed);
        html! {
            a.timeline-line.critical[is_critical] data-swap href=(self.view.with("step", &row.step).link("run")) data-step=(row.step)
                aria-current=[is_selected.then_some("true")] {
                span data-depth=(line.depth.min(5)) title=(text::named(&row.step, &row.item_name)) {
                    span class=(tone.class()) { (tone.icon()) }
                    bdi { (label(row)) }
                    @if tries > 1 { small class="unsure" title={ (tries) " attempts in all" } { "×" (tries) } }
                    @if !line.why.is_empty() { small class="soft" { (line.why) } }
                    span class="unseen" { ", " (state) @if is_critical { ", on the critical path" } }
                }
                svg class=(tone.class()) height=(LINE) aria-hidden="true" {
                    @if bars.len() > BARS {
                        @for (kind, begin, end) in self.merge(&bars) { (bar(kind, begin, end, "")) }
                    } @else if row.status != StepStatus::Skipped {
                        @for one in bars { (self.described(one)) }
                    }
                }
                span { @if row.status == StepStatus::Skipped { "skipped" } @else { (span(to_ms - from_ms)) } }
            }
        }
    }

    /// A line with calls of a durable function. It is a link to the journal.
    fn calls(&self, line: &Line, lane: usize) -> Html {
        let row = &self.tree.rows[line.row];
        let (name, bars) = (&row.calls.lanes[lane].name, Vec::from_iter(&row.calls.lanes[lane].bars));
        let took: i64 = bars.iter().map(|bar| bar.to_ms.unwrap_or(self.tree.end_ms) - bar.from_ms).sum();
        let failed = bars.iter().filter(|bar| bar.kind == Kind::Failed).count();
        html! {
            a class="timeline-line" data-swap href=(self.view.with("step", &row.step).with("show", "journal").link("run")) {
                span data-depth=(line.depth.min(5)) title=(name) {
                    bdi { (name) }
                    @if failed > 0 { small class="bad" { (failed) " failed" } }
                    @if bars.len() > 1 { small class="soft" { (bars.len()) " times" } }
                }
                svg height=(LINE) aria-hidden="true" {
                    @if bars.len() > BARS {
                        @for (kind, begin, end) in self.merge(&bars) { (bar(kind, begin, end, "")) }
                    } @else {
                        @for one in bars { (self.described(one)) }
                    }
                }
                span { (span(took)) }
            }
        }
    }

    fn described(&self, one: &Bar) -> Html {
        let to_ms = one.to_ms.unwrap_or(self.tree.end_ms);
        let Some((begin, end)) = self.axis.range(one.from_ms, to_ms) else { return Html::default() };
        bar(one.kind, begin, end, &format!("{} · {}", span(to_ms - one.from_ms), one.words))
    }

    /// All items of a loop, from the first at the top to the last at the bottom. A dot marks the end of a failed item.
    fn items(&self, line: &Line) -> Html {
        let items = self.tree.items(line.row);
        let lanes: Vec<_> = items.chunks(items.len().div_ceil(LANES)).collect();
        let (mut paths, mut dots) = (BTreeMap::<Kind, String>::new(), BTreeMap::new());
        let has_failed = |item: &&usize| self.tree.rows[**item].has_failed();
        for (lane, items) in lanes.iter().enumerate() {
            for (kind, begin, end) in self.merge(&items.iter().flat_map(|item| self.bars_in(*item)).collect::<Vec<_>>()) {
                let width = (end - begin).max(WIDTH_MIN / 2.0);
                paths.entry(kind).or_default().push_str(&format!("M{begin:.1} {lane}h{width:.1}v1h-{width:.1}z"));
            }
            for item in items.iter().filter(has_failed) {
                let end_ms = self.tree.period(*item).1;
                // Dots at the same place would hide each other.
                dots.extend(self.axis.range(end_ms, end_ms).map(|(place, _)| ((lane, place as u8), (place, &self.tree.rows[*item]))));
            }
        }
        let (failed, height) = (items.iter().filter(has_failed).count(), ITEMS - 12);
        let step = &self.tree.rows[line.row].step;
        let count = |wanted| {
            let settled = items.iter().filter_map(|item| self.tree.rows[*item].repaired.as_ref());
            settled.filter(|(settled, _)| *settled == wanted).count() as u32
        };
        let settled = Items { failed: 0, redriven: count(Settled::Redriven), discarded: count(Settled::Discarded) }.settled();
        html! {
            a class="timeline-line timeline-items" href=(self.view.with("tab", "").with("items", step).with("step", step).link("run")) {
                span data-depth=(line.depth.min(5)) {
                    span { (text::plural(items.len(), "item")) }
                    @if failed > 0 { span class="bad" { (failed) " failed" } }
                    @if !settled.is_empty() { small class="soft" { (settled) } }
                    @if failed > FAILED_ITEMS_MAX { small class="soft" { "the first " (FAILED_ITEMS_MAX) " follow" } }
                }
                svg height=(ITEMS) aria-hidden="true" {
                    svg y="6" height=(height) viewBox={ "0 0 100 " (lanes.len()) } preserveAspectRatio="none" {
                        @for (kind, outline) in &paths { path class=(look(*kind).0) d=(outline) {} }
                    }
                    @for ((lane, _), (place, row)) in &dots {
                        circle class="bad" cx=(percent(*place)) cy=(6 + (2 * lane + 1) * height / (2 * lanes.len())) r="4" {
                            title { (label(row)) " failed" }
                        }
                    }
                }
            }
        }
    }

    /// The bars of an item: those of all steps in it.
    fn bars_in(&self, item: usize) -> Vec<&Bar> {
        let rows = self.tree.with_inner(item).into_iter().map(|row| &self.tree.rows[row]).filter(|row| row.status != StepStatus::Skipped);
        let mut bars: Vec<_> = rows.flat_map(|row| &row.bars).filter(|bar| bar.kind != Kind::Inside).collect();
        bars.sort_by_key(|bar| bar.kind);
        bars
    }

    /// Merges bars of the same kind that touch each other on the screen. Returns their positions.
    fn merge(&self, bars: &[&Bar]) -> Vec<(Kind, f64, f64)> {
        let (column, place) = (|place: f64| (place * COLUMNS / 100.0) as i64, |column: i64| column as f64 * 100.0 / COLUMNS);
        let mut by_kind = BTreeMap::<Kind, Vec<_>>::new();
        for bar in bars {
            let range = self.axis.range(bar.from_ms, bar.to_ms.unwrap_or(self.tree.end_ms));
            by_kind.entry(bar.kind).or_default().extend(range.map(|(begin, end)| (column(begin), column(end))));
        }
        let of_kind = |(kind, columns)| merged(columns, 1).into_iter().map(move |(begin, end)| (kind, place(begin), place(end)));
        by_kind.into_iter().flat_map(of_kind).collect()
    }
}

/// Work is a high bar, and waiting a low one, so they differ without colours, too.
fn bar(kind: Kind, begin: f64, end: f64, words: &str) -> Html {
    if !kind.works() && end <= begin {
        return Html::default();
    }
    let height = match kind {
        Kind::Inside => 3,
        _ if kind.works() => 14,
        _ => 6,
    };
    let width = (end - begin).max(WIDTH_MIN);
    html! {
        rect class=(look(kind).0) x=(percent(begin.min(100.0 - width))) y=((LINE - height) / 2 - 1) width=(percent(width)) height=(height) rx="2" {
            @if !words.is_empty() { title { (words) } }
        }
    }
}

/// The tone and the words for the state of a row.
fn state(row: &Row, has_failed_items: bool) -> (Tone, String) {
    // Of an earlier try, only the events are known.
    let rollback = match (row.rollback, row.inside) {
        (Rollback::None, CompensationState::Completed) => Rollback::Ended,
        (Rollback::None, CompensationState::Running | CompensationState::Incomplete) => Rollback::Incomplete,
        (rollback, _) => rollback,
    };
    if let Some((tone, words)) = look_of_rollback(rollback).filter(|_| row.status == StepStatus::Succeeded) {
        return (tone, words.to_owned());
    }
    if let Some((_, look)) = &row.repaired {
        return (look.tone, look.words.clone());
    }
    match row.bars.last().map(|bar| (bar.kind, bar.to_ms)) {
        _ if row.step.is_empty() => (Tone::Paused, "waiting".to_owned()),
        _ if has_failed_items && row.status == StepStatus::Succeeded => (Tone::Unsure, "succeeded, but items failed".to_owned()),
        Some((Kind::Approval, None)) => (Tone::Approval, states::WAITS_FOR_APPROVAL.to_owned()),
        _ => (step_tone(row.status), states::step_status(row.status, "")),
    }
}

/// The name of a row, without what the lines above it say.
fn label(row: &Row) -> String {
    let own = StepId::from(row.step.rsplit('.').next().unwrap_or_default());
    match own.undoes() {
        Some(undone) => format!("undo {undone}"),
        None if row.step.is_empty() => "the run".to_owned(),
        None if own.as_item().is_some() && !row.item_name.is_empty() => row.item_name.clone(),
        None => own.to_string(),
    }
}
