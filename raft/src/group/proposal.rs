//! Puts records into the log of a term, and waits until they are applied.

use std::time::Duration;

use bytes::Bytes;
use openraft::{
    errors::{ClientWriteError, ForwardReason},
    raft::ClientWriteResult,
};
use tokio::{
    sync::oneshot,
    time::{Instant, sleep},
};

use crate::{
    Index, ProposeError, Term,
    types::{Answer, CommittedLeader, Raft, Record, Types},
};

/// Pause before a record is queued again that the leader refused because its lease had ended.
const LEASE_RETRY: Duration = Duration::from_millis(20);

/// A proposed record that this replica has applied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Proposed {
    /// Index of the record in the log.
    pub index: Index,
    /// The answer of the state machine to the record.
    pub answer: Bytes,
}

/// A proposal whose outcome is not known yet. Dropping it does not withdraw the proposal.
pub struct Pending {
    raft: Raft,
    term: Term,
    record: Record,
    /// For how long the record is queued again while the leader has no lease.
    patience: Duration,
    answer: oneshot::Receiver<ClientWriteResult<Types>>,
}

impl Pending {
    /// Queues a record for the log of a term.
    pub(crate) async fn queue(raft: Raft, term: Term, record: Record, patience: Duration) -> Result<Self, ProposeError> {
        let answer = send(&raft, term, &record).await?;
        Ok(Self { raft, term, record, patience, answer })
    }

    /// Waits until this replica has applied the record.
    ///
    /// # Errors
    /// See [`ProposeError`].
    pub async fn applied(self) -> Result<Proposed, ProposeError> {
        self.applied_while(|| true).await
    }

    /// Like [`Pending::applied`], for a record that must not get into the log any more once `is_wanted` returns false.
    ///
    /// A leader without a lease refuses new records. It gets its lease back if its followers were only slow to answer.
    /// So a refused record is queued again until another replica may lead. It can then be behind records that were queued
    /// later.
    ///
    /// # Errors
    /// See [`ProposeError`].
    pub async fn applied_while(mut self, is_wanted: impl Fn() -> bool + Send) -> Result<Proposed, ProposeError> {
        let mut refused_first = None;
        loop {
            match (&mut self.answer).await {
                Ok(Ok(response)) => return Ok(Proposed { index: response.log_id.index, answer: response.data }),
                Ok(Err(ClientWriteError::ForwardToLeader(forward))) => {
                    let since = *refused_first.get_or_insert_with(Instant::now);
                    let has_lease_soon = forward.reason == ForwardReason::LeaseExpired && since.elapsed() < self.patience;
                    if !has_lease_soon {
                        return Err(ProposeError::NotLeader { leader: forward.leader_node.map(|location| location.node) });
                    }
                }
                Ok(Err(ClientWriteError::LogEntryDiscarded(_))) => return Err(ProposeError::OutcomeUnknown),
                // openraft returns these two errors only for membership changes, never for records.
                Ok(Err(ClientWriteError::ChangeMembershipError(_) | ClientWriteError::PreconditionFailed(_))) => {
                    return Err(ProposeError::OutcomeUnknown);
                }
                Err(_) => return Err(ProposeError::Stopped),
            }
            sleep(LEASE_RETRY).await;
            if !is_wanted() {
                return Err(ProposeError::NotLeader { leader: None });
            }
            self.answer = send(&self.raft, self.term, &self.record).await?;
        }
    }
}

async fn send(raft: &Raft, term: Term, record: &Record) -> Result<oneshot::Receiver<ClientWriteResult<Types>>, ProposeError> {
    let (responder, answer) = Answer::channel();
    let write = raft.write(record.clone()).with_leader(CommittedLeader::new(term)).responder(responder);
    write.await.map_err(|_| ProposeError::Stopped)?;
    Ok(answer)
}
