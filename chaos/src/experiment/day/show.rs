//! The output for people during a game day.

use std::{
    io::Write as _,
    sync::Mutex,
    time::{Duration, Instant},
};

use anstyle::{AnsiColor, Style};
use quorus_check::{Results, Verdict};

use super::super::{
    activity::Observer,
    journal::Run,
    model::{Activity, ActivityKind},
};
use crate::report::summary::Summary;

const PLAIN: Style = Style::new();
const BOLD: Style = Style::new().bold();
const DIM: Style = Style::new().dimmed();
const RED: Style = AnsiColor::Red.on_default().bold();
const GREEN: Style = AnsiColor::Green.on_default();
const YELLOW: Style = AnsiColor::Yellow.on_default();

/// Prints lines with the time since the begin of the game day.
pub struct Show {
    begin: Instant,
    quiet: bool,
    /// All printed lines, for the results folder.
    lines: Mutex<Vec<String>>,
}

impl Show {
    /// Starts the clock for the printed times. With `quiet`, lines are only recorded.
    pub fn new(quiet: bool) -> Self {
        Self { begin: Instant::now(), quiet, lines: Mutex::new(Vec::new()) }
    }

    /// Time since the begin of the game day.
    pub fn elapsed(&self) -> Duration {
        self.begin.elapsed()
    }

    /// All lines so far.
    pub fn lines(&self) -> Vec<String> {
        self.lines.lock().map(|lines| lines.clone()).unwrap_or_default()
    }

    fn line(&self, style: Style, text: &str) {
        let seconds = self.begin.elapsed().as_secs_f64();
        if let Ok(mut lines) = self.lines.lock() {
            lines.push(format!("{seconds:7.2}s  {text}"));
        }
        if !self.quiet {
            // Printing fails only if the reader has closed the pipe.
            let _ = writeln!(anstream::stdout().lock(), "{DIM}{seconds:7.2}s{DIM:#}  {style}{text}{style:#}");
        }
    }

    /// Prints the title of a section.
    pub fn part(&self, text: &str) {
        self.line(BOLD, text);
    }

    /// Prints a success.
    pub fn good(&self, text: &str) {
        self.line(GREEN, text);
    }

    /// Prints a warning.
    pub fn warn(&self, text: &str) {
        self.line(YELLOW, text);
    }

    /// Prints an error.
    pub fn bad(&self, text: &str) {
        self.line(RED, text);
    }

    /// Prints the result of a repeated check, unless it is the same as before.
    pub fn note_once(&self, text: &str) {
        let known = self.lines.lock().is_ok_and(|lines| lines.last().is_some_and(|last| last.ends_with(text)));
        if !known {
            self.line(DIM, text);
        }
    }

    /// Prints how many facts each invariant has checked and excused, and why it is not valid.
    pub fn judged(&self, results: &Results) {
        let is_empty = |one: &&quorus_check::InvariantResult| one.verdict == Verdict::NotApplicable && one.excused.is_empty();
        let (unchecked, checked): (Vec<_>, Vec<_>) = results.invariants.iter().partition(|one| one.verdict == Verdict::NotChecked);
        let (empty, judged): (Vec<_>, Vec<_>) = checked.into_iter().partition(is_empty);
        for one in judged {
            let line = format!("  {:<3} {:>7} checked {:>4} excused  {}", one.id, one.checked, one.excused_count(), one.title);
            match (one.violations.first(), one.verdict) {
                (Some(first), _) => self.bad(&format!("{line}: {} violated, such as: {}", one.violated, first.summary)),
                (None, Verdict::Unknown) => self.warn(&format!("{line}: {}", one.reason)),
                _ => self.say(&line),
            }
            one.excused.iter().for_each(|(cause, count)| self.line(DIM, &format!("{count:>26} because: {cause}")));
        }
        for (what, invariants) in [("without facts", empty), ("not checked, because histories are not enough", unchecked)] {
            let ids: Vec<&str> = invariants.iter().map(|one| one.id.as_str()).collect();
            if !ids.is_empty() {
                self.line(DIM, &format!("  {what}: {}", ids.join(", ")));
            }
        }
        self.say(&format!("  faults: {} hit work, {} hit none", results.coverage.get("faults"), results.coverage.get("faults.idle")));
    }

    /// Prints what the first screen of the report says.
    pub fn summary(&self, summary: &Summary) {
        let say = |style: Style, text: String| self.line(style, &text.replace(['\u{a0}', '\u{202f}'], " "));
        let (style, word) = match summary.verdict {
            "valid" => (GREEN, "VALID"),
            "none" => (GREEN, "DONE"),
            "violated" => (RED, "VIOLATED"),
            "deviated" => (RED, "DEVIATED"),
            _ => (YELLOW, "UNKNOWN"),
        };
        say(style, format!("{word}: {}", summary.headline));
        summary.reasons.iter().for_each(|reason| say(style, format!("  {reason}")));
        let figures: Vec<String> = summary.figures.iter().map(|one| format!("{:>8} {}: {}", one.value, one.name, one.note)).collect();
        for (title, lines) in
            [("broken on purpose", &summary.broken), ("what happened to the runs", &figures), ("what to do next", &summary.next)]
        {
            if !lines.is_empty() {
                self.part(title);
            }
            lines.iter().for_each(|line| say(PLAIN, format!("  {line}")));
        }
    }

    /// Prints any other message.
    pub fn say(&self, text: &str) {
        self.line(PLAIN, text);
    }
}

impl Observer for Show {
    fn part(&self, title: &str) {
        Self::part(self, title);
    }

    fn begins(&self, activity: &Activity) {
        let what = match activity.kind {
            ActivityKind::Probe => "probe ",
            ActivityKind::Action => "action",
        };
        let beside = if activity.background { " (in the background)" } else { "" };
        self.say(&format!("  {what}  {}{beside}", activity.name));
    }

    fn ended(&self, activity: &Activity, run: &Run) {
        if !run.done() {
            let text = format!("          {}: {}", activity.name, run.trouble());
            // The answer of a probe is judged later: a status other than 0 may be the expected one.
            if activity.kind == ActivityKind::Action { self.bad(&text) } else { self.warn(&text) }
        }
    }

    fn note(&self, text: &str) {
        self.line(DIM, &format!("  {text}"));
    }
}
