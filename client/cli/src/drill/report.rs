//! The result of a drill: for people, as JSON, and as JUnit XML.

use std::{collections::BTreeSet, fmt::Write as _};

use anstyle::{AnsiColor, Style};
use quick_junit::{NonSuccessKind, TestCase, TestCaseStatus, TestSuite};
use serde_json::{Value, json};

use super::{
    findings::{self, Finding, LEFT_OUT, Question, Tried},
    judge::{self, Outcome, Violation},
    point::{Fault, Record},
    sequence::Results,
    trials::Planned,
};
use crate::{
    base::Failure,
    output::{
        table::table_with,
        text::{painted, plural, shell_word},
    },
};

const GOOD: Style = AnsiColor::Green.on_default();
const BAD: Style = AnsiColor::Red.on_default().bold();
const DOUBTFUL: Style = AnsiColor::Yellow.on_default();
const QUESTIONS: [Question; 3] = [Question::Repeat, Question::Undo, Question::RepeatUndo];
const YES: &str = "yes";
const NO: &str = "no";
const UNSEEN: &str = "no effect seen";
const NOT_TRIED: &str = "not tried";
/// Remedies are wrapped to this many characters.
const WIDTH: usize = 110;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Valid,
    Violated,
    Unknown,
}

pub(super) struct Report<'a> {
    pub(super) verdict: Verdict,
    workflow: &'a str,
    results: &'a Results,
    /// Why the drill has ended early.
    stopped: Option<String>,
    rows: Vec<Row>,
    findings: Vec<Finding<'a>>,
    arguments: Vec<String>,
}

struct Row {
    step: String,
    /// For each of [`QUESTIONS`]. Empty if it does not apply.
    answers: [String; 3],
    notes: Vec<String>,
}

impl Verdict {
    fn name(self) -> &'static str {
        match self {
            Self::Valid => "valid",
            Self::Violated => "violated",
            Self::Unknown => "unknown",
        }
    }
}

impl<'a> Report<'a> {
    /// `arguments` are those of this process.
    pub(super) fn new(workflow: &'a str, steps: &[Planned], results: &'a Results, stopped: Option<String>, arguments: &[String]) -> Self {
        let Results { clean, tried } = results;
        let findings = findings::findings(tried, &clean.records);
        let mut names: Vec<String> = Vec::new();
        let executed = clean.records.iter().flat_map(|record| [record.point.task_row(), record.point.row()]);
        let others = tried.iter().map(Tried::row).chain(findings.iter().map(|finding| finding.row.clone()));
        for name in executed.chain(others).chain(steps.iter().map(|step| step.row.clone())) {
            if !names.contains(&name) && !clean.records.is_empty() {
                names.push(name);
            }
        }
        let rows = names.into_iter().map(|name| Row::new(name, steps, results, &findings)).collect();
        let has = |is_wanted: fn(&Outcome) -> bool| tried.iter().any(|tried| is_wanted(&tried.outcome));
        let stopped =
            stopped.or_else(|| (!has(|outcome| !matches!(outcome, Outcome::NotTried(_)))).then(|| "no trial could be judged".to_owned()));
        let verdict = match () {
            () if !findings.is_empty() => Verdict::Violated,
            () if stopped.is_some() || has(|outcome| matches!(outcome, Outcome::Unknown(_))) => Verdict::Unknown,
            () => Verdict::Valid,
        };
        Self { verdict, workflow, results, stopped, rows, findings, arguments: arguments.to_vec() }
    }

