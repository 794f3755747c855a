//! Approvals by people whose identity is not verified. A cluster that refuses them says so when a
//! workflow is applied, while a run waits for an approval, and when an approval is refused.

use quorus_engine::{Plan, PlannedKind};
use quorus_proto::v1;

use crate::{ServiceContext, route::refusals::APPROVAL_REMEDY};

/// The code of the warning about approvals that nobody can give. Clients know the code and always show the warning,
/// because it can't be found out from the definition alone.
const NOBODY_CAN_APPROVE: &str = "nobody-can-approve";

/// True if people can approve steps: the cluster verifies their identity, or accepts approvals without that.
fn can_be_given(context: &ServiceContext) -> bool {
    context.system.is_secure() || context.system.allows_unverified_approvals()
}

/// Returns a warning if a workflow needs approvals that nobody can give in this cluster.
pub fn warning(context: &ServiceContext, plan: &Plan) -> Option<v1::Problem> {
    let step = plan.steps.iter().find(|step| matches!(step.kind, PlannedKind::Approval(_))).filter(|_| !can_be_given(context))?;
    Some(v1::Problem {
        path: "spec.steps".to_owned(),
        code: NOBODY_CAN_APPROVE.to_owned(),
        message: format!(
            "step {} waits for an approval, and nobody can give one: this cluster does not verify the identity of people",
            step.id
        ),
        hint: APPROVAL_REMEDY.to_owned(),
        warning: true,
        ..v1::Problem::default()
    })
}

/// The reason why a step waits for an approval. If the cluster refuses unverified approvals, the
/// text says that nobody can give one.
pub fn missing(context: &ServiceContext, reason: &str) -> String {
    if can_be_given(context) {
        return reason.to_owned();
    }
    format!("{reason}; nobody can give one, because this cluster does not verify the identity of people: {APPROVAL_REMEDY}")
}
