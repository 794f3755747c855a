//! Delivers what runs have to tell runs on other shards about children and parents.

use std::{sync::Arc, time::Duration};

use quorus_node_leader::actors::RunMessages;
use quorus_node_request::wire::{RequestContext, errors};
use quorus_proto::peer;
use tonic::Status;

use super::children;
use crate::ServiceContext;

/// How long a delivery may take. It may have to wait for the election of a leader.
const ANSWER_WITHIN: Duration = Duration::from_secs(10);

/// Delivers the messages of runs to the leaders of the runs that get them.
pub(crate) struct DeliveredMessages {
    context: Arc<ServiceContext>,
}

impl DeliveredMessages {
    /// Delivers messages as this node.
    pub(crate) fn new(context: Arc<ServiceContext>) -> Self {
        Self { context }
    }
}

#[tonic::async_trait]
impl RunMessages for DeliveredMessages {
    async fn start_child(&self, message: peer::StartChildRequest) -> Result<peer::StartChildResponse, Status> {
        let request_context = RequestContext::within(ANSWER_WITHIN);
        in_time(children::start_child(&self.context, &request_context, message)).await
    }

    async fn cancel_child(&self, message: peer::CancelChildRequest) -> Result<peer::CancelChildResponse, Status> {
        let request_context = RequestContext::within(ANSWER_WITHIN);
        in_time(children::cancel_child(&self.context, &request_context, message)).await
    }

    async fn compensate_child(&self, message: peer::CompensateChildRequest) -> Result<peer::CompensateChildResponse, Status> {
        let request_context = RequestContext::within(ANSWER_WITHIN);
        in_time(children::compensate_child(&self.context, &request_context, message)).await
    }

    async fn look_at_run(&self, message: peer::LookAtRunRequest) -> Result<peer::LookAtRunResponse, Status> {
        let request_context = RequestContext::within(ANSWER_WITHIN);
        in_time(children::look_at_run(&self.context, &request_context, message)).await
    }

    async fn child_ended(&self, message: peer::ChildEndedRequest) -> Result<peer::ChildEndedResponse, Status> {
        let request_context = RequestContext::within(ANSWER_WITHIN);
        in_time(children::child_ended(&self.context, &request_context, message)).await
    }
}

/// Gives up a delivery that hangs, because the courier has only a limited number under way.
async fn in_time<T>(delivery: impl Future<Output = Result<T, Status>>) -> Result<T, Status> {
    tokio::time::timeout(ANSWER_WITHIN, delivery).await.unwrap_or_else(|_| Err(errors::outcome_unknown()))
}
