//! The reflection services. Each indexes the descriptors at its first call, because most nodes never get one.

use std::{
    sync::{Arc, LazyLock},
    task::{Context, Poll},
};

use tonic::{server::NamedService, service::Routes};
use tonic_reflection::server::Builder;
use tower::{Service, ServiceExt as _, util::Oneshot};

/// Adds both versions of the service.
#[expect(clippy::expect_used, reason = "the build generates the descriptors")]
pub(super) fn added_to(routes: Routes) -> Routes {
    routes
        .add_service(lazy(|| builder().build_v1().expect("the descriptors are valid")))
        .add_service(lazy(|| builder().build_v1alpha().expect("the descriptors are valid")))
}

fn builder() -> Builder<'static> {
    Builder::configure()
        .register_encoded_file_descriptor_set(quorus_proto::DESCRIPTORS)
        .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
        // With these, tools such as grpcurl show the details of errors.
        .register_encoded_file_descriptor_set(tonic_types::pb::FILE_DESCRIPTOR_SET)
}

fn lazy<S>(build: fn() -> S) -> Lazy<S> {
    Lazy(Arc::new(LazyLock::new(build)))
}

#[derive(Clone)]
struct Lazy<S>(Arc<LazyLock<S>>);

impl<S: NamedService> NamedService for Lazy<S> {
    const NAME: &'static str = S::NAME;
}

impl<S: Service<R> + Clone, R> Service<R> for Lazy<S> {
    type Response = S::Response;
    type Error = S::Error;
    type Future = Oneshot<S, R>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: R) -> Self::Future {
        S::clone(&self.0).oneshot(request)
    }
}
