//! The answering side of the lanes: gives incoming calls to the replicas on this node.

use std::{
    collections::{BTreeMap, VecDeque},
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

use futures::{Stream, StreamExt};
use openraft::{RaftState, type_config::async_runtime::watch::WatchReceiver};
use parking_lot::Mutex;
use quorus_proto::peer::{
    ExchangeRequest, ExchangeResponse, InstallSnapshotRequest, InstallSnapshotResponse, RaftAppend, RaftCall, RaftHello, RaftRefused,
    RaftReply, RaftTransferred, ReadIndexRequest, ReadIndexResponse, install_snapshot_request::Part, raft_call::Call, raft_reply::Reply,
    raft_service_server::RaftService,
};
use tokio::sync::{mpsc, oneshot};
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::{Request, Response, Status, Streaming};

use super::{convert, link::poll_frame, snapshot};
use crate::{
    GroupId,
    group::GroupInner,
    host::HostInner,
    leadership::succession,
    shared::Shared,
    types::{AppendRequest, LogId, Raft, Types, Vote},
};

/// The gRPC service that answers the Raft messages of other nodes.
#[derive(Clone)]
pub struct Endpoint {
    host: Arc<HostInner>,
}

impl Endpoint {
    pub(crate) fn new(host: Arc<HostInner>) -> Self {
        Self { host }
    }

    fn check(&self, hello: Option<&RaftHello>) -> Result<(), Status> {
        let Some(hello) = hello else { return Err(Status::invalid_argument("the first message must have `hello`")) };
        let options = self.host.shared().options();
        if hello.cluster_id != options.cluster_id {
            return Err(Status::failed_precondition("the caller belongs to another cluster"));
        }
        if hello.to_node != options.node_id {
            return Err(Status::failed_precondition(format!("this is node {}, not {}", options.node_id, hello.to_node)));
        }
        Ok(())
    }

    fn group(&self, group: GroupId) -> Result<Arc<GroupInner>, Status> {
        self.host.find(group).ok_or_else(|| Status::not_found(format!("group {group} is not open on this node")))
    }
}

#[tonic::async_trait]
impl RaftService for Endpoint {
    type ExchangeStream = Pin<Box<dyn Stream<Item = Result<ExchangeResponse, Status>> + Send>>;

    async fn exchange(&self, request: Request<Streaming<ExchangeRequest>>) -> Result<Response<Self::ExchangeStream>, Status> {
        let mut frames = request.into_inner();
        let first = frames.message().await?.ok_or_else(|| Status::invalid_argument("the stream has no messages"))?;
        self.check(first.hello.as_ref())?;
        let caller = first.hello.map(|hello| hello.from_node);
        let (replies, queue) = mpsc::unbounded_channel();
        let host = Arc::clone(&self.host);
        if let Some(node) = caller {
            host.neighbours.lock().connected_by(node, host.shared().options());
        }
        let mut lane = AnsweringLane { host: Arc::clone(&host), replies, sessions: BTreeMap::new() };
        let stop = host.shared().stopping();
        quorus_tasks::short("raft-lane", async move {
            loop {
                tokio::select! {
                    biased;
                    () = stop.cancelled() => return,
                    frame = frames.message() => match frame {
                        Ok(Some(frame)) => {
                            caller.into_iter().for_each(|node| host.neighbours.lock().called_by(node));
                            frame.calls.into_iter().for_each(|call| lane.take(call));
                        }
                        // The lane has ended. If the calling node still runs, it opens another one
                        // when it needs it.
                        Ok(None) | Err(_) => break,
                    },
                }
            }
            drop(lane);
            if let Some(node) = caller {
                succession::connection_ended(host, node).await;
            }
        });
        let end = self.host.shared().stopping().cancelled_owned();
        Ok(Response::new(Box::pin(Replies { queue, shared: Arc::clone(self.host.shared()) }.take_until(end))))
    }

    async fn install_snapshot(
        &self,
        request: Request<Streaming<InstallSnapshotRequest>>,
    ) -> Result<Response<InstallSnapshotResponse>, Status> {
        let mut parts = request.into_inner();
        let Some(InstallSnapshotRequest { part: Some(Part::Header(header)) }) = parts.message().await? else {
            return Err(Status::invalid_argument("a snapshot begins with a header"));
        };
        self.check(header.hello.as_ref())?;
        let group = self.group(header.group)?;
        if group.replica() != header.replica {
            return Err(Status::failed_precondition(format!("this is replica {}, not {}", group.replica(), header.replica)));
        }
        snapshot::receive(&group, header, parts).await.map(Response::new)
    }

    async fn read_index(&self, request: Request<ReadIndexRequest>) -> Result<Response<ReadIndexResponse>, Status> {
        let request = request.into_inner();
        if request.cluster_id != self.host.shared().options().cluster_id {
            return Err(Status::failed_precondition("the caller belongs to another cluster"));
        }
        let group = self.group(request.group)?;
        let (index, term) = group
            .read_index()
            .await
            .ok_or_else(|| Status::unavailable("this replica does not lead, or no quorum confirms that it does"))?;
        Ok(Response::new(ReadIndexResponse { index, term }))
    }
}

/// Sends the queued replies as frames.
struct Replies {
    queue: mpsc::UnboundedReceiver<RaftReply>,
    shared: Arc<Shared>,
}

impl Stream for Replies {
    type Item = Result<ExchangeResponse, Status>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let disk_worst_ms = self.shared.writer().meter().worst_ms();
        poll_frame(&mut self.queue, context).map(|replies| replies.map(|replies| Ok(ExchangeResponse { replies, disk_worst_ms })))
    }
}

