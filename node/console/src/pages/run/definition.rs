//! The definition that a run executes, with its plan.

use quorus_language::{Plan, planned_step};
use quorus_node_base::aside;
use quorus_proto::v1;
use quorus_views::states;
use tonic::{Code, Status};

use super::Subject;
use crate::visitor::Visitor;

#[derive(Debug)]
pub(crate) struct Definition {
    pub(super) workflow: v1::Workflow,
    pub(crate) plan: Plan,
    /// The steps of the plan, as the graph takes them.
    pub(super) steps: Vec<v1::PlannedStep>,
}

impl Definition {
    /// Reads the workflow in the version that the run uses.
    pub(super) async fn read(visitor: &Visitor, subject: &Subject<'_>, run: &v1::Run) -> Result<Self, Status> {
        let request =
            v1::GetWorkflowRequest { namespace: subject.namespace.to_owned(), name: run.workflow.clone(), version: run.workflow_version };
        let explain = |status: Status| if status.code() == Code::NotFound { Status::not_found("the workflow was deleted") } else { status };
        let version = visitor.api.workflows().get_workflow(request).await.map_err(explain)?.into_inner().workflow;
        let workflow = version.and_then(|version| version.workflow).unwrap_or_default();
        let of_run = v1::Run { parent: run.parent.clone(), ..v1::Run::default() };
        aside::READS.run(async { Self::of(states::workflow_of_run(&of_run, workflow)) }).await
    }

    /// The steps of the plan if the states of the run depend on them, and if they can be read. Otherwise none.
    pub(super) async fn steps_for_states(visitor: &Visitor, subject: &Subject<'_>, run: &v1::Run) -> Vec<v1::PlannedStep> {
        let definition = if states::needs_plan(run) { Box::pin(Self::read(visitor, subject, run)).await.ok() } else { None };
        definition.map(|definition| definition.steps).unwrap_or_default()
    }

    pub(crate) fn of(workflow: v1::Workflow) -> Result<Self, Status> {
        let (plan, problems) = quorus_language::check(&workflow);
        let mistake = || problems.into_iter().find(|problem| !problem.warning).map(|problem| problem.message).unwrap_or_default();
        let plan = plan.ok_or_else(|| Status::failed_precondition(mistake()))?;
        let steps = plan.steps.iter().map(|step| planned_step(&plan, step)).collect();
        Ok(Self { workflow, plan, steps })
    }
}
