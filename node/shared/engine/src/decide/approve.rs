//! Approve: a person approves or rejects. The approval step succeeds after as many different people
//! approved as it requires, and fails with the first rejection.

use serde_json::json;

use super::{Decider, permanent};
use crate::run::{Instance, States};
use crate::{
    Approval, EventKind, Payload, PlannedApproval, PlannedKind, PlannedStep, Principal, Rejection, StepId, StepState, StepStatus,
    WorkflowApprovals, failure_type,
};

pub(super) fn approve(
    decider: &mut Decider<'_, '_, '_>,
    step: &StepId,
    approve: bool,
    principal: &Principal,
    reason: &str,
) -> Result<(), Rejection> {
    decider.alive()?;
    let instance = decider.instance(step)?;
    let state = decider.draft.current(&instance).filter(|state| state.status == StepStatus::Awaiting);
    let (PlannedKind::Approval(approval), Some(state)) = (&instance.step.kind, state) else {
        return Err(Rejection::NotAwaitingApproval(step.clone()));
    };
    decider.may_approve(step, approval, principal)?;
    let digest = decider.draft.digest();
    if counted(state, digest).any(|given| given.principal.may_be(principal)) {
        return Err(Rejection::AlreadyApproved { step: step.clone(), subject: principal.subject.clone() });
    }
    let word = Approval { principal: principal.clone(), approve, reason: reason.to_owned(), time: decider.context.now, digest };
    decider.push(EventKind::ApprovalRecorded { step: step.clone(), approval: word });
    decider.weigh(&instance, approval);
    decider.settle();
    Ok(())
}

/// The approvals that count: those that were given for the current definition of the run.
fn counted(state: &StepState, digest: [u8; 32]) -> impl Iterator<Item = &Approval> {
    state.approvals.iter().filter(move |given| given.digest == digest)
}

impl<'d> Decider<'_, 'd, '_> {
    /// Checks that a person may decide this approval: their identity is verified (or the cluster
    /// allows others), they have one of the roles, and they are not the excluded starter of the
    /// run.
    pub(super) fn may_approve(&self, step: &StepId, approval: &PlannedApproval, principal: &Principal) -> Result<(), Rejection> {
        if !principal.verified && !self.context.allow_unverified {
            return Err(Rejection::Unverified(principal.subject.clone()));
        }
        if !approval.approvers.iter().any(|role| principal.roles.contains(role)) {
            return Err(Rejection::NotAnApprover { step: step.clone(), roles: approval.approvers.clone() });
        }
        let starter = self.draft.run.info().starter();
        if approval.exclude_starter && (principal.may_be(starter) || starter.poster().is_some_and(|poster| principal.may_be(&poster))) {
            return Err(Rejection::StarterExcluded(step.clone()));
        }
        Ok(())
    }

    /// Checks that a person may skip this step: they must be allowed to give each approval that the
    /// step stands for, including those in a workflow that it starts. Returns false if the step
    /// asks for no approval.
    pub(super) fn may_pass(&self, id: &StepId, step: &PlannedStep, principal: &Principal) -> Result<bool, Rejection> {
        let approvals = match (&step.kind, self.context.behind.get(&step.id)) {
            (PlannedKind::Approval(approval), _) => std::slice::from_ref(approval),
            (_, Some(WorkflowApprovals { lost: Some(workflow), .. })) => {
                return Err(Rejection::ApproversLost { step: id.clone(), workflow: workflow.clone() });
            }
            (_, Some(behind)) => &behind.approvals,
            (_, None) => return Ok(false),
        };
        approvals.iter().try_for_each(|approval| self.may_approve(id, approval, principal))?;
        Ok(!approvals.is_empty())
    }

    /// Ends the approval step after the first rejection, or once enough people have approved.
    fn weigh(&mut self, instance: &Instance<'d>, approval: &PlannedApproval) {
        let Some(state) = self.draft.current(instance) else { return };
        let given: Vec<&Approval> = counted(state, self.draft.digest()).collect();
        if let Some(no) = given.iter().find(|given| !given.approve) {
            let message = format!("{} rejected it: {}", no.principal.subject, no.reason);
            return self.fail_step(instance, permanent(failure_type::REJECTED, &message));
        }
        if given.len() >= approval.required as usize {
            let who: Vec<&str> = given.iter().map(|given| given.principal.subject.as_str()).collect();
            let output = Payload::json(&json!({"approved_by": who}));
            self.succeed(instance, Some(output));
        }
    }
}
