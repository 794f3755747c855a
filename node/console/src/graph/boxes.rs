//! The markup of the boxes. `graph-draw.js` reads their `data-` attributes.

use maud::{Html, html};
use quorus_engine::{KindName, RoleName};
use quorus_proto::v1::{PlannedStep, StepState, StepStatus};
use quorus_text as text;
use quorus_views::states::Settled;

use super::{Content, Look, Opened, Outline, Progress, Rollback, is_loop, items, kind_of_group};
use crate::{
    params::Params,
    parts::{Fragment as _, Tone, duration, icon},
};

/// The roles whose steps have a frame of their own, and the time at which they are executed.
const FRAMES: [(RoleName, &str); 2] =
    [(RoleName::Finally, "at the end of the run"), (RoleName::OnAttention, "when the run needs attention")];
/// The longest condition or failure in the tooltip of a box, in characters.
const DETAIL_MAX: usize = 160;

/// The boxes of one definition or run.
pub(super) struct Drawing<'d> {
    outline: &'d Outline<'d>,
    run: Option<Shown<'d>>,
}

/// A run, and how the page shows it.
struct Shown<'d> {
    progress: &'d Progress<'d>,
    opened: &'d Opened,
    /// The parameters of the page.
    page: &'d Params,
    /// The parameters for links to the steps of this run.
    links: Params,
    /// What the keys of its containers begin with. Empty, unless it is a child of the run of the page.
    keys: &'d str,
    selected: &'d str,
}

/// Which instance of a step its box stands for.
#[derive(Clone, Copy)]
enum Instance<'i> {
    /// None: this is a definition.
    Planned,
    /// The one whose path begins with this text: nothing, or an item and a dot.
    One(&'i str),
    /// Those in all items of the loop with this path.
    All(&'i str),
}

/// The parts of a box that depend on the run.
#[derive(Default)]
struct Facts<'d> {
    /// The path of the step that a click selects.
    path: Option<String>,
    state: Option<&'d StepState>,
    look: Option<Look>,
}

/// The parts of a box that only containers have.
#[derive(Default)]
struct Inside {
    toggle: Html,
    /// What is shown between the head and the inner boxes.
    summary: Html,
    boxes: Html,
}

impl<'d> Drawing<'d> {
    pub(super) fn of_definition(outline: &'d Outline<'d>) -> Self {
        Self { outline, run: None }
    }

    pub(super) fn of_run(page: &'d Params, progress: &'d Progress<'d>, opened: &'d Opened, keys: &'d str) -> Self {
        let of_child = || (page.to_run(&progress.run.run_id, &progress.run.run_uid), "");
        let (links, selected) = if keys.is_empty() { (opened.kept(page), page.get("step")) } else { of_child() };
        Self { outline: progress.outline, run: Some(Shown { progress, opened, page, links, keys, selected }) }
    }

    pub(super) fn all(&self) -> Html {
        let instance = if self.run.is_some() { Instance::One("") } else { Instance::Planned };
        let with_role = |role: RoleName| html! { @for step in self.outline.members("").iter().filter(|step| step.role == role) { (self.step(step, instance)) } };
        html! {
            (with_role(RoleName::Body))
            @for (role, time) in FRAMES {
                @let boxes = with_role(role);
                @if !boxes.is_empty() {
                    div class="graph-box graph-frame" data-box={ ":" (role.name()) } data-apart {
                        div class="graph-caption" { b { (role.name()) } " " (time) }
                        div class="graph-scope" { (boxes) }
                    }
                }
            }
        }
    }

    fn members(&self, container: &PlannedStep, instance: Instance<'_>) -> Html {
        html! { @for step in self.outline.members(&container.step) { (self.step(step, instance)) } }
    }

