//! The service for the cluster: its state as this node sees it, and the settings that operators
//! change.

use std::time::Duration;

use quorus_engine::Timestamp;
use quorus_node_base::{clock::zones, observe::diagnostics::Diagnostics};
use quorus_node_cluster::finalizer::Progress;
use quorus_node_request::wire::{MESSAGE_BYTES_MAX, RequestContext, errors, errors::reason, from_proto, to_proto};
use quorus_node_service::ServiceContext;
use quorus_node_state::{
    formats::Format,
    system::{ClusterInfo, SystemCommand},
};
use quorus_proto::v1::{self, cluster_service_client::ClusterServiceClient, cluster_service_server::ClusterService};
use tonic::{Code, Request, Response, Status};

use super::{erasure, node_change, node_problems, replica_comparison, shard_status};
use crate::{Api, Reply, flow::queue_service::switched};

/// How long to wait for nodes that don't answer: they may have just been started.
const HEARD_WITHIN: Duration = Duration::from_secs(3);
/// Pause between two checks of which nodes answer.
const LOOK_AGAIN: Duration = Duration::from_millis(100);

#[quorus_macros::service]
impl ClusterService for Api {
    async fn get_cluster_status(&self, request: Request<v1::GetClusterStatusRequest>) -> Reply<v1::GetClusterStatusResponse> {
        let context = &self.context;
        let cluster = context.system.cluster();
        let shards = shard_status::all(context, &RequestContext::of(&request), cluster.as_deref()).await;
        let now = context.clock.now();
        let reach = context.liveness.reach(context.node_id, &context.host);
        let contacts = context.host.contacts();
        let reachable = |node: u64| node == context.node_id || context.liveness.seen(node).is_some();
        let nodes = cluster.iter().flat_map(|cluster| &cluster.nodes).map(|(node_id, node)| {
            let seen = context.liveness.seen(*node_id);
            let disk = (*node_id == context.node_id).then(|| context.fitness.disk()).or(seen.as_ref().map(|seen| seen.disk));
            let disk = disk.or_else(|| node_problems::disk_of_silent(contacts.get(node_id)?, context.host.silence_max()));
            let failing = (*node_id == context.node_id).then(|| context.host.tasks().failing());
            let failing = failing.or_else(|| Some(seen.as_ref()?.failing_tasks.clone())).unwrap_or_default();
            let own = (*node_id == context.node_id).then(|| (env!("CARGO_PKG_VERSION").to_owned(), zones::version().to_owned()));
            let (version, time_zone_data) = own.or(seen.map(|seen| (seen.version, seen.time_zone_data))).unwrap_or_default();
            let silent = context.liveness.silent_since(*node_id).map(|since| i64::try_from(since.elapsed().as_millis()).unwrap_or(0));
            let led = shards.iter().filter(|shard| shard.shard > 0 && shard.leader_node == *node_id);
            let (groups_led, led) = (led.clone().filter(|shard| shard.group() == shard.shard).count(), led.count());
            let has = |cluster: &ClusterInfo, shard| cluster.replica_on(cluster.group_of(shard), *node_id).is_some();
            let replicas = cluster.as_ref().map_or(0, |cluster| (1..=cluster.shard_count).filter(|shard| has(cluster, *shard)).count());
            let workers = context.liveness.seen(*node_id).map_or(0, |seen| seen.workers);
            let own_workers = (*node_id == context.node_id).then(|| u32::try_from(context.gateway.view().len()).unwrap_or(u32::MAX));
            v1::NodeStatus {
                state: cluster.as_ref().map_or(v1::NodeState::Unspecified, |cluster| node_change::state_to_proto(cluster, *node_id)).into(),
                changed: node.changed.as_ref().map(switched),
                replicas: u32::try_from(replicas).unwrap_or(u32::MAX),
                workers: own_workers.unwrap_or(workers),
                labels: node.labels.clone().into_iter().collect(),
                node_id: *node_id,
                address: node.address.clone(),
                reachable: reachable(*node_id),
                version,
                shards_led: u32::try_from(led).unwrap_or(0),
                groups_led: u32::try_from(groups_led).ok(),
                silent_since: silent.map(|silent| to_proto::time(Timestamp(now.0.saturating_sub(silent)))),
                time_zone_data,
                disk_free_bytes: disk.and_then(|disk| disk.free_bytes),
                disk_delay: disk.and_then(|disk| disk.delay.try_into().ok()),
                unreachable_nodes: reach.missed_by(*node_id).into_iter().collect(),
                problems: [
                    node_problems::of(*node_id, disk, &reach, &failing),
                    node_problems::of_data(&context.planner.health(*node_id).data),
                ]
                .concat(),
            }
        });
        let nodes = nodes.collect();
        let workers = context.gateway.view().into_iter().map(|worker| v1::WorkerStatus {
            name: worker.name,
            queues: worker.queues,
            capacity: worker.capacity,
            tasks: worker.in_use,
        });
        Ok(Response::new(v1::GetClusterStatusResponse {
            cluster_id: cluster.as_ref().map(|cluster| cluster.cluster_id.clone()).unwrap_or_default(),
            answered_by: context.node_id,
            nodes,
            workers: workers.collect(),
            shards,
            format: cluster.as_ref().map(|cluster| format_status(context, cluster)),
            strict_rules: self.context.system.has_strict_rules(),
            unverified_approvals: cluster.as_ref().map(|cluster| v1::UnverifiedApprovals {
                allowed: cluster.allow_unverified_approvals,
                changed: cluster.approvals_changed.as_ref().map(switched),
            }),
            held: context.system.held().as_ref().map(switched),
            moves: cluster
                .iter()
                .flat_map(|cluster| context.planner.moves(cluster).into_iter().map(|planned| node_change::move_to_proto(cluster, planned)))
                .collect(),
            leader_regions: cluster.as_ref().map(|cluster| cluster.leader_regions.clone()).unwrap_or_default(),
            losses: cluster.as_ref().map(|cluster| node_change::losses(context, cluster)).unwrap_or_default(),
            majority_region: cluster.as_ref().and_then(|cluster| cluster.majority_region()).unwrap_or_default().to_owned(),
            drained_regions: cluster
                .iter()
                .flat_map(|cluster| &cluster.drained_regions)
                .map(|(region, by)| (region.clone(), switched(by)))
                .collect(),
            nodes_awaited: cluster.as_ref().map_or(0, |cluster| cluster.nodes_awaited),
            splits_pending: cluster.as_ref().map_or(0, |cluster| u32::try_from(context.planner.splits_pending(cluster)).unwrap_or(0)),
        }))
    }

