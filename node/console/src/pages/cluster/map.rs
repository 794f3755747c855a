//! The map of the cluster: regions, their nodes, and on each node a cell for each group of shards.
//!
//! A group has the same place on all nodes. So when a leader changes, its mark moves to the same place of another node.
//! `cluster.js` reads the attributes `data-...`, and tells what has changed.

use std::collections::BTreeMap;

use maud::{Html, html};
use quorus_proto::v1::{GetClusterStatusResponse, NodeState, NodeStatus, ReplicaMove, ShardStatus};
use quorus_text::{ShardGroup, moved_shards, plural, shard_groups, shard_names, shard_problem};

use crate::parts::{Tone, badge, when};

/// With more groups than this, cells are small and have no numbers.
const NUMBERED_MAX: usize = 33;
/// The label that says where a node is.
const REGION: &str = "region";

/// What a node does for a shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Role {
    Leads,
    Follows,
    /// It has a replica, but the shard has no leader or is not healthy.
    Stuck,
    /// It has a replica, but does not answer.
    Silent,
    /// A replica moves to it.
    Receives,
    None,
}

impl Role {
    const ALL: [Self; 6] = [Self::Leads, Self::Follows, Self::Stuck, Self::Silent, Self::Receives, Self::None];

    fn of(status: &GetClusterStatusResponse, node: &NodeStatus, shard: &ShardStatus) -> Self {
        if !shard.replica_nodes.contains(&node.node_id) {
            let arrives = |moved: &ReplicaMove| moved.begun && moved.to_node == node.node_id && moved_shards(moved).contains(&shard.shard);
            let receives = status.moves.iter().any(arrives);
            return if receives { Self::Receives } else { Self::None };
        }
        match (node.reachable, shard.leader_node == node.node_id, shard.healthy) {
            (false, _, _) => Self::Silent,
            (true, true, _) => Self::Leads,
            (true, false, true) => Self::Follows,
            (true, false, false) => Self::Stuck,
        }
    }

    /// The class in the style sheet, and the words of the legend.
    fn names(self) -> (&'static str, &'static str) {
        match self {
            Self::Leads => ("leads", "leads"),
            Self::Follows => ("follows", "follows"),
            Self::Stuck => ("stuck", "shard not healthy"),
            Self::Silent => ("silent", "replica does not answer"),
            Self::Receives => ("receives", "receives a replica"),
            Self::None => ("none", "no replica"),
        }
    }
}

pub(super) fn map(status: &GetClusterStatusResponse) -> Html {
    let mut regions: BTreeMap<(bool, &str), Vec<&NodeStatus>> = BTreeMap::new();
    for node in &status.nodes {
        let region = node.labels.get(REGION).map_or("", String::as_str);
        regions.entry((region.is_empty(), region)).or_default().push(node);
    }
    let has_regions = regions.keys().any(|(is_unnamed, _)| !is_unnamed);
    let groups = shard_groups(status);
    let occurs = |role: &Role| status.nodes.iter().any(|node| groups.iter().any(|group| Role::of(status, node, group.status) == *role));
    let leaders: Vec<_> = groups.iter().map(|group| format!("{}:{}", group.numbers(), group.status.leader_node)).collect();
    let class = if groups.len() > NUMBERED_MAX { Some("dense") } else { (groups.len() < status.shards.len()).then_some("ranges") };
    html! {
        section id="map" class=[class] data-live data-leaders=(leaders.join(" ")) {
            div class="titled" {
                h2 { "Nodes and their shards" }
                ul class="roles" {
                    li { i class="taken" {} "has just taken over" }
                    @for (class, words) in Role::ALL.into_iter().filter(occurs).map(Role::names) { li { i class=(class) {} (words) } }
                    li { i class="follows" data-shard="0" {} "group 0, with the definitions" }
                }
            }
            div class={ "regions" @if !has_regions { " unnamed" } } {
                @for ((_, region), nodes) in &regions {
                    div class="region" {
                        @if has_regions { (region_head(status, region, nodes)) }
                        div class="nodes" { @for one in nodes { (node(status, &groups, one)) } }
                    }
                }
            }
        }
    }
}

fn region_head(status: &GetClusterStatusResponse, region: &str, nodes: &[&NodeStatus]) -> Html {
    let led = status.shards.iter().filter(|shard| nodes.iter().any(|node| Role::of(status, node, shard) == Role::Leads)).count();
    html! {
        div class="titled" {
            h3 { @if region.is_empty() { "No region" } @else { (region) } }
            @match status.leader_regions.iter().position(|wanted| wanted == region) {
                Some(0) => span class="chip" { "preferred for leaders" },
                Some(place) => span class="chip" { "choice " (place + 1) " for leaders" },
                None => {}
            }
            span class="quiet" { "leads " (led) " of " (status.shards.len()) }
        }
    }
}

