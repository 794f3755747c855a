//! Compares two runs: their inputs, their outputs, and each of their steps. `values.rs` compares the values, and
//! `last_good.rs` finds the other run.
//!
//! Steps are matched by their paths, so items are matched by their positions. A run lists only the items that have not
//! succeeded. The others are compared by the counts and the output of their loop.
//!
//! Invariant: a value that can't be read is reported as not compared, and never as equal.

mod last_good;
#[cfg(test)]
mod tests;
mod values;

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use quorus_proto::v1::{PlannedStep, Run, StepState, StepStatus};
use quorus_text::{self as text, tree};
use serde::Serialize;

pub use self::{
    last_good::{LastGood, last_good},
    values::{Difference, Obstacle, Values},
};
use crate::states::{self, Rollback};

/// The longest failure of a step, in characters.
const FAILURE_MAX: usize = 200;
/// A step is slower if it takes twice as long as in the other run, and at least this much longer.
const SLOWER_BY_MS: u64 = 1000;

/// How a run differs from another one.
#[derive(Debug, Serialize)]
pub struct Comparison {
    /// The inputs of the runs.
    pub input: Values,
    /// The outputs of the runs.
    pub output: Values,
    /// The steps of the run in the order of its plan, then those that only the other run has.
    pub steps: Vec<Step>,
    /// Of the steps that differ, the one that ended first.
    pub first_difference: Option<String>,
    /// The same for the steps that differ in more than their outputs.
    pub first_other_result: Option<String>,
}

/// One step in both runs.
#[derive(Debug, Serialize)]
pub struct Step {
    /// Its path.
    pub step: String,
    /// The step in the run.
    pub run: Side,
    /// The step in the other run.
    pub other: Side,
    /// `None` if no difference is known. Durations don't count, and neither does a rollback.
    pub differs_in: Option<Aspect>,
    /// True if it took much longer than in the other run.
    pub slower: bool,
    /// Its outputs. They are compared only if it has the same status in both runs.
    pub output: Values,
}

/// What a step differs in.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Aspect {
    /// Its status, its failure, or the numbers of its items. Also if only one run has it.
    Result,
    /// Only its output.
    Output,
}

/// A step in one of the runs.
#[derive(Debug, Default, Serialize)]
pub struct Side {
    /// Its state in words.
    pub state: String,
    /// Its failure, or the numbers of its items. Can be empty.
    pub detail: String,
    /// The name of the item that it is or is in.
    pub item_name: String,
    /// `None` unless it has ended.
    pub duration_ms: Option<u64>,
    /// How far it is undone.
    #[serde(skip)]
    pub rollback: Rollback,
}

impl Side {
    /// The duration for people. Empty if there is none.
    pub fn took(&self) -> String {
        self.duration_ms.map(Duration::from_millis).map(text::span).unwrap_or_default()
    }
}

impl Step {
    /// Its path, with the name of its item.
    pub fn name(&self) -> String {
        text::named(&self.step, if self.run.item_name.is_empty() { &self.other.item_name } else { &self.run.item_name })
    }

    /// What differs, such as `output, slower`. Empty if nothing does.
    pub fn notes(&self) -> String {
        let aspect = self.differs_in.map(|aspect| if aspect == Aspect::Result { "result" } else { "output" });
        let unread = (!self.output.not_compared.is_empty()).then_some("not all compared");
        let notes: Vec<_> = [aspect, self.slower.then_some("slower"), unread].into_iter().flatten().collect();
        notes.join(", ")
    }
}

/// One of the runs.
struct Subject<'r> {
    run: &'r Run,
    states: BTreeMap<&'r str, &'r StepState>,
    rollbacks: BTreeMap<String, Rollback>,
}

impl<'r> Subject<'r> {
    fn new(run: &'r Run, plan: &[PlannedStep]) -> Self {
        let by_path = run.steps.iter().map(|state| (state.step.as_str(), state)).collect();
        Self { run, states: by_path, rollbacks: states::rollbacks(run, plan, &[]) }
    }

    /// The steps with their depths. The state of a step tells what its compensation has done.
    fn ordered(&self) -> Vec<(usize, &'r StepState)> {
        tree::ordered(&self.run.steps).into_iter().filter(|(_, state)| !state.step.ends_with(":compensate")).collect()
    }

    fn side(&self, path: &str) -> Side {
        let Some(state) = self.states.get(path) else { return Side { state: self.unlisted(path).to_owned(), ..Side::default() } };
        let rollback = self.rollbacks.get(path).copied().unwrap_or_default();
        let detail = match &state.scope {
            Some(scope) if states::is_loop(&state.kind) => format!("{} of {} done", scope.succeeded, scope.total),
            _ if state.status() == StepStatus::Succeeded => String::new(),
            _ => text::brief(&text::failure(state.failure.as_ref()), FAILURE_MAX),
        };
        let took = text::between(state.started_at.or(state.ready_at).as_ref(), state.ended_at.as_ref());
        let duration_ms = took.map(|took| took.as_millis() as u64);
        Side { state: states::of_step(state, rollback), detail, item_name: state.item_name.clone(), duration_ms, rollback }
    }

