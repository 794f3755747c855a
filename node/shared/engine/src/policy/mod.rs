//! Policies: rules that judge a workflow when it is applied, a run when it is started, and a step when it begins (ADR 0076).
//!
//! [`Policies::judge`] is the only function that judges, in the cluster and outside of it. `compile` checks a definition,
//! `variables` has what conditions read, and `violation` has the result.
//!
//! Invariants: a verdict depends only on the policies, the subject and the time. A condition without a value never lets
//! anything pass. A compensation is denied only by a policy that says so. `fold` never judges: events record the violations.

mod compile;
mod hosts;
#[cfg(test)]
mod tests;
mod variables;
mod violation;

use std::sync::Arc;

pub use compile::{Policy, PolicyDefinition, PolicyException};
pub use hosts::{HOST_OF_SECRET, called_hosts, foreseen_hosts, host_of, secret_with_host, sts_url};
pub use variables::{AppliedWorkflow, PolicySubject, after_approval};
pub use violation::{Denial, PolicyVerdict, PolicyViolation};

use self::variables::{Reads, SubjectVariables};
use crate::{Principal, Timestamp};

/// When a policy judges.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum PolicyPoint {
    /// When a workflow is applied.
    Apply,
    /// When a run is started.
    Start,
    /// When a task begins. That includes the steps that nodes execute themselves.
    #[default]
    Step,
}

/// What follows from a violation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum PolicyMode {
    /// The violation is recorded.
    #[default]
    DryRun,
    /// The violation is recorded, and the caller gets a warning.
    Warn,
    /// The subject is denied.
    Enforce,
}

/// Lets violations of a policy pass for some time.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PolicyOverride {
    /// Only in this namespace. Empty for all.
    pub namespace: String,
    /// Only for this workflow. Empty for all.
    pub workflow: String,
    /// Only for the run with this id, and the runs below it. Empty for all.
    pub run_id: String,
    /// Only for the run with this uid, and not for a later one with its id.
    pub run_uid: Option<crate::RunUid>,
    /// When the override was made.
    pub since: Timestamp,
    /// When the override ends.
    pub until: Timestamp,
    /// Why it was made.
    pub reason: String,
    /// Who made it.
    pub by: Principal,
}

impl PolicyOverride {
    fn covers(&self, subject: &PolicySubject<'_>, now: Timestamp) -> bool {
        let (namespace, workflow, run_id) = subject.names();
        let fits = |wanted: &str, name: &str| wanted.is_empty() || wanted == name;
        let is_named = |(run_id, uid): (&str, crate::RunUid)| self.run_id == run_id && self.run_uid.is_none_or(|own| own == uid);
        let is_in_family = |info: &crate::RunInfo| {
            let (first, parent) = (info.first_ancestor(), info.parent.as_ref().map(|parent| (parent.run_id.as_str(), parent.uid)));
            [(run_id, info.uid), first].into_iter().chain(parent).any(is_named)
        };
        let fits_run = self.run_id.is_empty() || subject.info().is_some_and(is_in_family);
        now < self.until && fits(&self.namespace, namespace) && fits(&self.workflow, workflow) && fits_run
    }
}

/// A policy with what a cluster knows about it.
#[derive(Clone, Debug)]
pub struct PolicyInForce {
    /// The compiled policy.
    pub policy: Arc<Policy>,
    /// The revision of its last change. 0 outside of a cluster.
    pub revision: u64,
    /// Its overrides. Some may have ended.
    pub overrides: Vec<PolicyOverride>,
}

impl From<Policy> for PolicyInForce {
    fn from(policy: Policy) -> Self {
        Self { policy: Arc::new(policy), revision: 0, overrides: Vec::new() }
    }
}

/// What policies say about one subject. A policy whose `match` is false says nothing.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Verdicts {
    /// The positions in [`Policies::all`] of the policies whose requirement is met.
    pub allowed: Vec<usize>,
    /// All violations, also those that deny nothing.
    pub violations: Vec<PolicyViolation>,
    /// The cost of the evaluations, in rounds.
    pub rounds: f64,
}

impl Verdicts {
    /// Why the subject is denied. `None` if it is not.
    pub fn denial(&self, subject: &PolicySubject<'_>) -> Option<Denial> {
        let denying: Vec<_> = self.violations.iter().filter(|violation| violation.verdict == PolicyVerdict::Denied).cloned().collect();
        (!denying.is_empty()).then(|| Denial::new(denying, subject))
    }
}

