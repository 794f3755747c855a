//! Removes an ended run by request, before its retention is over.

use quorus_engine::RunUid;
use quorus_node_leader::{actors::RemoveError, mailboxes::LedShard};
use quorus_node_request::wire::errors;
use quorus_node_state::replica::BatchAnswer;
use quorus_proto::v1;
use quorus_raft::{GroupId, ProposeError};
use tonic::Status;

use crate::{ServiceContext, uid_of};

/// Removes a run that has ended. This node leads the shard of the run.
pub async fn purge_run(context: &ServiceContext, led: &LedShard, message: &v1::PurgeRunRequest) -> Result<RunUid, Status> {
    let _permit = context.admission.change()?;
    let (namespace, run_id) = (&message.namespace, &message.run_id);
    let store = context.store(led.shard);
    // Only a node that still leads the shard can say that a run does not exist or has not ended.
    led.confirm().await?;
    let uid = uid_of(&store, namespace, run_id, &message.run_uid)?;
    let run = store.removable(uid).map_err(|error| errors::internal(&error))?.ok_or_else(|| errors::run_not_found(namespace, run_id))?;
    if run.ended_at.is_none() {
        return Err(errors::run_not_ended(run_id));
    }
    if store.is_followed(uid).map_err(|error| errors::internal(&error))? {
        let why =
            format!("a trigger has not handled the end of run {run_id:?} yet; `quorus triggers list` shows those that are paused or fail");
        return Err(errors::status(tonic::Code::FailedPrecondition, errors::reason::RUN_NOT_ENDED, why));
    }
    let retention = &context.retention;
    let purge = retention.prepare(&store, &run).await.map_err(|error| not_removed(&error, led.shard))?;
    let answers = retention.remove(led, vec![purge]).await.map_err(|error| not_removed(&error, led.shard))?;
    match answers.first() {
        Some(BatchAnswer::Applied) => {
            let subject = message.principal.as_ref().map(|principal| principal.subject.as_str()).unwrap_or_default();
            tracing::info!(namespace, run_id, %uid, subject, reason = message.reason, "a run was removed by request");
            Ok(uid)
        }
        Some(BatchAnswer::StaleTerm) => Err(errors::no_leader(led.shard)),
        _ => Err(errors::run_not_ended(run_id)),
    }
}

fn not_removed(error: &RemoveError, shard: GroupId) -> Status {
    match error {
        RemoveError::Store(_) | RemoveError::Export(_) => errors::internal(error),
        RemoveError::Propose(ProposeError::NotLeader { .. }) => errors::no_leader(shard),
        RemoveError::Propose(_) => errors::outcome_unknown(),
    }
}
