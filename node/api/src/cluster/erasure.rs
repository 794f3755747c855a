//! Asks all nodes to erase removed data, and collects their progress.

use quorus_node_request::wire::RequestContext;
use quorus_node_service::ServiceContext;
use quorus_proto::v1::{self, ErasureState, NodeErasure, cluster_service_client::ClusterServiceClient};
use quorus_raft::NodeId;
use tonic::Status;

use crate::fan_out;

pub(super) async fn start(
    context: &ServiceContext,
    call: &RequestContext,
    request: v1::StartErasureRequest,
) -> Result<Vec<NodeErasure>, Status> {
    let _permit = context.admission.change()?;
    if !call.forwarded {
        // The list of nodes must be complete.
        context.port.read_barrier().await?;
    }
    context.erasure.request(context.clock.now());
    let (answers, missing) = fan_out::ask_others(context, call, |channel| {
        let request = call.forward(request.clone());
        async move { ClusterServiceClient::new(channel).start_erasure(request).await }
    })
    .await;
    Ok(of_all(context, answers.into_iter().flat_map(|answer| answer.nodes).collect(), missing))
}

pub(super) async fn progress(context: &ServiceContext, call: &RequestContext) -> Result<Vec<NodeErasure>, Status> {
    let _permit = context.admission.read()?;
    let (answers, missing) = fan_out::ask_others(context, call, |channel| {
        let request = call.forward(v1::GetErasureRequest {});
        async move { ClusterServiceClient::new(channel).get_erasure(request).await }
    })
    .await;
    Ok(of_all(context, answers.into_iter().flat_map(|answer| answer.nodes).collect(), missing))
}

fn of_all(context: &ServiceContext, mut nodes: Vec<NodeErasure>, missing: Vec<NodeId>) -> Vec<NodeErasure> {
    nodes.push(context.erasure.status(context.node_id, &context.host));
    for node_id in missing {
        let detail = match context.liveness.seen(node_id).filter(|seen| seen.version != env!("CARGO_PKG_VERSION")) {
            Some(seen) => format!("it does not take the request; it runs version {}, and erasing needs 0.5.0 or later", seen.version),
            None => "it does not answer".to_owned(),
        };
        nodes.push(NodeErasure { node_id, state: ErasureState::Unreachable.into(), detail, requested_at: None });
    }
    nodes.sort_by_key(|node| node.node_id);
    nodes
}