/// Judges starts and steps for a decision.
pub trait Judge {
    /// What the policies say about a subject at this time.
    fn judge(&self, subject: &PolicySubject<'_>, now: Timestamp) -> Verdicts;

    /// What the policies with `each_attempt` say about a step whose attempt is about to begin.
    fn judge_attempt(&self, _step: &PolicySubject<'_>, _now: Timestamp) -> Verdicts {
        Verdicts::default()
    }
}

/// There are no policies, so everything is allowed.
pub struct NoPolicies;

impl Judge for NoPolicies {
    fn judge(&self, _subject: &PolicySubject<'_>, _now: Timestamp) -> Verdicts {
        Verdicts::default()
    }
}

/// A set of policies.
#[derive(Clone, Debug, Default)]
pub struct Policies {
    all: Vec<PolicyInForce>,
    /// What the policies of each [`PolicyPoint`] read. `None` if there is no such policy.
    reads: [Option<Reads>; 3],
}

impl Policies {
    /// Creates a set. Its policies judge in this order.
    pub fn new(policies: impl IntoIterator<Item = PolicyInForce>) -> Self {
        let mut set = Self { all: policies.into_iter().collect(), ..Self::default() };
        for PolicyInForce { policy, .. } in &set.all {
            let at = policy.definition().at;
            set.reads[at as usize].get_or_insert_with(|| Reads::nothing(at)).add(policy.reads());
        }
        set
    }

    /// All policies of the set.
    pub fn all(&self) -> &[PolicyInForce] {
        &self.all
    }

    /// True if a policy judges at this point.
    pub fn has(&self, at: PolicyPoint) -> bool {
        self.reads[at as usize].is_some()
    }

    /// What the policies say about a subject at this time.
    pub fn judge(&self, subject: &PolicySubject<'_>, now: Timestamp) -> Verdicts {
        self.judge_with(subject, now, |_| true)
    }

    fn judge_with(&self, subject: &PolicySubject<'_>, now: Timestamp, takes_part: fn(&PolicyDefinition) -> bool) -> Verdicts {
        let mut verdicts = Verdicts::default();
        let at = subject.point();
        let Some(reads) = &self.reads[at as usize] else { return verdicts };
        let variables = SubjectVariables::new(subject, reads, now);
        for (position, PolicyInForce { policy, revision, overrides }) in self.all.iter().enumerate() {
            let definition = policy.definition();
            if definition.at != at || !takes_part(definition) {
                continue;
            }
            let message = match policy.is_met(&variables, &mut verdicts.rounds) {
                Ok(None) => continue,
                Ok(Some(true)) => {
                    verdicts.allowed.push(position);
                    continue;
                }
                Ok(Some(false)) => policy.message(),
                Err(cause) => format!("{} ({cause})", policy.message()),
            };
            let exception = policy.exception(&variables, &mut verdicts.rounds);
            let (verdict, reason, by) = match (exception, overrides.iter().find(|made| made.covers(subject, now))) {
                (Some(exception), _) => (PolicyVerdict::Excepted, exception.reason.clone(), None),
                (None, Some(made)) => (PolicyVerdict::Overridden, made.reason.clone(), Some(made.by.clone())),
                (None, None)
                    if definition.mode == PolicyMode::Enforce && (definition.denies_compensations || !subject.is_compensation()) =>
                {
                    (PolicyVerdict::Denied, String::new(), None)
                }
                (None, None) => (PolicyVerdict::Violated, String::new(), None),
            };
            verdicts.violations.push(PolicyViolation {
                policy: definition.name.clone(),
                revision: *revision,
                mode: definition.mode,
                verdict,
                message,
                owner: definition.owner.clone(),
                runbook: definition.runbook.clone(),
                reason,
                by,
            });
        }
        verdicts
    }
}

impl Judge for Policies {
    fn judge(&self, subject: &PolicySubject<'_>, now: Timestamp) -> Verdicts {
        Policies::judge(self, subject, now)
    }

    fn judge_attempt(&self, step: &PolicySubject<'_>, now: Timestamp) -> Verdicts {
        let takes_part = |policy: &PolicyDefinition| policy.each_attempt && policy.mode == PolicyMode::Enforce;
        let is_needed = self.all.iter().any(|one| takes_part(one.policy.definition()));
        if is_needed { self.judge_with(step, now, takes_part) } else { Verdicts::default() }
    }
}
