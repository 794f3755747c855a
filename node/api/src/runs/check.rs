//! Tells workers whether a run still needs what they have made for it. The answer has no value of the run.

use std::{sync::Arc, time::Duration};

use quorus_node_request::{
    caller,
    wire::{RequestContext, errors, limits, to_proto},
};
use quorus_node_service::{ServiceContext, read_barrier, route::other_nodes, uid_of};
use quorus_proto::v1;
use tonic::{Code, Request, Response};

use crate::Reply;

pub(super) async fn check_run(context: &Arc<ServiceContext>, request: Request<v1::CheckRunRequest>) -> Reply<v1::CheckRunResponse> {
    let request_context = RequestContext::of(&request);
    let mut message = request.into_inner();
    limits::check_run_key(&mut message.namespace, &message.run_id)?;
    let namespaces = caller::serving(|serving| serving.worker.namespaces.clone()).unwrap_or_default();
    if !namespaces.is_empty() && !namespaces.contains(&message.namespace) {
        let why = format!("this key is only for the steps of {}", namespaces.join(", "));
        return Err(errors::status(Code::PermissionDenied, errors::reason::PERMISSION_DENIED, why));
    }
    let _permit = context.admission.read()?;
    let (shard, group) = context.shard_of(&message.namespace, &message.run_id)?;
    let Some(group) = group else {
        let ask = |channel, request| async { other_nodes::runs(channel).check_run(request).await };
        return context.relay(shard, &request_context, &message, ask).await;
    };
    read_barrier(&group, &request_context).await?;
    let (store, cluster_id) = (context.store(shard), context.system.cluster().map(|cluster| cluster.cluster_id.clone()));
    let mut answer = v1::CheckRunResponse { cluster_id: cluster_id.unwrap_or_default(), ..v1::CheckRunResponse::default() };
    let uid = match uid_of(&store, &message.namespace, &message.run_id, &message.run_uid) {
        Err(status) if status.code() == Code::NotFound => return Ok(Response::new(answer)),
        uid => uid?,
    };
    if let Some(run) = store.run_summary(uid).map_err(|error| errors::internal(&error))? {
        answer.status = to_proto::run_summary(shard, &run.info, &run.head).status;
        let ago = |ended: quorus_engine::Timestamp| Duration::from_millis(u64::try_from(context.clock.now().0 - ended.0).unwrap_or(0));
        answer.ended_ago = run.head.ended_at.and_then(|ended| ago(ended).try_into().ok());
        let step = store.step(uid, &message.step.as_str().into()).map_err(|error| errors::internal(&error))?;
        answer.token = step
            .filter(|step| step.status == quorus_engine::StepStatus::Leased)
            .and_then(|step| step.lease)
            .map_or(0, |lease| lease.token.0);
    }
    Ok(Response::new(answer))
}
