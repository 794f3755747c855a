//! Sends and receives snapshots. Each snapshot has its own stream, and only a few are transferred
//! at the same time.
//!
//! The end of a stream does not prove that the snapshot is complete. If the sender dies or gives
//! up, its stream is reset, but the HTTP library reports a normal end to the receiver (hyper,
//! `body/incoming.rs`: a reset with CANCEL ends the body without an error). Therefore the last
//! message is a seal with the number, length and digest of the chunks. A snapshot without a
//! matching seal is not installed.
//!
//! A transfer may take any time, as long as the receiver accepts data. If it breaks, openraft asks
//! for another one. The sender then asks the receiver how much has arrived, and sends the rest. The
//! seal still covers all chunks.

use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

use futures::{Stream, StreamExt as _, stream};
use openraft::type_config::async_runtime::watch::WatchReceiver;
use quorus_proto::peer::{
    InstallSnapshotRequest, InstallSnapshotResponse, RaftSnapshotEnd, RaftSnapshotHeader, install_snapshot_request::Part,
    raft_service_client::RaftServiceClient,
};
use tokio::{
    sync::watch,
    time::{Instant, timeout, timeout_at},
};
use tonic::{Code, Status, Streaming, transport::Channel};

use super::{
    MESSAGE_BYTES_MAX,
    client::ClientFactory,
    link::{CallError, Target},
    sending::Sending,
};
use crate::{
    GroupId, NodeId,
    disk::{Batch, Durability},
    group::{GroupInner, split},
    store::{Arrival, Position, Progress, SnapshotData, StoreError, Transfer, codec, shards::Shards},
    types::{Snapshot, SnapshotMeta, Vote},
};

fn unreachable(reason: &dyn std::fmt::Display) -> CallError {
    CallError::Unreachable(reason.to_string())
}

/// Counts a transfer when it ends, even if it is aborted because this replica is not the leader any more.
struct Counted {
    group: GroupId,
    outcome: &'static str,
}

impl Drop for Counted {
    fn drop(&mut self) {
        metrics::counter!("quorus_raft_snapshots_total", "group" => self.group.to_string(), "outcome" => self.outcome).increment(1);
    }
}

/// Sends a snapshot. Returns the vote of the other replica after it has installed the snapshot.
pub(super) async fn send(factory: &ClientFactory, node: NodeId, target: Target, vote: Vote, snapshot: Snapshot) -> Result<Vote, CallError> {
    let SnapshotData::View(outgoing) = snapshot.snapshot else {
        return Err(CallError::Refused("a staged snapshot can't be sent".to_owned()));
    };
    let patience = factory.options.snapshot_timeout;
    // After a long wait openraft must ask for a newer snapshot, because the log goes on.
    let _permit = factory.sending.permit(patience).await.ok_or(CallError::TimedOut)?;
    let header = RaftSnapshotHeader {
        hello: Some(factory.links.hello(node)),
        group: target.group,
        replica: target.replica,
        vote: Some(codec::vote_to_proto(&vote)),
        last: snapshot.meta.last_log_id.as_ref().map(codec::log_id_to_proto),
        membership: Some(codec::stored_membership_to_proto(&snapshot.meta.last_membership)),
        snapshot: outgoing.id(),
        asks: false,
        left_out: None,
        shards_end: outgoing.shards().end,
        split: outgoing.shards().split.as_ref().map(codec::log_id_to_proto),
    };
    // A connection that was kept from an earlier try may lead to another node.
    let channel = factory.links.peers().dial(node).map_err(|error| unreachable(&error))?;
    let mut client = RaftServiceClient::new(channel).max_encoding_message_size(MESSAGE_BYTES_MAX);
    let start = outgoing.start();
    let transfer = Transfer::new(outgoing, target.replica);
    let arrived = if transfer.has_begun() { ask(&mut client, header.clone(), patience).await? } else { None };
    let position = arrived.map_or(start, |arrived| transfer.resume(&arrived));
    let left_out = Some(position.seal()).filter(|seal| seal.chunks > 0);
    let skipped = left_out.as_ref().map_or(0, |seal| seal.bytes);
    // Only a connection takes parts. Tries that don't reach the node would fill the log while it is down.
    let (group, replica, meta) = (target.group, target.replica, snapshot.meta);
    let reached = Arc::new(OnceLock::new());
    let (announced, broke) = (Arc::clone(&reached), |reason: &str| {
        if reached.get().is_some() {
            factory.sending.broke(group, node, reason);
        }
    });
    let announce = move |request: &InstallSnapshotRequest| {
        if matches!(request.part, Some(Part::Header(_))) {
            announced.get_or_init(|| ());
            tracing::info!(group, replica, node, %meta, skipped, "sending a snapshot");
        }
    };

    let (offered, accepted) = watch::channel(Some(Instant::now()));
    let next = Next::Header(Box::new(RaftSnapshotHeader { left_out, ..header }));
    let parts = Parts { next, position, progress: Progress::of(&transfer), sending: Arc::clone(&factory.sending), offered };
    let mut counted = Counted { group: target.group, outcome: "broken" };
    let response = tokio::select! {
        biased;
        response = client.install_snapshot(parts.into_stream().inspect(announce)) => response,
        () = nothing_accepted(accepted, patience) => {
            broke("the node accepts no data");
            return Err(CallError::TimedOut);
        }
    };
    let response = match response {
        Ok(response) => response.into_inner(),
        Err(status) => {
            // These codes mean that the other node has received nothing: it is receiving other snapshots, or has not
            // opened the replica yet.
            if matches!(status.code(), Code::ResourceExhausted | Code::NotFound | Code::FailedPrecondition) {
                counted.outcome = "refused";
            } else {
                broke(status.message());
            }
            return Err(unreachable(&status));
        }
    };
    counted.outcome = "installed";
    transfer.installed();
    factory.sending.installed(group, node);
    codec::vote_from_proto(response.vote.as_ref()).map_err(|error| CallError::Refused(error.to_string()))
}