    /// The state of a step that the run does not list.
    fn unlisted(&self, path: &str) -> &'static str {
        let item = path
            .split_once('[')
            .and_then(|(container, rest)| Some((self.states.get(container)?, rest.split(']').next()?.parse::<u32>().ok()?)));
        match item {
            None => "not in this version",
            Some((container, position)) if container.scope.as_ref().is_none_or(|scope| position >= scope.started) => "not executed",
            Some(_) if self.run.item_steps_left_out > 0 => "not known",
            Some(_) => "no failure",
        }
    }
}

impl Comparison {
    /// Compares two runs that have their steps. A plan can be empty unless [`states::needs_plan`] is true.
    pub fn of(run: (&Run, &[PlannedStep]), other: (&Run, &[PlannedStep])) -> Self {
        let (run, other) = (Subject::new(run.0, run.1), Subject::new(other.0, other.1));
        let mut ordered = run.ordered();
        let own: BTreeSet<&str> = ordered.iter().map(|(_, state)| state.step.as_str()).collect();
        ordered.extend(other.ordered().into_iter().filter(|(_, state)| !own.contains(state.step.as_str())).map(|(_, state)| (0, state)));
        let steps: Vec<Step> = ordered.iter().map(|(_, state)| step(&state.step, &run, &other)).collect();
        // Within one millisecond, a cause comes before the steps that it cancelled, and a step before its container.
        let order = |at: &usize| {
            let (depth, state) = (ordered[*at].0, run.states.get(steps[*at].step.as_str()));
            let ended_at = state.and_then(|state| state.ended_at).map_or((i64::MAX, 0), |time| (time.seconds, time.nanos));
            let last_inner = at + ordered[at + 1..].iter().take_while(|(inner, _)| *inner > depth).count();
            (ended_at, state.is_some_and(|state| state.status() == StepStatus::Cancelled), last_inner, Reverse(depth))
        };
        let first = |is_wanted: fn(Option<Aspect>) -> bool| {
            (0..steps.len()).filter(|at| is_wanted(steps[*at].differs_in)).min_by_key(order).map(|at| steps[at].step.clone())
        };
        Self {
            input: Values::of(run.run.input.as_ref(), other.run.input.as_ref()),
            output: Values::of(run.run.output.as_ref(), other.run.output.as_ref()),
            first_difference: first(|aspect| aspect.is_some()),
            first_other_result: first(|aspect| aspect == Some(Aspect::Result)),
            steps,
        }
    }

    /// The steps to look at first, each with the words before its name and after it.
    pub fn findings(&self) -> Vec<(&'static str, &Step, String)> {
        let second = self.first_other_result.as_ref().filter(|_| self.first_other_result != self.first_difference);
        let wanted =
            [("The first step that differs is", self.first_difference.as_ref()), ("The first step with another result is", second)];
        let finding = |(words, path): (&'static str, Option<&String>)| {
            let step = self.steps.iter().find(|step| Some(&step.step) == path)?;
            let (run, other) = (&step.run, &step.other);
            let how = match step.differs_in {
                Some(Aspect::Output) => "it has another output".to_owned(),
                _ if run.state == other.state && run.detail == other.detail => "its failure begins alike, and ends otherwise".to_owned(),
                _ if run.state == other.state => format!("{} here, {} in the other run", run.detail, other.detail),
                _ => format!("{} here, {} in the other run", run.state, other.state),
            };
            Some((words, step, how))
        };
        wanted.into_iter().filter_map(finding).collect()
    }

    /// Why some values were not compared.
    pub fn obstacles(&self) -> BTreeSet<Obstacle> {
        let all = [&self.input, &self.output].into_iter().chain(self.steps.iter().map(|step| &step.output));
        all.flat_map(|values| values.not_compared.iter().copied()).collect()
    }
}

fn step(path: &str, run: &Subject<'_>, other: &Subject<'_>) -> Step {
    let both = run.states.get(path).zip(other.states.get(path)).filter(|(run, other)| run.status == other.status);
    let output = both.map(|(run, other)| Values::of(run.output.as_ref(), other.output.as_ref())).unwrap_or_default();
    let (run, other) = (run.side(path), other.side(path));
    // The details have only the beginning of a failure.
    let failure = |state: &StepState| text::failure(state.failure.as_ref());
    let fails_otherwise = |(run, other): (&&StepState, &&StepState)| {
        run.status() == StepStatus::Failed && run.scope.is_none() && failure(run) != failure(other)
    };
    let differs_in = if both.is_none_or(fails_otherwise) || run.detail != other.detail {
        Some(Aspect::Result)
    } else {
        output.differ().then_some(Aspect::Output)
    };
    let slower = run.duration_ms.zip(other.duration_ms).is_some_and(|(run, other)| run >= other + other.max(SLOWER_BY_MS));
    Step { step: path.to_owned(), run, other, differs_in, slower, output }
}
