//! A tower layer that refuses requests for another cluster, or for another node.
//!
//! The address of a node can later belong to a node of another cluster, for example if addresses
//! are reassigned after a node has died. That node may lead a shard with the same number, and would
//! carry out a request that the sender's cluster then knows nothing of. So nodes name their cluster
//! in the `:authority` of their requests to each other. A request for another cluster gets the same
//! error as on a node that does not lead. Probes are always answered, because they ask which node
//! is there.
//!
//! Nodes of one cluster can exchange their addresses, too. The sender would take the runs or the audit log of one node for
//! those of another. So nodes also name the node that they mean ([`NODE_AGENT`]).
//!
//! Clients get addresses from people, who may mix up clusters. So every response names the cluster.
//! A client remembers the first one, and names it in all later requests ([`CLUSTER_METADATA`]).

use std::{
    sync::Arc,
    task::{Context, Poll},
};

use futures::{
    FutureExt,
    future::{Either, Join, Map, Ready, join, ready},
};
use quorus_node_request::wire::errors;
use quorus_proto::CLUSTER_METADATA;
use quorus_raft::{CLUSTER_AUTHORITY, NODE_AGENT, NodeId};
use tonic::codegen::http::{HeaderValue, Request, Response, header::USER_AGENT};
use tower::{Layer, Service};

/// Paths that are answered even if the request is meant for another cluster.
const PROBES: &str = "/quorus.peer.v1.NodeService/";
/// Paths whose service compares the node itself. Its refusal makes the sender connect again.
const RAFT: &str = "/quorus.peer.v1.RaftService/";

/// Adds the check to a service.
#[derive(Clone, Debug)]
pub(crate) struct RefuseMisdirected {
    cluster: Arc<str>,
    node: NodeId,
    answer: HeaderValue,
}

impl RefuseMisdirected {
    /// Creates the layer for a node of this cluster.
    pub(crate) fn of(cluster: &str, node: NodeId) -> Self {
        // This can't fail: the id of a cluster has only hexadecimal digits.
        Self { cluster: cluster.into(), node, answer: HeaderValue::from_str(cluster).unwrap_or(HeaderValue::from_static("")) }
    }
}

/// A service that refuses requests for another cluster or node.
#[derive(Clone, Debug)]
pub(crate) struct Directed<S> {
    inner: S,
    of: RefuseMisdirected,
}

/// A future that adds the id of the cluster to a response.
type Named<F, Out, E> = Map<Join<F, Ready<HeaderValue>>, fn((Result<Response<Out>, E>, HeaderValue)) -> Result<Response<Out>, E>>;

impl<S> Layer<S> for RefuseMisdirected {
    type Service = Directed<S>;

    fn layer(&self, inner: S) -> Directed<S> {
        Directed { inner, of: self.clone() }
    }
}

impl<S, In, Out> Service<Request<In>> for Directed<S>
where
    S: Service<Request<In>, Response = Response<Out>>,
    Out: Default,
{
    type Response = S::Response;
    type Error = S::Error;
    type Future = Either<Named<S::Future, Out, S::Error>, Ready<Result<S::Response, S::Error>>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(context)
    }

    fn call(&mut self, request: Request<In>) -> Self::Future {
        let cluster = &*self.of.cluster;
        let by_node = request.uri().authority().and_then(|authority| authority.as_str().strip_prefix(CLUSTER_AUTHORITY));
        let by_client = request.headers().get(CLUSTER_METADATA).and_then(|meant| meant.to_str().ok());
        let other = by_node.or(by_client).filter(|meant| *meant != cluster && !request.uri().path().starts_with(PROBES));
        if let Some(refusal) = other.map(|meant| errors::misdirected(cluster, meant).into_http()) {
            return Either::Right(ready(Ok(refusal)));
        }
        if let Some(meant) = by_node.and_then(|_| meant_node(&request)).filter(|meant| *meant != self.of.node) {
            return Either::Right(ready(Ok(errors::for_other_node(self.of.node, meant).into_http())));
        }
        Either::Left(join(self.inner.call(request), ready(self.of.answer.clone())).map(name as fn(_) -> _))
    }
}

