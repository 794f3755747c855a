//! Implements openraft's network interface: sends its requests to other replicas.

use std::{future::Future, sync::Arc, time::Duration};

use futures::{Stream, StreamExt};
use openraft::{
    OptionalSend, RaftNetworkFactory, RaftNetworkV2,
    base::{BoxFuture, BoxStream},
    errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable},
    network::{Backoff, RPCOption},
    raft::{AppendResult, SnapshotResponse, TransferLeaderError, TransferLeaderRequest, TransferLeaderResponse, VoteRequest, VoteResponse},
};
use quorus_proto::peer::{raft_call::Call, raft_reply::Reply};
use tokio::time::Instant;

use super::{
    append::AppendSession,
    convert,
    link::{CallError, Link, Links, Target},
    sending::Sending,
    snapshot,
};
use crate::{
    GroupId, NodeId, Options, ReplicaId,
    group::early_purge::ReplicatedBefore,
    leadership::candidacy::Candidacy,
    network::peers::Lane,
    runtime,
    store::SnapshotData,
    types::{AppendRequest, ReplicaLocation, Snapshot, Types, Vote},
};

/// Creates openraft's clients for one group.
#[derive(Clone)]
pub(crate) struct ClientFactory {
    pub(crate) group: GroupId,
    pub(crate) links: Arc<Links>,
    pub(crate) options: Arc<Options>,
    /// The current candidacy of the replica on this node.
    pub(crate) candidacy: Arc<Candidacy>,
    pub(crate) replicated: Arc<ReplicatedBefore>,
    /// Permits and pace for sending snapshots.
    pub(crate) sending: Arc<Sending>,
}

/// Sends openraft's requests to one replica, for one kind of traffic.
pub(crate) struct Client {
    factory: ClientFactory,
    node: NodeId,
    target: Target,
    lane: Lane,
}

impl ClientFactory {
    fn client(&self, replica: ReplicaId, location: &ReplicaLocation, lane: Lane) -> Client {
        Client { factory: self.clone(), node: location.node, target: Target { group: self.group, replica }, lane }
    }
}

impl RaftNetworkFactory<Types> for ClientFactory {
    type Network = Client;

    async fn new_client(&mut self, target: ReplicaId, location: &ReplicaLocation) -> Client {
        self.client(target, location, Lane::Append)
    }

    async fn new_heartbeat_client(&mut self, target: ReplicaId, location: &ReplicaLocation) -> Client {
        self.client(target, location, Lane::Control)
    }

    async fn new_snapshot_client(&mut self, target: ReplicaId, location: &ReplicaLocation) -> Client {
        self.client(target, location, Lane::Snapshot)
    }
}

/// Translates a failed call into an error after which openraft waits before it tries again.
pub(super) fn rpc_error(error: &CallError) -> RPCError<Types> {
    match error {
        CallError::Unreachable(_) | CallError::Refused(_) => RPCError::Unreachable(Unreachable::new(error)),
        CallError::TimedOut => RPCError::Network(NetworkError::new(error)),
    }
}

fn mismatched_answer() -> RPCError<Types> {
    rpc_error(&CallError::Refused("the answer does not belong to the call".to_owned()))
}

impl Client {
    fn link(&self, lane: Lane) -> Arc<Link> {
        self.factory.links.get(self.node, lane)
    }

    /// Sends one call and waits for its answer. It always uses the control lane, because all calls
    /// of this kind are small: votes, heartbeats, transfers.
    async fn call(&self, call: Call, option: &RPCOption) -> Result<Reply, RPCError<Types>> {
        let deadline = Instant::now() + option.hard_ttl();
        self.link(Lane::Control).call(self.target, call, deadline).await.map_err(|error| rpc_error(&error))
    }

    async fn append(&self, request: &AppendRequest, option: &RPCOption) -> Result<AppendResult<Types>, RPCError<Types>> {
        match self.call(Call::Append(convert::append_to_proto(request, 0, 0)), option).await? {
            Reply::Appended(appended) => convert::appended_from_proto(&appended).ok_or_else(mismatched_answer),
            _ => Err(mismatched_answer()),
        }
    }

