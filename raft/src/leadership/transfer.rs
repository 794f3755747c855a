//! Hands the leadership of a group over to another replica.
//!
//! Invariant: a transfer begins only if the other replica has just answered this leader. The reason: during a
//! transfer, the leader accepts no records and sends no heartbeats. So after a transfer to a dead replica, the group
//! would commit nothing until an election timeout has passed.

use openraft::{RaftMetrics, metrics::SerdeInstant, type_config::async_runtime::watch::WatchReceiver};
use tokio::time::{Instant, timeout};

use crate::{
    Group, NodeId, ReplicaId, TransferError,
    types::{Raft, Types},
};

impl Group {
    /// Hands the leadership over to the voter on another node. Returns when this replica sees that
    /// the other one leads.
    ///
    /// # Errors
    /// If this replica does not lead, the other node has no voter, or its voter does not answer or did not take over
    /// in time.
    pub async fn transfer_leader(&self, to: NodeId) -> Result<(), TransferError> {
        let raft = self.inner().raft().ok_or(TransferError::Stopped)?;
        let mut leadership = self.leadership();
        if !leadership.borrow_and_update().here {
            return Err(TransferError::NotLeader);
        }
        let status = self.status();
        let Some((replica, _)) = status.voters.iter().find(|(_, node)| *node == to) else {
            return Err(TransferError::NotAVoter { node: to });
        };
        if *replica == self.replica() {
            return Ok(());
        }
        let election = self.inner().host().options().election_max;
        timeout(election, self.answer_of(&raft, *replica)).await.map_err(|_| TransferError::NoAnswer { node: to })??;
        raft.trigger().transfer_leader(*replica).await.map_err(|_| TransferError::Stopped)?;
        match timeout(2 * election, leadership.wait_for(|leadership| leadership.leader == Some(to))).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(_)) => Err(TransferError::Stopped),
            Err(_) => Err(TransferError::TimedOut),
        }
    }

    /// Waits until a replica has answered a message that was sent at most two heartbeats before this call. A replica
    /// that is near and alive has done so already.
    async fn answer_of(&self, raft: &Raft, replica: ReplicaId) -> Result<(), TransferError> {
        let (began, slack) = (Instant::now(), 2 * self.inner().host().options().heartbeat);
        let has_answered = |metrics: &RaftMetrics<Types>| {
            let sent = metrics.heartbeat.as_ref().and_then(|sent| *sent.get(&replica)?).map(SerdeInstant::into_inner);
            sent.is_some_and(|sent| openraft::Instant::elapsed(&sent) <= began.elapsed() + slack)
        };
        let mut metrics = raft.metrics();
        while !has_answered(&metrics.borrow_watched()) {
            metrics.changed().await.map_err(|_| TransferError::Stopped)?;
        }
        Ok(())
    }
}
