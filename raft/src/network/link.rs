//! The calling side of a lane: sends calls to another node, and matches the answers to them.

use std::{
    collections::BTreeMap,
    error::Error as _,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use futures::Stream;
use parking_lot::Mutex;
use prost::Message;
use quorus_proto::peer::{
    ExchangeRequest, RaftCall, RaftHello, raft_call::Call, raft_reply::Reply, raft_service_client::RaftServiceClient,
};
use tokio::{
    sync::{mpsc, oneshot},
    task::AbortHandle,
    time::Instant,
};

use super::{FRAME_BYTES, MESSAGE_BYTES_MAX};
use crate::{
    GroupId, NodeId, Peers, ReplicaId,
    metric_handles::{MESSAGE_BYTES, MESSAGES},
    network::peers::Lane,
};

/// Time for which all calls fail at once after a lane broke. It doubles with each further failure,
/// up to `BACKOFF_MAX`.
const BACKOFF_MIN: Duration = Duration::from_millis(25);
const BACKOFF_MAX: Duration = Duration::from_millis(500);

/// A lane must open within this time, or all of its calls fail.
const OPEN_TIMEOUT: Duration = Duration::from_secs(2);

/// Why a call got no answer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum CallError {
    /// There is no connection to the other node.
    #[error("unreachable: {0}")]
    Unreachable(String),
    /// The other node received the call, but refused it.
    #[error("refused: {0}")]
    Refused(String),
    /// No answer came before the deadline.
    #[error("no answer in time")]
    TimedOut,
}

/// The id of a call, and its answer.
pub(super) type Answer = (u64, Result<Reply, CallError>);

enum Waiter {
    SingleCall(oneshot::Sender<Result<Reply, CallError>>),
    Session(mpsc::UnboundedSender<Answer>),
}

impl Waiter {
    fn answer(self, id: u64, result: Result<Reply, CallError>) {
        // Sending fails if the receiver was dropped. Then nobody needs the answer.
        match self {
            Waiter::SingleCall(sender) => drop(sender.send(result)),
            Waiter::Session(sender) => drop(sender.send((id, result))),
        }
    }
}

/// The replica that a call is for.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Target {
    pub(crate) group: GroupId,
    pub(crate) replica: ReplicaId,
}

/// The calling sides of all lanes of this process. Each is opened when first needed.
pub(crate) struct Links {
    node: NodeId,
    cluster_id: String,
    patience: Duration,
    peers: Arc<Peers>,
    links: Mutex<BTreeMap<(NodeId, Lane), Arc<Link>>>,
}

impl Links {
    /// If a call gets no answer, and its lane has received nothing for `patience`, the lane is
    /// closed.
    pub(crate) fn new(node: NodeId, cluster_id: String, patience: Duration, peers: Arc<Peers>) -> Self {
        Self { node, cluster_id, patience, peers, links: Mutex::default() }
    }

    pub(crate) fn peers(&self) -> &Arc<Peers> {
        &self.peers
    }

    pub(crate) fn hello(&self, to: NodeId) -> RaftHello {
        RaftHello { cluster_id: self.cluster_id.clone(), from_node: self.node, to_node: to }
    }

    pub(crate) fn get(&self, to: NodeId, lane: Lane) -> Arc<Link> {
        let make = || {
            let (hello, peers) = (self.hello(to), Arc::clone(&self.peers));
            Arc::new(Link { to, lane, hello, patience: self.patience, peers, state: Mutex::default() })
        };
        Arc::clone(self.links.lock().entry((to, lane)).or_insert_with(make))
    }

    /// Closes all lanes, because the node stops.
    pub(crate) fn close(&self) {
        for link in std::mem::take(&mut *self.links.lock()).into_values() {
            link.break_off(None, "this node is stopping");
        }
    }
}

/// The calling side of a lane: a stream of calls, and a task that receives the answers.
pub(crate) struct Link {
    to: NodeId,
    lane: Lane,
    hello: RaftHello,
    patience: Duration,
    peers: Arc<Peers>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    open: Option<Open>,
    last_id: u64,
    /// Number of streams that were opened. It tells whether a stream that ends is still the current
    /// one.
    stream: u64,
    failures: u32,
    closed_until: Option<Instant>,
    /// When the last frame was received on any stream, and the worst call to the disk of the other node then.
    last_answer: Option<(Instant, Duration)>,
}

