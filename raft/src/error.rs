//! Errors of hosts and groups.

use crate::{GroupId, NodeId, ReplicaId, disk::DiskError};

/// Why a group could not be opened.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A read or a write of the disk failed.
    #[error("group {group}: the disk failed")]
    Disk {
        /// Id of the group.
        group: GroupId,
        /// The error of the disk.
        #[source]
        source: DiskError,
    },
    /// The stored data of this replica contradict themselves. The replica must not take part again
    /// under its id.
    #[error("group {group}: replica {replica} is corrupt: {reason}")]
    Corrupt {
        /// Id of the group.
        group: GroupId,
        /// Id of the replica.
        replica: ReplicaId,
        /// The contradiction.
        reason: String,
    },
    /// The disk holds a replica of the group with another id.
    #[error("group {group}: replica {found} is stored here, not {wanted}")]
    OtherReplica {
        /// Id of the group.
        group: GroupId,
        /// The replica that was to be opened.
        wanted: ReplicaId,
        /// The replica that is stored.
        found: ReplicaId,
    },
    /// A snapshot is replacing the state, so the state on disk is incomplete for a moment.
    #[error("group {group}: a snapshot is being installed")]
    Installing {
        /// Id of the group.
        group: GroupId,
    },
    /// The replica of another group has a shard of the new replica. That ends with its split or its deletion.
    #[error("group {group}: the replica of group {other} still has one of its shards")]
    Overlap {
        /// Id of the group.
        group: GroupId,
        /// Id of the other group.
        other: GroupId,
    },
    /// The group is already open in this process.
    #[error("group {group} is open already")]
    AlreadyOpen {
        /// Id of the group.
        group: GroupId,
    },
    /// The options or the group's configuration are not valid.
    #[error("group {group}: {reason}")]
    Config {
        /// The group, or 0 if the options of the host are not valid.
        group: GroupId,
        /// The option that is not valid, and why.
        reason: String,
    },
    /// The group stopped while it was being opened.
    #[error("group {group} stopped: {reason}")]
    Stopped {
        /// Id of the group.
        group: GroupId,
        /// The cause, as text.
        reason: String,
    },
}

/// A write or an fsync failed. The process must exit, and must not write again.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{reason}")]
pub struct Fatal {
    /// The operation that failed, and its error.
    pub reason: String,
}

/// Why a proposal was not applied on this replica.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// The record is certainly not in the log: this replica does not lead in the given term, or is
    /// handing its leadership over.
    #[error("not the leader of the term")]
    NotLeader {
        /// The node that leads, if known.
        leader: Option<NodeId>,
    },
    /// The leadership was lost while the record was replicated. The record may still commit later,
    /// or never.
    #[error("the outcome is unknown: leadership was lost while it was replicated")]
    OutcomeUnknown,
    /// The group stopped. If the record was already being replicated, its outcome is unknown.
    #[error("the group stopped")]
    Stopped,
}

/// Why a linearizable read is not possible.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// No leader got a confirmation from a quorum in time.
    #[error("no leader was confirmed by a quorum in time")]
    Unavailable {
        /// The node that leads, if known.
        leader: Option<NodeId>,
    },
    /// The group stopped on this node.
    #[error("the group stopped")]
    Stopped,
}

/// Why a leadership was not handed over.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TransferError {
    /// This replica is not the leader.
    #[error("not the leader")]
    NotLeader,
    /// The target node has no voter of the group.
    #[error("node {node} holds no voter of the group")]
    NotAVoter {
        /// The target node.
        node: NodeId,
    },
    /// The target replica does not answer. The leadership stays, and nothing was interrupted.
    #[error("the replica on node {node} does not answer")]
    NoAnswer {
        /// The target node.
        node: NodeId,
    },
    /// The target replica did not become leader in time.
    #[error("the other replica did not take over in time")]
    TimedOut,
    /// The group stopped on this node.
    #[error("the group stopped")]
    Stopped,
}

/// The address of a node is missing or malformed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the address of node {node} is not known, or not valid")]
pub struct NoAddress {
    /// The node whose address is missing or malformed.
    pub node: NodeId,
}
