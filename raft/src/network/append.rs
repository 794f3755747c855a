//! Sends appends to one replica without waiting for each answer.

mod commits;

use std::{
    collections::VecDeque,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use futures::{Stream, StreamExt};
use openraft::{errors::RPCError, raft::AppendResult};
use quorus_proto::peer::{raft_call::Call, raft_reply::Reply};
use tokio::{
    sync::mpsc,
    time::{Instant, Sleep},
};

use self::commits::{HOLD_MAX, ToldCommits};
use super::{
    client::rpc_error,
    convert,
    link::{Answer, CallError, Link, Target},
};
use crate::{
    group::early_purge::ReplicatedBefore,
    types::{AppendRequest, Types},
};

/// Maximum number of unanswered appends to one replica of one group.
const WINDOW_CALLS: usize = 64;

/// Approximate limit for the bytes of all unanswered appends to one replica. The HTTP/2 window of
/// the connection is larger.
const WINDOW_BYTES: usize = 4 << 20;

/// The longest time that a follower with a slow disk may take for an append. If a lost packet blocks the connection, a new one
/// is opened after this time.
const SLOW_MAX: Duration = Duration::from_secs(2);

/// Sends openraft's append requests as fast as the window allows, and yields the answers in the
/// order of the requests.
///
/// It polls the requests itself instead of giving them to a task, because openraft reuses the
/// source of the requests as soon as this stream is dropped.
pub(super) struct AppendSession<S> {
    requests: S,
    exhausted: bool,
    link: Arc<Link>,
    /// The lane for heartbeats to the same node.
    control: Arc<Link>,
    target: Target,
    session: u64,
    patience: Duration,
    replicated: Arc<ReplicatedBefore>,
    answers_in: mpsc::UnboundedSender<Answer>,
    answers: mpsc::UnboundedReceiver<Answer>,
    unanswered: VecDeque<UnansweredAppend>,
    bytes: usize,
    deadline: Pin<Box<Sleep>>,
    told: ToldCommits,
    /// An append without entries that is held back until `hold_until`, see [`commits`].
    held: Option<AppendRequest>,
    hold_until: Pin<Box<Sleep>>,
    ended: bool,
}

struct UnansweredAppend {
    id: u64,
    bytes: usize,
    has_entries: bool,
    sent: Instant,
}

impl<S> AppendSession<S> {
    /// Every append must be answered within `patience`, or within [`SLOW_MAX`] if the node answers on the lane `control`.
    pub(super) fn new(
        requests: S,
        link: Arc<Link>,
        control: Arc<Link>,
        target: Target,
        session: u64,
        patience: Duration,
        replicated: Arc<ReplicatedBefore>,
    ) -> Self {
        let (answers_in, answers) = mpsc::unbounded_channel();
        Self {
            requests,
            exhausted: false,
            link,
            control,
            target,
            session,
            patience,
            replicated,
            answers_in,
            answers,
            unanswered: VecDeque::new(),
            bytes: 0,
            deadline: Box::pin(tokio::time::sleep(patience)),
            told: ToldCommits::default(),
            held: None,
            hold_until: Box::pin(tokio::time::sleep(HOLD_MAX)),
            ended: false,
        }
    }

    fn hold(&mut self, request: AppendRequest) {
        if self.held.is_none() {
            self.hold_until.as_mut().reset(Instant::now() + HOLD_MAX);
        }
        self.held = Some(request);
    }

    /// Sends the request that is held back, if its time is over or nothing else will be sent, or if the
    /// follower needs it now.
    fn send_held(&mut self, context: &mut Context<'_>) {
        let (told, exhausted, hold_until) = (&self.told, self.exhausted, &mut self.hold_until);
        let due = self.held.take_if(|held| exhausted || !told.may_wait(held) || hold_until.as_mut().poll(context).is_ready());
        if let Some(request) = due {
            self.send(&request);
        }
    }

    fn send(&mut self, request: &AppendRequest) {
        // This request tells the follower at least as much as the one that is held back.
        self.held = None;
        self.told.sent(request);
        let append = convert::append_to_proto(request, self.session, self.replicated.get());
        let bytes = append.entries.iter().map(bytes::Bytes::len).sum();
        let id = self.link.send_in_session(self.target, Call::Append(append), &self.answers_in);
        let sent = Instant::now();
        if self.unanswered.is_empty() {
            self.deadline.as_mut().reset(sent + self.patience);
        }
        self.bytes += bytes;
        self.unanswered.push_back(UnansweredAppend { id, bytes, has_entries: !request.entries.is_empty(), sent });
    }

    fn take(&mut self, (id, result): Answer) -> Result<AppendResult<Types>, RPCError<Types>> {
        let answered = self.unanswered.pop_front();
        if let Some(answered) = &answered {
            self.bytes -= answered.bytes;
        }
        if let Some(next) = self.unanswered.front() {
            self.deadline.as_mut().reset(next.sent + self.patience);
        }
        // openraft takes this answer also for one to later appends without entries. If the answer is late, the
        // follower's lease may have ended since then, and another replica may lead. So the answer could confirm a read that
        // misses what the other leader has committed.
        let counts_for_later = self.held.is_some() || self.unanswered.iter().any(|later| !later.has_entries);
        let is_late = answered.as_ref().is_some_and(|answered| answered.sent.elapsed() > self.patience) && counts_for_later;
        let result = match result {
            Ok(_) if is_late => Err(CallError::TimedOut),
            Ok(Reply::Appended(appended)) if answered.is_some_and(|answered| answered.id == id) => {
                self.told.all_awaited = appended.awaits_commits;
                convert::appended_from_proto(&appended).ok_or_else(|| CallError::Refused("a malformed answer".to_owned()))
            }
            Ok(_) => Err(CallError::Refused("the answer does not belong to the call".to_owned())),
            Err(error) => Err(error),
        };
        self.ended = !matches!(result, Ok(Ok(_)));
        result.map_err(|error| rpc_error(&error))
    }
}

impl<S: Stream<Item = AppendRequest> + Unpin> Stream for AppendSession<S> {
    type Item = Result<AppendResult<Types>, RPCError<Types>>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let this = &mut *self;
        if this.ended {
            return Poll::Ready(None);
        }
        while !this.exhausted && this.unanswered.len() < WINDOW_CALLS && this.bytes < WINDOW_BYTES {
            match this.requests.poll_next_unpin(context) {
                Poll::Ready(Some(request)) if !is_continuous(&request) => {
                    tracing::warn!(group = this.target.group, "an append is not sent, because its entries don't follow the previous one");
                    this.ended = true;
                    return Poll::Ready(Some(Err(rpc_error(&CallError::Refused("entries are missing".to_owned())))));
                }
                Poll::Ready(Some(request)) if this.told.may_wait(&request) => this.hold(request),
                Poll::Ready(Some(request)) => this.send(&request),
                Poll::Ready(None) => this.exhausted = true,
                Poll::Pending => break,
            }
        }
        this.send_held(context);
        if let Poll::Ready(Some(answer)) = this.answers.poll_recv(context) {
            return Poll::Ready(Some(this.take(answer)));
        }
        match this.unanswered.front() {
            None if this.exhausted => Poll::Ready(None),
            None => Poll::Pending,
            Some(oldest) => {
                let sent = oldest.sent;
                while this.deadline.as_mut().poll(context).is_ready() {
                    // The follower answers after its fsync. If its disk is slow, it would get the same entries again and
                    // again, and never acknowledge them in time.
                    if sent.elapsed() >= SLOW_MAX || !this.control.heard_within(this.patience) {
                        break;
                    }
                    this.deadline.as_mut().reset(Instant::now() + this.patience / 4);
                }
                if !this.deadline.is_elapsed() {
                    return Poll::Pending;
                }
                this.ended = true;
                this.link.suspect(sent);
                Poll::Ready(Some(Err(rpc_error(&CallError::TimedOut))))
            }
        }
    }
}

/// True if the entries of an append have the indexes after its previous entry. They travel without indexes, and the follower
/// numbers them from there. A read of the log leaves out purged entries, and openraft 0.10.2 checks that only in debug builds.
fn is_continuous(request: &AppendRequest) -> bool {
    let first = request.prev_log_id.map_or(0, |previous| previous.index + 1);
    request.entries.iter().zip(first..).all(|(entry, index)| entry.log_id.index == index)
}

#[cfg(test)]
mod tests;
