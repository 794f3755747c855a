//! The end of a node.
//!
//! Order of a stop: a last mark for the backup; no new leases; leaderships move to other nodes; workers are sent to other
//! nodes; then the actors, the server and the replication stop.

use std::time::Duration;

use quorus_node_api::{add_last_mark, server::Running};
use quorus_node_cluster::balance::Balancer;
use quorus_node_leader::{dispatch::Dispatcher, supervisor::NodeMessage};
use quorus_node_workers::gateway::{Gateway, Obstacle};
use ractor::ActorRef;

use super::{Error, error::newer_format, parts::Node, record, tasks::Leaders};

/// How long workers may take to leave a node that is about to stop.
const WORKERS_LEAVE_WITHIN: Duration = Duration::from_secs(3);
/// Pause between two checks of a condition that changes rarely.
const LOOK_AGAIN: Duration = Duration::from_millis(20);

impl Node {
    /// Waits until the node is asked to stop, or has left the cluster. Fails at a fault.
    pub(super) async fn until_end(&self) -> Result<(), Error> {
        tokio::select! {
            () = self.shutdown.cancelled() => Ok(()),
            () = self.has_left() => {
                tracing::info!(node = self.config.node.id, "this node has left the cluster, and stops. Its data folder is of no use any more");
                Ok(())
            }
            fault = self.disk_failed() => Err(fault),
            reason = self.context.system.meets_newer_format() => Err(newer_format(&self.config, reason)),
        }
    }

    pub(super) async fn stop_in_order(&self, server: Running, leaders: Leaders) -> Result<(), Error> {
        let balancer = self.context.balancer();
        self.ready.wait_for("the node stops");
        server.health().set(false).await;
        // A node that has left the cluster stops without a request, and the others go on.
        if self.shutdown.is_cancelled() {
            add_last_mark(&self.context).await;
        }
        self.draining.cancel();
        self.member.prober.drain();
        balancer.wait_for_takers().await;
        hand_over(&balancer, &self.context.dispatcher, &self.context.gateway, leaders.root).await;
        server.stop().await;
        self.context.host.shutdown().await;
        leaders.damaged.check().map_err(Error::from)
    }

    /// Resolves when the cluster has removed this node.
    pub(super) async fn has_left(&self) {
        record::has_left(&self.context.system, &self.folder, self.config.node.id).await;
    }

    /// Resolves when a write has failed. No replica of this node continues then.
    pub(super) async fn disk_failed(&self) -> Error {
        let mut fatal = self.context.host.fatal();
        let fault = fatal.wait_for(Option::is_some).await;
        Error::Fault(fault.ok().and_then(|fault| fault.as_ref().map(|fault| fault.reason.clone())).unwrap_or_default())
    }
}

/// Stops leasing, moves leaderships to other nodes, sends workers to other nodes, and stops the
/// actors.
async fn hand_over(balancer: &Balancer, dispatcher: &Dispatcher, gateway: &Gateway, root: ActorRef<NodeMessage>) {
    dispatcher.drain();
    balancer.give_all_away().await;
    gateway.set_obstacle(Obstacle::Stopping, true);
    gateway.drain();
    let left = async {
        while !gateway.view().is_empty() {
            tokio::time::sleep(LOOK_AGAIN).await;
        }
    };
    // A worker that does not leave finds another node when its connection breaks.
    tokio::time::timeout(WORKERS_LEAVE_WITHIN, left).await.ok();
    root.stop(None);
}