/// The answering side of one lane.
struct AnsweringLane {
    host: Arc<HostInner>,
    replies: mpsc::UnboundedSender<RaftReply>,
    /// The latest append session of each group. After any failure the caller begins a new session,
    /// and ignores answers of the old one.
    sessions: BTreeMap<GroupId, Session>,
}

struct Session {
    id: u64,
    requests: mpsc::UnboundedSender<(u64, AppendRequest)>,
}

impl AnsweringLane {
    fn take(&mut self, call: RaftCall) {
        let id = call.id;
        if call.call.is_none() {
            // A ping, or a call of a later version.
            return refuse(&self.replies, id, "the call is empty");
        }
        let Some(group) = self.host.find(call.group) else { return refuse(&self.replies, id, "the group is not open on this node") };
        if group.replica() != call.replica {
            return refuse(&self.replies, id, "this node has another replica of the group");
        }
        match call.call {
            Some(Call::Append(append)) if append.session != 0 => self.append_in_session(id, &group, append),
            Some(call) => {
                let replies = self.replies.clone();
                quorus_tasks::short("raft-call", async move {
                    match answer(&group, call).await {
                        // Sending fails if the lane has ended. Then nobody needs the reply.
                        Ok(reply) => drop(replies.send(RaftReply { id, reply: Some(reply) })),
                        Err(reason) => refuse(&replies, id, &reason),
                    }
                });
            }
            None => {}
        }
    }

    fn append_in_session(&mut self, id: u64, group: &Arc<GroupInner>, append: RaftAppend) {
        let session = append.session;
        group.replicated.raise(append.replicated_before);
        let request = match convert::append_from_proto(append) {
            Ok(request) => request,
            Err(error) => return refuse(&self.replies, id, &error.to_string()),
        };
        let current = self.sessions.get(&group.id()).is_some_and(|current| current.id == session);
        if !current {
            let Some(raft) = group.raft() else { return refuse(&self.replies, id, "the group is not running") };
            let (requests, receiver) = mpsc::unbounded_channel();
            quorus_tasks::short("raft-appends", run_session(Arc::clone(group), raft, receiver, self.replies.clone()));
            self.sessions.insert(group.id(), Session { id: session, requests });
        }
        if let Some(session) = self.sessions.get(&group.id())
            && session.requests.send((id, request)).is_err()
        {
            // The session has ended with an error, which was also sent to the caller.
            refuse(&self.replies, id, "the session ended");
        }
    }
}

/// Gives the appends of a session to the replica, without waiting for each result, and answers them
/// in order until the first error.
async fn run_session(
    group: Arc<GroupInner>,
    raft: Raft,
    requests: mpsc::UnboundedReceiver<(u64, AppendRequest)>,
    replies: mpsc::UnboundedSender<RaftReply>,
) {
    let ids = Arc::new(Mutex::new(VecDeque::new()));
    let (queued, compared, of) = (Arc::clone(&ids), Arc::clone(&group), raft.clone());
    let requests = UnboundedReceiverStream::new(requests).map(move |(id, request)| {
        compared.note_successor(&of, &request);
        compared.note_commit(&request);
        compared.compare(&of, &request);
        queued.lock().push_back(id);
        request
    });
    let mut results = std::pin::pin!(raft.stream_append(requests));
    while let Some(result) = results.next().await {
        let Some(id) = ids.lock().pop_front() else { return };
        match result {
            Ok(result) => {
                group.note_append_result(&result);
                let appended = convert::appended_to_proto(&result, group.awaits_commits());
                drop(replies.send(RaftReply { id, reply: Some(Reply::Appended(appended)) }));
            }
            Err(fatal) => refuse(&replies, id, &fatal.to_string()),
        }
    }
    for id in ids.lock().drain(..) {
        refuse(&replies, id, "the session ended");
    }
}

