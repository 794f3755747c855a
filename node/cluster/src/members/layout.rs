//! Compares sets of nodes as the voters of a group, by the losses of regions, zones and hosts that the group would survive.

use std::collections::BTreeMap;

use quorus_node_state::system::{ClusterInfo, Crowding, crowding};
use quorus_raft::NodeId;

/// How far the voters of a group are from the best places. Less is better, and the first field counts most.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Misplacement {
    /// How many voters the region for majorities lacks.
    pub(super) lacking: usize,
    /// How many pairs of voters share a region, a zone and a host.
    pub(super) crowding: Crowding,
}

/// Where the nodes of a cluster are.
pub(super) struct Layout<'a> {
    cluster: &'a ClusterInfo,
    majority_region: Option<&'a str>,
}

impl<'a> Layout<'a> {
    pub(super) fn of(cluster: &'a ClusterInfo) -> Self {
        Self { cluster, majority_region: cluster.majority_region() }
    }

    pub(super) fn misplacement(&self, voters: &[NodeId]) -> Misplacement {
        Misplacement { lacking: self.lacking(voters), crowding: crowding(&self.cluster.nodes, voters) }
    }

    /// The losses that these voters would not survive: that of the second of two regions, and the numbers of regions, zones and hosts.
    /// Unlike [`Misplacement`], this compares sets of different sizes.
    pub(super) fn fatal_losses(&self, voters: &[NodeId]) -> (bool, [usize; 3]) {
        let places = [&["region"][..], &["region", "zone"], &["region", "zone", "host"]].map(|labels| {
            let mut votes: BTreeMap<Vec<Option<&String>>, usize> = BTreeMap::new();
            for info in voters.iter().filter_map(|node| self.cluster.nodes.get(node)) {
                *votes.entry(labels.iter().map(|label| info.labels.get(*label)).collect()).or_default() += 1;
            }
            votes.values().filter(|votes| 2 * **votes >= voters.len()).count()
        });
        (self.lacking(voters) > 0, places)
    }

    fn lacking(&self, voters: &[NodeId]) -> usize {
        let Some(region) = self.majority_region else { return 0 };
        // Of two voters, one stays in the other region, because a recovery needs it.
        let wanted = if voters.len() == 2 { 1 } else { voters.len() / 2 + 1 };
        wanted.saturating_sub(voters.iter().filter(|node| self.cluster.region_of(**node) == region).count())
    }
}
