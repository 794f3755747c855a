//! A blocked function waits for other code: it is tried again and again, and no try counts as a failure (ADR 0119).

use crate::{
    Failure, Millis, Outcome, StepState, StepStatus,
    decide::{
        Decider,
        task::{attempt::salt, backoff::splitmix},
    },
    failure_type,
    run::{Instance, States},
};

/// Failures that a deploy or a migration can repair. Older code of a repairable function reports them as final.
const REPAIRABLE: &[&str] = &[
    "CheckpointRefused",
    "DecryptionFailed",
    "InvalidStep",
    "StepOrderChanged",
    failure_type::INVALID_WAIT,
    failure_type::SECRET_UNAVAILABLE,
];

/// The history gets the message with each try, so it is short.
const MESSAGE_CHARS_MAX: usize = 1000;

impl<'d> Decider<'_, 'd, '_> {
    pub(in crate::decide) fn is_repairable(&self, instance: &Instance<'d>) -> bool {
        self.journal_of(instance).is_some_and(|journal| journal.repairable)
    }

    /// The outcome to record, with regard to whether it blocks the function.
    pub(in crate::decide) fn blocking(&self, instance: &Instance<'d>, outcome: Outcome) -> Outcome {
        let failure = match outcome {
            Outcome::Blocked(failure) => failure,
            Outcome::Failed(failure) if REPAIRABLE.contains(&failure.kind.as_str()) && self.is_repairable(instance) => failure,
            outcome => return outcome,
        };
        if self.is_dry_run() {
            return Outcome::Failed(Failure { non_retryable: true, ..failure });
        }
        let details = failure.details.filter(|_| !self.draft.current(instance).is_some_and(StepState::is_blocked));
        let message = quorus_rules::cut(&failure.message, MESSAGE_CHARS_MAX);
        Outcome::Blocked(Failure { message, details, non_retryable: false, ..failure })
    }

    /// The pause doubles from a second to a minute. After about an hour it is five minutes, so the history grows slowly.
    pub(in crate::decide) fn blocked_delay(&self, instance: &Instance<'d>, state: &StepState) -> Millis {
        let tries = state.journal.as_ref().map_or(0, |journal| journal.blocked);
        let most: u64 = if tries < 64 { (1000 << tries.min(6)).min(60_000) } else { 300_000 };
        // Many functions are blocked by the same deploy.
        Millis(most - splitmix(self.context.seed ^ salt(instance, state.attempt)) % (most / 4))
    }

    /// Ends the pauses of the blocked functions among these steps.
    pub(in crate::decide) fn try_blocked(&mut self, is_wanted: impl Fn(&crate::PlannedStep) -> bool) {
        for instance in self.open_instances().into_iter().filter(|instance| is_wanted(instance.step)) {
            if self.draft.current(&instance).is_some_and(|state| state.is_blocked() && state.status == StepStatus::BackingOff) {
                self.queue_function(&instance);
            }
        }
    }
}
