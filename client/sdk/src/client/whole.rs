//! Fetches the parts that nodes leave out of answers that would be too large: steps of a run, large
//! values, and mistakes in a definition.

use quorus_proto::{
    REFERENCE_ENCODING,
    v1::{self, apply_workflow_request, plan_workflow_request},
};

use super::{Client, fill, methods::runs};
use crate::{Error, error::Violation};

impl Client {
    /// Returns a run with all its steps. If its values are too large for one message, some of them
    /// are references. [`Client::payload`] fetches the value of a reference.
    pub async fn run_outline(&self, mut request: v1::GetRunRequest) -> Result<v1::Run, Error> {
        fill::namespace(self, &mut request.namespace);
        let mut run = self.run_page(request.clone()).await?;
        request.run_uid.clone_from(&run.run_uid);
        while !run.more_steps.is_empty() {
            request.page_token = std::mem::take(&mut run.more_steps);
            let page = self.run_page(request.clone()).await?;
            run.steps.extend(page.steps);
            run.references += page.references;
            run.more_steps = page.more_steps;
        }
        Ok(self.decrypted(run))
    }

    /// Decrypts the values of a run.
    pub(super) fn decrypted(&self, mut run: v1::Run) -> v1::Run {
        self.decrypt(values(&mut run));
        run
    }

    async fn run_page(&self, request: v1::GetRunRequest) -> Result<v1::Run, Error> {
        let answer = self.call_run(request, |channel, request| async move { runs(channel).get_run(request).await }).await?;
        answer.run.ok_or(Error::Incomplete("run"))
    }

    /// Returns the value of a payload. If the payload is a reference, the value is fetched. The
    /// error has the reason `PAYLOAD_NOT_FOUND` if the run no longer has the value.
    pub async fn payload(&self, payload: v1::Payload) -> Result<v1::Payload, Error> {
        let mut whole = Some(self.fetched(payload).await?);
        self.decrypt([&mut whole]);
        whole.ok_or(Error::Incomplete("payload"))
    }

    async fn fetched(&self, payload: v1::Payload) -> Result<v1::Payload, Error> {
        if payload.encoding != REFERENCE_ENCODING {
            return Ok(payload);
        }
        let mut reference = String::from_utf8_lossy(&payload.data).into_owned();
        let mut data = Vec::new();
        loop {
            let request = v1::GetPayloadRequest { reference };
            let answer = self.call(request, |channel, request| async move { runs(channel).get_payload(request).await }).await?;
            let part = answer.payload.ok_or(Error::Incomplete("payload"))?;
            if data.is_empty() && answer.next_reference.is_empty() {
                return Ok(part);
            }
            data.extend_from_slice(&part.data);
            if answer.next_reference.is_empty() {
                return Ok(v1::Payload { data: data.into(), ..part });
            }
            reference = answer.next_reference;
        }
    }

    /// Replaces all references in a run by their values. A value that the run no longer has is left
    /// out, as if the run had been read a moment later.
    pub(super) async fn with_values(&self, mut run: v1::Run) -> Result<v1::Run, Error> {
        if run.references == 0 {
            return Ok(run);
        }
        for value in values(&mut run) {
            let Some(known) = value.take() else { continue };
            *value = match self.payload(known).await {
                Ok(payload) => Some(payload),
                Err(error) if error.reason() == "PAYLOAD_NOT_FOUND" => None,
                Err(error) => return Err(error),
            };
        }
        run.references = 0;
        run.steps.iter_mut().for_each(|step| step.references = 0);
        Ok(run)
    }

    /// Adds the missing mistakes to an error about a definition, if the error had no room for all
    /// of them.
    pub(super) async fn with_all_mistakes(&self, error: Error, request: v1::ApplyWorkflowRequest) -> Error {
        let v1::ApplyWorkflowRequest { definition, namespace, .. } = request;
        let Error::Api(mut refusal) = error else { return error };
        if refusal.reason != "INVALID_WORKFLOW" || !refusal.metadata.contains_key("listed") {
            return Error::Api(refusal);
        }
        let definition = definition.map(|definition| match definition {
            apply_workflow_request::Definition::Workflow(workflow) => plan_workflow_request::Definition::Workflow(workflow),
            apply_workflow_request::Definition::Source(source) => plan_workflow_request::Definition::Source(source),
        });
        // If the plan can't be fetched, the error keeps the mistakes that it has.
        if let Ok(plan) = self.plan_workflow(v1::PlanWorkflowRequest { definition, input: None, namespace }).await {
            let mistakes: Vec<_> = plan.problems.into_iter().filter(|problem| !problem.warning).map(violation).collect();
            if mistakes.len() > refusal.violations.len() {
                refusal.message = format!("the workflow has {} mistakes", mistakes.len());
                refusal.violations = mistakes;
                refusal.metadata.remove("listed");
            }
        }
        Error::Api(refusal)
    }
}

/// Converts a mistake of a plan to the form that it has in an error.
fn violation(problem: v1::Problem) -> Violation {
    let place = if problem.line > 0 { format!("{}:{}: ", problem.line, problem.column) } else { String::new() };
    let hint = if problem.hint.is_empty() { String::new() } else { format!(" ({})", problem.hint) };
    Violation { field: problem.path, description: format!("{place}{}{hint}", problem.message), reason: problem.code }
}

/// All fields of a run that have values.
fn values(run: &mut v1::Run) -> Vec<&mut Option<v1::Payload>> {
    let of_steps = run.steps.iter_mut().flat_map(values_of_step);
    let details = run.failure.iter_mut().map(|failure| &mut failure.details);
    of_steps.chain(details).chain([&mut run.input, &mut run.output]).collect()
}

/// All fields of a step that have values.
pub(super) fn values_of_step(step: &mut v1::StepState) -> impl Iterator<Item = &mut Option<v1::Payload>> {
    let details = step.failure.iter_mut().map(|failure| &mut failure.details);
    details.chain([&mut step.output, &mut step.checkpoint])
}
