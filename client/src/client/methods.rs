//! Calls for workflows, runs and the cluster: one method for each RPC. A method fills in missing
//! fields of the request (namespace, principal, request id), and returns the part of the answer
//! that is always there.

use quorus_proto::v1::{
    self, cluster_service_client::ClusterServiceClient, run_service_client::RunServiceClient,
    workflow_service_client::WorkflowServiceClient,
};
use tonic::{
    Code, Request, Status, Streaming,
    client::Grpc,
    codec::{Codec, EncodeBody},
    codegen::{Body as _, http::uri::PathAndQuery},
    transport::Channel,
};

use super::{Client, call::About, whole::values_of_step};
use crate::{Error, MESSAGE_BYTES_MAX};

fn workflows(channel: Channel) -> WorkflowServiceClient<Channel> {
    WorkflowServiceClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX).max_encoding_message_size(MESSAGE_BYTES_MAX)
}

pub(super) fn runs(channel: Channel) -> RunServiceClient<Channel> {
    RunServiceClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX).max_encoding_message_size(MESSAGE_BYTES_MAX)
}

fn cluster(channel: Channel) -> ClusterServiceClient<Channel> {
    ClusterServiceClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX)
}

impl Client {
    pub(super) fn fill_namespace(&self, namespace: &mut String) {
        if namespace.is_empty() {
            namespace.clone_from(&self.options().namespace);
        }
    }

    pub(super) fn fill_principal(&self, principal: &mut Option<v1::Principal>) {
        if principal.is_none() {
            principal.clone_from(&self.options().principal);
        }
    }

    /// Creates a new version of a workflow. Safe to repeat: the same content creates no second
    /// version.
    pub async fn apply_workflow(&self, mut request: v1::ApplyWorkflowRequest) -> Result<v1::ApplyWorkflowResponse, Error> {
        self.fill_principal(&mut request.principal);
        let definition = request.definition.clone();
        match self.call(request, |channel, request| async move { workflows(channel).apply_workflow(request).await }).await {
            Err(error) => Err(self.with_all_mistakes(error, definition).await),
            applied => applied,
        }
    }

    /// Returns one version of a workflow.
    pub async fn get_workflow(&self, mut request: v1::GetWorkflowRequest) -> Result<v1::WorkflowVersion, Error> {
        self.fill_namespace(&mut request.namespace);
        let answer = self.call(request, |channel, request| async move { workflows(channel).get_workflow(request).await }).await?;
        answer.workflow.ok_or(Error::Incomplete("workflow"))
    }

    /// Returns a page of the list of workflows.
    pub async fn list_workflows(&self, mut request: v1::ListWorkflowsRequest) -> Result<v1::ListWorkflowsResponse, Error> {
        self.fill_namespace(&mut request.namespace);
        self.call(request, |channel, request| async move { workflows(channel).list_workflows(request).await }).await
    }

    /// Returns a page of a workflow's versions, newest first.
    pub async fn list_workflow_versions(
        &self,
        mut request: v1::ListWorkflowVersionsRequest,
    ) -> Result<v1::ListWorkflowVersionsResponse, Error> {
        self.fill_namespace(&mut request.namespace);
        self.call(request, |channel, request| async move { workflows(channel).list_workflow_versions(request).await }).await
    }

    /// Pauses a workflow: its runs that have not begun are parked, and so are later ones. Safe to
    /// repeat.
    pub async fn pause_workflow(&self, mut request: v1::PauseWorkflowRequest) -> Result<v1::PauseWorkflowResponse, Error> {
        self.fill_namespace(&mut request.namespace);
        self.fill_principal(&mut request.principal);
        self.call(request, |channel, request| async move { workflows(channel).pause_workflow(request).await }).await
    }

    /// Resumes a paused workflow, so that its parked runs begin. Safe to repeat.
    pub async fn resume_workflow(&self, mut request: v1::ResumeWorkflowRequest) -> Result<v1::ResumeWorkflowResponse, Error> {
        self.fill_namespace(&mut request.namespace);
        self.fill_principal(&mut request.principal);
        self.call(request, |channel, request| async move { workflows(channel).resume_workflow(request).await }).await
    }

    /// Deletes a workflow. If the answer to a try was lost and its repetition finds no workflow,
    /// this counts as success.
    pub async fn delete_workflow(&self, mut request: v1::DeleteWorkflowRequest) -> Result<v1::DeleteWorkflowResponse, Error> {
        self.fill_namespace(&mut request.namespace);
        self.fill_principal(&mut request.principal);
        let op = |channel, request| async move { workflows(channel).delete_workflow(request).await };
        let answer = self.call_noting_repeats(request, op).await;
        match answer.result {
            Err(error) if answer.repeated && error.api().is_some_and(|error| error.code == Code::NotFound) => {
                Ok(v1::DeleteWorkflowResponse::default())
            }
            result => result,
        }
    }

