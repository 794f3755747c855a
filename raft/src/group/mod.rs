//! A replica of a group: proposals, reads, status, and the handle that the node uses.

pub(crate) mod agreement;
pub(crate) mod early_purge;
mod forced_purge;
pub(crate) mod freshness;
pub(crate) mod membership;
pub(crate) mod proposal;
pub(crate) mod split;
pub(crate) mod status;
pub(crate) mod supervisor;

use std::{
    sync::{
        Arc, Weak,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use openraft::{
    ReadPolicy,
    raft::{AppendError, AppendResult},
    type_config::async_runtime::watch::WatchReceiver,
};
use parking_lot::{Mutex, RwLock};
use quorus_proto::peer::{ReadIndexRequest, raft_service_client::RaftServiceClient};
use tokio::{
    sync::watch,
    task::JoinHandle,
    time::{Instant, timeout_at},
};
use tokio_util::sync::CancellationToken;

use self::early_purge::ReplicatedBefore;
use crate::{
    GroupConfig, GroupId, GroupStatus, Index, Leadership, NodeId, Pending, ProposeError, Proposed, ReadError, ReplicaId, ReplicaStatus,
    ShardId, Term,
    host::HostInner,
    leadership::candidacy::Candidacy,
    shared::Shared,
    store::{LogStore, StateShared},
    types::{AppendRequest, Raft, Record, Types},
};

/// Pause before a read asks the same leader again for a confirmation. A change of leadership ends
/// the pause early.
const READ_RETRY: Duration = Duration::from_millis(20);

/// After its Raft core stopped by itself, a group counts as failing for this time. It is longer than the longest pause
/// before a restart of the core.
const FAILING_FOR: Duration = Duration::from_secs(30);

/// Handle of one replica of a group. Cheap to clone.
#[derive(Clone)]
pub struct Group {
    inner: Arc<GroupInner>,
    /// The shard for which [`crate::Host::group_of`] has made this handle.
    followed: Option<(ShardId, Weak<HostInner>)>,
}

/// See [`Group::await_commits`].
#[must_use]
pub struct AwaitedCommits {
    _count: Arc<()>,
}

impl Group {
    pub(crate) fn new(inner: Arc<GroupInner>) -> Self {
        Self { inner, followed: None }
    }

    pub(crate) fn following(inner: Arc<GroupInner>, shard: ShardId, host: Weak<HostInner>) -> Self {
        Self { inner, followed: Some((shard, host)) }
    }

    pub(crate) fn followed(&self) -> Option<&(ShardId, Weak<HostInner>)> {
        self.followed.as_ref()
    }

    pub(crate) fn inner(&self) -> &Arc<GroupInner> {
        &self.inner
    }

    /// Id of the group.
    pub fn id(&self) -> GroupId {
        self.inner.id()
    }

    /// Id of this replica.
    pub fn replica(&self) -> ReplicaId {
        self.inner.replica()
    }

    /// Proposes a record in a term, and waits until this replica has applied it.
    ///
    /// The record is appended in exactly this term, or refused. Dropping the future does not
    /// withdraw the proposal.
    ///
    /// # Errors
    /// See [`ProposeError`].
    pub async fn propose(&self, term: Term, record: Bytes) -> Result<Proposed, ProposeError> {
        self.propose_pipelined(term, record).await?.applied().await
    }

    /// Like [`Group::propose`], but returns as soon as the record is queued, so that one task can
    /// have many proposals in progress.
    ///
    /// Records get into the log in the order in which they were queued, as long as the leader keeps its lease: see
    /// [`Pending::applied`].
    ///
    /// # Errors
    /// [`ProposeError::Stopped`] if the group stopped.
    pub async fn propose_pipelined(&self, term: Term, record: Bytes) -> Result<Pending, ProposeError> {
        self.queue(term, Record::new(term, &record)).await
    }

    /// Like [`Group::propose_pipelined`], for a record whose changes nothing on the other nodes waits for. Their
    /// replicas may learn up to 20 ms later that it is committed, which saves messages. This delays neither the
    /// proposer nor read barriers.
    ///
    /// # Errors
    /// [`ProposeError::Stopped`] if the group stopped.
    pub async fn propose_unawaited(&self, term: Term, record: Bytes) -> Result<Pending, ProposeError> {
        self.queue(term, Record::new(term, &record).unawaited()).await
    }

    pub(crate) async fn queue(&self, term: Term, record: Record) -> Result<Pending, ProposeError> {
        let raft = self.inner.raft().ok_or(ProposeError::Stopped)?;
        Pending::queue(raft, term, record, self.inner.host().options().quorum_patience()).await
    }

    /// As long as the result exists, this replica learns at once of every record that is committed, also of
    /// those of [`Group::propose_unawaited`].
    pub fn await_commits(&self) -> AwaitedCommits {
        AwaitedCommits { _count: Arc::clone(&self.inner.awaited_commits) }
    }

    /// Makes reads on this replica linearizable: when it returns, this replica has applied
    /// everything that had committed before the call.
    ///
    /// It works on every replica, because a follower asks the leader. It costs one round of
    /// heartbeats, which concurrent reads share. A handle that follows a shard does this for the group that has the shard.
    ///
    /// # Errors
    /// If no leader is confirmed by a quorum in time, or the group stopped.
    pub async fn read_barrier(&self) -> Result<Index, ReadError> {
        let mut successor = self.successor();
        loop {
            let group = successor.as_ref().unwrap_or(self);
            let index = Box::pin(group.own_barrier()).await?;
            // A split that had committed before the call is applied by now.
            if !group.has_lost_shard() {
                return Ok(index);
            }
            successor = Some(Box::pin(self.await_successor()).await?);
        }
    }

    async fn own_barrier(&self) -> Result<Index, ReadError> {
        let deadline = Instant::now() + self.inner.host().options().read_timeout;
        let mut leadership = self.leadership();
        loop {
            let now = *leadership.borrow_and_update();
            let asked = Instant::now();
            let index = match now.leader {
                _ if now.here => self.inner.read_index().await.map(|(index, _)| index),
                // Stop waiting for a leader that does not answer as soon as another one leads.
                Some(leader) => tokio::select! {
                    biased;
                    index = self.inner.ask_read_index(leader) => index,
                    _ = leadership.wait_for(|now| now.leader != Some(leader)) => continue,
                },
                None => None,
            };
            if let Some(index) = index {
                let Ok(applied) = timeout_at(deadline, self.wait_applied(index)).await else {
                    return Err(ReadError::Unavailable { leader: now.leader });
                };
                applied?;
                self.inner.state.freshness().confirmed(asked);
                return Ok(index);
            }
            if self.inner.stop.is_cancelled() {
                return Err(ReadError::Stopped);
            }
            if Instant::now() >= deadline {
                return Err(ReadError::Unavailable { leader: now.leader });
            }
            // Try again after the pause, or as soon as the leadership changes.
            let _changed = timeout_at(deadline.min(Instant::now() + READ_RETRY), leadership.changed()).await;
        }
    }

    /// Watches who leads the group. The receiver's first value is the current leadership.
    pub fn leadership(&self) -> watch::Receiver<Leadership> {
        self.inner.leadership.subscribe()
    }

    /// Waits until this replica is stopped: it is being deleted, or the process ends.
    pub async fn stopped(&self) {
        self.inner.stop.cancelled().await;
    }

    /// Watches the index of the last entry that this replica has applied; 0 if there is none.
    pub fn applied(&self) -> watch::Receiver<Index> {
        self.inner.state.applied()
    }

    /// Waits until this replica has applied the entry with an index.
    ///
    /// # Errors
    /// If the group stopped.
    pub async fn wait_applied(&self, index: Index) -> Result<(), ReadError> {
        let mut applied = self.applied();
        self.inner.state.want(index);
        tokio::select! {
            biased;
            reached = applied.wait_for(|applied| *applied >= index) => reached.map(|_| ()).map_err(|_| ReadError::Stopped),
            () = self.inner.stop.cancelled() => Err(ReadError::Stopped),
        }
    }

    /// The highest index that a leader has called committed in a message to this replica; 0 before the first one. The
    /// replica may not have that entry yet.
    pub fn leader_committed(&self) -> Index {
        self.inner.leader_committed.load(Ordering::Relaxed)
    }

    /// Applies the entries that this replica has deferred although it knows that they are committed. Reads that promise
    /// no freshness call this, so that they are not much older than on the leader.
    ///
    /// # Errors
    /// If the group stopped.
    pub async fn apply_known(&self) -> Result<(), ReadError> {
        match self.inner.state.last_deferred() {
            Some(last) => self.wait_applied(last).await,
            None => Ok(()),
        }
    }

    /// Returns true if this replica leads, and a quorum has answered a message that it sent within
    /// this time.
    pub fn quorum_acked_within(&self, age: Duration) -> bool {
        let Some(raft) = self.inner.raft() else { return false };
        if !self.inner.leadership.borrow().here {
            return false;
        }
        let metrics = raft.metrics();
        let metrics = metrics.borrow_watched();
        let acked = metrics.last_quorum_acked.map(openraft::metrics::SerdeInstant::into_inner);
        // A single voter is its own quorum. It sends no heartbeats, so nothing is acknowledged.
        let is_alone = || metrics.membership_config.membership().voter_ids().count() == 1;
        acked.is_some_and(|acked| openraft::Instant::elapsed(&acked) <= age) || is_alone()
    }

    /// Returns true if the Raft core is stopped after a failure, or failed a short time ago. Such a
    /// replica follows poorly, and must not lead.
    pub fn is_failing(&self) -> bool {
        let failed = *self.inner.failed.lock();
        failed.is_some_and(|failed| self.inner.raft().is_none() || failed.elapsed() < FAILING_FOR)
    }

    /// Requests a snapshot now. Log entries that the snapshot includes may be purged afterwards.
    pub async fn snapshot(&self) {
        if let Some(raft) = self.inner.raft() {
            // Fails only if the Raft core has stopped.
            let _stopped = raft.trigger().snapshot().await;
        }
    }

    /// Index of the first entry at which this replica has applied another entry than its leader
    /// has. A difference means that some node of the group lost data that it had confirmed. `None`
    /// if no difference was seen.
    pub fn differs_at(&self) -> Option<Index> {
        self.inner.differs_at()
    }

    /// Status of the group, as this replica sees it.
    pub fn status(&self) -> GroupStatus {
        let leadership = *self.inner.leadership.borrow();
        let Some(raft) = self.inner.raft() else {
            return GroupStatus { term: leadership.term, ..GroupStatus::default() };
        };
        let metrics = raft.metrics().borrow_watched().clone();
        let membership = metrics.membership_config.membership();
        let with_node = |replica: ReplicaId| (replica, membership.get_node(&replica).map_or(0, |location| location.node));
        let next = metrics.last_log_index.map_or(0, |last| last + 1);
        // openraft counts entries as applied that this replica still defers.
        let applied = *self.applied().borrow();
        let replicas = metrics.replication.iter().flatten().filter(|(replica, _)| **replica != self.replica()).map(|(replica, matched)| {
            let matched = matched.as_ref().map(|matched| matched.index);
            let lag = next.saturating_sub(matched.map_or(0, |matched| matched + 1));
            ReplicaStatus { replica: *replica, node: with_node(*replica).1, matched, lag }
        });
        // After this time without contact, the other replicas have begun to elect another leader.
        let lately = 2 * self.inner.host().options().election_max;
        GroupStatus {
            term: leadership.term,
            leader: leadership.leader,
            applied: metrics.last_applied.map(|id| id.index.min(applied)),
            last_log: metrics.last_log_index,
            voters: membership.voter_ids().map(with_node).collect(),
            learners: membership.non_write_voter_ids().map(with_node).collect(),
            changing: membership.get_joint_config().len() > 1 || metrics.committed_membership_config != metrics.membership_config,
            healthy: leadership.leader.is_some()
                && if leadership.here { self.quorum_acked_within(lately) } else { self.inner.heard_within(lately) }
                && self.inner.differs_at().is_none(),
            replicas: replicas.collect(),
        }
    }
}

/// State of an open group. The group's handles, its supervisor and the gRPC service share it.
#[derive(quorus_macros::SendSync)]
pub(crate) struct GroupInner {
    config: GroupConfig,
    host: Arc<Shared>,
    state: Arc<StateShared>,
    raft: RwLock<Option<Raft>>,
    pub(crate) leadership: watch::Sender<Leadership>,
    pub(crate) stop: CancellationToken,
    /// This replica must not vote before this time. A lease that its previous process granted to a
    /// leader may still hold until then.
    votes_from: Instant,
    /// When this replica last received a message from a leader.
    heard: Mutex<Option<Instant>>,
    /// The highest index that a leader has called committed in a message to this replica.
    leader_committed: AtomicU64,
    /// Each [`AwaitedCommits`] has a clone of it.
    awaited_commits: Arc<()>,
    /// The current candidacy of this replica.
    pub(crate) candidacy: Arc<Candidacy>,
    pub(crate) replicated: Arc<ReplicatedBefore>,
    /// Index at which this replica differs from its leader, see [`agreement`].
    pub(crate) differs: AtomicU64,
    /// The log of the current Raft core.
    pub(crate) log: RwLock<Option<LogStore>>,
    /// When the Raft core last stopped because of a failure.
    failed: Mutex<Option<Instant>>,
    /// The task that supervises the Raft core. It ends when the group is stopped.
    pub(crate) supervisor: Mutex<Option<JoinHandle<()>>>,
}

impl GroupInner {
    pub(crate) fn new(config: GroupConfig, host: Arc<Shared>, state: Arc<StateShared>, votes_from: Instant, differs: Index) -> Self {
        let stop = host.stopping().child_token();
        let (raft, leadership) = (RwLock::new(None), watch::Sender::new(Leadership::default()));
        let candidacy = Arc::new(Candidacy::new(config.group, host.options()));
        Self {
            config,
            host,
            state,
            raft,
            leadership,
            stop,
            votes_from,
            heard: Mutex::default(),
            leader_committed: AtomicU64::new(0),
            awaited_commits: Arc::default(),
            candidacy,
            replicated: Arc::default(),
            differs: AtomicU64::new(differs),
            log: RwLock::new(None),

            failed: Mutex::default(),
            supervisor: Mutex::default(),
        }
    }

    pub(crate) fn id(&self) -> GroupId {
        self.config.group
    }

    pub(crate) fn replica(&self) -> ReplicaId {
        self.config.replica
    }

    pub(crate) fn config(&self) -> &GroupConfig {
        &self.config
    }

    pub(crate) fn host(&self) -> &Arc<Shared> {
        &self.host
    }

    pub(crate) fn state(&self) -> &Arc<StateShared> {
        &self.state
    }

    /// The current core. `None` while it is stopped.
    pub(crate) fn raft(&self) -> Option<Raft> {
        self.raft.read().clone()
    }

    pub(crate) fn set_raft(&self, raft: Option<Raft>) {
        *self.raft.write() = raft;
    }

    /// Records that the Raft core stopped because of a failure.
    pub(crate) fn note_failure(&self) {
        *self.failed.lock() = Some(Instant::now());
    }

    pub(crate) fn votes_from(&self) -> Instant {
        self.votes_from
    }

    /// Returns true if a leader has sent a message to this replica within this time.
    pub(crate) fn heard_within(&self, age: Duration) -> bool {
        self.heard.lock().is_some_and(|heard| heard.elapsed() < age)
    }

    /// Returns true if something here waits for every committed record.
    pub(crate) fn awaits_commits(&self) -> bool {
        Arc::strong_count(&self.awaited_commits) > 1
    }

    /// Takes the result of an append. Every result except `HigherVote` proves that the sender
    /// leads.
    pub(crate) fn note_append_result(&self, result: &AppendResult<Types>) {
        if !matches!(result, Err(AppendError::HigherVote(_))) {
            *self.heard.lock() = Some(Instant::now());
        }
    }

    /// Records how far the sender of an append has committed.
    pub(crate) fn note_commit(&self, request: &AppendRequest) {
        self.leader_committed.fetch_max(request.leader_commit.as_ref().map_or(0, |id| id.index), Ordering::Relaxed);
    }

    /// Publishes that the sender of an append has replaced this replica as the leader. The core
    /// does so, too, but only after it has saved the sender's vote, which takes as long as the disk
    /// hangs. Until then, requests would wait here instead of going to the new leader.
    pub(crate) fn note_successor(&self, raft: &Raft, request: &AppendRequest) {
        let elected = request.vote.leader_id;
        let is_replaced = |now: &Leadership| now.here && now.term < elected.term;
        if !is_replaced(&self.leadership.borrow()) {
            return;
        }
        let server = raft.server_metrics();
        let leader = server.borrow_watched().membership_config.membership().get_node(&elected.voted_for).map(|location| location.node);
        self.leadership.send_if_modified(|now| {
            let replaced = is_replaced(now);
            if replaced {
                *now = Leadership { term: elected.term, leader, here: false };
            }
            replaced
        });
    }

    /// Returns an error while this replica must not vote. openraft forgets at a restart that it
    /// granted a lease to a leader, so the replica waits until any such lease has ended.
    pub(crate) fn may_vote(&self) -> Result<(), String> {
        if Instant::now() < self.votes_from {
            Err("this replica may have granted a lease that has not ended yet".to_owned())
        } else {
            Ok(())
        }
    }

    /// An index at which a read is linearizable, and the current term. `None` unless this replica
    /// leads and a quorum confirms it.
    pub(crate) async fn read_index(&self) -> Option<(Index, Term)> {
        let raft = self.raft()?;
        let deadline = Instant::now() + 2 * self.host.options().election_max;
        let linearizer = timeout_at(deadline, raft.get_read_linearizer(ReadPolicy::ReadIndex)).await.ok()?.ok()?;
        let read = linearizer.read_log_id();
        Some((read.index(), read.committed_leader_id().term))
    }

    /// Asks the leader on another node for its [`GroupInner::read_index`].
    async fn ask_read_index(&self, leader: NodeId) -> Option<Index> {
        let channel = self.host.peers().channel(leader).ok()?;
        let deadline = Instant::now() + 3 * self.host.options().election_max;
        let request = ReadIndexRequest { cluster_id: self.host.options().cluster_id.clone(), group: self.id() };
        let response = timeout_at(deadline, RaftServiceClient::new(channel).read_index(request)).await.ok()?;
        Some(response.ok()?.into_inner().index)
    }
}
