//! Keeps one stream to one node at a time, and goes to the next node when the stream breaks.
//!
//! A link is waiting, opening or open. [`Link::next`] drives it, and returns what happened. It
//! never gives up. If no node can be reached, it waits up to one second after each round over all
//! nodes. That is short enough for leases to survive a change of node.
//!
//! A worker with a region that is connected to a node elsewhere comes back as soon as a node of its
//! region serves.
//!
//! A node that only passes tasks on names the node that they come from. The worker goes there if that is one of its own
//! nodes, is as near as any, and serves. It keeps its stream until it knows that.
//!
//! It also keeps a stream with unanswered heartbeats until it has found a node that answers. Perhaps only one shard has no
//! leader, and the leases of the others are still renewed there.

use std::{
    future::Future,
    pin::Pin,
    task::{Context, Poll},
    time::Duration,
};

use quorus_proto::v1::{
    RegisterWorker, WorkRequest, WorkResponse, WorkerRegistered, work_request, work_response::Message,
    worker_service_client::WorkerServiceClient,
};
use std::sync::Arc;
use tokio::{
    sync::{
        mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel},
        watch,
    },
    time::{Instant, timeout},
};
use tonic::{
    Code, Request, Status, Streaming,
    metadata::{AsciiMetadataValue, MetadataMap},
};

use super::silence::Silence;
use crate::{
    ApiError, MESSAGE_BYTES_MAX,
    backoff::{Backoff, Rotation},
    credential::CREDENTIAL_METADATA,
    endpoint::Node,
    health::{Health, health},
    nodes::{Nodes, View},
};

const BACKOFF_INITIAL: Duration = Duration::from_millis(50);
/// The largest message with a task, which may have a journal.
const TASK_BYTES_MAX: usize = 64 * 1024 * 1024;
/// Longest pause between two rounds. Leases last 30 s by default, so several rounds fit into one.
const BACKOFF_CAP: Duration = Duration::from_secs(1);
/// Time limit for a node to accept a stream and answer `register`.
const OPEN_TIMEOUT: Duration = Duration::from_secs(5);
/// Time limit for the health check of each node, when the worker looks for the next one.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
/// If a stream breaks sooner than this, it counts as never opened. Otherwise a node that closes
/// each stream at once would be asked again without a pause.
const SETTLED_AFTER: Duration = Duration::from_secs(2);
/// If a stream has brought messages for less than this time before it falls silent, the next one gets more patience.
const SILENT_SOON: Duration = Duration::from_secs(2);
/// If a node to which the worker was sent does not accept it, the worker follows no such advice for this long.
const STAY_AFTER_REFUSAL: Duration = Duration::from_secs(60);

/// An event on the link.
#[derive(Debug)]
pub(super) enum LinkEvent {
    /// The link is ready for a new stream. The driver must call [`Link::open`].
    Due,
    /// A node accepted the worker.
    Opened(WorkerRegistered),
    /// A node sent a message.
    Message(Box<Message>),
    /// The stream broke, or could not be opened.
    Closed(Box<ApiError>),
    /// A node of the worker's region serves again. The driver must call [`Link::approach`].
    Nearer,
    /// The link has closed its stream, and goes to the node that was given to [`Link::consider`].
    Followed,
    /// The link has closed its stream after [`Link::move_on`].
    MovedOn,
}

struct Opened {
    requests: UnboundedSender<WorkRequest>,
    responses: Streaming<WorkResponse>,
    registered: WorkerRegistered,
    /// The credential that the stream was opened with.
    credential: Option<AsciiMetadataValue>,
    at: Instant,
    better: Option<BetterNode>,
    /// The search of [`Link::move_on`].
    next_node: Option<Pin<Box<dyn Future<Output = Arc<Node>> + Send>>>,
    silence: Silence,
    heard_at: Instant,
}

/// A node to which the worker goes if it serves.
struct BetterNode {
    node: Arc<Node>,
    health: Pin<Box<dyn Future<Output = Health> + Send>>,
}

enum State {
    Waiting(Instant),
    Opening(Pin<Box<dyn Future<Output = Result<Opened, Status>> + Send>>),
    Open(Box<Opened>),
}

/// The worker's connection to the cluster: one stream to one node at a time.
pub(super) struct Link {
    nodes: Arc<Nodes>,
    views: watch::Receiver<Arc<View>>,
    /// The nodes that `rotation` goes through.
    view: Arc<View>,
    rotation: Rotation,
    state: State,
    /// True from leaving for a better node until a stream is open or has failed.
    is_following: bool,
    /// Until then, the worker goes to no better node.
    stays_until: Instant,
    /// How many streams in a row fell silent soon.
    silent_streams: u32,
}

impl Link {
    /// Begins with the node at the index `first`.
    pub(super) fn new(nodes: Arc<Nodes>, first: usize) -> Self {
        let mut views = nodes.views();
        let view = views.borrow_and_update().clone();
        let rotation = rotation(&view, first);
        Self {
            nodes,
            views,
            view,
            rotation,
            state: State::Waiting(Instant::now()),
            is_following: false,
            stays_until: Instant::now(),
            silent_streams: 0,
        }
    }