    /// Checks a workflow on a node and returns its plan. Stores nothing.
    pub async fn plan_workflow(&self, request: v1::PlanWorkflowRequest) -> Result<v1::PlanWorkflowResponse, Error> {
        self.call(request, |channel, request| async move { workflows(channel).plan_workflow(request).await }).await
    }

    /// Returns a page of the items of a step.
    pub async fn list_items(&self, mut request: v1::ListItemsRequest) -> Result<v1::ListItemsResponse, Error> {
        self.fill_namespace(&mut request.namespace);
        let mut page = self.call_run(request, |channel, request| async move { runs(channel).list_items(request).await }).await?;
        self.decrypt(page.items.iter_mut().flat_map(values_of_step));
        Ok(page)
    }

    /// Returns a run with all steps and all values, even if they are too large for one message.
    pub async fn get_run(&self, request: v1::GetRunRequest) -> Result<v1::Run, Error> {
        let outline = self.run_outline(request).await?;
        self.with_values(outline).await
    }

    /// Returns a page of the list of runs.
    pub async fn list_runs(&self, mut request: v1::ListRunsRequest) -> Result<v1::ListRunsResponse, Error> {
        self.fill_namespace(&mut request.namespace);
        self.call(request, |channel, request| async move { runs(channel).list_runs(request).await }).await
    }

    /// Returns a page of a run's history.
    pub async fn run_history(&self, mut request: v1::GetRunHistoryRequest) -> Result<v1::GetRunHistoryResponse, Error> {
        self.fill_namespace(&mut request.namespace);
        let mut page = self.call_run(request, |channel, request| async move { runs(channel).get_run_history(request).await }).await?;
        self.decrypt_events(&mut page.events);
        Ok(page)
    }

    /// Cancels a run: its attempts are asked to stop, and then the run ends as cancelled. Safe to
    /// repeat.
    pub async fn cancel_run(&self, mut request: v1::CancelRunRequest) -> Result<v1::Run, Error> {
        self.fill_namespace(&mut request.namespace);
        self.fill_principal(&mut request.principal);
        let answer = self.call_run(request, |channel, request| async move { runs(channel).cancel_run(request).await }).await?;
        answer.run.ok_or(Error::Incomplete("run"))
    }

    /// Terminates a run at once. Nodes refuse the outcomes of attempts that are still running. Safe
    /// to repeat.
    pub async fn terminate_run(&self, mut request: v1::TerminateRunRequest) -> Result<v1::Run, Error> {
        self.fill_namespace(&mut request.namespace);
        self.fill_principal(&mut request.principal);
        let answer = self.call_run(request, |channel, request| async move { runs(channel).terminate_run(request).await }).await?;
        answer.run.ok_or(Error::Incomplete("run"))
    }

    /// Returns the status of the cluster, as the answering node sees it.
    pub async fn cluster_status(&self) -> Result<v1::GetClusterStatusResponse, Error> {
        let request = v1::GetClusterStatusRequest {};
        self.call(request, |channel, request| async move { cluster(channel).get_cluster_status(request).await }).await
    }

    /// Compares the replicas of a shard at one entry of its log. Each of them reads the whole shard for that.
    pub async fn compare_replicas(&self, shard: u32) -> Result<v1::CompareReplicasResponse, Error> {
        let request = v1::CompareReplicasRequest { shard, index: 0 };
        self.call(request, |channel, request| async move { cluster(channel).compare_replicas(request).await }).await
    }

    /// Returns what a bug report needs of one node.
    pub async fn diagnostics(&self, node_id: u64) -> Result<v1::GetDiagnosticsResponse, Error> {
        let request = v1::GetDiagnosticsRequest { node_id };
        self.call(request, |channel, request| async move { cluster(channel).get_diagnostics(request).await }).await
    }

    /// Returns the nodes of the cluster with their addresses and labels, as the answering node knows
    /// them. Costs much less than [`Client::cluster_status`].
    pub async fn list_nodes(&self) -> Result<v1::ListNodesResponse, Error> {
        let request = v1::ListNodesRequest {};
        self.call(request, |channel, request| async move { cluster(channel).list_nodes(request).await }).await
    }

