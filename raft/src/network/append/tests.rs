//! Tests of an append session with a follower that accepts every append.

use std::{future::ready, pin::Pin, sync::Arc, time::Duration};

use futures::{FutureExt, Stream, StreamExt};
use hyper_util::rt::TokioIo;
use openraft::EntryPayload;
use parking_lot::Mutex;
use quorus_proto::peer::{
    ExchangeRequest, ExchangeResponse, InstallSnapshotRequest, InstallSnapshotResponse, RaftAppended, RaftLogId, RaftMatched, RaftReply,
    ReadIndexRequest, ReadIndexResponse, raft_appended,
    raft_call::Call,
    raft_reply::Reply,
    raft_service_server::{RaftService, RaftServiceServer},
};
use tokio::{
    io::DuplexStream,
    sync::mpsc,
    time::{Instant, sleep},
};
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::{
    Request, Response, Status, Streaming,
    transport::{Channel, Endpoint, Server, Uri},
};

use super::{AppendSession, commits::ToldCommits};
use crate::{
    Index, Net, NodeId, Peers,
    network::{Links, link::Target, peers::Lane},
    types::{AppendRequest, RaftEntry, Record, Vote, log_id},
};

/// An append with one entry after `previous` for each item of `awaited`.
fn append(previous: Index, awaited: &[bool], committed: Index) -> AppendRequest {
    let entry = |(index, awaited): (Index, &bool)| {
        let record = Record::new(1, b"x");
        let record = if *awaited { record } else { record.unawaited() };
        RaftEntry { log_id: log_id(1, index), payload: EntryPayload::Normal(record) }
    };
    AppendRequest {
        vote: Vote::new_committed(1, 1),
        prev_log_id: Some(log_id(1, previous)),
        entries: (previous + 1..).zip(awaited).map(entry).collect(),
        leader_commit: Some(log_id(1, committed)),
    }
}

#[test]
fn only_commits_that_nothing_waits_for_may_wait() {
    let mut told = ToldCommits::default();
    let waits = |told: &mut ToldCommits, request: AppendRequest| {
        let waits = told.may_wait(&request);
        if !waits {
            told.sent(&request);
        }
        waits
    };
    assert!(!waits(&mut told, append(5, &[], 4)), "the first append of a session");
    assert!(!waits(&mut told, append(5, &[false], 4)), "an entry");
    assert!(!waits(&mut told, append(6, &[], 5)), "the commit of an entry that another session sent");
    assert!(waits(&mut told, append(6, &[], 6)));
    assert!(!waits(&mut told, append(6, &[true, false], 6)));
    assert!(!waits(&mut told, append(8, &[], 7)), "the commit of an awaited entry");
    assert!(waits(&mut told, append(8, &[], 8)));
    told.all_awaited = true;
    assert!(!waits(&mut told, append(8, &[], 8)));
}

/// The appends that the follower has received: when, the number of entries, and the committed index.
type Received = Arc<Mutex<Vec<(Instant, usize, Index)>>>;

struct Follower {
    received: Received,
    awaits_commits: bool,
}

#[tonic::async_trait]
impl RaftService for Follower {
    type ExchangeStream = Pin<Box<dyn Stream<Item = Result<ExchangeResponse, Status>> + Send>>;

    async fn exchange(&self, request: Request<Streaming<ExchangeRequest>>) -> Result<Response<Self::ExchangeStream>, Status> {
        let (received, awaits_commits) = (Arc::clone(&self.received), self.awaits_commits);
        let answers = request.into_inner().map(move |frame| {
            let mut replies = Vec::new();
            for call in frame?.calls {
                let Some(Call::Append(append)) = call.call else { panic!("not an append") };
                let committed = append.committed.map_or(0, |id| id.index);
                received.lock().push((Instant::now(), append.entries.len(), committed));
                let last = append.previous.map_or(0, |id| id.index) + append.entries.len() as u64;
                let matched = RaftMatched { log_id: Some(RaftLogId { term: 1, index: last }) };
                let appended = RaftAppended { awaits_commits, result: Some(raft_appended::Result::Matched(matched)) };
                replies.push(RaftReply { id: call.id, reply: Some(Reply::Appended(appended)) });
            }
            Ok::<_, Status>(ExchangeResponse { replies, disk_worst_ms: 0 })
        });
        Ok(Response::new(Box::pin(answers)))
    }

    async fn install_snapshot(&self, _: Request<Streaming<InstallSnapshotRequest>>) -> Result<Response<InstallSnapshotResponse>, Status> {
        Err(Status::unimplemented("the tests send no snapshot"))
    }

    async fn read_index(&self, _: Request<ReadIndexRequest>) -> Result<Response<ReadIndexResponse>, Status> {
        Err(Status::unimplemented("the tests read nothing"))
    }
}

/// Connects to the follower in memory.
struct InMemory {
    connections: mpsc::UnboundedSender<DuplexStream>,
}