struct Open {
    calls: mpsc::UnboundedSender<RaftCall>,
    waiting: BTreeMap<u64, Waiter>,
    /// When the last frame was received.
    heard: Instant,
    task: AbortHandle,
}

impl Link {
    /// Sends a call and waits for its answer until the deadline.
    pub(super) async fn call(self: &Arc<Self>, target: Target, call: Call, deadline: Instant) -> Result<Reply, CallError> {
        self.ask(target, Some(call), deadline).await
    }

    /// Sends an empty call. The other node refuses it, which updates [`Self::last_answer`].
    pub(crate) async fn ping(self: &Arc<Self>, deadline: Instant) {
        let _refused = self.ask(Target { group: 0, replica: 0 }, None, deadline).await;
    }

    /// When the other node last answered on this lane, and the worst call to its disk then.
    pub(crate) fn last_answer(&self) -> Option<(Instant, Duration)> {
        self.state.lock().last_answer
    }

    async fn ask(self: &Arc<Self>, target: Target, call: Option<Call>, deadline: Instant) -> Result<Reply, CallError> {
        let sent = Instant::now();
        let (sender, receiver) = oneshot::channel();
        self.send(target, call, Waiter::SingleCall(sender));
        match tokio::time::timeout_at(deadline, receiver).await {
            Ok(Ok(result)) => result,
            Ok(Err(_)) => Err(CallError::Unreachable("the lane broke".to_owned())),
            Err(_) => {
                self.suspect(sent);
                Err(CallError::TimedOut)
            }
        }
    }

    /// Sends a call of an append session, and returns the id of the call. The answer goes to
    /// `answers`.
    pub(super) fn send_in_session(self: &Arc<Self>, target: Target, call: Call, answers: &mpsc::UnboundedSender<Answer>) -> u64 {
        self.send(target, Some(call), Waiter::Session(answers.clone()))
    }

    fn send(self: &Arc<Self>, target: Target, call: Option<Call>, waiter: Waiter) -> u64 {
        let mut state = self.state.lock();
        state.last_id += 1;
        let id = state.last_id;
        if state.open.is_none() {
            if state.closed_until.is_some_and(|until| Instant::now() < until) {
                drop(state);
                waiter.answer(id, Err(CallError::Unreachable("the lane is closed".to_owned())));
                return id;
            }
            self.open(&mut state);
        }
        if let Some(open) = &mut state.open {
            open.waiting.insert(id, waiter);
            // If this fails, the stream has just ended. Its task then answers all waiting calls
            // with an error.
            let _ended = open.calls.send(RaftCall { id, group: target.group, replica: target.replica, call });
        }
        id
    }

    fn open(self: &Arc<Self>, state: &mut State) {
        let (calls, receiver) = mpsc::unbounded_channel();
        state.stream += 1;
        let stream = state.stream;
        let link = Arc::clone(self);
        let task = quorus_tasks::short("raft-lane", async move {
            let reason = link.exchange(receiver, stream).await;
            link.break_off(Some(stream), &reason);
        });
        state.open = Some(Open { calls, waiting: BTreeMap::new(), heard: Instant::now(), task: task.abort_handle() });
    }

