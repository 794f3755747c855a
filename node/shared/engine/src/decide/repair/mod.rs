//! Repairs: what people can do to a run that failed, ended or is stuck. Each repair is recorded
//! with the person and the reason, before the events that follow from it.

mod compensate;
mod migrate;
mod reopen;
mod restart;
mod retry;
mod skip;

pub(super) use compensate::compensate;
pub(super) use migrate::migrate;
pub(super) use restart::restart_from;
pub(super) use retry::retry;
pub(super) use skip::skip;

use super::Decider;
use crate::{AttentionCause, EventKind, FailureKey, NoteKind, Phase, Principal, Rejection, Repair, RunStatus, StepId, Timestamp};

/// The person who asks for a change, and their reason.
#[derive(Clone, Copy)]
pub(super) struct Justification<'w> {
    pub(super) principal: &'w Principal,
    pub(super) reason: &'w str,
}

/// Records a note about the run.
pub(super) fn annotate(
    decider: &mut Decider<'_, '_, '_>,
    principal: &Principal,
    text: &str,
    incident: bool,
    kind: &NoteKind,
) -> Result<(), Rejection> {
    let kind = Some(kind.clone());
    decider.push(EventKind::RunAnnotated { principal: principal.clone(), text: text.to_owned(), incident, kind });
    Ok(())
}

impl Decider<'_, '_, '_> {
    /// True if the run needs attention and has not started to undo its work.
    fn is_held(&self) -> bool {
        let head = self.draft.head();
        let cause = head.attention.as_ref().map(|attention| attention.cause);
        head.status == RunStatus::NeedsAttention && matches!(cause, Some(AttentionCause::Hold | AttentionCause::NoReturn))
    }

    fn repaired(&mut self, repair: Repair, step: Option<StepId>, why: Justification<'_>, overrides: bool) {
        self.record_repair(repair, step, why, overrides, false);
    }

    fn record_repair(&mut self, repair: Repair, step: Option<StepId>, why: Justification<'_>, overrides: bool, keeps_journals: bool) {
        let (principal, reason) = (why.principal.clone(), why.reason.to_owned());
        let addresses = Some(Box::new(FailureKey::of_run(self.draft.head()).unwrap_or_default()));
        self.push(EventKind::Repaired { repair, step, principal, reason, overrides, addresses, keeps_journals });
    }

    fn reopen_run(&mut self, phase: Phase) {
        let notify = self.draft.head().notify.clone();
        self.reopen_run_for(phase, notify);
    }

    /// Reopens the run in this phase. A run that had ended has released its slot, so it requests
    /// one again.
    fn reopen_run_for(&mut self, phase: Phase, notify: Option<StepId>) {
        let had_ended = self.draft.head().ended_at.is_some();
        let deadline = match phase {
            Phase::Forward => self.forward_deadline(),
            Phase::Compensating => self.compensation_deadline(),
            _ => None,
        };
        self.push(EventKind::RunReopened { phase, deadline, notify });
        if had_ended {
            self.retake_slot();
        }
    }

    /// Retries the compensation that failed, and continues to undo the rest.
    fn go_on_back(&mut self) {
        let head = self.draft.head();
        let (phase, compensates) = (head.phase(), head.cancel_compensates);
        let cancelled = head.cancelled_by.clone().filter(|_| phase == Phase::Rewinding);
        self.reopen_run(phase);
        // Reopening clears a cancellation. Record it again, or the run would go forward after
        // rewinding.
        if let Some((principal, reason)) = cancelled {
            self.push(EventKind::RunCancelRequested { principal, reason, compensate: compensates });
        }
        self.fail_again();
    }

    pub(super) fn forward_deadline(&self) -> Option<Timestamp> {
        self.draft.run.plan().timeout.map(|timeout| self.context.now.plus(timeout))
    }

    pub(super) fn compensation_deadline(&self) -> Option<Timestamp> {
        self.draft.run.plan().compensation_timeout.map(|timeout| self.context.now.plus(timeout))
    }
}
