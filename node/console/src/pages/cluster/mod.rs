//! The page about the cluster: a map of its nodes, and the groups of shards with their leaders.

mod map;

use axum::response::Response;
use maud::{Html, html};
use quorus_proto::v1::{self, GetClusterStatusResponse, NodeState, ReplicaMove, ShardState};
use quorus_text::{
    ShardGroup, WorkStop, groups_summary, lacking_replicas, lacks_replica, move_progress, move_reason, moved_shards, plural, shard_groups,
    shard_names, shard_numbers, shard_problem, work_stop,
};

use crate::{
    answer::{Page, Refusal},
    params::Params,
    parts::{Tone, badge, heading, moment, pairs, plain, result, table, with_code},
    visitor::Visitor,
};

/// The largest number of replicas to move that are listed.
const MOVES: usize = 20;
/// With more groups than this, their table is closed at first.
const GROUPS_OPEN: usize = 17;

/// Shows the cluster from the view of this node. Also works without a majority.
pub(crate) async fn page(visitor: Visitor, params: Params) -> Result<Response, Refusal> {
    let status = visitor.api.cluster().get_cluster_status(v1::GetClusterStatusRequest {}).await?.into_inner();
    Ok(visitor.show(&params, Page::new("Cluster", body(&status))))
}

fn body(status: &GetClusterStatusResponse) -> Html {
    let reasons = problems(status);
    let stop = work_stop(status);
    let (tone, words) = if stop.is_some() {
        (Tone::Bad, "Work has stopped")
    } else if reasons.is_empty() {
        (Tone::Good, "All nodes and shards are healthy")
    } else {
        (Tone::Bad, "Some nodes or shards are not healthy")
    };
    let led = status.shards.iter().filter(|shard| shard.leader_node > 0).count();
    let answering = status.nodes.iter().filter(|node| node.reachable).count();
    let groups = shard_groups(status);
    let about = vec![
        ("Nodes", html! { (answering) " of " (status.nodes.len()) " answer" }),
        (
            "Shards",
            html! { (led) " of " (status.shards.len()) " have a leader, including group 0" @if let Some(lacking) = lacking_replicas(status) { "; " (lacking) } },
        ),
        ("Groups", plain(&groups_summary(status))),
        ("Replicas to move", html! { (status.moves.len()) }),
        ("Leaders in", plain(&status.leader_regions.join(", else "))),
        ("Drained regions", plain(&Vec::from_iter(status.drained_regions.keys().cloned()).join(", "))),
        ("Survives the loss of", plain(&quorus_text::survival(status))),
        ("Lag", plain(&quorus_text::region_lag(status))),
        ("Format of stored data", status.format.as_ref().map(|format| html! { (format.active) }).unwrap_or_default()),
        ("Cluster", html! { code { (status.cluster_id) } }),
        ("Answered by", html! { "node " (status.answered_by) }),
    ];
    // Only a stop of work comes before the map, so that the map does not move when other problems appear.
    html! {
        div class="cluster" {
            (heading("Cluster", &html! { span id="health" data-live { span class={ "badge pill " (tone.class()) } { (tone.icon()) (words) } } }))
            div id="stop" data-live {
                @if let Some(stop) = &stop {
                    div class="verdict bad" { strong { (Tone::Bad.icon()) (stop.what) } ul { @for remedy in remedies(stop) { li { (remedy) } } } }
                }
            }
            (map::map(status))
            div id="problems" data-live {
                @if !reasons.is_empty() { (result(tone, "Problems", &reasons)) }
                @if let Some(warning) = quorus_text::region_warning(status) { (result(Tone::Unsure, "Regions", &[with_code(&warning)])) }
            }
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
                details open[groups.len() <= GROUPS_OPEN] {
                    summary { h2 { (plural(status.shards.len(), "shard")) } }
                    (table("Shards", &SHARD_HEADERS, &groups.iter().map(|group| group_row(status, group)).collect::<Vec<_>>()))
                }
            }
        }
    }
}

/// The ways to recover from a stop of work.
pub(crate) fn remedies(stop: &WorkStop) -> Vec<Html> {
    stop.remedies.iter().map(|remedy| html! { (with_code(remedy)) "." }).collect()
}

