//! A tower layer that refuses calls while the node knows no active format in which it serves.
//!
//! What passes is needed to see that state, and to leave it.

use std::task::{Context, Poll};

use futures::future::{Either, Ready, ready};
use quorus_node_request::wire::errors;
use quorus_node_state::system::{SYSTEM_GROUP, SystemStore};
use tonic::codegen::http::{Request, Response};
use tower::{Layer, Service};

/// The beginnings of the paths that need a served format.
const REFUSED: [&str; 3] = ["/quorus.v1.", "/quorus.peer.v1.CourierService/", "/quorus.peer.v1.PermitService/"];
/// The exceptions.
const ANSWERED: [&str; 5] = [
    "/quorus.v1.AccessService/GetLogin",
    "/quorus.v1.ClusterService/FinalizeFormat",
    "/quorus.v1.ClusterService/GetClusterStatus",
    "/quorus.v1.ClusterService/GetDiagnostics",
    "/quorus.v1.ClusterService/ListNodes",
];

/// Adds the check to a service.
#[derive(Clone)]
pub(crate) struct RequireServedFormat(pub(crate) SystemStore);

/// A service that refuses calls until the format is served.
#[derive(Clone)]
pub(crate) struct Served<S> {
    inner: S,
    system: SystemStore,
}

impl<S> Layer<S> for RequireServedFormat {
    type Service = Served<S>;

    fn layer(&self, inner: S) -> Served<S> {
        Served { inner, system: self.0.clone() }
    }
}

impl<S, In, Out> Service<Request<In>> for Served<S>
where
    S: Service<Request<In>, Response = Response<Out>>,
    Out: Default,
{
    type Response = S::Response;
    type Error = S::Error;
    type Future = Either<S::Future, Ready<Result<S::Response, S::Error>>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(context)
    }

    fn call(&mut self, request: Request<In>) -> Self::Future {
        if self.system.format().is_served() || !needs_served_format(request.uri().path()) {
            return Either::Left(self.inner.call(request));
        }
        let refusal = match self.system.cluster() {
            Some(cluster) => errors::format_not_served(cluster.format),
            None => errors::no_leader(SYSTEM_GROUP),
        };
        Either::Right(ready(Ok(refusal.into_http())))
    }
}

fn needs_served_format(path: &str) -> bool {
    REFUSED.iter().any(|beginning| path.starts_with(beginning)) && !ANSWERED.contains(&path)
}
