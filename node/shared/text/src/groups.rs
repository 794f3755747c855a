//! Texts about shards, and about the Raft groups that have them.

use std::ops::Range;

use quorus_proto::v1::{GetClusterStatusResponse, ShardStatus};

use super::plural;

/// A Raft group in the status of a cluster.
#[derive(Clone, Debug)]
pub struct ShardGroup<'a> {
    /// The numbers of its shards.
    pub shards: Range<u32>,
    /// The status that all of them have.
    pub status: &'a ShardStatus,
}

impl ShardGroup<'_> {
    /// The numbers of its shards, such as `1-32`.
    pub fn numbers(&self) -> String {
        shard_numbers(self.shards.clone())
    }
}

/// The groups of a cluster, beginning with group 0.
pub fn shard_groups(status: &GetClusterStatusResponse) -> Vec<ShardGroup<'_>> {
    let groups = status.shards.chunk_by(|one, next| one.group == next.group);
    groups.map(|shards| ShardGroup { shards: shards[0].shard..shards[shards.len() - 1].shard + 1, status: &shards[0] }).collect()
}

/// How many groups have the shards, and why. Empty if each shard is a group.
pub fn groups_summary(status: &GetClusterStatusResponse) -> String {
    let groups = shard_groups(status).len();
    let count = format!("{} besides group 0", groups.saturating_sub(1));
    match status.splits_pending as usize {
        0 if groups == status.shards.len() => String::new(),
        0 if groups == 2 && status.nodes.len() > 1 => format!("{count}, so one node leads all shards: in a small cluster that costs least"),
        0 => count,
        splits => format!("{count}; {} to go, so that each node can lead a group", plural(splits, "split")),
    }
}

/// The numbers of shards, such as `1-4, 7`.
pub fn shard_numbers(shards: impl IntoIterator<Item = u32>) -> String {
    let mut shards: Vec<u32> = shards.into_iter().collect();
    shards.sort_unstable();
    let ranges = shards.chunk_by(|one, next| next - one <= 1).map(|range| (range[0], range[range.len() - 1]));
    let ranges = ranges.map(|(first, last)| if first == last { first.to_string() } else { format!("{first}-{last}") });
    ranges.collect::<Vec<_>>().join(", ")
}

/// Shards as a part of a sentence: `shard 3`, or `shards 1-4, 7`.
pub fn shard_names(shards: impl IntoIterator<Item = u32>) -> String {
    let numbers = shard_numbers(shards);
    format!("{} {numbers}", if numbers.contains(['-', ',']) { "shards" } else { "shard" })
}

#[cfg(test)]
mod tests {
    use quorus_proto::v1::NodeStatus;

    use super::*;

    fn cluster(groups: &[u32]) -> GetClusterStatusResponse {
        let shards = (0..).zip(groups).map(|(shard, group)| ShardStatus { shard, group: Some(*group), ..ShardStatus::default() }).collect();
        GetClusterStatusResponse { shards, nodes: vec![NodeStatus::default(); 3], ..GetClusterStatusResponse::default() }
    }

    #[test]
    fn shards_are_shown_by_group() {
        let numbers = |status| shard_groups(&status).iter().map(ShardGroup::numbers).collect::<Vec<_>>();
        assert_eq!(numbers(cluster(&[0, 1, 1, 1, 4])), ["0", "1-3", "4"]);
        assert_eq!(numbers(cluster(&[0, 1, 2])), ["0", "1", "2"]);
        assert_eq!([shard_names([3, 3]), shard_names([7, 2, 1, 3])], ["shard 3", "shards 1-3, 7"]);
    }

    #[test]
    fn a_single_leader_and_splits_are_explained() {
        let one = cluster(&[0, 1, 1, 1]);
        assert!(groups_summary(&one).starts_with("1 besides group 0, so one node leads all shards"));
        assert!(groups_summary(&GetClusterStatusResponse { splits_pending: 2, ..one }).starts_with("1 besides group 0; 2 splits to go"));
        assert_eq!(groups_summary(&cluster(&[0, 1, 1, 3])), "2 besides group 0");
        assert_eq!(groups_summary(&cluster(&[0, 1, 2])), "");
    }
}
