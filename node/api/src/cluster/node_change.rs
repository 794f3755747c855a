//! Drains, removes and replaces nodes, or takes that back, and reports the progress.

use quorus_node_cluster::members::{Move, Reason, Refusal, refuse};
use quorus_node_request::wire::{RequestContext, errors, errors::reason, from_proto, limits};
use quorus_node_service::ServiceContext;
use quorus_node_state::system::{ClusterInfo, MembersChange, NodeState, Place, SystemAnswer, SystemCommand};
use quorus_proto::v1::{self, MoveReason, NodeChange};
use tonic::{Code, Status};

use crate::Api;

impl Api {
    /// Changes the state of a node. The answer says whether the node already had it.
    pub(crate) async fn change_node_state(
        &self,
        request_context: &RequestContext,
        request: v1::ChangeNodeRequest,
    ) -> Result<v1::ChangeNodeResponse, Status> {
        let context = &self.context;
        let _permit = context.admission.change()?;
        let change = request.change();
        let v1::ChangeNodeRequest { node_id: node, dry_run, reason, principal, .. } = request;
        context.port.read_barrier().await?;
        let cluster = context.system.cluster().ok_or_else(|| errors::no_leader(0))?;
        let state = match change {
            NodeChange::Drain => NodeState::Drained { boot_id: context.planner.boot_id(node).unwrap_or(0) },
            NodeChange::Undrain | NodeChange::Keep => NodeState::Active,
            NodeChange::Remove | NodeChange::Replace => NodeState::Removing,
            NodeChange::Unspecified => return Err(errors::invalid_field("change", "is required")),
        };
        let now = cluster.state_of(node);
        // `undrain` ends only a drain, and `keep` only a removal. For a node in any other state they change
        // nothing.
        let is_so = match (change, now) {
            (NodeChange::Remove | NodeChange::Replace, None) => cluster.has_removed(node),
            (_, None) => false,
            (NodeChange::Undrain, Some(now)) => !matches!(now, NodeState::Drained { .. }),
            (NodeChange::Keep, Some(now)) => now != NodeState::Removing,
            (_, Some(now)) => now == state,
        };
        if is_so {
            return Ok(v1::ChangeNodeResponse::default());
        }
        let is_lost = change == NodeChange::Replace;
        if let Some(refusal) = refuse(&cluster, node, state, is_lost, |node| context.planner.health(node)) {
            return Err(refused(&refusal));
        }
        check_reason(context, &reason)?;
        let endangered = context.planner.endangered(&cluster, &context.host, node, state).into_iter().map(place_to_proto).collect();
        let changed = v1::ChangeNodeResponse { changed: true, endangered };
        if dry_run {
            return Ok(changed);
        }
        let change = MembersChange::SetState { node, state, principal: from_proto::principal(principal), reason };
        match context.port.propose_for(request_context, &SystemCommand::ChangeMembers(change)).await? {
            SystemAnswer::ClusterChanged { changed: true } => Ok(changed),
            SystemAnswer::ClusterChanged { changed: false } => {
                // Another request changed the node first. It did the same, or it made this change impossible.
                context.port.read_barrier().await?;
                let cluster = context.system.cluster().ok_or_else(|| errors::no_leader(0))?;
                match refuse(&cluster, node, state, is_lost, |node| context.planner.health(node)) {
                    Some(refusal) if cluster.state_of(node) != Some(state) => Err(refused(&refusal)),
                    _ => Ok(v1::ChangeNodeResponse::default()),
                }
            }
            _ => Err(errors::outcome_unknown()),
        }
    }
}

/// Refuses a long reason for which the record of the cluster has no room. That one record has the reasons of all nodes.
pub(super) fn check_reason(context: &ServiceContext, text: &str) -> Result<(), Status> {
    limits::check_reason(text)?;
    let Some(cluster) = context.system.cluster() else { return Ok(()) };
    let switches = cluster.nodes.values().filter_map(|node| node.changed.as_ref()).chain(&cluster.approvals_changed);
    let used: usize = switches.map(|switch| switch.reason.len()).sum();
    if used + text.len() <= limits::REASON_BYTES_MAX || limits::short_reason(text) == text {
        return Ok(());
    }
    let what = "has more than 2 MiB together with the stored reasons of nodes and unverified approvals; use at most 4096 characters";
    Err(errors::invalid_field("reason", what))
}

/// Whether a command of group 0 has changed the cluster.
pub(crate) fn cluster_changed(answer: &SystemAnswer) -> Result<bool, Status> {
    let SystemAnswer::ClusterChanged { changed } = answer else { return Err(errors::outcome_unknown()) };
    Ok(*changed)
}

fn refused(refusal: &Refusal) -> Status {
    let (code, reason) = match refusal {
        Refusal::UnknownNode { .. } => (Code::NotFound, reason::NODE_NOT_FOUND),
        Refusal::Answers { .. } => (Code::FailedPrecondition, reason::NODE_ANSWERS),
        Refusal::Silent { .. } => (Code::FailedPrecondition, reason::NODE_SILENT),
        Refusal::Leaves { .. } => (Code::FailedPrecondition, reason::NODE_LEAVES),
        Refusal::NeedsMajority { .. } | Refusal::OnlyReplica { .. } | Refusal::AlsoDrained { .. } => {
            (Code::FailedPrecondition, reason::NEEDS_MAJORITY)
        }
        Refusal::NeedsNodes { .. } => (Code::FailedPrecondition, reason::NEEDS_NODES),
    };
    errors::status(code, reason, refusal.to_string())
}

/// Converts the state of a node.
pub(crate) fn state_to_proto(cluster: &ClusterInfo, node: u64) -> v1::NodeState {
    match cluster.state_of(node) {
        Some(NodeState::Active) | None => v1::NodeState::Active,
        Some(NodeState::Drained { .. }) => v1::NodeState::Drained,
        Some(NodeState::Removing) => v1::NodeState::Removing,
    }
}

fn place_to_proto(Place { region, zone }: Place) -> v1::Place {
    v1::Place { region, zone }
}

/// What the loss of each region and zone would stop now.
pub(super) fn losses(context: &ServiceContext, cluster: &ClusterInfo) -> Vec<v1::PlaceLoss> {
    let shards = |group: u32| if group == 0 { 0..1 } else { cluster.shards_of(group) };
    let losses = context.planner.losses(cluster, &context.host).into_iter().map(|(place, groups)| v1::PlaceLoss {
        place: Some(place_to_proto(place)),
        survived: groups.is_empty(),
        stopped_shards: groups.into_iter().flat_map(shards).collect(),
    });
    losses.collect()
}

/// Converts a move of a replica.
pub(crate) fn move_to_proto(cluster: &ClusterInfo, planned: Move) -> v1::ReplicaMove {
    let reason = match planned.reason {
        Reason::Removed => MoveReason::Removed,
        Reason::Silent => MoveReason::Silent,
        Reason::Damaged => MoveReason::Damaged,
        Reason::Missing => MoveReason::Missing,
        Reason::Balance => MoveReason::Balance,
        Reason::Spread => MoveReason::Spread,
        Reason::Majority => MoveReason::Majority,
    };
    v1::ReplicaMove {
        shard: planned.shard,
        shard_count: cluster.shards_of(planned.shard).end - planned.shard,
        from_node: planned.from.map_or(0, |(_, node)| node),
        to_node: planned.to.unwrap_or(0),
        begun: planned.begun,
        reason: reason.into(),
        begins_in: planned.begins_in.and_then(|within| within.try_into().ok()),
        waits_for: planned.waits_for.unwrap_or_default(),
    }
}
