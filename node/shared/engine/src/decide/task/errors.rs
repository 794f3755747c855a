//! Applies the `errors` of a step to the failure of an attempt.

use std::sync::Arc;

use crate::{
    Failure, Outcome,
    decide::Decider,
    run::{Instance, View, detailed_failure},
};

impl<'d> Decider<'_, 'd, '_> {
    /// The outcome as the first rule that matches changes it. A failure that means an unknown result stays as it is.
    pub(super) fn named(&self, instance: &Instance<'d>, outcome: Outcome) -> Outcome {
        let is_ruled = |failure: &Failure| instance.step.kind.task().is_some_and(|task| !super::once::means_unknown(task, &failure.kind));
        let failure = match outcome {
            Outcome::Failed(failure) if !instance.step.errors.is_empty() && is_ruled(&failure) => failure,
            outcome => return outcome,
        };
        self.draft.begin_step();
        let view = View { given: Some(Arc::new(detailed_failure(&failure))), ..self.draft.view(instance) };
        // Each kind of failure has other details, so a rule for one can't be evaluated for another.
        let Some(rule) = instance.step.errors.iter().find(|rule| rule.condition.evaluate_bool(&view) == Ok(true)) else {
            return Outcome::Failed(failure);
        };
        let non_retryable = rule.retryable.map_or(failure.non_retryable, |retryable| !retryable);
        Outcome::Failed(Failure { kind: rule.failure_type.clone().unwrap_or(failure.kind), non_retryable, ..failure })
    }
}
