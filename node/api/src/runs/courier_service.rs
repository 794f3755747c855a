//! The service for messages between runs on different shards, and for pauses that leaders of shards
//! have to know.

use quorus_node_request::wire::RequestContext;
use quorus_node_service::{internal::children, system::workflow_pause};
use quorus_proto::peer::{self, courier_service_server::CourierService};
use tonic::{Request, Response};

use crate::{Api, Reply};

#[quorus_macros::service]
impl CourierService for Api {
    async fn start_child(&self, request: Request<peer::StartChildRequest>) -> Reply<peer::StartChildResponse> {
        let request_context = RequestContext::of(&request);
        children::start_child(&self.context, &request_context, request.into_inner()).await.map(Response::new)
    }

    async fn cancel_child(&self, request: Request<peer::CancelChildRequest>) -> Reply<peer::CancelChildResponse> {
        let request_context = RequestContext::of(&request);
        children::cancel_child(&self.context, &request_context, request.into_inner()).await.map(Response::new)
    }

    async fn compensate_child(&self, request: Request<peer::CompensateChildRequest>) -> Reply<peer::CompensateChildResponse> {
        let request_context = RequestContext::of(&request);
        children::compensate_child(&self.context, &request_context, request.into_inner()).await.map(Response::new)
    }

    async fn child_ended(&self, request: Request<peer::ChildEndedRequest>) -> Reply<peer::ChildEndedResponse> {
        let request_context = RequestContext::of(&request);
        children::child_ended(&self.context, &request_context, request.into_inner()).await.map(Response::new)
    }

    async fn look_at_run(&self, request: Request<peer::LookAtRunRequest>) -> Reply<peer::LookAtRunResponse> {
        let request_context = RequestContext::of(&request);
        children::look_at_run(&self.context, &request_context, request.into_inner()).await.map(Response::new)
    }

    async fn redrive_item(&self, request: Request<peer::RedriveItemRequest>) -> Reply<peer::RedriveItemResponse> {
        let request_context = RequestContext::of(&request);
        children::redrive_item(&self.context, &request_context, request.into_inner()).await.map(Response::new)
    }

    async fn learn_revision(&self, request: Request<peer::LearnRevisionRequest>) -> Reply<peer::LearnRevisionResponse> {
        let request_context = RequestContext::of(&request);
        workflow_pause::learn_revision(&self.context, &request_context, request.into_inner()).await.map(Response::new)
    }
}
