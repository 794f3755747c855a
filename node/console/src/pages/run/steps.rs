//! The tab with the steps of a run: a table in the order of the plan.

use maud::{Html, html};
use quorus_engine::{KindName, SkipCause};
use quorus_proto::v1::{self, StepState, StepStatus};
use quorus_text::{self as text, tree};
use quorus_views::states::{Items, Settled};

use super::{ansi, rollback::Rollbacks, to_step};
use crate::{
    graph::{Look, is_loop},
    params::Params,
    parts::{badge, duration, plain, table, when},
};

/// The number of steps on a page. A run can have thousands.
const STEPS: usize = 200;
/// Longest detail in the table, in characters.
const DETAIL_MAX: usize = 120;
/// Steps that are nested deeper are not indented any further.
const DEPTH_MAX: usize = 6;

/// Shows the steps from the position in the parameter `from` on, and marks the one with the id `selected`.
pub(super) fn view(params: &Params, run: &v1::Run, plan: &[v1::PlannedStep], selected: &str) -> Html {
    let rollbacks = &Rollbacks::new(run, plan, &[]);
    let steps = tree::ordered(&run.steps);
    let from = params.number("from").map_or(0, |from| from as usize).min(steps.len());
    let row = |(depth, step): &(usize, &StepState)| {
        vec![
            html! {
                a data-swap href=(to_step(params, &step.step)) class={ "depth-" (depth.min(&DEPTH_MAX)) }
                    aria-current=[(step.step == selected).then_some("true")] { (tree::label(step)) }
            },
            kind(params, run, plan, step),
            state(step, rollbacks),
            duration(step.started_at.or(step.ready_at).as_ref(), step.ended_at.as_ref()),
            detail(params, run, step),
        ]
    };
    let shown: Vec<_> = steps.iter().skip(from).take(STEPS).map(row).collect();
    let link = |from: usize| params.with("from", &from.to_string()).link("run");
    let is_cut = run.item_steps_left_out > 0;
    html! {
        (table("Steps in the order of the plan", &["Step", "Kind", "Status", "Took", "Detail"], &shown))
        @if steps.len() > STEPS || is_cut {
            p class="pages quiet" {
                @if from > 0 { a class="button small" href=(link(from.saturating_sub(STEPS))) rel="prev" { "Steps before" } }
                @if from + STEPS < steps.len() { a class="button small" href=(link(from + STEPS)) rel="next" { "Steps after" } }
                (from + 1) " to " (from + shown.len()) " of " (steps.len()) "."
                @if is_cut { " Further items are left out: open their loop." }
            }
        }
    }
}

/// The kind of a step. The use of a template is a link to that.
pub(super) fn kind(params: &Params, run: &v1::Run, plan: &[v1::PlannedStep], step: &StepState) -> Html {
    let id = quorus_engine::StepId::from(step.step.as_str());
    let is_group = step.kind == quorus_engine::KindName::Group && !text::is_copied(run, step);
    match is_group.then(|| plan.iter().find(|planned| planned.step == id.planned())).flatten() {
        Some(planned) if !planned.template.is_empty() => {
            html! { "uses " a href=(params.elsewhere().with("name", &planned.template).link("templates")) { (planned.template) } }
        }
        planned => plain(planned.and_then(crate::graph::kind_of_group).unwrap_or(text::step_kind(run, step))),
    }
}

pub(super) fn state(step: &StepState, rollbacks: &Rollbacks) -> Html {
    let Look { tone, words } = rollbacks.look(step);
    badge(tone, &words)
}

pub(super) fn counts(run: &v1::Run, container: &StepState) -> Html {
    let (scope, items) = (container.scope.clone().unwrap_or_default(), Items::of(run, container));
    html! {
        (scope.succeeded) " of " (scope.total) " done"
        @if items.failed > 0 { ", " span class="bad" { (items.failed) " failed" } }
        @if items.failed < scope.failed { ", " (items.settled()) }
    }
}

/// What people have done about a failed item, with a link to its redrive. Empty for other steps.
pub(super) fn repair(params: &Params, step: &StepState) -> Html {
    let Some(repair) = step.repair.as_deref().filter(|_| step.status() == StepStatus::Failed) else { return Html::default() };
    let redrive = |words: &str| html! { a href=(params.to_run(&repair.redrive_run_id, "").link("run")) { (words) } };
    html! {
        @match Settled::of(step) {
            Some(Settled::Redriven) => { (redrive("Its redrive")) " has succeeded." }
            None => { (redrive("Its redrive")) " has not succeeded yet." }
            Some(Settled::Discarded) => { "Somebody has discarded the item. The history has the reason." }
            Some(Settled::Unknown) => { "The item was redriven or discarded. The history says which." }
        }
    }
}

/// The address that shows the items of a loop.
pub(super) fn to_items(params: &Params, step: &str) -> String {
    super::of_run(params).with("items", step).with("step", step).link("run")
}