    fn node(&self) -> &Arc<Node> {
        &self.view.nodes[self.rotation.index()]
    }

    /// Addresses of all nodes that the worker goes through.
    pub(super) fn addresses(&self) -> Vec<&str> {
        self.view.nodes.iter().map(|node| node.address.as_str()).collect()
    }

    /// Address of the current node.
    pub(super) fn address(&self) -> &str {
        &self.node().address
    }

    /// The id of the cluster, once a node has named it.
    pub(super) fn cluster(&self) -> Option<AsciiMetadataValue> {
        self.node().cluster()
    }

    /// Goes on with the nodes as they are known now, at the current node if it is as near as any.
    fn take_view(&mut self) {
        let view = self.views.borrow_and_update().clone();
        if !Arc::ptr_eq(&view, &self.view) {
            self.rotation = rotation(&view, view.begin_with(self.node()));
            self.view = view;
        }
    }

    /// Closes the stream, and goes to a node of the worker's region.
    pub(super) fn approach(&mut self) {
        self.take_view();
        self.state = State::Waiting(Instant::now());
    }

    /// Begins to check a node from which tasks would come sooner. If it serves, [`LinkEvent::Followed`] comes later.
    pub(super) fn consider(&mut self, address: &str) {
        let view = self.views.borrow().clone();
        let may_use = |node: &&Arc<Node>| view.is_nearest(node) && node.identify(&mut MetadataMap::new()).is_ok();
        let Some(node) = view.at(address).filter(may_use).filter(|node| !Arc::ptr_eq(node, self.node())) else { return };
        if let State::Open(open) = &mut self.state
            && self.stays_until <= Instant::now()
        {
            open.better = Some(BetterNode { node: Arc::clone(node), health: Box::pin(health(Arc::clone(node))) });
        }
    }

    /// Closes the stream, and goes to this node.
    fn follow(&mut self, node: &Arc<Node>) {
        self.approach();
        if let Some(index) = self.view.index_of(node) {
            self.rotation.succeeded();
            self.rotation.go_to(index);
            self.is_following = true;
        }
    }

    /// Begins to open a stream to the current node.
    pub(super) fn open(&mut self, register: RegisterWorker) {
        let (node, silent_streams) = (Arc::clone(self.node()), self.silent_streams);
        self.state = State::Opening(Box::pin(async move {
            match timeout(OPEN_TIMEOUT, open(&node, register, silent_streams)).await {
                Ok(result) => result,
                Err(_) => Err(Status::unavailable("the node does not answer `register`")),
            }
        }));
    }

    /// Sends a message. If there is no stream, the message is dropped: everything that matters is
    /// sent again on the next stream.
    pub(super) fn send(&self, request: WorkRequest) {
        if let State::Open(open) = &self.state {
            let _ = open.requests.send(request);
        }
    }

    /// Closes the stream and goes to the next node.
    pub(super) fn leave(&mut self) {
        let settled = matches!(&self.state, State::Open(open) if open.at.elapsed() >= SETTLED_AFTER);
        if settled {
            self.rotation.succeeded();
        }
        let delay = self.rotation.failed(rand::random());
        self.state = State::Waiting(Instant::now() + delay);
    }

    /// Begins to look for the next node that answers. [`LinkEvent::MovedOn`] comes later. If there is none, the next stream goes
    /// to the current address, which may be that of a proxy.
    pub(super) fn move_on(&mut self) {
        let (view, current) = (Arc::clone(&self.view), self.rotation.index());
        let State::Open(open) = &mut self.state else { return };
        open.next_node.get_or_insert_with(|| {
            Box::pin(async move {
                for node in view.nodes[current + 1..].iter().chain(&view.nodes[..current]) {
                    if timeout(ANSWER_TIMEOUT, health(Arc::clone(node))).await.is_ok_and(|health| health != Health::Gone) {
                        return Arc::clone(node);
                    }
                }
                Arc::clone(&view.nodes[current])
            })
        });
    }

    /// Closes the sending side of the stream, and waits until the node has closed its side, too.
    pub(super) async fn close(self) {
        if let State::Open(open) = self.state {
            let Opened { requests, mut responses, .. } = *open;
            drop(requests);
            while let Ok(Some(_)) = responses.message().await {}
        }
    }

