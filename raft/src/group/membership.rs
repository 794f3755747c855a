//! Changes of a group's membership. The group's leader makes them, one at a time.
//!
//! To add a voter: open the replica on its node (`initialize: false`), add it as a learner, wait
//! until it has caught up ([`crate::ReplicaStatus::lag`]), then make it a voter. Any set of voters can
//! be replaced by any other in one joint change. If the leader dies in the middle of a change, its
//! successor calls [`Group::set_voters`] with the same voters again. Replica ids are never reused, see
//! [`crate::ReplicaId`].

use std::{collections::BTreeSet, time::Duration};

use openraft::{
    ChangeMembers,
    errors::{ChangeMembershipError, ClientWriteError, RaftError},
    raft::ClientWriteResponse,
};

use crate::{
    Group, NodeId, ReplicaId,
    types::{ReplicaLocation, Types},
};

/// Why the membership was not changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MembershipError {
    /// This replica is not the leader.
    #[error("not the leader")]
    NotLeader {
        /// The node that leads, if known.
        leader: Option<NodeId>,
    },
    /// Another membership change is not finished yet. The caller may retry.
    #[error("another change is under way")]
    InProgress,
    /// The change is not valid: a new voter is not a learner yet, or no voter would remain.
    #[error("refused: {reason}")]
    Refused {
        /// The reason, as text from openraft.
        reason: String,
    },
    /// The leadership was lost during the change, or the change took too long. It may still take
    /// effect later, or never.
    #[error("the outcome is unknown: leadership was lost on the way, or no majority has confirmed the change in time")]
    OutcomeUnknown,
    /// The group stopped on this node.
    #[error("the group stopped")]
    Stopped,
}

/// How long a change may take. Both sets of voters have to commit it, so it never ends while one of
/// them has no majority.
const CHANGES_WITHIN: Duration = Duration::from_secs(10);

type Changed = Result<ClientWriteResponse<Types>, RaftError<Types, ClientWriteError<Types>>>;

impl Group {
    /// Adds a replica as a learner, without a vote. Returns before it has caught up.
    ///
    /// # Errors
    /// See [`MembershipError`].
    pub async fn add_learner(&self, replica: ReplicaId, node: NodeId) -> Result<(), MembershipError> {
        let raft = self.inner().raft().ok_or(MembershipError::Stopped)?;
        in_time(raft.add_learner(replica, ReplicaLocation { node }, false)).await
    }

    /// Removes learners from the group.
    ///
    /// # Errors
    /// See [`MembershipError`].
    pub async fn remove_learners(&self, replicas: BTreeSet<ReplicaId>) -> Result<(), MembershipError> {
        let raft = self.inner().raft().ok_or(MembershipError::Stopped)?;
        in_time(raft.change_membership(ChangeMembers::RemoveNodes(replicas), false)).await
    }

    /// Replaces the voters of the group by these replicas. Each new voter must be a learner
    /// already. A replica that loses its vote leaves the group. If the leader does, it stops leading;
    /// so it should hand its leadership over before.
    ///
    /// # Errors
    /// See [`MembershipError`].
    pub async fn set_voters(&self, voters: BTreeSet<ReplicaId>) -> Result<(), MembershipError> {
        let raft = self.inner().raft().ok_or(MembershipError::Stopped)?;
        in_time(raft.change_membership(ChangeMembers::ReplaceAllVoters(voters), false)).await
    }
}

/// Waits for the end of a change, or until it has taken too long.
async fn in_time(change: impl Future<Output = Changed>) -> Result<(), MembershipError> {
    tokio::time::timeout(CHANGES_WITHIN, change).await.map_or(Err(MembershipError::OutcomeUnknown), result)
}

fn result(result: Changed) -> Result<(), MembershipError> {
    let error = match result {
        Ok(_) => return Ok(()),
        Err(RaftError::Fatal(_)) => return Err(MembershipError::Stopped),
        Err(RaftError::APIError(error)) => error,
    };
    Err(match error {
        ClientWriteError::ForwardToLeader(forward) => {
            MembershipError::NotLeader { leader: forward.leader_node.map(|location| location.node) }
        }
        ClientWriteError::LogEntryDiscarded(_) => MembershipError::OutcomeUnknown,
        ClientWriteError::ChangeMembershipError(ChangeMembershipError::InProgress(_)) => MembershipError::InProgress,
        ClientWriteError::ChangeMembershipError(error) => MembershipError::Refused { reason: error.to_string() },
        ClientWriteError::PreconditionFailed(error) => MembershipError::Refused { reason: error.to_string() },
    })
}
