//! Asks all nodes to erase removed data, and collects their progress.

use quorus_engine::Timestamp;
use quorus_node_request::wire::RequestContext;
use quorus_node_service::ServiceContext;
use quorus_proto::v1::{self, ErasureState, NodeErasure, cluster_service_client::ClusterServiceClient};
use quorus_raft::NodeId;
use tonic::{Request, Status, metadata::MetadataValue};

use crate::fan_out;

/// Gives the other nodes the time of the erasure, in milliseconds since the Unix epoch.
const TIME_HEADER: &str = "quorus-erasure-time";

pub(super) async fn start(
    context: &ServiceContext,
    call: &RequestContext,
    request: Request<v1::StartErasureRequest>,
) -> Result<Vec<NodeErasure>, Status> {
    let _permit = context.admission.change()?;
    if !call.forwarded {
        // The list of nodes must be complete.
        context.port.read_barrier().await?;
    }
    let given = request.metadata().get(TIME_HEADER).and_then(|value| value.to_str().ok()?.parse::<i64>().ok());
    let time = given.filter(|_| call.forwarded).map_or_else(|| context.clock.now(), Timestamp);
    let request = request.into_inner();
    context.erasure.request(time);
    let (answers, missing) = fan_out::ask_others(context, call, |channel| {
        let mut request = call.forward(request.clone());
        request.metadata_mut().insert(TIME_HEADER, MetadataValue::from(time.0));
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
        let detail = "it does not answer".to_owned();
        nodes.push(NodeErasure { node_id, state: ErasureState::Unreachable.into(), detail, requested_at: None });
    }
    nodes.sort_by_key(|node| node.node_id);
    nodes
}
