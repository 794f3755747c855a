//! Keeps a node from leading while its clock is not trusted (see [`quorus_node_base::clock::bound`]).

use std::time::Duration;

use quorus_node_base::{
    clock::bound::{ClockBound, LOOK_EVERY, UntrustedClock},
    observe::Readiness,
    tasks::Vital,
};
use quorus_node_cluster::balance::Balancer;
use ractor::ActorRef;
use tokio_util::sync::CancellationToken;

use crate::supervisor::NodeMessage;

/// While the clock is not trusted, elections may make this node a leader again. It gives such
/// leaderships away after this pause.
const GIVE_AWAY_EVERY: Duration = Duration::from_millis(500);

/// Compares the clocks until `stop` is cancelled. While the node is outside, the actors of its
/// shards are stopped, its leaderships are given away, and it is not ready.
pub fn start(bound: ClockBound, readiness: &Readiness, balancer: Balancer, root: ActorRef<NodeMessage>, stop: &CancellationToken) {
    let (looking, tasks) = (bound.clone(), balancer.host.tasks().clone());
    let look = async move {
        loop {
            looking.look();
            tokio::time::sleep(LOOK_EVERY).await;
        }
    };
    let (check, mut outside) = (readiness.check("clock"), bound.outside());
    let act = async move {
        let mut before = None;
        loop {
            let Some(doubt) = *outside.borrow_and_update() else {
                match before.take() {
                    Some(UntrustedClock::Unconfirmed(_)) => tracing::info!("a majority of the nodes confirms this node's clock"),
                    Some(UntrustedClock::Off(_)) => tracing::info!("this node's clock is right again"),
                    None => {}
                }
                check.pass();
                root.cast(NodeMessage::ClockOutside(false)).ok();
                if outside.changed().await.is_err() {
                    break;
                }
                continue;
            };
            before = Some(doubt);
            match doubt {
                // After every start, the clock is unconfirmed for a moment, so this is not logged
                // as an error.
                UntrustedClock::Unconfirmed(None) => tracing::info!("{doubt}. This node leads no shard until then"),
                UntrustedClock::Unconfirmed(Some(_)) | UntrustedClock::Off(_) => {
                    tracing::error!("{doubt}. This node leads no shard until then")
                }
            }
            check.wait_for(doubt.to_string());
            root.cast(NodeMessage::ClockOutside(true)).ok();
            loop {
                balancer.give_all_away().await;
                // An election may have made this node a leader again, so repeat this until the
                // clock is trusted.
                match tokio::time::timeout(GIVE_AWAY_EVERY, outside.changed()).await {
                    Ok(Ok(())) => break,
                    Ok(Err(_)) => return,
                    Err(_) => {}
                }
            }
        }
    };
    tasks.vital(Vital::ClockGuard, stop, async {
        tokio::select! {
            biased;
            () = look => {}
            () = act => {}
        }
    });
}
