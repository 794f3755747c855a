//! Compares observations, and judges one trial.

use std::{collections::BTreeMap, time::Duration};

use quorus_sdk::v1;
use similar::{ChangeTag, TextDiff};

use super::{
    point::{Fault, Part, Record},
    trials::Trial,
};
use crate::output::text;

/// How a run has ended.
#[derive(Clone, Debug)]
pub(super) enum End {
    Succeeded,
    /// It has failed or was cancelled, and all compensations have succeeded.
    Failed(v1::Failure),
    /// It waits for a person, because it has passed a point of no return.
    NoReturn(v1::Failure),
    /// The compensation of this step has failed for good.
    UndoFailed {
        row: String,
        failure: v1::Failure,
    },
    /// The drill has given the run up, for this reason.
    Stuck(String),
}

/// What has happened in a run.
#[derive(Debug)]
pub(super) struct Ran {
    pub(super) end: End,
    pub(super) records: Vec<Record>,
    /// True if all its faults have happened.
    pub(super) has_struck: bool,
    /// True if the drill has kept a step with `on_crash: fail` from being executed again.
    pub(super) has_refused: bool,
    /// True if the cancellation has not reached its step.
    pub(super) was_unreached: bool,
    /// How many of the records came before the loss of a worker in a function.
    pub(super) struck_at: usize,
    /// See [`without_ids`].
    pub(super) ids: BTreeMap<String, String>,
    pub(super) took: Duration,
}

/// What the clean runs have shown.
#[derive(Debug, Default)]
pub(super) struct Clean {
    pub(super) before: String,
    pub(super) after: String,
    pub(super) has_check: bool,
    pub(super) records: Vec<Record>,
}

/// The test systems after a trial.
#[derive(Debug)]
pub(super) struct State {
    pub(super) observation: String,
    /// Set if there is a `--check`: what that has against the state.
    pub(super) check: Option<Option<String>>,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) enum Outcome {
    Passed,
    /// The trial can't show anything, for this reason.
    NotTried(String),
    /// The trial should have shown something, but did not, for this reason.
    Unknown(String),
    Violated(Violation),
}

#[derive(Clone, Debug, PartialEq)]
pub(super) enum Violation {
    /// The state is not that after the clean run.
    Repeated { changes: Vec<String> },
    /// The state is not that before the run.
    Left { changes: Vec<String>, objection: Option<String> },
    /// The repetition has made the run fail.
    Failed { failure: String },
    /// The compensation of this step has failed.
    UndoFailed { row: String, failure: String },
}

impl Outcome {
    pub(super) fn name(&self) -> &'static str {
        match self {
            Self::Passed => "passed",
            Self::NotTried(_) => "not tried",
            Self::Unknown(_) => "unknown",
            Self::Violated(_) => "violated",
        }
    }
}

/// Replaces the ids that differ in each run.
pub(super) fn without_ids(observation: &str, ids: &BTreeMap<String, String>) -> String {
    let mut ids: Vec<_> = ids.iter().collect();
    // The id of a child run may contain that of its parent.
    ids.sort_by_key(|(id, _)| std::cmp::Reverse(id.len()));
    // A short id, which a workflow has chosen, could be a part of any text.
    let is_random = |id: &str| id.len() >= 16;
    ids.into_iter().filter(|(id, _)| is_random(id)).fold(observation.to_owned(), |text, (id, name)| text.replace(id, name))
}

/// The lines that differ, each after `- ` or `+ `.
pub(super) fn changes(old: &str, new: &str) -> Vec<String> {
    let diff = TextDiff::configure().timeout(Duration::from_secs(1)).diff_lines(old, new);
    let line = |change: similar::Change<&str>| match change.tag() {
        ChangeTag::Equal => None,
        tag => Some(format!("{tag} {}", change.value().trim_end_matches(['\r', '\n']))),
    };
    diff.iter_all_changes().filter_map(line).collect()
}

fn sorted(text: &str) -> Vec<&str> {
    let mut lines: Vec<&str> = text.lines().collect();
    lines.sort_unstable();
    lines
}

/// Why two observations that should be equal prove nothing. `None` if they are equal.
pub(super) fn instability(what: &str, first: &str, second: &str) -> Option<String> {
    let remedy = if sorted(first) == sorted(second) {
        "let --observe sort its lines"
    } else {
        "let --observe leave out times and generated ids, and --reset restore all that it prints"
    };
    (first != second).then(|| format!("{what}; {remedy}\n{}", shown(&changes(first, second))))
}

