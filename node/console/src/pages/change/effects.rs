//! Tells what a change will do to a run: which steps are stopped, undone and executed again.
//!
//! The engine decides that when the change is made, from entries of the run that the API does not show. So this module
//! repeats its rules for restarts and retries, with the engine's plan and the states of the API. A loop counts as one step.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use quorus_engine::{Plan, PlannedKind, PlannedStep, Role, SkipCause, StepId};
use quorus_language::has_effect;
use quorus_proto::v1::{self, CompensationState, StepState, StepStatus};

use crate::graph::{compensation_inside, has_begun};

/// A step of the plan with its state in the run.
#[derive(Clone, Copy)]
struct Step<'r> {
    plan: &'r Plan,
    planned: &'r PlannedStep,
    state: &'r StepState,
}

/// The work of a run. Without a plan, it has no steps.
pub(crate) struct Effects<'r> {
    plan: Option<&'r Plan>,
    /// The steps of the body that are not inside of a loop, by their index in the plan.
    steps: BTreeMap<usize, Step<'r>>,
}

/// What happens when a run continues after a retry or a restart.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Continuation {
    /// The steps that are undone first, in this order.
    pub(super) undone: Vec<String>,
    /// The steps that had begun, and are executed again.
    pub(super) again: Vec<String>,
    /// The steps that had not begun.
    pub(super) then: Vec<String>,
    /// The steps that keep their results.
    pub(super) kept: Vec<String>,
}

impl<'r> Effects<'r> {
    pub(crate) fn is_race(&self, step: &str) -> bool {
        self.plan.and_then(|plan| plan.step(&step.into())).is_some_and(PlannedStep::is_race)
    }

