//! Work on the stored data of this node that no request waits for.
//!
//! - `scrub` reads all data slowly, so that damage is found while good copies exist.
//! - `copies` finds out whether the replicas of this node can be copied to others.
//! - `erasure` rewrites the database without the removed data, by request. The scrub rests meanwhile.
//! - `leftovers` deletes expired meters and unused definitions before that.

mod copies;
mod erasure;
mod leftovers;
mod scrub;

use std::{sync::Arc, time::Duration};

pub use erasure::Erasure;
use quorus_node_base::{clock::Clock, tasks::Restartable};
use quorus_node_state::system::SystemStore;
use quorus_raft::{Host, disk::Disk};
use tokio_util::sync::CancellationToken;

use crate::{backup, fitness::Fitness, liveness::Liveness};

/// The dependencies of these tasks. Cheap to clone.
#[derive(Clone)]
pub struct Upkeep {
    /// The groups with a replica on this node.
    pub host: Host,
    /// Their disk.
    pub disk: Arc<dyn Disk>,
    /// This node's replica of group 0.
    pub system: SystemStore,
    /// The wall clock.
    pub clock: Arc<dyn Clock>,
    /// Gets the findings.
    pub fitness: Fitness,
    /// Has the findings of the other nodes.
    pub liveness: Liveness,
    /// How far the logs are archived.
    pub backups: backup::Progress,
    /// The requests for an erasure.
    pub erasure: Erasure,
    /// The time from the beginning of one scrub to that of the next. Zero: there are none.
    pub scrub_every: Duration,
    /// Ends the tasks.
    pub stop: CancellationToken,
}

impl Upkeep {
    /// Starts the tasks.
    pub fn start(&self) {
        let tasks = self.host.tasks();
        tasks.restartable(Restartable::CopyChecks, &self.stop, self.clone(), |upkeep| Box::pin(copies::run(upkeep)));
        tasks.restartable(Restartable::Scrub, &self.stop, self.clone(), |upkeep| Box::pin(upkeep.scrub_and_erase()));
    }

    async fn scrub_and_erase(&self) {
        let mut progress = scrub::Progress::load(&*self.disk);
        loop {
            tokio::select! {
                biased;
                () = self.erasure.requested() => {}
                () = scrub::run(self, &mut progress), if !self.scrub_every.is_zero() => {}
            }
            progress.forget_key(self);
            erasure::run(self).await;
        }
    }
}
