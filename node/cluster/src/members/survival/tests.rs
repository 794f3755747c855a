use std::time::Duration;

use quorus_node_state::system::{NodeInfo, ReplicaInfo};

use super::*;
use crate::{
    bootstrap::first_cluster,
    members::{Move, Reason, moves},
};

const RULES: Rules = Rules { repair_after: Duration::from_secs(600) };
const REGIONS: [&str; 4] = ["eu", "us", "ap", "sa"];

/// A cluster whose replicas and votes were placed without regard to the places of its nodes, such as `eu/a`.
fn unplanned(places: &[&str], leader_regions: &[&str]) -> (ClusterInfo, Condition) {
    let info = |place: &&str| {
        let labels = ["region", "zone"].into_iter().zip(place.split('/')).map(|(name, value)| (name.to_owned(), value.to_owned()));
        NodeInfo { labels: labels.collect(), ..NodeInfo::default() }
    };
    let mut cluster = first_cluster("c", (1..=places.len() as u64).map(|node| (node, NodeInfo::default())).collect(), 9, 3);
    cluster.nodes = (1..).zip(places.iter().map(info)).collect();
    cluster.leader_regions = leader_regions.iter().map(|region| (*region).to_owned()).collect();
    let working = cluster.nodes.keys().map(|node| (*node, Vec::new())).collect();
    let condition = Condition { system_voters: cluster.nodes.keys().copied().take(5).collect(), working, ..Condition::default() };
    (cluster, condition)
}

/// Carries out all moves, and gives the votes of group 0.
fn settle(cluster: &mut ClusterInfo, condition: &mut Condition) {
    condition.system_voters = voters::choose(cluster, &condition.system_voters, |_| Contact::Answers);
    assert_eq!(voters::choose(cluster, &condition.system_voters, |_| Contact::Answers), condition.system_voters);
    for _ in 0..20 {
        for Move { shard, from, to, .. } in moves(cluster, |_| Health::default(), RULES) {
            let moved = ReplicaInfo { node: to.unwrap(), ..ReplicaInfo::default() };
            cluster.placements.get_mut(&shard).unwrap().replicas.insert(from.unwrap().0, moved);
        }
        if moves(cluster, |_| Health::default(), RULES).is_empty() {
            return;
        }
    }
    panic!("the replicas keep moving: {cluster:?}");
}

fn settled(places: &[&str], leader_regions: &[&str]) -> (ClusterInfo, Condition) {
    let (mut cluster, mut condition) = unplanned(places, leader_regions);
    settle(&mut cluster, &mut condition);
    (cluster, condition)
}

fn name(place: &Place) -> String {
    format!("{}/{}", place.region, place.zone).trim_end_matches('/').to_owned()
}

/// The places whose loss would stop a group.
fn fatal(cluster: &ClusterInfo, condition: &Condition) -> Vec<String> {
    losses(cluster, condition).iter().filter(|(_, stopped)| !stopped.is_empty()).map(|(place, _)| name(place)).collect()
}

/// All ways to have 3 to 9 nodes in this many regions: the region of each node.
fn layouts(regions: usize) -> Vec<Vec<&'static str>> {
    let mut layouts = vec![Vec::new()];
    for region in &REGIONS[..regions] {
        let longer = |layout: &Vec<&'static str>| {
            (1..=9 - layout.len()).map(|count| [layout.clone(), vec![*region; count]].concat()).collect::<Vec<_>>()
        };
        layouts = layouts.iter().flat_map(longer).collect();
    }
    layouts.retain(|layout| layout.len() >= 3);
    layouts
}

#[test]
fn three_or_four_regions_survive_the_loss_of_each() {
    for layout in [layouts(3), layouts(4)].concat() {
        let (cluster, condition) = settled(&layout, &["eu"]);
        assert_eq!(fatal(&cluster, &condition), [""; 0], "{layout:?}");
    }
}

