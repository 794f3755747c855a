//! Brings replicas up to date before they are read, and finds the run that a request is about.

use std::time::Duration;

use futures::future::{join_all, try_join_all};
use quorus_engine::{Millis, RunUid};
use quorus_node_request::wire::{RequestContext, errors, limits, to_proto};
use quorus_node_state::store::ShardStore;
use quorus_proto::v1;
use quorus_raft::{Group, GroupId, ReadError};
use tokio::time::{Instant, timeout, timeout_at};
use tonic::{Code, Status};

use crate::{ServiceContext, route::other_nodes};

/// Pause before a read barrier that has failed is tried again.
const ASK_AGAIN: Duration = Duration::from_millis(25);

/// How long a read that promises no freshness waits for a replica.
const APPLY_KNOWN_MAX: Duration = Duration::from_millis(500);

/// Whether a run is active.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RunPresence {
    /// The run has not ended.
    Active,
    /// The run has ended.
    Ended,
    /// There is no such run.
    Missing,
}

/// Returns true if the current run with this id has ended, or if there is none.
pub async fn has_ended(context: &ServiceContext, request_context: &RequestContext, namespace: &str, run_id: &str) -> Result<bool, Status> {
    Ok(presence(context, request_context, (namespace, run_id), "").await? != RunPresence::Active)
}

/// Returns whether a run is active. Without a uid, this is about the current run with the id.
pub(crate) async fn presence(
    context: &ServiceContext,
    request_context: &RequestContext,
    (namespace, run_id): (&str, &str),
    run_uid: &str,
) -> Result<RunPresence, Status> {
    Ok(match find_run(context, request_context, (namespace, run_id), run_uid).await? {
        Some((_, true)) => RunPresence::Ended,
        Some((_, false)) => RunPresence::Active,
        None => RunPresence::Missing,
    })
}

/// The uid of a run, and whether it has ended. Without a uid, this is about the current run with the id.
pub(crate) async fn find_run(
    context: &ServiceContext,
    request_context: &RequestContext,
    (namespace, run_id): (&str, &str),
    run_uid: &str,
) -> Result<Option<(String, bool)>, Status> {
    Ok(read_run(context, request_context, (namespace, run_id), run_uid).await?.map(|run| (run.run_uid, run.ended_at.is_some())))
}

/// The uid, the status, the times, the output and the failure of a run. Without a uid, this is about the current run with the id.
pub async fn read_run(
    context: &ServiceContext,
    request_context: &RequestContext,
    (namespace, run_id): (&str, &str),
    run_uid: &str,
) -> Result<Option<v1::Run>, Status> {
    let missing = |status: Status| if status.code() == Code::NotFound { Ok(None) } else { Err(status) };
    let _permit = context.admission.read()?;
    let (shard, group) = context.shard_of(namespace, run_id)?;
    let Some(group) = group else {
        let (namespace, run_id, run_uid) = (namespace.to_owned(), run_id.to_owned(), run_uid.to_owned());
        let message = v1::GetRunRequest { namespace, run_id, run_uid, ..v1::GetRunRequest::default() };
        let ask = |channel, mut request: tonic::Request<_>| async {
            request.metadata_mut().insert(quorus_proto::MAX_MESSAGE_METADATA, limits::MESSAGE_BYTES_MAX.into());
            other_nodes::runs(channel).get_run(request).await
        };
        return context.relay(shard, request_context, &message, ask).await.map(|answer| answer.into_inner().run).or_else(missing);
    };
    read_barrier(&group, request_context).await?;
    let store = context.store(shard);
    let uid = match uid_of(&store, namespace, run_id, run_uid) {
        Ok(uid) => uid,
        Err(status) => return missing(status),
    };
    Ok(store.run_head(uid).map_err(|error| errors::internal(&error))?.map(|head| v1::Run {
        run_uid: uid.to_string(),
        status: to_proto::run_status(head.status).into(),
        started_at: Some(to_proto::time(head.started_at)),
        ended_at: head.ended_at.map(to_proto::time),
        output: head.output.as_ref().map(to_proto::payload),
        failure: head.failure.as_ref().map(to_proto::failure),
        ..v1::Run::default()
    }))
}

/// The uid of the run that a request means: the given uid, or else that of the newest run with this
/// id.
pub fn uid_of(store: &ShardStore, namespace: &str, run_id: &str, run_uid: &str) -> Result<RunUid, Status> {
    let not_found = || errors::run_not_found(namespace, run_id);
    if run_uid.is_empty() {
        return store.current_uid(namespace, run_id).map_err(|error| errors::internal(&error))?.ok_or_else(not_found);
    }
    let uid = RunUid(u128::from_str_radix(run_uid, 16).map_err(|_| errors::invalid_field("run_uid", "is not a uid"))?);
    let info = store.info_without_input(uid).map_err(|error| errors::internal(&error))?;
    let named = info.is_some_and(|info| info.namespace == namespace && info.run_id == run_id);
    if named { Ok(uid) } else { Err(not_found()) }
}

