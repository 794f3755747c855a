//! Terminate: ends the run at once and undoes nothing. Executing attempts lose their leases without
//! notice, and each leaves its step in doubt.

use super::{Decider, End, stop::goes_on_by_itself};
use crate::run::{Instance, States, entry_at};
use crate::{EventKind, Outcome, Principal, Rejection, RunStatus, StepStatus};

/// Terminating a terminated run changes nothing.
pub(super) fn terminate(decider: &mut Decider<'_, '_, '_>, principal: &Principal, reason: &str) -> Result<(), Rejection> {
    match decider.draft.head().status {
        RunStatus::Running
        | RunStatus::Failing
        | RunStatus::Cancelling
        | RunStatus::Queued
        | RunStatus::Compensating
        | RunStatus::NeedsAttention => {}
        RunStatus::Terminated => return Ok(()),
        status @ (RunStatus::Succeeded | RunStatus::Failed | RunStatus::Cancelled) => return Err(Rejection::RunEnded(status)),
    }
    decider.cut_everything();
    let unknown_result = decider.reports_unknown_result();
    decider.push(EventKind::RunEnded {
        status: RunStatus::Terminated,
        output: None,
        failure: None,
        principal: Some(principal.clone()),
        reason: reason.to_owned(),
        unknown_result,
    });
    Ok(())
}

impl<'d> Decider<'_, 'd, '_> {
    /// Ends all open entries of the run, the innermost first.
    fn cut_everything(&mut self) {
        let plan = self.draft.run.plan();
        let open = self.draft.index.open.from(std::ops::Bound::Unbounded);
        let mut instances: Vec<_> =
            open.filter_map(|((scope, position), ())| Instance::of(plan, &entry_at(plan, scope, *position)?)).collect();
        let depth = |instance: &Instance<'d>| {
            std::iter::successors(instance.scope.clone(), |scope| Instance::of(plan, scope).and_then(|around| around.scope)).count()
        };
        instances.sort_by_cached_key(|instance| std::cmp::Reverse(depth(instance)));
        for instance in instances {
            let Some(state) = self.draft.current(&instance) else { continue };
            match state.status {
                StepStatus::Leased => {
                    let outcome = Outcome::Cancelled { nothing_done: false };
                    let (step, attempt) = (instance.id.clone(), state.attempt);
                    self.push(EventKind::AttemptEnded { step, attempt, outcome, retry_at: None, in_doubt: false });
                }
                StepStatus::Running if state.child.is_some() && goes_on_by_itself(&instance) => {}
                // The run owes the cancellation to its child run. It is delivered after this
                // decision.
                StepStatus::Running if state.child.is_some() => self.cancel_child(&instance, "the parent was terminated"),
                // The container had ended and was being undone. That stops here.
                status if status.is_final() => {
                    let scope = Some(instance.id.clone());
                    self.push(EventKind::PhaseChanged { scope, phase: crate::Phase::Stopping, failure: None, deadline: None });
                    continue;
                }
                _ => {}
            }
            self.cancel_begun_children(&instance, "the parent was terminated");
            self.end_at_once(&instance, End::of(StepStatus::Cancelled));
        }
    }
}