    async fn compare_replicas(&self, request: Request<v1::CompareReplicasRequest>) -> Reply<v1::CompareReplicasResponse> {
        let request_context = RequestContext::of(&request);
        replica_comparison::answer(&self.context, &request_context, request.into_inner()).await.map(Response::new)
    }

    async fn start_erasure(&self, request: Request<v1::StartErasureRequest>) -> Reply<v1::StartErasureResponse> {
        let request_context = RequestContext::of(&request);
        let nodes = erasure::start(&self.context, &request_context, request).await?;
        Ok(Response::new(v1::StartErasureResponse { nodes }))
    }

    async fn get_erasure(&self, request: Request<v1::GetErasureRequest>) -> Reply<v1::GetErasureResponse> {
        let nodes = erasure::progress(&self.context, &RequestContext::of(&request)).await?;
        Ok(Response::new(v1::GetErasureResponse { nodes }))
    }

    async fn get_diagnostics(&self, request: Request<v1::GetDiagnosticsRequest>) -> Reply<v1::GetDiagnosticsResponse> {
        let (context, request_context) = (&self.context, RequestContext::of(&request));
        let _permit = context.admission.read()?;
        let node = request.get_ref().node_id;
        if node != 0 && node != context.node_id {
            let silent = || {
                errors::status(
                    Code::FailedPrecondition,
                    errors::reason::NODE_NOT_FOUND,
                    format!("node {node} does not answer node {}", context.node_id),
                )
            };
            let channel = context.peers.channel(node).ok().filter(|_| context.liveness.seen(node).is_some()).ok_or_else(silent)?;
            let mut client = ClusterServiceClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX);
            let asked = client.get_diagnostics(request_context.forward(v1::GetDiagnosticsRequest { node_id: 0 }));
            return context.liveness.while_answering(node, asked).await.ok_or_else(silent)?;
        }
        let status = self.get_cluster_status(request_context.forward(v1::GetClusterStatusRequest {})).await?.into_inner();
        let Diagnostics { settings, readiness, metrics, log } = Diagnostics::of_this_process();
        Ok(Response::new(v1::GetDiagnosticsResponse { status: Some(status), settings, readiness, metrics, log }))
    }

    async fn set_leader_regions(&self, request: Request<v1::SetLeaderRegionsRequest>) -> Reply<v1::SetLeaderRegionsResponse> {
        let request_context = RequestContext::of(&request);
        let answer = self.change_leader_regions(&request_context, request.into_inner().regions).await?;
        Ok(Response::new(answer))
    }

    async fn drain_region(&self, request: Request<v1::DrainRegionRequest>) -> Reply<v1::DrainRegionResponse> {
        let changed = self.drain_a_region(&RequestContext::of(&request), request.into_inner()).await?;
        Ok(Response::new(v1::DrainRegionResponse { changed }))
    }

    async fn undrain_region(&self, request: Request<v1::UndrainRegionRequest>) -> Reply<v1::UndrainRegionResponse> {
        let changed = self.undrain_a_region(&RequestContext::of(&request), request.into_inner()).await?;
        Ok(Response::new(v1::UndrainRegionResponse { changed }))
    }

    async fn list_nodes(&self, _: Request<v1::ListNodesRequest>) -> Reply<v1::ListNodesResponse> {
        let context = &self.context;
        let Some(cluster) = context.system.cluster() else { return Ok(Response::new(v1::ListNodesResponse::default())) };
        let nodes = cluster.nodes.iter().map(|(node_id, node)| v1::ListedNode {
            node_id: *node_id,
            address: node.address.clone(),
            labels: node.labels.clone().into_iter().collect(),
            answers: *node_id == context.node_id || context.liveness.seen(*node_id).is_some(),
            state: node_change::state_to_proto(&cluster, *node_id).into(),
        });
        let is_secure = context.trust.security() == quorus_node_base::trust::Security::Secure;
        let console_url = context.config.console_address(is_secure).unwrap_or_default();
        Ok(Response::new(v1::ListNodesResponse { nodes: nodes.collect(), console_url }))
    }

    async fn change_node(&self, request: Request<v1::ChangeNodeRequest>) -> Reply<v1::ChangeNodeResponse> {
        let request_context = RequestContext::of(&request);
        self.change_node_state(&request_context, request.into_inner()).await.map(Response::new)
    }

    async fn finalize_format(&self, request: Request<v1::FinalizeFormatRequest>) -> Reply<v1::FinalizeFormatResponse> {
        let context = &self.context;
        let _permit = context.admission.change()?;
        // This node's replica of group 0 may be behind, but the answer that nothing is left to
        // activate must be true.
        context.port.read_barrier().await?;
        let cluster = context.system.cluster().ok_or_else(|| errors::no_leader(0))?;
        let v1::FinalizeFormatRequest { dry_run, without_nodes } = request.into_inner();
        let progress = self.format_progress(&cluster).await.without(&without_nodes);
        let Some(next) = progress.next else {
            return Ok(Response::new(v1::FinalizeFormatResponse { format: progress.active.number(), changed: false }));
        };
        if progress.possible().is_none() {
            return Err(not_upgraded(next, &progress));
        }
        let changed = dry_run || context.finalizer.activate(next).await?;
        Ok(Response::new(v1::FinalizeFormatResponse { format: next.number(), changed }))
    }

    async fn set_strict_rules(&self, request: Request<v1::SetStrictRulesRequest>) -> Reply<v1::SetStrictRulesResponse> {
        let request_context = RequestContext::of(&request);
        let v1::SetStrictRulesRequest { strict, reason, principal } = request.into_inner();
        let _permit = self.context.admission.change()?;
        errors::must(!reason.trim().is_empty(), "reason", "is required: others will want to know why")?;
        let principal = Some(quorus_node_state::codec::principal_to_proto(&from_proto::principal(principal)));
        let command = SystemCommand::SetStrictRules(quorus_proto::log::SetStrictRules { strict, principal, reason });
        let changed = self.context.port.propose_for(&request_context, &command).await?.has_changed();
        Ok(Response::new(v1::SetStrictRulesResponse { changed }))
    }

    async fn set_unverified_approvals(
        &self,
        request: Request<v1::SetUnverifiedApprovalsRequest>,
    ) -> Reply<v1::SetUnverifiedApprovalsResponse> {
        let context = &self.context;
        let request_context = RequestContext::of(&request);
        let v1::SetUnverifiedApprovalsRequest { allow, reason, principal } = request.into_inner();
        let _permit = context.admission.change()?;
        errors::must(!reason.trim().is_empty(), "reason", "is required: others will want to know why")?;
        context.port.read_barrier().await?;
        node_change::check_reason(context, &reason)?;
        let command = SystemCommand::SetUnverifiedApprovals { allow, principal: from_proto::principal(principal), reason };
        let changed = node_change::cluster_changed(&context.port.propose_for(&request_context, &command).await?)?;
        Ok(Response::new(v1::SetUnverifiedApprovalsResponse { changed }))
    }
}