    pub(super) fn text(&self) -> String {
        let cell = |answer: &String| match answer.as_str() {
            YES => painted(GOOD, YES),
            NO => painted(BAD, "NO"),
            "" => "-".to_owned(),
            other => painted(DOUBTFUL, other),
        };
        let row =
            |Row { step, answers, notes }: &Row| [step.clone(), cell(&answers[0]), cell(&answers[1]), cell(&answers[2]), notes.join("; ")];
        let header = ["STEP", "SAFE TO REPEAT", "UNDONE", "UNDO SAFE TO REPEAT", "NOTE"];
        let mut text = format!("\n{}", table_with(header, &["NOTE"], self.rows.iter().map(row)));
        for finding in &self.findings {
            let _ = write!(text, "\n{}\n{}", painted(BAD, &title(finding)), indented(&self.details(finding), "  "));
        }
        let mut reasons = Vec::new();
        for tried in &self.results.tried {
            if let Outcome::Unknown(why) = &tried.outcome
                && !reasons.contains(&why)
            {
                reasons.push(why);
                let details = format!("{why}\nRepeat it: {}", self.command(tried));
                let _ = write!(text, "\n{}\n{}", painted(DOUBTFUL, &format!("{} was not judged", tried.trial)), indented(&details, "  "));
            }
        }
        let style = match self.verdict {
            Verdict::Valid => GOOD,
            Verdict::Violated => BAD,
            Verdict::Unknown => DOUBTFUL,
        };
        format!("{}\n\n{}: {}\n", text.trim_end(), painted(style, &self.verdict.name().to_uppercase()), self.summary())
            .replace("\n\n\n", "\n\n")
    }

    fn summary(&self) -> String {
        let count = |name: &str| self.results.tried.iter().filter(|tried| tried.outcome.name() == name).count();
        let rows_with = |answer: &str| {
            let rows = self.rows.iter().filter(|row| row.answers[..2].iter().any(|own| own == answer));
            rows.map(|row| row.step.as_str()).collect::<Vec<_>>().join(", ")
        };
        let mut sentences = Vec::new();
        if !self.findings.is_empty() {
            sentences.push(format!("{} in {}.", plural(self.findings.len(), "finding"), self.workflow));
        }
        let judged = self.results.tried.len() - count(NOT_TRIED);
        if judged > 0 {
            sentences.push(format!("{} of {} passed.", count("passed"), plural(judged, "trial")));
        }
        for (answer, sentence) in [(UNSEEN, "The observer shows no effect of"), (NOT_TRIED, "Not everything was tried for")] {
            let rows = rows_with(answer);
            if !rows.is_empty() && self.verdict == Verdict::Valid {
                sentences.push(format!("{sentence} {rows}."));
            }
        }
        sentences.extend(self.stopped.iter().map(|why| if judged > 0 { format!("The drill has ended early: {why}") } else { why.clone() }));
        sentences.join(" ")
    }

    fn details(&self, finding: &Finding<'_>) -> String {
        let (trial, mut text) = (&finding.tried.trial, String::new());
        let point = &trial.first.record.point;
        let _ = match trial.first.fault {
            Fault::Repeat => write!(text, "The worker of `{point}` was lost after the effect, so it was executed again."),
            Fault::FailBefore => write!(text, "`{point}` failed before its effect."),
            Fault::FailAfter => write!(text, "`{point}` failed after its effect."),
            Fault::Cancel => write!(text, "The run was cancelled during `{point}`."),
        };
        if let Some(then) = &trial.then {
            let _ = write!(text, " Then `{}` was executed twice.", then.record.point);
        }
        let (what, difference) = match finding.violation {
            Violation::Repeated { changes } => ("The state (+) differs from that after the clean run (-):", judge::shown(changes)),
            Violation::Left { changes, .. } => ("The state (+) differs from that before the run (-):", judge::shown(changes)),
            Violation::Failed { failure } => ("That made the run fail:", failure.clone()),
            Violation::UndoFailed { failure, .. } => ("The compensation failed, so the run needs attention:", failure.clone()),
        };
        if let Violation::Left { objection: Some(objection), .. } = finding.violation {
            let _ = write!(text, "\n{objection}");
        }
        let remedy = wrapped(&format!("Remedy: {}", finding.remedy));
        format!("{text}\n{what}\n{}{remedy}\nRepeat it: {}", indented(&difference, "  "), self.command(finding.tried))
    }

    /// The command that executes only this trial.
    fn command(&self, tried: &Tried) -> String {
        let (own, of_node) = self.arguments.split_at(self.arguments.iter().position(|word| word == "--").unwrap_or(self.arguments.len()));
        let (mut words, mut given) = (Vec::new(), own.iter().cloned());
        while let Some(word) = given.next() {
            match word.split_once('=').map_or((word.as_str(), false), |(flag, _)| (flag, true)) {
                ("--only" | "--junit" | "--output" | "-o", false) => drop(given.next()),
                ("--only" | "--junit" | "--output" | "-o" | "-ojson" | "-oyaml" | "--quiet" | "-q", _) => {}
                _ => words.push(word),
            }
        }
        words.extend(["--only".to_owned(), tried.trial.to_string()]);
        words.iter().chain(of_node).map(|word| shell_word(word)).collect::<Vec<_>>().join(" ")
    }