    /// Activates the next format of stored data. This can't be undone. Safe to repeat.
    pub async fn finalize_format(&self, request: v1::FinalizeFormatRequest) -> Result<v1::FinalizeFormatResponse, Error> {
        self.call(request, |channel, request| async move { cluster(channel).finalize_format(request).await }).await
    }

    /// Sets whether approvals are accepted from people whose identity is not verified. Safe to repeat.
    pub async fn set_unverified_approvals(
        &self,
        mut request: v1::SetUnverifiedApprovalsRequest,
    ) -> Result<v1::SetUnverifiedApprovalsResponse, Error> {
        self.fill_principal(&mut request.principal);
        self.call(request, |channel, request| async move { cluster(channel).set_unverified_approvals(request).await }).await
    }

    /// Says in which regions leaders should be. Safe to repeat.
    pub async fn set_leader_regions(&self, request: v1::SetLeaderRegionsRequest) -> Result<v1::SetLeaderRegionsResponse, Error> {
        self.call(request, |channel, request| async move { cluster(channel).set_leader_regions(request).await }).await
    }

    /// Drains, removes or replaces a node, or takes that back. Returns once the change is recorded;
    /// [`Client::cluster_status`] shows its progress. Safe to repeat.
    pub async fn change_node(&self, mut request: v1::ChangeNodeRequest) -> Result<v1::ChangeNodeResponse, Error> {
        self.fill_principal(&mut request.principal);
        self.call(request, |channel, request| async move { cluster(channel).change_node(request).await }).await
    }
}

/// Calls by the path of a method, for messages whose types are only known at run time.
impl Client {
    /// Calls a method that returns one answer. Only for calls that are safe to repeat. In this API
    /// all are, if the request has a request id.
    pub async fn unary<C>(&self, path: &str, request: C::Encode, codec: C) -> Result<C::Decode, Error>
    where
        C: Codec + Clone + Send + Sync + 'static,
        C::Encode: Clone + Send + Sync,
        C::Decode: Send + Sync,
    {
        let path = parse_path(path)?;
        let op = |channel, request| {
            let (path, codec) = (path.clone(), codec.clone());
            async move {
                let mut grpc = raw(channel).await?;
                grpc.unary(request, path, codec).await
            }
        };
        let bytes = encoded_len(codec.clone(), request.clone()).await?;
        self.call_sized(About::default(), request, bytes, op).await.result
    }

    /// Calls a method that returns a stream.
    pub async fn server_streaming<C>(&self, path: &str, request: C::Encode, codec: C) -> Result<Streaming<C::Decode>, Error>
    where
        C: Codec + Clone + Send + Sync + 'static,
        C::Encode: Clone + Send + Sync,
        C::Decode: Send + Sync,
    {
        let path = parse_path(path)?;
        let op = |channel, request: Request<C::Encode>| {
            let (path, codec) = (path.clone(), codec.clone());
            async move {
                let mut grpc = raw(channel).await?;
                grpc.server_streaming(without_timeout(request), path, codec).await
            }
        };
        let bytes = encoded_len(codec.clone(), request.clone()).await?;
        self.call_sized(About::default(), request, bytes, op).await.result
    }
}

/// The size of a message that only its codec can encode.
async fn encoded_len<C: Codec>(mut codec: C, message: C::Encode) -> Result<usize, Status> {
    /// A gRPC frame begins with a flag and a length.
    const HEADER_BYTES: usize = 5;
    let mut body = Box::pin(EncodeBody::new_client(codec.encoder(), tokio_stream::once(Ok(message)), None, None));
    let frame = std::future::poll_fn(|context| body.as_mut().poll_frame(context)).await.transpose()?;
    Ok(frame.and_then(|frame| frame.into_data().ok()).map_or(0, |data| data.len().saturating_sub(HEADER_BYTES)))
}

/// Removes the time limit from a streaming request. The limit of a try only applies to its first
/// answer; the stream itself may take any time.
fn without_timeout<M>(mut request: Request<M>) -> Request<M> {
    request.metadata_mut().remove("grpc-timeout");
    request
}

fn parse_path(path: &str) -> Result<PathAndQuery, Error> {
    path.parse().map_err(|_| Status::invalid_argument(format!("`{path}` is not the path of a method")).into())
}

async fn raw(channel: Channel) -> Result<Grpc<Channel>, Status> {
    let mut grpc = Grpc::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX).max_encoding_message_size(MESSAGE_BYTES_MAX);
    grpc.ready().await.map_err(|error| Status::from_error(Box::new(error)))?;
    Ok(grpc)
}
