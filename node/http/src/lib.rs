//! The API with JSON at the HTTP port: `POST /v1/SERVICE/METHOD`. `docs/http.md` is its manual.
//!
//! One handler serves all methods. It converts the request with [`quorus_language::json`], and calls the gRPC services within
//! the process. So access rules, permits, forwarding and the audit log apply without any code here.
//!
//! - `request.rs`: checks a request, and converts it.
//! - `answer.rs`: converts answers, streams and errors.
//!
//! Invariant: only the methods of [`quorus_language::json::methods`] can be called, so none of those between nodes.
//! Invariant: only the headers that `request.rs` names reach the services. So a cookie is no credential, and nobody can
//! send the metadata of a node.

#![cfg_attr(test, allow(clippy::unwrap_used, clippy::disallowed_methods))]

mod answer;
mod request;

use std::{
    convert::Infallible,
    sync::{Arc, OnceLock},
    time::Duration,
};

use axum::{
    Router,
    extract::{Request, State},
    http::{self, uri::PathAndQuery},
    response::Response,
    routing::any,
};
use futures::StreamExt as _;
use quorus_language::json::DynamicCodec;
use quorus_node_access::Access;
use quorus_node_base::{config::HttpApiMode, observe::MeasureRpcs};
use quorus_node_request::wire::{errors, errors::reason};
use tokio_util::sync::CancellationToken;
use tonic::{Code, body::Body, client::Grpc};
use tower::{Layer as _, util::BoxCloneSyncService};

use self::answer::Refusal;

/// The gRPC services, with the layers that requests from the network pass.
pub type Services = BoxCloneSyncService<http::Request<Body>, http::Response<Body>, Infallible>;

/// The HTTP API of a node. It exists from the start of the process, and answers UNAVAILABLE until it is opened.
#[derive(Clone, Default)]
pub struct HttpApi {
    mode: HttpApiMode,
    node: Arc<OnceLock<Node>>,
}

struct Node {
    services: Services,
    access: Access,
    draining: CancellationToken,
}

impl HttpApi {
    /// Creates the API with the mode of the setting `http_api`.
    pub fn new(mode: HttpApiMode) -> Self {
        Self { mode, node: Arc::default() }
    }

    /// Begins to serve calls. Streams end when `draining` is cancelled.
    pub fn open(&self, services: Services, access: Access, draining: CancellationToken) {
        self.node.get_or_init(|| Node { services: BoxCloneSyncService::new(MeasureRpcs.layer(services)), access, draining });
    }

    /// The route for the HTTP port.
    pub fn router(&self) -> Router {
        Router::new().route("/v1/{*method}", any(call)).with_state(self.clone())
    }
}

async fn call(State(api): State<HttpApi>, request: Request) -> Result<Response, Refusal> {
    let starting = "the node is starting, and does not know its cluster yet";
    let node = api.node.get().ok_or_else(|| errors::retry_later(Code::Unavailable, reason::NO_LEADER, starting, Duration::from_secs(1)))?;
    let (head, body) = request.into_parts();
    request::admit(&head, api.mode, node.access.is_secure())?;
    let method = request::method(&head)?;
    let request = request::convert(&method, head, body).await?;

    let path = PathAndQuery::try_from(format!("/{}/{}", method.parent_service().full_name(), method.name()));
    let path = path.map_err(|error| errors::internal(&error))?;
    // The services limit the size of their answers.
    let mut grpc = Grpc::new(node.services.clone()).max_decoding_message_size(usize::MAX);
    let Ok(()) = grpc.ready().await;
    let codec = DynamicCodec { response: method.output() };
    if !method.is_server_streaming() {
        return Ok(answer::message(grpc.unary(request, path, codec).await?.into_inner()));
    }
    let messages = grpc.server_streaming(request, path, codec).await?.into_inner();
    answer::lines(messages.boxed(), node.draining.clone()).await
}
