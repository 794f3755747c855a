//! A tower layer that refuses requests over connections without encryption, once the cluster wants TLS.
//!
//! Such a connection is accepted first, because only an answer can explain to the user what to do.

use std::task::{Context, Poll};

use futures::future::{Either, Ready, ready};
use quorus_node_base::{
    connection::ConnectedPeer,
    trust::{Security, Trust},
};
use quorus_node_request::wire::errors;
use tonic::codegen::http::{Request, Response};
use tower::{Layer, Service};

/// Adds the check to a service.
#[derive(Clone, Debug)]
pub(crate) struct RequireTls(pub(crate) Trust);

/// A service that refuses requests without encryption.
#[derive(Clone, Debug)]
pub(crate) struct Encrypted<S> {
    inner: S,
    trust: Trust,
}

impl<S> Layer<S> for RequireTls {
    type Service = Encrypted<S>;

    fn layer(&self, inner: S) -> Encrypted<S> {
        Encrypted { inner, trust: self.0.clone() }
    }
}

impl<S, In, Out> Service<Request<In>> for Encrypted<S>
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
        let is_encrypted = request.extensions().get::<ConnectedPeer>().is_some_and(|peer| peer.encrypted);
        if is_encrypted || self.trust.security() < Security::Secure {
            return Either::Left(self.inner.call(request));
        }
        Either::Right(ready(Ok(errors::tls_required().into_http())))
    }
}

#[cfg(test)]
mod tests {
    use quorus_engine::Timestamp;
    use quorus_node_base::trust::Options;
    use tonic::body::Body;
    use tower::{ServiceExt, service_fn};

    use super::*;

    /// The gRPC status of a refusal; `None` if the request reached the service.
    async fn refused(security: Security, encrypted: bool) -> Option<String> {
        let folder = tempfile::tempdir().unwrap();
        let trust = Trust::open(Options { data_dir: folder.path().to_owned(), ..Options::default() }).unwrap();
        trust.found(security, Timestamp(1_800_000_000_000)).unwrap();
        let inner = service_fn(|_: Request<()>| async { Ok::<_, std::convert::Infallible>(Response::new(Body::default())) });
        let mut request = Request::new(());
        request.extensions_mut().insert(ConnectedPeer { encrypted, ..ConnectedPeer::default() });
        let answer = RequireTls(trust).layer(inner).oneshot(request).await.unwrap();
        answer.headers().get("grpc-status").map(|status| status.to_str().unwrap().to_owned())
    }

    #[tokio::test]
    async fn only_a_secure_cluster_refuses_plaintext() {
        assert_eq!(refused(Security::Secure, false).await.as_deref(), Some("9"));
        assert_eq!(refused(Security::Secure, true).await, None);
        assert_eq!(refused(Security::Mixed, false).await, None);
    }
}
