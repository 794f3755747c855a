//! The state of all shards as this node sees it: which node leads a shard, and what is missing if
//! none does.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use quorus_node_request::wire::RequestContext;
use quorus_node_service::ServiceContext;
use quorus_node_state::system::ClusterInfo;
use quorus_proto::v1::{self, ShardState, cluster_service_client::ClusterServiceClient};
use quorus_raft::{GroupId, NodeId};

/// A node that takes longer to report its shards is left out.
const TELLS_WITHIN: Duration = Duration::from_secs(1);

/// Returns all shards by number; 0 is group 0. If another node asks, only this node's own replicas
/// are used.
pub(crate) async fn all(context: &ServiceContext, request_context: &RequestContext, cluster: Option<&ClusterInfo>) -> Vec<v1::ShardStatus> {
    let count = cluster.map_or(0, |cluster| cluster.shard_count);
    let mut shards: Vec<v1::ShardStatus> = Vec::new();
    for number in 0..=count {
        // Before the shards are placed, they have no groups.
        let group = cluster.map(|cluster| cluster.group_of(number)).filter(|group| *group != 0).unwrap_or(number);
        let known = shards.last().filter(|before| before.group == Some(group)).cloned();
        shards.push(v1::ShardStatus { shard: number, ..known.unwrap_or_else(|| of_group(context, cluster, group)) });
    }
    if !request_context.forwarded {
        let has_two_regions = cluster.is_some_and(|cluster| cluster.two_regions().is_some());
        complete(context, request_context, &mut shards, has_two_regions).await;
    }
    shards
}

/// The state of the first shard of a group. Without a replica on this node, it is known only which nodes answer.
fn of_group(context: &ServiceContext, cluster: Option<&ClusterInfo>, shard: GroupId) -> v1::ShardStatus {
    let replica_nodes: Vec<NodeId> = match cluster.map(|cluster| (cluster, cluster.placements.get(&shard))) {
        Some((_, Some(placement))) => placement.replicas.values().map(|replica| replica.node).collect(),
        Some((cluster, None)) => cluster.nodes.keys().copied().collect(),
        None => Vec::new(),
    };
    let learns = |node: &NodeId| {
        let placement = cluster.and_then(|cluster| cluster.placements.get(&shard));
        placement.is_some_and(|placement| placement.replicas.values().any(|replica| replica.node == *node && replica.learner))
    };
    let splitting = cluster.is_some_and(|cluster| cluster.new_groups.contains(&shard));
    // Until the old group has committed a split, it leads the shards of the new one.
    let group = if splitting { context.host.group_of(shard) } else { context.host.group(shard) };
    let known = group.as_ref().map(|group| group.status()).unwrap_or_default();
    let says_so = |node: &NodeId| context.liveness.seen(*node).is_some_and(|seen| seen.differing_groups.contains(&shard));
    let differs = group.is_some_and(|group| group.differs_at().is_some()) || replica_nodes.iter().any(says_so);
    let own = context.fitness.unfit();
    let is_unfit = |node: &NodeId| match context.liveness.seen(*node) {
        _ if *node == context.node_id => own.contains_key(&shard),
        seen => seen.is_some_and(|seen| seen.unfit_shards.contains(&shard)),
    };
    let unfit_nodes = replica_nodes.iter().copied().filter(is_unfit).collect();
    let voters: Vec<_> = replica_nodes.iter().filter(|node| !learns(node)).collect();
    let silent = voters.iter().filter(|node| context.liveness.silent_since(***node).is_some()).count();
    let state = match state(known.healthy, voters.len(), silent) {
        ShardState::Led | ShardState::NoLeader if differs => ShardState::Differs,
        state => state,
    };
    let led = matches!(state, ShardState::Led | ShardState::Differs);
    let lags = cluster.and_then(ClusterInfo::two_regions).into_iter().flat_map(|_| context.planner.lags(shard, &known));
    let lags =
        lags.map(|lag| v1::ReplicaLag { node_id: lag.node, entries: lag.entries, time: lag.time.and_then(|time| time.try_into().ok()) });
    v1::ShardStatus {
        lags: lags.collect(),
        shard,
        leader_node: known.leader.filter(|_| led).unwrap_or(0),
        term: known.term,
        applied_index: known.applied.unwrap_or(0),
        replica_nodes,
        healthy: state == ShardState::Led,
        state: state.into(),
        unfit_nodes,
        group: Some(shard),
        splitting,
    }
}

