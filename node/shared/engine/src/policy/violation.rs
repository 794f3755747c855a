//! Violations of policies, and the denial that follows from some of them.

use std::fmt;

use serde_json::json;

use super::{PolicyMode, PolicySubject};
use crate::{
    Failure, Payload, Principal, failure_type,
    payload::stored_message::{DENIED_BY, OVERRIDE, OWNER, RUNBOOK},
};

/// What followed from a violation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum PolicyVerdict {
    /// Nothing: the policy is not enforced, or the step is a compensation.
    #[default]
    Violated,
    /// The subject was denied.
    Denied,
    /// An exception of the policy accepted the violation.
    Excepted,
    /// An override let the violation pass.
    Overridden,
}

/// A subject did not meet the requirement of a policy.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PolicyViolation {
    /// Name of the policy.
    pub policy: String,
    /// The revision of the policy that judged.
    pub revision: u64,
    /// The mode of the policy.
    pub mode: PolicyMode,
    /// What followed from the violation.
    pub verdict: PolicyVerdict,
    /// What is wrong, for people.
    pub message: String,
    /// Who is responsible for the policy. May be empty.
    pub owner: String,
    /// The address of the policy's instructions. May be empty.
    pub runbook: String,
    /// The reason of the exception or the override. Otherwise empty.
    pub reason: String,
    /// Who made the override.
    pub by: Option<Principal>,
}

impl PolicyViolation {
    /// True if the caller is warned of the violation.
    pub fn warns(&self) -> bool {
        self.verdict == PolicyVerdict::Violated && self.mode != PolicyMode::DryRun
    }
}

impl fmt::Display for PolicyViolation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { policy, message, owner, runbook, reason, .. } = self;
        match self.verdict {
            PolicyVerdict::Violated => write!(f, "violates policy {policy}: {message}")?,
            PolicyVerdict::Denied => write!(f, "{DENIED_BY}{policy}: {message}")?,
            PolicyVerdict::Excepted => return write!(f, "violates policy {policy}, which has an exception: {reason}"),
            PolicyVerdict::Overridden => {
                return write!(
                    f,
                    "violates policy {policy}, which {} has overridden: {reason}",
                    self.by.as_ref().map_or("", |by| &by.subject)
                );
            }
        }
        match (owner.is_empty(), runbook.is_empty()) {
            (true, true) => Ok(()),
            (true, false) => write!(f, "{RUNBOOK}{runbook})"),
            (false, true) => write!(f, "{OWNER}{owner})"),
            (false, false) => write!(f, "{OWNER}{owner}, runbook: {runbook})"),
        }
    }
}

/// Why policies deny a subject. Its text names each policy with its message and runbook, and says how to override it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Denial {
    /// The violations that deny the subject. There is at least one.
    pub violations: Vec<PolicyViolation>,
    /// The options of `quorus policies override` that select the subject.
    options: String,
}

impl Denial {
    pub(super) fn new(violations: Vec<PolicyViolation>, subject: &PolicySubject<'_>) -> Self {
        let (namespace, workflow, _) = subject.names();
        let namespace = if namespace == "default" { String::new() } else { format!(" -n {}", word(namespace)) };
        // The next try of a start may have another run id, and that of a child run has.
        let run = subject.info().filter(|info| info.parent.is_some() || matches!(subject, PolicySubject::Step { .. }));
        let options = match run {
            Some(info) => format!("--run {}{namespace}", word(info.first_ancestor().0)),
            None => format!("--workflow {}{namespace}", word(workflow)),
        };
        Self { violations, options }
    }

    /// The failure of a denied step. Its details have the names of the policies.
    pub fn failure(&self) -> Failure {
        let policies: Vec<&str> = self.violations.iter().map(|violation| violation.policy.as_str()).collect();
        Failure {
            kind: failure_type::POLICY_DENIED.to_owned(),
            message: self.to_string(),
            details: Some(Payload::json(&json!({"policies": policies}))),
            non_retryable: true,
            nothing_done: true,
            retry_after: None,
        }
    }
}

impl fmt::Display for Denial {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let all: Vec<String> = self.violations.iter().map(ToString::to_string).collect();
        let (which, name) = match self.violations.as_slice() {
            [only] => ("it", only.policy.as_str()),
            _ => ("each", "POLICY"),
        };
        write!(
            f,
            "{}{OVERRIDE}or cluster-admin can override {which}: `quorus policies override {name} {} --for 1h --reason TEXT`",
            all.join("; ").trim_end_matches('.'),
            self.options
        )
    }
}

/// Quotes a name for a shell, if it needs that.
fn word(name: &str) -> String {
    let is_plain = name.chars().all(|c| c.is_alphanumeric() || "-_./:=,@%+".contains(c));
    if is_plain { name.to_owned() } else { format!("'{}'", name.replace('\'', r"'\''")) }
}
