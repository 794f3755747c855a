//! Records what a run did, from its events.

use std::fmt::Write;

use quorus_engine::{Audience, Captions, Event, EventKind, Failure, Outcome, Run, RunStatus, SkipCause, StepId, Timestamp};

use crate::output::text;

/// What a run did, in the form that tests compare.
#[derive(Debug, Default)]
pub(crate) struct Trace {
    /// Steps whose attempts began, in order. Compensations are not included.
    pub(crate) attempts: Vec<String>,
    /// Steps that were compensated, in order.
    pub(crate) compensations: Vec<String>,
    /// Steps that ended, in order.
    pub(crate) ends: Vec<String>,
    /// The violations of policies, by the workflow, the start and the steps.
    pub(crate) violations: Vec<quorus_engine::PolicyViolation>,
    /// Steps that were compensated, and whose compensation was not restarted since.
    compensating: Vec<String>,
    /// A line for each event, for people.
    lines: Vec<Line>,
    started_at: Timestamp,
}

#[derive(Debug)]
struct Line {
    time: Timestamp,
    /// A step, or "run".
    about: String,
    what: String,
}

impl Trace {
    pub(crate) fn add(&mut self, event: &Event) {
        let id = event.step().cloned().unwrap_or_else(|| StepId::from(""));
        let step = id.as_str().to_owned();
        match &event.kind {
            EventKind::RunStarted(_) => {
                self.started_at = event.time;
                self.line(event, "run", "started");
            }
            EventKind::StepLeased { attempt, .. } => {
                match id.undoes() {
                    Some(of) => self.compensation(of.as_str()),
                    None => self.attempts.push(step.clone()),
                }
                self.line(event, &step, &format!("attempt {attempt} began"));
            }
            EventKind::ChildRequested { again: true, .. } => self.line(event, &step, "asks whether its last child run was repaired"),
            EventKind::ChildRequested { attempt, workflow, .. } => {
                self.attempts.push(step.clone());
                self.line(event, &step, &format!("attempt {attempt} starts a run of {workflow}"));
            }
            EventKind::ChildCompensationRequested { .. } => {
                let of = id.undoes().map_or_else(|| step.clone(), |of| of.as_str().to_owned());
                self.compensation(&of);
                self.line(event, &step, "asks the child run to undo what it did");
            }
            EventKind::AttemptEnded { attempt, outcome, retry_at, .. } => {
                let retry = retry_at.map(|at| format!(", the next one is due at +{}", since(self.started_at, at))).unwrap_or_default();
                let why = match outcome {
                    Outcome::Failed(failure) | Outcome::TimedOut(failure) => failure_suffix(Some(failure)),
                    _ => String::new(),
                };
                self.line(event, &step, &format!("attempt {attempt} {}{why}{retry}", outcome.kind().name()));
            }
            EventKind::StepEnded { status, failure, skip, .. } => {
                self.ends.push(step.clone());
                let skip = skip.map(|cause| format!(" because of `{}`", skip_word(cause))).unwrap_or_default();
                self.line(event, &step, &format!("{}{skip}{}", status.name(), failure_suffix(failure.as_ref())));
            }
            EventKind::StepReopened { .. } => {
                if let Some(of) = id.undoes() {
                    self.compensating.retain(|known| known != of.as_str());
                }
                self.line(event, &step, "begins anew");
            }
            EventKind::StepWaiting { until, .. } => self.line(event, &step, &format!("sleeps until +{}", since(self.started_at, *until))),
            EventKind::StepQueued { queue, .. } => self.line(event, &step, &format!("waits in queue {queue}")),
            EventKind::StepCancelRequested { .. } => self.line(event, &step, "was asked to stop"),
            EventKind::StepCheckpointed { .. } => self.line(event, &step, "checkpointed"),
            EventKind::StepJournaled { entry, .. } => self.line(event, &step, &format!("recorded {}", entry.name)),
            EventKind::StepAwaiting { .. } => self.line(event, &step, "waits for somebody"),
            EventKind::SignalConsumed { signal, .. } => self.line(event, &step, &format!("took signal {}", signal.name)),
            EventKind::ApprovalRecorded { approval, .. } => {
                let what = if approval.approve { "approved" } else { "rejected" };
                self.line(event, &step, &format!("was {what} by {}", approval.principal.subject));
            }
            EventKind::ScopeRetried { failure, .. } => self.line(event, &step, &format!("is tried again{}", failure_suffix(Some(failure)))),
            EventKind::ScopeStarted { .. } => self.line(event, &step, "began"),
            EventKind::RunEnded { status, failure, .. } => {
                self.line(event, "run", &format!("ended as {}{}", word(*status), failure_suffix(failure.as_ref())));
            }
            EventKind::RunFailing { failure } => self.line(event, "run", &format!("is failing: {}", failure.message)),
            EventKind::RunCancelRequested { reason, .. } => self.line(event, "run", &format!("was cancelled: {reason}")),
            EventKind::PhaseChanged { scope, phase, .. } => {
                let about = scope.as_ref().map_or("run", |scope| scope.as_str()).to_owned();
                self.line(event, &about, &format!("is now {}", lower(&format!("{phase:?}"))));
            }
            EventKind::SignalReceived { name, .. } => self.line(event, "run", &format!("received signal {name}")),
            EventKind::AttentionRequested { cause, failure, .. } => {
                self.line(event, "run", &format!("needs attention: {}{}", lower(&format!("{cause:?}")), failure_suffix(failure.as_ref())));
            }
            EventKind::Repaired { repair, reason, .. } => {
                self.line(event, "run", &format!("is repaired by {}: {reason}", lower(&format!("{repair:?}"))));
            }
            EventKind::RunPaused { reason, .. } => self.line(event, "run", &format!("was paused: {reason}")),
            EventKind::UsageReported { usage, .. } => self.line(event, &step, &format!("has used {}", text::usage(usage))),
            EventKind::BudgetExceeded { unit, used, limit } => {
                self.line(event, "run", &format!("is out of budget: {} of {} {unit}", text::amount(*used), text::amount(*limit)));
            }
            EventKind::BudgetRaised { by, .. } => self.line(event, "run", &format!("may use {} more", text::amount(*by))),
            EventKind::RunResumed { .. } => self.line(event, "run", "was resumed"),
            EventKind::SearchValuesSet { values, problems } => {
                let found = values.iter().filter(|(_, value)| !value.is_empty()).map(|(name, value)| format!("is found by {name}={value}"));
                let missing = problems.iter().map(|(name, why)| format!("is not found by {name}: {why}"));
                found.chain(missing).for_each(|text| self.line(event, "run", &text));
            }
            EventKind::RunLate => self.line(event, "run", "is late"),
            EventKind::PolicyViolated { step, violation } => {
                self.violations.push(violation.as_ref().clone());
                self.line(event, step.as_ref().map_or("run", |step| step.as_str()), &violation.to_string());
            }
            EventKind::ChildEnded { status, failure, .. } => {
                self.line(event, &step, &format!("its child ended as {}{}", word(*status), failure_suffix(failure.as_ref())));
            }
            EventKind::NoReturnBound { .. } => self.line(event, &step, "is past the point of no return"),
            // These events matter only to the cluster.
            EventKind::ScopeReopened { .. }
            | EventKind::FunctionChanged { .. }
            | EventKind::ChildStarted { .. }
            | EventKind::ChildCancelRequested { .. }
            | EventKind::ParentNotified
            | EventKind::SlotRequested { .. }
            | EventKind::SlotGranted
            | EventKind::SlotReleased
            | EventKind::NoReturnLifted { .. }
            | EventKind::RunReopened { .. }
            | EventKind::RunMigrated { .. }
            | EventKind::RunAnnotated { .. }
            | EventKind::PoolChanged { .. } => {}
        }
    }