    async fn ask_vote(&self, call: Call, option: &RPCOption) -> Result<VoteResponse<Types>, RPCError<Types>> {
        match self.call(call, option).await? {
            Reply::Voted(voted) => convert::voted_from_proto(&voted).map_err(|_| mismatched_answer()),
            _ => Err(mismatched_answer()),
        }
    }
}

impl RaftNetworkV2<Types> for Client {
    type SnapshotData = SnapshotData;

    async fn append_entries(&mut self, request: AppendRequest, option: RPCOption) -> Result<AppendResult<Types>, RPCError<Types>> {
        self.append(&request, &option).await
    }

    fn stream_append<'s, S>(
        &'s mut self,
        requests: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, Result<AppendResult<Types>, RPCError<Types>>>, RPCError<Types>>>
    where
        S: Stream<Item = AppendRequest> + OptionalSend + Unpin + 'static,
    {
        let answers: BoxStream<'s, _> = match self.lane {
            Lane::Append => {
                // After `election_max` the leader's lease has ended, unless the follower answers its heartbeats.
                let patience = self.factory.options.election_max.max(option.hard_ttl());
                // Any random number except 0, which means "no session". Two sessions on a lane must
                // differ.
                let session = runtime::random() | 1;
                let (link, control) = (self.link(Lane::Append), self.link(Lane::Control));
                Box::pin(AppendSession::new(requests, link, control, self.target, session, patience, Arc::clone(&self.factory.replicated)))
            }
            Lane::Control | Lane::Snapshot | Lane::Requests => {
                let client = &*self;
                Box::pin(requests.then(move |request| {
                    let option = option.clone();
                    async move { client.append(&request, &option).await }
                }))
            }
        };
        Box::pin(std::future::ready(Ok(answers)))
    }

    async fn vote(&mut self, request: VoteRequest<Types>, option: RPCOption) -> Result<VoteResponse<Types>, RPCError<Types>> {
        self.ask_vote(Call::Vote(convert::ask_vote_to_proto(&request)), &option).await
    }

    async fn pre_vote(&mut self, request: VoteRequest<Types>, option: RPCOption) -> Result<VoteResponse<Types>, RPCError<Types>> {
        let (candidacy, replica) = (Arc::clone(&self.factory.candidacy), self.target.replica);
        let number = candidacy.asks(replica, &request);
        let mut answer = self.ask_vote(Call::PreVote(convert::ask_vote_to_proto(&request)), &option).await;
        if let Ok(voted) = &mut answer {
            if !voted.vote_granted {
                candidacy.refused(replica, number);
            }
            voted.vote_granted &= !candidacy.gives_way(&request);
        }
        answer
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        tokio::select! {
            biased;
            closed = cancel => Err(StreamingError::Closed(closed)),
            result = snapshot::send(&self.factory, self.node, self.target, vote, snapshot) => {
                let vote = result.map_err(|error| StreamingError::from(rpc_error(&error)))?;
                Ok(SnapshotResponse::new(vote))
            }
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<Types>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<Types>, RPCError<Types>> {
        match self.call(Call::Transfer(convert::transfer_to_proto(&request)), &option).await? {
            Reply::Transferred(transferred) if transferred.refused.is_empty() => Ok(Ok(())),
            // The other node has logged why it refused. Here it only matters that the leadership
            // does not move.
            Reply::Transferred(_) => Ok(Err(TransferLeaderError::LogNotFlushed { expected: request.last_log_id().copied(), actual: None })),
            _ => Err(mismatched_answer()),
        }
    }

    fn backoff(&self) -> Option<Backoff> {
        let steps = [20_u64, 40, 80, 160].into_iter().chain(std::iter::repeat(250));
        Some(Backoff::new(steps.map(Duration::from_millis)))
    }
}
