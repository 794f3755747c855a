//! Skip: continues without a step. The step is either waiting, or it is a step or container that
//! failed and holds up the run.

use super::super::{Decider, End, reserved};
use super::Justification;
use crate::run::{Instance, States, in_scope};
use crate::{EventKind, Payload, Rejection, Repair, Role, RunStatus, SkipCause, StepId, StepStatus, failure_type};

pub(in super::super) fn skip(
    decider: &mut Decider<'_, '_, '_>,
    step: &StepId,
    output: Option<&Payload>,
    why: Justification<'_>,
) -> Result<(), Rejection> {
    decider.alive()?;
    let instance = decider.instance(step)?;
    let status = decider.draft.current(&instance).map_or(StepStatus::Pending, |state| state.status);
    let waits = matches!(status, StepStatus::Queued | StepStatus::Waiting | StepStatus::BackingOff | StepStatus::Awaiting);
    let needs_attention = decider.draft.head().status == RunStatus::NeedsAttention;
    let holds_up = match instance.undoes {
        true => needs_attention && matches!(status, StepStatus::Failed | StepStatus::Cancelled),
        // No step waits for the steps of `on_attention`. A compensation that has failed is skipped as a whole.
        false if matches!(instance.step.role, Role::OnAttention | Role::Undoing) => false,
        false => decider.is_held() && decider.goes_on_alone(&instance),
    };
    let is_part = instance.item.is_some() || matches!(instance.step.role, Role::Guard { .. });
    if is_part || !(waits || holds_up) {
        return Err(Rejection::CantSkip { step: step.clone(), status });
    }
    let overrides = decider.passes_approval(&instance, why)?;
    decider.repaired(Repair::Skip, Some(step.clone()), why, overrides);
    if holds_up {
        decider.open_again(&instance);
    }
    decider.end(&instance, End { output: output.cloned(), skip: Some(SkipCause::Operator), ..End::of(StepStatus::Skipped) });
    match instance.undoes {
        _ if !holds_up => {}
        true => decider.go_on_back(),
        false if decider.stays_held() => {
            decider.settle();
            return Ok(());
        }
        // Steps that were stopped because of the skipped step start again.
        false => decider.go_forward(),
    }
    decider.review_everything();
    if holds_up {
        decider.catch_up()?;
    }
    decider.settle();
    Ok(())
}

impl<'d> Decider<'_, 'd, '_> {
    /// Checks that the person may give every approval that this skip replaces. Approvals inside of
    /// a container count, and so do those in workflows that the step starts. Returns true if an
    /// approval is overridden.
    fn passes_approval(&self, instance: &Instance<'d>, why: Justification<'_>) -> Result<bool, Rejection> {
        if instance.undoes {
            // Compensations need no approval.
            return Ok(false);
        }
        let plan = self.draft.run.plan();
        let scope = Some(instance.id.clone());
        let (mut overrides, mut next) = (false, vec![instance.step]);
        while let Some(step) = next.pop() {
            next.extend(step.body.iter().map(|&index| &plan.steps[index]));
            // A step inside of items has several entries, and some may not exist yet. It counts as
            // not approved.
            let asked =
                if step.index == instance.step.index { Some(instance.clone()) } else { Instance::of(plan, &in_scope(&scope, step)) };
            let given =
                asked.as_ref().and_then(|asked| self.draft.current(asked)).is_some_and(|state| state.status == StepStatus::Succeeded);
            if !given {
                overrides |= self.may_pass(&asked.as_ref().unwrap_or(instance).id, step, why.principal)?;
            }
        }
        Ok(overrides)
    }

    /// Asks for attention again if going forward would repeat another step with an unknown result. A skip decides about one step.
    fn stays_held(&mut self) -> bool {
        let Some((other, attention)) = self.unknown_to_repeat(&None).zip(self.draft.head().attention.clone()) else { return false };
        let message = "it may have had an effect, and `on_crash: fail` applies; skip it, too, or retry the run to execute it again";
        let failure = Some(reserved(failure_type::INTERRUPTED, message).of_step(&other));
        // A new request begins the steps of `on_attention` anew, which would orphan those that are open.
        let plan = self.draft.run.plan();
        let is_open = |step: &crate::PlannedStep| self.draft.entry(&step.id).is_some_and(|state| state.status.is_open());
        let amends = plan.on_attention.iter().map(|&index| &plan.steps[index]).any(is_open);
        self.push(EventKind::AttentionRequested { cause: attention.cause, step: attention.step, failure, amends });
        true
    }

    /// Reopens an ended step, so that it can end as skipped. Work inside of a container is kept.
    fn open_again(&mut self, instance: &Instance<'d>) {
        if !instance.undoes && instance.step.kind.is_container() {
            return self.push(EventKind::ScopeReopened { step: instance.id.clone(), step_deadline: None });
        }
        self.reopen(instance);
    }
}