fn node(status: &GetClusterStatusResponse, groups: &[ShardGroup<'_>], node: &NodeStatus) -> Html {
    let (tone, state) = match node.state() {
        _ if !node.reachable => (Tone::Bad, "does not answer"),
        NodeState::Drained => (Tone::Paused, "drained"),
        NodeState::Removing => (Tone::Unsure, "leaves the cluster"),
        NodeState::Active | NodeState::Unspecified => (Tone::Good, "active"),
    };
    let roles: Vec<_> = groups.iter().map(|group| (group, Role::of(status, node, group.status))).collect();
    let led: usize = roles.iter().filter(|(_, role)| *role == Role::Leads).map(|(group, _)| group.shards.len()).sum();
    // The counts of the API leave out group 0, which the map has.
    let replicas = plural(status.shards.iter().filter(|shard| shard.replica_nodes.contains(&node.node_id)).count(), "replica");
    let title = |group: &ShardGroup<'_>, role: Role| {
        let words = if role == Role::Stuck { shard_problem(group.status.state()) } else { role.names().1 };
        if group.shards.start == 0 {
            format!("Group 0: {words}")
        } else {
            format!("Group of {}: {words}", shard_names(group.shards.clone()))
        }
    };
    html! {
        article class={ "one-node" @if !node.reachable { " down" } } id={ "node-" (node.node_id) } data-node=(node.node_id) data-state=(state) {
            div class="titled" {
                b { "Node " (node.node_id) }
                @if node.node_id == status.answered_by { span class="quiet" { "shows this page" } }
                (badge(tone, state))
            }
            p class="quiet" {
                code { (node.address) }
                @if !node.version.is_empty() { " · " (node.version) }
                @for (name, value) in node.labels.iter().filter(|(name, _)| *name != REGION) { " · " (name) " " (value) }
            }
            // The table of shards has the same facts for screen readers.
            div class="cells" aria-hidden="true" {
                @for (group, role) in &roles {
                    i class=(role.names().0) data-shard=(group.numbers()) title=(title(group, *role)) { @if roles.len() <= NUMBERED_MAX { (group.numbers()) } }
                }
            }
            p class="quiet" {
                @if node.reachable {
                    "leads " b { (led) } " · " (replicas)
                } @else {
                    span class="bad" { "fell silent " (when(node.silent_since.as_ref())) } " · " (replicas)
                    @match node.state() { NodeState::Drained => " · drained", NodeState::Removing => " · leaves the cluster", _ => {} }
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_node_shows_what_it_does_for_each_shard() {
        let node = |node_id, region: &str, reachable| {
            let labels = [(REGION.to_owned(), region.to_owned())].into_iter().filter(|_| !region.is_empty()).collect();
            NodeStatus { node_id, reachable, labels, ..NodeStatus::default() }
        };
        let shard = |shard, leader_node, replica_nodes| ShardStatus {
            shard,
            group: Some(shard),
            leader_node,
            replica_nodes,
            healthy: leader_node > 0,
            ..Default::default()
        };
        let status = GetClusterStatusResponse {
            nodes: vec![node(1, "", true), node(2, "west", true), node(3, "east", false)],
            shards: vec![shard(0, 1, vec![1, 2, 3]), shard(1, 0, vec![1, 3]), shard(2, 3, vec![1, 3])],
            moves: vec![ReplicaMove { shard: 1, shard_count: 1, to_node: 2, begun: true, ..ReplicaMove::default() }],
            ..GetClusterStatusResponse::default()
        };
        let roles = |node| status.shards.iter().map(|shard| Role::of(&status, node, shard).names().0).collect::<Vec<_>>().join(" ");
        assert_eq!(
            status.nodes.iter().map(roles).collect::<Vec<_>>(),
            ["leads stuck follows", "follows receives none", "silent silent silent"]
        );
        let text = map(&status).into_string();
        let places = ["<h3>east", "Node 3", "<h3>west", "Node 2", "<h3>No region", "Node 1"].map(|part| text.find(part).unwrap());
        assert!(places.is_sorted() && text.contains(r#"data-leaders="0:1 1:0 2:3""#), "{text}");
    }
}
