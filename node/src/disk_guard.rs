//! Keeps a node from leading while its disk is almost full, and stops it before a write fails for lack of room (see
//! [`quorus_node_base::disk_space`]). Tells other nodes and people if the disk is slow. The leaderships of such a node
//! are moved by [`quorus_raft`], because the tasks here may hang with the disk.
//!
//! Shards that no other node can lead stay on this node, and their tasks are handed out as usual. So if all nodes
//! share a disk, or all disks are full, runs can still end and be removed.

use std::{sync::Arc, time::Duration};

use quorus_node_base::{
    disk_space,
    disk_space::{DiskSpace, Level},
    observe::{Check, Readiness, names},
    tasks::Vital,
};
use quorus_node_cluster::{balance::Balancer, fitness::DiskCondition};
use quorus_node_service::ServiceContext;
use quorus_raft::{Contact, Taker};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

/// Pause between two checks of the disk's delay.
const LOOK_AT_DELAY_EVERY: Duration = Duration::from_millis(250);
/// The node gets leaderships again after its disk has not been the slower one for this time.
const QUICK_FOR: Duration = Duration::from_secs(10);
/// A node hands over after its disk has been low for this long. By then it knows whether the other disks have filled, too.
const LOW_FOR: Duration = Duration::from_secs(2);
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
    let liveness = context.liveness.clone();
    // Probes may fail because this node hangs. The other one has answered the threads of Raft.
    context.host.judge_takers(move |group, node| liveness.seen(node).map_or(Taker::LastResort, |seen| seen.taker(group)));
    let tasks = context.host.tasks().clone();
    let watch = async move {
        tokio::join!(watch_space(&space, &room, &shutdown), watch_delay(&context, &space, &syncs), step_aside(&context, &space, &balancer));
    };
    tasks.vital(Vital::DiskGuard, &stop, watch);
}

async fn watch_space(space: &DiskSpace, check: &Check, shutdown: &CancellationToken) {
    if !space.is_measured() {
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
                Some(refusal) => tracing::warn!(?level, "where this node leads, {refusal}"),
                None => tracing::info!("the disk has enough room again; new runs are started"),
            }
            before = level;
        }
        match refusal {
            Some(refusal) => check.warn(format!("where this node leads, {refusal}")),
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

/// Records how well the disk works, for other nodes and for people.
async fn watch_delay(context: &ServiceContext, space: &DiskSpace, check: &Check) {
    let (mut slower_at, mut was_slow) = (None::<Instant>, false);
    loop {
        let delay = context.host.disk_delay();
        let is_slower = |contact: &Contact| contact.silent_for < context.host.silence_max() && delay.is_slower_than(contact.disk_worst);
        if delay.is_slower_than(Duration::ZERO) && context.host.contacts().values().any(is_slower) {
            slower_at = Some(Instant::now());
        }
        let level = space.level();
        let disk = DiskCondition {
            free_bytes: space.free_bytes(),
            is_low: level >= Level::Low,
            delay: delay.usual,
            hangs: delay.hangs,
            is_unfit: level >= Level::VeryLow || slower_at.is_some_and(|at| at.elapsed() < QUICK_FOR),
        };
        context.fitness.set_disk(disk);
        context.admission.set_slow_disk(disk.slowness());
        metrics::gauge!(names::DISK_DELAY).set(delay.usual.as_secs_f64());
        match disk.slowness() {
            Some(slowness) => check.warn(slowness),
            None => check.pass(),
        }
        match disk.slowness() {
            Some(slowness) if !was_slow => tracing::warn!("{slowness}. This node leads only what no quicker node can lead"),
            None if was_slow => tracing::info!("the disk is quick again"),
            _ => {}
        }
        was_slow = disk.slowness().is_some();
        sleep(LOOK_AT_DELAY_EVERY).await;
    }
}

/// Gives the node's leaderships to nodes with more room.
async fn step_aside(context: &ServiceContext, space: &DiskSpace, balancer: &Balancer) {
    let mut low_since = None;
    loop {
        context.admission.set_room_elsewhere(balancer.has_room_elsewhere());
        let level = space.level();
        low_since = low_since.or(Some(Instant::now())).filter(|_| level >= Level::Low);
        if level >= Level::VeryLow || low_since.is_some_and(|since| since.elapsed() >= LOW_FOR) {
            let moves = balancer.better_leaders(|_, seen| level >= Level::VeryLow || !seen.disk.is_low);
            if !moves.is_empty() {
                context.dispatcher.hold(true);
                balancer.hand_over(moves, "the disk is almost full").await;
                context.dispatcher.hold(false);
            }
        }
        sleep(GIVE_AWAY_EVERY).await;
    }
}
