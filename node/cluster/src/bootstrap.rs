//! Creates a new cluster: only if the configuration asks for it, and never two.
//!
//! Each of the expected nodes probes the others until it knows the incarnation of every data
//! folder. The id of the cluster is a digest of all pairs of node and incarnation, so every node
//! computes the same id without an election. A node whose folder was wiped has another incarnation.
//! It computes another id, sees that the others belong to a different cluster, and stops.
//!
//! A cluster is made by one node, which others join, or by all nodes of a fixed list (`peers`).
//!
//! Invariant: each node that makes a cluster has a new data folder. So one list never makes two clusters.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use data_encoding::HEXLOWER;
use quorus_node_base::{clock::Clock, config::Config, folder::identity::Identity, net::probe, trust::Trust};
use quorus_node_state::{
    formats,
    formats::{Format, OwnSupport},
    system::{ClusterInfo, NodeInfo, SystemCommand, SystemStore, TrustInfo, first_placements, groups_needed, numbered, replicas_wanted},
};
use quorus_proto::peer::{ProbeRequest, ProbeResponse};
use quorus_raft::{Group, Peers, ProposeError};
use sha2::{Digest, Sha256};
use tonic::Request;

/// Pause between two rounds of probes.
const ASK_AGAIN: Duration = Duration::from_millis(100);
/// Pause between two checks whether the cluster is registered.
const LOOK_AGAIN: Duration = Duration::from_millis(20);
/// How long a node may take to answer.
const ANSWER_WITHIN: Duration = Duration::from_secs(1);
/// After this many rounds, a log line names the missing nodes. It is repeated after as many rounds.
const MENTION_EVERY: u32 = 50;

/// Why a node can't create or join a cluster.
#[derive(Debug, thiserror::Error)]
pub enum BootstrapError {
    /// The data folder is new, but the configuration does not ask for a new cluster.
    #[error(
        "the data folder is new, and bootstrap_expect does not say that the peers shall make a new cluster. If this node had a data folder before, start it with \
         that one (--data-dir). To take part in a cluster that exists, start with --join and the address of one of its nodes, without --peers. To make a new cluster, \
         start each of the peers with --bootstrap-expect and their number"
    )]
    NotExpected,
    /// `bootstrap_expect` differs from the number of peers.
    #[error(
        "a new cluster is made by all of its nodes, but bootstrap_expect is {expected} and peers names {named}: name each of them, this node too"
    )]
    PeersMismatch {
        /// The value of the setting `bootstrap_expect`.
        expected: usize,
        /// The number of peers in the configuration.
        named: usize,
    },
    /// Another node reads no format in which this one serves.
    #[error("node {node} runs a quorusd that is too old to make a cluster with this one: start the same version on all nodes")]
    TooOld {
        /// The id of the other node.
        node: u64,
    },
    /// Another node belongs to a cluster already, but this data folder is new.
    #[error(
        "node {node} belongs to cluster {cluster_id} already, and this data folder is new. If this node's data folder still exists, start it with that one (--data-dir). \
         If it is lost, start this machine as a new node: with --join and the address of another node, without --node-id and --peers"
    )]
    Foreign {
        /// The id of the other node.
        node: u64,
        /// The cluster of the other node.
        cluster_id: String,
    },
}

/// The nodes of a new cluster, and the id and the format that follow from them.
#[derive(Clone, Debug)]
pub struct BootstrapPeers {
    /// The id of the new cluster.
    pub cluster_id: String,
    /// The incarnation of every node's data folder.
    pub incarnations: BTreeMap<u64, String>,
    /// The newest format that all nodes can read.
    pub format: Format,
}