/// Changes as lines for people. Of many lines, the first of each sign are shown. Of long lines, the part at which they begin to differ.
pub(super) fn shown(changes: &[String]) -> String {
    const LINES_OF_A_SIGN: usize = 10;
    const CHARS_MAX: usize = 200;
    let [old, new] = ['-', '+'].map(|sign| changes.iter().filter(|line| line.starts_with(sign)).take(LINES_OF_A_SIGN).collect::<Vec<_>>());
    let part = |lines: &[&String], others: &[&String], at: usize| {
        let (sign, text) = lines[at].split_at(2);
        let same = others.get(at).map_or(0, |other| text.chars().zip(other[2..].chars()).take_while(|(own, other)| own == other).count());
        let skipped = if same > CHARS_MAX / 2 { same - CHARS_MAX / 4 } else { 0 };
        let rest: String = text.chars().skip(skipped).collect();
        format!("{sign}{}{}", if skipped > 0 { "…" } else { "" }, text::cut(&rest, CHARS_MAX))
    };
    let mut lines: Vec<String> =
        (0..old.len()).map(|at| part(&old, &new, at)).chain((0..new.len()).map(|at| part(&new, &old, at))).collect();
    if changes.len() > lines.len() {
        lines.push(format!("… and {} more lines", changes.len() - lines.len()));
    }
    lines.join("\n")
}

/// Why a clean run is none. `None` if it has succeeded.
pub(super) fn unclean(end: &End) -> Option<String> {
    match end {
        End::Succeeded => None,
        End::Failed(failure) | End::NoReturn(failure) => {
            Some(format!("the run without a fault has failed: {}", text::failure(Some(failure))))
        }
        End::UndoFailed { row, failure } => {
            Some(format!("the run without a fault has failed, and so has the undo of `{row}`: {}", text::failure(Some(failure))))
        }
        End::Stuck(why) => Some(why.clone()),
    }
}

pub(super) fn trial(trial: &Trial, ran: &Ran, state: Result<State, String>, clean: &Clean) -> Outcome {
    let not_tried = |why: &str| Outcome::NotTried(why.to_owned());
    let is_repetition = trial.first.fault == Fault::Repeat;
    match &ran.end {
        End::Stuck(why) => return Outcome::Unknown(why.clone()),
        End::Succeeded if !ran.has_struck => return not_tried("this run took another way than the clean one"),
        _ if !ran.has_struck && trial.then.is_some() => return not_tried("this run took another way than the earlier one"),
        End::Failed(failure) | End::NoReturn(failure) | End::UndoFailed { failure, .. } if !ran.has_struck => {
            return Outcome::Unknown(format!("the run has failed before the fault: {}", text::failure(Some(failure))));
        }
        _ if ran.was_unreached => return not_tried("a cancellation does not reach it, as with `on_parent_close: abandon`"),
        _ if ran.has_refused => return not_tried("a `retry` would have repeated a step with `on_crash: fail`"),
        End::Failed(failure) | End::NoReturn(failure) | End::UndoFailed { failure, .. } if is_repetition => {
            return Outcome::Violated(Violation::Failed { failure: text::failure(Some(failure)) });
        }
        End::UndoFailed { row, failure } => {
            return Outcome::Violated(Violation::UndoFailed { row: row.clone(), failure: text::failure(Some(failure)) });
        }
        End::NoReturn(_) => return not_tried("the run has passed its point of no return, and waits for a person"),
        End::Succeeded if !is_repetition && !has_made_up(trial, ran, clean) => return not_tried("the workflow goes on without this step"),
        End::Succeeded | End::Failed(_) => {}
    }
    let State { observation, check } = match state {
        Ok(state) => state,
        Err(why) => return Outcome::Unknown(why),
    };
    let has_succeeded = matches!(ran.end, End::Succeeded);
    let expected = if has_succeeded { &clean.after } else { &clean.before };
    let changes = changes(expected, &observation);
    match check.filter(|_| !has_succeeded) {
        Some(None) => Outcome::Passed,
        Some(objection) => Outcome::Violated(Violation::Left { changes, objection }),
        None if changes.is_empty() => Outcome::Passed,
        None if sorted(expected) == sorted(&observation) => {
            Outcome::Unknown("the observation has its lines in another order; let --observe sort them".to_owned())
        }
        None if has_succeeded => Outcome::Violated(Violation::Repeated { changes }),
        None => Outcome::Violated(Violation::Left { changes, objection: None }),
    }
}

/// True if a `retry` around the step has executed it again after its failure.
fn has_made_up(trial: &Trial, ran: &Ran, clean: &Clean) -> bool {
    let execution = &trial.first.record.point.execution;
    let is_end = |record: &&Record| record.point.execution.has_same_step(execution) && record.point.part == Part::End;
    let ends = |records: &[Record]| records.iter().filter(is_end).count();
    trial.first.fault != Fault::Cancel && ends(&ran.records) >= ends(&clean.records)
}
