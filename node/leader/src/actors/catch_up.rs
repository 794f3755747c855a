//! Lets a new leader wait for the changes of group 0 that its node has missed.
//!
//! A node that was away can win the election of a shard before its replica of group 0 has caught up. It would then give
//! tasks out beyond a new limit, and end runs without a notice for a new trigger or notifier. But shards must also work while
//! group 0 has no leader.

use std::time::Duration;

use tokio::time::{sleep, timeout};

use super::{LeaderContext, pauses::Pauses};

/// How long to wait for group 0 itself. By then, the other nodes have answered a probe since the election.
const ANSWERS_WITHIN: Duration = Duration::from_secs(1);
/// How often to look whether the dispatcher has the limits that this node knows.
const LOOK_EVERY: Duration = Duration::from_millis(5);

/// Waits until this node has all that group 0 had decided before the election. If group 0 does not answer, it is enough that
/// no node which answers has more.
pub(super) async fn wait(pauses: &Pauses, context: &LeaderContext) {
    while timeout(ANSWERS_WITHIN, pauses.until_sure()).await.is_err() && context.liveness.highest_revision() > context.system.revision() {}
    while !context.dispatcher.has_flow(&context.system.flow()) {
        sleep(LOOK_EVERY).await;
    }
}
