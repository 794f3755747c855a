//! Prints the output of the demo.

use std::{io::Write as _, path::Path, sync::LazyLock, time::Instant};

use anstyle::{AnsiColor, Style};
use quorus_proto::v1::{EventType, HistoryEvent};

use crate::Outcome;

const BOLD: Style = Style::new().bold();
const DIM: Style = Style::new().dimmed();
const RED: Style = AnsiColor::Red.on_default().bold();
const GREEN: Style = AnsiColor::Green.on_default();
const YELLOW: Style = AnsiColor::Yellow.on_default();

/// Start of the demo. All printed times count from here.
static BEGIN: LazyLock<Instant> = LazyLock::new(Instant::now);

/// How many findings of each kind are listed.
const FINDINGS_MAX: usize = 20;

/// Starts the clock for the printed times.
pub(super) fn begin() {
    LazyLock::force(&BEGIN);
}

fn line(style: Style, text: &str) {
    // Printing fails only if the reader has closed the pipe.
    let _ = writeln!(anstream::stdout().lock(), "{DIM}{:6.2}s{DIM:#}  {style}{text}{style:#}", BEGIN.elapsed().as_secs_f64());
}

/// Prints an action or an observation.
pub(super) fn note(text: &str) {
    line(Style::new(), text);
}

/// Prints an important event, highlighted.
pub(super) fn shout(text: &str) {
    line(RED, &format!("==> {text}"));
}

/// Prints a heading, and below it things to do, each with its address or command.
pub(super) fn choices(heading: &str, choices: &[(&str, String)]) {
    let width = choices.iter().map(|(what, _)| what.len()).max().unwrap_or(0);
    let mut out = anstream::stdout().lock();
    let _ = writeln!(out, "{BOLD}{heading}{BOLD:#}");
    for (what, how) in choices {
        let _ = writeln!(out, "  {what:width$}  {GREEN}{how}{GREEN:#}");
    }
}

/// Prints an error to standard error.
pub(super) fn problem(text: &str) {
    let _ = writeln!(anstream::stderr().lock(), "{RED}demo: {text}{RED:#}");
}

/// Prints the last lines of a log to standard error.
pub(super) fn log(path: &Path, lines: &[&str]) {
    let mut out = anstream::stderr().lock();
    let _ = writeln!(out, "{BOLD}--- {}{BOLD:#}", path.display());
    for line in lines {
        let _ = writeln!(out, "{line}");
    }
}

/// Prints an event of the big run's history, if it is of interest.
pub(super) fn event(event: &HistoryEvent) {
    if let Some((style, text)) = describe(event) {
        line(style, &format!("  {:10} {text}", if event.step.is_empty() { "run" } else { &event.step }));
    }
}

fn describe(event: &HistoryEvent) -> Option<(Style, String)> {
    let status = |name: &str| name.rsplit("STATUS_").next().unwrap_or(name).to_ascii_lowercase();
    Some(match event.r#type() {
        EventType::RunStarted => (BOLD, "started".to_owned()),
        EventType::StepLeased => (DIM, format!("attempt {} goes to {}", event.attempt, event.worker)),
        EventType::AttemptEnded if event.outcome != "succeeded" => {
            let why = event.failure.as_ref().map(|failure| format!(": {}", failure.message)).unwrap_or_default();
            (YELLOW, format!("attempt {} {}{why}", event.attempt, event.outcome))
        }
        EventType::StepWaiting => (DIM, "waits".to_owned()),
        EventType::StepEnded => (GREEN, status(event.step_status().as_str_name())),
        EventType::RunFailing | EventType::RunCancelRequested => (RED, status(event.run_status().as_str_name())),
        EventType::RunEnded => (BOLD, status(event.run_status().as_str_name())),
        _ => return None,
    })
}

/// Prints the findings and the verdict as the last line. True if there are no findings.
pub(super) fn verdict(outcome: &Outcome) -> bool {
    let audit = &outcome.audit;
    for (kind, findings) in [("lost", &audit.lost), ("orphaned", &audit.orphaned), ("duplicated", &audit.duplicated)] {
        for finding in findings.iter().take(FINDINGS_MAX) {
            problem(&format!("{kind}: {finding}"));
        }
    }
    let probe = &outcome.probe;
    note(&format!("the workers' ledgers show {} attempts", audit.attempts));
    note(&format!("the probe completed {} starts on the group of 'big', {} tries were refused or lost", probe.completed, probe.refused));
    let _ = writeln!(anstream::stdout().lock(), "{}", last_line(outcome));
    audit.is_clean()
}

fn last_line(outcome: &Outcome) -> String {
    let audit = &outcome.audit;
    format!(
        "demo: {} runs, {} steps, {} lost, {} orphaned, {} duplicated, gap {} ms",
        audit.runs,
        audit.steps,
        audit.lost.len(),
        audit.orphaned.len(),
        audit.duplicated.len(),
        outcome.probe.gap.as_millis()
    )
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use quorus_chaos_base::{audit::Audit, probe::Report};

    use super::*;

    #[test]
    fn the_last_line_has_the_promised_form() {
        let audit = Audit { runs: 21, steps: 32, ..Audit::default() };
        let outcome = Outcome { audit, probe: Report { gap: Duration::from_millis(640), ..Report::default() } };
        assert_eq!(last_line(&outcome), "demo: 21 runs, 32 steps, 0 lost, 0 orphaned, 0 duplicated, gap 640 ms");
    }
}
