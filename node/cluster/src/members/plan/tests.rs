use quorus_node_state::system::{NodeInfo, ReplicaInfo};

use super::*;
use crate::bootstrap::first_cluster;

const RULES: Rules = Rules { repair_after: Duration::from_secs(600) };

fn cluster(nodes: u64, shards: u32) -> ClusterInfo {
    first_cluster("c", (1..=nodes).map(|node| (node, NodeInfo::default())).collect(), shards, 3)
}

fn all_answer(_: NodeId) -> Health {
    Health::default()
}

fn silent(who: &'static [NodeId], for_secs: u64) -> impl Fn(NodeId) -> Health {
    move |node| Health { silent_for: who.contains(&node).then_some(Duration::from_secs(for_secs)), ..Health::default() }
}

/// Carries out the move of a replica as the cluster does.
fn carry_out(cluster: &mut ClusterInfo, planned: &Move) {
    let placement = cluster.placements.get_mut(&planned.shard).unwrap();
    if let Some((id, _)) = planned.from {
        placement.replicas.remove(&id);
    }
    if let Some(node) = planned.to {
        let id = 1_000 + placement.epoch * 100 + u64::from(planned.shard);
        placement.replicas.insert(id, ReplicaInfo { node, ..ReplicaInfo::default() });
    }
    placement.epoch += 1;
}

/// Carries out all moves of replicas that are due, until none is left. Returns how many there were.
fn settle(cluster: &mut ClusterInfo, health: impl Fn(NodeId) -> Health) -> usize {
    for count in 0..1_000 {
        let Some(planned) = moves(cluster, &health, RULES).into_iter().find(Move::is_due) else { return count };
        carry_out(cluster, &planned);
    }
    panic!("it never ends: {:?}", moves(cluster, &health, RULES));
}

fn loads(cluster: &ClusterInfo) -> BTreeMap<NodeId, usize> {
    let mut loads: BTreeMap<NodeId, usize> = BTreeMap::new();
    for (_, placement) in cluster.groups() {
        let nodes: BTreeSet<NodeId> = placement.replicas.values().map(|replica| replica.node).collect();
        assert_eq!(nodes.len(), placement.replicas.len(), "two replicas on a node");
        nodes.into_iter().for_each(|node| *loads.entry(node).or_default() += 1);
    }
    loads
}

#[test]
fn a_cluster_as_it_was_made_is_left_alone() {
    for nodes in 1..=9 {
        assert_eq!(moves(&cluster(nodes, 16), all_answer, RULES), [], "{nodes}");
    }
}

#[test]
fn nodes_that_join_get_their_share() {
    let mut growing = cluster(3, 16);
    for node in 4..=7 {
        growing.nodes.insert(node, NodeInfo::default());
        let moved = settle(&mut growing, all_answer);
        assert!(moved <= 16, "{moved} moves");
        let loads = loads(&growing);
        assert_eq!(loads.values().sum::<usize>(), 48);
        assert!(loads.values().max().unwrap() - loads.values().min().unwrap() <= 1, "{loads:?}");
    }
}

#[test]
fn a_cluster_of_one_gets_three_replicas_once_there_are_three_nodes() {
    let mut growing = cluster(1, 4);
    growing.replication_factor = 3;
    growing.nodes.insert(2, NodeInfo::default());
    assert_eq!(settle(&mut growing, all_answer), 2, "two replicas survive no more failures than one; they are only shared out");
    growing.nodes.insert(3, NodeInfo::default());
    settle(&mut growing, all_answer);
    assert_eq!(loads(&growing), [(1, 4), (2, 4), (3, 4)].into());
}

#[test]
fn a_silent_node_is_replaced_after_a_while() {
    let whole = cluster(4, 16);
    let planned = moves(&whole, silent(&[3], 240), RULES);
    assert_eq!(planned.len(), 12);
    assert!(planned.iter().all(|planned| planned.reason == Reason::Silent && planned.begins_in == Some(Duration::from_secs(360))));
    let mut repaired = whole.clone();
    assert_eq!(settle(&mut repaired, silent(&[3], 600)), 12);
    assert_eq!(loads(&repaired), [(1, 16), (2, 16), (4, 16)].into());

    let waits = moves(&cluster(3, 2), silent(&[3], 700), RULES);
    assert!(waits.iter().all(|planned| planned.waits_for.is_some() && !planned.is_due()), "nobody can take them: {waits:?}");
    let many = moves(&cluster(5, 1), silent(&[1, 2], 700), RULES);
    assert!(many.iter().all(|planned| !planned.is_due()), "two of five at once may be the network: {many:?}");
}

#[test]
fn a_node_that_is_removed_gives_all_replicas_away() {
    let mut shrinking = cluster(5, 16);
    shrinking.nodes.get_mut(&2).unwrap().state = NodeState::Removing;
    settle(&mut shrinking, all_answer);
    assert_eq!(loads(&shrinking), [(1, 12), (3, 12), (4, 12), (5, 12)].into());
}