#[test]
fn zones_are_survived_like_regions() {
    for layout in layouts(3) {
        let zones: Vec<String> = layout.iter().map(|zone| format!("one/{zone}")).collect();
        let (cluster, condition) = settled(&zones.iter().map(String::as_str).collect::<Vec<_>>(), &[]);
        assert_eq!((losses(&cluster, &condition).len(), fatal(&cluster, &condition)), (3, Vec::new()), "{layout:?}");
    }
    let (cluster, condition) = settled(&["eu/a", "eu/a", "eu/a", "eu/b", "us/a", "us/a"], &["eu"]);
    assert_eq!(fatal(&cluster, &condition), ["eu"]);
}

#[test]
fn of_two_regions_the_first_has_all_majorities_and_the_second_a_replica_of_each_group() {
    for layout in layouts(2) {
        let (mut cluster, mut condition) = unplanned(&layout, &[]);
        for [first, second] in [["eu", "us"], ["us", "eu"]] {
            cluster.leader_regions = vec![first.to_owned(), second.to_owned()];
            settle(&mut cluster, &mut condition);
            let has_room = layout.iter().filter(|region| **region == first).count() > 1;
            assert_eq!(fatal(&cluster, &condition), [if has_room { first } else { second }], "{layout:?} with {first} first");
            assert!(cluster.groups().all(|(_, placement)| placement.voters().any(|node| cluster.region_of(node) == second)), "{layout:?}");
        }
    }
}

#[test]
fn a_switch_does_not_wait_for_a_silent_node_of_the_old_region() {
    let (mut cluster, _) = settled(&["eu", "eu", "us", "us"], &["eu"]);
    cluster.leader_regions = vec!["us".to_owned()];
    assert!(moves(&cluster, |_| Health::default(), RULES).iter().all(|planned| planned.reason == Reason::Majority));
    let silent = |node| Health { silent_for: (node == 1).then_some(Duration::ZERO), ..Health::default() };
    let planned = moves(&cluster, silent, RULES);
    assert!(planned.len() == 9 && planned.iter().all(Move::is_due), "{planned:?}");
}

#[test]
fn silent_nodes_damaged_replicas_broken_links_and_moves_count() {
    let (mut cluster, whole) = settled(&["eu", "us", "ap", "ap"], &[]);
    let mut silent = whole.clone();
    silent.working.remove(&1);
    assert_eq!(fatal(&cluster, &silent), ["ap", "us"]);
    let mut damaged = whole.clone();
    damaged.working.insert(1, vec![2]);
    assert_eq!(losses(&cluster, &damaged).into_values().collect::<Vec<_>>(), [vec![2], vec![], vec![2]]);
    assert_eq!(fatal(&cluster, &Condition { broken_links: [(1, 2), (2, 1)].into(), ..whole.clone() }), ["ap"]);

    let placement = cluster.placements.get_mut(&1).unwrap();
    let free = if placement.voters().any(|node| node == 3) { 4 } else { 3 };
    placement.replicas.values_mut().for_each(|replica| replica.leaving = replica.node == 1);
    placement.replicas.insert(999, ReplicaInfo { node: free, learner: true, leaving: false });
    assert_eq!(fatal(&cluster, &whole), ["ap"], "the new voters may have taken over");
}

#[test]
fn a_drain_or_a_removal_endangers_the_places_whose_loss_would_stop_work_then() {
    let (cluster, condition) = settled(&["eu", "eu", "eu", "us", "ap"], &[]);
    let endangered =
        |node, state| endangered(&cluster, &condition, (node, state), |_| Health::default(), RULES).iter().map(name).collect::<Vec<_>>();
    assert_eq!(endangered(5, NodeState::Drained { boot_id: 1 }), ["eu", "us"]);
    assert_eq!(endangered(5, NodeState::Removing), ["eu"]);
    assert_eq!(endangered(1, NodeState::Removing), [""; 0]);
    assert_eq!(endangered(5, NodeState::Active), [""; 0]);
}

#[test]
fn drained_regions_count_as_lost_when_another_one_is_to_be_drained() {
    let (mut cluster, condition) = settled(&["eu", "us", "ap"], &[]);
    assert!(stopped_without(&cluster, &condition, "eu").is_empty());
    cluster.drained_regions.insert("us".to_owned(), Default::default());
    assert_eq!(stopped_without(&cluster, &condition, "eu").len(), 10);
    assert!(stopped_without(&cluster, &condition, "us").is_empty() && stopped_without(&cluster, &condition, "only-workers").is_empty());
}