    fn step(&self, step: &PlannedStep, instance: Instance<'_>) -> Html {
        let facts = self.run.as_ref().map(|run| run.facts(step, instance)).unwrap_or_default();
        let inside = match (&self.run, instance) {
            (Some(run), Instance::One(item)) => self.inside(run, step, item, facts.state),
            _ => Inside { boxes: self.members(step, instance), ..Inside::default() },
        };
        let tone = facts.look.as_ref().map(|look| look.tone);
        let is_open = !inside.boxes.is_empty();
        let hidden = if is_open { Vec::new() } else { self.outline.descendants(&step.step) };
        let holds = hidden.iter().map(|step| step.step.as_str()).collect::<Vec<_>>().join(" ");
        let given = |text: String| Some(text).filter(|text| !text.is_empty());
        html! {
            div class={
                    "graph-box " (tone.map_or("graph-plain", Tone::class))
                    @if is_open { " graph-open" }
                    @if matches!(tone, Some(Tone::Pending | Tone::Skipped)) { " graph-idle" }
                }
                data-box=(step.step) data-level=(step.level) data-needs=[given(step.needs.join(" "))] data-holds=[given(holds)] {
                div class="graph-own" {
                    div class="graph-row" { (self.head(step, &facts)) (self.compensation(step, facts.state)) (inside.toggle) }
                    (self.race(step, instance, facts.state))
                    (inside.summary)
                }
                @if is_open { div class="graph-scope" { (inside.boxes) } }
            }
        }
    }

    fn head(&self, step: &PlannedStep, Facts { path, state, look }: &Facts<'_>) -> Html {
        let child = state.and_then(|state| state.child.as_ref());
        let kind = match self.run.as_ref().zip(*state) {
            _ if step.kind == KindName::Task => step.task_type.as_str(),
            Some((run, state)) if text::is_copied(run.progress.run, state) => text::step_kind(run.progress.run, state),
            _ => kind_of_group(step).unwrap_or(&step.kind),
        };
        let attempts = state.map_or(0, quorus_text::tries);
        let content = html! {
            (look.as_ref().map_or_else(|| icon(symbol(&step.kind)), |look| look.tone.icon()))
            b { (if step.role == RoleName::Guard { "guard" } else { &step.step }) }
            span class="graph-time" {
                @if let Some(state) = state { (duration(state.started_at.or(state.ready_at).as_ref(), state.ended_at.as_ref())) }
            }
            span class="graph-about" {
                span {
                    @match look {
                        Some(look) if look.tone == Tone::Approval => em { (look.words) },
                        Some(look) => { (kind) " · " em { (look.words) } },
                        None => { (kind) @if !step.condition.is_empty() { " · if" } },
                    }
                }
                @if attempts > 1 { span class="graph-attempts" { (icon("retry")) (attempts) span class="unseen" { " attempts" } } }
            }
            @if !step.needs.is_empty() { span class="graph-needs" { "needs " (step.needs.join(", ")) } }
        };
        let allowed = step.retry.as_ref().map(|retry| retry.max_attempts).filter(|allowed| *allowed > 1);
        let tooltip = html! {
            (step.step)
            @if let Some(child) = child { "\nrun " (child.run_id) " of " (child.workflow) }
            @if !step.template.is_empty() { "\nuses the template " (step.template) }
            @if !step.condition.is_empty() { "\nif " (text::brief(&step.condition, DETAIL_MAX)) }
            @if attempts > 1 { "\n" (attempts) " attempts" } @else if let (Some(allowed), None) = (allowed, &self.run) { "\nup to " (allowed) " attempts" }
            @if let Some(failure) = state.and_then(|state| state.failure.as_ref()) { "\n" (text::brief(&text::failure(Some(failure)), DETAIL_MAX)) }
        };
        html! {
            @if let (Some(run), Some(path)) = (&self.run, path) {
                a class="graph-head" href=(run.link(path)) data-swap[run.is_here()] aria-current=[run.current(path)] title=(tooltip) { (content) }
            } @else {
                div class="graph-head" title=(tooltip) { (content) }
            }
        }
    }

    /// The rule of a race, or its winner. As in the engine, that is the step that has succeeded first.
    fn race(&self, step: &PlannedStep, instance: Instance<'_>, state: Option<&StepState>) -> Html {
        if !step.race {
            return Html::default();
        }
        let succeeded = |member: &&PlannedStep| {
            let state = self.run.as_ref()?.facts(member, instance).state.filter(|state| state.status() == StepStatus::Succeeded)?;
            Some((state.ended_at.map(|time| (time.seconds, time.nanos)), member.step.clone()))
        };
        let winner = self.outline.members(&step.step).iter().filter(|member| member.role == RoleName::Body).filter_map(succeeded);
        html! {
            div class="graph-caption" {
                span {
                    @match winner.min_by_key(|(ended_at, _)| *ended_at) {
                        Some((_, winner)) => { "Won by " b { (winner) } }
                        None if state.is_some_and(|state| state.status() == StepStatus::Failed) => "No step has won",
                        None => "The first success wins",
                    }
                }
            }
        }
    }