#[test]
fn a_drained_node_keeps_its_replicas_and_gets_no_others() {
    let mut drained = cluster(4, 16);
    drained.nodes.get_mut(&2).unwrap().state = NodeState::Drained { boot_id: 1 };
    assert_eq!(settle(&mut drained, all_answer), 0);
}

#[test]
fn a_damaged_replica_is_made_anew() {
    let unfit = |node| Health { damaged_shards: if node == 2 { vec![1] } else { Vec::new() }, ..Health::default() };
    let elsewhere = moves(&cluster(4, 1), unfit, RULES);
    assert_eq!((elsewhere[0].from.map(|(_, node)| node), elsewhere[0].to, elsewhere[0].reason), (Some(2), Some(4), Reason::Damaged));
    assert!(!moves(&cluster(3, 1), unfit, RULES)[0].is_due(), "nobody has read another replica");
    let data = |node| DataCondition { verified_groups: if node == 3 { vec![1] } else { Vec::new() }, ..DataCondition::default() };
    let here = moves(&cluster(3, 1), |node| Health { data: data(node), ..unfit(node) }, RULES);
    assert_eq!((here[0].from.map(|(_, node)| node), here[0].to, here[0].is_due()), (Some(2), None, true), "first it goes");
    let mut without = cluster(3, 1);
    carry_out(&mut without, &here[0]);
    let then = moves(&without, all_answer, RULES);
    assert_eq!((then[0].from, then[0].to, then[0].reason), (None, Some(2), Reason::Missing), "then the node gets a new one");
}

#[test]
fn a_shard_that_no_node_can_read_is_not_copied() {
    let unfit = |_| Health { damaged_shards: vec![1], ..Health::default() };
    assert!(moves(&cluster(4, 1), unfit, RULES).iter().all(|planned| planned.reason != Reason::Damaged));
}

#[test]
fn a_copy_to_a_node_that_is_gone_is_taken_back() {
    let mut moving = cluster(4, 1);
    let placement = moving.placements.get_mut(&1).unwrap();
    placement.replicas.values_mut().next().unwrap().leaving = true;
    placement.replicas.insert(99, ReplicaInfo { node: 4, learner: true, leaving: false });
    let shown = moves(&moving, silent(&[4], 20), RULES);
    assert!(shown[0].begun && shown[0].to == Some(4) && shown[0].waits_for.is_some(), "{shown:?}");
    assert_eq!(stuck(&moving, silent(&[4], 20)), []);
    assert_eq!(stuck(&moving, silent(&[4], 60)), [(1, 1)]);
    moving.nodes.get_mut(&4).unwrap().state = NodeState::Removing;
    assert_eq!(stuck(&moving, all_answer), [(1, 1)]);
}

/// Says in which region each node is, from the first one on.
fn label(cluster: &mut ClusterInfo, regions: &[&str]) {
    for (node, region) in cluster.nodes.values_mut().zip(regions) {
        node.labels = [("region".to_owned(), (*region).to_owned())].into();
    }
}

#[test]
fn replicas_go_to_different_regions_and_stay_there() {
    let mut spread = cluster(6, 16);
    label(&mut spread, &["eu", "eu", "us", "us", "ap", "ap"]);
    settle(&mut spread, all_answer);
    let regions = |cluster: &ClusterInfo, placement: &PlacementInfo| -> BTreeSet<String> {
        placement.replicas.values().map(|replica| cluster.nodes[&replica.node].labels["region"].clone()).collect()
    };
    assert!(spread.groups().all(|(_, placement)| regions(&spread, placement).len() == 3));
    let loads = loads(&spread);
    assert!(loads.values().max().unwrap() - loads.values().min().unwrap() <= 1, "{loads:?}");

    // If a region has only one node, that node gets more replicas than others: spreading over regions is more
    // important than equal loads.
    let mut uneven = cluster(5, 16);
    label(&mut uneven, &["eu", "eu", "us", "us", "ap"]);
    settle(&mut uneven, all_answer);
    assert!(uneven.groups().all(|(_, placement)| regions(&uneven, placement).len() == 3));
}

#[test]
fn the_nodes_of_a_region_get_the_same_number_of_replicas_although_another_region_has_emptier_nodes() {
    let mut grown = cluster(5, 16);
    label(&mut grown, &["eu", "eu", "eu", "ap", "us"]);
    settle(&mut grown, all_answer);
    grown.nodes.insert(6, grown.nodes[&5].clone());
    settle(&mut grown, all_answer);
    let loads = loads(&grown);
    assert_eq!((loads[&5], loads[&6]), (8, 8), "{loads:?}");
}