/// The node that must answer a request of another node. `None` if any node may, or if the sender is too old to say.
fn meant_node<In>(request: &Request<In>) -> Option<NodeId> {
    if [PROBES, RAFT].iter().any(|service| request.uri().path().starts_with(service)) {
        return None;
    }
    let agent = request.headers().get(USER_AGENT)?.to_str().ok()?;
    agent.split(' ').find_map(|word| word.strip_prefix(NODE_AGENT)?.parse().ok())
}

fn name<Out, E>((answer, cluster): (Result<Response<Out>, E>, HeaderValue)) -> Result<Response<Out>, E> {
    answer.map(|mut answer| {
        answer.headers_mut().insert(CLUSTER_METADATA, cluster);
        answer
    })
}

#[cfg(test)]
mod tests {
    use tonic::body::Body;
    use tower::{ServiceExt, service_fn};

    use super::*;

    /// The gRPC status of a refusal; `None` if the request reached the service.
    async fn refused(uri: &str) -> Option<String> {
        let inner = service_fn(|_: Request<()>| async { Ok::<_, std::convert::Infallible>(Response::new(Body::default())) });
        let service = RefuseMisdirected::of("a1", 2).layer(inner);
        let answer = service.oneshot(Request::builder().uri(uri).body(()).unwrap()).await.unwrap();
        answer.headers().get("grpc-status").map(|status| status.to_str().unwrap().to_owned())
    }

    #[tokio::test]
    async fn an_answer_names_the_cluster_and_a_client_that_heard_of_another_one_is_sent_away() {
        let ask = |meant: Option<&'static str>| async move {
            let inner = service_fn(|_: Request<()>| async { Ok::<_, std::convert::Infallible>(Response::new(Body::default())) });
            let mut request = Request::builder().uri("http://10.0.0.1:7401/quorus.v1.RunService/StartRun").body(()).unwrap();
            if let Some(meant) = meant {
                request.headers_mut().insert(CLUSTER_METADATA, HeaderValue::from_static(meant));
            }
            RefuseMisdirected::of("a1", 2).layer(inner).oneshot(request).await.unwrap()
        };
        assert_eq!(ask(None).await.headers()[CLUSTER_METADATA], "a1");
        assert_eq!(ask(Some("a1")).await.headers()[CLUSTER_METADATA], "a1");
        assert_eq!(ask(Some("b2")).await.headers()["grpc-status"], "14");
    }

    #[tokio::test]
    async fn a_request_for_another_node_is_refused() {
        let is_refused = |path: &str, agent: &str| {
            let inner = service_fn(|_: Request<()>| async { Ok::<_, std::convert::Infallible>(Response::new(Body::default())) });
            let request = Request::builder().uri(format!("http://quorus-cluster-a1{path}")).header(USER_AGENT, agent).body(()).unwrap();
            RefuseMisdirected::of("a1", 2).layer(inner).oneshot(request).map(|answer| answer.unwrap().headers().contains_key("grpc-status"))
        };
        let list = "/quorus.v1.RunService/ListRuns";
        assert!(is_refused(list, "quorus-for-node/3 tonic/0.14.9").await);
        assert!(!is_refused(list, "quorus-for-node/2 tonic/0.14.9").await);
        assert!(!is_refused(list, "tonic/0.14.9").await, "an older node");
        assert!(!is_refused("/quorus.peer.v1.NodeService/Probe", "quorus-for-node/3 tonic/0.14.9").await, "it asks who is there");
    }

    #[tokio::test]
    async fn what_is_for_another_cluster_is_sent_back() {
        let start = "/quorus.v1.RunService/StartRun";
        assert_eq!(refused(&format!("http://quorus-cluster-b2{start}")).await.as_deref(), Some("14"));
        for mine in [format!("http://quorus-cluster-a1{start}"), format!("http://10.0.0.1:7401{start}"), start.to_owned()] {
            assert_eq!(refused(&mine).await, None, "{mine}");
        }
        assert_eq!(refused("http://quorus-cluster-b2/quorus.peer.v1.NodeService/Probe").await, None, "it asks who is there");
    }
}
