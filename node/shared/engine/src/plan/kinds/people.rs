//! Plans `signal` and `approval` steps.

use crate::expr::Reading;
use crate::plan::Problem;
use crate::plan::check_fields::declared_signal;
use crate::plan::check_names::word;
use crate::plan::expressions::{Compiler, ExpressionPosition};
use crate::plan::types::{PlannedApproval, PlannedExpression, PlannedSignal};
use crate::{ApprovalDefinition, Kind, SignalDefinition, StepDefinition};

/// Maximum number of approvals that a step may require.
const APPROVALS_MAX: u32 = 100;

impl Compiler<'_> {
    pub(super) fn signal(&mut self, at: &ExpressionPosition, vertex: usize, signal: &SignalDefinition) -> PlannedSignal {
        let path = format!("{}.signal.name", at.path);
        word(&path, "the signal's name", &signal.name, "invalid-signal", &mut self.problems);
        declared_signal(self.definition, &path, &signal.name, &mut self.problems);
        self.warn_if_unbounded(at, vertex, "signal");
        let at = ExpressionPosition { reading: Reading { signal: true, ..at.reading }, ..at.clone() };
        let matches = signal.matches.as_ref().and_then(|source| self.expression(&at, ".signal.match", source));
        PlannedSignal { name: signal.name.clone(), matches: matches.map(PlannedExpression), buffered: !signal.unbuffered }
    }

    pub(super) fn approval(&mut self, at: &ExpressionPosition, vertex: usize, approval: &ApprovalDefinition) -> PlannedApproval {
        let path = format!("{}.approval", at.path);
        if approval.approvers.is_empty() {
            let message = "nobody can approve";
            self.error(format!("{path}.approvers"), "missing-approvers", message, "name at least one role, for example [release_managers]");
        }
        for (index, role) in approval.approvers.iter().enumerate() {
            word(&format!("{path}.approvers[{index}]"), "a role", role, "invalid-role", &mut self.problems);
        }
        if approval.required > APPROVALS_MAX {
            let message = format!("{} approvals are more than {APPROVALS_MAX}", approval.required);
            self.error(format!("{path}.required"), "invalid-required", message, "");
        }
        self.warn_if_unbounded(at, vertex, "approval");
        PlannedApproval {
            approvers: approval.approvers.clone(),
            required: approval.required.max(1),
            exclude_starter: approval.exclude_starter,
            values: approval.values.clone(),
        }
    }

    /// Warns if neither the step nor anything around it has a timeout, and no `wait` in a race ends it.
    fn warn_if_unbounded(&mut self, at: &ExpressionPosition, vertex: usize, kind: &str) {
        let vertices = &self.flat.vertices;
        let bounded = std::iter::once(vertex)
            .chain(self.flat.containers(vertex))
            .any(|vertex| vertices[vertex].step().is_some_and(|step| step.timeout.is_some() || step.timeout_expression.is_some()));
        let is_sure_wait =
            |step: &StepDefinition| matches!(step.kind, Some(Kind::Wait(_))) && step.condition.is_none() && step.needs.is_empty();
        let races_a_wait = self.flat.containers(vertex).any(
            |container| matches!(vertices[container].kind(), Some(Kind::Group(group)) if group.race && group.steps.iter().any(is_sure_wait)),
        );
        if !bounded && !races_a_wait && self.definition.timeout.is_none() {
            let message = format!("the {kind} may be waited for forever");
            self.problems.push(Problem::error(at.path.clone(), "unbounded", message).with_hint("give the step a `timeout`").as_warning());
        }
    }
}