/// Probes the other nodes of a new cluster until all of them have answered.
///
/// # Errors
/// If the configuration does not ask for a new cluster, or a node belongs to another one or is too old.
pub async fn find_bootstrap_peers(
    identity: &Identity,
    own_formats: Vec<u32>,
    expected: usize,
    nodes: &BTreeSet<u64>,
    peers: &Arc<Peers>,
) -> Result<BootstrapPeers, BootstrapError> {
    if expected == 0 {
        return Err(BootstrapError::NotExpected);
    }
    if nodes.len() != expected || !nodes.contains(&identity.node_id) {
        return Err(BootstrapError::PeersMismatch { expected, named: nodes.len() });
    }
    let mut incarnations = BTreeMap::from([(identity.node_id, identity.incarnation.clone())]);
    let mut clusters: BTreeMap<u64, String> = BTreeMap::new();
    let mut formats = BTreeMap::from([(identity.node_id, own_formats)]);
    for round in 0u32.. {
        for node in nodes.iter().copied() {
            if node == identity.node_id || clusters.contains_key(&node) {
                continue;
            }
            let Some(answer) = ask(identity.node_id, node, peers).await else {
                peers.is_silent(node);
                continue;
            };
            if !answer.cluster_id.is_empty() {
                clusters.insert(node, answer.cluster_id);
            }
            incarnations.insert(node, answer.incarnation);
            formats.insert(node, answer.formats);
        }
        if incarnations.len() == expected {
            break;
        }
        if round % MENTION_EVERY == MENTION_EVERY - 1 {
            let missing: Vec<_> = nodes.iter().filter(|node| !incarnations.contains_key(node)).collect();
            tracing::info!(?missing, expected, "waits for the other nodes of the new cluster");
        }
        tokio::time::sleep(ASK_AGAIN).await;
    }
    if let Some((node, _)) = formats.iter().find(|(_, reads)| !reads.contains(&Format::OLDEST_SERVED.number())) {
        return Err(BootstrapError::TooOld { node: *node });
    }
    let cluster_id = cluster_id(&incarnations);
    match clusters.into_iter().find(|(_, other)| *other != cluster_id) {
        Some((node, cluster_id)) => Err(BootstrapError::Foreign { node, cluster_id }),
        None => Ok(BootstrapPeers { cluster_id, incarnations, format: formats::common(formats.values().map(Vec::as_slice)) }),
    }
}

async fn ask(from: u64, node: u64, peers: &Peers) -> Option<ProbeResponse> {
    let request = ProbeRequest { node_id: from, ..ProbeRequest::default() };
    let answer = tokio::time::timeout(ANSWER_WITHIN, probe::ask(peers, node, Request::new(request))).await.ok()??;
    (answer.node_id == node).then_some(answer)
}

fn cluster_id(incarnations: &BTreeMap<u64, String>) -> String {
    let mut hash = Sha256::new();
    for (node, incarnation) in incarnations {
        hash.update(node.to_be_bytes());
        hash.update((incarnation.len() as u64).to_be_bytes());
        hash.update(incarnation.as_bytes());
    }
    HEXLOWER.encode(&hash.finalize()[..16])
}

/// A new cluster of these nodes, in which each shard is a group.
pub fn first_cluster(cluster_id: &str, nodes: BTreeMap<u64, NodeInfo>, shards: u32, replication: usize) -> ClusterInfo {
    let ids: Vec<u64> = nodes.keys().copied().collect();
    let replication = replication.clamp(1, ids.len());
    ClusterInfo {
        cluster_id: cluster_id.to_owned(),
        placements: first_placements(&ids, shards, replication),
        nodes,
        shard_count: shards,
        replication_factor: u32::try_from(replication).unwrap_or(u32::MAX),
        format: Format::NEWEST,
        ..ClusterInfo::default()
    }
}

/// Places the shards of a new cluster in this number of groups.
pub(crate) fn place_in_groups(cluster: &mut ClusterInfo, groups: u32, replication: usize) {
    let nodes: Vec<u64> = cluster.nodes.keys().copied().collect();
    cluster.first_group_count = groups;
    let placements = first_placements(&nodes, cluster.first_groups(), replication.clamp(1, nodes.len()));
    cluster.placements = numbered(placements, cluster.shard_count);
}

/// The dependencies for creating a new cluster together with other nodes.
pub struct Bootstrap<'a> {
    pub config: &'a Config,
    pub nodes: &'a BTreeSet<u64>,
    pub peers: &'a Arc<Peers>,
    pub support: &'a OwnSupport,
    pub trust: &'a Trust,
}

impl Bootstrap<'_> {
    /// Probes the other nodes of the new cluster until all of them have answered.
    pub async fn find(&self, identity: &Identity) -> Result<BootstrapPeers, BootstrapError> {
        find_bootstrap_peers(identity, self.support.now().formats, self.config.bootstrap_expect, self.nodes, self.peers).await
    }
}

