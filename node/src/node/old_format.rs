//! Waits until the active format of stored data is one in which this node serves.
//!
//! Only group 0 is open meanwhile. So the node does no work, and an older program finds its shards as it left them.

use std::time::Duration;

use quorus_node_cluster::finalizer::Progress;
use tokio::time::Instant;

use super::parts::Node;

/// Pause between two checks of the format.
const LOOK_AGAIN: Duration = Duration::from_millis(100);
/// Pause between two log lines that say what the node waits for.
const MENTION_EVERY: Duration = Duration::from_secs(10);

impl Node {
    /// Returns when the finalizer, an operator or a recovery has activated a served format.
    pub(super) async fn until_format_is_served(&self) {
        let mut mentioned = Instant::now();
        while let Some(cluster) = self.context.system.cluster().filter(|cluster| !cluster.format.is_served()) {
            let reason = reason(&self.context.finalizer.progress(&cluster));
            if mentioned.elapsed() >= MENTION_EVERY {
                tracing::warn!("waits for {reason}");
                mentioned = Instant::now();
            }
            self.ready.wait_for(format!("waits for {reason}"));
            // Nodes with an older program still serve, and their schedules and limits need the leader of group 0.
            self.context.balancer().give_all_away().await;
            tokio::time::sleep(LOOK_AGAIN).await;
        }
    }
}

fn reason(progress: &Progress) -> String {
    let nodes: String = progress.obstacles.iter().map(|obstacle| format!("; {obstacle}")).collect();
    format!("a newer format, because this version does not serve in {}{nodes}. {}", progress.active, progress.remedy())
}
