//! Asks the other nodes whether this node's data folder belongs to their cluster, and is its latest
//! one. This happens before any replica is open.
//!
//! The node waits for a majority of the nodes, itself included; without one it could lead no shard
//! anyway. So a cluster starts again after all of its nodes have lost power, and a node that is
//! down does not hold up the others. If such a node knows of a later folder, this is found when it
//! is back, see [`Folder::answered`]. Only with a copied folder does a node wait for all others,
//! see [`super`].
//!
//! The folder may lack the latest changes of the members. So a newer node that answers at the address of a known one counts in its
//! place.
//!
//! A cluster can survive the loss of a region that has most of its nodes. So the answers of all other nodes are enough, too
//! ([`Witnesses::remainders`]).

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use futures::future::join_all;
use quorus_proto::peer::{ProbeRequest, ProbeResponse};
use quorus_raft::Peers;
use tonic::Request;

use super::{Folder, FolderError};
use crate::{net::probe, observe::Check};

/// Pause between two rounds of probes.
const ASK_AGAIN: Duration = Duration::from_millis(50);
/// How long to wait for the answer of a node. A machine that is down never answers, so it delays
/// each start by this time.
const ANSWER_WITHIN: Duration = Duration::from_millis(800);
/// After this many rounds, a log line says what the node waits for. It is repeated after as many
/// rounds.
const MENTION_EVERY: u32 = 40;

/// The nodes that a starting node asks.
#[derive(Debug, Default)]
pub struct Witnesses {
    /// The nodes of the cluster that the folder belongs to, this one included.
    pub all: BTreeSet<u64>,
    /// The nodes that the configuration names.
    pub configured: BTreeSet<u64>,
    /// The nodes that are left after the loss of a region or zone with half of the nodes or more.
    pub remainders: Vec<BTreeSet<u64>>,
    /// True if one node of a remainder must be running already. Of two regions, the other one may have been recovered meanwhile.
    /// So one of them does not start by itself.
    pub needs_running: bool,
    /// The nodes of the other one of two regions, if the same rule shall hold for a region with a majority of the nodes.
    pub other_region: BTreeSet<u64>,
}

impl Witnesses {
    /// The answers that count, by the node that was asked. A copied folder needs those of the known nodes themselves.
    fn counted(&self, me: u64, cluster_id: &str, copied: bool, mut answers: Vec<(u64, ProbeResponse)>) -> BTreeMap<u64, ProbeResponse> {
        let (last_known, mut newer) = (self.all.last().copied().unwrap_or(0), BTreeSet::new());
        answers.retain(|(asked, answer)| {
            let stands_in = !copied && *asked != me && answer.cluster_id == cluster_id && answer.node_id > last_known;
            answer.node_id == *asked || (stands_in && newer.insert(answer.node_id))
        });
        answers.into_iter().collect()
    }

    /// The remainders that count, given the answers of the other nodes.
    fn accepted(&self, answers: &BTreeMap<u64, ProbeResponse>) -> Vec<&BTreeSet<u64>> {
        let runs = |node: &u64| answers.get(node).is_some_and(|answer| answer.has_replicas_open);
        self.remainders.iter().filter(|nodes| !self.needs_running || nodes.iter().any(runs)).collect()
    }

    /// What the node has to wait for, if only the starting nodes of its own region have answered.
    fn lacks_other_region(&self, cluster_id: &str, answers: &BTreeMap<u64, ProbeResponse>) -> Option<String> {
        let nodes = &self.other_region;
        let mut own = answers.iter().filter(|(_, answer)| answer.cluster_id == cluster_id);
        let is_confirmed = nodes.is_empty() || own.any(|(node, answer)| answer.has_replicas_open || nodes.contains(node));
        (!is_confirmed).then(|| {
            format!(
                "one of the nodes {nodes:?}: their region may have been recovered without this one. If you know that it was not, start \
                 without --start-needs-other-region"
            )
        })
    }
}

