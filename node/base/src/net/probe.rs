//! Asks a node who it is, and notices if another one answers at its address.

use quorus_proto::peer::{ProbeRequest, ProbeResponse, node_service_client::NodeServiceClient};
use quorus_raft::{NodeId, Peers};
use tonic::Request;

use super::host_port;

/// Metadata of a probe: the address where others reach its sender.
const ADDRESS_METADATA: &str = "quorus-address";

/// A probe that says where its sender is.
pub fn announcing(request: ProbeRequest, address: &str) -> Request<ProbeRequest> {
    let mut request = Request::new(request);
    if let Ok(address) = address.parse() {
        request.metadata_mut().insert(ADDRESS_METADATA, address);
    }
    request
}

/// Where the sender of a probe is. Older nodes don't say.
pub fn announced(request: &Request<ProbeRequest>) -> Option<String> {
    host_port(request.metadata().get(ADDRESS_METADATA)?.to_str().ok()?).ok()
}

/// Sends a probe to the address of a node. The answer may be that of another node. Then the connections to this address are
/// dropped, see [`Peers::reached_another`].
pub async fn ask(peers: &Peers, node: NodeId, request: Request<ProbeRequest>) -> Option<ProbeResponse> {
    let (address, cluster_id) = (peers.address(node)?, request.get_ref().cluster_id.clone());
    match NodeServiceClient::new(peers.channel(node).ok()?).probe(request).await {
        Ok(answer) => {
            let answer = answer.into_inner();
            if let Some(other) = who_else(node, &cluster_id, &answer) {
                peers.reached_another(node, &address, &format!("{other} answers there"));
            }
            Some(answer)
        }
        Err(status) => {
            match quorus_tls::distrust(&status) {
                Some(reason) => peers.reached_another(node, &address, &format!("the server there is not trusted: {reason}")),
                None => peers.note_refusal(node, &address, &status),
            }
            None
        }
    }
}

/// Names the node that has answered, unless it is the expected one. The id of a cluster is empty before the cluster is made.
fn who_else(node: NodeId, cluster_id: &str, answer: &ProbeResponse) -> Option<String> {
    if !cluster_id.is_empty() && !answer.cluster_id.is_empty() && answer.cluster_id != cluster_id {
        return Some(format!("node {} of cluster {}", answer.node_id, answer.cluster_id));
    }
    (answer.node_id != node).then(|| format!("node {}", answer.node_id))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn another_node_or_cluster_is_named() {
        let of = |node_id, cluster: &str| ProbeResponse { node_id, cluster_id: cluster.to_owned(), ..ProbeResponse::default() };
        assert_eq!(who_else(2, "a1", &of(3, "a1")).as_deref(), Some("node 3"));
        assert_eq!(who_else(2, "a1", &of(2, "b2")).as_deref(), Some("node 2 of cluster b2"));
        for (own, theirs) in [("a1", "a1"), ("a1", ""), ("", "a1")] {
            assert_eq!(who_else(2, own, &of(2, theirs)), None);
        }
    }
}