impl Api {
    /// Finds out which nodes prevent the next format. Waits up to [`HEARD_WITHIN`] for nodes that
    /// don't answer.
    async fn format_progress(&self, cluster: &ClusterInfo) -> Progress {
        let until = tokio::time::Instant::now() + HEARD_WITHIN;
        loop {
            let progress = self.context.finalizer.progress(cluster);
            let silent = progress.obstacles.iter().any(|obstacle| obstacle.version.is_none());
            if !silent || tokio::time::Instant::now() >= until {
                return progress;
            }
            tokio::time::sleep(LOOK_AGAIN).await;
        }
    }
}

fn format_status(context: &ServiceContext, cluster: &ClusterInfo) -> v1::FormatStatus {
    let progress = context.finalizer.progress(cluster);
    let activates_in = context.finalizer.activates_in(&progress);
    let obstacles = progress.obstacles.into_iter().map(|obstacle| v1::FormatObstacle {
        node_id: obstacle.node,
        address: obstacle.address,
        version: obstacle.version.unwrap_or_default(),
    });
    v1::FormatStatus {
        active: progress.active.number(),
        too_old: !progress.active.is_served(),
        next: progress.next.map_or(0, Format::number),
        obstacles: obstacles.collect(),
        activates_in: activates_in.and_then(|within| within.try_into().ok()),
    }
}

fn not_upgraded(next: Format, progress: &Progress) -> Status {
    let nodes = progress.obstacles.iter().map(ToString::to_string).collect::<Vec<_>>().join("; ");
    let message = format!("{next} can't be activated before every node reads it: {nodes}. {}", progress.remedy());
    errors::status(Code::FailedPrecondition, reason::NODES_NOT_UPGRADED, message)
}
