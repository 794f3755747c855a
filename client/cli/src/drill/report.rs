//! The result of a drill: for people, as JSON, and as JUnit XML.

use std::fmt::Write as _;

use anstyle::{AnsiColor, Style};
use quick_junit::{NonSuccessKind, TestCase, TestCaseStatus, TestSuite};
use serde_json::{Value, json};

use super::{
    findings::{self, Finding, LEFT_OUT, Question, Tried},
    judge::{self, Outcome, Violation},
    point::{Fault, Record},
    sequence::Results,
    table::{self, NO, NOT_TRIED, QUESTIONS, Row, UNSEEN, YES},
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
    /// Why its trials prove nothing.
    doubt: Option<&'static str>,
    rows: Vec<Row>,
    findings: Vec<Finding<'a>>,
    arguments: Vec<String>,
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
        let rows = table::rows(steps, results, &findings);
        let has = |is_wanted: fn(&Outcome) -> bool| tried.iter().any(|tried| is_wanted(&tried.outcome));
        // A trial proves something if the observer sees the repeated step, or a step that had to be undone.
        let is_seen = |record: &Record| clean.records.iter().any(|other| other.point == record.point && !other.changes.is_empty());
        let is_proof = |tried: &Tried| match tried.question() {
            _ if tried.outcome != Outcome::Passed => false,
            Question::Repeat => rows.iter().any(|row| row.step == tried.row() && row.answers[0] == YES),
            Question::Undo | Question::RepeatUndo => tried.records.iter().chain([&tried.trial.first.record]).any(is_seen),
        };
        let has_proof = !findings.is_empty() || tried.iter().any(is_proof);
        let doubt = (stopped.is_none() && !has_proof).then_some("No trial was judged of a step that the observer sees.");
        let verdict = match () {
            () if !findings.is_empty() => Verdict::Violated,
            () if stopped.is_some() || doubt.is_some() || has(|outcome| matches!(outcome, Outcome::Unknown(_))) => Verdict::Unknown,
            () => Verdict::Valid,
        };
        Self { verdict, workflow, results, stopped, doubt, rows, findings, arguments: arguments.to_vec() }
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
            let rows = self
                .rows
                .iter()
                .filter(|row| row.answers[..2].iter().any(|own| own == answer) && !row.notes.iter().any(|note| note == LEFT_OUT));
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
        sentences.extend(self.doubt.map(str::to_owned));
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
            Violation::UndoFailed { row, failure } => ("A compensation failed, so the run needs attention:", format!("{row}: {failure}")),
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
                // JSON of several lines would be hard to copy.
                _ if word.contains('\n') => words.push(serde_json::from_str::<Value>(&word).map_or(word, |json| json.to_string())),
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
        let whole = self.stopped.clone().or(self.doubt.map(str::to_owned)).map(|why| problem(NonSuccessKind::Error, "unknown", why));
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
        // The library leaves these in, but XML does not allow them.
        let xml = report.to_string().map(|xml| xml.replace(['\u{fffe}', '\u{ffff}'], "\u{fffd}"));
        xml.map_err(|error| Failure::error(format!("can't write the report: {error}")))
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
