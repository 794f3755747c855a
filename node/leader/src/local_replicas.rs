//! Opens the replicas that group 0 has recorded for this node, and deletes all others.
//!
//! Invariant: a replica is deleted only after its Raft group has removed it, because the record has it until
//! then ([`quorus_node_cluster::members`]).
//!
//! The first replicas of a shard create its Raft group. So does the only voter of a shard that lost all of its
//! data ([`quorus_node_cluster::recover`]). All other replicas wait until the group's leader adds them.

use std::{collections::BTreeMap, panic::resume_unwind, sync::Arc, time::Duration};

use quorus_node_cluster::{fitness, fitness::Fitness};
use quorus_node_state::{
    changes::Changes,
    replica::ShardReplica,
    system::{ClusterInfo, PlacementInfo, SystemStore},
};
use quorus_raft::{
    Group, GroupConfig, GroupId, Host, NodeId, ReplicaId,
    disk::{Disk, DiskError},
};
use ractor::ActorRef;
use tokio::{runtime::Handle, task::JoinSet};
use tokio_util::sync::CancellationToken;

use crate::supervisor::NodeMessage;

/// Pause before a replica that could not be opened or deleted is tried again.
const TRY_AGAIN: Duration = Duration::from_secs(1);

/// The epoch of the first placement of a shard.
const FIRST_EPOCH: u64 = 1;

/// The replicas on this node. Cheap to clone.
#[derive(Clone)]
pub struct LocalReplicas {
    /// The id of this node.
    pub me: NodeId,
    /// The host of the open Raft groups.
    pub host: Host,
    /// The disk of this node.
    pub disk: Arc<dyn Disk>,
    /// Wakes watch streams when their runs have new events.
    pub changes: Changes,
    /// The record of the cluster, and the active format of stored data.
    pub system: SystemStore,
    /// Cancelled when a new replica can't be opened before the next start of this node, which removes a damaged file.
    pub needs_restart: CancellationToken,
}

/// The changes on this node, also if a later one failed.
#[derive(Default)]
pub struct ChangedReplicas {
    /// The groups whose replicas were opened.
    pub opened: Vec<Group>,
    /// The shards whose replica was deleted.
    pub deleted: Vec<GroupId>,
}

impl LocalReplicas {
    /// Makes this node's replicas match the record in group 0, several of them at once. Adds each change to `changed` as
    /// soon as it is made.
    ///
    /// # Errors
    /// If a replica can't be opened or deleted. The others match the record then.
    pub async fn match_record(&self, cluster: &ClusterInfo, changed: &mut ChangedReplicas) -> Result<(), quorus_raft::Error> {
        // After a crash, a replica keeps a thread busy while it applies its log again. The other half of the threads is left
        // for heartbeats.
        let at_once = Handle::current().metrics().num_workers().div_ceil(2);
        let (mut waiting, mut matching) = (cluster.shards(), JoinSet::new());
        let mut failed = None;
        loop {
            while matching.len() < at_once
                && let Some((shard, placement)) = waiting.next()
            {
                let wanted = cluster.replica_on(shard, self.me).map(|(replica, _)| replica);
                let (replicas, placement) = (self.clone(), placement.clone());
                matching.spawn(async move {
                    let mut changed = ChangedReplicas::default();
                    let matched = replicas.match_shard(shard, &placement, wanted, &mut changed).await;
                    (shard, changed, matched)
                });
            }
            let Some(done) = matching.join_next().await else { break };
            let (shard, of_shard, matched) = done.unwrap_or_else(|error| resume_unwind(error.into_panic()));
            changed.opened.extend(of_shard.opened);
            changed.deleted.extend(of_shard.deleted);
            if let Err(error) = matched {
                tracing::error!(shard, %error, "the replica on this node can't be opened or deleted");
                failed.get_or_insert(error);
            }
        }
        failed.map_or(Ok(()), Err)
    }

    async fn match_shard(
        &self,
        shard: GroupId,
        placement: &PlacementInfo,
        wanted: Option<ReplicaId>,
        changed: &mut ChangedReplicas,
    ) -> Result<(), quorus_raft::Error> {
        let stored = self.host.stored_replica(shard)?;
        if stored.is_some() && stored != wanted {
            tracing::info!(shard, replica = stored, "deletes a replica that has left the shard");
            self.host.destroy(shard).await?;
            changed.deleted.push(shard);
        }
        let Some(replica) = wanted.filter(|_| self.host.group(shard).is_none()) else { return Ok(()) };
        if stored != wanted
            && let Err(error @ DiskError::Damaged { .. }) = fitness::read_state(&*self.disk, shard).await
        {
            // The rows of the earlier replica are deleted. But whoever reads rows of the new one also reads the damaged block.
            tracing::warn!(shard, replica, %error, "the new replica is opened once a start of this node has removed the damaged file");
            self.needs_restart.cancel();
            return Ok(());
        }
        let voters = placement.replicas.iter().filter(|(_, info)| !info.learner);
        let members: BTreeMap<u64, u64> = voters.map(|(replica, info)| (*replica, info.node)).collect();
        let is_only_voter = members.keys().eq([&replica]);
        let system = self.system.clone();
        let machine = ShardReplica::new(self.disk.clone(), shard, Box::new(self.changes.clone())).in_format(move || system.format());
        let config = GroupConfig { group: shard, replica, members, initialize: placement.epoch == FIRST_EPOCH || is_only_voter };
        changed.opened.push(self.host.open_even_if_damaged(config, Box::new(machine)).await?);
        Ok(())
    }

    /// Follows the record in group 0 until `stop` is cancelled. Tells the root actor of replicas that come and go.
    pub fn follow(self, fitness: Fitness, root: ActorRef<NodeMessage>, stop: CancellationToken) {
        let mut record = self.system.watch_cluster();
        let follow = async move {
            loop {
                let cluster = record.borrow_and_update().clone();
                let mut changed = ChangedReplicas::default();
                let matched = match &cluster {
                    Some(cluster) => self.match_record(cluster, &mut changed).await,
                    None => Ok(()),
                };
                for shard in changed.deleted {
                    fitness.closed(shard);
                    root.cast(NodeMessage::Closed(shard)).ok();
                }
                for group in changed.opened {
                    fitness.opened(group.clone());
                    root.cast(NodeMessage::Opened(group)).ok();
                }
                match matched {
                    Ok(()) => {
                        if record.changed().await.is_err() {
                            break;
                        }
                    }
                    Err(_) => tokio::time::sleep(TRY_AGAIN).await,
                }
            }
        };
        tokio::spawn(async move { stop.run_until_cancelled(follow).await });
    }
}