/// Sends probes until enough nodes agree, and tells them of this start.
///
/// # Errors
/// If the node has to stop because of its data folder.
pub async fn confirm(
    folder: &Folder,
    cluster_id: &str,
    witnesses: &Witnesses,
    peers: &Arc<Peers>,
    ready: &Check,
) -> Result<(), FolderError> {
    let (me, Witnesses { all, configured, .. }) = (folder.inner.me, witnesses);
    let everyone: BTreeSet<u64> = all.union(configured).copied().collect();
    let mut to_ask = everyone.clone();
    for round in 1u32.. {
        let request = folder.probe(cluster_id);
        let told = request.folder.is_some();
        let (answers, is_removed) = ask(peers, &to_ask, &request, cluster_id).await;
        let copied = folder.inner.copied.load(Ordering::Relaxed);
        let mut answers = witnesses.counted(me, cluster_id, copied, answers);
        if is_removed {
            return Err(folder.removed());
        }
        // Only this process should answer at this node's own address.
        if let Some(answer) = answers.remove(&me)
            && answer.cluster_id == cluster_id
            && answer.boot_id != folder.boot_id().to_be_bytes().as_slice()
        {
            return Err(FolderError::RunsTwice { node: me, address: peers.address(me).unwrap_or_default() });
        }
        for node in to_ask.iter().filter(|node| !answers.contains_key(node)) {
            peers.is_silent(*node);
        }
        for (witness, answer) in answers.iter().filter(|(_, answer)| answer.cluster_id == cluster_id) {
            answer.heard.as_ref().map_or(Ok(()), |heard| folder.compare(*witness, heard))?;
        }
        let remainders = &witnesses.accepted(&answers);
        let other_region = witnesses.lacks_other_region(cluster_id, &answers);
        let clusters: BTreeMap<u64, String> = answers.into_iter().map(|(node, answer)| (node, answer.cluster_id)).collect();
        let own = OwnFolder { me, cluster_id, folder: &folder.inner.path, copied, remainders };
        match own.judge(all, configured, &clusters)?.or(other_region) {
            None if told => return Ok(()),
            None => {
                folder.begin()?;
                to_ask = clusters.into_keys().collect();
            }
            Some(reason) => {
                if round % MENTION_EVERY == 0 {
                    tracing::warn!("waits for {reason}");
                }
                ready.wait_for(reason);
                to_ask.clone_from(&everyone);
                tokio::time::sleep(ASK_AGAIN).await;
            }
        }
    }
    Ok(())
}

/// Sends a probe to each node. Returns the answers that arrive in time, and true if the cluster has removed this
/// node. Any node of the cluster can report the removal, because the known addresses may belong to other nodes of the
/// cluster by now.
async fn ask(peers: &Peers, nodes: &BTreeSet<u64>, request: &ProbeRequest, cluster_id: &str) -> (Vec<(u64, ProbeResponse)>, bool) {
    let ask = |node: u64| async move {
        let answer = tokio::time::timeout(ANSWER_WITHIN, probe::ask(peers, node, Request::new(request.clone()))).await.ok()??;
        Some((node, answer))
    };
    let answers: Vec<_> = join_all(nodes.iter().copied().map(ask)).await.into_iter().flatten().collect();
    let is_removed = answers.iter().any(|(_, answer)| answer.cluster_id == cluster_id && answer.removed);
    (answers, is_removed)
}

/// The identity of this node according to its data folder.
struct OwnFolder<'a> {
    me: u64,
    cluster_id: &'a str,
    folder: &'a str,
    copied: bool,
    /// Sets of nodes that are enough without being a majority.
    remainders: &'a [&'a BTreeSet<u64>],
}

