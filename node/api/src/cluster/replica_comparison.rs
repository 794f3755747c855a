//! Compares the replicas of a shard while its group goes on.
//!
//! All replicas must digest the state after the same entry, and none may have passed that entry when it is asked. An idle
//! group stays at its last entry. For a busy one, an entry is chosen that is still to come.

use std::time::Duration;

use quorus_node_request::wire::{RequestContext, errors};
use quorus_node_service::ServiceContext;
use quorus_proto::v1::{self, cluster_service_client::ClusterServiceClient, export_replica_response::Part};
use quorus_raft::{Index, NodeId, ShardId};
use tokio::time::timeout;
use tonic::{Code, Status};

use super::replica_export::{Progress, ReplicaExport};

/// How far ahead of the last entry the tries choose theirs.
const AHEAD: [u64; 8] = [0, 8, 64, 512, 0, 2, 32, 0];
/// How long a replica waits for the entry.
const REACHED_WITHIN: Duration = Duration::from_secs(2);

/// Answers a caller, or a node that asks for the digest of this one.
pub(crate) async fn answer(
    context: &ServiceContext,
    call: &RequestContext,
    request: v1::CompareReplicasRequest,
) -> Result<v1::CompareReplicasResponse, Status> {
    let v1::CompareReplicasRequest { shard, index } = request;
    let cluster = context.system.cluster().ok_or_else(|| errors::no_leader(0))?;
    errors::must(shard <= cluster.shard_count, "shard", &format!("the cluster has {} shards", cluster.shard_count))?;
    if index > 0 {
        return Ok(v1::CompareReplicasResponse { index, replicas: vec![own_digest(context, shard, index).await?] });
    }
    let Some(group) = context.host.group_of(shard) else {
        let ask = |channel| async move { ClusterServiceClient::new(channel).compare_replicas(call.relay(request)).await };
        return context.ask_holder(shard, call, ask).await.map(tonic::Response::into_inner);
    };
    let mut answer = v1::CompareReplicasResponse::default();
    for ahead in AHEAD {
        let index = group.read_barrier().await.map_err(|_| errors::no_leader(shard))? + ahead;
        let status = group.status();
        let nodes = status.voters.iter().chain(&status.learners).map(|(_, node)| *node);
        let asked = nodes.map(|node| async move { (node, digest_of(context, call, node, shard, index).await) });
        let digests = futures::future::join_all(asked).await;
        let is_missed = digests.iter().any(|(_, digest)| digest.as_ref().is_err_and(|error| error.code() == Code::Aborted));
        let unknown = |node_id, error: Status| v1::ReplicaDigest { node_id, error: error.message().to_owned(), ..Default::default() };
        let replicas: Vec<_> = digests.into_iter().map(|(node, digest)| digest.unwrap_or_else(|error| unknown(node, error))).collect();
        // A replica that lags misses every entry. The others are still compared.
        let known = |replicas: &[v1::ReplicaDigest]| replicas.iter().filter(|replica| replica.error.is_empty()).count();
        if known(&replicas) >= known(&answer.replicas) {
            answer = v1::CompareReplicasResponse { index, replicas };
        }
        if !is_missed {
            break;
        }
    }
    Ok(answer)
}

async fn digest_of(
    context: &ServiceContext,
    call: &RequestContext,
    node: NodeId,
    shard: ShardId,
    index: Index,
) -> Result<v1::ReplicaDigest, Status> {
    if node == context.node_id {
        return own_digest(context, shard, index).await;
    }
    let silent = || Status::unavailable("the node does not answer");
    let channel = context.peers.channel(node).ok().filter(|_| context.liveness.seen(node).is_some()).ok_or_else(silent)?;
    let mut client = ClusterServiceClient::new(channel);
    let asked = client.compare_replicas(call.forward(v1::CompareReplicasRequest { shard, index }));
    let answer = context.liveness.while_answering(node, asked).await.ok_or_else(silent)??;
    answer.into_inner().replicas.pop().ok_or_else(silent)
}

async fn own_digest(context: &ServiceContext, shard: ShardId, index: Index) -> Result<v1::ReplicaDigest, Status> {
    let _permit = context.admission.export()?;
    let group = context.host.group_of(shard).ok_or_else(|| Status::not_found("the node has no replica of the shard"))?;
    let view = timeout(REACHED_WITHIN, group.view_at(index)).await.ok().flatten();
    let view = view.ok_or_else(|| Status::aborted("the replica was not at the chosen entry; it may lag"))?;
    let node_id = context.node_id;
    let export = ReplicaExport::of_view(view, context.disk.clone(), context.plans.clone(), node_id, shard);
    let mut export = export.map_err(|error| errors::internal(&error))?;
    loop {
        match export.step().map_err(|error| errors::internal(&error))? {
            Progress::Part(v1::ExportReplicaResponse { part: Some(Part::Head(head)) }) => {
                return Ok(v1::ReplicaDigest {
                    node_id,
                    digest: head.digest,
                    error: String::new(),
                    version: env!("CARGO_PKG_VERSION").to_owned(),
                });
            }
            // The head comes first.
            _ => tokio::task::yield_now().await,
        }
    }
}
