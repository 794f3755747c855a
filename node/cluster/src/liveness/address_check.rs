//! Checks with a new connection that the address in use leads to a node.
//!
//! An open connection outlives the address with which it was made. If the probes have such a connection, the node never
//! counts as silent, so its other addresses are not tried, although no new connection reaches it. The check is needed only
//! while the node names another address. That may also be intended: `peers` may have another way to the node.

use std::{sync::Arc, time::Duration};

use quorus_proto::peer::{ProbeRequest, node_service_client::NodeServiceClient};
use quorus_raft::{NodeId, Peers};
use tokio::time::{Instant, timeout};

/// Pause between two checks of the same node.
const CHECK_EVERY: Duration = Duration::from_secs(10);
/// How long the connection and the answer may take.
const ANSWER_WITHIN: Duration = Duration::from_secs(3);

/// The checks of one node's address.
pub(super) struct AddressCheck {
    node: NodeId,
    request: ProbeRequest,
    peers: Arc<Peers>,
    due: Instant,
}

impl AddressCheck {
    pub(super) fn new(me: NodeId, node: NodeId, cluster_id: &str, peers: Arc<Peers>) -> Self {
        let request = ProbeRequest { node_id: me, cluster_id: cluster_id.to_owned(), folder: None };
        Self { node, request, peers, due: Instant::now() }
    }

    /// Takes the address that the node has named in an answer; older nodes name none. Returns the check, if one is due. If
    /// it fails, the connections to the node are dropped, so that the next probe makes a new one.
    pub(super) fn after_answer(&mut self, named: &str) -> Option<impl Future<Output = ()> + use<>> {
        let used = self.peers.address(self.node)?;
        if named.is_empty() || used.rsplit("://").next() == Some(named) || Instant::now() < self.due {
            return None;
        }
        self.due = Instant::now() + CHECK_EVERY;
        let mut client = NodeServiceClient::new(self.peers.channel_to(&used)?);
        let (node, request, peers) = (self.node, self.request.clone(), self.peers.clone());
        Some(async move {
            let answer = timeout(ANSWER_WITHIN, client.probe(request)).await;
            if !matches!(answer, Ok(Ok(answer)) if answer.get_ref().node_id == node) {
                peers.reached_another(node, &used, "a new connection does not reach it");
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use quorus_proto::peer::{
        JoinRequest, JoinResponse, ProbeResponse, ShareTrustRequest, ShareTrustResponse,
        node_service_server::{NodeService, NodeServiceServer},
    };
    use quorus_raft::Net;
    use tonic::{
        Request, Response, Status,
        transport::{Channel, Endpoint, Server, server::TcpIncoming},
    };

    use super::*;

    struct NodeThree;

    #[tonic::async_trait]
    impl NodeService for NodeThree {
        async fn probe(&self, _: Request<ProbeRequest>) -> Result<Response<ProbeResponse>, Status> {
            Ok(Response::new(ProbeResponse { node_id: 3, ..ProbeResponse::default() }))
        }

        async fn join(&self, _: Request<JoinRequest>) -> Result<Response<JoinResponse>, Status> {
            Err(Status::unimplemented("only probes"))
        }

        async fn share_trust(&self, _: Request<ShareTrustRequest>) -> Result<Response<ShareTrustResponse>, Status> {
            Err(Status::unimplemented("only probes"))
        }
    }

    /// Has one address for all nodes, and counts the channels that were made for nodes.
    struct OneAddress(String, AtomicUsize);

    impl Net for OneAddress {
        fn address(&self, _node: NodeId) -> Option<String> {
            Some(format!("http://{}", self.0))
        }

        fn channel_of(&self, _node: NodeId, endpoint: Endpoint) -> Channel {
            self.1.fetch_add(1, Ordering::Relaxed);
            self.channel(endpoint)
        }
    }

    #[tokio::test]
    async fn connections_are_dropped_only_if_a_new_one_does_not_reach_their_node() {
        let incoming = TcpIncoming::bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let address = incoming.local_addr().unwrap().to_string();
        tokio::spawn(Server::builder().add_service(NodeServiceServer::new(NodeThree)).serve_with_incoming(incoming));
        for (node, channels) in [(3, 1), (2, 2)] {
            let net = Arc::new(OneAddress(address.clone(), AtomicUsize::new(0)));
            let peers = Arc::new(Peers::new(net.clone()));
            peers.channel(node).unwrap();
            let mut check = AddressCheck::new(1, node, "test", peers.clone());
            assert!(check.after_answer(&address).is_none() && check.after_answer("").is_none());
            check.after_answer("moved:1").expect("the node names another address").await;
            assert!(check.after_answer("moved:1").is_none(), "the next check is not due yet");
            peers.channel(node).unwrap();
            assert_eq!(net.1.load(Ordering::Relaxed), channels, "node {node}");
        }
    }
}
