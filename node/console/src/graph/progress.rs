//! The states of the steps of a run, and how far each of them is undone.
//!
//! A run does not list the steps in items that have succeeded, nor their compensations. But each container and each item
//! tells how far the steps in it are undone.

use std::collections::{BTreeMap, BTreeSet};

use maud::Markup;
use quorus_engine::StepId;
use quorus_node_request::wire::to_proto::scope_compensation;
use quorus_proto::v1::{self, CompensationState, RunStatus, StepState, StepStatus};

use super::{Look, Outline, Rollback, has_begun};

/// A run with all that its graph shows.
pub(crate) struct Progress<'r> {
    pub(super) run: &'r v1::Run,
    pub(super) outline: &'r Outline<'r>,
    states: BTreeMap<&'r str, &'r StepState>,
    /// The containers and items around the compensations that are active or have failed.
    undoing: BTreeSet<String>,
    /// The steps that have a compensation and are known to keep their effects, and the containers and items around them.
    remaining: BTreeSet<String>,
    /// What was read for the open loops and child runs, by the path of the step.
    pub(crate) contents: BTreeMap<&'r str, Content>,
}

/// What an open loop or child run shows.
pub(crate) enum Content {
    /// The first items of a loop.
    Items(Vec<StepState>),
    /// The boxes of a child run.
    Boxes(Markup),
    /// The reason why it could not be read.
    Missing(String),
}

/// How far the steps in a container or an item are undone. Skipped compensations count as completed.
pub(crate) fn compensation_inside(state: &StepState) -> CompensationState {
    match &state.scope {
        _ if state.kind == "item" => state.compensation(),
        Some(scope) => scope_compensation(state.status(), &scope.phase),
        None => CompensationState::Unspecified,
    }
}

/// True if a run has stopped without success. Only then does it list the steps whose effects remain.
pub(crate) fn lists_remaining(run: &v1::Run) -> bool {
    matches!(run.status(), RunStatus::Failed | RunStatus::Cancelled | RunStatus::Terminated | RunStatus::NeedsAttention)
}

impl<'r> Progress<'r> {
    /// `unlisted` has items, and steps in them, that the run may not list.
    pub(crate) fn new(run: &'r v1::Run, outline: &'r Outline<'r>, unlisted: &'r [StepState]) -> Self {
        let states = unlisted.iter().chain(&run.steps).map(|state| (state.step.as_str(), state)).collect();
        let is_unfinished = |state: &&StepState| state.step.ends_with(":compensate") && state.status() != StepStatus::Succeeded;
        let unfinished = run.steps.iter().filter(is_unfinished).filter(|state| has_begun(state));
        let undoing = unfinished.flat_map(|state| outline.around(&state.step)).collect();
        let remaining: Vec<&str> = if lists_remaining(run) {
            // A step without a compensation is listed if it may have had an effect.
            run.undone.iter().map(String::as_str).filter(|path| outline.compensations(path).is_some()).collect()
        } else {
            run.skipped_compensations.iter().map(String::as_str).collect()
        };
        let remaining = remaining.into_iter().flat_map(|path| outline.around(path).into_iter().chain([path.to_owned()])).collect();
        Self { run, outline, states, undoing, remaining, contents: BTreeMap::new() }
    }

    /// `None` for an item, or a step in one, that has not begun or has ended well, unless it is among the unlisted ones.
    pub(crate) fn state(&self, path: &str) -> Option<&'r StepState> {
        self.states.get(path).copied()
    }

    /// The known steps whose paths begin with a text.
    pub(crate) fn beginning_with<'s>(&'s self, begin: &'s str) -> impl Iterator<Item = &'r StepState> + 's {
        let from = self.states.range::<str, _>((std::ops::Bound::Included(begin), std::ops::Bound::Unbounded));
        from.take_while(move |(path, _)| path.starts_with(begin)).map(|(_, state)| *state)
    }

    pub(super) fn look(&self, state: &StepState) -> Look {
        Look::of(state, self.rollback(state))
    }

    /// What the compensation of the step itself has done. `None` if it has not begun, and `Rollback::None` if it was
    /// skipped.
    pub(super) fn own_rollback(&self, path: &str) -> Option<Rollback> {
        let undo = self.state(StepId::from(path).compensation().as_str());
        if let Some(undo) = undo.filter(|undo| has_begun(undo) || undo.status() == StepStatus::Skipped) {
            return Some(match undo.status() {
                StepStatus::Succeeded => Rollback::Complete,
                StepStatus::Skipped => Rollback::None,
                StepStatus::Failed | StepStatus::Cancelled => Rollback::Failed,
                _ => Rollback::Running,
            });
        }
        // The run does not list each compensation, for example not that of a child run.
        match self.state(path).filter(|state| state.kind != "item")?.compensation() {
            CompensationState::Unspecified => None,
            CompensationState::Running => Some(Rollback::Running),
            CompensationState::Incomplete => Some(Rollback::Failed),
            CompensationState::Completed if self.remaining.contains(path) => Some(Rollback::None),
            CompensationState::Completed => Some(Rollback::Complete),
        }
    }

    /// How far a step or an item is undone: by its own compensation, by that of a container around it, or by those of
    /// the steps in it.
    pub(crate) fn rollback(&self, state: &StepState) -> Rollback {
        let (path, has_succeeded) = (state.step.as_str(), state.status() == StepStatus::Succeeded);
        if path.ends_with(":compensate") {
            return Rollback::None;
        }
        let around = if has_succeeded || state.scope.is_some() { self.outline.around(path) } else { Vec::new() };
        if let Some(rollback) = self.own_rollback(path).or_else(|| around.iter().find_map(|outer| self.own_rollback(outer))) {
            return rollback;
        }
        let is_undone = |outer: &String| self.state(outer).map(compensation_inside) == Some(CompensationState::Completed);
        match compensation_inside(state) {
            CompensationState::Running if !lists_remaining(self.run) => Rollback::Running,
            CompensationState::Running | CompensationState::Incomplete => Rollback::Incomplete,
            CompensationState::Completed if self.remaining.contains(path) => Rollback::Incomplete,
            CompensationState::Completed => self.ended(path),
            CompensationState::Unspecified if !has_succeeded => Rollback::None,
            CompensationState::Unspecified if self.undoing.contains(path) => Rollback::Partial,
            CompensationState::Unspecified => {
                // In a long history, the compensation of a step in an item is not found.
                let is_unknown = path.contains('[') && self.outline.compensations(path).is_some() && !self.remaining.contains(path);
                if is_unknown && around.iter().any(is_undone) { self.ended(path) } else { Rollback::None }
            }
        }
    }

    /// The result of a rollback that has ended, and of which no remaining effect is known.
    fn ended(&self, path: &str) -> Rollback {
        let may_skip = self.outline.compensations(path).is_some_and(|compensations| compensations.are_conditional);
        let is_list_cut = !lists_remaining(self.run) && self.run.skipped_compensations_left_out > 0;
        if may_skip && is_list_cut { Rollback::Ended } else { Rollback::Complete }
    }
}