    pub(crate) fn new(plan: Option<&'r Plan>, run: &'r v1::Run) -> Self {
        let step = |state: &'r StepState| {
            let planned = plan?.step(&state.step.as_str().into()).filter(|planned| planned.role == Role::Body)?;
            Some((planned.index, Step { plan: plan?, planned, state }))
        };
        Self { plan, steps: run.steps.iter().filter_map(step).collect() }
    }

    pub(crate) fn has_plan(&self) -> bool {
        self.plan.is_some()
    }

    fn all(&self) -> impl DoubleEndedIterator<Item = Step<'r>> {
        self.steps.values().copied()
    }

    /// The step with this path, or the outermost loop that it is in.
    fn outermost(&self, path: &str) -> Option<Step<'r>> {
        self.steps.get(&self.plan?.index(&path.split('[').next()?.into())?).copied()
    }

    /// The steps that do work. A group is left out, because its steps are listed.
    fn working(&self) -> impl Iterator<Item = Step<'r>> {
        self.all().filter(|step| !step.is_group())
    }

    /// The steps that have begun and not ended.
    pub(super) fn active(&self) -> Vec<String> {
        names(self.working().map(|step| step.state).filter(|state| has_begun(state) && state.ended_at.is_none()))
    }

    /// The point of no return that the run has passed.
    pub(super) fn no_return(&self) -> Option<&'r str> {
        self.all().find(|step| step.planned.point_of_no_return && has_acted(step.state)).map(|step| step.state.step.as_str())
    }

    /// The steps that have acted and have a compensation, in the order in which they are undone.
    pub(crate) fn reversible(&self) -> Vec<&'r StepState> {
        self.in_undo_order(|_| true)
    }

    /// The steps that a compensation of the whole run undoes, in this order.
    pub(super) fn undoable(&self) -> Vec<String> {
        names(self.in_undo_order(|step| !is_undone(step.state)))
    }

    /// The steps that may have changed something, and have no compensation.
    pub(crate) fn lasting(&self) -> Vec<&'r StepState> {
        let is_lasting = |step: &Step<'_>| has_acted(step.state) && step.holds(has_effect) && !step.can_be_undone() && !step.is_replaced();
        self.working().filter(is_lasting).map(|step| step.state).collect()
    }

    fn in_undo_order(&self, is_wanted: impl Fn(&Step<'r>) -> bool) -> Vec<&'r StepState> {
        let steps = self.all().rev().filter(|step| is_wanted(step) && has_acted(step.state) && step.can_be_undone() && !step.is_replaced());
        let mut states: Vec<_> = steps.map(|step| step.state).collect();
        states.sort_by_key(|state| Reverse(state.ended_at.map_or((i64::MAX, 0), |time| (time.seconds, time.nanos))));
        states
    }

    /// What a retry does, or a restart from a step or an item.
    pub(super) fn continuation(&self, from: Option<&str>) -> Continuation {
        let Some(plan) = self.plan else { return Continuation::default() };
        let first = from.and_then(|from| self.outermost(from)).map(|step| step.planned.index);
        // The loop around an item continues. Only the item begins again.
        let in_loop = first.zip(from.filter(|from| from.contains('[')));
        let unhandled = |is_wanted: fn(&StepState) -> bool| {
            self.all().filter(move |step| is_wanted(step.state) && !self.is_handled(*step)).map(|step| step.planned.index)
        };
        let retried: BTreeSet<usize> = unhandled(stopped_short).chain(in_loop.map(|(container, _)| container)).collect();
        let anew = following(plan, &retried, unhandled(is_undone).chain(first.filter(|_| in_loop.is_none())).collect());

        let is_taken_back = |step: &Step<'_>| anew.contains(&step.planned.index) && !step.planned.point_of_no_return;
        let undone = names(self.in_undo_order(|step| is_taken_back(step) && !is_undone(step.state)));
        let mut told = Continuation { undone, ..Continuation::default() };
        for step in self.working() {
            let (index, state) = (step.planned.index, step.state);
            let id = state.step.clone();
            match in_loop {
                Some((container, item)) if container == index && !anew.contains(&index) => {
                    let is_item = StepId::from(item).as_item().is_some();
                    let name = if is_item { item.to_owned() } else { format!("{item} and the steps after it in its item") };
                    told.undone.extend(step.can_be_undone().then(|| name.clone()));
                    told.again.push(name);
                }
                // Its condition is evaluated again, and most likely has the same result.
                _ if state.skip_cause == SkipCause::If => {}
                _ if !has_begun(state) && (stopped_short(state) || state.ended_at.is_none() || anew.contains(&index)) => told.then.push(id),
                _ if anew.contains(&index) => told.again.push(id),
                _ if retried.contains(&index) && step.planned.kind.is_container() => {
                    told.again.push(format!("{id} (items that did not succeed)"));
                }
                _ if retried.contains(&index) => told.again.push(id),
                _ => told.kept.extend((state.status() == StepStatus::Succeeded).then_some(id)),
            }
        }
        told
    }

    /// The steps that need this one directly.
    pub(super) fn after(&self, path: &str) -> Vec<String> {
        let dependents = self.outermost(path).filter(|step| step.state.step == path).into_iter().flat_map(|step| &step.planned.dependents);
        names(dependents.filter_map(|index| self.steps.get(index)).map(|step| step.state))
    }

    /// True if `continue_on_error` has handled the failure of this step, or of a group around it.
    fn is_handled(&self, step: Step<'r>) -> bool {
        around(step.plan, step.planned).filter_map(|planned| self.steps.get(&planned.index)).any(|Step { planned, state, .. }| {
            let failure = state.failure.as_ref().filter(|_| state.status() == StepStatus::Failed);
            failure.is_some_and(|failure| planned.continue_on_error.matches(&failure.r#type))
        })
    }
}

impl Step<'_> {
    fn is_group(self) -> bool {
        matches!(self.planned.kind, PlannedKind::Group(_))
    }

    fn can_be_undone(self) -> bool {
        let has_compensation = |step: &PlannedStep| step.compensation.is_some() || step.compensates_child();
        if self.is_group() { has_compensation(self.planned) } else { self.holds(has_compensation) }
    }

    /// The compensation of a group replaces those of the steps in it.
    fn is_replaced(self) -> bool {
        around(self.plan, self.planned).skip(1).any(|group| group.compensation.is_some())
    }

    /// True if a test holds for the step, or for a step inside of it.
    fn holds(self, test: fn(&PlannedStep) -> bool) -> bool {
        test(self.planned) || self.planned.body.iter().any(|index| Step { planned: &self.plan.steps[*index], ..self }.holds(test))
    }
}

/// A step and the containers around it, innermost first.
fn around<'p>(plan: &'p Plan, step: &'p PlannedStep) -> impl Iterator<Item = &'p PlannedStep> {
    std::iter::successors(Some(step), move |step| step.parent.map(|index| &plan.steps[index]))
}

/// The steps that start from the beginning: those of `anew`, and all that depend on them or on those of `retried`.
fn following(plan: &Plan, retried: &BTreeSet<usize>, mut anew: BTreeSet<usize>) -> BTreeSet<usize> {
    let mut next: Vec<usize> = retried.union(&anew).copied().collect();
    while let Some(index) = next.pop() {
        let step = &plan.steps[index];
        let inside = if anew.contains(&index) { step.body.as_slice() } else { &[] };
        next.extend(around(plan, step).flat_map(|step| &step.dependents).chain(inside).filter(|later| anew.insert(**later)));
    }
    anew
}

fn has_acted(state: &StepState) -> bool {
    matches!(state.status(), StepStatus::Succeeded | StepStatus::Leased | StepStatus::Running) || state.in_doubt || state.scope.is_some()
}

/// For the engine, a step is also undone if its compensation was skipped.
fn is_undone(state: &StepState) -> bool {
    [state.compensation(), compensation_inside(state)].contains(&CompensationState::Completed)
}

/// True if the step did not reach its planned end because it or a step before it failed or was stopped.
fn stopped_short(state: &StepState) -> bool {
    matches!(state.status(), StepStatus::Failed | StepStatus::Cancelled)
}

pub(super) fn names<'r>(states: impl IntoIterator<Item = &'r StepState>) -> Vec<String> {
    states.into_iter().map(|state| state.step.clone()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pages::run::testing::{RELEASE, change, definition, held, phase};

    fn told(plan: &Continuation) -> [String; 4] {
        [&plan.undone, &plan.again, &plan.then, &plan.kept].map(|steps| steps.join(" "))
    }

    #[test]
    fn a_retry_repeats_only_what_failed_or_was_undone() {
        let (definition, mut run) = (definition(RELEASE), held());
        let retry = |run: &v1::Run| told(&Effects::new(Some(&definition.plan), run).continuation(None));
        assert_eq!(retry(&run), ["", "deploy", "announce", "build migrate hosts"]);
        change(&mut run, &["migrate", "deploy"], |step| step.set_compensation(CompensationState::Completed));
        change(&mut run, &["hosts", "switch"], |step| step.scope = phase("compensated"));
        assert_eq!(retry(&run), ["", "migrate hosts deploy", "announce", "build"]);
        assert!(Effects::new(Some(&definition.plan), &run).undoable().is_empty());
    }

    #[test]
    fn a_restart_undoes_the_later_steps_first() {
        let (definition, run) = (definition(RELEASE), held());
        let from = |step| told(&Effects::new(Some(&definition.plan), &run).continuation(Some(step)));
        assert_eq!(from("migrate"), ["deploy hosts migrate", "migrate hosts deploy", "announce", "build"]);
        assert_eq!(from("hosts[0]"), ["deploy hosts[0]", "hosts[0] deploy", "announce", "build migrate"]);
    }

    #[test]
    fn a_compensation_leaves_the_steps_that_have_none() {
        let (definition, run) = (definition(RELEASE), held());
        let effects = Effects::new(Some(&definition.plan), &run);
        assert_eq!((effects.undoable().join(" "), names(effects.lasting()).join(" ")), ("deploy hosts migrate".into(), "build".into()));
    }
}