/// Returns true as soon as the Raft core has accepted a heartbeat, and so has extended the lease of its leader. openraft itself
/// answers only when all earlier entries are on disk. If fsyncs take long, the leader would then lose its lease although all
/// replicas follow it. Returns false if openraft's own answer is good enough.
///
/// The future must be polled after the append was given to the core, because the core works in this order. The answer
/// proves nothing about the log: a heartbeat only mentions entries that this replica has acknowledged earlier.
async fn accepts_heartbeat(group: &GroupInner, raft: &Raft, vote: Vote, previous: Option<LogId>) -> bool {
    if group.host().writer().syncing().is_none() {
        return false;
    }
    let (sender, accepted) = oneshot::channel();
    let ask = move |state: &RaftState<Types>| {
        let accepts = *state.vote_ref() == vote && state.log_ids.last().copied() >= previous;
        // This fails if openraft has answered first, because the receiver is dropped then.
        let _answered = sender.send(accepts);
    };
    // Boxed, because it is large and seldom needed.
    Box::pin(raft.external_request(ask)).await.is_ok() && accepted.await.unwrap_or(false)
}

async fn answer(group: &GroupInner, call: Call) -> Result<Reply, String> {
    let raft = group.raft().ok_or("the group is not running")?;
    let malformed = |error: crate::store::codec::Malformed| error.to_string();
    match call {
        Call::Append(append) => {
            let request = convert::append_from_proto(append).map_err(malformed)?;
            group.note_successor(&raft, &request);
            group.note_commit(&request);
            group.compare(&raft, &request);
            let (previous, vote, is_heartbeat) = (request.prev_log_id, request.vote, request.entries.is_empty());
            let result = tokio::select! {
                // The order matters, see `accepts_heartbeat`.
                biased;
                response = raft.append_entries(request) => response.map_err(|error| error.to_string())?,
                true = accepts_heartbeat(group, &raft, vote, previous), if is_heartbeat => Ok(previous),
            };
            group.note_append_result(&result);
            Ok(Reply::Appended(convert::appended_to_proto(&result, group.awaits_commits())))
        }
        Call::Vote(ask) => {
            group.may_vote()?;
            let mut request = convert::ask_vote_from_proto(&ask).map_err(malformed)?;
            if ask.leadership_transfer && request.leadership_transfer_from.is_none() {
                // An older candidate does not name the leader that has asked it. That one led the term before.
                let followed = raft.server_metrics().borrow_watched().vote;
                request.leadership_transfer_from = (followed.leader_id.term + 1 == request.vote.leader_id.term).then_some(followed);
            }
            let response = raft.vote(request).await.map_err(|error| error.to_string())?;
            Ok(Reply::Voted(convert::voted_to_proto(&response)))
        }
        Call::PreVote(ask) => {
            group.may_vote()?;
            let request = convert::ask_vote_from_proto(&ask).map_err(malformed)?;
            let comes_first = group.candidacy.comes_before(&request);
            let mut response = raft.pre_vote(request.clone()).await.map_err(|error| error.to_string())?;
            response.vote_granted &= !comes_first;
            if response.vote_granted {
                group.candidacy.would_vote_for(&request);
            }
            Ok(Reply::Voted(convert::voted_to_proto(&response)))
        }
        Call::Transfer(_) if group.differs_at().is_some() => {
            Ok(Reply::Transferred(RaftTransferred { refused: "this replica has applied other entries than its leader".to_owned() }))
        }
        Call::Transfer(transfer) => {
            let request = convert::transfer_from_proto(&transfer).map_err(malformed)?;
            let response = raft.handle_transfer_leader(request).await.map_err(|error| error.to_string())?;
            let refused = response.err().map(|error| error.to_string()).unwrap_or_default();
            Ok(Reply::Transferred(RaftTransferred { refused }))
        }
    }
}

fn refuse(replies: &mpsc::UnboundedSender<RaftReply>, id: u64, reason: &str) {
    // Sending fails if the lane has ended. Then nobody needs the reply.
    drop(replies.send(RaftReply { id, reply: Some(Reply::Refused(RaftRefused { reason: reason.to_owned() })) }));
}
