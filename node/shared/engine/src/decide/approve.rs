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
    (approve, values): (bool, Option<&Payload>),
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
    let first = counted(state, digest).find(|given| given.values.is_some());
    let values = to_record(approval, approve, values, first).map_err(|why| Rejection::InvalidValues { step: step.clone(), why })?;
    let word = Approval { principal: principal.clone(), approve, reason: reason.to_owned(), time: decider.context.now, digest, values };
    decider.push(EventKind::ApprovalRecorded { step: step.clone(), approval: word });
    decider.weigh(&instance, approval);
    decider.settle();
    Ok(())
}

/// Maximum size of the values of an approval. Lists of approvals show them.
const VALUES_BYTES_MAX: usize = 16 * 1024;

/// The values that a decision records. All approvers approve the same ones, which `first` has given.
fn to_record(
    approval: &PlannedApproval,
    approve: bool,
    given: Option<&Payload>,
    first: Option<&Approval>,
) -> Result<Option<Payload>, String> {
    let given = given.filter(|given| !given.data.is_empty());
    let asked = match (&approval.values, given) {
        (None, Some(_)) => return Err("the step asks for none".to_owned()),
        (_, Some(_)) if !approve => return Err("a rejection has none".to_owned()),
        (Some(asked), given) if approve && (given.is_some() || first.is_none()) => asked,
        _ => return Ok(None),
    };
    if given.is_some_and(|given| given.data.len() > VALUES_BYTES_MAX) {
        return Err(format!("they have more than {} KiB", VALUES_BYTES_MAX >> 10));
    }
    let parsed =
        given.map_or(Ok(json!({})), |given| serde_json::from_slice(&given.data)).map_err(|error| format!("they are no JSON: {error}"));
    let values = (asked.check.0)(parsed?)?;
    match first {
        None => Ok(Some(Payload::json(&values))),
        Some(first) if values_of(first).as_ref() == Some(&values) => Ok(None),
        Some(first) => Err(format!("{} has approved others; approve those without giving any, or reject", first.principal.subject)),
    }
}

fn values_of(approval: &Approval) -> Option<serde_json::Value> {
    serde_json::from_slice(&approval.values.as_ref()?.data).ok()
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
            let mut output = json!({"approved_by": who});
            if let Some(values) = given.iter().find_map(|given| values_of(given)) {
                output["values"] = values;
            }
            self.succeed(instance, Some(Payload::json(&output)));
        }
    }
}
