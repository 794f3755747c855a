//! Erases removed data from the disk of this node: purges all logs, and lets the disk replace its files.
//!
//! A node does not store its progress. After a restart it says that it has not erased, and is asked again.
//!
//! Invariant: a node is done only if each of its replicas had applied all that was committed before the request.

use std::{collections::BTreeSet, time::Duration};

use quorus_engine::Timestamp;
use quorus_node_base::causes::with_causes;
use quorus_node_request::wire::to_proto;
use quorus_proto::v1::{ErasureState, NodeErasure};
use quorus_raft::{
    Group, GroupId, Host, NodeId, ReplicaId,
    disk::{NeededRows, Table, scrub::Position},
};
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};

use super::{Upkeep, leftovers, scrub};

pub(super) const LOOK_EVERY: Duration = Duration::from_millis(250);
/// The longest wait for a leader, for the backup, and for the purge of a log.
pub(super) const PATIENCE: Duration = Duration::from_secs(60);
/// A follower can't see the backup. It keeps its entries until a working leader has archived them, because it may lead next.
const ARCHIVED_WITHIN: Duration = Duration::from_secs(7);
/// A new replica can come from a node that has not erased yet.
const REPLICAS_CHANGED: &str = "its replicas have changed meanwhile; wait with `quorus cluster rebalance`";

type Replicas = BTreeSet<(GroupId, ReplicaId)>;

/// The requests for an erasure on this node, and the progress of the last one. Cheap to clone.
#[derive(Clone, Default)]
pub struct Erasure(watch::Sender<State>);

#[derive(Default)]
struct State {
    request_count: u64,
    requested_at: Option<Timestamp>,
    activity: String,
    /// The result for the last request, with the replicas that it covers.
    result: Option<Result<Replicas, String>>,
}

impl Erasure {
    /// Asks for an erasure. If one is under way, another one follows it. All nodes must get the same `now`, which identifies it.
    pub fn request(&self, now: Timestamp) {
        self.0.send_modify(|state| {
            *state = State { request_count: state.request_count + 1, requested_at: Some(now), activity: "begins".to_owned(), result: None };
        });
    }

    /// How far the last erasure is.
    pub fn status(&self, node_id: NodeId, host: &Host) -> NodeErasure {
        let now = self.0.borrow();
        let (state, detail) = match &now.result {
            None if now.request_count == 0 => (ErasureState::Failed, "it was not asked since its last start"),
            None => (ErasureState::Running, now.activity.as_str()),
            Some(Ok(erased)) if replicas(&host.groups()).is_subset(erased) => (ErasureState::Done, ""),
            Some(Ok(_)) => (ErasureState::Failed, REPLICAS_CHANGED),
            Some(Err(reason)) => (ErasureState::Failed, reason.as_str()),
        };
        NodeErasure { node_id, state: state.into(), detail: detail.to_owned(), requested_at: now.requested_at.map(to_proto::time) }
    }

    pub(super) async fn requested(&self) {
        // This can't fail, because `self` holds the sender.
        self.0.subscribe().wait_for(|state| state.request_count > 0 && state.result.is_none()).await.ok();
    }

    /// The time of the last request.
    pub(super) fn time(&self) -> Option<Timestamp> {
        self.0.borrow().requested_at
    }

    fn report(&self, activity: &str) {
        self.0.send_modify(|state| activity.clone_into(&mut state.activity));
    }
}

fn replicas(groups: &[Group]) -> Replicas {
    groups.iter().map(|group| (group.id(), group.replica())).collect()
}

/// Carries out the last request.
pub(super) async fn run(upkeep: &Upkeep) {
    let request = upkeep.erasure.0.borrow().request_count;
    let result = erase(upkeep).await;
    match &result {
        Ok(_) => tracing::info!("the removed data are erased from the database"),
        Err(error) => tracing::error!(error, "the removed data are not erased"),
    }
    upkeep.erasure.0.send_modify(|state| state.result = (state.request_count == request).then_some(result));
    // The runtime may have ended while the disk blocked. Then the task must end here, because a timer would panic.
    tokio::task::yield_now().await;
}

async fn erase(upkeep: &Upkeep) -> Result<Replicas, String> {
    let Upkeep { host, disk, fitness, erasure, stop, .. } = upkeep;
    let (groups, time) = (host.groups(), erasure.time());
    erasure.report("applies the latest changes");
    // A replica that lags may lack the active format, meters and definitions.
    for group in &groups {
        catch_up(group).await?;
    }
    if let Some(time) = time {
        erasure.report("deletes unused definitions and the usage of past periods");
        Box::pin(leftovers::delete(upkeep, &groups, time)).await?;
    }
    purge_logs(upkeep, &groups, |activity| erasure.report(activity)).await?;
    // Each stored replica has one range, even if it is not open.
    if NeededRows::on(&**disk, Table::Log).map_err(|error| error.to_string())?.ranges.len() != groups.len() {
        return Err(REPLICAS_CHANGED.to_owned());
    }

    // A merge that meets damage stops the node, and all nodes merge at the same time.
    let (mut next, mut bytes) = (Some(Position::START), 0_u64);
    while let Some(position) = next {
        erasure.report(&format!("looks for damage: {} MiB read", bytes >> 20));
        let piece = scrub::read(upkeep, &position).await;
        if let Some(error) = piece.error {
            return Err(format!("it has damaged data, which must be repaired first ({error})"));
        }
        (next, bytes) = (piece.next, bytes + piece.bytes);
    }

    let erased = disk.erase(&mut |activity| {
        erasure.report(activity);
        if stop.is_cancelled() {
            return Err("the node stops".to_owned());
        }
        if fitness.disk().is_low { Err("the disk is almost full; make room".to_owned()) } else { Ok(()) }
    });
    erased.map(|()| replicas(&groups)).map_err(|error| format!("it can't {error}"))
}

async fn catch_up(group: &Group) -> Result<(), String> {
    let caught_up = async {
        while group.read_barrier().await.is_err() {
            sleep(LOOK_EVERY).await;
        }
    };
    timeout(PATIENCE, caught_up).await.map_err(|_| format!("group {} has no leader, or the replica lags", group.id()))
}

/// Deletes all entries that are committed now from the logs of these groups.
pub(super) async fn purge_logs(upkeep: &Upkeep, groups: &[Group], report: impl Fn(&str)) -> Result<(), String> {
    report("applies the latest changes");
    let mut ends = Vec::new();
    for group in groups {
        catch_up(group).await?;
        ends.push(*group.applied().borrow());
    }
    if upkeep.system.backup().is_some() && upkeep.system.held().is_none() {
        report("waits until the backup has the logs");
        let now = upkeep.clock.now();
        let lacks = |group: &Group| {
            let leads = group.leadership().borrow().here;
            leads && upkeep.backups.groups().get(&group.id()).and_then(|progress| progress.complete_at) <= Some(now)
        };
        let archived = async {
            sleep(ARCHIVED_WITHIN).await;
            while groups.iter().any(&lacks) {
                sleep(LOOK_EVERY).await;
            }
        };
        timeout(PATIENCE, archived).await.map_err(|_| "the backup still needs its logs; see `quorus backup status`")?;
    }
    report("purges the logs");
    for (group, last) in groups.iter().zip(ends) {
        let purged = timeout(PATIENCE, group.purge_log(last)).await;
        purged.map_err(|_| format!("a copy of group {} is under way", group.id()))?.map_err(|error| with_causes(&error))?;
    }
    Ok(())
}
