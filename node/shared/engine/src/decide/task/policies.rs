//! Lets the policies judge a task before its first attempt, and records their violations. Those with `each_attempt` judge it again
//! before each lease. A task that they deny stays queued until a worker would get it, so that it fails in one place only.

use crate::{
    EventKind, Failure, Payload, PolicySubject, PolicyVerdict, PolicyViolation, Route, StepId,
    decide::Decider,
    run::{Instance, States},
};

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

    /// True if a policy with `each_attempt` denies the next attempt of a task that was judged before. Records nothing.
    pub(in crate::decide) fn denies_attempt(&mut self, instance: &Instance<'d>) -> bool {
        let Some(state) = self.draft.current(instance).filter(|state| state.status.is_open()) else { return false };
        let subject =
            PolicySubject::Step { run: self.draft.run, step: &instance.id, input: state.input.as_ref(), route: state.route.as_deref() };
        let verdicts = self.context.policies.judge_attempt(&subject, self.context.now);
        self.draft.spend_on_policies(verdicts.rounds);
        verdicts.violations.iter().any(|violation| violation.verdict == PolicyVerdict::Denied)
    }

    /// Fails a queued task if a policy denies its next attempt, and returns true. All policies judge it then, so that the
    /// failure names each that needs an override.
    pub(super) fn fails_by_policy(&mut self, instance: &Instance<'d>) -> bool {
        if !self.denies_attempt(instance) || self.may_have_run(instance) {
            return false;
        }
        let (input, route) = self.draft.current(instance).map(|state| (state.input.clone(), state.route.clone())).unwrap_or_default();
        let Err(failure) = self.judge(instance, input.as_ref(), route.as_deref()) else { return false };
        self.fail_step(instance, failure);
        true
    }

    /// Records the violations of a step, or of the run's start.
    pub(in crate::decide) fn record_violations(&mut self, step: Option<&StepId>, violations: Vec<PolicyViolation>) {
        for violation in violations {
            self.push(EventKind::PolicyViolated { step: step.cloned(), violation: Box::new(violation) });
        }
    }
}
