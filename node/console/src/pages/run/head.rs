//! The upper part of the page: the run's name, facts and buttons, what has happened, and what the run waits for.

use std::collections::BTreeMap;

use maud::{Html, html};
use quorus_engine::KindName;
use quorus_proto::v1::{self, ExplainRunResponse, RunStatus, StepStatus};
use quorus_text as text;
use quorus_views::states::{self, asks_people};

use super::{
    ansi,
    family::{Family, quoted},
    of_run, other_run,
    story::Story,
    to_step,
};
use crate::{
    params::Params,
    parts::{self, Fragment as _, Tone, duration, is_web_address, run_tone, table, when},
};

/// The largest number of waiting steps that are listed.
const WAITING: usize = 20;

/// The tone and the words of the run's state.
pub(super) fn state(run: &v1::Run) -> (Tone, String) {
    let waits_for_approval = run.steps.iter().any(asks_people);
    if run.blocked && !run.paused && run.status() == RunStatus::Running {
        return (Tone::Unsure, states::BLOCKED.to_owned());
    }
    let tone = match run.status() {
        _ if run.paused => Tone::Paused,
        RunStatus::Running if waits_for_approval => Tone::Approval,
        status => run_tone(status),
    };
    let words = states::of_run(run, waits_for_approval);
    (tone, if run.dry_run { format!("{words}, dry run") } else { words })
}

pub(super) fn title(params: &Params, run: &v1::Run, family: &Family, buttons: &Html) -> Html {
    let (tone, words) = state(run);
    html! {
        div id="run-head" data-live {
            div class="heading" {
                h1 { (run.run_id) }
                span class={ "badge " (tone.class()) } { (tone.icon()) (words) }
                div class="actions" { (buttons) }
            }
            ul class="about" { @for fact in facts(params, run, family) { li { (fact) } } }
        }
    }
}

fn facts(params: &Params, run: &v1::Run, family: &Family) -> Vec<Html> {
    let workflow = params.elsewhere().with("name", &run.workflow).link("workflow");
    let runs = |filter: String| params.elsewhere().with("filter", &filter).link("runs");
    let by = run.started_by.as_ref().filter(|by| !by.subject.is_empty());
    let used = used(run, family);
    let facts = [
        html! { a href=(workflow) { (run.workflow) } " v" (run.workflow_version) },
        html! {
            @if let Some(parent) = &run.parent {
                "child of " a href=(params.to_run(&parent.run_id, &parent.run_uid).with("step", &parent.step).link("run")) { (parent.run_id) }
            }
        },
        html! {
            "started " (when(run.started_at.as_ref()))
            @if let Some(by) = by { " by " bdi { (text::person(Some(by))) } }
        },
        html! { @if run.ended_at.is_some() { "took " (duration(run.started_at.as_ref(), run.ended_at.as_ref())) } },
        html! { @if run.ended_at.is_none() { "steps: " (text::steps_ended(run)) } },
        html! {
            @if run.blocked { span class="unsure" { "a function waits for other code" } }
            @if run.late_since.is_some() { span class="unsure" { "became late " (when(run.late_since.as_ref())) } }
            @else if run.expected_by.is_some() && run.ended_at.is_none() { "due " (when(run.expected_by.as_ref())) }
        },
        html! { @if !used.is_empty() { "used " (used) } },
        html! { @if run.unread_signals > 0 { (text::plural(run.unread_signals as usize, "unread signal")) } },
        html! {
            @if family.runs > 0 || run.steps.iter().any(|step| step.child.is_some()) {
                a href=(runs(format!("parent={}", quoted(&run.run_id)))) { "child runs" }
            }
        },
        html! {
            @for (name, value) in run.search.iter().filter(|_| !run.data_hidden) {
                a class="chip" href=(runs(format!("search.{name}={}", quoted(value)))) title="Find the runs with this value" {
                    (parts::icon("search")) (name) ": " bdi { (value) }
                }
            }
        },
        html! { @for (name, value) in &run.labels { span class="chip" { bdi { (name) "=" (value) } } } },
    ];
    facts.into_iter().filter(|fact| !fact.is_empty()).collect()
}

/// What the run has used, alone and with its descendants.
fn used(run: &v1::Run, family: &Family) -> String {
    let own = run.budget.as_ref().map_or_else(|| rounded(&run.usage), text::budget);
    let mut total = family.usage.clone();
    run.usage.iter().for_each(|(unit, amount)| *total.entry(unit.clone()).or_default() += amount);
    let at_least = if family.is_partial { "at least " } else { "" };
    let together = format!("{at_least}{} with {}", rounded(&total), text::plural(family.runs, "child run"));
    match (own.is_empty(), family.usage.is_empty()) {
        (false, true) if family.is_partial => format!("{own} itself; not all child runs could be read"),
        (_, true) => own,
        (true, false) => together,
        (false, false) => format!("{own} itself, {together}"),
    }
}

/// Fractions are rounded to three significant digits.
fn rounded(usage: &BTreeMap<String, f64>) -> String {
    let rounded = |amount: f64| if amount.abs() < 100.0 { format!("{amount:.2e}").parse().unwrap_or(amount) } else { amount.round() };
    text::usage(&usage.iter().map(|(unit, amount)| (unit.clone(), rounded(*amount))).collect())
}

