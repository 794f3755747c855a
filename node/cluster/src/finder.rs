//! Finds nodes at addresses that the cluster has not recorded yet.
//!
//! Group 0 records a new address, but it needs a majority of nodes that reach each other. So each probe and each answer says
//! where its node is. And while a node is silent, the addresses of `join` are probed, too. Two nodes find each other if
//! one of them has an address of the other.
//!
//! Invariant: the address of a node that answers is never replaced here. So a second process with a copy of its data folder
//! gets none of its messages.

use std::{sync::Arc, time::Duration};

use futures::future::join_all;
use quorus_node_base::{net::probe, tasks::Restartable, trust::Trust};
use quorus_proto::peer::{ProbeRequest, node_service_client::NodeServiceClient};
use quorus_raft::{NodeId, Peers};
use quorus_tasks::Tasks;
use tokio_util::sync::CancellationToken;

use crate::liveness::Liveness;

/// Pause between two rounds of probes. It can be long, because a node that starts does not wait to be asked.
const ASK_AGAIN: Duration = Duration::from_secs(2);
/// How long a node may take to answer.
const ANSWER_WITHIN: Duration = Duration::from_secs(2);

/// Learns where the other nodes are. Cheap to clone.
#[derive(Clone)]
pub struct Finder {
    peers: Arc<Peers>,
    liveness: Liveness,
}

/// The dependencies for asking the addresses of `join`.
pub struct Search {
    /// The id of this node.
    pub me: NodeId,
    /// The id of the cluster.
    pub cluster_id: String,
    /// The address where others reach this node.
    pub address: String,
    /// The addresses to ask.
    pub join: Vec<String>,
    /// The certificates of this node.
    pub trust: Trust,
}

impl Finder {
    /// Creates a finder that tells `peers` the addresses of the nodes that `liveness` misses.
    pub fn new(peers: Arc<Peers>, liveness: Liveness) -> Self {
        Self { peers, liveness }
    }

    /// Takes a probe of another node of this cluster.
    pub fn probed_by(&self, node: NodeId, address: Option<&str>) {
        match address {
            Some(address) => self.found(node, address),
            None => self.liveness.is_back(node),
        }
    }

    /// Asks the addresses of `join` now, and again whenever a node is silent, until `stop` is cancelled.
    pub fn search(&self, mut search: Search, tasks: &Tasks, stop: &CancellationToken) {
        search.join.retain(|address| *address != search.address);
        if search.join.is_empty() {
            return;
        }
        tasks.restartable(Restartable::Finder, stop, (self.clone(), search), |(finder, search)| {
            Box::pin(async move {
                loop {
                    join_all(search.join.iter().map(|address| finder.ask(search, address))).await;
                    tokio::time::sleep(ASK_AGAIN).await;
                    while !finder.liveness.misses_a_node() {
                        tokio::time::sleep(ASK_AGAIN).await;
                    }
                }
            })
        });
    }

    /// Asks who is at an address. The connection is a new one, so a host name is resolved again.
    async fn ask(&self, search: &Search, address: &str) {
        let Some(channel) = self.peers.channel_to(&search.trust.uri(address)) else { return };
        let request = ProbeRequest { node_id: search.me, cluster_id: search.cluster_id.clone(), folder: None };
        let mut client = NodeServiceClient::new(channel);
        let asked = client.probe(probe::announcing(request, &search.address));
        let Ok(Ok(answer)) = tokio::time::timeout(ANSWER_WITHIN, asked).await else { return };
        let answer = answer.into_inner();
        if answer.cluster_id == search.cluster_id && answer.node_id != search.me {
            // The address that was asked may be a name for several nodes.
            self.found(answer.node_id, &answer.address);
        }
    }

    fn found(&self, node: NodeId, address: &str) {
        if self.liveness.seen(node).is_none() {
            self.peers.announced(node, address);
            self.liveness.is_back(node);
        }
    }
}

#[cfg(test)]
mod tests {
    use quorus_node_base::net::AddressBook;
    use quorus_proto::peer::ProbeResponse;

    use super::*;

    #[test]
    fn only_a_silent_node_gets_a_new_address() {
        let peers = Arc::new(Peers::new(Arc::new(AddressBook::new([(2, "old:1".to_owned())].into()))));
        let liveness = Liveness::default();
        let finder = Finder::new(peers.clone(), liveness.clone());
        liveness.note(2, Some(ProbeResponse::default()));
        finder.probed_by(2, Some("new:1"));
        assert_eq!(peers.address(2).as_deref(), Some("old:1"));
        liveness.note(2, None);
        finder.probed_by(2, Some("new:1"));
        assert_eq!(peers.address(2).as_deref(), Some("new:1"));
    }
}
