//! How far each step of a run is undone.
//!
//! A run does not list the steps in items that have succeeded, nor their compensations. But each container and each item
//! tells how far the steps in it are undone.

use std::collections::{BTreeMap, BTreeSet};

use quorus_engine::{KindName, Phase, StepId};
use quorus_proto::v1::{self, CompensationState, RunStatus, StepState, StepStatus};

use super::{Outline, has_begun};

/// How far a step is undone. For a container or an item, this includes the steps in it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Rollback {
    /// No rollback has changed it.
    #[default]
    None,
    /// It is being undone.
    Running,
    /// Its compensation has failed, or was stopped.
    Failed,
    /// A restart undoes some of the steps in it, and keeps the others.
    Partial,
    /// The rollback of the steps in it has stopped, and effects remain.
    Incomplete,
    /// The rollback of the steps in it has ended. It is not known whether compensations were skipped.
    Ended,
    /// It is undone.
    Complete,
}

impl Rollback {
    /// What is said in place of "succeeded".
    pub fn words(self) -> Option<&'static str> {
        match self {
            Self::None => None,
            Self::Running => Some("being undone"),
            Self::Failed => Some("not undone"),
            Self::Partial => Some("partly undone"),
            Self::Incomplete => Some("not fully undone"),
            Self::Ended => Some("rolled back"),
            Self::Complete => Some("undone"),
        }
    }
}

/// The steps and items that a rollback has reached, by their paths. `unlisted` is as in [`States::new`].
pub fn rollbacks(run: &v1::Run, plan: &[v1::PlannedStep], unlisted: &[StepState]) -> BTreeMap<String, Rollback> {
    if !run.steps.iter().chain(unlisted).any(shows_rollback) {
        return BTreeMap::new();
    }
    let outline = Outline::new(plan);
    let states = States::new(run, &outline, unlisted);
    let all = states.beginning_with("").map(|state| (state, states.rollback(state)));
    all.filter(|(_, rollback)| *rollback != Rollback::None).map(|(state, rollback)| (state.step.clone(), rollback)).collect()
}

/// True if [`rollbacks`] needs the plan of this run. Without it, a step is not known to be in a container.
pub fn needs_plan(run: &v1::Run) -> bool {
    run.steps.iter().any(|step| step.scope.is_some()) && run.steps.iter().any(shows_rollback)
}

fn shows_rollback(state: &StepState) -> bool {
    [state.compensation(), compensation_inside(state)] != [CompensationState::Unspecified; 2]
        || (state.step.ends_with(":compensate") && has_begun(state))
}

/// The steps of a run, with what is needed to tell how far each is undone.
pub struct States<'r> {
    /// The run.
    pub run: &'r v1::Run,
    /// Its plan.
    pub outline: &'r Outline<'r>,
    states: BTreeMap<&'r str, &'r StepState>,
    /// The containers and items around the compensations that are active or have failed.
    undoing: BTreeSet<String>,
    /// The steps that have a compensation and are known to keep their effects, and the containers and items around them.
    remaining: BTreeSet<String>,
}

/// How far the steps in a container or an item with this status and this phase are undone.
pub fn scope_compensation(status: StepStatus, phase: &str) -> CompensationState {
    match Phase::from_name(phase) {
        Some(Phase::Compensated) => CompensationState::Completed,
        Some(Phase::Compensating) => CompensationState::Running,
        // After its success, a scope is stopped only while it is being undone.
        Some(Phase::Stopping) if status == StepStatus::Succeeded => CompensationState::Incomplete,
        _ => CompensationState::Unspecified,
    }
}

/// How far the steps in a container or an item are undone. Skipped compensations count as completed.
pub fn compensation_inside(state: &StepState) -> CompensationState {
    match &state.scope {
        _ if state.kind == KindName::Item => state.compensation(),
        Some(scope) => scope_compensation(state.status(), &scope.phase),
        None => CompensationState::Unspecified,
    }
}

/// True if a run has stopped without success. Only then does it list the steps whose effects remain.
pub fn lists_remaining(run: &v1::Run) -> bool {
    matches!(run.status(), RunStatus::Failed | RunStatus::Cancelled | RunStatus::Terminated | RunStatus::NeedsAttention)
}

impl<'r> States<'r> {
    /// `unlisted` has items, and steps in them, that the run may not list.
    pub fn new(run: &'r v1::Run, outline: &'r Outline<'r>, unlisted: &'r [StepState]) -> Self {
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
        Self { run, outline, states, undoing, remaining }
    }

    /// `None` for an item, or a step in one, that has not begun or has ended well, unless it is among the unlisted ones.
    pub fn state(&self, path: &str) -> Option<&'r StepState> {
        self.states.get(path).copied()
    }

    /// The known steps whose paths begin with a text.
    pub fn beginning_with<'s>(&'s self, begin: &'s str) -> impl Iterator<Item = &'r StepState> + 's {
        let from = self.states.range::<str, _>((std::ops::Bound::Included(begin), std::ops::Bound::Unbounded));
        from.take_while(move |(path, _)| path.starts_with(begin)).map(|(_, state)| *state)
    }

    /// What the compensation of the step itself has done. `None` if it has not begun, and `Rollback::None` if it was
    /// skipped.
    pub fn own_rollback(&self, path: &str) -> Option<Rollback> {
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
        match self.state(path).filter(|state| state.kind != KindName::Item)?.compensation() {
            CompensationState::Unspecified => None,
            CompensationState::Running => Some(Rollback::Running),
            CompensationState::Incomplete => Some(Rollback::Failed),
            CompensationState::Completed if self.remaining.contains(path) => Some(Rollback::None),
            CompensationState::Completed => Some(Rollback::Complete),
        }
    }

    /// How far a step or an item is undone: by its own compensation, by that of a container around it, or by those of
    /// the steps in it.
    pub fn rollback(&self, state: &StepState) -> Rollback {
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
