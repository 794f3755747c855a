//! Commands for flow control in group 0, and their answers.

use quorus_engine::{Principal, RunUid, Timestamp};
use quorus_raft::Index;

use super::{SlotAnswer, SlotConflict, SlotKey, SlotRun};
use crate::limits::{LimitRef, LimitSpec, Meter};

/// A command for flow control.
#[derive(Clone, Debug, PartialEq)]
pub enum FlowCommand {
    /// Requests a slot of the workflow's concurrency key for a run. A repeated request gets the
    /// same answer, or a better one.
    AcquireSlot {
        /// The concurrency key that the run wants to hold.
        key: SlotKey,
        /// How many runs may hold the concurrency key at a time, at least 1.
        limit: u32,
        /// The version of the workflow with which the run was started. The request sets the limit, unless one with a
        /// higher version has set it. 0 before format 4.
        version: u64,
        /// The run that wants the concurrency slot. Its `since` is ignored.
        run: SlotRun,
        /// What to do if no concurrency slot is free.
        on_conflict: SlotConflict,
        /// When the run was started, if it has not begun yet. Such a run is parked while its workflow is paused. Parked
        /// runs are unparked in the order of this time. For changes, see [`super::start_behind_others`].
        begins: Option<Timestamp>,
        /// True if the run is a change. A change that has not begun is parked while an objective holds changes back.
        /// Since format 3.
        change: bool,
    },
    /// Releases the concurrency slot of a run, or its place in the queue.
    ReleaseSlot {
        /// The uid of the run that releases the concurrency slot.
        uid: RunUid,
        /// The number of the claim to a concurrency key that is released. If the run has made a newer claim, nothing is
        /// released.
        claim: u64,
    },
    /// Creates or replaces a limit.
    PutLimit {
        /// The definition of the limit.
        limit: Box<LimitSpec>,
        /// The principal who sent the command.
        principal: Principal,
    },
    /// Deletes a limit.
    DeleteLimit {
        /// The name of the limit.
        name: String,
        /// The principal who sent the command.
        principal: Principal,
    },
    /// Pauses or resumes a queue. Tasks of a paused queue are not leased.
    SetQueuePaused {
        /// The name of the queue.
        queue: String,
        /// True to pause the queue.
        on: bool,
        /// The principal who sent the command.
        principal: Principal,
        /// The reason that the principal gave.
        reason: String,
    },
    /// Pauses or resumes a workflow. A pause parks the runs that have not begun. Each command to
    /// resume ends the parking of a limited number of them.
    SetWorkflowPaused {
        /// Namespace of the workflow.
        namespace: String,
        /// Name of the workflow.
        workflow: String,
        /// True to pause the workflow.
        on: bool,
        /// The principal who sent the command.
        principal: Principal,
        /// The reason that the principal gave.
        reason: String,
    },
    /// Reports how much the attempts of a shard have used of budgets that runs share. Since format 6, a report without
    /// totals deletes many expired meters.
    ReportMeters {
        /// The number of the shard.
        shard: u32,
        /// The totals of the shard, by meter.
        totals: Vec<(Meter, f64)>,
    },
    /// Records tokens of rates before attempts get them. Since format 4.
    ReserveTokens {
        /// When each bucket is full again. A time that has passed deletes the bucket, unless it has a later one.
        buckets: Vec<(LimitRef, Timestamp)>,
    },
    /// Records that breakers have opened or closed. Since format 6.
    StoreBreakers {
        /// Until when each breaker is open. `None` if it has closed.
        breakers: Vec<(LimitRef, Option<Timestamp>)>,
    },
    /// Drains a worker, or ends that. A drained worker gets no new tasks.
    SetWorkerDrained {
        /// The name of the worker.
        worker: String,
        /// True to drain the worker.
        on: bool,
        /// The principal who sent the command.
        principal: Principal,
        /// The reason that the principal gave.
        reason: String,
    },
}

/// The answer to a command for flow control.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FlowAnswer {
    /// Answer to `AcquireSlot` and `ReleaseSlot`.
    Slot(SlotAnswer),
    /// Answer to all other commands.
    Changed {
        /// False if there was nothing to change.
        changed: bool,
        /// The log index of the change.
        revision: Index,
        /// True if runs are still parked although their workflow is not paused. To end the parking
        /// of the next ones, send the same command again.
        more: bool,
    },
}
