//! Lets the policies judge a task before its first attempt, and records their violations.

use crate::{EventKind, Failure, Payload, PolicySubject, PolicyViolation, Route, StepId, decide::Decider, run::Instance};

impl<'d> Decider<'_, 'd, '_> {
    /// Judges a task with its evaluated `with`, queues and selectors. Returns its failure if it is denied.
    pub(in crate::decide) fn judge(
        &mut self,
        instance: &Instance<'d>,
        input: Option<&Payload>,
        route: Option<&Route>,
    ) -> Result<(), Failure> {
        let subject = PolicySubject::Step { run: self.draft.run, step: &instance.id, input, route };
        let verdicts = self.context.policies.judge(&subject, self.context.now);
        let denial = verdicts.denial(&subject);
        self.draft.spend_on_policies(verdicts.rounds);
        self.record_violations(Some(&instance.id), verdicts.violations);
        denial.map_or(Ok(()), |denial| Err(denial.failure()))
    }

    /// Records the violations of a step, or of the run's start.
    pub(in crate::decide) fn record_violations(&mut self, step: Option<&StepId>, violations: Vec<PolicyViolation>) {
        for violation in violations {
            self.push(EventKind::PolicyViolated { step: step.cloned(), violation: Box::new(violation) });
        }
    }
}
