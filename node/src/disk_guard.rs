//! Keeps a node from leading while its disk is almost full or hangs, and stops it before a write
//! fails for lack of room (see [`quorus_node_base::disk_space`]).
//!
//! A leader whose disk hangs can't apply anything, but it still answers the followers, so they elect
//! no other one. Handing a leadership over needs no write on this node.
//!
//! Shards that no other node can lead stay on this node, and their tasks are handed out as usual. So if all nodes
//! share a disk, or all disks are full, runs can still end and be removed.

use std::{sync::Arc, time::Duration};

use quorus_node_base::{
    disk_space,
    disk_space::{DiskSpace, Level},
    observe::{Check, Readiness},
};
use quorus_node_cluster::balance::Balancer;
use quorus_node_service::ServiceContext;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

/// Pause between two checks of the sync that is in progress.
const LOOK_AT_SYNCS_EVERY: Duration = Duration::from_millis(100);
/// A disk counts as hanging if a sync takes longer than this.
const SYNCS_WITHIN: Duration = Duration::from_secs(1);
/// The node leads again after no sync has taken too long for this time.
const QUICK_FOR: Duration = Duration::from_secs(10);
/// Elections may make this node a leader again. It gives such leaderships away after this pause.
const GIVE_AWAY_EVERY: Duration = Duration::from_millis(500);

/// Watches the disk until `stop` is cancelled. Cancels `shutdown` when the node has to stop because
/// the disk is full.
pub(crate) fn start(
    context: Arc<ServiceContext>,
    balancer: Balancer,
    space: DiskSpace,
    readiness: &Readiness,
    shutdown: CancellationToken,
    stop: CancellationToken,
) {
    let (room, syncs) = (readiness.check(disk_space::CHECK), readiness.check("syncs"));
    room.pass();
    syncs.pass();
    let watch = async move {
        tokio::join!(watch_space(&space, &room, &shutdown), watch_syncs(&context, &space, &syncs), step_aside(&context, &balancer));
    };
    tokio::spawn(async move { stop.run_until_cancelled(watch).await });
}

async fn watch_space(space: &DiskSpace, check: &Check, shutdown: &CancellationToken) {
    if space.is_unlimited() {
        return;
    }
    let mut before = Level::Ample;
    loop {
        let looking = space.clone();
        // A file system may take long to answer, so it is not asked on a thread of the runtime.
        if tokio::task::spawn_blocking(move || looking.look()).await.is_err() {
            tracing::error!("the look at the disk's room panicked");
        }
        let (level, refusal) = (space.level(), space.refusal());
        if level != before {
            match &refusal {
                Some(refusal) => tracing::warn!(?level, "{refusal}"),
                None => tracing::info!("the disk has enough room again; new runs are started"),
            }
            before = level;
        }
        match refusal {
            Some(refusal) => check.warn(refusal),
            None => check.pass(),
        }
        if let Err(full) = space.check() {
            tracing::error!("{full}");
            shutdown.cancel();
            return;
        }
        sleep(disk_space::LOOK_EVERY).await;
    }
}

/// Notices when the disk hangs, and records whether this node should lead.
async fn watch_syncs(context: &ServiceContext, space: &DiskSpace, check: &Check) {
    let (mut syncs, mut before) = (Syncs::default(), false);
    loop {
        let hangs = syncs.look(context.host.syncing(), Instant::now());
        if hangs != before {
            if hangs {
                let why = "the disk hangs: a sync took longer than a second. This node leads only what no other node can lead";
                tracing::error!("{why}");
                check.warn(why);
            } else {
                tracing::info!("the disk syncs quickly again");
                check.pass();
            }
            before = hangs;
        }
        context.fitness.set_disk_unfit(hangs || space.level() >= Level::VeryLow);
        sleep(LOOK_AT_SYNCS_EVERY).await;
    }
}

/// Gives the node's leaderships away for as long as it should not lead.
async fn step_aside(context: &ServiceContext, balancer: &Balancer) {
    loop {
        if context.fitness.is_disk_unfit() {
            context.dispatcher.hold(true);
            balancer.give_all_away().await;
            context.dispatcher.hold(false);
        }
        sleep(GIVE_AWAY_EVERY).await;
    }
}

/// The duration of the current sync to disk, measured by repeated checks.
#[derive(Default)]
struct Syncs {
    /// The sync that is in progress, and when it was first seen.
    current: Option<(u64, Instant)>,
    /// When a sync was last seen that took too long.
    slow: Option<Instant>,
}

impl Syncs {
    /// Takes the number of the sync that is in progress. Returns true if a sync takes too long, or
    /// did so a short time ago.
    fn look(&mut self, syncing: Option<u64>, now: Instant) -> bool {
        self.current = syncing.map(|sync| match self.current {
            Some((known, since)) if known == sync => (sync, since),
            _ => (sync, now),
        });
        if self.current.is_some_and(|(_, since)| now.duration_since(since) >= SYNCS_WITHIN) {
            self.slow = Some(now);
        }
        self.slow.is_some_and(|slow| now.duration_since(slow) < QUICK_FOR)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_hangs_from_a_slow_sync_until_syncs_were_quick_for_a_while() {
        let (mut syncs, start) = (Syncs::default(), Instant::now());
        let mut look = |syncing, ms| syncs.look(syncing, start + Duration::from_millis(ms));
        assert!(!look(Some(1), 0));
        assert!(!look(Some(1), 900));
        assert!(!look(Some(3), 1100), "another sync");
        assert!(!look(Some(3), 2000));
        assert!(look(Some(3), 2100));
        assert!(look(Some(3), 30_000), "the same one");
        assert!(look(None, 30_100));
        assert!(look(Some(5), 39_900));
        assert!(!look(None, 40_000));
    }
}
