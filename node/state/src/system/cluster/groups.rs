//! Which Raft group has which shards, and the record of splits.
//!
//! A group has consecutive shards, and the number of the first one. So the keys of the placements are the whole map. In
//! a cluster that was made before format 4, each shard is a group.
//!
//! A split has three steps: group 0 records the new group, the leader of the old group commits the split
//! ([`quorus_raft::Group::split`]), and the leader of the new group records its end.
//!
//! Invariant: between the first and the last step, no replica of the two groups begins to move, and neither is split again.

use std::{collections::BTreeMap, ops::Range};

use quorus_raft::{GroupId, ShardId};

use crate::system::{ClusterInfo, PlacementInfo, SYSTEM_GROUP};

/// The epoch of the placement of a group that was split off. Replicas create their group only in the first epoch.
const SPLIT_EPOCH: u64 = 2;

impl ClusterInfo {
    /// The group that has a shard. Group 0 for 0, and before the shards are placed.
    pub fn group_of(&self, shard: ShardId) -> GroupId {
        self.placements.range(..=shard).next_back().map_or(SYSTEM_GROUP, |(group, _)| *group)
    }

    /// The shards of a group.
    pub fn shards_of(&self, group: GroupId) -> Range<ShardId> {
        let next = self.placements.range(group + 1..).next().map(|(next, _)| *next);
        group..if group == SYSTEM_GROUP { 1 } else { next.unwrap_or(self.shard_count + 1).max(group + 1) }
    }

    /// The new group that is being split off this one.
    pub fn splits_off(&self, group: GroupId) -> Option<GroupId> {
        Some(self.shards_of(group).end).filter(|next| group != SYSTEM_GROUP && self.new_groups.contains(next))
    }

    /// True if the group is one of the two of a split that has not ended.
    pub fn is_splitting(&self, group: GroupId) -> bool {
        self.new_groups.contains(&group) || self.splits_off(group).is_some()
    }

    pub(super) fn begin_split(&mut self, at: ShardId) -> bool {
        let old = self.group_of(at);
        let can_split = old != SYSTEM_GROUP && old != at && at <= self.shard_count && !self.is_splitting(old);
        let Some(placement) = self.placements.get(&old).filter(|placement| can_split && !placement.is_moving()) else { return false };
        // Each replica of the old group makes one of the new group, with the same id.
        self.placements.insert(at, PlacementInfo { epoch: SPLIT_EPOCH, replicas: placement.replicas.clone() });
        self.new_groups.insert(at)
    }

    /// The number of groups that the shards are placed in at first.
    pub fn first_groups(&self) -> u32 {
        if self.first_group_count == 0 { self.shard_count } else { self.first_group_count.min(self.shard_count) }
    }
}

/// How many groups the nodes of a cluster need. One is enough as long as each node has a replica of everything, and it
/// costs least. More nodes get one each to lead.
pub fn groups_needed(nodes: usize, replication_factor: u32) -> u32 {
    u32::try_from(nodes).ok().filter(|nodes| *nodes > replication_factor).unwrap_or(1)
}

/// Gives groups that are numbered from 1 the same number of shards, plus or minus one, and the numbers that go with them.
pub fn numbered(groups: BTreeMap<GroupId, PlacementInfo>, shard_count: u32) -> BTreeMap<GroupId, PlacementInfo> {
    let count = u32::try_from(groups.len()).unwrap_or(u32::MAX);
    groups.into_iter().map(|(number, placement)| (1 + (number - 1) * shard_count / count, placement)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::system::first_placements;

    fn cluster(shard_count: u32, groups: u32) -> ClusterInfo {
        let placements = numbered(first_placements(&[1, 2, 3], groups, 3), shard_count);
        ClusterInfo { shard_count, placements, ..ClusterInfo::default() }
    }

    fn shards(cluster: &ClusterInfo) -> Vec<Range<ShardId>> {
        cluster.groups().map(|(group, _)| cluster.shards_of(group)).collect()
    }

    #[test]
    fn the_first_groups_share_the_shards_evenly() {
        assert_eq!(shards(&cluster(64, 3)), [1..22, 22..43, 43..65]);
        assert_eq!(shards(&cluster(3, 3)), [1..2, 2..3, 3..4], "as before format 4");
        let cluster = cluster(64, 3);
        assert_eq!([0, 1, 21, 22, 64].map(|shard| cluster.group_of(shard)), [0, 1, 1, 22, 43]);
        assert_eq!(cluster.shards_of(SYSTEM_GROUP), 0..1);
    }

    #[test]
    fn one_group_is_enough_while_each_node_has_all_data() {
        assert_eq!([1, 3, 4, 9].map(|nodes| groups_needed(nodes, 3)), [1, 1, 4, 9]);
    }

    #[test]
    fn a_group_is_split_once_at_a_time() {
        let mut cluster = cluster(8, 1);
        assert!(![0, 1, 9].into_iter().any(|at| cluster.begin_split(at)));
        assert!(cluster.begin_split(5));
        assert_eq!(shards(&cluster), [1..5, 5..9]);
        assert_eq!(cluster.placements[&5].replicas, cluster.placements[&1].replicas);
        assert_eq!(
            [0, 1, 5].map(|group| (cluster.splits_off(group), cluster.is_splitting(group))),
            [(None, false), (Some(5), true), (None, true)]
        );
        assert!(![3, 5, 7].into_iter().any(|at| cluster.begin_split(at)));
        cluster.new_groups.clear();
        assert!(cluster.begin_split(3) && cluster.begin_split(7));
    }

    #[test]
    fn a_group_that_moves_is_not_split() {
        let mut cluster = cluster(8, 1);
        cluster.placements.get_mut(&1).unwrap().replicas.values_mut().next().unwrap().leaving = true;
        assert!(!cluster.begin_split(5));
    }
}
