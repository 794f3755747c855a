//! The states of the steps of a run, and how each of them looks.

use std::collections::{BTreeMap, BTreeSet};

use maud::Markup;
use quorus_proto::v1::{self, CompensationState, RunStatus, StepState, StepStatus};
use quorus_spec::text;

use super::{Outline, is_loop};
use crate::parts::{Tone, step_tone};

const SUCCEEDED: &str = "succeeded";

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

/// How far the steps in a container are undone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Rollback {
    None,
    /// The run undoes its work, and does not tell whether it has come to these steps.
    Unknown,
    Running,
    /// The run has stopped. Effects remain, and it is not known that any was undone.
    Incomplete,
    /// The run has stopped. Some effects were undone, and others remain.
    Partial,
    Complete,
}

impl Rollback {
    /// What is shown in place of "succeeded".
    pub(crate) fn look(self) -> Option<(Tone, &'static str)> {
        match self {
            Self::None => None,
            Self::Unknown => Some((Tone::Unsure, "in rollback")),
            Self::Running => Some((Tone::Undone, "being undone")),
            Self::Incomplete => Some((Tone::Unsure, "not fully undone")),
            Self::Partial => Some((Tone::Unsure, "partly undone")),
            Self::Complete => Some((Tone::Undone, "undone")),
        }
    }

    /// The rollback of one item of a loop with this rollback.
    pub(crate) fn of_item(self, run: &v1::Run, item: &StepState) -> Self {
        let remains = |path: &String| path.strip_prefix(&item.step).is_some_and(|rest| rest.starts_with('.'));
        match self {
            Self::Partial if run.undone.iter().any(remains) => Self::Incomplete,
            Self::Partial => Self::Complete,
            Self::Running => Self::Unknown,
            other => other,
        }
    }
}

impl Look {
    /// The look of a container or an item, or of a step in a container.
    pub(super) fn within(state: &StepState, rollback: Rollback) -> Self {
        let has_succeeded = state.status() == StepStatus::Succeeded && state.compensation() == CompensationState::Unspecified;
        let look = rollback.look().filter(|_| has_succeeded);
        look.map_or_else(|| Self::of(state, false), |(tone, words)| Self { tone, words: words.to_owned() })
    }

    pub(super) fn of(state: &StepState, is_undone: bool) -> Self {
        let has_failures = state.scope.as_ref().is_some_and(|scope| scope.failed > 0);
        let (tone, words) = match state.status() {
            StepStatus::Failed if is_undone => (Tone::Bad, "failed, undone"),
            _ if is_undone => (Tone::Undone, "undone"),
            _ if state.compensation() == CompensationState::Running => (Tone::Undone, "being undone"),
            _ if state.compensation() == CompensationState::Incomplete => (Tone::Unsure, "not undone"),
            StepStatus::Succeeded if has_failures => (Tone::Unsure, SUCCEEDED),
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
    fn is_undone(&self, state: &StepState) -> bool {
        let has_compensation = self.outline.planned(&state.step).is_some_and(|step| !step.compensation.is_empty());
        let is_in_item = state.step.contains('[');
        let is_undone_inside = |container: &StepState| self.inside(container) == Rollback::Complete;
        let covers = |container: &String| {
            self.compensated.contains(container.as_str())
                || (has_compensation && is_in_item && self.state(container).is_some_and(is_undone_inside))
        };
        let is_covered = || self.outline.around(&state.step).iter().any(covers);
        self.compensated.contains(state.step.as_str())
            || (state.status() == StepStatus::Succeeded && (is_covered() || is_undone_inside(state)))
    }

    /// The tone and the words for each step and item that has succeeded, if a rollback changes them.
    pub(crate) fn in_place_of_success(&self) -> BTreeMap<String, (Tone, String)> {
        let mut of_loops = BTreeMap::new();
        let succeeded = self.states.values().filter(|state| state.status() == StepStatus::Succeeded);
        let changed = succeeded.filter_map(|state| {
            let look = match self.state(&state.parent).filter(|_| state.kind == "item") {
                Some(container) => {
                    let of_loop = *of_loops.entry(&container.step).or_insert_with(|| self.rollback(container));
                    Look::within(state, of_loop.of_item(self.run, state))
                }
                None => self.look(state),
            };
            (look.words != SUCCEEDED).then(|| (state.step.clone(), (look.tone, look.words)))
        });
        changed.collect()
    }

    pub(super) fn look(&self, state: &StepState) -> Look {
        if self.is_undone(state) { Look::of(state, true) } else { Look::within(state, self.rollback(state)) }
    }

    /// How far a step is undone. For a loop, this is about its items that have succeeded.
    pub(crate) fn rollback(&self, state: &StepState) -> Rollback {
        let is_being_undone = |state: &StepState| state.compensation() == CompensationState::Running;
        if self.is_undone(state) {
            Rollback::Complete
        } else if is_being_undone(state) || self.outline.around(&state.step).iter().filter_map(|path| self.state(path)).any(is_being_undone)
        {
            Rollback::Running
        } else {
            self.inside(state)
        }
    }

    /// The run does not list the compensations in items once they have succeeded. But when it has stopped, it lists
    /// all steps whose effects remain.
    fn inside(&self, container: &StepState) -> Rollback {
        let succeeded = container.scope.as_ref().map_or(0, |scope| scope.succeeded as usize);
        let Some(planned) = self.outline.planned(&container.step).filter(|_| succeeded > 0) else { return Rollback::None };
        let mut undoable = self.outline.descendants(&planned.step);
        undoable.retain(|step| !step.compensation.is_empty());
        let ids: BTreeSet<&str> = undoable.iter().map(|step| step.step.as_str()).collect();
        // The item that the container is in, with its dot.
        let item = container.step.strip_suffix(&planned.step).unwrap_or_default();
        let is_inside = |path: &str| path.starts_with(item) && path.rsplit('.').next().is_some_and(|id| ids.contains(id));
        let is_active = |state: &StepState| state.ready_at.is_some() && state.ended_at.is_none();
        if self.beginning_with(item).any(|state| is_active(state) && state.step.strip_suffix(":compensate").is_some_and(is_inside)) {
            return Rollback::Running;
        }
        let was_executed = |id: &&str| self.state(id).is_none() || self.compensated.contains(id);
        if self.run.compensation() == CompensationState::Unspecified || !ids.iter().any(was_executed) {
            return Rollback::None;
        }
        match self.run.status() {
            RunStatus::Failed | RunStatus::Cancelled | RunStatus::Terminated | RunStatus::NeedsAttention => {}
            _ if ids.iter().all(|id| self.compensated.contains(id)) => return Rollback::Complete,
            RunStatus::Compensating | RunStatus::Failing | RunStatus::Cancelling => return Rollback::Unknown,
            RunStatus::Unspecified | RunStatus::Queued | RunStatus::Running | RunStatus::Succeeded => return Rollback::None,
        }
        let remaining: Vec<&String> = self.run.undone.iter().filter(|path| is_inside(path)).collect();
        // An item may also lack an effect because a condition has skipped the step.
        let lacks_effects = is_loop(&planned.kind)
            && undoable.iter().any(|step| {
                let is_in_each_item = step.parent == planned.step && step.condition.is_empty();
                is_in_each_item && remaining.iter().filter(|path| path.rsplit('.').next() == Some(&step.step)).count() < succeeded
            });
        if remaining.is_empty() {
            Rollback::Complete
        } else if lacks_effects || self.compensated.iter().any(|path| is_inside(path)) {
            Rollback::Partial
        } else {
            Rollback::Incomplete
        }
    }
}
