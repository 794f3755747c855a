//! What the rules of leases tell a worker to do.

use std::time::Duration;

use bytes::Bytes;
use quorus_proto::v1::{Task, WorkRequest};

/// What the caller of [`Leases`](crate::Leases) must do.
#[derive(Clone, Debug, PartialEq)]
pub enum Action {
    /// Execute this attempt.
    Start(Box<Task>),
    /// Send this message to the node.
    Send(WorkRequest),
    /// Ask the attempt to stop, because the cluster wants it. Its outcome must still be sent.
    Cancel { lease: Bytes, reason: String, grace: Duration },
    /// The lease has ended, or ends soon. Stop the attempt within `grace` and ignore its outcome.
    Stop { lease: Bytes, grace: Duration, why: StopReason },
    /// The checkpoint with this number and all earlier ones are stored.
    Committed { lease: Bytes, number: u64 },
    /// The checkpoint with this number can't be stored, for the reason in `why`.
    Refused { lease: Bytes, number: u64, why: String },
    /// Connect to another node, because this one does not answer heartbeats. A worker that has no
    /// other node stays: its heartbeats are repeated, and a late answer still counts.
    LeaveNode,
    /// Tell the user that an outcome or a checkpoint with so many bytes was lost with two streams. A proxy may refuse it.
    Postponed { lease: Bytes, bytes: usize },
}

/// Why an attempt is stopped before it has an outcome.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StopReason {
    /// The shard's leader reported that the lease has ended.
    Lost,
    /// No heartbeat was acknowledged in time.
    Deadline,
}
