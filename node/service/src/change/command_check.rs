//! Checks the commands that people give to runs: texts that are missing or too long, and values that
//! no run can take.

use quorus_engine::{Command, StepId};
use quorus_node_request::wire::{errors, limits};
use tonic::Status;

/// Longest annotation or reason, in characters.
const TEXT_CHARS_MAX: usize = 4_096;

/// Refuses a command that has mistakes. The error has all of them.
pub(crate) fn check(command: &Command) -> Result<(), Status> {
    let mut check = Check::default();
    match command {
        Command::Approve { step, approve, reason, .. } => {
            check.reason(reason);
            check.step(step);
            check.must(*approve || !reason.is_empty(), "reason", "is required for a rejection");
        }
        Command::Resume { reason, raise_budget, .. } | Command::Retry { reason, raise_budget, .. } => {
            check.reason(reason);
            check.must(raise_budget.is_finite() && *raise_budget >= 0.0, "raise_budget", "must be a number that is not negative");
        }
        Command::RestartFrom { step, reason, .. } => {
            check.reason(reason);
            check.step(step);
        }
        Command::Skip { step, output, reason, .. } => {
            check.reason(reason);
            check.step(step);
            check.must(!reason.is_empty(), "reason", "is required");
            check.done()?;
            return limits::check_payload("output", output.as_ref());
        }
        Command::Pause { reason, .. } | Command::Compensate { reason, .. } | Command::Migrate { reason, .. } => check.reason(reason),
        Command::Annotate { text, .. } => {
            let length = text.chars().count();
            check.must((1..=TEXT_CHARS_MAX).contains(&length), "text", "must have 1 to 4096 characters");
        }
        // All other commands are checked when they are created.
        _ => {}
    }
    check.done()
}

/// Refuses a reason that is too long.
pub(crate) fn check_reason(reason: &str) -> Result<(), Status> {
    let mut check = Check::default();
    check.reason(reason);
    check.done()
}

/// Collects the mistakes of a request: the field, and what is wrong with it.
#[derive(Default)]
struct Check(Vec<(String, String)>);

impl Check {
    fn must(&mut self, ok: bool, field: &str, what: &str) {
        if !ok {
            self.0.push((field.to_owned(), what.to_owned()));
        }
    }

    fn reason(&mut self, reason: &str) {
        self.must(reason.chars().count() <= TEXT_CHARS_MAX, "reason", "has at most 4096 characters");
    }

    fn step(&mut self, step: &StepId) {
        let step = step.as_str();
        self.must(!step.is_empty(), "step", "is required");
        self.must(step.len() <= 4 * TEXT_CHARS_MAX, "step", "is too long");
    }

    fn done(self) -> Result<(), Status> {
        if self.0.is_empty() { Ok(()) } else { Err(errors::invalid(self.0)) }
    }
}
