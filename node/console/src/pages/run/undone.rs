//! Sorts the steps of a run by what its rollback has done to them, for the sentence about the run.

use std::collections::BTreeSet;

use quorus_proto::v1::{self, CompensationState, RunStatus, StepState, StepStatus};

use super::rollback::Rollbacks;
use crate::{
    graph::{Rollback, has_begun, lists_remaining},
    pages::change::Effects,
};

/// Some steps, and the words for one of them and for several.
pub(super) type Clause<'r> = (Vec<&'r StepState>, &'static str, &'static str);

/// What was undone, and what was not although it has a compensation. A loop stands for its items.
pub(super) fn of_reversible<'r>(run: &'r v1::Run, effects: &Effects<'r>, rollbacks: &Rollbacks) -> [Clause<'r>; 8] {
    let steps = effects.reversible();
    let with = |wanted: &[Rollback]| steps.iter().copied().filter(|step| wanted.contains(&rollbacks.of(&step.step))).collect::<Vec<_>>();
    let in_items = run.steps.iter().filter(|step| step.step.contains('[') && step.step.ends_with(":compensate"));
    let is_under_way = run.compensation() == CompensationState::Running && run.ended_at.is_none();
    let remaining: BTreeSet<&str> = run.undone.iter().filter_map(|path| path.split('[').next()).collect();
    let remains = |step: &&StepState| match lists_remaining(run) {
        true => remaining.contains(step.step.as_str()),
        false => is_under_way || step.compensation() == CompensationState::Completed,
    };
    let untouched = with(&[Rollback::None]).into_iter().filter(|_| is_given_up(run)).filter(remains);
    // A compensation that was skipped is not tried again.
    let (due, kept) = untouched.partition(|step| is_under_way && step.compensation() == CompensationState::Unspecified);
    [
        (with(&[Rollback::Complete]), "was undone", "were undone"),
        (with(&[Rollback::Ended]), "was rolled back", "were rolled back"),
        (with(&[Rollback::Running]), "is being undone", "are being undone"),
        (with(&[Rollback::Failed]), "could not be undone", "could not be undone"),
        (with(&[Rollback::Partial, Rollback::Incomplete]), "was not fully undone", "were not fully undone"),
        (in_items.filter(|undo| undo.status() == StepStatus::Failed).collect(), "has failed", "have failed"),
        (due, "is still to be undone", "are still to be undone"),
        (kept, "was not undone", "were not undone"),
    ]
}

/// The steps without a compensation, if others have one. `cause` is the step that made the run fail.
pub(super) fn of_lasting<'r>(run: &v1::Run, effects: &Effects<'r>, cause: Option<&StepState>) -> [Clause<'r>; 2] {
    let has_turned_back = lists_remaining(run) || run.compensation() != CompensationState::Unspecified;
    let is_told = is_given_up(run) && has_turned_back && !effects.reversible().is_empty();
    let lasting = effects.lasting().into_iter().filter(|step| is_told && has_begun(step));
    let (done, mut doubted): (Vec<_>, Vec<_>) = lasting.partition(|step| step.status() == StepStatus::Succeeded);
    // This is true of nearly every failed command. The step's panel says it.
    doubted.retain(|step| cause.is_none_or(|cause| cause.step != step.step));
    [(done, "has no compensation", "have no compensation"), (doubted, "may have had an effect", "may have had an effect")]
}

/// True if the run has failed or was stopped. In other runs, effects are meant to remain.
fn is_given_up(run: &v1::Run) -> bool {
    run.status() != RunStatus::Succeeded && (run.failure.is_some() || run.stopped_by.is_some())
}
