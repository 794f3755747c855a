//! Decides whether a new run may begin at once, or has to ask group 0 first because its workflow
//! may be paused, or because it is a change and an objective or a calendar may hold changes back.
//!
//! Group 0 decides whether a run has to wait, when the run asks for its slot. This module only
//! decides whether the run asks. An unnecessary question costs a moment, so a run asks whenever its
//! leader is not certain. On the days of a calendar that holds changes back, the courier delays the
//! question itself, because only a leader may compute with time zones.
//!
//! Invariant: once a pause was acknowledged with no unconfirmed shards, no later start of the
//! workflow begins without asking. The reason: a pause at revision R is acknowledged after the
//! leader of each shard has applied R from group 0, and a quorum has then confirmed that it still
//! leads. So that leader knows the pause. Any later leader was elected after R was decided, since a
//! quorum still followed its predecessor then. A new leader lets no run begin without asking until
//! a quorum has confirmed a read of group 0 that began after its election, and that read includes
//! R.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use quorus_engine::RunInfo;
use quorus_node_base::tasks::Restartable;
use quorus_node_state::{
    slo::is_change,
    system::{SystemPort, SystemStore},
};
use tokio_util::sync::{CancellationToken, DropGuard};

use super::LeaderContext;

/// Pause before a failed read of group 0 is repeated.
const ASK_AGAIN: Duration = Duration::from_millis(100);
/// How long a new leader waits for that read. By then, the other nodes have answered a probe since the election.
const ANSWERS_WITHIN: Duration = Duration::from_secs(1);
/// How often it looks whether the dispatcher has the limits that this node knows.
const LOOK_AGAIN: Duration = Duration::from_millis(5);

/// What one leadership knows about paused workflows. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Pauses {
    system: SystemStore,
    sure: Arc<AtomicBool>,
    done: CancellationToken,
}

impl Pauses {
    /// Starts a task that reads group 0 until one read succeeds. Call it only after this node has
    /// won the election: an earlier read may be too old. The guard stops the task.
    pub(crate) fn start(system: SystemStore, port: SystemPort) -> (Self, DropGuard) {
        let sure = Arc::new(AtomicBool::new(false));
        let done = CancellationToken::new();
        port.tasks().restartable(Restartable::Pauses, &done, (port.clone(), sure.clone(), done.clone()), |(port, sure, done)| {
            Box::pin(async move {
                while port.read_barrier().await.is_err() {
                    tokio::time::sleep(ASK_AGAIN).await;
                }
                sure.store(true, Ordering::Release);
                done.cancel();
            })
        });
        (Self { system, sure, done: done.clone() }, done.drop_guard())
    }

    /// Waits until this leader knows all that group 0 had decided before its election. A node that was away would otherwise give
    /// tasks out beyond a new limit, and end runs without a notice for a new trigger or notifier.
    ///
    /// Shards must also work while group 0 has no leader. Then it is enough to know `needed`, which earlier leaders have
    /// confirmed, and all that the nodes which answer know. A node that does not catch up has the balancer hand its shards over.
    pub(crate) async fn catch_up(&self, context: &LeaderContext, needed: u64) {
        let is_outdated = || context.liveness.highest_revision().max(needed) > self.system.revision();
        let mut before = None;
        while tokio::time::timeout(ANSWERS_WITHIN, self.done.cancelled()).await.is_err() && is_outdated() {
            let revision = self.system.revision();
            if before.replace(revision) == Some(revision) {
                context.fitness.set_outdated(revision);
            }
        }
        while !context.dispatcher.has_flow(&self.system.flow()) {
            tokio::time::sleep(LOOK_AGAIN).await;
        }
    }

    /// True if the workflow may be paused, or if an objective or a calendar may hold the run back. False only if this
    /// leader is sure that none of this is the case.
    pub(crate) fn may_hold_back(&self, info: &RunInfo) -> bool {
        !self.sure.load(Ordering::Acquire)
            || self.system.flow().paused_workflow(&info.namespace, &info.workflow).is_some()
            || is_change(info) && (self.system.objectives().may_hold_changes(&info.namespace) || self.system.resources().may_hold_changes())
    }
}