/// Waits until this node's replica has applied everything that was committed before the call.
pub async fn read_barrier(group: &Group, request_context: &RequestContext) -> Result<(), Status> {
    until_confirmed(group, request_context, move || group.read_barrier()).await.map(drop)
}

/// Waits until this node's replica is as fresh as the caller wants it. Without `max_staleness`, this
/// is a read barrier. With it, the leader is asked only if the replica may be older, and the result is
/// the time before which everything that was committed is there.
pub async fn read_fresh(
    context: &ServiceContext,
    group: &Group,
    request_context: &RequestContext,
    max_staleness: Option<prost_types::Duration>,
) -> Result<Option<prost_types::Timestamp>, Status> {
    let Some(max_staleness) = max_staleness else {
        read_barrier(group, request_context).await?;
        return Ok(None);
    };
    let max_staleness = Duration::try_from(max_staleness).map_err(|_| errors::invalid_field("max_staleness", "is negative"))?;
    let age = until_confirmed(group, request_context, move || group.read_within(max_staleness)).await?;
    // The age is rounded up to whole milliseconds, so that the time is never too late.
    let age = Millis(u64::try_from(age.as_millis()).unwrap_or(u64::MAX).saturating_add(1));
    Ok(Some(to_proto::time(context.clock.now().minus(age))))
}

/// Like [`read_fresh`], for all of these shards, which have replicas on this node. Returns a time for
/// each of their groups. Without `max_staleness`, it asks no other node and returns no times: what nodes say of many
/// runs may lag behind.
pub async fn read_fresh_shards(
    context: &ServiceContext,
    shards: &[GroupId],
    request_context: &RequestContext,
    max_staleness: Option<prost_types::Duration>,
) -> Result<Vec<Option<prost_types::Timestamp>>, Status> {
    if max_staleness.is_none() {
        apply_known(context, shards).await;
        return Ok(Vec::new());
    }
    let (mut times, mut stale) = (Vec::new(), shards.to_vec());
    while !stale.is_empty() {
        let groups = stale.iter().map(|shard| context.host.group_of(*shard).ok_or_else(|| errors::no_leader(*shard)));
        let mut groups: Vec<Group> = groups.collect::<Result<_, _>>()?;
        groups.dedup_by_key(|group| group.id());
        times.extend(try_join_all(groups.iter().map(|group| read_fresh(context, group, request_context, max_staleness))).await?);
        // A group may have applied a split meanwhile. Then it says nothing about the shards that it gave away.
        let fresh: Vec<_> = groups.iter().map(Group::shards).collect();
        stale.retain(|shard| !fresh.iter().any(|shards| shards.contains(shard)));
        if let Some(shard) = stale.first() {
            timeout_at(request_context.deadline, tokio::time::sleep(ASK_AGAIN)).await.map_err(|_| errors::no_leader(*shard))?;
        }
    }
    Ok(times)
}

/// Lets this node's replicas of these shards apply the entries that they have deferred. Each read that promises no
/// freshness must call this. Otherwise it could miss what happened a second ago.
pub async fn apply_known(context: &ServiceContext, shards: &[GroupId]) {
    let mut groups: Vec<Group> = shards.iter().filter_map(|shard| context.host.group_of(*shard)).collect();
    groups.dedup_by_key(|group| group.id());
    let applied = join_all(groups.into_iter().map(|group| async move { group.apply_known().await }));
    // A replica that can't apply them at the moment is read as it is.
    let _late = timeout(APPLY_KNOWN_MAX, applied).await;
}

/// The oldest of these times. An answer with all of these parts is at least as fresh. `None` if a part has no
/// time.
pub fn oldest(times: Vec<Option<prost_types::Timestamp>>) -> Option<prost_types::Timestamp> {
    let times: Option<Vec<_>> = times.into_iter().collect();
    times?.into_iter().min_by_key(|time| (time.seconds, time.nanos))
}

/// Repeats a read of a group until a leader is confirmed, or until the request's deadline.
async fn until_confirmed<T, Read>(group: &Group, request_context: &RequestContext, read: impl Fn() -> Read) -> Result<T, Status>
where
    Read: Future<Output = Result<T, ReadError>>,
{
    loop {
        match timeout_at(request_context.deadline, read()).await {
            Ok(Ok(confirmed)) => return Ok(confirmed),
            Ok(Err(ReadError::Stopped)) | Err(_) => return Err(errors::no_leader(group.id())),
            Ok(Err(error)) => {
                tracing::debug!(group = group.id(), %error, "read barrier");
                tokio::time::sleep(ASK_AGAIN).await;
                if Instant::now() >= request_context.deadline {
                    return Err(errors::no_leader(group.id()));
                }
            }
        }
    }
}
