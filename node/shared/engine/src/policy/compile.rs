//! Compiles the conditions of a policy, and evaluates them.

use super::{PolicyMode, PolicyPoint, variables};
use crate::Timestamp;
use crate::expr::{Condition, Variables};
use crate::plan::Problem;

/// The definition of a policy in the form that the engine reads.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PolicyDefinition {
    /// Name of the policy.
    pub name: String,
    /// Who is responsible for it. May be empty.
    pub owner: String,
    /// The address of the instructions for people. May be empty.
    pub runbook: String,
    /// When the policy judges.
    pub at: PolicyPoint,
    /// CEL source of `match`. Empty for everything.
    pub matches: String,
    /// CEL source of what must be true.
    pub require: String,
    /// What is wrong if the policy is violated. Empty for the source of `require`.
    pub message: String,
    /// What follows from a violation.
    pub mode: PolicyMode,
    /// True if the policy denies compensations like other steps.
    pub denies_compensations: bool,
    /// True if the policy also judges each attempt of a step.
    pub each_attempt: bool,
    /// Violations that are accepted for some time.
    pub except: Vec<PolicyException>,
}

/// Accepts some violations of a policy for some time.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PolicyException {
    /// CEL source of the condition that selects the violations.
    pub when: String,
    /// The first moment at which the exception no longer applies.
    pub until: Timestamp,
    /// Why there is an exception.
    pub reason: String,
}

/// A policy whose conditions are compiled.
#[derive(Debug)]
pub struct Policy {
    definition: PolicyDefinition,
    matches: Option<Compiled>,
    require: Compiled,
    /// The `when` of each exception.
    except: Vec<Compiled>,
}

/// A condition, or its mistakes.
type Compiled = Result<Condition, Vec<Problem>>;

impl Policy {
    /// Compiles a policy. A condition with a mistake has no value, so a stored policy that this version finds wrong is
    /// violated, not ignored. [`Self::problems`] has the mistakes.
    pub fn new(definition: PolicyDefinition) -> Self {
        let types = variables::types(definition.at);
        let compile = |path: &str, source: &str| {
            Condition::compile(source, &types)
                .map_err(|problems| problems.into_iter().map(|problem| Problem { path: path.to_owned(), ..problem }).collect::<Vec<_>>())
        };
        let matches = (!definition.matches.is_empty()).then(|| compile("spec.match", &definition.matches));
        let require = compile("spec.require", &definition.require);
        let exceptions = definition.except.iter().enumerate();
        let except = exceptions.map(|(index, exception)| compile(&format!("spec.except[{index}].when"), &exception.when)).collect();
        Self { definition, matches, require, except }
    }

    /// The definition that the policy was compiled from.
    pub fn definition(&self) -> &PolicyDefinition {
        &self.definition
    }

    /// The mistakes in the conditions, with paths such as `spec.require`.
    pub fn problems(&self) -> Vec<Problem> {
        self.conditions().filter_map(|condition| condition.as_ref().err()).flatten().cloned().collect()
    }

    fn conditions(&self) -> impl Iterator<Item = &Compiled> {
        self.matches.iter().chain([&self.require]).chain(&self.except)
    }

    /// What the conditions read, see [`Condition::reads`].
    pub(super) fn reads(&self) -> impl Iterator<Item = (usize, Option<&str>)> {
        self.conditions().filter_map(|condition| condition.as_ref().ok()).flat_map(Condition::reads)
    }

    /// Whether the requirement is met. `None` if the policy does not apply. The error says which condition has no value.
    pub(super) fn is_met(&self, variables: &dyn Variables, rounds: &mut f64) -> Result<Option<bool>, String> {
        if let Some(matches) = &self.matches
            && !holds("match", matches, variables, rounds)?
        {
            return Ok(None);
        }
        holds("require", &self.require, variables, rounds).map(Some)
    }

    /// The first exception that applies.
    pub(super) fn exception(&self, variables: &dyn Variables, rounds: &mut f64) -> Option<&PolicyException> {
        let mut open = self.definition.except.iter().zip(&self.except).filter(|(exception, _)| variables.now() < exception.until);
        open.find(|(_, when)| holds("when", when, variables, rounds) == Ok(true)).map(|(exception, _)| exception)
    }

    /// What is wrong if the policy is violated.
    pub(super) fn message(&self) -> String {
        match self.definition.message.trim() {
            "" => format!("it requires `{}`", self.definition.require.split_whitespace().collect::<Vec<_>>().join(" ")),
            message => message.to_owned(),
        }
    }
}

fn holds(field: &str, condition: &Compiled, variables: &dyn Variables, rounds: &mut f64) -> Result<bool, String> {
    match condition {
        Ok(condition) => condition.holds(variables, rounds).map_err(|error| format!("`{field}` has no value: {error}")),
        Err(problems) => Err(format!("`{field}` has a mistake: {}", problems.first().map_or("", |problem| problem.message.as_str()))),
    }
}
