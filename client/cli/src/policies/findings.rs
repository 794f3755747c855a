//! Judges subjects as if all policies were enforced, and counts the results. Nothing here does I/O.

use std::collections::BTreeMap;

use quorus_engine::{
    Policies, Policy, PolicyDefinition, PolicyInForce, PolicyMode, PolicyPoint, PolicySubject, PolicyVerdict, PolicyViolation, Timestamp,
};
use serde_json::{Value, json};

use super::{files, sections};
use crate::output::{
    table::{table, table_with},
    text::plural,
};

/// The message of a violation has these words if a condition could not be evaluated.
const NO_VALUE: &str = "` has no value: ";
/// A condition can read hidden values only if it has one of these words: `input`, `step.with` or `step.hosts`.
const HIDEABLE: [&str; 3] = ["input", "with", "hosts"];

/// What is judged, in the words of the report.
#[derive(Clone, Copy, Debug)]
pub(super) struct Place<'a> {
    pub(super) workflow: &'a str,
    /// The id of the step in the workflow. Empty for a start or a definition.
    pub(super) step: &'a str,
    /// The id of the run, the version of the workflow, or its file.
    pub(super) example: &'a str,
    /// True if the subject has values that the cluster has not shown.
    pub(super) has_hidden_values: bool,
}

/// The results of one policy.
#[derive(Debug)]
struct Tally {
    at: PolicyPoint,
    /// The mode in its definition.
    mode: PolicyMode,
    allowed: u64,
    denied: u64,
    excepted: u64,
}

/// How often something happened, and where it was seen first.
#[derive(Debug, Default)]
struct Cases {
    count: u64,
    example: String,
}

impl Cases {
    fn add(&mut self, example: &str) {
        if self.count == 0 {
            example.clone_into(&mut self.example);
        }
        self.count += 1;
    }
}

/// Policies, and what they have said so far.
#[derive(Debug)]
pub(super) struct Findings {
    policies: Policies,
    /// The exceptions that may read hidden values, see [`exceptions_of`].
    exceptions: Policies,
    tallies: BTreeMap<String, Tally>,
    /// By policy, workflow, step and message.
    denials: BTreeMap<[String; 4], Cases>,
    /// By reason.
    not_judged: BTreeMap<String, Cases>,
    /// The numbers of judged workflows, starts and steps.
    judged: [usize; 3],
}

impl Findings {
    pub(super) fn new(policies: &[Policy]) -> Self {
        let enforced = |policy: &Policy| Policy::new(PolicyDefinition { mode: PolicyMode::Enforce, ..files::as_of_today(policy) });
        let tally = |definition: &PolicyDefinition| {
            (definition.name.clone(), Tally { at: definition.at, mode: definition.mode, allowed: 0, denied: 0, excepted: 0 })
        };
        Self {
            policies: Policies::new(policies.iter().map(enforced).map(PolicyInForce::from)),
            exceptions: Policies::new(policies.iter().flat_map(exceptions_of).map(PolicyInForce::from)),
            tallies: policies.iter().map(Policy::definition).map(tally).collect(),
            denials: BTreeMap::new(),
            not_judged: BTreeMap::new(),
            judged: [0; 3],
        }
    }

    /// True if a policy judges at this point.
    pub(super) fn has(&self, at: PolicyPoint) -> bool {
        self.policies.has(at)
    }

    /// True if a condition of a policy for runs has this word. If none has it, none reads a variable with that name.
    pub(super) fn mentions(&self, word: &str) -> bool {
        let mut for_runs = self.policies.all().iter().map(|one| one.policy.definition()).filter(|one| one.at != PolicyPoint::Apply);
        for_runs.any(|one| one.matches.contains(word) || one.require.contains(word) || one.except.iter().any(|one| one.when.contains(word)))
    }

    /// Judges a subject at the time at which it happened.
    pub(super) fn judge(&mut self, subject: &PolicySubject<'_>, time: Timestamp, place: Place<'_>) {
        let position = match subject {
            PolicySubject::Apply { .. } => 0,
            PolicySubject::Start { .. } => 1,
            PolicySubject::Step { .. } => 2,
        };
        self.judged[position] += 1;
        let verdicts = self.policies.judge(subject, time);
        for position in verdicts.allowed {
            if let Some(tally) = self.tallies.get_mut(&self.policies.all()[position].policy.definition().name) {
                tally.allowed += 1;
            }
        }
        let has_no_value = |violation: &PolicyViolation| violation.message.contains(NO_VALUE);
        let is_in_doubt = place.has_hidden_values && !verdicts.violations.is_empty();
        let of_exceptions = if is_in_doubt { self.exceptions.judge(subject, time).violations } else { Vec::new() };
        for violation in verdicts.violations {
            let may_be_excepted = of_exceptions.iter().any(|one| one.policy == violation.policy && has_no_value(one));
            let Some(tally) = self.tallies.get_mut(&violation.policy) else { continue };
            if violation.verdict == PolicyVerdict::Excepted {
                tally.excepted += 1;
            } else if may_be_excepted || (place.has_hidden_values && has_no_value(&violation)) {
                let reason =
                    format!("policy {} may read values that are write-only, or that your roles don't let you see", violation.policy);
                self.skip(&reason, place.example);
            } else {
                tally.denied += 1;
                let key = [violation.policy, place.workflow.to_owned(), place.step.to_owned(), violation.message];
                self.denials.entry(key).or_default().add(place.example);
            }
        }
    }

