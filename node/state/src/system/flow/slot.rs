//! The concurrency key of a workflow, and the claims of runs to it.

use quorus_engine::{RunUid, Timestamp};

/// A concurrency key, which a limited number of runs can hold at a time.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct SlotKey {
    /// Namespace of the runs.
    pub namespace: String,
    /// Workflow of the runs.
    pub workflow: String,
    /// The result of the key's expression.
    pub key: String,
}

/// A run that holds a concurrency key or waits for it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SlotRun {
    /// The uid of the run.
    pub uid: RunUid,
    /// The id of the run.
    pub run_id: String,
    /// The shard of the run.
    pub shard: u32,
    /// The number of the run's claim to a concurrency key. It rises each time that the run asks again after a release.
    pub claim: u64,
    /// Since when the claim to a concurrency key has its current status.
    pub since: Timestamp,
}

/// What to do with a run if no concurrency slot is free.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SlotConflict {
    /// Put the run into the queue.
    Queue,
    /// Refuse the new run.
    Reject,
    /// Put the run into the queue, and return the runs that have to end before it.
    Replace,
}

/// The status of a run's claim to a concurrency key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SlotStatus {
    /// The run has a concurrency slot until it releases it.
    Held,
    /// The run waits in the queue for a concurrency slot.
    Waiting,
    /// No concurrency slot was free, and the run did not want to wait. Final for this claim.
    Refused,
    /// The run has released its concurrency slot, perhaps before its request for the slot arrived. Final for this
    /// claim.
    Released,
    /// The run waits for the end of its workflow's pause, and is not in the queue yet.
    Parked,
}

impl SlotStatus {
    /// True if the run has to release this claim to a concurrency key later.
    pub(super) fn is_live(self) -> bool {
        matches!(self, Self::Held | Self::Waiting | Self::Parked)
    }
}

/// The answer to `AcquireSlot` and `ReleaseSlot`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SlotAnswer {
    /// The status of the run's claim to a concurrency key.
    pub status: SlotStatus,
    /// Only for [`SlotConflict::Replace`]: the runs that have to end before this one gets its concurrency slot, oldest
    /// first. At most [`super::slots::REPLACED_MAX`].
    pub replaces: Vec<SlotRun>,
}

impl SlotAnswer {
    /// True if there may be more runs to replace than the answer names.
    pub fn is_partial(&self) -> bool {
        self.replaces.len() >= super::slots::REPLACED_MAX
    }
}

/// A run's claim to a concurrency key, for readers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SlotStanding {
    /// The concurrency key.
    pub key: SlotKey,
    /// The run that made the claim to a concurrency key.
    pub run: SlotRun,
    /// The status of the claim to a concurrency key.
    pub status: SlotStatus,
    /// For a waiting run: how many runs are before it in the queue.
    pub ahead: u64,
    /// How many runs may hold the concurrency key now. The run may have asked with another limit.
    pub limit: u32,
}

/// A concurrency key that is in use.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SlotUse {
    /// The concurrency key.
    pub key: SlotKey,
    /// How many runs may hold the concurrency key.
    pub limit: u32,
    /// How many runs hold the concurrency key.
    pub held: u64,
    /// How many runs wait for the concurrency key.
    pub waiting: u64,
}
