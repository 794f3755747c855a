//! A tower layer that adds the highest backup mark that a node knows to each request and answer between nodes.
//! [`quorus_node_state::system::Marks`] explains why.

use std::task::{Context, Poll};

use futures::{
    FutureExt,
    future::{Join, Map, Ready, join, ready},
};
use quorus_node_state::system::Marks;
use quorus_raft::CLUSTER_AUTHORITY;
use tonic::codegen::http::{Request, Response};
use tower::{Layer, Service};

/// Adds the exchange of backup marks to a service.
#[derive(Clone, Debug)]
pub(crate) struct ShareMarks(pub(crate) Marks);

/// A service that takes over higher backup marks from requests, and adds the highest one to its answers.
#[derive(Clone, Debug)]
pub(crate) struct SharingMarks<S> {
    inner: S,
    marks: Marks,
}

/// A future that adds a backup mark to a response.
type Marked<F, Out, E> = Map<Join<F, Ready<Marks>>, fn((Result<Response<Out>, E>, Marks)) -> Result<Response<Out>, E>>;

impl<S> Layer<S> for ShareMarks {
    type Service = SharingMarks<S>;

    fn layer(&self, inner: S) -> SharingMarks<S> {
        SharingMarks { inner, marks: self.0.clone() }
    }
}

impl<S, In, Out> Service<Request<In>> for SharingMarks<S>
where
    S: Service<Request<In>, Response = Response<Out>>,
{
    type Response = S::Response;
    type Error = S::Error;
    type Future = Marked<S::Future, Out, S::Error>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(context)
    }

    fn call(&mut self, request: Request<In>) -> Self::Future {
        // Only nodes send this `:authority`. Marks from clients are ignored, because a client could make them
        // up.
        let is_of_node = request.uri().authority().is_some_and(|authority| authority.as_str().starts_with(CLUSTER_AUTHORITY));
        if is_of_node {
            self.marks.learn_from(request.headers());
        }
        // Read the backup mark when the answer is ready: the answer may include changes that were made after a newer
        // mark.
        join(self.inner.call(request), ready(self.marks.clone())).map(mark as fn(_) -> _)
    }
}

fn mark<Out, E>((answer, marks): (Result<Response<Out>, E>, Marks)) -> Result<Response<Out>, E> {
    answer.map(|mut answer| {
        marks.write_to(answer.headers_mut());
        answer
    })
}

#[cfg(test)]
mod tests {
    use tower::{ServiceExt, service_fn};

    use super::*;

    #[tokio::test]
    async fn marks_of_nodes_are_learned_and_answered() {
        for (authority, known) in [("quorus-cluster-a1", 9), ("10.0.0.1:7401", 7)] {
            let marks = Marks::default();
            marks.learn(7);
            let mut request = Request::builder().uri(format!("http://{authority}/a/b")).body(()).unwrap();
            request.headers_mut().insert("quorus-mark", "9".parse().unwrap());
            let inner = service_fn(|_: Request<()>| async { Ok::<_, std::convert::Infallible>(Response::new(())) });
            let answer = ShareMarks(marks.clone()).layer(inner).oneshot(request).await.unwrap();
            assert_eq!(marks.current(), known);
            assert_eq!(answer.headers()["quorus-mark"], known.to_string());
        }
    }
}
