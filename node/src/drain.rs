//! While an operator has drained this node, its leaderships and workers go to other nodes. While its region is drained, its
//! leaderships and built-in steps do. Workers stay then: those that name no region are known by that of their node.

use std::time::Duration;

use quorus_node_base::tasks::Restartable;
use quorus_node_cluster::balance::Balancer;
use quorus_node_workers::gateway::{Gateway, Obstacle};
use tokio_util::sync::CancellationToken;

/// An election may make this node a leader again, and a worker may not have left. So both are asked to go
/// again after this pause.
const AGAIN_AFTER: Duration = Duration::from_millis(500);

/// Follows the record of this node until `stop` is cancelled.
pub(crate) fn start(balancer: Balancer, boot_id: u128, gateway: Gateway, stop: CancellationToken) {
    let state = (balancer.system.watch_cluster(), balancer.clone(), boot_id, gateway);
    balancer.host.tasks().restartable(Restartable::Drain, &stop, state, |(record, balancer, boot_id, gateway)| {
        Box::pin(async move {
            loop {
                let cluster = record.borrow_and_update().clone().unwrap_or_default();
                let is_itself_drained = cluster.is_drained(balancer.me, *boot_id);
                let drained = is_itself_drained || cluster.is_in_drained_region(balancer.me);
                gateway.set_obstacle(Obstacle::Drained, drained);
                if !drained {
                    if record.changed().await.is_err() {
                        break;
                    }
                    continue;
                }
                balancer.give_all_away().await;
                if is_itself_drained {
                    gateway.drain();
                }
                tokio::time::timeout(AGAIN_AFTER, record.changed()).await.ok();
            }
        })
    });
}