    /// The mark of a step that has a compensation. It is a link once the compensation has begun.
    fn compensation(&self, step: &PlannedStep, state: Option<&StepState>) -> Html {
        if step.compensation.is_empty() {
            return Html::default();
        }
        let begun = self.run.as_ref().zip(state).filter(|(run, state)| run.progress.own_rollback(&state.step).is_some());
        let Some((run, state)) = begun else {
            return html! { span class="graph-side" role="img" title="Has a compensation" { (icon("undone")) } };
        };
        let path = format!("{}:compensate", state.step);
        let Look { tone, words } =
            run.progress.state(&path).map_or(Look { tone: Tone::Good, words: "ended".into() }, |undo| Look::of(undo, Rollback::None));
        let tone = if tone == Tone::Good { Tone::Undone } else { tone };
        html! {
            a class={ "graph-side " (tone.class()) } href=(run.link(&path)) data-swap[run.is_here()] aria-current=[run.current(&path)]
                title={ "Compensation of " (step.step) ": " (words) } { (icon("undone")) }
        }
    }

    fn inside(&self, run: &Shown<'_>, step: &PlannedStep, item: &str, state: Option<&StepState>) -> Inside {
        let has_child = state.is_some_and(|state| state.child.is_some());
        if !has_child && self.outline.members(&step.step).is_empty() {
            return Inside::default();
        }
        let path = format!("{item}{}", step.step);
        let key = format!("{}{path}", run.keys);
        let is_group = step.kind == KindName::Group;
        let is_open = if is_group { run.opened.has_group(&key, self.outline) } else { run.opened.has(&key) };
        let toggle = html! {
            a class="graph-side" id={ "toggle-" (key) } href=(run.opened.with(run.page, &key, !is_open).link("run")) data-swap data-toggle
                title={ (if is_open { "Close " } else { "Open " }) (step.step) } { (icon(if is_open { "down" } else { "right" })) }
        };
        // The run does not list a container in an item once it has succeeded, and its events have no counts.
        let counted = state.filter(|state| item.is_empty() || state.status() != StepStatus::Succeeded);
        let counts = counted.filter(|_| is_loop(&step.kind) || (is_group && !is_open)).map(|state| run.counts(state)).unwrap_or_default();
        let (summary, boxes) = match run.progress.contents.get(path.as_str()) {
            _ if !is_open => Default::default(),
            Some(Content::Boxes(boxes)) => (child_link(run, state), boxes.clone()),
            Some(Content::Missing(reason)) => {
                (html! { div class="graph-caption" title=(reason) { (reason) } (child_link(run, state)) }, Html::default())
            }
            _ if is_group => (Html::default(), self.members(step, Instance::One(item))),
            Some(Content::Items(first)) => self.open_loop(run, step, &path, first),
            None => self.open_loop(run, step, &path, &[]),
        };
        Inside { toggle, summary: html! { (counts) (summary) }, boxes }
    }

    /// The grid of a loop's items, and the steps of the selected item or else of all items.
    fn open_loop(&self, run: &Shown<'_>, step: &PlannedStep, path: &str, first: &[StepState]) -> (Html, Html) {
        let begin = format!("{path}[");
        let selected =
            run.selected.strip_prefix(&begin).and_then(|rest| rest.split_once(']')).map(|(position, _)| format!("{begin}{position}]"));
        let listed = run.progress.beginning_with(&begin).filter(|item| item.parent == path && item.kind == KindName::Item);
        let chosen = items::for_box(first, listed, selected.as_deref().unwrap_or_default());
        let state = run.progress.state(path);
        let total = state.and_then(|state| state.scope.as_ref()).map_or(0, |scope| scope.total as usize).max(chosen.len());
        let name = |path: &str| chosen.iter().find(|item| item.step == path).map_or(path, |item| items::name(item)).to_owned();
        let noun = if step.kind == KindName::Repeat { "iteration" } else { "item" };
        let grid = html! {
            @if total > 0 {
                div class="graph-items" {
                    @for item in &chosen {
                        (items::cell(item, run.progress.rollback(item), &run.link(&item.step), run.is_here(), item.step == run.selected))
                    }
                    // The box keeps its size while further items begin.
                    @for _ in chosen.len()..total.min(items::IN_BOX_MAX) { span class="graph-item" {} }
                }
            }
            div class="graph-caption" {
                span { "Steps of " @if let Some(selected) = &selected { b { (name(selected)) } } @else { "each " (noun) } }
                @if total > 0 { a href=(run.links.with("items", path).link("run")) data-swap[run.is_here()] { "All " @if total > items::IN_BOX_MAX { (total) " " } (noun) "s" (icon("right")) } }
            }
        };
        let item = selected.map(|item| format!("{item}."));
        (grid, self.members(step, item.as_deref().map_or(Instance::All(path), Instance::One)))
    }
}

