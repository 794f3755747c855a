//! The page about the cluster: a map of its nodes, and the shards with their leaders.

mod map;

use axum::response::Response;
use maud::{Markup, html};
use quorus_proto::v1::{self, GetClusterStatusResponse, NodeState, ReplicaMove, ShardState, ShardStatus};
use quorus_spec::text::{move_progress, move_reason, plural, shard_problem, time};

use crate::{
    answer::{Page, Refusal},
    params::Params,
    parts::{Tone, badge, heading, pairs, plain, result, table},
    visitor::Visitor,
};

/// The largest number of replicas to move that are listed.
const MOVES: usize = 20;
/// With more shards than this, their table is closed at first.
const SHARDS_OPEN: usize = 17;

/// Shows the cluster from the view of this node. Also works without a majority.
pub(crate) async fn page(visitor: Visitor, params: Params) -> Result<Response, Refusal> {
    let status = visitor.api.cluster().get_cluster_status(v1::GetClusterStatusRequest {}).await?.into_inner();
    Ok(visitor.show(&params, Page::new("Cluster", body(&status))))
}

fn body(status: &GetClusterStatusResponse) -> Markup {
    let reasons = problems(status);
    let (tone, words) = if reasons.is_empty() {
        (Tone::Good, "All nodes and shards are healthy")
    } else {
        (Tone::Bad, "Some nodes or shards are not healthy")
    };
    let led = status.shards.iter().filter(|shard| shard.leader_node > 0).count();
    let answering = status.nodes.iter().filter(|node| node.reachable).count();
    let about = vec![
        ("Nodes", html! { (answering) " of " (status.nodes.len()) " answer" }),
        ("Shards", html! { (led) " of " (status.shards.len()) " have a leader, including group 0" }),
        ("Replicas to move", html! { (status.moves.len()) }),
        ("Leaders in", plain(&status.leader_regions.join(", else "))),
        ("Format of stored data", status.format.as_ref().map(|format| html! { (format.active) }).unwrap_or_default()),
        ("Cluster", html! { code { (status.cluster_id) } }),
        ("Answered by", html! { "node " (status.answered_by) }),
    ];
    // The map comes first, so that it does not move when problems appear.
    html! {
        div class="cluster" {
            (heading("Cluster", &html! { span id="health" data-live { span class={ "badge pill " (tone.class()) } { (tone.icon()) (words) } } }))
            (map::map(status))
            div id="problems" data-live { @if !reasons.is_empty() { (result(tone, "Problems", &reasons)) } }
            div class="columns" {
                section id="seen" class="card" hidden {
                    h2 { "Since you opened this page" }
                    ol aria-live="polite" aria-label="Changes of nodes and leaders" tabindex="0" {}
                    p class="quiet" { "Nothing has changed. If a node fails, you see here who takes over." }
                }
                section id="figures" class="card" data-live { h2 { "In figures" } (pairs("The cluster", about)) }
            }
            div id="moves" data-live { @if !status.moves.is_empty() { h2 { "Replicas to move" } (moves(&status.moves)) } }
            section id="shards" data-live {
                details open[status.shards.len() <= SHARDS_OPEN] {
                    summary { h2 { (plural(status.shards.len(), "shard")) } }
                    (table("Shards", &SHARD_HEADERS, &status.shards.iter().map(shard_row).collect::<Vec<_>>()))
                }
            }
        }
    }
}