    /// Runs one stream until it ends, and returns the reason.
    async fn exchange(&self, calls: mpsc::UnboundedReceiver<RaftCall>, stream: u64) -> String {
        let address = self.peers.address(self.to).unwrap_or_default();
        let channel = match self.peers.lane(self.to, self.lane) {
            Ok(channel) => channel,
            Err(error) => return error.to_string(),
        };
        let mut client =
            RaftServiceClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX).max_encoding_message_size(MESSAGE_BYTES_MAX);
        let frames = Frames { hello: Some(self.hello.clone()), calls };
        let mut answers = match tokio::time::timeout(OPEN_TIMEOUT, client.exchange(frames)).await {
            Ok(Ok(response)) => response.into_inner(),
            Ok(Err(status)) => {
                // Only an error of the connection has a source. A server that refuses may not be the node that was meant.
                if status.source().is_none() {
                    self.peers.forget(self.to, self.lane);
                    self.peers.note_refusal(self.to, &address, &status);
                }
                return status.to_string();
            }
            Err(_) => return "the lane did not open in time".to_owned(),
        };
        loop {
            let frame = match answers.message().await {
                Ok(Some(frame)) => frame,
                Ok(None) => return "the other node closed the lane".to_owned(),
                Err(status) => return status.to_string(),
            };
            let mut state = self.state.lock();
            if state.stream != stream {
                return "the lane was replaced".to_owned();
            }
            let now = Instant::now();
            state.failures = 0;
            state.last_answer = Some((now, Duration::from_millis(frame.disk_worst_ms.into())));
            let Some(open) = &mut state.open else { return "the lane was closed".to_owned() };
            open.heard = now;
            for reply in frame.replies {
                if let (Some(waiter), Some(result)) = (open.waiting.remove(&reply.id), reply.reply) {
                    let result = match result {
                        Reply::Refused(refused) => Err(CallError::Refused(refused.reason)),
                        answer => Ok(answer),
                    };
                    waiter.answer(reply.id, result);
                }
            }
        }
    }

    /// Returns true if the other node has sent something on this lane in the last `time`.
    pub(super) fn heard_within(&self, time: Duration) -> bool {
        self.state.lock().open.as_ref().is_some_and(|open| open.heard.elapsed() < time)
    }

    /// Called when a call that was sent at `sent` got no answer in time. If nothing was received
    /// since then, and for at least `patience`, the connection is dead and the lane is closed.
    /// Otherwise the other node is only slow.
    pub(super) fn suspect(&self, sent: Instant) {
        let stream = {
            let state = self.state.lock();
            match &state.open {
                Some(open) if open.heard <= sent && open.heard.elapsed() >= self.patience => state.stream,
                _ => return,
            }
        };
        self.peers.forget(self.to, self.lane);
        self.break_off(Some(stream), "the other node did not answer in time");
    }

    /// Closes the current stream, and answers all waiting calls with an error. Does nothing if
    /// `stream` is no longer the current one.
    fn break_off(&self, stream: Option<u64>, reason: &str) {
        let open = {
            let mut state = self.state.lock();
            if stream.is_some_and(|stream| stream != state.stream) {
                return;
            }
            let Some(open) = state.open.take() else { return };
            let backoff = quorus_rules::doubling_pause(BACKOFF_MIN, BACKOFF_MAX, state.failures);
            state.failures += 1;
            state.closed_until = Some(Instant::now() + backoff);
            open
        };
        tracing::debug!(node = self.to, lane = ?self.lane, reason, "lane closed");
        open.task.abort();
        for (id, waiter) in open.waiting {
            waiter.answer(id, Err(CallError::Unreachable(reason.to_owned())));
        }
    }
}

/// Sends the queued calls as frames. The first frame is the greeting.
struct Frames {
    hello: Option<RaftHello>,
    calls: mpsc::UnboundedReceiver<RaftCall>,
}

impl Stream for Frames {
    type Item = ExchangeRequest;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<ExchangeRequest>> {
        if let Some(hello) = self.hello.take() {
            return Poll::Ready(Some(ExchangeRequest { hello: Some(hello), calls: Vec::new() }));
        }
        poll_frame(&mut self.calls, context).map(|calls| calls.map(|calls| ExchangeRequest { hello: None, calls }))
    }
}

/// Takes messages from a queue until the frame is full or the queue is empty. Every frame that a
/// node sends on a lane is made here, so this function also counts them in the metrics.
pub(super) fn poll_frame<T: Message>(queue: &mut mpsc::UnboundedReceiver<T>, context: &mut Context<'_>) -> Poll<Option<Vec<T>>> {
    let mut frame = Vec::new();
    let mut bytes = 0;
    while bytes < FRAME_BYTES {
        match queue.poll_recv(context) {
            Poll::Ready(Some(item)) => {
                bytes += item.encoded_len();
                frame.push(item);
            }
            Poll::Ready(None) if frame.is_empty() => return Poll::Ready(None),
            Poll::Pending if frame.is_empty() => return Poll::Pending,
            Poll::Ready(None) | Poll::Pending => break,
        }
    }
    MESSAGES.increment(1);
    MESSAGE_BYTES.increment(bytes as u64);
    Poll::Ready(Some(frame))
}

#[cfg(test)]
mod tests;
