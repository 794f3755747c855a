//! Makes the Raft groups that this node leads have the replicas that group 0 records, and splits them where it records a new group.

use std::collections::BTreeMap;
use std::{collections::BTreeSet, panic::AssertUnwindSafe, sync::Arc, time::Duration};

use futures::FutureExt as _;
use parking_lot::Mutex;
use quorus_node_base::{crash_point, crash_point::CrashPoint, tasks::Restartable};
use quorus_node_state::system::{ClusterInfo, MembersChange, SYSTEM_GROUP, SystemCommand, SystemPort, SystemStore};
use quorus_raft::{Group, GroupId, Host, NodeId};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::{
    matching::{Step, Wanted, next_step},
    voters::Contact,
};
use crate::liveness::Liveness;

/// Pause between two checks of all groups while one of them changes. A replica that has caught up waits at most
/// that long for its vote.
const LOOK_EVERY: Duration = Duration::from_millis(250);
/// Pause between two checks while nothing changes.
const LOOK_IDLE_EVERY: Duration = Duration::from_secs(1);
/// A change that fails for this long is logged as a warning, and again after each such time.
const WARN_AFTER: Duration = Duration::from_secs(10);

/// Moves replicas of the groups that this node leads. Cheap to clone.
#[derive(Clone)]
pub struct Mover {
    inner: Arc<Inner>,
}

struct Inner {
    me: NodeId,
    host: Host,
    system: SystemStore,
    port: SystemPort,
    liveness: Liveness,
    /// A voter of group 0 that has been silent for this long is replaced.
    repair_after: Duration,
    /// Groups that are being changed. A change waits for others, so the groups don't wait for each other.
    busy: Mutex<BTreeSet<GroupId>>,
    /// Since when the steps of each group have failed, or when the log last said so.
    failing: Mutex<BTreeMap<GroupId, Instant>>,
}

impl Mover {
    /// Creates the mover of a node.
    pub fn new(me: NodeId, host: Host, system: SystemStore, port: SystemPort, liveness: Liveness, repair_after: Duration) -> Self {
        Self {
            inner: Arc::new(Inner { me, host, system, port, liveness, repair_after, busy: Mutex::default(), failing: Mutex::default() }),
        }
    }

    /// Moves replicas until `stop` is cancelled.
    pub fn start(&self, stop: CancellationToken) {
        self.inner.host.tasks().restartable(Restartable::Mover, &stop, (self.clone(), stop.clone()), |(mover, stop)| {
            Box::pin(async move {
                let mut record = mover.inner.system.watch_cluster();
                loop {
                    let pause = if mover.look(stop) { LOOK_EVERY } else { LOOK_IDLE_EVERY };
                    // The mover has the sender, so the channel does not close.
                    tokio::time::timeout(pause, record.changed()).await.ok();
                }
            })
        });
    }

    /// Begins the next step of each group that this node leads. Returns false if nothing is to do.
    fn look(&self, stop: &CancellationToken) -> bool {
        let (inner, mut changes) = (&self.inner, false);
        let Some(cluster) = inner.system.cluster() else { return false };
        for group in inner.host.groups().into_iter().filter(|group| group.leadership().borrow().here) {
            let id = group.id();
            if !inner.busy.lock().insert(id) {
                changes = true;
                continue;
            }
            // The status of the group does not change until a step is complete, so the same step is not decided
            // twice.
            let Some(step) = self.step(&cluster, &group).filter(|step| *step != Step::Done) else {
                inner.busy.lock().remove(&id);
                continue;
            };
            changes = true;
            let (mover, cluster, stop) = (self.clone(), cluster.clone(), stop.clone());
            quorus_tasks::short("move-step", async move {
                if AssertUnwindSafe(stop.run_until_cancelled(mover.take(&cluster, &group, step))).catch_unwind().await.is_err() {
                    mover.inner.host.tasks().part_panicked(Restartable::Mover);
                }
                mover.inner.busy.lock().remove(&id);
            });
        }
        changes
    }