impl Net for InMemory {
    fn address(&self, _node: NodeId) -> Option<String> {
        Some("follower:1".to_owned())
    }

    fn channel(&self, endpoint: Endpoint) -> Channel {
        let connections = self.connections.clone();
        endpoint.connect_with_connector_lazy(tower::service_fn(move |_: Uri| {
            let (here, there) = tokio::io::duplex(1 << 16);
            connections.send(there).unwrap();
            ready(Ok::<_, std::io::Error>(TokioIo::new(here)))
        }))
    }
}

/// Time after which an append without an answer fails.
const PATIENCE: Duration = Duration::from_secs(1);

type Session = AppendSession<UnboundedReceiverStream<AppendRequest>>;

/// Starts a follower. Returns an append session with it, the sender of the session's appends, and what the follower
/// has received.
fn session(awaits_commits: bool) -> (Session, mpsc::UnboundedSender<AppendRequest>, Received) {
    let (connections, incoming) = mpsc::unbounded_channel();
    let received = Received::default();
    let follower = RaftServiceServer::new(Follower { received: Arc::clone(&received), awaits_commits });
    let incoming = UnboundedReceiverStream::new(incoming).map(Ok::<_, std::io::Error>);
    tokio::spawn(Server::builder().add_service(follower).serve_with_incoming(incoming));

    let links = Links::new(1, "test".to_owned(), PATIENCE, Arc::new(Peers::new(Arc::new(InMemory { connections }))));
    let (appends, requests) = mpsc::unbounded_channel();
    let (requests, target) = (UnboundedReceiverStream::new(requests), Target { group: 1, replica: 2 });
    (
        AppendSession::new(requests, links.get(2, Lane::Append), links.get(2, Lane::Control), target, 1, PATIENCE, Arc::default()),
        appends,
        received,
    )
}

/// Reads the answers. All of them must be good.
fn run(session: Session) {
    tokio::spawn(session.for_each(|answer| {
        answer.unwrap().unwrap();
        ready(())
    }));
}

#[tokio::test(start_paused = true)]
async fn a_commit_is_told_with_the_next_entry_or_a_little_later() {
    let ms = Duration::from_millis;
    let (session, appends, received) = session(false);
    run(session);
    appends.send(append(4, &[false], 4)).unwrap();
    sleep(ms(1)).await;
    appends.send(append(5, &[], 5)).unwrap();
    sleep(ms(5)).await;
    appends.send(append(5, &[false], 5)).unwrap();
    sleep(ms(1)).await;
    let began = Instant::now();
    appends.send(append(6, &[], 6)).unwrap();
    sleep(ms(100)).await;
    let received = received.lock();
    assert_eq!(received.iter().map(|(_, entries, committed)| (*entries, *committed)).collect::<Vec<_>>(), [(1, 4), (1, 5), (0, 6)]);
    let late = received[2].0 - began;
    assert!((20..25).contains(&late.as_millis()), "{late:?}");
}

#[tokio::test(start_paused = true)]
async fn a_follower_that_awaits_commits_is_told_at_once() {
    let (session, appends, received) = session(true);
    run(session);
    appends.send(append(4, &[false], 4)).unwrap();
    // The session has no answer yet, so it does not know that the follower waits.
    appends.send(append(5, &[], 5)).unwrap();
    sleep(Duration::from_millis(5)).await;
    appends.send(append(5, &[false], 5)).unwrap();
    sleep(Duration::from_millis(5)).await;
    appends.send(append(6, &[], 6)).unwrap();
    sleep(Duration::from_millis(5)).await;
    let received: Vec<_> = received.lock().iter().map(|(_, entries, committed)| (*entries, *committed)).collect();
    assert_eq!(received, [(1, 4), (0, 5), (1, 5), (0, 6)]);
}

#[tokio::test(start_paused = true)]
async fn an_answer_that_is_read_too_late_does_not_count_for_later_appends() {
    for entries in [&[][..], &[false]] {
        let (mut session, appends, received) = session(false);
        appends.send(append(4, &[false], 4)).unwrap();
        assert!(session.next().now_or_never().is_none());
        // The session does not run while the answer arrives, as if the process were stopped.
        sleep(2 * PATIENCE).await;
        assert_eq!(received.lock().len(), 1);
        // openraft would also count the answer for an append without entries.
        appends.send(append(5, entries, 5)).unwrap();
        let answer = session.next().await.unwrap();
        assert_eq!(answer.is_ok(), !entries.is_empty(), "{answer:?}");
        assert_eq!(session.next().await.is_some(), !entries.is_empty());
    }
}

#[tokio::test(start_paused = true)]
async fn entries_that_do_not_follow_the_previous_one_are_not_sent() {
    for purged in [0, 1] {
        let (mut session, appends, received) = session(false);
        let mut request = append(4, &[false; 3], 4);
        request.entries.remove(purged);
        appends.send(request).unwrap();
        assert!(session.next().await.unwrap().is_err());
        assert!(session.next().await.is_none() && received.lock().is_empty());
    }
}
