//! Finds the step that is to blame for each violated trial, and the remedy.
//!
//! An undo that does not work also violates the trials of all later steps. These must not be blamed.

use std::time::Duration;

use super::{
    judge::{Outcome, Violation},
    point::{Fault, Part, Record},
    trials::Trial,
};

/// A trial with its result.
#[derive(Debug)]
pub(super) struct Tried {
    pub(super) trial: Trial,
    pub(super) outcome: Outcome,
    /// True if the run has failed, and left nothing.
    pub(super) is_undone: bool,
    pub(super) records: Vec<Record>,
    /// How many of the records came before the loss of a worker in a function.
    pub(super) struck_at: usize,
    pub(super) took: Duration,
}

/// The questions about a step. Each is a column of the table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Question {
    Repeat,
    Undo,
    RepeatUndo,
}

#[derive(Debug)]
pub(super) struct Finding<'a> {
    pub(super) row: String,
    pub(super) question: Question,
    pub(super) remedy: &'static str,
    /// The first trial that shows it.
    pub(super) tried: &'a Tried,
    pub(super) violation: &'a Violation,
}

pub(super) const LEFT_OUT: &str = "left out by --only or --skip";

const KEY: &str = "Let the changed system recognise a repetition by the idempotency key, which is the same in each attempt: a command has \
    it in $QUORUS_IDEMPOTENCY_KEY, a function in its context, an `http` step sends it as `Idempotency-Key`, and an event has its `id`. \
    If the system can't, write `on_crash: fail`; for an `http` step also `retry: {max_attempts: 1}`.";
const KEY_OF_CALL: &str = "Give the call a key that is the same in each attempt, such as the task's idempotency key with the name of the \
    call. If the system knows no keys, write `on_crash: fail`.";
const OUTSIDE_OF_CALLS: &str = "The function has an effect outside of its steps, which each attempt repeats. Put it into a step.";
const ACCEPT_DONE: &str = "Let the step succeed if its work is done already, for example with `mkdir -p` or `expect: [2xx, 404]`. If it \
    can't know that, write `on_crash: fail`.";
const RETRY_AROUND: &str = "A `retry` around the step executes steps again with new idempotency keys. Give them a `compensate` that undoes \
    their first execution, or keys that are made from the input.";
const ADD_COMPENSATION: &str = "Give the step a `compensate`. If it can't be undone, mark it with `point_of_no_return: true`. If the \
    workflow needs no rollback, drill it with `--only repeat`.";
const ADD_UNDO: &str = "Call `add_undo` before the step. An undo that the step itself names covers only a step whose result was recorded.";
const SKIPPED: &str =
    "Its compensation was not executed. Check its `if`: a step that has failed has no output, but may have had its effect.";
const OTHER_RUN: &str = "The step is in another run, which was not undone. Give the step that starts this run `compensate_child: true`, \
    or a `compensate` of its own.";
const NO_EFFECT: &str = "The compensation also runs for a step that had no effect. Let it do nothing and succeed then, for example with \
    `rm -f` or `expect: [2xx, 404]`.";
const IN_DOUBT: &str = "A step that has failed has no output, but may have had its effect. Let the compensation find that by the input, \
    not by `self.output`.";
const PREVENTS: &str =
    "After its effect, an earlier step can't be undone. Give it a `compensate`, or mark it with `point_of_no_return: true`.";
const FINALLY: &str = "A step of `finally` runs after the rollback, and is never undone. Let --observe leave its effect out.";
const CONTAINER: &str = "The `compensate` of the group or loop around it replaces those of its steps. Let it undo this step, too.";
const RESTORE: &str = "Let the compensation restore the state. If it rightly leaves traces, such as a refund, judge it with --check.";
const REPAIR: &str = "Repair the compensation.";
const UNDO_ONCE: &str = "An undo is repeated like any task. Let it do nothing and succeed if the effect is gone, for example with `rm -f` \
    or `expect: [2xx, 404]`. Or let the system recognise its idempotency key.";

impl Tried {
    pub(super) fn left_out(trial: Trial) -> Self {
        Self {
            trial,
            outcome: Outcome::NotTried(LEFT_OUT.to_owned()),
            is_undone: false,
            records: Vec::new(),
            struck_at: 0,
            took: Duration::ZERO,
        }
    }

    pub(super) fn row(&self) -> String {
        self.trial.last().record.point.row()
    }

