//! Status of a group and its replicas, for callers outside of this crate.

use crate::{Index, NodeId, ReplicaId, Term};

/// The leader of a group, as far as this replica knows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Leadership {
    /// The latest term that this replica has seen.
    pub term: Term,
    /// The node that leads in `term`, if known.
    pub leader: Option<NodeId>,
    /// True if this replica leads in `term`. A replica may briefly believe this although a later
    /// term has another leader; proposals in an old term do not commit.
    pub here: bool,
}

/// Status of a group, as one replica sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupStatus {
    /// The latest term that this replica has seen.
    pub term: Term,
    /// The node that leads in `term`, if known.
    pub leader: Option<NodeId>,
    /// Index of the last applied entry, if any.
    pub applied: Option<Index>,
    /// Index of the last entry in this replica's log, if any.
    pub last_log: Option<Index>,
    /// The voters of the group, and the nodes that they are on.
    pub voters: Vec<(ReplicaId, NodeId)>,
    /// The learners of the group (replicas without a vote), and the nodes that they are on.
    pub learners: Vec<(ReplicaId, NodeId)>,
    /// True while a change of the voters is not finished. `voters` has the old and the new ones then.
    pub changing: bool,
    /// True if the group runs here, has applied the same entries as its leader, and is in contact:
    /// a follower has recently heard from the leader, a leader from a quorum.
    pub healthy: bool,
    /// Progress of each other replica. Empty unless this replica leads.
    pub replicas: Vec<ReplicaStatus>,
}

/// Progress of a replica, as its leader sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplicaStatus {
    /// Id of the replica.
    pub replica: ReplicaId,
    /// The node that the replica is on.
    pub node: NodeId,
    /// Index of the last entry up to which the replica's log equals the leader's. `None` if no
    /// entry is known to match.
    pub matched: Option<Index>,
    /// Number of the leader's entries that the replica does not have yet.
    pub lag: u64,
}