/// Asks which chunks of the snapshot have arrived. `None` if the other node is too old to tell.
async fn ask(
    client: &mut RaftServiceClient<Channel>,
    header: RaftSnapshotHeader,
    patience: Duration,
) -> Result<Option<RaftSnapshotEnd>, CallError> {
    let header = RaftSnapshotHeader { asks: true, ..header };
    let question = stream::iter([InstallSnapshotRequest { part: Some(Part::Header(header)) }]);
    match timeout(patience, client.install_snapshot(question)).await {
        Ok(Ok(response)) => Ok(response.into_inner().arrived),
        // The answer of an older node to a snapshot without an end.
        Ok(Err(status)) if status.code() == Code::Aborted => Ok(None),
        Ok(Err(status)) => Err(unreachable(&status)),
        Err(_) => Err(CallError::TimedOut),
    }
}

/// Returns when the receiver has accepted nothing for this time. `offered` holds the time at which
/// the last message was offered to it, or `None` if it is not the receiver that is awaited.
async fn nothing_accepted(mut offered: watch::Receiver<Option<Instant>>, patience: Duration) {
    loop {
        let since = *offered.borrow_and_update();
        let changed = match since {
            None => offered.changed().await,
            Some(since) => match timeout_at(since + patience, offered.changed()).await {
                Ok(changed) => changed,
                Err(_) => return,
            },
        };
        if changed.is_err() {
            // Everything was sent, and the receiver installs it. If its node dies, the connection's
            // keep-alive notices it.
            return std::future::pending().await;
        }
    }
}

/// The messages of a snapshot: the header, the chunks and the seal. Each chunk is read from disk
/// when it is sent.
struct Parts {
    next: Next,
    position: Position,
    progress: Progress,
    sending: Arc<Sending>,
    /// See [`nothing_accepted`].
    offered: watch::Sender<Option<Instant>>,
}

enum Next {
    Header(Box<RaftSnapshotHeader>),
    Chunk,
    Nothing,
}

impl Parts {
    fn into_stream(self) -> impl Stream<Item = InstallSnapshotRequest> + Send + 'static {
        stream::unfold(self, |mut parts| async move {
            let part = parts.next().await?;
            Some((InstallSnapshotRequest { part: Some(part) }, parts))
        })
    }

    /// Called when the connection has room for another message.
    async fn next(&mut self) -> Option<Part> {
        self.offered.send_replace(None);
        let part = match std::mem::replace(&mut self.next, Next::Nothing) {
            Next::Header(header) => Part::Header(*header),
            Next::Chunk => match self.position.next_chunk() {
                Ok(Some(chunk)) => {
                    self.sending.pace(chunk.len()).await;
                    self.progress.passed(&self.position);
                    Part::Chunk(chunk)
                }
                Ok(None) => return Some(Part::End(self.position.seal())),
                Err(error) => {
                    tracing::error!(%error, "cannot read the state for a snapshot");
                    self.progress.unreadable();
                    return None;
                }
            },
            Next::Nothing => return None,
        };
        self.next = Next::Chunk;
        self.offered.send_replace(Some(Instant::now()));
        Some(part)
    }
}