    pub(super) fn question(&self) -> Question {
        match self.trial.last() {
            strike if strike.record.point.is_undo() => Question::RepeatUndo,
            strike if strike.fault == Fault::Repeat => Question::Repeat,
            _ => Question::Undo,
        }
    }

    pub(super) fn has_undone(&self, row: &str) -> bool {
        self.records.iter().any(|record| record.point.is_undo() && record.point.row() == row)
    }

    /// The step whose compensation has failed after a failure or a cancellation.
    fn failed_undo(&self) -> Option<&String> {
        match &self.outcome {
            Outcome::Violated(Violation::UndoFailed { row, .. }) if self.question() == Question::Undo => Some(row),
            _ => None,
        }
    }

    /// What the repetition of a call has changed.
    fn repeated(&self) -> Option<&[String]> {
        if let (Outcome::Violated(Violation::Repeated { changes }), Question::Repeat) = (&self.outcome, self.question()) {
            Some(changes)
        } else {
            None
        }
    }

    /// True if the call of the other trial was recorded before this one's worker was lost, so that it was not repeated.
    fn has_spared(&self, other: &Self) -> bool {
        self.records.iter().take(self.struck_at).any(|record| record.point == other.trial.last().record.point)
    }

    /// What a failure or a cancellation has left. After `--check` it is empty, because traces differ in each trial.
    fn residue(&self) -> Option<&[String]> {
        match &self.outcome {
            _ if self.question() != Question::Undo => None,
            Outcome::Violated(Violation::Left { objection: Some(_), .. }) => Some(&[]),
            Outcome::Violated(Violation::Left { changes, .. } | Violation::Repeated { changes }) => Some(changes),
            _ => None,
        }
    }
}

/// The row that is to blame for a trial. `clean` has the records of the survey.
pub(super) fn culprit(tried: &Tried, all: &[Tried], clean: &[Record]) -> String {
    if let Some(undone) = tried.failed_undo() {
        // If the undo first fails after the effect of a later step, that effect is the cause.
        let same = || all.iter().filter(|other| other.failed_undo() == Some(undone));
        let first = same().next().filter(|first| first.trial.first.fault == Fault::FailAfter && same().all(|other| other.row() != *undone));
        let has_passed_before =
            |first: &&Tried| all.iter().any(|other| other.row() == first.row() && other.is_undone && other.has_undone(undone));
        return first.filter(has_passed_before).map_or_else(|| undone.clone(), Tried::row);
    }
    if let Some(changes) = tried.repeated() {
        // A lost worker also repeats the calls that run beside its call.
        let is_beside = |other: &&Tried| other.trial.last().record.overlaps(&tried.trial.last().record);
        let others: Vec<&Tried> =
            all.iter().filter(is_beside).filter(|other| other.has_spared(tried) && !tried.has_spared(other)).collect();
        let showing = |line: &String| others.iter().rfind(|other| other.repeated().is_some_and(|changes| changes.contains(line)));
        return changes
            .iter()
            .map(showing)
            .collect::<Option<Vec<_>>>()
            .and_then(|found| Some(found.first()?.row()))
            .unwrap_or_else(|| tried.row());
    }
    let Some(residue) = tried.residue() else { return tried.row() };
    // If something is left although no step had begun, a step of `finally` has left it.
    let is_always_left = all.iter().any(|other| {
        other.residue().is_some() && other.trial.first.fault == Fault::FailBefore && clean.first() == Some(&other.trial.first.record)
    });
    if let Some(record) =
        clean.iter().find(|record| is_always_left && record.is_finally && record.changes.iter().any(|line| line.starts_with('+')))
    {
        return record.point.row();
    }
    let same: Vec<&Tried> = all.iter().filter(|other| other.residue() == Some(residue)).collect();
    let suspects =
        || clean.iter().filter(|record| record.changes.iter().any(|line| residue.contains(line))).map(|record| record.point.row());
    let has_run = |row: &String| tried.records.iter().any(|record| record.point.row() == *row);
    let leaves_it_itself = |row: &String| same.iter().any(|other| other.row() == *row);
    let was_not_undone = |row: &String| has_run(row) && !tried.has_undone(row);
    let found = suspects().find(|row| leaves_it_itself(row) && same.iter().all(|other| !other.has_undone(row)));
    let found = found.or_else(|| suspects().find(leaves_it_itself)).or_else(|| suspects().find(was_not_undone));
    found.unwrap_or_else(|| same.first().unwrap_or(&tried).row())
}

