//! The failures that a workflow tolerates. The status of their run does not show them.

use quorus_engine::{KindName, failed_step};
use quorus_proto::v1::{Run, RunStatus, StepState, StepStatus};
use quorus_text::{self as text, Reason};

use super::{Items, Settled, is_loop};

/// How many loops and steps are named, and how many items of each loop.
const NAMED_MAX: usize = 3;
/// Longest message of a failure, in characters.
const MESSAGE_MAX: usize = 160;

/// The loops that have succeeded although some of their items have failed.
pub fn tolerant_loops(run: &Run) -> impl Iterator<Item = &StepState> {
    let has_failures = |step: &StepState| step.scope.as_ref().is_some_and(|scope| scope.failed > 0);
    run.steps.iter().filter(move |step| step.status() == StepStatus::Succeeded && is_loop(&step.kind) && has_failures(step))
}

/// The run's own steps that have failed without failing it. In a run that fails, the API does not tell which these are.
pub fn tolerated_steps(run: &Run) -> impl Iterator<Item = &StepState> {
    let goes_on = run.failure.is_none() && matches!(run.status(), RunStatus::Succeeded | RunStatus::Running);
    run.steps.iter().filter(move |step| goes_on && step.status() == StepStatus::Failed && step.parent.is_empty() && step.role.is_empty())
}

/// Sentences about the tolerated failures of a run that has its steps.
pub fn tolerated(run: &Run) -> Vec<Reason> {
    let failed = |step: &StepState, words: &str| {
        let failure = step.failure.clone().unwrap_or_default();
        let message = failed_step(&failure.message).map_or(failure.message.as_str(), |(_, own)| own);
        let why = text::brief(format!("{}: {message}", failure.r#type).trim_end_matches([':', ' ']), MESSAGE_MAX);
        Reason::other(format!("{words}: {why}")).of_step(&step.step, step.item_name.clone())
    };
    let mut reasons = Vec::new();
    for step in tolerant_loops(run).take(NAMED_MAX) {
        let (scope, items) = (step.scope.clone().unwrap_or_default(), Items::of(run, step));
        let since = Some(items.settled()).filter(|settled| !settled.is_empty()).map(|settled| format!(" (since then: {settled})"));
        let (all, name) = (text::plural(scope.total as usize, "item"), text::named(&step.step, &step.item_name));
        let sum =
            Reason::other(format!("{} of {all} of {name} failed, which the workflow tolerates{}", scope.failed, since.unwrap_or_default()));
        let command =
            format!("quorus deadletters redrive {} --items{}", text::shell_word(&run.run_id), text::namespace_option(&run.namespace));
        let can_be_redriven = items.failed > 0 && run.ended_at.is_some() && !run.dry_run;
        reasons.push(if can_be_redriven { sum.advising(';', command, "executes failed items again") } else { sum });
        let is_open = |item: &&StepState| {
            item.kind == KindName::Item && item.parent == step.step && item.status() == StepStatus::Failed && Settled::of(item).is_none()
        };
        reasons.extend(run.steps.iter().filter(is_open).take(NAMED_MAX).map(|item| failed(item, "failed")));
    }
    reasons.extend(tolerated_steps(run).take(NAMED_MAX).map(|step| failed(step, "failed, which the workflow tolerates")));
    let more = [tolerant_loops(run).count(), tolerated_steps(run).count()].map(|count| count.saturating_sub(NAMED_MAX)).iter().sum();
    reasons.extend(
        (more > 0).then(|| Reason::other(format!("the workflow tolerates the failures of {}", text::plural(more, "further step")))),
    );
    reasons
}
