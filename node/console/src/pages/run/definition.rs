//! The definition that a run executes, with its plan.

use quorus_engine::StepId;
use quorus_proto::v1;
use quorus_spec::{Plan, item_workflow, planned_step};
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
        let redriven = run.parent.as_ref().and_then(|parent| StepId::from(parent.step.as_str()).as_item());
        let planned = move || {
            // The run of a redrive executes only the loop of its item.
            let of_item = redriven.and_then(|(container, _)| item_workflow(&workflow, container.planned(), "any"));
            Self::of(of_item.map_or(workflow, |item| item.workflow))
        };
        // A large plan takes too long for a thread that serves requests.
        tokio::task::spawn_blocking(planned).await.map_err(|_| Status::internal("the workflow could not be planned"))?
    }

    pub(crate) fn of(workflow: v1::Workflow) -> Result<Self, Status> {
        let (plan, problems) = quorus_spec::check(&workflow);
        let mistake = || problems.into_iter().find(|problem| !problem.warning).map(|problem| problem.message).unwrap_or_default();
        let plan = plan.ok_or_else(|| Status::failed_precondition(mistake()))?;
        let steps = plan.steps.iter().map(|step| planned_step(&plan, step)).collect();
        Ok(Self { workflow, plan, steps })
    }
}