/// The sentence about the run, and beside it the comparison with earlier runs.
pub(super) fn summary(story: &Story<'_>, runbook: &str, comparison: &Html) -> Html {
    let (tone, _) = state(story.run);
    let has_problem = !story.run.dry_run && story.run.failure.is_some() && story.run.status() != RunStatus::Succeeded;
    let is_link = is_web_address(runbook);
    let notes: Vec<_> = story.notes().into_iter().chain([story.without_compensation()]).filter(|note| !note.is_empty()).collect();
    html! {
        div class="summary" {
            section id="story" class=(tone.class()) aria-label="What happened" data-live {
                (tone.icon())
                div {
                    p class="sentence" { (story.sentence()) }
                    @if let Some(why) = story.why() { p class="why" { bdi { (why) } } }
                    @if !notes.is_empty() { ul class="notes" tabindex="0" { @for note in &notes { li { (note) } } } }
                    @if !is_link && !runbook.is_empty() { p class="quiet" { "Runbook: " (runbook) } }
                }
                div class="links" {
                    @if has_problem { (other_run::link(story.params)) }
                    @if is_link { a class="button small" href=(runbook) rel="noreferrer" { "Runbook" } }
                }
            }
            section id="earlier" aria-label="Earlier runs" data-live { (comparison) }
        }
    }
}

/// False for a step that is executed without a problem, or that only waits for other steps. The graph shows these.
fn is_held_up(waiting: &v1::WaitingReason) -> bool {
    match waiting.status() {
        StepStatus::Pending => false,
        StepStatus::Running => waiting.kind == KindName::Workflow,
        // What follows the name of the worker says that it does not answer, or what a gate has measured.
        StepStatus::Leased => waiting.reason.contains([',', ';']),
        _ => true,
    }
}

/// What each step waits for.
pub(super) fn waiting(params: &Params, explained: &ExplainRunResponse, may_approve: bool) -> Html {
    let row = |waiting: &v1::WaitingReason| {
        let asks_people = waiting.kind == KindName::Approval && waiting.status() == StepStatus::Awaiting;
        let approval = of_run(params).with("step", &waiting.step).link("approval");
        vec![
            html! { a data-swap href=(to_step(params, &waiting.step)) { (text::named(&waiting.step, &waiting.item_name)) } },
            html! {
                (with_code(&waiting.reason))
                @if !waiting.description.is_empty() { ": " q { bdi { (text::brief(&waiting.description, 200)) } } }
                @if asks_people { " " a.button.small.primary[may_approve] href=(approval) { (to_approval(may_approve)) } }
            },
            when(waiting.since.as_ref()),
            when(waiting.until.as_ref()),
        ]
    };
    let held_up: Vec<_> = explained.waiting.iter().filter(|waiting| is_held_up(waiting)).collect();
    let rows: Vec<_> = held_up.iter().take(WAITING).map(|waiting| row(waiting)).collect();
    html! {
        section id="waiting" aria-label="What it waits for" data-live {
            @if !rows.is_empty() {
                @let first = if held_up.len() > WAITING { format!("Step ({WAITING} of {}{})", held_up.len(), if explained.waiting_left_out > 0 { " or more" } else { "" }) } else { "Step".to_owned() };
                (table("Waiting steps", &[&first, "What it waits for", "Since", "Until"], &rows))
            }
        }
    }
}

/// A text of the API, whose commands are in backticks.
pub(super) fn with_code(said: &str) -> Html {
    html! { bdi { (parts::with_code(&text::brief(&ansi::plain(said), 500))) } }
}

/// The words of a link to the page of an approval.
pub(super) fn to_approval(may_approve: bool) -> &'static str {
    if may_approve { "Approve or reject" } else { "Show the approval" }
}

#[cfg(test)]
mod tests {
    use super::{
        super::testing::{failed_at, step, words},
        *,
    };

    #[test]
    fn a_waiting_approval_has_its_button_and_steps_that_have_not_begun_are_left_out() {
        let waits = |step: &str, kind: &str, status: StepStatus, reason: &str| v1::WaitingReason {
            step: step.into(),
            kind: kind.into(),
            status: status.into(),
            reason: reason.into(),
            ..Default::default()
        };
        let steps = vec![
            waits("sign_off", "approval", StepStatus::Awaiting, "1 approval by <managers>"),
            waits("deploy", "task", StepStatus::Pending, "the end of sign_off"),
        ];
        let text = waiting(&Params::parse("id=r"), &ExplainRunResponse { waiting: steps, ..Default::default() }, true).into_string();
        assert!(text.contains("1 approval by &lt;managers&gt;") && text.contains("approval?id=r&amp;step=sign_off"), "{text}");
        assert!(!text.contains("deploy"), "{text}");
    }

    #[test]
    fn only_a_run_with_children_links_to_them() {
        let mut run = v1::Run { workflow: "release".into(), steps: vec![step("a", StepStatus::Running)], ..v1::Run::default() };
        let head = |run: &v1::Run| title(&Params::default(), run, &Family::default(), &Html::default());
        assert!(head(&run).source().contains(r#"href="workflow?name=release""#) && !words(&head(&run)).contains("child"));
        run.steps[0].child = Some(v1::ChildState::default());
        assert!(words(&head(&run)).contains("child runs"));
    }

    #[test]
    fn only_a_runbook_on_the_web_is_a_link() {
        let (params, run) = (Params::default(), failed_at("a", Vec::new()));
        let story = super::super::story::tests::story(&params, &run, None, &[]);
        let shown = |runbook| summary(&story, runbook, &Html::default()).into_string();
        assert!(shown("https://example.org/a").contains(r#"href="https://example.org/a""#));
        assert!(!shown("javascript:alert(1)").contains("href=\"javascript"));
    }
}
