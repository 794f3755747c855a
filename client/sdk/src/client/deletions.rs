//! Calls that delete something, and whose repetition finds nothing.

use quorus_proto::v1;
use tonic::Code;

use super::{Client, call::Answer, fill, plain::rpc};
use crate::Error;

/// Result of a deletion. If the answer to a try was lost and its repetition finds nothing, this
/// counts as success.
fn deleted<T: Default>(answer: Answer<T>) -> Result<T, Error> {
    match answer.result {
        Err(error) if answer.repeated && error.api().is_some_and(|error| error.code == Code::NotFound) => Ok(T::default()),
        result => result,
    }
}

impl Client {
    /// Deletes a workflow. If the answer to a try was lost and its repetition finds no workflow,
    /// this counts as success.
    pub async fn delete_workflow(&self, mut request: v1::DeleteWorkflowRequest) -> Result<v1::DeleteWorkflowResponse, Error> {
        fill::namespace(self, &mut request.namespace);
        fill::principal(self, &mut request.principal);
        let op = rpc!(workflow_service_client::WorkflowServiceClient::delete_workflow);
        deleted(self.call_noting_repeats(request, op).await)
    }

    /// Deletes a schedule together with its firings.
    pub async fn delete_schedule(&self, mut request: v1::DeleteScheduleRequest) -> Result<v1::DeleteScheduleResponse, Error> {
        fill::namespace(self, &mut request.namespace);
        fill::principal(self, &mut request.principal);
        let op = rpc!(schedule_service_client::ScheduleServiceClient::delete_schedule);
        deleted(self.call_noting_repeats(request, op).await)
    }

    /// Deletes a trigger. Safe to repeat.
    pub async fn delete_trigger(&self, mut request: v1::DeleteTriggerRequest) -> Result<v1::DeleteTriggerResponse, Error> {
        fill::namespace(self, &mut request.namespace);
        fill::principal(self, &mut request.principal);
        let op = rpc!(trigger_service_client::TriggerServiceClient::delete_trigger);
        deleted(self.call_noting_repeats(request, op).await)
    }

    /// Deletes a run that has ended. If the answer to a try was lost and its repetition finds no
    /// run, this counts as success.
    pub async fn purge_run(&self, mut request: v1::PurgeRunRequest) -> Result<v1::PurgeRunResponse, Error> {
        fill::namespace(self, &mut request.namespace);
        fill::principal(self, &mut request.principal);
        let run_uid = request.run_uid.clone();
        let answer = self.call_noting_repeats(request, rpc!(index_service_client::IndexServiceClient::purge_run)).await;
        match answer.result {
            Err(error) if answer.repeated && error.api().is_some_and(|error| error.code == Code::NotFound) => {
                Ok(v1::PurgeRunResponse { run_uid })
            }
            result => result,
        }
    }

    /// Discards a failed item. If the answer to a try was lost and its repetition finds no dead
    /// letter, this counts as success.
    pub async fn discard_dead_letter(&self, mut request: v1::DiscardDeadLetterRequest) -> Result<(), Error> {
        fill::namespace(self, &mut request.namespace);
        fill::principal(self, &mut request.principal);
        let op = rpc!(index_service_client::IndexServiceClient::discard_dead_letter);
        let answer = self.call_noting_repeats(request, op).await;
        match answer.result {
            Err(error) if answer.repeated && error.reason() == "NO_DEAD_LETTER" => Ok(()),
            result => result.map(|_| ()),
        }
    }
}