/// The most useful detail of a step in its current status.
fn detail(params: &Params, run: &v1::Run, step: &StepState) -> Html {
    let failure = || {
        html! { @if let Some(failure) = &step.failure { (failure.r#type) " " bdi { (text::brief(&message(step, failure), DETAIL_MAX)) } } }
    };
    if step.scope.is_some() && step.kind != KindName::Item {
        let counts = counts(run, step);
        return if is_loop(&step.kind) {
            html! { a data-swap href=(to_items(params, &step.step)) { (counts) } }
        } else {
            counts
        };
    }
    if step.kind == KindName::Item && step.repair.is_some() {
        return repair(params, step);
    }
    if let Some(child) = &step.child {
        return html! { a href=(params.to_run(&child.run_id, &child.run_uid).link("run")) { "run of " (child.workflow) } };
    }
    match step.status() {
        StepStatus::Leased => html! { "on " (step.worker) @if step.attempt > 1 { ", attempt " (step.attempt) } },
        StepStatus::Succeeded => html! { @if text::tries(step) > 1 { (text::tries(step)) " attempts" } },
        StepStatus::Skipped if step.failure.is_none() => plain(&why_skipped(step).unwrap_or_default()),
        StepStatus::Waiting | StepStatus::Awaiting if step.due_at.is_some() => html! { "due " (when(step.due_at.as_ref())) },
        StepStatus::BackingOff => html! { "attempt " (step.attempt + 1) " " (when(step.due_at.as_ref())) "; " (failure()) },
        _ => failure(),
    }
}

/// The message of a step's failure. That of an item names the step in it without the item.
pub(super) fn message(step: &StepState, failure: &v1::Failure) -> String {
    ansi::plain(&failure.message).replacen(&format!("step {}.", step.step), "step ", 1)
}

/// The reason why a step was skipped, in words.
pub(super) fn why_skipped(step: &StepState) -> Option<String> {
    let why = match SkipCause::from_name(&step.skip_cause) {
        _ if step.status() != StepStatus::Skipped => return None,
        _ if is_described(step) => return step.output.as_ref().map(|output| text::cut(&text::would(output).action, 200)),
        None if step.skip_cause.is_empty() => return None,
        Some(SkipCause::If) => "its condition was false",
        Some(SkipCause::Upstream | SkipCause::UpstreamFailure) => "a step that it needs did not succeed",
        Some(SkipCause::RunOn) => "nothing failed",
        Some(SkipCause::Operator) => "a person has skipped it",
        Some(SkipCause::DryRun) => "its output is not known in a dry run",
        Some(SkipCause::DryRunStop) => "the dry run stopped before it",
        None => step.skip_cause.as_str(),
    };
    Some(why.to_owned())
}

/// True if a dry run has skipped the step, and its output describes what it would have done.
pub(super) fn is_described(step: &StepState) -> bool {
    step.skip_cause == SkipCause::DryRun && step.output.is_some()
}

#[cfg(test)]
mod tests {
    use quorus_proto::v1::CompensationState;

    use super::{
        super::testing::{partly_undone, step, words},
        *,
    };
    use crate::parts::Fragment as _;

    #[test]
    fn ten_thousand_items_fit_into_a_small_page() {
        let failure = Some(v1::Failure { r#type: "ExitCode".into(), message: "x".repeat(10_000), ..v1::Failure::default() });
        let item = |number| StepState {
            failure: failure.clone(),
            parent: "hosts".into(),
            ..step(&format!("hosts[{number}]"), StepStatus::Failed)
        };
        let steps = std::iter::once(step("hosts", StepStatus::Running)).chain((0..10_000).map(item)).collect();
        let run = v1::Run { steps, ..v1::Run::default() };
        let params = Params::parse(&format!("id={}&uid={}&namespace=shop", "r".repeat(200), "0".repeat(32)));
        let text = view(&params, &run, &[], "").into_string();
        assert!(text.len() < 200_000, "{} bytes", text.len());
        assert!(text.contains("from=200") && text.contains("hosts[198]") && !text.contains("hosts[199]"));
        let text = view(&params.with("from", "10000"), &run, &[], "").into_string();
        assert!(text.contains("hosts[9999]") && text.contains("from=9800") && !text.contains(r#"rel="next""#), "{text}");
    }

    #[test]
    fn a_loop_that_was_partly_undone_is_not_green() {
        let (run, plan) = partly_undone();
        let shown = view(&Params::default(), &run, &plan, "");
        assert!(words(&shown).contains("hostsfor_eachnot fully undone") && !shown.source().contains("good"), "{}", shown.source());
    }

    #[test]
    fn an_undone_step_is_not_shown_as_succeeded() {
        let migrate = StepState { compensation: CompensationState::Completed.into(), ..step("migrate", StepStatus::Succeeded) };
        let run = v1::Run { steps: vec![migrate, step("promote", StepStatus::Cancelled)], ..v1::Run::default() };
        assert!(words(&view(&Params::default(), &run, &[], "")).ends_with("migratetaskundonepromotetasknot executed"));
    }
}
