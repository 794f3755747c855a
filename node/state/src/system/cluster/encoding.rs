//! Converts the description of the cluster: its nodes, the placements of its shards, and its
//! settings.

use bytes::Bytes;
use quorus_engine::Timestamp;
use quorus_proto::log;

use super::members;
use crate::{
    codec::{CodecError, decode_named, encode_named, principal_from_proto, principal_to_proto},
    formats::Format,
    system::{ClusterInfo, NodeInfo, PlacementInfo, ReplicaInfo, Switch, TimerShift, TimerShifts, trust},
};

/// Encodes the cluster, with a header that names the format. An older version that can't read this
/// format does not start.
pub(in crate::system) fn encode_cluster(cluster: &ClusterInfo) -> Bytes {
    encode_named(&cluster_to_proto(cluster), cluster.format)
}

/// Decodes the stored state of the cluster.
pub(in crate::system) fn decode_cluster(bytes: Bytes) -> Result<ClusterInfo, CodecError> {
    Ok(cluster_from_proto(decode_named("cluster", bytes)?))
}

/// Converts the cluster to its protobuf message.
pub(in crate::system) fn cluster_to_proto(cluster: &ClusterInfo) -> log::Cluster {
    let proto = log::Cluster {
        cluster_id: cluster.cluster_id.clone(),
        nodes: cluster
            .nodes
            .iter()
            .map(|(&node_id, node)| {
                let (state, drained_boot_id) = members::state_to_proto(node.state);
                log::Node {
                    node_id,
                    address: node.address.clone(),
                    incarnation: node.incarnation.clone(),
                    state: state.into(),
                    drained_boot_id,
                    state_changed: node.changed.as_ref().map(switch_to_proto),
                    labels: node.labels.clone().into_iter().collect(),
                }
            })
            .collect(),
        shard_count: cluster.shard_count,
        replication_factor: cluster.replication_factor,
        placements: cluster
            .placements
            .iter()
            .map(|(&shard, placement)| log::Placement {
                shard,
                epoch: placement.epoch,
                replicas: placement
                    .replicas
                    .iter()
                    .map(|(&replica_id, replica)| log::Replica {
                        replica_id,
                        node_id: replica.node,
                        learner: replica.learner,
                        leaving: replica.leaving,
                    })
                    .collect(),
            })
            .collect(),
        allow_unverified_approvals: cluster.allow_unverified_approvals,
        strict_rules: cluster.strict_rules,
        children_inherit_labels: cluster.children_inherit_labels,
        // Format 1 has neither the field `format` nor `unverified_approvals_changed`.
        format: if cluster.format == Format::V1 { 0 } else { cluster.format.number() },
        unverified_approvals_changed: cluster.approvals_changed.as_ref().map(switch_to_proto),
        first_group_count: cluster.first_group_count,
        new_groups: cluster.new_groups.iter().copied().collect(),
        last_node_id: cluster.last_node,
        last_replica_id: cluster.last_replica,
        nodes_awaited: cluster.nodes_awaited,
        leader_regions: cluster.leader_regions.clone(),
        drained_regions: cluster.drained_regions.iter().map(|(region, switch)| (region.clone(), switch_to_proto(switch))).collect(),
        era: cluster.era,
        key_cluster_id: cluster.keys.cluster_id.clone(),
        lost_key_period: cluster.keys.lost_period,
        restores: cluster.restores,
        held: cluster.held.as_ref().map(switch_to_proto),
        timer_shifts: cluster
            .timer_shifts
            .0
            .iter()
            .map(|shift| log::TimerShift { released_ms: shift.released.0, by_ms: shift.by_ms })
            .collect(),
        ..log::Cluster::default()
    };
    trust::add_to_proto(&cluster.trust, proto)
}

fn switch_to_proto(switch: &Switch) -> log::StoredSwitch {
    log::StoredSwitch { since_ms: switch.since.0, by: Some(principal_to_proto(&switch.by)), reason: switch.reason.clone() }
}

fn switch_from_proto(switch: log::StoredSwitch) -> Switch {
    Switch { since: Timestamp(switch.since_ms), by: switch.by.map(principal_from_proto).unwrap_or_default(), reason: switch.reason }
}

fn shift_from_proto(shift: log::TimerShift) -> TimerShift {
    TimerShift { released: Timestamp(shift.released_ms), by_ms: shift.by_ms }
}

/// Converts a protobuf message to the cluster.
pub(in crate::system) fn cluster_from_proto(mut proto: log::Cluster) -> ClusterInfo {
    ClusterInfo {
        trust: trust::take_from_proto(&mut proto),
        cluster_id: proto.cluster_id,
        nodes: proto
            .nodes
            .into_iter()
            .map(|node| {
                let state = members::state_from_proto(node.state(), &node.drained_boot_id);
                let changed = node.state_changed.map(switch_from_proto);
                let labels = node.labels.into_iter().collect();
                (node.node_id, NodeInfo { address: node.address, incarnation: node.incarnation, state, changed, labels })
            })
            .collect(),
        shard_count: proto.shard_count,
        replication_factor: proto.replication_factor,
        placements: proto
            .placements
            .into_iter()
            .map(|placement| {
                let replicas = placement.replicas.into_iter().map(|replica| {
                    let log::Replica { replica_id, node_id: node, learner, leaving } = replica;
                    (replica_id, ReplicaInfo { node, learner, leaving })
                });
                (placement.shard, PlacementInfo { epoch: placement.epoch, replicas: replicas.collect() })
            })
            .collect(),
        allow_unverified_approvals: proto.allow_unverified_approvals,
        strict_rules: proto.strict_rules,
        children_inherit_labels: proto.children_inherit_labels,
        format: Format::from_number(proto.format),
        approvals_changed: proto.unverified_approvals_changed.map(switch_from_proto),
        first_group_count: proto.first_group_count,
        new_groups: proto.new_groups.into_iter().collect(),
        last_node: proto.last_node_id,
        last_replica: proto.last_replica_id,
        nodes_awaited: proto.nodes_awaited,
        leader_regions: proto.leader_regions,
        drained_regions: proto.drained_regions.into_iter().map(|(region, switch)| (region, switch_from_proto(switch))).collect(),
        era: proto.era,
        keys: super::key_scope::KeyScope { cluster_id: proto.key_cluster_id, lost_period: proto.lost_key_period },
        restores: proto.restores,
        held: proto.held.map(switch_from_proto),
        timer_shifts: TimerShifts(proto.timer_shifts.into_iter().map(shift_from_proto).collect()),
    }
}
