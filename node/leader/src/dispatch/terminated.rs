//! What may still be executed of a run that was terminated.
//!
//! Such a run ends at once. Its compensations and its parent have to wait until its attempts have stopped. Only the leader
//! that terminated the run knows of them. Any other one waits for as long as a lease can last.

use std::{collections::BTreeMap, fmt, time::Duration};

use quorus_engine::{Millis, RunHead, RunStatus, RunUid, StepId, Timestamp};
use quorus_node_state::store::{ShardStore, StoreError};
use tokio::time::Instant;

use super::{Dispatcher, LeaseEntry, LeaseName, bound, tables::Tables};
use crate::mailboxes::SessionKey;

/// The runs that this node has terminated lately: when, and the leases whose workers have reported no end since.
pub(super) type Terminated = BTreeMap<RunUid, (Timestamp, Vec<LeaseEntry>)>;

/// A part of a terminated run that may still be executed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StillExecuted {
    /// The attempt of this step on this worker, for at most this time.
    Attempt(StepId, String, Duration),
    /// Any attempt, for at most this time.
    Unknown(Duration),
    /// The child run of this step.
    Child(StepId),
}

impl fmt::Display for StillExecuted {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Attempt(step, worker, left) => {
                write!(f, "worker {worker} has stopped step {step}, or its lease is over in {} s", left.as_secs() + 1)
            }
            Self::Unknown(left) => write!(f, "the leases that an earlier leader may have given are over in {} s", left.as_secs() + 1),
            Self::Child(step) => write!(f, "the child run of step {step} has ended"),
        }
    }
}

impl Tables {
    /// Notes the outcome of an attempt that has no lease any more.
    pub(super) fn stopped_late(&mut self, session: SessionKey, name: &LeaseName) {
        if let Some(((_, leases), reporter)) = self.terminated.get_mut(&name.uid).zip(self.sessions.worker(session)) {
            leases.retain(|lease| lease.name != *name || !bound::is_holder(&lease.worker, reporter));
        }
    }
}

impl Dispatcher {
    /// Remembers the leases of a run that was terminated. Call this before they are cut.
    pub fn terminated(&self, uid: RunUid, at: Timestamp) {
        let mut tables = self.inner.tables.lock();
        let leases = tables.leases.of_run(uid).map(LeaseEntry::without_share).collect();
        tables.terminated.insert(uid, (at, leases));
    }

    /// What may still be executed of a run. `None` if nothing is, or if the run was not terminated.
    ///
    /// # Errors
    /// If the store can't be read.
    pub fn still_executed(&self, store: &ShardStore, uid: RunUid, head: &RunHead) -> Result<Option<StillExecuted>, StoreError> {
        let Some(ended_at) = head.ended_at.filter(|_| head.status == RunStatus::Terminated) else { return Ok(None) };
        if let Some(step) = store.first_owing_step(uid)? {
            return Ok(Some(StillExecuted::Child(step)));
        }
        let tables = self.inner.tables.lock();
        let Some((_, leases)) = tables.terminated.get(&uid).filter(|(at, _)| *at == ended_at) else {
            return Ok(self.lease_left(ended_at, self.inner.clock.now()).map(StillExecuted::Unknown));
        };
        Ok(leases.iter().max_by_key(|lease| lease.expires_at).and_then(|lease| {
            let left = lease.expires_at.checked_duration_since(Instant::now())?;
            Some(StillExecuted::Attempt(lease.name.attempt.step.clone(), lease.worker.name.clone(), left))
        }))
    }

    /// How long a lease can still last that was last renewed at `renewed`, by any node's clock. `None` if it is over.
    pub(super) fn lease_left(&self, renewed: Timestamp, wall: Timestamp) -> Option<Duration> {
        let longest = self.inner.times.inherited() + self.inner.times.clock_offset_max;
        let end = renewed.plus(Millis(u64::try_from(longest.as_millis()).unwrap_or(u64::MAX)));
        (wall < end).then(|| Duration::from_millis(end.0.abs_diff(wall.0)))
    }
}
