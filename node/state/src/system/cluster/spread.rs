//! How well the replicas of a shard are spread over regions, zones and hosts.
//!
//! Group 0 places the shards of a new cluster by these rules when it applies a command, so they must not
//! change: replicas of different versions would disagree.

use std::collections::BTreeMap;

use quorus_raft::{GroupId, NodeId};

use crate::system::{NodeInfo, PlacementInfo, ReplicaInfo};

/// The labels that say where a node is, from the largest place to the smallest. Two nodes share a zone only
/// if they share the region, too.
const PLACES: [&str; 3] = ["region", "zone", "host"];

/// How many pairs of replicas share a region, a zone and a host. Less is better; regions count most.
pub type Crowding = [usize; PLACES.len()];

/// How many pairs of these nodes share a region, a zone and a host. A missing label counts as a place of its
/// own that all nodes without it share.
pub fn crowding(nodes: &BTreeMap<NodeId, NodeInfo>, replicas: &[NodeId]) -> Crowding {
    let mut crowding = Crowding::default();
    for (index, one) in replicas.iter().enumerate() {
        for other in &replicas[index + 1..] {
            let (Some(one), Some(other)) = (nodes.get(one), nodes.get(other)) else { continue };
            let shared = PLACES.iter().take_while(|place| one.labels.get(**place) == other.labels.get(**place)).count();
            crowding.iter_mut().take(shared).for_each(|pairs| *pairs += 1);
        }
    }
    crowding
}

/// The first placement of all shards on nodes with labels: each replica on the node that shares the fewest
/// places with those before it, and of these on the one with the fewest replicas.
pub(in crate::system) fn spread_placements(
    nodes: &BTreeMap<NodeId, NodeInfo>,
    free: &[NodeId],
    shards: u32,
    replication: usize,
) -> BTreeMap<GroupId, PlacementInfo> {
    let mut load: BTreeMap<NodeId, usize> = free.iter().map(|node| (*node, 0)).collect();
    let mut last_replica = nodes.keys().last().copied().unwrap_or(0);
    let mut placements = BTreeMap::new();
    for shard in 1..=shards {
        let mut chosen: Vec<NodeId> = Vec::new();
        for _ in 0..replication.min(free.len()) {
            let with = |node: NodeId| -> Vec<NodeId> { chosen.iter().copied().chain([node]).collect() };
            let others = load.iter().filter(|(node, _)| !chosen.contains(node));
            let best = others.min_by_key(|(node, load)| (crowding(nodes, &with(**node)), **load, **node)).map(|(node, _)| *node);
            let Some(node) = best else { break };
            load.entry(node).and_modify(|load| *load += 1);
            chosen.push(node);
        }
        let replicas = chosen.into_iter().map(|node| {
            last_replica += 1;
            (last_replica, ReplicaInfo { node, ..ReplicaInfo::default() })
        });
        placements.insert(shard, PlacementInfo { epoch: 1, replicas: replicas.collect() });
    }
    placements
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Nodes in the given places, such as `eu/a`.
    fn nodes(places: &[&str]) -> BTreeMap<NodeId, NodeInfo> {
        let info = |place: &str| {
            let labels = PLACES.iter().zip(place.split('/')).map(|(name, value)| ((*name).to_owned(), value.to_owned()));
            NodeInfo { labels: labels.collect(), ..NodeInfo::default() }
        };
        (1..).zip(places.iter().map(|place| info(place))).collect()
    }

    #[test]
    fn a_shared_region_is_worse_than_a_shared_zone() {
        let nodes = nodes(&["eu/a", "eu/b", "eu/b", "us/b", "us/b"]);
        assert_eq!(crowding(&nodes, &[1, 2, 4]), [1, 0, 0]);
        assert_eq!(crowding(&nodes, &[2, 3, 4]), [1, 1, 1], "zone b of another region is another zone");
        assert!(crowding(&nodes, &[1, 2, 4]) < crowding(&nodes, &[2, 3, 4]));
        assert!(crowding(&nodes, &[2, 3, 4]) < crowding(&nodes, &[1, 2, 3]));
    }

    #[test]
    fn every_shard_is_in_all_regions_and_nodes_have_the_same_number_of_replicas() {
        let nodes = nodes(&["eu/a", "eu/b", "us/a", "us/b", "ap/a", "ap/b"]);
        let free: Vec<NodeId> = nodes.keys().copied().collect();
        let placements = spread_placements(&nodes, &free, 16, 3);
        let mut load: BTreeMap<NodeId, usize> = BTreeMap::new();
        for placement in placements.values() {
            let on: Vec<NodeId> = placement.replicas.values().map(|replica| replica.node).collect();
            assert_eq!(crowding(&nodes, &on), [0, 0, 0]);
            on.into_iter().for_each(|node| *load.entry(node).or_default() += 1);
        }
        assert!(load.values().all(|load| *load == 8), "{load:?}");
    }
}
