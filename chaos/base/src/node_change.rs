//! Drains, removes or replaces a node, as an operator does.

use std::time::Duration;

use anyhow::Context as _;
use quorus_proto::v1::{ChangeNodeRequest, NodeChange};
use quorus_sdk::Client;
use tokio::time::{Instant, sleep};

/// How long the cluster may take to notice that a node is gone, and to accept a change.
pub const ACCEPTED_WITHIN: Duration = Duration::from_secs(30);
const LOOK_AGAIN: Duration = Duration::from_millis(50);

/// Asks the cluster to change a node, and repeats that until it accepts: it may not have noticed yet
/// that the node is gone, or that another one has joined.
pub async fn ask(client: &Client, node: u64, change: NodeChange) -> anyhow::Result<()> {
    let reason = "a game day".to_owned();
    let request = ChangeNodeRequest { node_id: node, change: change.into(), reason, ..ChangeNodeRequest::default() };
    let deadline = Instant::now() + ACCEPTED_WITHIN;
    loop {
        match client.change_node(request.clone()).await {
            Ok(_) => return Ok(()),
            Err(error) if Instant::now() > deadline => return Err(error).with_context(|| format!("changing node {node}")),
            Err(_) => sleep(LOOK_AGAIN).await,
        }
    }
}