    /// Notes something that can't be judged.
    pub(super) fn skip(&mut self, reason: &str, example: &str) {
        self.not_judged.entry(reason.to_owned()).or_default().add(example);
    }

    /// True if a policy in mode `enforce` would deny something.
    pub(super) fn is_denied(&self) -> bool {
        self.tallies.values().any(|tally| tally.mode == PolicyMode::Enforce && tally.denied > 0)
    }

    /// The numbers of judged subjects, for the points at which a policy judges.
    pub(super) fn judged(&self) -> String {
        let nouns = [(PolicyPoint::Apply, "workflow"), (PolicyPoint::Start, "start"), (PolicyPoint::Step, "step")];
        let counts = nouns.into_iter().zip(self.judged).filter(|((at, _), _)| self.has(*at));
        counts.map(|((_, noun), count)| plural(count, noun)).collect::<Vec<_>>().join(", ")
    }

    /// The policies that have no verdict at all.
    pub(super) fn untried(&self) -> Vec<&str> {
        self.tallies.iter().filter(|(_, tally)| tally.allowed + tally.denied + tally.excepted == 0).map(|(name, _)| name.as_str()).collect()
    }

    /// True if there was no workflow, start or step to judge.
    pub(super) fn is_empty(&self) -> bool {
        self.judged == [0; 3] && self.not_judged.is_empty()
    }

    pub(super) fn text(&self) -> String {
        let tallies = self.tallies.iter().map(|(name, tally)| {
            let [allowed, denied, excepted] = [tally.allowed, tally.denied, tally.excepted].map(|count| count.to_string());
            [name.clone(), point(tally.at).to_owned(), tally.mode.name().to_owned(), allowed, denied, excepted]
        });
        let denials = self.denials.iter().map(|(key, cases)| {
            let [policy, workflow, step, message] = key.clone();
            [policy, workflow, step, cases.count.to_string(), cases.example.clone(), message]
        });
        let not_judged = self.not_judged.iter().map(|(reason, cases)| [cases.count.to_string(), cases.example.clone(), reason.clone()]);
        sections([
            table(["POLICY", "AT", "MODE", "ALLOWS", "DENIES", "EXCEPTS"], tallies),
            table_with(["DENIED BY", "WORKFLOW", "STEP", "TIMES", "EXAMPLE", "MESSAGE"], &["STEP"], denials),
            table(["NOT JUDGED", "EXAMPLE", "REASON"], not_judged),
        ])
    }

    pub(super) fn value(&self) -> Value {
        let tally = |(name, tally): (&String, &Tally)| {
            let Tally { at, mode, allowed, denied, excepted } = tally;
            json!({"name": name, "at": point(*at), "mode": mode.name(), "allowed": allowed, "denied": denied, "excepted": excepted})
        };
        let denial = |(key, cases): (&[String; 4], &Cases)| {
            let [policy, workflow, step, message] = key;
            json!({"policy": policy, "workflow": workflow, "step": step, "message": message, "count": cases.count, "example": cases.example})
        };
        let skipped = |(reason, cases): (&String, &Cases)| json!({"reason": reason, "count": cases.count, "example": cases.example});
        let [workflows, starts, steps] = self.judged;
        json!({
            "judged": {"workflows": workflows, "starts": starts, "steps": steps},
            "policies": self.tallies.iter().map(tally).collect::<Vec<_>>(),
            "denials": self.denials.iter().map(denial).collect::<Vec<_>>(),
            "not_judged": self.not_judged.iter().map(skipped).collect::<Vec<_>>(),
        })
    }
}

/// For each exception that may read hidden values: a policy of the same name that requires its `when`. The verdict of the
/// real policy does not say whether a `when` is false or has no value. The verdicts of these do.
fn exceptions_of(policy: &Policy) -> Vec<Policy> {
    let PolicyDefinition { name, at, except, .. } = files::as_of_today(policy);
    let conditions = except.into_iter().map(|exception| exception.when).filter(|when| HIDEABLE.iter().any(|word| when.contains(word)));
    conditions.map(|require| Policy::new(PolicyDefinition { name: name.clone(), at, require, ..PolicyDefinition::default() })).collect()
}

fn point(at: PolicyPoint) -> &'static str {
    match at {
        PolicyPoint::Apply => "apply",
        PolicyPoint::Start => "start",
        PolicyPoint::Step => "step",
    }
}