    /// Records that a step is compensated. Further attempts of the same compensation are not
    /// recorded again.
    fn compensation(&mut self, of: &str) {
        if !self.compensating.iter().any(|known| known == of) {
            self.compensating.push(of.to_owned());
            self.compensations.push(of.to_owned());
        }
    }

    fn line(&mut self, event: &Event, about: &str, what: &str) {
        self.lines.push(Line { time: event.time, about: about.to_owned(), what: what.to_owned() });
    }

    /// The recorded lines as text. If there are more than `max`, only the last ones.
    pub(crate) fn lines(&self, run: &Run, max: usize) -> String {
        let entry = |id: &StepId| run.step(id).cloned();
        let captions = Captions::new(run.plan(), run.info(), run.head(), &entry, Audience::default());
        let left_out = self.lines.len().saturating_sub(max);
        let mut text = if left_out > 0 { format!("  ... {left_out} lines before\n") } else { String::new() };
        for Line { time, about, what } in &self.lines[left_out..] {
            let about = quorus_text::named(about, &captions.item_name_at(about, *time));
            let _ = writeln!(text, "  +{:<8} {about:<24} {what}", since(self.started_at, *time));
        }
        text
    }
}

/// Name of a status as in the API, for example `needs_attention` for `RunStatus::NeedsAttention`.
pub(crate) fn word(status: RunStatus) -> String {
    lower(&format!("{status:?}"))
}

/// Name of the reason why a step was skipped, as people see it.
pub(crate) fn skip_word(cause: SkipCause) -> &'static str {
    match cause {
        SkipCause::If => "if",
        SkipCause::Upstream | SkipCause::UpstreamFailure => "upstream",
        SkipCause::RunOn => "run_on",
        SkipCause::Operator => "operator",
        SkipCause::DryRun => "dry_run",
        SkipCause::DryRunStop => "dry_run_stop",
    }
}

fn lower(name: &str) -> String {
    let mut word = String::new();
    for c in name.chars() {
        if c.is_uppercase() && !word.is_empty() {
            word.push('_');
        }
        word.extend(c.to_lowercase());
    }
    word
}

fn failure_suffix(failure: Option<&Failure>) -> String {
    match failure {
        Some(failure) if failure.message.is_empty() => format!(" with {}", failure.kind),
        Some(failure) => format!(" with {}: {}", failure.kind, failure.message),
        None => String::new(),
    }
}

/// Time between two instants, in the format of definitions.
pub(crate) fn since(start: Timestamp, at: Timestamp) -> String {
    let ms = at.0.saturating_sub(start.0).max(0);
    quorus_language::format_duration(&prost_types::Duration {
        seconds: ms / 1000,
        nanos: i32::try_from(ms % 1000 * 1_000_000).unwrap_or(0),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_are_the_ones_of_the_wire() {
        assert_eq!(word(RunStatus::NeedsAttention), "needs_attention");
        assert_eq!(since(Timestamp(1_000), Timestamp(62_500)), "1m1.5s");
    }
}