/// Describes the problems of nodes and shards. Empty if there are none.
pub(crate) fn problems(status: &GetClusterStatusResponse) -> Vec<Html> {
    let mut problems = Vec::new();
    if let Some(held) = &status.held {
        problems
            .push(html! { "No run continues, because the cluster has been held since " (moment(held.since.as_ref())) ": " (held.reason) });
    }
    for node in status.nodes.iter().filter(|node| !node.reachable) {
        problems.push(html! { "Node " (node.node_id) " has not answered since " (moment(node.silent_since.as_ref())) });
    }
    for node in &status.nodes {
        problems.extend(node.problems.iter().map(|problem| html! { "Node " (node.node_id) ": " (problem) }));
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
            let numbers = shard_numbers(ill.iter().map(|shard| shard.shard));
            problems.push(html! { (plural(ill.len(), "shard")) " " (shard_problem(state)) ": " (numbers) });
        }
    }
    for group in shard_groups(status).into_iter().filter(|group| !group.status.unfit_nodes.is_empty()) {
        let nodes: Vec<_> = group.status.unfit_nodes.iter().map(u64::to_string).collect();
        problems.push(html! { "Node " (nodes.join(", ")) " can't lead " (shard_names(group.shards)) ". Its log says why" });
    }
    // A silent node, or one that can't lead, is the cause of a lacking replica, and is listed already.
    if problems.is_empty() {
        problems
            .extend(lacking_replicas(status).map(|lacking| html! { "Shards: " (lacking) ". The replicas to move say what they wait for" }));
    }
    problems
        .extend(quorus_text::unreplicated(status).map(|single| html! { "Shards: " (single) ". Each is lost with the disk of its node" }));
    problems
}

fn moves(moves: &[ReplicaMove]) -> Html {
    let node = |node: u64| if node == 0 { "none".to_owned() } else { format!("node {node}") };
    let row = |moved: &ReplicaMove| {
        vec![
            html! { (shard_numbers(moved_shards(moved))) },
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

fn group_row(status: &GetClusterStatusResponse, group: &ShardGroup<'_>) -> Vec<Html> {
    let shard = group.status;
    let is_silent = |id: &u64| status.nodes.iter().any(|node| node.node_id == *id && !node.reachable);
    let replicas: Vec<_> =
        shard.replica_nodes.iter().map(|id| if is_silent(id) { format!("{id} (silent)") } else { id.to_string() }).collect();
    let health = match (shard.healthy, lacks_replica(status, shard)) {
        (true, false) if quorus_text::is_unreplicated(status, shard) => badge(Tone::Unsure, "a single replica"),
        (true, false) => badge(Tone::Good, "healthy"),
        (true, true) => badge(Tone::Unsure, "lacks a replica"),
        (false, _) => badge(Tone::Bad, shard_problem(shard.state())),
    };
    vec![
        html! { (group.numbers()) },
        html! { @if shard.leader_node == 0 { "none" } @else { "node " (shard.leader_node) } },
        plain(&replicas.join(", ")),
        html! { (health) @if shard.splitting { " " (badge(Tone::Unsure, "being split off")) } },
        html! { (shard.term) },
    ]
}

#[cfg(test)]
mod tests {
    use quorus_proto::v1::{NodeStatus, ShardStatus};

    use super::*;

    #[test]
    fn problems_and_moves_are_listed() {
        let shard = |shard, state: ShardState| ShardStatus {
            shard,
            group: Some(shard),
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
        status.moves =
            vec![ReplicaMove { shard: 1, shard_count: 1, from_node: 2, waits_for: "another node".into(), ..ReplicaMove::default() }; 21];
        let text = body(&status).into_string();
        assert!(text.contains("waits for another node") && text.contains("1 more replica."), "{text}");
        assert!(text.contains("Node 2 has not answered since") && text.contains("2 shards without a majority: 1-2"), "{text}");
        for shard in &mut status.shards[1..] {
            (shard.group, shard.splitting, shard.unfit_nodes) = (Some(1), true, vec![2]);
        }
        let text = body(&status).into_string();
        assert!(text.matches("being split off").count() == 1 && text.contains("lead shards 1-2."), "{text}");
        assert!(text.contains("one node leads all shards") && text.contains(r#"data-leaders="0:0 1-2:0""#), "{text}");
    }
}
