//! The states of the steps of a run, and how each of them looks.

use std::collections::{BTreeMap, BTreeSet};

use maud::Markup;
use quorus_proto::v1::{self, CompensationState, RunStatus, StepState, StepStatus};
use quorus_spec::text;

use super::Outline;
use crate::parts::{Tone, step_tone};

/// A run with all that its graph shows.
pub(crate) struct Progress<'r> {
    pub(super) run: &'r v1::Run,
    pub(super) outline: &'r Outline<'r>,
    states: BTreeMap<&'r str, &'r StepState>,
    /// The steps whose own compensation has succeeded.
    compensated: BTreeSet<&'r str>,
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

/// The colour, the icon and the words for a state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Look {
    pub(super) tone: Tone,
    pub(super) words: String,
}

impl Look {
    pub(super) fn of(state: &StepState, is_undone: bool) -> Self {
        let has_failures = state.scope.as_ref().is_some_and(|scope| scope.failed > 0);
        let (tone, words) = match state.status() {
            StepStatus::Failed if is_undone => (Tone::Bad, "failed, undone"),
            _ if is_undone => (Tone::Undone, "undone"),
            _ if state.compensation() == CompensationState::Running => (Tone::Undone, "being undone"),
            _ if state.compensation() == CompensationState::Incomplete => (Tone::Unsure, "not undone"),
            StepStatus::Succeeded if has_failures => (Tone::Unsure, "succeeded"),
            StepStatus::Awaiting if state.kind == "approval" => (Tone::Approval, "waits for approval"),
            StepStatus::Leased => (Tone::Busy, "running"),
            // The API calls each step of an ended run that never began cancelled.
            StepStatus::Cancelled if state.ready_at.is_none() => (Tone::Pending, "not executed"),
            // A guard never succeeds. It is stopped when the steps of its group have ended.
            StepStatus::Cancelled if state.role == "guard" => (Tone::Quiet, "stopped"),
            status => return Self { tone: step_tone(status), words: text::step_status(status).replace('_', " ") },
        };
        Self { tone, words: words.to_owned() }
    }
}

impl<'r> Progress<'r> {
    pub(crate) fn new(run: &'r v1::Run, outline: &'r Outline<'r>, compensated: BTreeSet<&'r str>) -> Self {
        let states = run.steps.iter().map(|state| (state.step.as_str(), state)).collect();
        Self { run, outline, states, compensated, contents: BTreeMap::new() }
    }

    /// Adds steps of an item that the run does not list.
    pub(crate) fn add(&mut self, steps: &'r [StepState]) {
        for step in steps {
            self.states.entry(&step.step).or_insert(step);
            self.compensated.extend(step.step.strip_suffix(":compensate").filter(|_| step.status() == StepStatus::Succeeded));
        }
    }

    /// `None` for an item, or a step in one, that has not begun or has ended well: the run does not list these.
    pub(crate) fn state(&self, path: &str) -> Option<&'r StepState> {
        self.states.get(path).copied()
    }

    /// The listed steps whose paths begin with a text.
    pub(super) fn beginning_with<'s>(&'s self, begin: &'s str) -> impl Iterator<Item = &'r StepState> + 's {
        let from = self.states.range::<str, _>((std::ops::Bound::Included(begin), std::ops::Bound::Unbounded));
        from.take_while(move |(path, _)| path.starts_with(begin)).map(|(_, state)| *state)
    }

    /// True if a step was undone: by its own compensation, by that of a container around it, or by those of the
    /// steps inside.
    pub(crate) fn is_undone(&self, state: &StepState) -> bool {
        let has_compensation = self.outline.planned(&state.step).is_some_and(|step| !step.compensation.is_empty());
        let is_in_item = state.step.contains('[');
        let covers = |container: &String| {
            self.compensated.contains(container.as_str())
                || (has_compensation && is_in_item && self.state(container).is_some_and(|container| self.is_undone_inside(container)))
        };
        let is_covered = || self.outline.around(&state.step).iter().any(covers);
        self.compensated.contains(state.step.as_str())
            || (state.status() == StepStatus::Succeeded && (is_covered() || self.is_undone_inside(state)))
    }

    /// True if the items of a loop that succeeded were undone later.
    pub(crate) fn has_undone_items(&self, state: &StepState) -> bool {
        self.is_undone(state) || self.is_undone_inside(state)
    }

    /// The run does not list the compensations in items once they have succeeded. But when it has stopped, it lists
    /// all steps whose effects remain.
    fn is_undone_inside(&self, container: &StepState) -> bool {
        let has_stopped = matches!(self.run.status(), RunStatus::Failed | RunStatus::Cancelled | RunStatus::NeedsAttention);
        let has_worked = container.scope.as_ref().is_some_and(|scope| scope.succeeded > 0);
        if !has_stopped || !has_worked || self.run.compensation() == CompensationState::Unspecified {
            return false;
        }
        let Some(planned) = self.outline.planned(&container.step) else { return false };
        let inside = self.outline.descendants(&planned.step);
        let undoable: BTreeSet<&str> = inside.iter().filter(|step| !step.compensation.is_empty()).map(|step| step.step.as_str()).collect();
        let remains = |path: &String| path.rsplit('.').next().is_some_and(|id| undoable.contains(id));
        let was_executed = |id: &&str| self.state(id).is_none() || self.compensated.contains(id);
        undoable.iter().any(was_executed) && !self.run.undone.iter().any(remains)
    }
}
