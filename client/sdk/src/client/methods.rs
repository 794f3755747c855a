//! Calls for workflows and runs that do more than those in `plain.rs`, and calls by the path of a method.

use quorus_proto::v1::{self, run_service_client::RunServiceClient};
use tonic::{
    Request, Status, Streaming,
    client::Grpc,
    codec::{Codec, EncodeBody},
    codegen::{Body as _, http::uri::PathAndQuery},
    transport::Channel,
};

use super::{Client, call::About, fill, plain::rpc, whole::values_of_step};
use crate::{Error, MESSAGE_BYTES_MAX};

pub(super) fn runs(channel: Channel) -> RunServiceClient<Channel> {
    RunServiceClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX).max_encoding_message_size(MESSAGE_BYTES_MAX)
}

impl Client {
    /// Creates a new version of a workflow. Safe to repeat: the same content creates no second
    /// version.
    pub async fn apply_workflow(&self, mut request: v1::ApplyWorkflowRequest) -> Result<v1::ApplyWorkflowResponse, Error> {
        fill::principal(self, &mut request.principal);
        let sent = request.clone();
        match self.call(request, rpc!(workflow_service_client::WorkflowServiceClient::apply_workflow)).await {
            Err(error) => Err(self.with_all_mistakes(error, sent).await),
            applied => applied,
        }
    }

    /// Returns a page of the items of a step.
    pub async fn list_items(&self, mut request: v1::ListItemsRequest) -> Result<v1::ListItemsResponse, Error> {
        fill::namespace(self, &mut request.namespace);
        let mut page = self.call_run(request, |channel, request| async move { runs(channel).list_items(request).await }).await?;
        self.decrypt(page.items.iter_mut().flat_map(values_of_step));
        Ok(page)
    }

    /// Returns a run with all steps and all values, even if they are too large for one message.
    pub async fn get_run(&self, request: v1::GetRunRequest) -> Result<v1::Run, Error> {
        let outline = self.run_outline(request).await?;
        self.with_values(outline).await
    }

    /// Returns a page of a run's history.
    pub async fn run_history(&self, mut request: v1::GetRunHistoryRequest) -> Result<v1::GetRunHistoryResponse, Error> {
        fill::namespace(self, &mut request.namespace);
        let mut page = self.call_run(request, |channel, request| async move { runs(channel).get_run_history(request).await }).await?;
        self.decrypt_events(&mut page.events);
        Ok(page)
    }

    /// Cancels a run: its attempts are asked to stop, and then the run ends as cancelled. Safe to
    /// repeat.
    pub async fn cancel_run(&self, mut request: v1::CancelRunRequest) -> Result<v1::Run, Error> {
        fill::namespace(self, &mut request.namespace);
        fill::principal(self, &mut request.principal);
        let answer = self.call_run(request, |channel, request| async move { runs(channel).cancel_run(request).await }).await?;
        answer.run.ok_or(Error::Incomplete("run"))
    }

    /// Terminates a run at once. Nodes refuse the outcomes of attempts that are still running. Safe
    /// to repeat.
    pub async fn terminate_run(&self, mut request: v1::TerminateRunRequest) -> Result<v1::Run, Error> {
        fill::namespace(self, &mut request.namespace);
        fill::principal(self, &mut request.principal);
        let answer = self.call_run(request, |channel, request| async move { runs(channel).terminate_run(request).await }).await?;
        answer.run.ok_or(Error::Incomplete("run"))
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
