use super::*;

/// The data folder of a node in a cluster of `nodes` nodes, which all vote in group 0. `shards` has the nodes
/// of each shard. The id of a replica is the number of its node plus ten times the number of its shard. Each log ends
/// at `last`.
fn folder(node: NodeId, nodes: u64, shards: &[[NodeId; 3]], last: Index) -> Inspection {
    let replica = |group: GroupId, on: &[NodeId]| {
        let id = |node: &NodeId| u64::from(group) * 10 + node;
        Replica {
            end: End { replica: id(&node), term: 4, last: Some((3, last)) },
            voters: vec![on.iter().map(id).collect()],
            nodes: on.iter().map(|node| (id(node), *node)).collect(),
            ..Replica::default()
        }
    };
    let all: Vec<NodeId> = (1..=nodes).collect();
    let placed = (1..).zip(shards).filter(|(_, on)| on.contains(&node)).map(|(shard, on)| (shard, replica(shard, on)));
    Inspection {
        cluster_id: "c".into(),
        node,
        incarnation: format!("i{node}"),
        reads_format: Format::OLDEST_SERVED.number(),
        nodes: all.iter().map(|node| (*node, format!("host{node}:1"))).collect(),
        placements: (1..).zip(shards).map(|(shard, on)| (shard, on.iter().map(|node| u64::from(shard) * 10 + node).collect())).collect(),
        groups: placed.chain([(SYSTEM_GROUP, replica(SYSTEM_GROUP, &all))]).collect(),
        ..Inspection::default()
    }
}

fn refusal(found: &[Inspection], lost: &[NodeId]) -> String {
    plan(found, &lost.iter().copied().collect()).unwrap_err().to_string()
}

#[test]
fn the_last_node_keeps_everything() {
    let plan = plan(&[folder(3, 3, &[[1, 2, 3]], 7)], &[1, 2].into()).unwrap();
    assert_eq!(plan.recovery, Recovery { holds: false, lost_since_ms: None, lost: [1, 2].into(), keepers: [(1, Some(13))].into() });
    let alone = [(0, Alone { node: 3, replica: 3, term: 5 }), (1, Alone { node: 3, replica: 13, term: 5 })];
    assert_eq!(plan.alone, BTreeMap::from(alone));
}

#[test]
fn the_latest_log_is_kept_and_a_majority_is_left_alone() {
    let shards = [[1, 2, 3], [1, 2, 4], [1, 4, 5], [2, 4, 5]];
    let mut found = [1, 2, 3].map(|node| folder(node, 5, &shards, 7));
    found[1].groups.get_mut(&2).unwrap().end.last = Some((3, 9));
    let lost = BTreeSet::from([4, 5]);
    let made = plan(&found, &lost).unwrap();
    assert_eq!(made.recovery.keepers, BTreeMap::from([(3, Some(31)), (4, Some(42))]));
    assert_eq!(made.alone.keys().copied().collect::<Vec<_>>(), [3, 4], "group 0 has a majority, too");

    // Of a shard with five replicas, two are left.
    for (folder, last) in found.iter_mut().zip([(4, 2), (3, 9)]) {
        let replica = folder.groups.get_mut(&1).unwrap();
        replica.end.last = Some(last);
        replica.voters = vec![[11, 12, 14, 15, 16].into()];
    }
    found[2].groups.remove(&1);
    let made = plan(&found, &lost).unwrap();
    assert_eq!(made.alone[&1], Alone { node: 1, replica: 11, term: 5 }, "a later term counts more than a higher index");
}

#[test]
fn a_shard_without_data_begins_anew() {
    let found = [1, 2].map(|node| folder(node, 5, &[[3, 4, 5], [1, 2, 3]], 7));
    let plan = plan(&found, &[3, 4, 5].into()).unwrap();
    assert_eq!(plan.recovery.keepers, BTreeMap::from([(1, None)]));
    assert_eq!(plan.alone.keys().copied().collect::<Vec<_>>(), [SYSTEM_GROUP]);
}

#[test]
fn a_change_of_voters_that_has_begun_needs_both_majorities() {
    let mut found = [1, 2].map(|node| folder(node, 3, &[[1, 2, 3]], 7));
    // The last leader was about to replace nodes 2 and 3 by others, which are lost. Node 2 has not heard of
    // that, and gets no vote of node 1.
    let latest = found[0].groups.get_mut(&1).unwrap();
    latest.end.last = Some((3, 8));
    latest.voters.push([11, 18, 19].into());
    let plan = plan(&found, &[3].into()).unwrap();
    assert_eq!(plan.alone, BTreeMap::from([(1, Alone { node: 1, replica: 11, term: 5 })]));
}