/// Describes the problems of nodes and shards. Empty if there are none.
pub(crate) fn problems(status: &GetClusterStatusResponse) -> Vec<Markup> {
    let mut problems = Vec::new();
    if let Some(held) = &status.held {
        problems
            .push(html! { "No run continues, because the cluster has been held since " (time(held.since.as_ref())) ": " (held.reason) });
    }
    for node in status.nodes.iter().filter(|node| !node.reachable) {
        problems.push(html! { "Node " (node.node_id) " has not answered since " (time(node.silent_since.as_ref())) });
    }
    if status.nodes_awaited > 0 {
        let there = status.nodes.iter().filter(|node| node.state() != NodeState::Removing).count();
        problems.push(html! { "The new cluster waits for other nodes to join: " (there) " of " (status.nodes_awaited) " are there" });
        // A new cluster has no shards until all of its first nodes are there.
        return problems;
    }
    for state in [ShardState::NoMajority, ShardState::NoLeader, ShardState::Differs, ShardState::Unspecified] {
        let ill: Vec<_> = status.shards.iter().filter(|shard| !shard.healthy && shard.state() == state).collect();
        if !ill.is_empty() {
            let numbers: Vec<_> = ill.iter().map(|shard| shard.shard.to_string()).collect();
            problems.push(html! { (plural(ill.len(), "shard")) " " (shard_problem(state)) ": " (numbers.join(", ")) });
        }
    }
    for shard in status.shards.iter().filter(|shard| !shard.unfit_nodes.is_empty()) {
        let nodes: Vec<_> = shard.unfit_nodes.iter().map(u64::to_string).collect();
        problems.push(html! { "Node " (nodes.join(", ")) " can't lead shard " (shard.shard) ". Its log says why" });
    }
    problems
}

fn moves(moves: &[ReplicaMove]) -> Markup {
    let node = |node: u64| if node == 0 { "none".to_owned() } else { format!("node {node}") };
    let row = |moved: &ReplicaMove| {
        vec![
            html! { (moved.shard) },
            plain(&node(moved.from_node)),
            plain(&node(moved.to_node)),
            plain(move_reason(moved.reason())),
            plain(&move_progress(moved)),
        ]
    };
    html! {
        (table("Replicas to move", &["Shard", "From", "To", "Why", "Progress"], &moves.iter().take(MOVES).map(row).collect::<Vec<_>>()))
        @if moves.len() > MOVES { p class="quiet" { (plural(moves.len() - MOVES, "more replica")) "." } }
    }
}

const SHARD_HEADERS: [&str; 5] = ["Shard", "Leader", "Replicas on", "Health", "Term"];

fn shard_row(shard: &ShardStatus) -> Vec<Markup> {
    let replicas: Vec<_> = shard.replica_nodes.iter().map(u64::to_string).collect();
    let health = if shard.healthy { badge(Tone::Good, "healthy") } else { badge(Tone::Bad, shard_problem(shard.state())) };
    vec![
        html! { (shard.shard) },
        html! { @if shard.leader_node == 0 { "none" } @else { "node " (shard.leader_node) } },
        plain(&replicas.join(", ")),
        health,
        html! { (shard.term) },
    ]
}

#[cfg(test)]
mod tests {
    use quorus_proto::v1::NodeStatus;

    use super::*;

    #[test]
    fn problems_and_moves_are_listed() {
        let shard = |shard, state: ShardState| ShardStatus {
            shard,
            healthy: state == ShardState::Led,
            state: state.into(),
            ..ShardStatus::default()
        };
        let node = |node_id, reachable| NodeStatus { node_id, reachable, ..NodeStatus::default() };
        let mut status = GetClusterStatusResponse {
            nodes: vec![node(1, true), node(2, true)],
            shards: vec![shard(0, ShardState::Led)],
            ..GetClusterStatusResponse::default()
        };
        assert!(body(&status).into_string().contains("All nodes and shards are healthy"));
        let new = GetClusterStatusResponse { nodes_awaited: 3, shards: vec![shard(1, ShardState::NoLeader)], ..status.clone() };
        let text = body(&new).into_string();
        assert!(text.contains("waits for other nodes to join: 2 of 3 are there") && !text.contains("1 shard without"), "{text}");
        status.nodes[1].reachable = false;
        status.shards.extend([shard(1, ShardState::NoMajority), shard(2, ShardState::NoMajority)]);
        let text = body(&status).into_string();
        assert!(!text.contains("<h2>Replicas to move"), "{text}");
        status.moves = vec![ReplicaMove { shard: 1, from_node: 2, waits_for: "another node".into(), ..ReplicaMove::default() }; 21];
        let text = body(&status).into_string();
        assert!(text.contains("waits for another node") && text.contains("1 more replica."), "{text}");
        assert!(text.contains("Node 2 has not answered since") && text.contains("2 shards without a majority: 1, 2"), "{text}");
    }
}
