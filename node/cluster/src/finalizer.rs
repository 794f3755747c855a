//! Activates the next format of stored data: by request, or automatically once every node has been
//! able to read it for long enough. A format that is not served is left as soon as all nodes are new.

mod progress;

use std::{sync::Arc, time::Duration};

use quorus_node_base::{observe::names, tasks::Restartable};
use quorus_node_state::{
    formats::{Format, OwnSupport},
    system::{ClusterInfo, SYSTEM_GROUP, SystemAnswer, SystemCommand, SystemPort, SystemStore},
};
use quorus_raft::{Host, NodeId};
use tokio_util::sync::CancellationToken;

pub use self::progress::{Obstacle, Progress};
use crate::liveness::Liveness;

/// How often the leader of group 0 checks whether the next format can be activated.
const LOOK_EVERY: Duration = Duration::from_secs(2);

/// Finds out whether the next format of stored data can be activated, and activates it. Cheap to
/// clone.
#[derive(Clone)]
pub struct Finalizer {
    inner: Arc<Inner>,
}

struct Inner {
    node_id: NodeId,
    own: OwnSupport,
    liveness: Liveness,
    port: SystemPort,
    after: Duration,
}

impl Finalizer {
    /// Creates the finalizer of a node. Before the next format is activated automatically, every
    /// node must have been able to read it for the time `after`.
    pub fn new(node_id: NodeId, own: OwnSupport, liveness: Liveness, port: SystemPort, after: Duration) -> Self {
        Self { inner: Arc::new(Inner { node_id, own, liveness, port, after }) }
    }

    /// How close the cluster is to the next format of stored data, according to the probes of this
    /// node.
    pub fn progress(&self, cluster: &ClusterInfo) -> Progress {
        let Inner { node_id, own, liveness, .. } = &*self.inner;
        Progress::of(cluster, |node| {
            if node == *node_id {
                return Some((env!("CARGO_PKG_VERSION").to_owned(), own.now()));
            }
            liveness.seen(node).map(|seen| (seen.version, seen.support))
        })
    }

    /// The time until the next format is activated automatically. `None` while a node prevents it.
    pub fn activates_in(&self, progress: &Progress) -> Option<Duration> {
        progress.activates_in(self.inner.after)
    }

    /// Activates a format. Returns false if it was already active.
    ///
    /// # Errors
    /// The same as those of [`SystemPort::propose`].
    pub async fn activate(&self, format: Format) -> Result<bool, tonic::Status> {
        let answer = self.inner.port.propose(&SystemCommand::ActivateFormat(format)).await?;
        Ok(matches!(answer, SystemAnswer::ClusterChanged { changed: true }))
    }

    /// Activates the next format when it is time. Runs until `stop` is cancelled.
    pub fn start(&self, host: Host, system: SystemStore, stop: CancellationToken) {
        host.tasks().restartable(Restartable::Finalizer, &stop, (self.clone(), host.clone(), system), |(finalizer, host, system)| {
            Box::pin(async move {
                loop {
                    finalizer.look(host, system).await;
                    tokio::time::sleep(LOOK_EVERY).await;
                }
            })
        });
    }

    async fn look(&self, host: &Host, system: &SystemStore) {
        if let Err(error) = self.inner.own.note() {
            // Only log the error: when a disk fails, the Raft host stops the node.
            tracing::error!(%error, "can't record which formats this program can read");
        }
        let Some(cluster) = system.cluster() else { return };
        metrics::gauge!(names::FORMAT).set(cluster.format.number());
        if !host.group(SYSTEM_GROUP).is_some_and(|group| group.leadership().borrow().here) {
            return;
        }
        let progress = self.progress(&cluster);
        let Some(next) = progress.possible().filter(|_| self.activates_in(&progress) == Some(Duration::ZERO)) else { return };
        match self.activate(next).await {
            Ok(_) => tracing::info!(format = next.number(), "activated the format, because every node can read it"),
            Err(status) => tracing::debug!(%status, "the next format is not activated yet"),
        }
    }
}