/// Waits until group 0 knows the nodes and shards of the cluster. If this node leads group 0, it
/// registers them.
pub async fn register(
    bootstrap: &Bootstrap<'_>,
    identity: &Identity,
    cluster_id: &str,
    group: &Group,
    system: &SystemStore,
    clock: &Arc<dyn Clock>,
) -> Result<Arc<ClusterInfo>, BootstrapError> {
    let mut proposal = None;
    loop {
        if let Some(cluster) = system.cluster() {
            return Ok(cluster);
        }
        let leadership = *group.leadership().borrow();
        if leadership.here {
            if proposal.is_none() {
                let BootstrapPeers { incarnations, format, .. } = bootstrap.find(identity).await?;
                let config = bootstrap.config;
                let addresses = config.addresses();
                let info = |(node, incarnation)| {
                    (node, NodeInfo { address: addresses.get(&node).cloned().unwrap_or_default(), incarnation, ..NodeInfo::default() })
                };
                let nodes: BTreeMap<u64, NodeInfo> = incarnations.into_iter().map(info).collect();
                let founders = nodes.len().max(config.nodes);
                let awaits = nodes.len() < founders;
                let mut cluster = ClusterInfo {
                    allow_unverified_approvals: config.allow_unverified_approvals,
                    format,
                    ..first_cluster(cluster_id, nodes, config.shards, config.replication_factor)
                };
                cluster.trust = TrustInfo::of_founders(bootstrap.trust, cluster.nodes.keys().copied());
                cluster.replication_factor = replicas_wanted(u32::try_from(config.replication_factor).unwrap_or(u32::MAX), founders);
                cluster.children_inherit_labels = true;
                cluster.strict_rules = cluster.trust.security == quorus_node_base::trust::Security::Secure;
                let groups = config.groups.max(groups_needed(founders, cluster.replication_factor));
                place_in_groups(&mut cluster, groups, config.replication_factor);
                if awaits {
                    cluster.nodes_awaited = u32::try_from(founders).unwrap_or(u32::MAX);
                    cluster.placements.clear();
                }
                proposal = Some(cluster);
            }
            if let Some(cluster) = proposal.clone() {
                let command = SystemCommand::RegisterCluster(cluster).encode(clock.now(), system.format());
                match group.propose(leadership.term, command).await {
                    Ok(_) | Err(ProposeError::NotLeader { .. } | ProposeError::OutcomeUnknown) => {}
                    Err(error) => tracing::debug!(%error, "the cluster is not registered yet"),
                }
            }
        }
        tokio::time::sleep(LOOK_AGAIN).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nodes(nodes: &[u64]) -> BTreeMap<u64, NodeInfo> {
        let info = |node| NodeInfo { address: format!("host{node}:1"), incarnation: format!("i{node}"), ..NodeInfo::default() };
        nodes.iter().map(|node| (*node, info(node))).collect()
    }

    #[test]
    fn every_shard_has_its_replicas_on_different_nodes_and_leaders_are_spread() {
        let cluster = first_cluster("c", nodes(&[1, 2, 3, 4, 5]), 16, 3);
        let mut preferred: BTreeMap<u64, usize> = BTreeMap::new();
        let mut replicas = BTreeSet::new();
        for placement in cluster.placements.values() {
            let nodes: BTreeSet<_> = placement.replicas.values().map(|replica| replica.node).collect();
            assert_eq!(nodes.len(), 3);
            *preferred.entry(placement.replicas.first_key_value().unwrap().1.node).or_default() += 1;
            replicas.extend(placement.replicas.keys().copied());
        }
        assert_eq!(replicas.len(), 48, "no replica id is used twice");
        assert!(preferred.values().all(|count| (3..=4).contains(count)), "{preferred:?}");
    }

    #[test]
    fn a_wiped_folder_makes_another_cluster_id() {
        let before = BTreeMap::from([(1, "a".to_owned()), (2, "b".to_owned())]);
        let after = BTreeMap::from([(1, "a".to_owned()), (2, "c".to_owned())]);
        assert_ne!(cluster_id(&before), cluster_id(&after));
        assert_eq!(cluster_id(&before), cluster_id(&before.clone()));
    }
}