/// One finding for each mistake.
pub(super) fn findings<'a>(all: &'a [Tried], clean: &[Record]) -> Vec<Finding<'a>> {
    let mut findings: Vec<Finding<'a>> = Vec::new();
    let blamed = all.iter().filter_map(|tried| match &tried.outcome {
        Outcome::Violated(violation) => Some((tried, violation, culprit(tried, all, clean))),
        _ => None,
    });
    // A step's own trials show its mistake best.
    let (own, others): (Vec<_>, Vec<_>) = blamed.partition(|(tried, _, row)| tried.row() == *row);
    for (is_own, (tried, violation, row)) in own.into_iter().map(|one| (true, one)).chain(others.into_iter().map(|one| (false, one))) {
        let (question, remedy) = (tried.question(), remedy(tried, violation, &row, all, clean));
        if !findings.iter().any(|other| {
            other.row == row && other.question == question && (other.remedy == remedy || other.violation == violation || !is_own)
        }) {
            findings.push(Finding { row, question, remedy, tried, violation });
        }
    }
    findings.sort_by_key(|finding| clean.iter().position(|record| record.point.row() == finding.row));
    findings
}

fn remedy(tried: &Tried, violation: &Violation, row: &str, all: &[Tried], clean: &[Record]) -> &'static str {
    let (strike, record) = (tried.trial.last(), clean.iter().find(|record| record.point.row() == row));
    let is_call = record.is_some_and(|record| matches!(record.point.part, Part::Call { .. }));
    let is_function = !is_call && clean.iter().any(|record| record.point.task_row() == row && record.point.row() != row);
    let own_fault = (tried.row() == row).then_some(strike.fault);
    let is_in_doubt = matches!(own_fault, Some(Fault::FailBefore | Fault::FailAfter));
    let shows_the_same = |fault: Fault| {
        all.iter().any(|other| {
            other.trial.then.is_none() && other.trial.first.fault == fault && other.row() == row && other.outcome == tried.outcome
        })
    };
    let (fails_after_effect, fails_after_success) = (shows_the_same(Fault::FailAfter), shows_the_same(Fault::Cancel));
    let is_effect = |record: &Record| !record.point.is_undo() && record.point.row() == row;
    let is_undo_of_container =
        |undo: &Record| undo.point.is_undo() && clean.iter().all(|record| record.point.task_row() != undo.point.task_row());
    let is_of_step = |line: &String| clean.iter().any(|record| is_effect(record) && record.changes.contains(line));
    match (tried.question(), violation) {
        (Question::RepeatUndo, _) => UNDO_ONCE,
        (Question::Repeat, Violation::Failed { .. }) => ACCEPT_DONE,
        (Question::Repeat, _) if is_call => KEY_OF_CALL,
        (Question::Repeat, _) if is_function => OUTSIDE_OF_CALLS,
        (Question::Repeat, _) => KEY,
        (Question::Undo, Violation::UndoFailed { row: undone, .. }) if undone != row => PREVENTS,
        (Question::Undo, Violation::UndoFailed { .. }) if is_in_doubt && !fails_after_success => {
            if fails_after_effect {
                IN_DOUBT
            } else {
                NO_EFFECT
            }
        }
        (Question::Undo, Violation::UndoFailed { .. } | Violation::Failed { .. }) => REPAIR,
        (Question::Undo, Violation::Repeated { .. }) => RETRY_AROUND,
        (Question::Undo, Violation::Left { changes, .. }) if tried.has_undone(row) => match own_fault {
            // In a loop, an earlier execution has had its effect.
            Some(Fault::FailBefore) if tried.records.iter().any(is_effect) && changes.iter().any(is_of_step) => RESTORE,
            Some(Fault::FailBefore) => NO_EFFECT,
            Some(Fault::FailAfter) if !fails_after_success => IN_DOUBT,
            _ => RESTORE,
        },
        (Question::Undo, Violation::Left { .. }) => match record {
            _ if is_call => ADD_UNDO,
            Some(record) if record.is_finally => FINALLY,
            _ if tried.records.iter().any(is_undo_of_container) => CONTAINER,
            Some(record) if own_fault.is_none() && !record.point.execution.run.is_empty() => OTHER_RUN,
            Some(record) if !record.has_compensation => ADD_COMPENSATION,
            _ => SKIPPED,
        },
    }
}
