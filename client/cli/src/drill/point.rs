//! The places in a run at which a drill causes faults, and the kinds of faults.

use std::{fmt, ops::Range};

use quorus_engine::StepId;

/// One execution of a step. It has the same name in each run, although the ids of runs differ.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Execution {
    /// The steps that have led to its run, each followed by `/`. Empty in the run that the drill has started.
    pub(super) run: String,
    /// The step with its items, such as `hosts[2].patch`.
    pub(super) step: StepId,
    /// Counts the executions with this run and step, from 1.
    pub(super) nth: usize,
}

/// What in a task is recorded.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Part {
    /// Its success.
    End,
    /// A checkpoint. `nth` counts from 1.
    Checkpoint { nth: usize },
    /// The result of a step of a durable function. `nth` counts those with this name, from 1.
    Call { name: String, nth: usize },
}

/// The moment between an effect and its record.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Point {
    pub(super) execution: Execution,
    pub(super) part: Part,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// A step that may have an effect.
    Task,
    Gate,
    /// A step that waits for a time, a signal or an approval.
    Wait,
}

/// A point that a run has passed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Record {
    pub(super) point: Point,
    pub(super) kind: Kind,
    /// For a call: the entries that were added to the journal while it ran. The last one is its own.
    pub(super) entries: Range<usize>,
    /// True for `on_crash: fail`.
    pub(super) is_once: bool,
    /// True for a step of `finally`. Only the records of the clean run have it.
    pub(super) is_finally: bool,
    /// True if the step has a `compensate`.
    pub(super) has_compensation: bool,
    /// The lines that the effect has removed from the observation, or added to it. Only a survey has them.
    pub(super) changes: Vec<String>,
}

impl Record {
    pub(super) fn end_of(execution: Execution, kind: Kind) -> Self {
        let point = Point { execution, part: Part::End };
        Self { point, kind, entries: 0..0, is_once: false, is_finally: false, has_compensation: false, changes: Vec::new() }
    }

    /// True for two calls of a function that have run side by side.
    pub(super) fn overlaps(&self, other: &Self) -> bool {
        self.point.execution == other.point.execution && self.entries.start < other.entries.end && other.entries.start < self.entries.end
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    /// The worker is lost between the effect and its record.
    Repeat,
    /// The step fails for good without an effect, but the run can't know that.
    FailBefore,
    /// The step fails for good after its effect.
    FailAfter,
    /// The run is cancelled after the effect, and then the step succeeds.
    Cancel,
}

/// A fault at a point.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Strike {
    pub(super) fault: Fault,
    pub(super) record: Record,
}

impl Execution {
    pub(super) fn has_same_step(&self, other: &Self) -> bool {
        self.run == other.run && self.step == other.step
    }
}

impl Fault {
    pub(super) const ALL: [Self; 4] = [Self::Repeat, Self::FailBefore, Self::FailAfter, Self::Cancel];

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Repeat => "repeat",
            Self::FailBefore => "fail-before",
            Self::FailAfter => "fail-after",
            Self::Cancel => "cancel",
        }
    }
}

/// The name of a step in the table, without items.
pub(super) fn row_of_step(run: &str, step: &StepId) -> String {
    without_items(run, &step.as_str().split_once(":compensate").map_or_else(|| step.clone(), |(undone, _)| undone.into()))
}

fn without_items(run: &str, step: &StepId) -> String {
    let steps: Vec<StepId> = run.split_terminator('/').map(StepId::from).chain([step.clone()]).collect();
    steps.iter().map(StepId::planned).collect::<Vec<_>>().join("/")
}

fn numbered(name: &str, nth: usize) -> String {
    if nth == 1 { name.to_owned() } else { format!("{name}#{nth}") }
}

impl Point {
    pub(super) fn is_undo(&self) -> bool {
        self.execution.step.is_undoing()
    }

    /// The row of the task.
    pub(super) fn task_row(&self) -> String {
        row_of_step(&self.execution.run, &self.execution.step)
    }

    /// The row in the table. An undo is in the row of what it undoes.
    pub(super) fn row(&self) -> String {
        let Part::Call { name, .. } = &self.part else { return self.task_row() };
        match name.strip_prefix("undo ") {
            Some(undone) if self.is_undo() => format!("{}({})", self.task_row(), undone.strip_prefix("begin ").unwrap_or(undone)),
            _ if self.is_undo() => self.task_row(),
            _ => format!("{}({name})", self.task_row()),
        }
    }

    /// Points with the same origin are the same code, in several items or iterations.
    pub(super) fn origin(&self) -> (String, Part) {
        let part = match &self.part {
            Part::Call { name, .. } => Part::Call { name: name.clone(), nth: 1 },
            Part::Checkpoint { .. } => Part::Checkpoint { nth: 1 },
            Part::End => Part::End,
        };
        (without_items(&self.execution.run, &self.execution.step), part)
    }
}

impl fmt::Display for Point {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Execution { run, step, nth } = &self.execution;
        f.write_str(&numbered(&format!("{run}{step}"), *nth))?;
        match &self.part {
            Part::End => Ok(()),
            Part::Checkpoint { nth } => write!(f, "({})", numbered("checkpoint", *nth)),
            Part::Call { name, nth } => write!(f, "({})", numbered(name, *nth)),
        }
    }
}

impl fmt::Display for Strike {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.fault.name(), self.record.point)
    }
}
