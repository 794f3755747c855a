//! Reads the replicas from the simulated disks, for the verdict and to see how far they are.

use std::sync::Arc;

use anyhow::Context as _;
use data_encoding::HEXLOWER;
use prost::Message as _;
use quorus_check::record::Replica;
use quorus_engine::RunStatus;
use quorus_node_api::{ExportError, export_replica};
use quorus_node_state::{query::RunFilter, replica::state_digest, store::ShardStore, system::ClusterInfo};
use quorus_proto::peer::RaftMembership;
use quorus_raft::{
    GroupId, ReplicaId, applied_state,
    disk::{Disk, Table},
    stored_group,
};

use super::world::{World, node::Machine};

/// The namespace in which the workloads run.
pub(super) const NAMESPACE: &str = "default";

/// The last applied entry of a replica, and a digest of one of its shards. The log of a new group goes on at the index of its
/// split, so an index means the same for a shard in all of its groups.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ReplicaState {
    /// Term of the last applied entry.
    pub(super) term: u64,
    /// Index of the last applied entry.
    pub(super) index: u64,
    /// SHA-256 of all state that the replica derived from the log.
    pub(super) digest: String,
}

/// Term and index of the last applied entry; None if the disk has no complete state of the shard.
pub(super) fn applied(disk: &Arc<dyn Disk>, shard: u32) -> anyhow::Result<Option<(u64, u64)>> {
    let view = disk.view();
    let Some(group) = stored_group(&*view, shard)? else { return Ok(None) };
    match applied_state(&*view, group) {
        Ok(applied) => Ok(applied.filter(|applied| !applied.derived.is_empty()).map(|applied| (applied.term, applied.index))),
        Err(quorus_raft::Error::Installing { .. }) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

/// The state of a shard's replica on a disk; None if the disk has no replica of the shard.
pub(super) fn standing(disk: &Arc<dyn Disk>, shard: u32) -> anyhow::Result<Option<ReplicaState>> {
    let Some((term, index)) = applied(disk, shard)? else { return Ok(None) };
    let digest = HEXLOWER.encode(&state_digest(&**disk, shard)?);
    Ok(Some(ReplicaState { term, index, digest }))
}

/// Exports every replica that the cluster has recorded with all its runs, by machine and shard. This is
/// the same export that operators get.
pub(super) fn replicas(world: &World) -> anyhow::Result<Vec<Replica>> {
    let mut replicas = Vec::new();
    let record = if world.scene.moves_replicas() { world.record()? } else { None };
    for machine in world.inhabited() {
        let node = machine.number;
        for shard in 0..=world.scene.shards {
            // A replica that has left its shard knows nothing that counts any more.
            let has_left =
                |cluster: &ClusterInfo| machine.node().is_none_or(|node| cluster.replica_on(cluster.group_of(shard), node).is_none());
            if shard > 0 && record.as_deref().is_some_and(has_left) {
                continue;
            }
            match export_replica(machine.disk(), node, shard) {
                Ok(parts) => replicas.push(Replica::from_parts(parts.into_iter().map(Ok))?),
                Err(ExportError::NoReplica { .. }) => {}
                Err(error) => return Err(error).with_context(|| format!("exporting shard {shard} of node {node}")),
            }
        }
    }
    Ok(replicas)
}

/// The disk with the replica of a shard that has the highest applied index.
pub(super) fn furthest(world: &World, shard: u32) -> anyhow::Result<Option<Arc<dyn Disk>>> {
    let mut furthest: Option<(u64, Arc<dyn Disk>)> = None;
    for machine in world.inhabited() {
        let disk: Arc<dyn Disk> = machine.disk();
        let index = applied(&disk, shard)?.map_or(0, |(_, index)| index);
        if furthest.as_ref().is_none_or(|(known, _)| *known < index) {
            furthest = Some((index, disk));
        }
    }
    Ok(furthest.map(|(_, disk)| disk))
}

/// The highest index that a replica with this shard has applied.
pub(super) fn furthest_index(world: &World, shard: u32) -> anyhow::Result<u64> {
    world.inhabited().try_fold(0, |highest, machine| Ok(applied(&(machine.disk() as _), shard)?.map_or(0, |(_, index)| index).max(highest)))
}

/// The replica that leads a group, as far as its replicas know. Those of group 0 have the numbers of their nodes.
pub(super) fn elected(world: &World, group: GroupId) -> Option<ReplicaId> {
    last_election(world, group).map(|(_, replica)| replica)
}

/// True if the elected leader of a group has not opened its first shard yet. One with a wrong clock never does.
pub(super) fn is_unopened(world: &World, group: GroupId) -> bool {
    let epochs = world.inhabited().filter_map(|machine| ShardStore::new(machine.disk(), group).epoch().ok()?);
    last_election(world, group).map(|(term, _)| term) > epochs.map(|epoch| epoch.term).max()
}

/// The highest term with a leader, and that leader.
fn last_election(world: &World, group: GroupId) -> Option<(u64, ReplicaId)> {
    let vote = |machine: &Machine| {
        // Key: `[group u32][kind u8]`. Value: `[format 1][term u64][replica u64][is elected u8]`.
        let vote = machine.disk().get(Table::Meta, &[&group.to_be_bytes()[..], &[1]].concat()).ok()??;
        let is_elected = vote.last() == Some(&1);
        number(&vote, 1).zip(number(&vote, 9)).filter(|_| is_elected)
    };
    world.inhabited().filter_map(vote).max()
}

/// The replicas of a Raft group, from what a replica has stored with its last applied entry.
pub(super) fn membership(derived: &[u8]) -> anyhow::Result<RaftMembership> {
    // `[0]`, or `[format 1][term u64][index u64]`; then the message.
    let at = if derived.first() == Some(&0) { 1 } else { 17 };
    RaftMembership::decode(derived.get(at..).unwrap_or_default()).context("reading the replicas of a Raft group")
}

/// The 64-bit number at a position.
fn number(bytes: &[u8], at: usize) -> Option<u64> {
    bytes.get(at..at + 8).map(|bytes| bytes.iter().fold(0, |number, byte| number << 8 | u64::from(*byte)))
}

/// The number of unfinished runs, counted on the replica of each shard with the highest applied
/// index. A run that needs attention does not count: I6 judges whether it may stay so.
pub(super) fn open_runs(world: &World) -> anyhow::Result<u64> {
    let mut open = 0;
    for shard in 1..=world.scene.shards {
        if let Some(disk) = furthest(world, shard)? {
            for namespace in ShardStore::new(disk.clone(), shard).namespaces()? {
                open += open_on(disk.clone(), shard, &RunFilter::all(&namespace))?;
            }
        }
    }
    Ok(open)
}

/// The same for the runs of one replica that match a filter.
pub(super) fn open_on(disk: Arc<dyn Disk>, shard: u32, filter: &RunFilter) -> anyhow::Result<u64> {
    let counted = ShardStore::new(disk, shard).count_runs(filter, None, u64::MAX)?;
    let goes_on = |status: RunStatus| !status.is_final() && status != RunStatus::NeedsAttention;
    Ok(counted.by_status.iter().filter(|(status, _)| goes_on(**status)).map(|(_, count)| count).sum())
}
