//! Decides whether the leaders of groups are where a healthy cluster puts them. They are on nodes of the first leader
//! region, and each of these nodes leads the same number of groups, plus or minus one. Without leader regions, all
//! nodes count.

use std::collections::{BTreeMap, BTreeSet};

use quorus_chaos_base::view::View;
use quorus_proto::v1::{NodeState, NodeStatus};

/// Describes each leader that is in the wrong place. Empty if all leaders are where they should be.
pub fn strays(view: &View) -> Vec<String> {
    let Some(status) = view.of_system_leader() else { return vec!["group 0 has no leader".to_owned()] };
    let is_in = |node: &NodeStatus, region: &String| node.labels.get("region") == Some(region);
    // Nodes that do not answer count, too: after an outage, a region is the right place before all of its nodes
    // answer.
    let able: Vec<&NodeStatus> = status.nodes.iter().filter(|node| node.state() == NodeState::Active).collect();
    let region = status.leader_regions.iter().find(|region| able.iter().any(|node| is_in(node, region)));
    let home: BTreeSet<u64> = able.iter().filter(|node| region.is_none_or(|region| is_in(node, region))).map(|node| node.node_id).collect();

    let mut strays: Vec<String> = view.leaderless().into_iter().map(|shard| format!("shard {shard} has no leader")).collect();
    let mut led: BTreeMap<u64, usize> = home.iter().map(|node| (*node, 0)).collect();
    // Group 0 can have its leader anywhere.
    for (group, leader) in view.group_leaders() {
        match led.get_mut(&leader) {
            Some(count) => *count += 1,
            None => strays.push(format!("node {leader} leads group {group}")),
        }
    }
    if let Some((most, least)) = led.values().max().zip(led.values().min()).filter(|(most, least)| *most - *least > 1) {
        strays.push(format!("one node leads {most} groups, another one {least}"));
    }
    strays
}

#[cfg(test)]
mod tests {
    use quorus_proto::v1::{GetClusterStatusResponse, ShardStatus};

    use super::*;

    /// Nodes 1 and 2 in eu, 3 in us. `leaders` has the leader of each shard, group 0 first.
    fn view(regions: &[&str], leaders: &[u64]) -> View {
        let node = |node_id: u64| NodeStatus {
            node_id,
            state: NodeState::Active.into(),
            labels: [("region".to_owned(), if node_id < 3 { "eu" } else { "us" }.to_owned())].into(),
            ..NodeStatus::default()
        };
        let shard = |(shard, leader): (u32, &u64)| ShardStatus {
            shard,
            group: Some(shard),
            leader_node: *leader,
            term: 1,
            ..ShardStatus::default()
        };
        let status = GetClusterStatusResponse {
            nodes: (1..=3).map(node).collect(),
            shards: (0..).zip(leaders).map(shard).collect(),
            leader_regions: regions.iter().map(|region| (*region).to_owned()).collect(),
            ..GetClusterStatusResponse::default()
        };
        View { answers: (1..=3).map(|node| (node, Some(GetClusterStatusResponse { answered_by: node, ..status.clone() }))).collect() }
    }

    #[test]
    fn leaders_are_in_the_first_region_that_has_nodes() {
        assert_eq!(strays(&view(&["eu", "us"], &[3, 1, 2, 1])), Vec::<String>::new(), "group 0 does not count");
        assert_eq!(strays(&view(&["eu", "us"], &[1, 1, 3, 2])), ["node 3 leads group 2"]);
        assert_eq!(strays(&view(&["ap", "us"], &[1, 3, 3])), Vec::<String>::new());
    }

    #[test]
    fn each_node_leads_its_share() {
        assert_eq!(strays(&view(&["eu"], &[1, 1, 1, 1, 2])), ["one node leads 3 groups, another one 1"]);
        assert_eq!(strays(&view(&[], &[1, 1, 2, 3, 3])), Vec::<String>::new());
        assert_eq!(strays(&View::default()), ["group 0 has no leader"]);
    }
}
