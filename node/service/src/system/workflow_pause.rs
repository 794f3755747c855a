//! Pauses and resumes workflows. Group 0 records a pause; then the leaders of all groups are asked
//! to confirm that they know of it.

use std::{ops::Range, time::Duration};

use futures::{StreamExt, stream};
use quorus_engine::Principal;
use quorus_node_request::wire::{RequestContext, limits};
use quorus_node_state::system::FlowCommand;
use quorus_proto::peer;
use quorus_raft::GroupId;
use tokio::time::Instant;
use tonic::{Response, Status};

use super::change::{FlowChange, change_flow};
use crate::{LeaderCall, ServiceContext, route::other_nodes, version_of};

/// A shard whose leader takes longer to confirm a pause is reported as unconfirmed.
const LEARNT_WITHIN: Duration = Duration::from_secs(5);
/// How long to wait for the current groups. Without them, each shard is asked by itself.
const GROUPS_WITHIN: Duration = Duration::from_secs(1);
/// Pause before the same leader is asked again.
const ASK_AGAIN: Duration = Duration::from_millis(50);
/// Maximum number of leaders that are asked at the same time.
const ASKED_AT_ONCE: usize = 64;

/// A workflow that was paused.
pub struct PausedWorkflow {
    /// False if the workflow was paused before.
    pub changed: bool,
    /// The revision of group 0 with the pause.
    pub revision: u64,
    /// Shards whose leaders have not confirmed that they know of the pause.
    pub unconfirmed_shards: Vec<GroupId>,
}

/// Pauses a workflow: new runs of it are parked.
pub async fn pause_workflow(
    context: &ServiceContext,
    request_context: &RequestContext,
    (mut namespace, workflow): (String, String),
    principal: Principal,
    reason: String,
) -> Result<PausedWorkflow, Status> {
    limits::check_namespace(&mut namespace)?;
    limits::check_reason(&reason)?;
    let _permit = context.admission.change()?;
    version_of(context, &namespace, &workflow, 0).await?;
    let command = FlowCommand::SetWorkflowPaused { namespace, workflow, on: true, principal, reason };
    let FlowChange { changed, revision, .. } = change_flow(context, request_context, command).await?;
    let unconfirmed_shards = find_unconfirmed(context, request_context, revision).await?;
    Ok(PausedWorkflow { changed, revision, unconfirmed_shards })
}

/// Resumes a workflow. Returns false if it was not paused. Leaders don't have to confirm it: until
/// a leader knows of it, its new runs ask group 0 without need, and nothing worse happens.
pub async fn resume_workflow(
    context: &ServiceContext,
    request_context: &RequestContext,
    (mut namespace, workflow): (String, String),
    principal: Principal,
) -> Result<bool, Status> {
    limits::check_namespace(&mut namespace)?;
    let _permit = context.admission.change()?;
    let command = FlowCommand::SetWorkflowPaused { namespace, workflow, on: false, principal, reason: String::new() };
    let mut first = change_flow(context, request_context, command.clone()).await?;
    // Each command releases some of the parked runs. If this loop ends early, the remaining runs
    // soon ask group 0 by themselves.
    while first.more && Instant::now() < request_context.deadline {
        first.more = change_flow(context, request_context, command.clone()).await?.more;
    }
    Ok(first.changed)
}

/// Answers once the leader of the shard has applied the changes of group 0 up to `revision`, and a
/// quorum has then confirmed that it still leads. The shard stores the revision for its later leaders.
pub async fn learn_revision(
    context: &ServiceContext,
    request_context: &RequestContext,
    message: peer::LearnRevisionRequest,
) -> Result<peer::LearnRevisionResponse, Status> {
    let peer::LearnRevisionRequest { shard, revision } = message;
    let group = context.group_of(shard);
    let here = || async {
        let led = context.led.get(shard)?;
        context.system.subscribe().wait_for(|view| view.revision >= revision).await.ok()?;
        (led.require_revision(revision).await && led.confirmed().await).then(|| Ok(peer::LearnRevisionResponse {}))
    };
    LeaderCall::new(context, request_context, &message)
        .with_permit()
        .of_shard(
            shard,
            group.as_ref(),
            here,
            |channel, request| async move { other_nodes::courier(channel).learn_revision(request).await },
        )
        .await
        .map(Response::into_inner)
}

/// Returns the shards whose leaders did not confirm in time that they know the changes of group 0
/// up to `revision`.
pub async fn find_unconfirmed(context: &ServiceContext, request_context: &RequestContext, revision: u64) -> Result<Vec<GroupId>, Status> {
    if context.system.held().is_some() {
        // While the cluster is held, no leader starts runs. The leaders that start after the release know the pause
        // from group 0.
        return Ok(Vec::new());
    }
    let until = request_context.deadline.min(Instant::now() + LEARNT_WITHIN);
    let asked = stream::iter(led_together(context, until).await?).map(|shards| async move {
        let message = peer::LearnRevisionRequest { shard: shards.start, revision };
        (!learns(context, request_context, message, until).await).then_some(shards)
    });
    let missing: Vec<_> = asked.buffer_unordered(ASKED_AT_ONCE).collect().await;
    let mut missing: Vec<_> = missing.into_iter().flatten().flatten().collect();
    missing.sort_unstable();
    Ok(missing)
}

/// All shards, in ranges for which the leader of the first shard can confirm a change that group 0 has committed.
///
/// This node must know each split from before that change. A group that is split off later elects its leader later, and a
/// new leader reads group 0 by itself.
async fn led_together(context: &ServiceContext, until: Instant) -> Result<Vec<Range<GroupId>>, Status> {
    let count = context.shards()?;
    let has_large_groups = context.system.cluster().is_some_and(|cluster| (1..count as usize).contains(&cluster.groups().count()));
    if has_large_groups
        && matches!(tokio::time::timeout_at(until.min(Instant::now() + GROUPS_WITHIN), context.port.read_barrier()).await, Ok(Ok(_)))
        && let Some(cluster) = context.system.cluster()
    {
        return Ok(cluster.groups().map(|(group, _)| cluster.shards_of(group)).collect());
    }
    Ok((1..=count).map(|shard| shard..shard + 1).collect())
}

/// Asks the leader of a shard until it confirms. In a new cluster, it may take a moment until every
/// node has its replicas.
async fn learns(context: &ServiceContext, request_context: &RequestContext, message: peer::LearnRevisionRequest, until: Instant) -> bool {
    loop {
        match tokio::time::timeout_at(until, learn_revision(context, request_context, message)).await {
            Ok(Ok(_)) => return true,
            Ok(Err(_)) if Instant::now() + ASK_AGAIN < until => tokio::time::sleep(ASK_AGAIN).await,
            Ok(Err(error)) => {
                tracing::debug!(shard = message.shard, %error, "the leader of a shard did not confirm that it knows a change of group 0");
                return false;
            }
            Err(_) => return false,
        }
    }
}
