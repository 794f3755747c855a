//! Decides which steps run again when a run goes forward again, and what is undone before that.
//!
//! Steps that failed, were stopped or were undone run again, and so do all steps that depend on
//! them. The dependent steps are undone first, as in a restart. The failed step itself is only
//! tried once more: its earlier work may still be in place, so it stays in doubt.
//!
//! Invariants: a step that depends on an unfinished step has not ended either, so no step ever
//! starts from a result that is about to change. A step starts from the beginning only after its
//! earlier work was undone. The exception is a step past a point of no return, because such a run
//! never goes back.

use std::collections::BTreeMap;

use super::super::{Decider, activate::Keeps, end::has_acted};
use crate::run::{Instance, ScopeId, States, Verdict, downstream, in_scope};
use crate::{EventKind, JournalKind, Phase, PlannedKind, RunStatus, SkipCause, StepId, StepState, StepStatus, Timestamp};

/// What happens to an entry when its scope goes forward again.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Continuation {
    Stays,
    /// The container is reopened, because something in it runs again.
    GoesOn,
    /// The step is tried again. If its earlier work is in doubt, it stays in doubt.
    Retried,
    /// The step or container starts from the beginning, after its earlier work was undone.
    Anew,
}

/// The started entries of a scope by position, and what happens to each.
type Continuations<'d> = BTreeMap<u32, (Instance<'d>, Continuation)>;

impl<'d> Decider<'_, 'd, '_> {
    /// Continues from what failed, was stopped or was undone. If other steps have to be undone for
    /// that, the run rewinds first.
    pub(super) fn go_forward(&mut self) {
        let head = self.draft.head();
        let (had_ended, notify) = (head.ended_at.is_some(), head.notify.clone());
        let takes_back = self.next_to_take_back(&None, None).is_some();
        let deadline = self.forward_deadline().filter(|_| !takes_back);
        self.push(EventKind::RunReopened { phase: Phase::Forward, deadline, notify });
        if takes_back {
            self.enter_run(Phase::Rewinding);
        }
        if had_ended {
            self.retake_slot();
        }
        if !takes_back {
            self.run_again(&None, None);
        }
    }

