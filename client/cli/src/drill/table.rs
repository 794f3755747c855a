//! The table of a drill: for each step, whether it is safe to repeat, is undone, and its undo is safe to repeat.

use std::collections::BTreeSet;

use super::{
    findings::{self, Finding, LEFT_OUT, Question, Tried},
    judge::Outcome,
    point::{Kind, Part, Record},
    sequence::Results,
    trials::Planned,
};

pub(super) const QUESTIONS: [Question; 3] = [Question::Repeat, Question::Undo, Question::RepeatUndo];
pub(super) const YES: &str = "yes";
pub(super) const NO: &str = "no";
pub(super) const UNSEEN: &str = "no effect seen";
pub(super) const NOT_TRIED: &str = "not tried";

pub(super) struct Row {
    pub(super) step: String,
    /// For each of [`QUESTIONS`]. Empty if it does not apply.
    pub(super) answers: [String; 3],
    pub(super) notes: Vec<String>,
}

/// What a drill knows of one step.
struct Step<'a> {
    name: &'a str,
    results: &'a Results,
    planned: Option<&'a Planned>,
    /// Those of the clean run. A function also has those of its calls.
    records: Vec<&'a Record>,
}

/// The steps in the order of the clean run, and then the others. None without a clean run.
pub(super) fn rows(steps: &[Planned], results: &Results, findings: &[Finding<'_>]) -> Vec<Row> {
    let clean = &results.clean.records;
    let executed = clean.iter().flat_map(|record| [record.point.task_row(), record.point.row()]);
    let others = results.tried.iter().map(Tried::row).chain(findings.iter().map(|finding| finding.row.clone()));
    let mut seen = BTreeSet::new();
    let names = executed.chain(others).chain(steps.iter().map(|step| step.row.clone()));
    let row = |name: String| {
        let is_own = |record: &&Record| !record.point.is_undo() && (record.point.row() == name || record.point.task_row() == name);
        let planned = steps.iter().find(|planned| planned.row == name);
        Step { name: &name, results, planned, records: clean.iter().filter(is_own).collect() }.row(findings)
    };
    names.filter(|name| !clean.is_empty() && seen.insert(name.clone())).map(row).collect()
}

impl Step<'_> {
    fn row(&self, findings: &[Finding<'_>]) -> Row {
        let (all, mut notes) = (&self.results.tried, Vec::new());
        let answers = QUESTIONS.map(|question| {
            let tried: Vec<&Tried> = all.iter().filter(|tried| tried.row() == self.name && tried.question() == question).collect();
            notes.extend(
                tried.iter().filter_map(|tried| if let Outcome::NotTried(why) = &tried.outcome { Some(why.clone()) } else { None }),
            );
            if findings.iter().any(|finding| finding.row == self.name && finding.question == question) {
                return NO.to_owned();
            }
            if let Some(violated) = tried.iter().find(|tried| matches!(tried.outcome, Outcome::Violated(_))) {
                return format!("see {}", findings::culprit(violated, all, &self.results.clean.records));
            }
            let (answer, note) = self.answer(question, &tried);
            notes.extend((!note.is_empty()).then(|| note.to_owned()));
            answer.to_owned()
        });
        notes.extend(self.samples());
        let mut seen = BTreeSet::new();
        notes.retain(|note| seen.insert(note.clone()));
        Row { step: self.name.to_owned(), answers, notes }
    }

    /// The answer and its note, if no trial was violated.
    fn answer(&self, question: Question, tried: &[&Tried]) -> (&'static str, &'static str) {
        let of_trials = || self.results.tried.iter().flat_map(|tried| &tried.records).filter(|record| record.point.row() == self.name);
        let undos: Vec<&Record> = of_trials().filter(|record| record.point.is_undo() && record.kind == Kind::Task).collect();
        let is_seen = self.records.iter().copied().chain(of_trials()).any(|record| !record.changes.is_empty());
        // A group or a loop has a row only for its own compensation.
        let is_container = self.records.is_empty() && self.planned.is_none();
        let has_passed = tried.iter().any(|tried| tried.outcome == Outcome::Passed);
        let is_function = self.records.iter().any(|record| record.point.row() != self.name);
        match question {
            _ if tried.iter().any(|tried| matches!(tried.outcome, Outcome::Unknown(_))) => ("unknown", ""),
            _ if self.records.iter().any(|record| record.kind == Kind::Wait) => ("", "only waits"),
            _ if self.planned.is_some_and(|planned| planned.only_reads) && !is_seen => ("", "has no effect"),
            Question::Undo if has_passed && is_seen && self.results.clean.has_check && undos.is_empty() && !is_function => {
                (UNSEEN, "--check passes without an undo of its own")
            }
            _ if has_passed => (if is_seen || is_container { YES } else { UNSEEN }, ""),
            _ if !tried.is_empty() => (NOT_TRIED, ""),
            Question::RepeatUndo if undos.is_empty() => ("", ""),
            Question::RepeatUndo if undos.iter().any(|undo| undo.is_once) => (NOT_TRIED, "its undo has `on_crash: fail`"),
            Question::RepeatUndo => (NOT_TRIED, "no trial with its undo has passed"),
            _ if is_container => ("", ""),
            Question::Undo if self.records.is_empty() && of_trials().next().is_some() => ("", "runs only after a failure"),
            _ if self.records.is_empty() => (NOT_TRIED, "the clean run does not execute it, or it fails there"),
            Question::Repeat if self.records.iter().any(|record| record.is_once) => match self.planned {
                Some(planned) if planned.is_retried_call => (NOT_TRIED, "`on_crash: fail`, but its `retry` repeats it after a timeout"),
                _ => (NOT_TRIED, "never repeated: `on_crash: fail`"),
            },
            Question::Undo if self.planned.is_some_and(|planned| !planned.is_body) => ("", ""),
            _ => (NOT_TRIED, "the drill has ended early"),
        }
    }

    /// Says how many of its executions and checkpoints were tried, unless all were.
    fn samples(&self) -> Vec<String> {
        let left_out = Outcome::NotTried(LEFT_OUT.to_owned());
        let tried = self.results.tried.iter().filter(|tried| tried.outcome != left_out);
        let points: BTreeSet<_> = tried.map(|tried| &tried.trial.first.record.point).collect();
        let note = |(noun, are_checkpoints): (&str, bool)| {
            let own = self.records.iter().map(|record| &record.point).filter(|point| point.row() == self.name);
            let all: Vec<_> = own.filter(|point| matches!(point.part, Part::Checkpoint { .. }) == are_checkpoints).collect();
            let sampled = all.iter().filter(|point| points.contains(*point)).count();
            (0 < sampled && sampled < all.len()).then(|| format!("{sampled} of {} {noun} tried", all.len()))
        };
        [("executions", false), ("checkpoints", true)].into_iter().filter_map(note).collect()
    }
}