/// Prepares the staging area for the chunks that follow the header.
fn begin(group: &GroupInner, header: &RaftSnapshotHeader) -> Result<Arrival, Status> {
    match &header.left_out {
        Some(left_out) => {
            let arrival = group.state().receive_rest(header.snapshot, left_out);
            arrival.ok_or_else(|| Status::failed_precondition("the chunks that are left out have not arrived here"))
        }
        None => group.state().receive(header.snapshot).map_err(|error| failed(&error))?.ok_or_else(busy),
    }
}

fn busy() -> Status {
    Status::resource_exhausted("this node receives as many snapshots as it can")
}

fn failed(error: &StoreError) -> Status {
    Status::internal(error.to_string())
}

/// Receives the chunks and the seal that follow the header, and installs the snapshot if the seal
/// matches. If the header only asks, returns what has arrived of the snapshot.
pub(super) async fn receive(
    group: &Arc<GroupInner>,
    header: RaftSnapshotHeader,
    mut parts: Streaming<InstallSnapshotRequest>,
) -> Result<InstallSnapshotResponse, Status> {
    if header.asks {
        let arrived = group.state().staged(header.snapshot).ok_or_else(busy)?;
        return Ok(InstallSnapshotResponse { vote: None, arrived: Some(arrived) });
    }
    let malformed = |error: codec::Malformed| Status::invalid_argument(error.to_string());
    let vote = codec::vote_from_proto(header.vote.as_ref()).map_err(malformed)?;
    let last_membership = match &header.membership {
        Some(membership) => codec::stored_membership_from_proto(membership).map_err(malformed)?,
        None => return Err(Status::invalid_argument("no membership")),
    };
    let meta = SnapshotMeta { last_log_id: header.last.as_ref().map(codec::log_id_from_proto), last_membership };

    let _permit = Arc::clone(&group.host().receiving).try_acquire_owned().map_err(|_| busy())?;
    let mut arrival = begin(group, &header)?;
    let patience = group.host().options().snapshot_timeout;
    loop {
        // Without a limit, a sender that lost its power could block the staging area for long.
        let silent = |_| Status::deadline_exceeded("the sender of the snapshot is silent");
        let message = tokio::select! {
            biased;
            () = group.stop.cancelled() => return Err(Status::unavailable("the group was stopped")),
            message = timeout(patience, parts.message()) => message.map_err(silent)??,
        };
        match message.map(|message| message.part) {
            Some(Some(Part::Chunk(chunk))) => group.state().stage(&mut arrival, chunk).await.map_err(|error| failed(&error))?,
            Some(Some(Part::End(sent))) if arrival.contents().is_sealed_by(&sent) => break,
            Some(Some(Part::End(sent))) => {
                // One of the chunks is wrong, so the next transfer must not continue after them.
                return Err(Status::data_loss(format!("{sent:?} was sent, {:?} arrived", arrival.close().seal())));
            }
            Some(_) => return Err(Status::invalid_argument("not a chunk")),
            None => return Err(Status::aborted("the snapshot was cut off")),
        }
    }
    let raft = group.raft().ok_or_else(|| Status::unavailable("the group is not running"))?;
    let shards = Shards { end: header.shards_end.max(group.id() + 1), split: header.split.as_ref().map(codec::log_id_from_proto) };
    if let Some(split) = shards.split.filter(|_| shards.end < group.state().shards().borrow().stored.end) {
        split::apply_if_logged(group, &raft, vote, split).await.map_err(Status::unavailable)?;
    }
    arrival.shards = Some(shards);
    tracing::info!(group = group.id(), %meta, "installing a snapshot");
    let committed = raft.data_metrics().borrow_watched().local_committed;
    let is_newer = meta.last_log_id > committed;
    let snapshot = openraft::Snapshot { meta, snapshot: SnapshotData::Staged(arrival) };
    let response = raft.install_full_snapshot(vote, snapshot).await.map_err(|error| Status::unavailable(error.to_string()))?;
    // openraft does not install a snapshot if all of its entries are known to be committed here, or if
    // a deposed leader sent it.
    if response.vote == vote && is_newer {
        group.clear_difference(&raft);
    }
    // In the first case, openraft answers before these entries are on disk. But the leader takes the answer for a promise.
    let synced = group.host().writer().write(Batch::new(), Durability::Synced).await;
    synced.map_err(|error| Status::unavailable(error.to_string()))?;
    Ok(InstallSnapshotResponse { vote: Some(codec::vote_to_proto(&response.vote)), arrived: None })
}