    /// The next entry that must be undone before anything runs again. The entry that ended last
    /// comes first, and a container is undone from the inside when the order reaches it. `from` is
    /// the step that the run restarts from, and `None` for a retry.
    pub(super) fn next_to_take_back(&self, scope: &ScopeId, from: Option<&StepId>) -> Option<Instance<'d>> {
        let mut ends = self.draft.index.undo_in(scope).peekable();
        ends.peek()?;
        let continuations = self.continuations(scope, from);
        ends.find_map(|position| match continuations.get(&position)? {
            (instance, Continuation::Anew) => Some(instance.clone()).filter(|instance| !self.is_past_no_return(instance)),
            // A container with its own compensation is undone as a whole.
            (instance, Continuation::GoesOn) if instance.item.is_none() && instance.step.compensation.is_some() => {
                Some(instance.clone()).filter(|instance| self.repeats_something(instance, from) && !self.is_past_no_return(instance))
            }
            (instance, Continuation::GoesOn) => self.next_to_take_back(&Some(instance.id.clone()), from),
            (_, Continuation::Stays | Continuation::Retried) => None,
        })
    }

    /// True if a step in the container did its work and will start from the beginning.
    fn repeats_something(&self, container: &Instance<'d>, from: Option<&StepId>) -> bool {
        self.continuations(&Some(container.id.clone()), from).values().any(|(instance, continuation)| match continuation {
            Continuation::Anew => {
                let state = self.draft.current(instance);
                state.is_some_and(|state| has_acted(state) && !self.draft.is_undone(&instance.id, state))
            }
            Continuation::GoesOn => self.repeats_something(instance, from),
            Continuation::Stays | Continuation::Retried => false,
        })
    }

    /// An entry that would run again, although it has an unknown result that was not undone.
    pub(super) fn unknown_to_repeat(&self, scope: &ScopeId) -> Option<StepId> {
        self.continuations(scope, None).into_values().find_map(|(instance, continuation)| match continuation {
            Continuation::Stays => None,
            Continuation::GoesOn => self.unknown_to_repeat(&Some(instance.id)),
            Continuation::Retried | Continuation::Anew => {
                let is_undone = self.draft.is_undone(&instance.id, self.draft.current(&instance)?);
                (!is_undone && self.has_unknown_result(&instance)).then_some(instance.id)
            }
        })
    }

    /// Why a retry can't keep the journal of a function that runs again. `is_anew` is true if the whole scope starts from the beginning.
    pub(super) fn objection_to_journals(&self, scope: &ScopeId, is_anew: bool) -> Option<String> {
        self.continuations(scope, None).into_values().find_map(|(instance, continuation)| {
            let (id, is_anew) = (&instance.id, is_anew || continuation == Continuation::Anew);
            if continuation == Continuation::Stays && !is_anew {
                return None;
            }
            if instance.item.is_some() || instance.step.kind.is_container() {
                return self.objection_to_journals(&Some(instance.id), is_anew);
            }
            let state = self.draft.current(&instance)?;
            let journal = state.journal.as_ref()?;
            let undoing = self.draft.entry(&id.compensation());
            if undoing.is_some_and(|undoing| undoing.epoch == state.generation && undoing.status != StepStatus::Pending) {
                Some(format!("the work of step {id} was undone"))
            } else if journal.is_tidying {
                Some(format!("step {id} has tidied up after a cancellation"))
            } else {
                is_anew.then(|| format!("step {id} has to start from the beginning, because steps before it run again"))
            }
        })
    }

    /// True for a step past a point of no return, and for a container with such a step.
    pub(super) fn is_past_no_return(&self, instance: &Instance<'d>) -> bool {
        let is_container = instance.item.is_some() || instance.step.kind.is_container();
        self.draft.entry(&instance.id).is_some_and(|state| state.no_return) || is_container && self.is_bound(&Some(instance.id.clone()))
    }

    /// Reopens all entries of a scope that run again: in plan order, containers before their
    /// content.
    pub(super) fn run_again(&mut self, scope: &ScopeId, from: Option<&StepId>) {
        for (instance, continuation) in self.continuations(scope, from).into_values() {
            match continuation {
                Continuation::Stays => {}
                Continuation::GoesOn => {
                    // The timeout of a container does not run while the run waits for its slot.
                    // `start_clocks` sets it later.
                    let step_deadline = self.new_deadline(&instance).filter(|_| !self.has_no_slot());
                    self.push(EventKind::ScopeReopened { step: instance.id.clone(), step_deadline });
                    self.run_again(&Some(instance.id), from);
                }
                Continuation::Retried => {
                    let journal = self.draft.head().keeps_journals && instance.step.kind.task().is_some();
                    self.reset(&instance, self.may_have_repaired_child(&instance), journal);
                }
                Continuation::Anew => self.reopen(&instance),
            }
        }
    }

    /// Starts the timeouts of the reopened containers, once the run has its slot again.
    pub(in super::super) fn start_clocks(&mut self, scope: &ScopeId) {
        let entries = self.entries(scope).into_iter();
        let running = entries.filter(|(_, state)| state.status == StepStatus::Running && state.scope.is_some());
        for instance in running.map(|(instance, _)| instance).collect::<Vec<_>>() {
            if let Some(deadline) = self.new_deadline(&instance) {
                self.push(EventKind::ScopeReopened { step: instance.id.clone(), step_deadline: Some(deadline) });
            }
            self.start_clocks(&Some(instance.id));
        }
    }

    /// When a reopened container times out, counted from now. `None` for an item: items have no
    /// timeout.
    fn new_deadline(&self, container: &Instance<'d>) -> Option<Timestamp> {
        let timeout = self.planned_timeout(container).ok()?.filter(|_| container.item.is_none());
        timeout.map(|timeout| self.context.now.plus(timeout))
    }

    fn continuations(&self, scope: &ScopeId, from: Option<&StepId>) -> Continuations<'d> {
        let entries = self.entries(scope).into_iter();
        let mut continuations: Continuations<'d> = entries
            .map(|(instance, state)| {
                let continuation = self.continuation(&instance, state, from);
                (instance.position(), (instance, continuation))
            })
            .collect();
        let mut again =
            continuations.values().filter(|(_, continuation)| *continuation != Continuation::Stays).map(|(instance, _)| instance);
        // These entries depend on a result that is about to change, so they start from the
        // beginning, however they ended. In a `repeat` each iteration depends on the one before;
        // the items of a `for_each` are independent.
        let after: Vec<u32> = match continuations.values().next() {
            Some((first, _)) if first.item.is_none() => {
                downstream(self.draft.run.plan(), again.map(|instance| instance.step)).into_iter().collect()
            }
            Some((first, _)) if matches!(first.step.kind, PlannedKind::Repeat(_)) => {
                let first = again.next().map_or(u32::MAX, Instance::position);
                continuations.keys().copied().filter(|position| *position > first).collect()
            }
            _ => Vec::new(),
        };
        for position in after {
            if let Some((_, continuation)) = continuations.get_mut(&position) {
                *continuation = Continuation::Anew;
            }
        }
        continuations
    }

    /// The started entries of a scope: its steps and its guard, or its items.
    fn entries(&self, scope: &ScopeId) -> Vec<(Instance<'d>, &StepState)> {
        let plan = self.draft.run.plan();
        let container = scope.as_ref().and_then(|id| Instance::of(plan, id));
        let known = |instance: Instance<'d>| {
            let state = self.draft.current(&instance)?;
            Some((instance, state))
        };
        if let Some(container) = container.as_ref().filter(|container| container.has_items()) {
            return (0..).map_while(|position| known(Instance::of(plan, &container.id.item(position))?)).collect();
        }
        let body = container.as_ref().map_or(&plan.body, |container| &container.step.body);
        let guard = container.as_ref().and_then(|container| match &container.step.kind {
            PlannedKind::Group(group) => group.guard,
            _ => None,
        });
        body.iter().chain(&guard).filter_map(|&index| known(Instance::of(plan, &in_scope(scope, &plan.steps[index]))?)).collect()
    }

    /// What happens to an entry, judged by its own state. `continuations` then adds the effect of
    /// the steps that it depends on.
    fn continuation(&self, instance: &Instance<'d>, state: &StepState, from: Option<&StepId>) -> Continuation {
        let is_container = instance.item.is_some() || instance.step.kind.is_container();
        // A step with a handled failure may have undone its own work. Its end is final, so it does
        // not run again.
        let was_undone = self.draft.is_undone(&instance.id, state) && !state.handled;
        if was_undone || from == Some(&instance.id) {
            Continuation::Anew
        } else if is_container && from.is_some_and(|from| self.is_around(instance, from)) {
            Continuation::GoesOn
        } else if !stopped_short(state) && !was_being_undone(state) || self.is_skipped_still(instance, state) {
            Continuation::Stays
        } else if !is_container {
            Continuation::Retried
        } else if state.scope.is_none() || self.is_used_up(instance) {
            Continuation::Anew
        } else {
            Continuation::GoesOn
        }
    }

    fn is_around(&self, container: &Instance<'d>, step: &StepId) -> bool {
        let outer = |id: &StepId| Instance::of(self.draft.run.plan(), id)?.scope;
        std::iter::successors(outer(step), outer).any(|scope| scope == container.id)
    }

    /// True if the step was skipped because of its dependencies and would be skipped again. It
    /// would not be if an operator has skipped the dependency since.
    fn is_skipped_still(&self, instance: &Instance<'d>, state: &StepState) -> bool {
        state.skip.is_some_and(|cause| self.verdict(instance) == Verdict::Skip(cause))
    }

    /// True if the last allowed iteration of a `repeat` succeeded. Such a `repeat` can only start
    /// from the beginning.
    fn is_used_up(&self, instance: &Instance<'d>) -> bool {
        let PlannedKind::Repeat(repeat) = &instance.step.kind else { return false };
        let last = repeat.max_iterations.checked_sub(1).filter(|_| instance.item.is_none());
        let last = last.and_then(|last| Instance::of(self.draft.run.plan(), &instance.id.item(last)));
        last.and_then(|last| self.draft.current(&last)).is_some_and(|state| state.status == StepStatus::Succeeded)
    }

    /// True if the step and each container around it stopped before their planned end, and would
    /// continue from where they are. False if one of them depends on something that runs again, or
    /// starts from the beginning.
    pub(super) fn goes_on_alone(&self, instance: &Instance<'d>) -> bool {
        let plan = self.draft.run.plan();
        let outer = |instance: &Instance<'d>| instance.scope.as_ref().and_then(|scope| Instance::of(plan, scope));
        std::iter::successors(Some(instance.clone()), outer).all(|instance| {
            let continuations = self.continuations(&instance.scope, None);
            let goes_on = continuations.get(&instance.position()).is_some_and(|(_, continuation)| *continuation != Continuation::Anew);
            goes_on && self.draft.current(&instance).is_some_and(stopped_short)
        })
    }

    /// Resets a step for a new generation. Earlier work that was not undone leaves the new
    /// generation in doubt: a later attempt never clears that.
    pub(in super::super) fn reopen(&mut self, instance: &Instance<'d>) {
        self.reset(instance, false, false);
    }

    /// True if the child run of a step has ended without success. Somebody may have repaired it since.
    fn may_have_repaired_child(&self, instance: &Instance<'d>) -> bool {
        let ended = self.draft.current(instance).and_then(|state| state.child.as_ref()?.ended);
        ended.is_some_and(|status| status != RunStatus::Succeeded)
    }

    fn reset(&mut self, instance: &Instance<'d>, child: bool, journal: bool) {
        let Some(state) = self.draft.current(instance) else { return };
        let is_work = !instance.undoes && instance.item.is_none() && !instance.step.kind.is_container();
        let in_doubt = is_work && (state.in_doubt || state.no_return) && !self.draft.is_undone(&instance.id, state);
        self.begin_anew(instance, state.generation + 1, state.epoch, Keeps { doubt: in_doubt, child, journal });
        if journal && self.journal_of(instance).is_some() {
            self.mark_journal(instance, JournalKind::Retry);
        }
    }

    /// Fails the run if one of its steps failed while the run needed attention. At that time the
    /// failure had no effect on the run.
    pub(super) fn fail_again(&mut self) {
        let plan = self.draft.run.plan();
        let failed = plan.body.iter().filter_map(|&index| {
            let id = &plan.steps[index].id;
            let state = self.draft.current(&Instance::of(plan, id)?)?;
            let failure = state.failure.clone().filter(|_| state.status == StepStatus::Failed && !state.handled)?;
            Some((id.clone(), failure))
        });
        let first = failed.into_iter().next();
        if let Some((id, failure)) = first
            && let Some(instance) = Instance::of(plan, &id)
        {
            self.failed(&instance, failure);
        }
    }
}

/// True if the entry did not reach its planned end, and the steps that depend on it can't continue.
fn stopped_short(state: &StepState) -> bool {
    match state.status {
        StepStatus::Failed => !state.handled,
        StepStatus::Cancelled => true,
        StepStatus::Skipped => matches!(state.skip, Some(SkipCause::Upstream | SkipCause::UpstreamFailure | SkipCause::RunOn)),
        StepStatus::Pending
        | StepStatus::Queued
        | StepStatus::Leased
        | StepStatus::Waiting
        | StepStatus::BackingOff
        | StepStatus::Succeeded
        | StepStatus::Running
        | StepStatus::Awaiting => false,
    }
}

/// True if the container succeeded, but a part of it may have been undone afterwards.
fn was_being_undone(state: &StepState) -> bool {
    let phase = state.scope.as_ref().map(|scope| scope.phase);
    state.status == StepStatus::Succeeded && matches!(phase, Some(Phase::Compensating | Phase::Stopping))
}
