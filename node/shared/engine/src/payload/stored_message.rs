//! The parts in the message of a stored failure.
//!
//! A stored failure has no fields for the step that caused it, or for the policies that denied that step. So the words around these
//! parts belong to the stored format, and must never change. Only this module reads them.

use super::Failure;
use crate::StepId;

/// How the message of a step begins whose child run failed.
pub(crate) const CHILD_FAILED: &str = "the child run failed: ";
/// Stands before the name of each policy in a denial.
pub(crate) const DENIED_BY: &str = "denied by policy ";
/// These follow the message of a policy.
pub(crate) const OWNER: &str = " (owner: ";
pub(crate) const RUNBOOK: &str = " (runbook: ";
pub(crate) const OVERRIDE: &str = ". A cluster-operator ";
/// These stand in the messages of timeouts: after the attempt, and after "the step".
pub(crate) const OUT_OF_TIME: &str = " ran out of time";
pub(crate) const TOO_LONG: &str = " took longer than its timeout";
const STEP: &str = "step ";
const FAILED: &str = " failed: ";

impl Failure {
    /// Builds the failure of a run, container or item from the failure of a step in it. The details are left out,
    /// since they are stored with the step.
    pub(crate) fn of_step(self, step: &StepId) -> Self {
        Self { message: format!("{STEP}{step}{FAILED}{}", self.message), details: None, ..self }
    }

    /// Names the step at which a dry run stops.
    pub(crate) fn stopping_at(self, step: &StepId) -> Self {
        Self { message: format!("{STEP}{step}: {}", self.message), ..self }
    }
}

/// True if an attempt is asked to stop because it has timed out. The reason of the request is then the message of its failure.
pub fn is_timeout(reason: &str) -> bool {
    let of_attempt = reason.strip_prefix("attempt ").map(|rest| rest.trim_start_matches(|c: char| c.is_ascii_digit()));
    of_attempt.is_some_and(|rest| rest.starts_with(OUT_OF_TIME))
        || reason.strip_prefix("the step").is_some_and(|rest| rest.starts_with(TOO_LONG))
}

/// Why a dry run has stopped at this step. `None` if the message is about another step, such as one inside of it.
pub fn why_stopped_at<'m>(step: &str, message: &'m str) -> Option<&'m str> {
    message.strip_prefix(STEP)?.strip_prefix(step)?.strip_prefix(": ")
}

/// Splits the message of a run's failure into the innermost step that failed, and the message of that step. `None` if
/// no step made the run fail.
pub fn failed_step(message: &str) -> Option<(StepId, &str)> {
    let one = |message: &str| {
        let (step, _) = message.strip_prefix(STEP)?.split_once(FAILED)?;
        (!step.contains(' ')).then_some(step.len())
    };
    let (mut step, mut rest) = (None, message);
    while let Some(length) = one(rest) {
        let begin = STEP.len();
        step = Some(&rest[begin..begin + length]);
        rest = &rest[begin + length + FAILED.len()..];
    }
    Some((step?.into(), rest))
}

/// The message of a run's failure, with another name for the step that [`failed_step`] finds.
pub fn with_failed_step(message: &str, name: impl FnOnce(&StepId) -> String) -> String {
    let Some((step, rest)) = failed_step(message) else { return message.to_owned() };
    let before = &message[..message.len() - rest.len() - FAILED.len() - step.as_str().len()];
    format!("{before}{}{FAILED}{rest}", name(&step))
}

/// The message of a child run, from that of its step. Any other message stays as it is.
pub fn message_of_child(message: &str) -> &str {
    message.trim_start_matches(CHILD_FAILED)
}

/// The name and the message of each policy in the message of a denied step.
pub fn denying_policies(message: &str) -> impl Iterator<Item = (&str, &str)> {
    message.split(DENIED_BY).skip(1).filter_map(|part| {
        let (policy, rest) = part.split_once(": ")?;
        let end = [OWNER, RUNBOOK, OVERRIDE].iter().filter_map(|text| rest.find(text)).min();
        Some((policy, rest[..end.unwrap_or(rest.len())].trim_end_matches("; ")))
    })
}
