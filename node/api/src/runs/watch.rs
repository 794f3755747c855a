//! Streams the history of a run: first the recorded events, then new ones, until the run ends.
//! Served from this node's own replica. If the node falls behind the others, the stream fails, and the client goes on elsewhere.

use std::{sync::Arc, time::Duration};

use futures::Stream;
use quorus_engine::RunUid;
use quorus_node_request::{
    admission::Permit,
    wire::{SizeLimit, errors, errors::reason, history_event, to_proto, value_location::run_name},
};
use quorus_node_service::ServiceContext;
use quorus_proto::v1;
use quorus_raft::{AwaitedCommits, GroupId};
use tonic::{Code, Status};

use super::{captions, run_view, write_only};

/// Maximum number of events in one message.
const EVENTS_MAX: usize = 500;
/// A watch with `keep_alive` gets an empty part after this time without one. Proxies commonly close a stream after 30 to 60 s.
const QUIET_MAX: Duration = Duration::from_secs(20);

/// The registration and the permit of a watch. Dropping it ends the watch, no matter how its call ends.
pub(super) struct Watching {
    context: Arc<ServiceContext>,
    uid: RunUid,
    receiver: Option<tokio::sync::watch::Receiver<u64>>,
    /// `None` if the watcher only waits for the end of the run. Replicas learn of that at once, unless the run is watched
    /// on the leader, too.
    _commits: Option<AwaitedCommits>,
    _permit: Permit,
}

impl Watching {
    /// Begins to watch for the events from `first` on, and for the end of the run.
    pub(super) fn new(context: Arc<ServiceContext>, shard: GroupId, uid: RunUid, first: u64, permit: Permit) -> Self {
        let receiver = Some(context.changes.watch(uid, first));
        let commits = if first < u64::MAX { context.host.group_of(shard).map(|group| group.await_commits()) } else { None };
        Self { context, uid, receiver, _commits: commits, _permit: permit }
    }

    /// Waits for a change after which the history has this event, or the run may have ended. `None` if no more changes come
    /// to this node, or only late.
    pub(super) async fn reached(&mut self, sequence: u64) -> Option<()> {
        let receiver = self.receiver.as_mut()?;
        loop {
            tokio::select! {
                biased;
                changed = receiver.changed() => changed.ok()?,
                () = self.context.admission.until_behind() => return None,
            }
            if *receiver.borrow() >= sequence {
                return Some(());
            }
        }
    }
}

impl Drop for Watching {
    fn drop(&mut self) {
        self.receiver.take();
        self.context.changes.unwatch(self.uid);
    }
}

/// Watches a run. The caller has brought this node's replica up to date; `as_of` is the time of the state, if the
/// client accepted an older one.
pub(crate) fn watch(
    context: Arc<ServiceContext>,
    shard: GroupId,
    message: v1::WatchRunRequest,
    as_of: Option<prost_types::Timestamp>,
    size_limit: SizeLimit,
    permit: Permit,
) -> Result<impl Stream<Item = Result<v1::WatchRunResponse, Status>> + Send + 'static, Status> {
    let store = context.store(shard);
    let current = store.current_uid(&message.namespace, &message.run_id).map_err(|error| errors::internal(&error))?;
    let uid = current.ok_or_else(|| errors::run_not_found(&message.namespace, &message.run_id))?;
    if !message.run_uid.is_empty() && message.run_uid != uid.to_string() {
        let message = "another run has this id now; the one that was watched has ended";
        return Err(errors::status(Code::FailedPrecondition, reason::RUN_ENDED, message));
    }
    let (next, wants_whole) = (message.from_sequence.max(1), message.whole_run);
    let keeps_alive = message.keep_alive;
    let watching = Watching::new(context, shard, uid, next, permit);
    let stream = futures::stream::try_unfold(
        (watching, store, next, false, true),
        move |(mut watching, store, mut next, ended, first)| async move {
            if ended {
                return Ok(None);
            }
            let quiet_until = tokio::time::Instant::now() + QUIET_MAX;
            loop {
                if let Some(receiver) = &mut watching.receiver {
                    // Mark the current value as seen before reading, so that events after the read
                    // wake this stream.
                    receiver.borrow_and_update();
                }
                let events = match next {
                    // The client only waits for the end of the run. No event has this sequence.
                    u64::MAX => Vec::new(),
                    _ => store.history_within(uid, next, EVENTS_MAX, size_limit.bytes()).map_err(|error| errors::internal(&error))?,
                };
                let summary = store.run_summary(uid).map_err(|error| errors::internal(&error))?;
                let summary = summary.ok_or_else(|| match watching.context.group_of(shard) {
                    Some(_) => errors::status(Code::NotFound, reason::RUN_NOT_FOUND, "the run was deleted"),
                    // The shard has left this node, or its replica has missed a split.
                    None => errors::no_leader(shard),
                })?;
                let mut run = to_proto::run_summary(shard, &summary.info, &summary.head);
                size_limit.half().run(&mut run);
                let mut wire: Vec<_> = events.iter().map(|(sequence, event)| history_event::event(*sequence, event)).collect();
                write_only::hide(&watching.context.plans, &store, &events, &mut wire);
                captions::add_to_events(&watching.context.plans, &store, uid, &events, &mut wire);
                size_limit.beside(&run).page(&mut wire, |_| run_name(&run.namespace, &run.run_id, &run.run_uid));
                let last = wire.last().map(|event| event.sequence);
                // The summary may be newer than the page. The stream ends only after the last event
                // was sent.
                let is_over = summary.head.status.is_final();
                let ended = is_over && last.unwrap_or(next - 1) >= summary.head.seq;
                if !wire.is_empty() || ended || first {
                    next = last.map_or(next, |last| last + 1);
                    // A client stops reading when it sees that the run has ended. So the ended run is sent only with
                    // its last event.
                    let run = (ended || !is_over).then_some(run);
                    // Beside events there may be no room for the whole run.
                    let shows_whole = wants_whole && ended && wire.is_empty();
                    let whole = if shows_whole { run_view::read_uid(&watching.context, shard, uid, size_limit)? } else { None };
                    // A repair may have reopened the run since its end was read above.
                    let whole = whole.filter(|whole| whole.sequence == summary.head.seq);
                    let (whole_run, run) = (whole.is_some(), whole.or(run));
                    let response = v1::WatchRunResponse { events: wire, run, as_of: as_of.filter(|_| first), whole_run };
                    return Ok(Some((response, (watching, store, next, ended, false))));
                }
                let reached = watching.reached(next);
                match if keeps_alive { tokio::time::timeout_at(quiet_until, reached).await } else { Ok(reached.await) } {
                    Ok(Some(())) => {}
                    Ok(None) => return Err(errors::behind()),
                    Err(_) => return Ok(Some((v1::WatchRunResponse::default(), (watching, store, next, false, false)))),
                }
            }
        },
    );
    Ok(stream)
}
