//! `quorus cluster erase`: erases removed data from the databases of all nodes.

use std::{collections::BTreeMap, time::Duration};

use quorus_sdk::{
    Client, exit_code,
    v1::{self, ErasureState, NodeErasure},
};
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::wait::{self, Wait};
use crate::{
    base::{Failure, Globals},
    output::{render, term, text::time},
};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// A node that was at work counts as unreachable after this time without an answer.
const SILENCE_MAX: Duration = Duration::from_secs(30);

/// Where the data of a removed run may still be.
const NOT_COVERED: [&str; 7] = [
    "backups, exported runs, copies of data folders, and the disks of nodes that have left",
    "the logs and files of steps, audit logs, the logs of nodes, and traces",
    "values that other runs, definitions or pending events and notifications still have",
    "old versions of a workflow, until it is deleted and their runs are purged",
    "keys of limits that still count: erase again two days after the period of a budget, or a while after a rate has all its tokens",
    "run ids, which stay for at least seven days with the ids of their requests",
    "free blocks and snapshots of the file system: files are deleted, not overwritten",
];

/// Starts an erasure unless `attach` is set, and waits for its end. Fails unless all nodes have erased.
pub(super) async fn run(client: &Client, reason: String, attach: bool, globals: &Globals) -> Result<(), Failure> {
    let mut left_out = Vec::new();
    if !attach {
        left_out = client.start_erasure(v1::StartErasureRequest { reason, principal: None }).await?.nodes;
        left_out.retain(|node| node.state() == ErasureState::Unreachable);
    }
    let progress = Wait::new(client, globals, &client.cluster_status().await?);
    let nodes = wait::until_shown_by(globals, "the erasure", "quorus cluster erase --attach", follow(client, progress, left_out)).await?;
    let failed: Vec<_> = nodes.iter().filter(|node| node.state() != ErasureState::Done).collect();
    term::print_as(
        globals,
        || json!({"erased": failed.is_empty(), "nodes": nodes.iter().map(render::value).collect::<Vec<_>>(), "not_covered": NOT_COVERED}),
        || format!("{}\n\nThis does not cover:\n- {}\n", lines(&nodes, "\n"), NOT_COVERED.join("\n- ")),
    )?;
    if failed.is_empty() {
        return Ok(());
    }
    let code = if failed.iter().all(|node| node.state() == ErasureState::Unreachable) { exit_code::UNAVAILABLE } else { exit_code::ERROR };
    let names: Vec<_> = failed.iter().map(|node| format!("node {}", node.node_id)).collect();
    Err(Failure::new(code, format!("removed data may still be on {}", names.join(", ")))
        .hint("correct the cause, and run `quorus cluster erase` again"))
}

/// Returns all nodes once none is at work. Those in `left_out` did not get the request, so they would report an earlier erasure.
async fn follow(client: &Client, mut progress: Wait, left_out: Vec<NodeErasure>) -> Result<Vec<NodeErasure>, Failure> {
    let (began, mut heard) = (Instant::now(), BTreeMap::new());
    loop {
        let mut nodes = client.get_erasure(v1::GetErasureRequest {}).await?.nodes;
        nodes.retain(|node| left_out.iter().all(|other| other.node_id != node.node_id));
        heard.extend(nodes.iter().filter(|node| node.state() != ErasureState::Unreachable).map(|node| (node.node_id, Instant::now())));
        let goes_on = nodes.iter().any(|node| match node.state() {
            ErasureState::Unreachable => heard.get(&node.node_id).unwrap_or(&began).elapsed() < SILENCE_MAX,
            state => state == ErasureState::Running,
        });
        nodes.extend_from_slice(&left_out);
        nodes.sort_by_key(|node| node.node_id);
        if !goes_on {
            return Ok(nodes);
        }
        progress.report(lines(&nodes, "; "), String::new);
        sleep(POLL_INTERVAL).await;
    }
}

fn lines(nodes: &[NodeErasure], separator: &str) -> String {
    let line = |node: &NodeErasure| match node.state() {
        ErasureState::Running => format!("node {} {}", node.node_id, node.detail),
        ErasureState::Done => format!("node {} has erased what was removed before {}", node.node_id, time(node.requested_at.as_ref())),
        _ => format!("node {} has not erased: {}", node.node_id, node.detail),
    };
    nodes.iter().map(line).collect::<Vec<_>>().join(separator)
}