impl OwnFolder<'_> {
    /// Compares the cluster of the folder with those of the nodes that answered. A node without a
    /// cluster has an empty text. Returns what this node has to wait for; `None` if enough nodes
    /// agree.
    ///
    /// The majority is right: a node with a folder of another cluster must not hold up the others.
    fn judge(
        &self,
        all: &BTreeSet<u64>,
        configured: &BTreeSet<u64>,
        clusters: &BTreeMap<u64, String>,
    ) -> Result<Option<String>, FolderError> {
        let Self { me, cluster_id, folder, copied, remainders } = *self;
        let majority = all.len() / 2 + 1;
        let mut members: BTreeMap<&str, Vec<u64>> = BTreeMap::new();
        for (node, cluster) in clusters.iter().filter(|(_, cluster)| !cluster.is_empty()) {
            members.entry(cluster).or_default().push(*node);
        }
        let mut agree = members.remove(cluster_id).unwrap_or_default();
        agree.retain(|node| all.contains(node));
        agree.push(me);
        let other = members.into_iter().max_by_key(|(_, nodes)| nodes.len());
        // The folder alone doesn't show that it is the wrong one: its own cluster may have had only this node.
        if let Some((other, nodes)) =
            other.as_ref().filter(|(_, nodes)| nodes.len() > configured.len().max(1) / 2 && nodes.len() >= agree.len())
        {
            let (folder, cluster_id) = (folder.to_owned(), cluster_id.to_owned());
            return Err(FolderError::OtherCluster { folder, cluster_id, other: (*other).to_owned(), nodes: nodes.clone() });
        }
        let is_remainder = |nodes: &&BTreeSet<u64>| nodes.contains(&me) && nodes.iter().all(|node| agree.contains(node));
        let are_enough = agree.len() >= majority || remainders.iter().any(is_remainder);
        if copied && are_enough && agree.len() < all.len() {
            let missing: Vec<_> = all.iter().filter(|node| !agree.contains(node)).collect();
            return Ok(Some(format!(
                "nodes {missing:?}: the data folder {folder} was copied or restored, and they may know of a later one of this node. Start them. If they are lost, and \
                 nothing was written to the original after the copy was made, stop this node, run `quorusd accept-copy --data-dir {folder}`, and start it"
            )));
        }
        if are_enough {
            return Ok(None);
        }
        let missing = format!("a majority of the {} nodes, to learn whether this data folder is the latest one of this node", all.len());
        match other {
            Some((other, nodes)) => Ok(Some(format!(
                "{missing}. The folder {folder} belongs to cluster {cluster_id}, but nodes {nodes:?} belong to cluster {other}: correct the peers, or the data \
                 folder of whoever is wrong"
            ))),
            None => Ok(Some(format!(
                "{missing}. If the other nodes have new addresses, name these in --join. If `quorus nodes list` lacks this node, it was removed, and can \
                 join only with an empty data folder"
            ))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The decision of node 1 if nodes 2, 3 and so on report these clusters.
    fn judged(nodes: u64, copied: bool, clusters: &[&str]) -> Result<Option<String>, FolderError> {
        let clusters = (2..).zip(clusters.iter().map(|cluster| (*cluster).to_owned())).collect();
        let all = (1..=nodes).collect();
        OwnFolder { me: 1, cluster_id: "mine", folder: "data", copied, remainders: &[] }.judge(&all, &all, &clusters)
    }

    #[test]
    fn the_minority_is_wrong() {
        for (nodes, clusters) in [(1, &[][..]), (3, &["mine", "other"]), (3, &["mine"]), (5, &["mine", "other", "mine", "other"])] {
            assert_eq!(judged(nodes, false, clusters).unwrap(), None, "{clusters:?}");
        }
        let error = judged(3, false, &["other", "other"]).unwrap_err().to_string();
        assert!(error.contains("data folder data belongs to cluster mine, but nodes [2, 3] belong to cluster other"), "{error}");
    }

    #[test]
    fn a_folder_of_a_cluster_of_one_does_not_begin_a_second_cluster() {
        let clusters = [(2, "other".to_owned()), (3, "other".to_owned())].into();
        let own = OwnFolder { me: 1, cluster_id: "mine", folder: "data", copied: false, remainders: &[] };
        assert!(own.judge(&[1].into(), &[1, 2, 3].into(), &clusters).is_err());
        assert_eq!(own.judge(&[1].into(), &[1].into(), &BTreeMap::new()).unwrap(), None);
        assert_eq!(
            own.judge(&[1, 4, 5].into(), &[1, 2, 3].into(), &[(4, "mine".to_owned())].into()).unwrap(),
            None,
            "the others were replaced"
        );
    }

    #[test]
    fn without_a_majority_the_node_waits_and_names_both_clusters() {
        for (nodes, clusters) in
            [(2, &["other"][..]), (3, &["other"]), (3, &["", ""]), (5, &["mine", "other", "other"]), (3, &["one", "two"])]
        {
            let reason = judged(nodes, false, clusters).unwrap().unwrap();
            let foreign = clusters.iter().find(|cluster| !["", "mine"].contains(cluster));
            assert!(foreign.is_none_or(|_| reason.contains("belongs to cluster mine, but nodes")), "{reason}");
        }
    }

    #[test]
    fn the_nodes_outside_of_a_large_region_are_enough_but_one_of_two_regions_does_not_start_by_itself() {
        let starts = |needs_running, other: u64, has_replicas_open| {
            let witnesses = Witnesses { all: (1..=4).collect(), remainders: vec![[1, 2].into()], needs_running, ..Witnesses::default() };
            let remainders = &witnesses.accepted(&[(other, ProbeResponse { has_replicas_open, ..ProbeResponse::default() })].into());
            let own = OwnFolder { me: 1, cluster_id: "mine", folder: "data", copied: false, remainders };
            own.judge(&witnesses.all, &witnesses.all, &[(other, "mine".to_owned())].into()).unwrap().is_none()
        };
        assert_eq!([starts(false, 2, false), starts(false, 3, true)], [true, false]);
        assert_eq!([starts(true, 2, true), starts(true, 2, false)], [true, false]);
    }

    #[test]
    fn a_region_that_needs_the_other_one_starts_if_that_answers_or_if_one_of_its_own_nodes_runs() {
        let waits = |other_region: &[u64], node: u64, cluster: &str, has_replicas_open| {
            let witnesses = Witnesses { other_region: other_region.iter().copied().collect(), ..Witnesses::default() };
            let answer = ProbeResponse { cluster_id: cluster.into(), has_replicas_open, ..ProbeResponse::default() };
            witnesses.lacks_other_region("mine", &[(node, answer)].into()).is_some()
        };
        assert!(waits(&[3], 2, "mine", false) && waits(&[3], 3, "other", true));
        assert!(!waits(&[3], 2, "mine", true) && !waits(&[3], 3, "mine", false) && !waits(&[], 2, "mine", false));
    }

    #[test]
    fn a_newer_node_of_the_cluster_counts_once_for_the_node_whose_address_it_has() {
        let witnesses = Witnesses { all: (2..=6).collect(), ..Witnesses::default() };
        let counted = |copied, answers: &[(u64, u64, &str)]| {
            let answer = |&(asked, node_id, cluster): &(u64, u64, &str)| {
                (asked, ProbeResponse { node_id, cluster_id: cluster.into(), ..Default::default() })
            };
            witnesses.counted(2, "mine", copied, answers.iter().map(answer).collect()).into_keys().collect::<Vec<_>>()
        };
        let replaced = [(3, 7, "mine"), (4, 7, "mine"), (5, 8, "mine"), (6, 6, "mine")];
        assert_eq!([counted(false, &replaced), counted(true, &replaced)], [vec![3, 5, 6], vec![6]]);
        assert!(counted(false, &[(2, 7, "mine"), (3, 1, "mine"), (4, 5, "mine"), (5, 9, "other")]).is_empty());
    }

    #[test]
    fn a_copy_waits_for_every_node() {
        let reason = judged(3, true, &["mine"]).unwrap().unwrap();
        assert!(reason.starts_with("nodes [3]: the data folder data was copied"), "{reason}");
        assert_eq!(judged(3, true, &["mine", "mine"]).unwrap(), None);
        assert_eq!(judged(1, true, &[]).unwrap(), None);
    }
}