/// Asks other nodes about the shards whose replica on this node is missing or does not run. `with_lags` also asks the leaders.
async fn complete(context: &ServiceContext, request_context: &RequestContext, shards: &mut [v1::ShardStatus], with_lags: bool) {
    let is_unknown = |status: &v1::ShardStatus| {
        context
            .host
            .group(status.group())
            .is_none_or(|group| !status.healthy && (group.is_failing() || status.unfit_nodes.contains(&context.node_id)))
    };
    let holder = |status: &v1::ShardStatus| {
        let other = || status.replica_nodes.iter().copied().find(|node| context.liveness.seen(*node).is_some());
        context.holder_of(status.shard).filter(|node| *node != context.node_id).or_else(other)
    };
    let holders = shards.iter().filter(|status| is_unknown(status)).filter_map(holder).collect();
    let told = ask(context, request_context, holders).await;
    // A node without a replica of the shard knows less: it reports term 0.
    let mut latest: BTreeMap<u32, v1::ShardStatus> = BTreeMap::new();
    for status in told {
        let known = latest.entry(status.shard).or_default();
        if (status.healthy, status.term) > (known.healthy, known.term) {
            *known = status;
        }
    }
    for status in shards.iter_mut().filter(|status| is_unknown(status)) {
        if let Some(told) = latest.remove(&status.shard).filter(|told| told.term > 0) {
            *status = told;
        }
    }
    let leaders = shards.iter().filter(|status| with_lags && status.lags.is_empty()).map(|status| status.leader_node);
    let leaders = leaders.filter(|node| context.liveness.seen(*node).is_some()).collect();
    for told in ask(context, request_context, leaders).await.filter(|told| !told.lags.is_empty()) {
        if let Some(status) = shards.get_mut(told.shard as usize) {
            status.lags = told.lags;
        }
    }
}

/// What these nodes know of the shards from their own replicas.
async fn ask(
    context: &ServiceContext,
    request_context: &RequestContext,
    nodes: BTreeSet<NodeId>,
) -> impl Iterator<Item = v1::ShardStatus> + use<> {
    let asked = nodes.into_iter().filter_map(|node| {
        let channel = context.peers.channel(node).ok()?;
        let request = request_context.forward(v1::GetClusterStatusRequest {});
        let ask = async move { ClusterServiceClient::new(channel).get_cluster_status(request).await };
        Some(async move { tokio::time::timeout(TELLS_WITHIN, ask).await.ok()?.ok() })
    });
    futures::future::join_all(asked).await.into_iter().flatten().flat_map(|answer| answer.into_inner().shards)
}

/// The state of a shard with `replicas` voters, of which `silent` are on nodes that don't answer.
fn state(has_leader: bool, replicas: usize, silent: usize) -> ShardState {
    if 2 * (replicas - silent) <= replicas {
        // The leader may not have noticed yet that it has lost its majority.
        return ShardState::NoMajority;
    }
    if has_leader { ShardState::Led } else { ShardState::NoLeader }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_leader_with_a_majority_leads() {
        assert_eq!(state(true, 3, 0), ShardState::Led);
        assert_eq!(state(true, 3, 1), ShardState::Led);
        assert_eq!(state(false, 3, 1), ShardState::NoLeader, "an election is under way");
        assert_eq!(state(true, 3, 2), ShardState::NoMajority, "what is remembered of a leader says nothing");
        assert_eq!(state(true, 4, 2), ShardState::NoMajority);
        assert_eq!(state(true, 1, 0), ShardState::Led);
        assert_eq!(state(false, 0, 0), ShardState::NoMajority, "before there is a cluster");
    }
}