    pub(super) fn value(&self) -> Value {
        let row = |Row { step, answers: [repeat, undo, repeat_undo], notes }: &Row| {
            let answer = |answer: &String| Some(answer.clone()).filter(|answer| !answer.is_empty());
            json!({"step": step, "safe_to_repeat": answer(repeat), "undone": answer(undo), "undo_safe_to_repeat": answer(repeat_undo), "notes": notes})
        };
        let finding = |finding: &Finding<'_>| {
            let (difference, failure) = match finding.violation {
                Violation::Repeated { changes } => (changes.as_slice(), None),
                Violation::Left { changes, objection } => (changes.as_slice(), objection.as_ref()),
                Violation::Failed { failure } | Violation::UndoFailed { failure, .. } => (&[][..], Some(failure)),
            };
            json!({
                "step": finding.row, "title": title(finding), "trial": finding.tried.trial.to_string(), "difference": difference,
                "failure": failure, "remedy": finding.remedy, "command": self.command(finding.tried),
            })
        };
        let trial = |tried: &Tried| {
            let reason = if let Outcome::NotTried(why) | Outcome::Unknown(why) = &tried.outcome { Some(why) } else { None };
            json!({"name": tried.trial.to_string(), "step": tried.row(), "result": tried.outcome.name(), "reason": reason, "seconds": tried.took.as_secs_f64()})
        };
        json!({
            "verdict": self.verdict.name(),
            "summary": self.summary(),
            "workflow": self.workflow,
            "steps": self.rows.iter().map(row).collect::<Vec<_>>(),
            "findings": self.findings.iter().map(finding).collect::<Vec<_>>(),
            "trials": self.results.tried.iter().map(trial).collect::<Vec<_>>(),
        })
    }

    /// A test case for each cell of the table, and one for the drill as a whole.
    pub(super) fn junit(&self) -> Result<String, Failure> {
        let mut suite = TestSuite::new(self.workflow);
        let mut add = |class: String, name: &str, status: TestCaseStatus| {
            let mut case = TestCase::new(name, status);
            case.set_classname(class);
            suite.add_test_case(case);
        };
        let problem = |kind: NonSuccessKind, message: &str, details: String| {
            let mut status = TestCaseStatus::non_success(kind);
            status.set_message(message).set_description(details);
            status
        };
        let whole = self.stopped.clone().map(|why| problem(NonSuccessKind::Error, "the drill has ended early", why));
        add(self.workflow.to_owned(), "the drill is complete", whole.unwrap_or_else(TestCaseStatus::success));
        for row in &self.rows {
            for ((question, name), answer) in
                QUESTIONS.into_iter().zip(["safe to repeat", "undone", "undo safe to repeat"]).zip(&row.answers)
            {
                let found: Vec<_> =
                    self.findings.iter().filter(|finding| finding.row == row.step && finding.question == question).collect();
                let unknown = self.results.tried.iter().find_map(|tried| match &tried.outcome {
                    Outcome::Unknown(why) if tried.row() == row.step && tried.question() == question => Some(why.clone()),
                    _ => None,
                });
                let status = match (found.first(), unknown) {
                    (Some(first), _) => {
                        let details: Vec<String> = found.iter().map(|finding| self.details(finding)).collect();
                        problem(NonSuccessKind::Failure, &title(first), details.join("\n\n"))
                    }
                    (None, Some(why)) => problem(NonSuccessKind::Error, "unknown", why),
                    _ if answer.is_empty() => continue,
                    _ if answer == YES => TestCaseStatus::success(),
                    _ => {
                        let mut status = TestCaseStatus::skipped();
                        status.set_message(answer.as_str()).set_description(row.notes.join("; "));
                        status
                    }
                };
                add(format!("{}.{}", self.workflow, row.step), name, status);
            }
        }
        let mut report = quick_junit::Report::new("quorus drill");
        report.set_time(self.results.tried.iter().map(|tried| tried.took).sum()).add_test_suite(suite);
        report.to_string().map_err(|error| Failure::error(format!("can't write the report: {error}")))
    }
}

