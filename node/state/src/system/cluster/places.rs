//! The regions and zones of a cluster, which its nodes name in their labels.

use std::collections::{BTreeMap, BTreeSet};

use quorus_raft::NodeId;

use crate::system::{ClusterInfo, NodeInfo, NodeState};

/// A region, or a zone. An empty text stands for a missing label.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Place {
    /// The label `region` of its nodes.
    pub region: String,
    /// The label `zone` of its nodes; empty for a whole region.
    pub zone: String,
}

impl NodeInfo {
    /// The region of the node; empty if it has none.
    pub fn region(&self) -> &str {
        self.labels.get("region").map_or("", String::as_str)
    }
}

impl ClusterInfo {
    /// The region of a node; empty if it has none, or is no member.
    pub fn region_of(&self, node: NodeId) -> &str {
        self.nodes.get(&node).map_or("", NodeInfo::region)
    }

    /// The regions and zones with their nodes. A place that has all nodes is left out.
    pub fn places(&self) -> BTreeMap<Place, BTreeSet<NodeId>> {
        let mut places: BTreeMap<Place, BTreeSet<NodeId>> = BTreeMap::new();
        for (node, info) in &self.nodes {
            let region = (!info.region().is_empty()).then_some("");
            for zone in region.into_iter().chain(info.labels.get("zone").map(String::as_str).filter(|zone| !zone.is_empty())) {
                places.entry(Place { region: info.region().to_owned(), zone: zone.to_owned() }).or_default().insert(*node);
            }
        }
        places.retain(|_, nodes| nodes.len() < self.nodes.len());
        places
    }

    /// The regions of the nodes that stay, if there are exactly two. Silent nodes count, so that an outage changes nothing.
    pub fn two_regions(&self) -> Option<[&str; 2]> {
        let staying = self.nodes.values().filter(|node| node.state != NodeState::Removing);
        let regions: BTreeSet<&str> = staying.map(NodeInfo::region).collect();
        <[&str; 2]>::try_from(Vec::from_iter(regions)).ok().filter(|regions| !regions.contains(&""))
    }

    /// The region that should have the majority of each group: the first leader region that is not drained, if the cluster has
    /// exactly two regions.
    pub fn majority_region(&self) -> Option<&str> {
        let regions = self.two_regions()?;
        self.leader_regions
            .iter()
            .map(String::as_str)
            .find(|region| regions.contains(region) && !self.drained_regions.contains_key(*region))
    }

    /// True if the region of a node is drained. Such a node leads nothing, and executes no steps.
    pub fn is_in_drained_region(&self, node: NodeId) -> bool {
        self.drained_regions.contains_key(self.region_of(node))
    }

    /// For each place that has half of the nodes or more, the nodes outside of it. They can have the majority of each group, although
    /// they are no majority of the nodes. A single node can't, and is left out.
    pub fn remainders(&self) -> Vec<BTreeSet<NodeId>> {
        let large = self.places().into_values().filter(|inside| 2 * inside.len() >= self.nodes.len());
        let outside = large.map(|inside| self.nodes.keys().copied().filter(|node| !inside.contains(node)).collect::<BTreeSet<_>>());
        outside.filter(|outside| outside.len() > 1).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cluster(places: &[&str], leader_regions: &[&str]) -> ClusterInfo {
        let info = |place: &&str| {
            let labels = ["region", "zone"].into_iter().zip(place.split('/')).filter(|(_, value)| !value.is_empty());
            NodeInfo { labels: labels.map(|(name, value)| (name.to_owned(), value.to_owned())).collect(), ..NodeInfo::default() }
        };
        let leader_regions = leader_regions.iter().map(|region| (*region).to_owned()).collect();
        ClusterInfo { nodes: (1..).zip(places.iter().map(info)).collect(), leader_regions, ..ClusterInfo::default() }
    }

    #[test]
    fn a_place_has_a_label_and_not_all_nodes() {
        let names = |places| cluster(places, &[]).places().into_keys().map(|at| format!("{}/{}", at.region, at.zone)).collect::<Vec<_>>();
        assert_eq!(names(&["eu/a", "eu/b", "us/a", ""]), ["eu/", "eu/a", "eu/b", "us/", "us/a"]);
        assert_eq!(names(&["eu/a", "eu/b", "eu/b"]), ["eu/a", "eu/b"]);
        assert_eq!(names(&["/a", "/b"]), ["/a", "/b"]);
        assert!(names(&["", "", ""]).is_empty());
    }

    #[test]
    fn only_a_cluster_in_two_regions_has_a_region_for_its_majorities() {
        let region = |places, order| cluster(places, order).majority_region().map(str::to_owned);
        assert_eq!(region(&["eu", "us", "us"], &["ap", "us", "eu"]).as_deref(), Some("us"));
        assert_eq!(region(&["eu", "us", "us"], &[]), None);
        assert_eq!(region(&["eu", "us", "ap"], &["eu"]), None);
        assert_eq!(region(&["eu", "eu", ""], &["eu"]), None);
    }

    #[test]
    fn the_nodes_outside_of_a_large_place_are_a_remainder() {
        let remainders = |places| cluster(places, &[]).remainders();
        assert_eq!(remainders(&["eu", "eu", "eu", "us", "ap"]), [[4, 5].into()]);
        assert_eq!(remainders(&["eu", "eu", "us", "us"]), [[3, 4].into(), [1, 2].into()]);
        assert!(remainders(&["eu", "eu", "us"]).is_empty() && remainders(&["eu", "eu", "us", "us", "ap"]).is_empty());
    }

    #[test]
    fn the_drain_of_a_region_has_format_6() {
        use crate::{
            codec::golden,
            formats::Format,
            system::{MembersChange, SystemCommand},
        };
        let principal = quorus_engine::Principal { subject: "ada".into(), ..Default::default() };
        let change = MembersChange::SetRegionDrained { region: "eu".into(), drained: true, principal, reason: "why".into() };
        let (command, time) = (SystemCommand::ChangeMembers(change), quorus_engine::Timestamp(7));
        let bytes = command.encode(time, Format::V3);
        golden::check("system_set_region_drained_v6", &bytes);
        assert_eq!(SystemCommand::decode(bytes).unwrap(), (time, command));
    }
}
