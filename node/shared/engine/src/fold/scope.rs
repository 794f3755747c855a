//! The effect of events on the entry of a container, an item or a child run, and on an entry that
//! is reset.

use crate::{ChildState, Failure, Phase, RunStatus, ScopeState, StepState, StepStatus, Timestamp};

pub(super) fn started(state: &mut StepState, time: Timestamp, attempt: u32, total: u32) {
    running(state, time, attempt);
    state.scope = Some(ScopeState { phase: Phase::Forward, total, failure: None });
}

/// Once a container is being stopped, its own timeout does not count any more.
pub(super) fn phase_changed(state: &mut StepState, phase: Phase, failure: &Option<Failure>) {
    let scope = state.scope.get_or_insert_default();
    scope.phase = phase;
    if failure.is_some() {
        scope.failure.clone_from(failure);
    }
    if phase != Phase::Forward {
        state.step_deadline = None;
    }
}

/// Starts a new generation of the steps inside. The step itself has not ended, so its attempts and
/// failures are counted on.
pub(super) fn retried(state: &mut StepState, failure: &Failure, retry_at: Timestamp) {
    state.generation += 1;
    state.failures += 1;
    state.status = StepStatus::BackingOff;
    state.due = Some(retry_at);
    state.failure = Some(failure.clone());
    state.input = None;
    state.scope = None;
    state.child = None;
}

/// Resets an entry, but keeps the recorded outcomes, so that late reports can still be recognised.
pub(super) fn step_reopened(state: &mut StepState, generation: u32, epoch: u32, in_doubt: bool, keeps_child: bool, keeps_journal: bool) {
    let before = std::mem::take(state);
    *state =
        StepState { generation, epoch, attempt: before.attempt, worker: before.worker, outcomes: before.outcomes, ..StepState::default() };
    // A skip reopens the step, too. So this stays until the step begins again.
    state.unknown_result = before.unknown_result;
    if in_doubt {
        state.in_doubt = true;
        state.input = before.input;
        state.end_seq = before.end_seq;
    }
    if keeps_child {
        state.child = before.child;
    }
    if keeps_journal {
        (state.kept_generations, state.checkpoint) = (before.kept_generations + 1, before.checkpoint);
    }
}

/// Reopens an ended container. Its timeout starts again, and covers later tries, too.
pub(super) fn reopened(state: &mut StepState, time: Timestamp, step_deadline: Option<Timestamp>) {
    state.step_deadline = step_deadline;
    if step_deadline.is_some() {
        state.ready_at = Some(time);
    }
    state.status = StepStatus::Running;
    state.ended_at = None;
    state.output = None;
    state.failure = None;
    state.handled = false;
    state.skip = None;
    state.end_seq = 0;
    let scope = state.scope.get_or_insert_default();
    scope.phase = Phase::Forward;
    scope.failure = None;
}

pub(super) fn child_requested(state: &mut StepState, time: Timestamp, attempt: u32, child: ChildState) {
    running(state, time, attempt);
    state.child = Some(Box::new(child));
}

pub(super) fn child_ended(state: &mut StepState, status: RunStatus, failure: &Option<Failure>, unknown_result: bool) {
    state.unknown_result |= unknown_result;
    with_child(state, |child| child.ended = Some(status));
    if failure.is_some() {
        state.failure.clone_from(failure);
    }
    // A child run that was terminated has not undone its work.
    state.in_doubt |= status == RunStatus::Terminated;
}

pub(super) fn with_child(state: &mut StepState, change: impl FnOnce(&mut ChildState)) {
    if let Some(child) = &mut state.child {
        change(child);
    }
}

fn running(state: &mut StepState, time: Timestamp, attempt: u32) {
    state.status = StepStatus::Running;
    state.lease = None;
    state.due = None;
    state.attempt = attempt;
    state.started_at.get_or_insert(time);
}
