//! Checks whether a running node can answer requests. A node that is cut off from the others, or
//! has lost the majority, is not ready. It says so at `/readyz` and in its gRPC health, so that
//! requests go to other nodes.
//!
//! A single shard without a leader does not count, because the node can answer for the other
//! shards.

use std::time::Duration;

use quorus_node_base::observe::Check;
use quorus_raft::Host;
use tokio::time::{Instant, sleep};

use crate::server::Health;

/// Pause between two checks of the shards.
const LOOK_EVERY: Duration = Duration::from_millis(500);
/// The node is not ready after all shards were without a leader for this long. Elections take less
/// time.
const GONE_FOR: Duration = Duration::from_secs(3);

/// Updates the readiness check and the gRPC health. Called when the node is ready.
pub async fn follow(host: Host, check: Check, health: Health) {
    let (mut led, mut ready) = (Instant::now(), true);
    loop {
        sleep(LOOK_EVERY).await;
        if host.groups().iter().any(|group| group.status().healthy) {
            led = Instant::now();
        }
        let now = led.elapsed() < GONE_FOR;
        if now == ready {
            continue;
        }
        ready = now;
        if ready {
            tracing::info!("shards have leaders again");
            check.pass();
        } else {
            let why = "no shard has a leader that a majority follows: a majority of the nodes is down, or this one is cut off";
            tracing::warn!("{why}");
            check.wait_for(why);
        }
        health.set(ready).await;
    }
}