impl Row {
    fn new(step: String, steps: &[Planned], Results { clean, tried: all }: &Results, findings: &[Finding<'_>]) -> Self {
        let records: Vec<&Record> =
            clean.records.iter().filter(|record| record.point.row() == step || record.point.task_row() == step).collect();
        let planned = steps.iter().find(|planned| planned.row == step);
        let is_seen = records.is_empty() || records.iter().any(|record| !record.changes.is_empty());
        let only_reads = planned.is_some_and(|planned| planned.only_reads) && !records.is_empty() && !is_seen;
        let mut notes = Vec::new();
        let answers = QUESTIONS.map(|question| {
            let tried: Vec<&Tried> = all.iter().filter(|tried| tried.row() == step && tried.question() == question).collect();
            let with = |name: &str| tried.iter().find(|tried| tried.outcome.name() == name);
            notes.extend(
                tried.iter().filter_map(|tried| if let Outcome::NotTried(why) = &tried.outcome { Some(why.clone()) } else { None }),
            );
            let undos: Vec<&Record> =
                all.iter().flat_map(|tried| &tried.records).filter(|record| record.point.is_undo() && record.point.row() == step).collect();
            if findings.iter().any(|finding| finding.row == step && finding.question == question) {
                return NO.to_owned();
            }
            if let Some(violated) = with("violated") {
                return format!("see {}", findings::culprit(violated, all, &clean.records));
            }
            let (answer, note) = match question {
                _ if with("unknown").is_some() => ("unknown", ""),
                _ if only_reads => ("", "only reads"),
                _ if with("passed").is_some() => (if is_seen { YES } else { UNSEEN }, ""),
                _ if !tried.is_empty() => (NOT_TRIED, ""),
                Question::RepeatUndo if undos.is_empty() => ("", ""),
                Question::RepeatUndo if undos.iter().all(|undo| undo.is_gate) => ("", ""),
                Question::RepeatUndo if undos.iter().any(|undo| undo.is_once) => (NOT_TRIED, "its undo has `on_crash: fail`"),
                Question::RepeatUndo => (NOT_TRIED, "no trial with its undo has passed"),
                // A group or a loop has a row only for its own compensation.
                _ if records.is_empty() && planned.is_none() => ("", ""),
                _ if records.is_empty() => (NOT_TRIED, "the clean run does not execute it"),
                Question::Repeat if records.iter().any(|record| record.is_once) => (NOT_TRIED, "never repeated: `on_crash: fail`"),
                Question::Undo if planned.is_some_and(|planned| !planned.is_body) => ("", ""),
                _ => (NOT_TRIED, "the drill has ended early"),
            };
            notes.extend((!note.is_empty()).then(|| note.to_owned()));
            answer.to_owned()
        });
        if let Some(origin) = records.iter().rfind(|record| record.point.row() == step).map(|record| record.point.origin()) {
            let same: Vec<_> = records.iter().filter(|record| record.point.origin() == origin).collect();
            let is_tried = |record: &Record| {
                all.iter()
                    .any(|tried| tried.trial.first.record.point == record.point && tried.outcome != Outcome::NotTried(LEFT_OUT.to_owned()))
            };
            let sampled = same.iter().filter(|record| is_tried(record)).count();
            notes.extend((0 < sampled && sampled < same.len()).then(|| format!("{sampled} of {} executions tried", same.len())));
        }
        let mut seen = BTreeSet::new();
        notes.retain(|note| seen.insert(note.clone()));
        Self { step, answers, notes }
    }
}

fn title(finding: &Finding<'_>) -> String {
    match finding.question {
        Question::Repeat => format!("{} is not safe to repeat", finding.row),
        Question::Undo => format!("{} is not undone", finding.row),
        Question::RepeatUndo => format!("the undo of {} is not safe to repeat", finding.row),
    }
}

fn indented(text: &str, prefix: &str) -> String {
    text.lines().map(|line| format!("{prefix}{line}\n")).collect()
}

fn wrapped(text: &str) -> String {
    let mut lines: Vec<String> = Vec::new();
    for word in text.split(' ') {
        match lines.last_mut() {
            Some(line) if line.len() + word.len() < WIDTH => *line = format!("{line} {word}"),
            _ => lines.push(word.to_owned()),
        }
    }
    lines.join("\n")
}
