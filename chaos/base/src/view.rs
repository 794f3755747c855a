//! The state of a cluster, as each node reports it.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use quorus_proto::v1::{GetClusterStatusRequest, GetClusterStatusResponse, ShardStatus, cluster_service_client::ClusterServiceClient};
use tokio::{task::JoinSet, time::timeout};
use tonic::transport::Endpoint;

/// Timeout for asking a node, so that a paused node does not block the others.
const PATIENCE: Duration = Duration::from_millis(1500);

/// One shard of each Raft group, without group 0. It is the first one, whose number the group has.
pub fn groups_in(status: &GetClusterStatusResponse) -> impl Iterator<Item = &ShardStatus> {
    status.shards.iter().filter(|shard| shard.shard > 0 && shard.group() == shard.shard)
}

/// The answers of all nodes.
#[derive(Clone, Debug, Default)]
pub struct View {
    /// Answers by node id; None for a node that did not answer.
    pub answers: BTreeMap<u64, Option<GetClusterStatusResponse>>,
}

impl View {
    /// Asks all nodes at the same time, given by id and address as `host:port`.
    pub async fn take(nodes: impl IntoIterator<Item = (u64, String)>) -> Self {
        let mut asks = JoinSet::new();
        for (id, address) in nodes {
            asks.spawn(async move {
                let ask = async {
                    let channel =
                        Endpoint::from_shared(format!("http://{address}")).ok()?.connect_timeout(PATIENCE).connect().await.ok()?;
                    Some(ClusterServiceClient::new(channel).get_cluster_status(GetClusterStatusRequest {}).await.ok()?.into_inner())
                };
                (id, timeout(PATIENCE, ask).await.ok().flatten())
            });
        }
        Self { answers: asks.join_all().await.into_iter().collect() }
    }

    /// The leader of each shard. Only claims of the highest term count; of these, a node's claim to
    /// lead the shard itself counts more than the claims of other nodes.
    pub fn leaders(&self) -> BTreeMap<u32, u64> {
        let mut best: BTreeMap<u32, (u64, bool, u64)> = BTreeMap::new();
        for answer in self.answers.values().flatten() {
            for shard in answer.shards.iter().filter(|shard| shard.leader_node > 0) {
                let claim = (shard.term, shard.leader_node == answer.answered_by, shard.leader_node);
                let known = best.entry(shard.shard).or_insert(claim);
                *known = (*known).max(claim);
            }
        }
        best.into_iter().map(|(shard, (_, _, leader))| (shard, leader)).collect()
    }

    /// The leader of each group, without group 0.
    pub fn group_leaders(&self) -> BTreeMap<u32, u64> {
        let groups = self.terms();
        self.leaders().into_iter().filter(|(shard, _)| groups.contains_key(shard)).collect()
    }

    /// The latest term of each group, without group 0.
    pub fn terms(&self) -> BTreeMap<u32, u64> {
        let mut terms = BTreeMap::new();
        for shard in self.answers.values().flatten().flat_map(groups_in) {
            let known = terms.entry(shard.shard).or_insert(shard.term);
            *known = shard.term.max(*known);
        }
        terms
    }

    /// The answer of the node that leads group 0. No other node knows more about the members
    /// of the cluster. None if it has no leader.
    pub fn of_system_leader(&self) -> Option<&GetClusterStatusResponse> {
        self.answers.get(self.leaders().get(&0)?)?.as_ref()
    }

    /// The nodes that have a replica of each shard. Empty if group 0 has no leader.
    pub fn replicas(&self) -> BTreeMap<u32, BTreeSet<u64>> {
        let shards = self.of_system_leader().into_iter().flat_map(|status| &status.shards);
        shards.map(|shard| (shard.shard, shard.replica_nodes.iter().copied().collect())).collect()
    }

    /// Groups of which a replica is being copied to another node.
    pub fn moving(&self) -> Vec<u32> {
        let moves = self.of_system_leader().into_iter().flat_map(|status| &status.moves);
        let shards: BTreeSet<u32> = moves.filter(|one| one.begun).map(|one| one.shard).collect();
        shards.into_iter().collect()
    }

    /// Shards of which no answering node says that it leads them.
    pub fn leaderless(&self) -> Vec<u32> {
        let answers: Vec<_> = self.answers.values().flatten().collect();
        let led = |shard: u32| {
            answers.iter().any(|answer| answer.shards.iter().any(|one| one.shard == shard && one.leader_node == answer.answered_by))
        };
        let mut shards: Vec<u32> = answers.iter().flat_map(|answer| &answer.shards).map(|one| one.shard).collect();
        shards.sort_unstable();
        shards.dedup();
        shards.retain(|shard| !led(*shard));
        shards
    }

    /// The newest format of stored data that a node reports as active; None if no node answered.
    pub fn format(&self) -> Option<u32> {
        self.answers.values().flatten().filter_map(|answer| Some(answer.format.as_ref()?.active)).max()
    }

    /// Shards that one of the given nodes leads.
    pub fn led_by(&self, nodes: &[u64]) -> Vec<u32> {
        self.leaders().into_iter().filter(|(_, leader)| nodes.contains(leader)).map(|(shard, _)| shard).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn answer(node: u64, shards: &[(u32, u64, u64)]) -> (u64, Option<GetClusterStatusResponse>) {
        let shard = |(shard, leader_node, term): &(u32, u64, u64)| ShardStatus {
            shard: *shard,
            group: Some(*shard),
            leader_node: *leader_node,
            term: *term,
            ..Default::default()
        };
        (node, Some(GetClusterStatusResponse { answered_by: node, shards: shards.iter().map(shard).collect(), ..Default::default() }))
    }

    #[test]
    fn a_deposed_leader_that_does_not_know_it_yet_is_not_believed() {
        let view = View { answers: [answer(1, &[(1, 1, 4), (2, 1, 2)]), answer(2, &[(1, 2, 5), (2, 1, 2)]), (3, None)].into() };
        assert_eq!(view.leaders(), BTreeMap::from([(1, 2), (2, 1)]));
        assert_eq!(view.led_by(&[1]), [2]);
    }

    #[test]
    fn shards_of_one_group_have_one_leader_and_one_term() {
        let (node, mut status) = answer(1, &[(0, 1, 9), (1, 1, 4), (2, 1, 4), (3, 2, 5)]);
        status.iter_mut().flat_map(|status| &mut status.shards).zip([0, 1, 1, 3]).for_each(|(shard, group)| shard.group = Some(group));
        let view = View { answers: [(node, status)].into() };
        assert_eq!((view.group_leaders(), view.terms()), ([(1, 1), (3, 2)].into(), [(1, 4), (3, 5)].into()));
    }

    #[test]
    fn a_shard_whose_leader_is_only_hearsay_has_none() {
        let view = View { answers: [answer(1, &[(1, 3, 4), (2, 1, 4)]), answer(2, &[(1, 3, 4), (2, 0, 4)]), (3, None)].into() };
        assert_eq!(view.leaderless(), [1]);
    }
}