    /// The next step of a group that this node leads. `None` if its placement is not known.
    fn step(&self, cluster: &ClusterInfo, group: &Group) -> Option<Step> {
        let Inner { me, liveness, repair_after, .. } = &*self.inner;
        if cluster.new_groups.contains(&group.id()) {
            return Some(Step::RecordSplit);
        }
        // After a recovery, the leader may also lack a split that has ended.
        if let Some(at) = Some(cluster.shards_of(group.id()).end).filter(|at| group.shards().contains(at)) {
            return Some(Step::Split(at));
        }
        let status = group.status();
        let wanted = if group.id() == SYSTEM_GROUP {
            Wanted::of_system(cluster, &status, |node| match liveness.silent_since(node) {
                Some(since) if since.elapsed() >= *repair_after => Contact::Lost,
                _ if node == *me || liveness.seen(node).is_some() => Contact::Answers,
                _ => Contact::Silent,
            })
        } else {
            Wanted::of_shard(cluster.placements.get(&group.id())?)
        };
        Some(next_step(&wanted, &status, *me, |node| liveness.seen(node).is_some()))
    }

    async fn take(&self, cluster: &ClusterInfo, group: &Group, step: Step) {
        let id = group.id();
        if id != SYSTEM_GROUP && matches!(step, Step::SetVoters(_)) {
            crash_point::reached(CrashPoint::LearnerCaughtUp);
        }
        let taken = match &step {
            Step::AddLearner(replica, node) => group.add_learner(*replica, *node).await.map_err(|error| error.to_string()),
            Step::RemoveLearners(replicas) => group.remove_learners(replicas.clone()).await.map_err(|error| error.to_string()),
            Step::SetVoters(voters) => group.set_voters(voters.clone()).await.map_err(|error| error.to_string()),
            Step::HandOver(node) => group.transfer_leader(*node).await.map_err(|error| error.to_string()),
            Step::Record => {
                let epoch = cluster.placements.get(&id).map_or(0, |placement| placement.epoch);
                self.record(MembersChange::EndMove { shard: id, epoch }).await
            }
            Step::Split(at) => {
                let term = group.leadership().borrow().term;
                group.split(term, *at).await.map_err(|error| error.to_string())
            }
            Step::RecordSplit => match group.read_barrier().await {
                Ok(_) => {
                    crash_point::reached(CrashPoint::NewGroupElected);
                    self.record(MembersChange::EndSplit { group: id }).await
                }
                Err(error) => Err(error.to_string()),
            },
            Step::Wait(reason) => {
                tracing::debug!(group = id, reason, "the replicas of the group are not changed yet");
                return;
            }
            Step::Done => {
                self.inner.failing.lock().remove(&id);
                return;
            }
        };
        match taken {
            Ok(()) => {
                self.inner.failing.lock().remove(&id);
                tracing::info!(group = id, ?step, "changed the replicas of the group");
                if let Some(point) = crash_point_after(&step).filter(|_| id != SYSTEM_GROUP) {
                    crash_point::reached(point);
                }
            }
            Err(error) if keeps_failing(self.inner.failing.lock().entry(id).or_insert_with(Instant::now)) => {
                tracing::warn!(
                    group = id,
                    ?step,
                    error,
                    "this change of the group keeps failing; `quorus cluster status` shows what waits for it"
                );
            }
            Err(error) => tracing::debug!(group = id, ?step, error, "the replicas of the group can't be changed now"),
        }
    }

    async fn record(&self, change: MembersChange) -> Result<(), String> {
        self.inner.port.propose(&SystemCommand::ChangeMembers(change)).await.map(drop).map_err(|status| status.message().to_owned())
    }
}

/// Takes the time since which a change has failed without a warning. Returns true if the next one is due.
fn keeps_failing(since: &mut Instant) -> bool {
    let is_due = since.elapsed() >= WARN_AFTER;
    if is_due {
        *since = Instant::now();
    }
    is_due
}

/// The crash point after a step, for tests.
fn crash_point_after(step: &Step) -> Option<CrashPoint> {
    match step {
        Step::AddLearner(..) => Some(CrashPoint::LearnerAdded),
        Step::SetVoters(_) => Some(CrashPoint::VotersReplaced),
        Step::Record => Some(CrashPoint::MoveRecorded),
        Step::Split(_) => Some(CrashPoint::SplitApplied),
        Step::RecordSplit => Some(CrashPoint::SplitRecorded),
        Step::HandOver(_) | Step::RemoveLearners(_) | Step::Wait(_) | Step::Done => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_change_that_keeps_failing_is_reported_every_ten_seconds() {
        let (mut since, mut warned) = (Instant::now(), Vec::new());
        for second in 0..25 {
            warned.extend(keeps_failing(&mut since).then_some(second));
            tokio::time::advance(Duration::from_secs(1)).await;
        }
        assert_eq!(warned, [10, 20]);
    }
}