/// The folder of a node in a cluster of five nodes and 8 shards. Group 1 began with all shards, on the nodes 1 to 3. `recorded`
/// are the groups that were split off it. `stored` has the groups in the folder, each with its number of shards.
fn after_splits(node: NodeId, recorded: &[GroupId], stored: &[(GroupId, u32)]) -> Inspection {
    let mut folder = Inspection { shard_count: 8, ..folder(node, 5, &[[1, 2, 3]], 7) };
    let (replica, placed) = (folder.groups.remove(&1).unwrap(), folder.placements[&1].clone());
    folder.placements.extend(recorded.iter().map(|group| (*group, placed.clone())));
    folder.groups.extend(stored.iter().map(|&(group, shard_count)| (group, Replica { shard_count, ..replica.clone() })));
    folder
}

#[test]
fn shards_that_were_not_split_off_yet_continue_with_their_old_group() {
    let lost = BTreeSet::from([2, 3, 4, 5]);
    let found = [after_splits(1, &[3, 5], &[(1, 8)])];
    let made = plan(&found, &lost).unwrap();
    assert_eq!(made.heirs, BTreeMap::from([(3, 1), (5, 1)]));
    assert_eq!(made.recovery.keepers, BTreeMap::from([(1, Some(11)), (3, Some(11)), (5, Some(11))]));
    let said = crate::recover::report::plan(&made, &found);
    assert!(["\n1-2 ", "\n3-4 ", "\n5-8 "].iter().all(|shards| said.contains(shards)) && !said.contains("all data are lost"), "{said}");

    // Only the log of group 1 knows of the split.
    let mut folder = after_splits(1, &[], &[(1, 8)]);
    folder.groups.get_mut(&1).unwrap().splits.insert(5);
    assert_eq!(plan(&[folder], &lost).unwrap().heirs, BTreeMap::from([(5, 1)]));
}

#[test]
fn the_shards_of_a_group_that_only_lost_nodes_had_are_named() {
    let found = [after_splits(1, &[], &[(1, 4)])];
    let made = plan(&found, &[2, 3, 4, 5].into()).unwrap();
    assert_eq!(made.recovery.keepers, BTreeMap::from([(1, Some(11)), (5, None)]));
    let said = crate::recover::report::plan(&made, &found);
    assert!(said.lines().any(|line| line.starts_with("5-8 ") && line.contains("all data are lost")), "{said}");
}

#[test]
fn a_new_group_has_later_data_than_a_replica_that_missed_its_split() {
    let mut found = [after_splits(1, &[5], &[(1, 8)]), after_splits(2, &[5], &[(5, 4)])];
    // The replica on node 1 has left group 5.
    found.iter_mut().for_each(|folder| folder.placements.get_mut(&5).unwrap().retain(|replica| *replica != 11));
    let made = plan(&found, &[3, 4, 5].into()).unwrap();
    assert_eq!((made.alone[&1].node, made.alone[&5].node, made.heirs.len()), (1, 2, 0));
}

#[test]
fn a_split_with_a_majority_is_left_alone() {
    let lost = BTreeSet::from([3, 4, 5]);
    for stored in [&[(1, 8)][..], &[(1, 4), (5, 4)]] {
        let mut found = [after_splits(1, &[5], stored), after_splits(2, &[5], &[(1, 8)])];
        found.iter_mut().for_each(|folder| folder.new_groups = [5].into());
        assert_eq!(plan(&found, &lost).unwrap().recovery.keepers, BTreeMap::new(), "{stored:?}");
    }
    let unrecorded = [after_splits(1, &[], &[(1, 4), (5, 4)]), after_splits(2, &[], &[(1, 8)])];
    let made = plan(&unrecorded, &lost).unwrap();
    assert_eq!(made.recovery.keepers, BTreeMap::from([(5, Some(Recovery::MAJORITY))]));
    assert!(!crate::recover::report::plan(&made, &unrecorded).contains("5-8"));
}

#[test]
fn nobody_is_forgotten() {
    let one = || folder(1, 3, &[[1, 2, 3]], 7);
    assert!(refusal(&[one()], &[2]).contains("these nodes are missing: 3 (host3:1)"));
    assert!(refusal(&[one()], &[1, 2, 3]).contains("node 1 is not lost"));
    assert!(refusal(&[one()], &[2, 3, 9]).contains("no node 9"));
    assert!(refusal(&[one(), one()], &[2, 3]).contains("two data folders of node 1"));
    assert!(refusal(&[one(), folder(2, 3, &[[1, 2, 3]], 7)], &[3]).contains("nothing to recover"));
    let other = Inspection { cluster_id: "other".into(), ..folder(2, 3, &[], 9) };
    assert!(refusal(&[one(), other], &[3]).contains("different clusters"));
}