    /// Waits for the next event. If this future is dropped, no event is lost.
    pub(super) async fn next(&mut self) -> LinkEvent {
        loop {
            match &mut self.state {
                State::Waiting(until) => {
                    tokio::time::sleep_until(*until).await;
                    self.take_view();
                    return LinkEvent::Due;
                }
                State::Opening(opening) => match opening.as_mut().await {
                    Ok(open) => {
                        let registered = open.registered.clone();
                        self.is_following = false;
                        self.state = State::Open(Box::new(open));
                        return LinkEvent::Opened(registered);
                    }
                    Err(status) => return self.closed(status),
                },
                State::Open(open) => {
                    let received = tokio::select! {
                        biased;
                        (node, health) = checked(&mut open.better) => {
                            if health != Health::Serves {
                                continue;
                            }
                            self.follow(&node);
                            return LinkEvent::Followed;
                        }
                        node = found(&mut open.next_node) => {
                            self.leave();
                            if let Some(index) = self.view.index_of(&node) {
                                self.rotation.go_to(index);
                            }
                            return LinkEvent::MovedOn;
                        }
                        received = open.responses.message() => received,
                        () = open.silence.lasts() => {
                            self.silent_streams += u32::from(open.heard_at - open.at < SILENT_SOON);
                            return self.closed(Status::unavailable("the node has sent no sign of life"));
                        }
                        // It never fails, because `nodes` has the sending side.
                        _ = self.views.changed() => {
                            let view = self.views.borrow().clone();
                            if view.has_near() && !view.is_nearest(&self.view.nodes[self.rotation.index()]) {
                                return LinkEvent::Nearer;
                            }
                            continue;
                        }
                    };
                    open.silence.heard();
                    open.heard_at = Instant::now();
                    if open.heard_at - open.at >= SILENT_SOON && std::mem::take(&mut self.silent_streams) > 0 {
                        open.silence = Silence::new(Duration::from_millis(open.registered.alive_interval_ms), 0);
                    }
                    match received {
                        Ok(Some(WorkResponse { message: Some(message) })) => return LinkEvent::Message(Box::new(message)),
                        // The message is of a kind that this version does not know.
                        Ok(Some(WorkResponse { message: None })) => {}
                        Ok(None) => return self.closed(Status::unavailable("the node closed the stream")),
                        Err(status) => {
                            let used = open.credential.take();
                            if status.code() == Code::Unauthenticated && self.credential() != used {
                                return self.closed(Status::unavailable("the key of the stream has ended, and the worker has a new one"));
                            }
                            return self.closed(status);
                        }
                    }
                }
            }
        }
    }

    /// The credential that a new stream would have.
    fn credential(&self) -> Option<AsciiMetadataValue> {
        let mut metadata = MetadataMap::new();
        self.node().identify(&mut metadata).ok()?;
        metadata.get(CREDENTIAL_METADATA).cloned()
    }

    fn closed(&mut self, status: Status) -> LinkEvent {
        if std::mem::take(&mut self.is_following) {
            self.stays_until = Instant::now() + STAY_AFTER_REFUSAL;
        }
        self.nodes.note_failure(self.node());
        self.leave();
        LinkEvent::Closed(Box::new(status.into()))
    }
}

/// Takes the next message of a channel that all attempts share. `recv` would give way to all other tasks of the program
/// after 128 messages, so a busy program would delay its outcomes by seconds.
pub(super) fn without_yield<T>(receiver: &mut UnboundedReceiver<T>, cx: &mut Context<'_>) -> Poll<Option<T>> {
    receiver.try_recv().map_or_else(|_| receiver.poll_recv(cx), |message| Poll::Ready(Some(message)))
}

/// Waits for the health check of the better node, and takes the node. Never returns if there is none.
async fn checked(better: &mut Option<BetterNode>) -> (Arc<Node>, Health) {
    let Some(BetterNode { node, health }) = better else { return std::future::pending().await };
    let checked = (Arc::clone(node), health.await);
    *better = None;
    checked
}

/// Waits for the end of a search. Never returns if there is none.
async fn found(search: &mut Option<impl Future<Output = Arc<Node>> + Unpin>) -> Arc<Node> {
    match search {
        Some(search) => search.await,
        None => std::future::pending().await,
    }
}

fn rotation(view: &View, first: usize) -> Rotation {
    Rotation::new(view.nodes.len(), first, Backoff::new(BACKOFF_INITIAL, BACKOFF_CAP))
}

async fn open(node: &Node, register: RegisterWorker, silent_streams: u32) -> Result<Opened, Status> {
    let channel = node.connect().await.map_err(|error| Status::from_error(Box::new(error)))?;
    let mut service =
        WorkerServiceClient::new(channel).max_decoding_message_size(TASK_BYTES_MAX).max_encoding_message_size(MESSAGE_BYTES_MAX);
    // The channel has no limit but stays short: at most one outcome for each lease, and one
    // heartbeat for each interval.
    let (requests, mut receiver) = unbounded_channel();
    let first = WorkRequest { message: Some(work_request::Message::Register(register)) };
    // This can't fail, because the receiver still exists.
    let _ = requests.send(first);
    let mut request = Request::new(futures::stream::poll_fn(move |cx| without_yield(&mut receiver, cx)));
    node.identify(request.metadata_mut())?;
    let credential = request.metadata().get(CREDENTIAL_METADATA).cloned();
    let response = service.work(request).await?;
    node.learn_cluster(response.metadata());
    let mut responses = response.into_inner();
    match responses.message().await? {
        Some(WorkResponse { message: Some(Message::Registered(registered)) }) => {
            let (silence, at) = (Silence::new(Duration::from_millis(registered.alive_interval_ms), silent_streams), Instant::now());
            Ok(Opened { requests, responses, registered, credential, at, better: None, next_node: None, silence, heard_at: at })
        }
        Some(_) => Err(Status::internal("the node answered `register` with something else")),
        None => Err(Status::unavailable("the node closed the stream")),
    }
}