impl<'d> Shown<'d> {
    fn is_here(&self) -> bool {
        self.keys.is_empty()
    }

    fn link(&self, path: &str) -> String {
        self.links.with("step", path).link("run")
    }

    fn current(&self, path: &str) -> Option<&'static str> {
        (path == self.selected).then_some("true")
    }

    fn facts(&self, step: &PlannedStep, instance: Instance<'_>) -> Facts<'d> {
        match instance {
            Instance::Planned => Facts::default(),
            Instance::One(item) => {
                let path = format!("{item}{}", step.step);
                let state = self.progress.state(&path);
                Facts { look: state.map(|state| self.progress.look(state)), state, path: Some(path) }
            }
            Instance::All(path) => self.facts_of_all(step, path),
        }
    }

    /// Says in how many items a step has failed, or else in how many it is executed now.
    fn facts_of_all(&self, step: &PlannedStep, path: &str) -> Facts<'d> {
        let (begin, end) = (format!("{path}["), format!("].{}", step.step));
        let listed: Vec<&StepState> = self.progress.beginning_with(&begin).filter(|state| state.step.ends_with(&end)).collect();
        let failed: Vec<_> = listed.iter().filter(|state| state.status() == StepStatus::Failed && Settled::of(state).is_none()).collect();
        let unfinished: Vec<_> = listed.iter().filter(|state| state.ready_at.is_some() && state.ended_at.is_none()).collect();
        let (found, tone, words) = if failed.is_empty() { (unfinished, Tone::Busy, "unfinished") } else { (failed, Tone::Bad, "failed") };
        let Some(first) = found.first() else { return Facts::default() };
        let or_more = if self.progress.run.item_steps_left_out > 0 { "+" } else { "" };
        Facts { path: Some(first.step.clone()), state: None, look: Some(Look { tone, words: format!("{}{or_more} {words}", found.len()) }) }
    }

    fn counts(&self, container: &StepState) -> Html {
        let counts = items::counts(self.progress.run, container, self.progress.rollback(container));
        html! {
            div class="graph-counts" {
                (items::bar(&counts))
                @for count in &counts {
                    span class=(count.tone.class()) title={ (count.number) " " (count.words) } {
                        (count.tone.icon()) (count.number) span class=[(counts.len() > 2).then_some("unseen")] { " " (count.words) }
                    }
                }
                @if counts.is_empty() { span { (if container.scope.is_some() { "no items" } else { "nothing has begun" }) } }
            }
        }
    }
}

fn child_link(run: &Shown<'_>, state: Option<&StepState>) -> Html {
    let Some(child) = state.and_then(|state| state.child.as_ref()) else { return Html::default() };
    html! {
        div class="graph-caption" {
            span { b { (child.workflow) } }
            a href=(run.page.to_run(&child.run_id, &child.run_uid).link("run")) { "Child run" (icon("right")) }
        }
    }
}

/// The icon of a step that has no state.
fn symbol(kind: &str) -> &'static str {
    match KindName::from_name(kind) {
        Some(KindName::Approval) => "approval",
        Some(KindName::Wait) => "waiting",
        Some(KindName::Signal) => "inbox",
        Some(KindName::Gate) => "shield",
        Some(KindName::Group) => "layers",
        Some(KindName::ForEach) => "list",
        Some(KindName::Repeat) => "retry",
        Some(KindName::Workflow) => "workflow",
        Some(KindName::Http | KindName::Emit) => "nodes",
        Some(KindName::Set) => "code",
        Some(KindName::Fail) => "close",
        _ => "play",
    }
}
