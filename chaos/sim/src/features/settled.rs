//! Judges whether the members of the cluster and the replicas of its shards are as they should be once all
//! faults are healed.
//!
//! - The node on each machine is a member with the address that it has now, and there are no other members.
//! - No replica joins or leaves. Each group has as many replicas as the replication factor says, and the
//!   nodes of a region have the same number of them, plus or minus one.
//! - No group is being split or has to be, and each replica has the recorded shards.
//! - Each Raft group has exactly the recorded replicas, and each disk has only those of its node.
//! - Group 0 has a replica on each node, and an odd number of voters.
//! - With regions, each shard has a replica in each of them, and none has a majority of the votes in group 0.

use std::collections::{BTreeMap, BTreeSet};

use quorus_node_state::system::{ClusterInfo, NodeState, SYSTEM_GROUP};
use quorus_raft::{AppliedState, GroupId, NodeId, ReplicaId, disk::Disk as _};

use super::{addresses, regions, splits};
use crate::{
    harvest,
    world::{World, net},
};

/// What is not as it should be. Empty if nothing is left to do.
pub(crate) fn missing(world: &World) -> anyhow::Result<Vec<String>> {
    let Some(cluster) = world.record()? else { return Ok(vec!["no node knows the cluster".to_owned()]) };
    let mut missing = members(world, &cluster);
    missing.extend(placements(&cluster));
    missing.extend(splits::unfinished(world)?);
    for group in std::iter::once(SYSTEM_GROUP).chain(cluster.groups().map(|(group, _)| group)) {
        missing.extend(replicas(world, &cluster, group)?);
    }
    Ok(missing)
}

/// The same as [`missing`], and also the leaders that are not where they should be.
pub(crate) fn unfinished(world: &World) -> anyhow::Result<Vec<String>> {
    Ok([missing(world)?, regions::led_elsewhere(world)].concat())
}

/// True if the members of the cluster are as they should be, wherever the replicas are.
pub(crate) fn has_its_members(world: &World) -> bool {
    world.record().ok().flatten().is_some_and(|cluster| members(world, &cluster).is_empty())
}

/// How many replicas have moved. None if none can.
pub(crate) fn moved(world: &World) -> anyhow::Result<Option<u64>> {
    if !world.scene.moves_replicas() {
        return Ok(None);
    }
    let Some(cluster) = world.record()? else { return Ok(None) };
    // The first replicas of the groups have the numbers after those of the first nodes.
    let first = world.scene.nodes + u64::from(world.scene.groups) * u64::from(cluster.replication_factor);
    Ok(Some(cluster.last_replica.saturating_sub(first)))
}

fn members(world: &World, cluster: &ClusterInfo) -> Vec<String> {
    let mut missing = Vec::new();
    for machine in world.inhabited() {
        let (host, node) = (net::host(machine.number), machine.node());
        let state = node.and_then(|node| cluster.state_of(node));
        if machine.has_old_copy() {
            missing.push(format!("{host} has not refused an old copy of its disk"));
        } else if state != Some(NodeState::Active) {
            missing.push(format!("{host} has node {node:?}, whose state is {state:?}"));
        }
    }
    let gone = cluster.nodes.keys().filter(|node| world.machine_of(**node).is_none());
    missing.extend(gone.map(|node| format!("node {node} is a member, and no machine has it")));
    missing.extend(addresses::not_recorded(world, cluster));
    missing
}

fn placements(cluster: &ClusterInfo) -> Vec<String> {
    let mut missing = Vec::new();
    let wanted = (cluster.replication_factor as usize).min(cluster.nodes.len());
    let mut load: BTreeMap<NodeId, usize> = cluster.nodes.keys().map(|node| (*node, 0)).collect();
    for (group, placement) in cluster.groups() {
        if placement.is_moving() || placement.replicas.len() != wanted {
            missing.push(format!("group {group} should have {wanted} replicas that stay: {:?}", placement.replicas));
        }
        for replica in placement.replicas.values() {
            *load.entry(replica.node).or_default() += 1;
        }
    }
    let region = |node: &NodeId| cluster.nodes.get(node).and_then(|info| info.labels.get(regions::LABEL));
    if load.iter().any(|(one, more)| load.iter().any(|(other, less)| region(one) == region(other) && *more > less + 1)) {
        missing.push(format!("some nodes have more replicas than others: {load:?}"));
    }
    missing
}

/// Compares the replicas of a Raft group with the record.
fn replicas(world: &World, cluster: &ClusterInfo, group: GroupId) -> anyhow::Result<Vec<String>> {
    let mut missing = Vec::new();
    let mut furthest: Option<AppliedState> = None;
    for machine in world.inhabited() {
        let host = net::host(machine.number);
        let Some(node) = machine.node() else { continue };
        let state = match quorus_raft::applied_state(&*machine.disk().view(), group) {
            Err(quorus_raft::Error::Installing { .. }) => {
                missing.push(format!("{host} installs a snapshot of group {group}"));
                continue;
            }
            state => state?,
        };
        let wanted = if group == SYSTEM_GROUP { Some(node) } else { cluster.replica_on(group, node).map(|(replica, _)| replica) };
        let found = state.as_ref().map(|state| state.replica);
        if found != wanted {
            missing.push(format!("{host} has replica {found:?} of group {group}, and should have {wanted:?}"));
        }
        furthest = furthest.into_iter().chain(state).max_by_key(|state| state.index);
    }
    let membership = harvest::membership(&furthest.map(|state| state.derived).unwrap_or_default())?;
    let found: BTreeMap<ReplicaId, NodeId> = membership.replicas.iter().map(|replica| (replica.replica, replica.node)).collect();
    let voters: BTreeSet<ReplicaId> = membership.configs.iter().flat_map(|voters| voters.replicas.iter().copied()).collect();
    let wanted: BTreeMap<ReplicaId, NodeId> = match cluster.placements.get(&group).filter(|_| group != SYSTEM_GROUP) {
        Some(placement) => placement.staying().collect(),
        None if group == SYSTEM_GROUP => cluster.nodes.keys().map(|node| (*node, *node)).collect(),
        None => BTreeMap::new(),
    };
    let votes = if group == SYSTEM_GROUP { voters.len() % 2 == 1 } else { voters.iter().eq(wanted.keys()) };
    if membership.configs.len() != 1 || found != wanted || !votes {
        missing.push(format!("group {group} has the replicas {found:?}, of which {voters:?} vote, and should have {wanted:?}"));
    }
    if group == SYSTEM_GROUP {
        // The replicas of group 0 have the numbers of their nodes.
        missing.extend(regions::not_spread(world, cluster, &voters));
    }
    Ok(missing)
}
