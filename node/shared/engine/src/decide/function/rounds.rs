//! A function without an end begins again with a new input. It stays in its run, so no signal has to move (ADR 0119).
//!
//! Invariant: the state of the run does not grow with the rounds.

use serde_json::json;

use crate::{Failure, FunctionChange, NextRound, Outcome, decide::Decider, run::Instance};

/// The least number of taken signals whose ids a run keeps, so that it ignores them if they are sent again.
const SIGNALS_REMEMBERED: usize = 1_000;
/// Bounds the event that forgets signals.
const FORGOTTEN_MAX: usize = 25_000;

impl<'d> Decider<'_, 'd, '_> {
    /// The outcome to record for a function that wants to begin again.
    pub(in crate::decide) fn continuation_of_function(&self, next: NextRound) -> Outcome {
        if self.can_keep(next.input.as_ref()) {
            return Outcome::Continued(next);
        }
        let failure = Failure { non_retryable: true, ..self.run_too_large("input of the next round") };
        if next.repairable { Outcome::Blocked(failure) } else { Outcome::Failed(failure) }
    }

    pub(in crate::decide) fn begin_round(&mut self, instance: &Instance<'d>) {
        if self.is_dry_run() {
            return self.skip_in_dry_run(instance, Some(json!({"kind": "wait", "name": "continue"})));
        }
        self.cancel_begun_children(instance, "the parent's function has begun its next round");
        self.forget_signals(instance);
        self.queue_function(instance);
    }

    fn forget_signals(&mut self, instance: &Instance<'d>) {
        let keys = self.draft.run.signals().keys();
        if keys.len() <= 2 * SIGNALS_REMEMBERED {
            return;
        }
        let signals = keys.filter_map(|key| Some((key, self.draft.signal(key)?)));
        let mut taken: Vec<_> = signals.filter(|(_, signal)| signal.consumed_by.as_ref() == Some(&instance.id)).collect();
        if taken.len() > 2 * SIGNALS_REMEMBERED {
            taken.sort_by_key(|(key, _)| key.seq);
            taken.truncate((taken.len() - SIGNALS_REMEMBERED).min(FORGOTTEN_MAX));
            let signals = taken.into_iter().map(|(key, signal)| (key.clone(), signal.id.clone())).collect();
            self.change_function(instance, FunctionChange::SignalsForgotten(signals));
        }
    }
}
