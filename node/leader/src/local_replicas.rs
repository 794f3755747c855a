//! Opens the replicas that group 0 has recorded for this node, and deletes all others.
//!
//! Invariant: a replica is deleted only after its Raft group has removed it, because the record has it until
//! then ([`quorus_node_cluster::members`]).
//!
//! The first replicas of a Raft group create it. So does the only voter of a group that lost all of its
//! data ([`quorus_node_cluster::recover`]). All other replicas wait until the group's leader adds them.
//!
//! The replica of a group that is split off is stored by the replica that had its shards. It is opened after that.

use std::{collections::BTreeMap, panic::resume_unwind, sync::Arc, time::Duration};

use quorus_node_base::tasks::Vital;
use quorus_node_cluster::{fitness, fitness::Fitness, recover};
use quorus_node_state::{
    changes::Changes,
    replica::{AppliedSink as _, ShardReplica},
    system::{ClusterInfo, SystemStore},
};
use quorus_raft::{
    Group, GroupConfig, GroupId, Host, NodeId,
    disk::{Disk, DiskError},
    stored_group,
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
    /// The record of the cluster.
    pub system: SystemStore,
    /// Cancelled when a new replica can't be opened before the next start of this node, which removes a damaged file.
    pub needs_restart: CancellationToken,
}

/// The changes on this node, also if a later one failed.
#[derive(Default)]
pub struct ChangedReplicas {
    /// The groups whose replicas were opened.
    pub opened: Vec<Group>,
    /// The groups whose replica was deleted.
    pub deleted: Vec<GroupId>,
    /// True if a new replica has to wait, because another one still has its shards.
    pub waits: bool,
}

impl LocalReplicas {
    /// Makes this node's replicas match the record in group 0, several of them at once. Adds each change to `changed` as
    /// soon as it is made.
    ///
    /// # Errors
    /// If a replica can't be opened or deleted. The others match the record then.
    pub async fn match_record(&self, cluster: &Arc<ClusterInfo>, changed: &mut ChangedReplicas) -> Result<(), quorus_raft::Error> {
        // After a crash, a replica keeps a thread busy while it applies its log again. The other half of the threads is left
        // for heartbeats.
        let at_once = Handle::current().metrics().num_workers().div_ceil(2);
        let (mut waiting, mut matching) = (cluster.groups(), JoinSet::new());
        let mut failed = None;
        loop {
            while matching.len() < at_once
                && let Some((shard, _)) = waiting.next()
            {
                let (replicas, cluster) = (self.clone(), cluster.clone());
                matching.spawn(async move {
                    let mut changed = ChangedReplicas::default();
                    let matched = replicas.match_group(&cluster, shard, &mut changed).await;
                    (shard, changed, matched)
                });
            }
            let Some(done) = matching.join_next().await else { break };
            let (shard, of_shard, matched) = done.unwrap_or_else(|error| resume_unwind(error.into_panic()));
            changed.opened.extend(of_shard.opened);
            changed.deleted.extend(of_shard.deleted);
            changed.waits |= of_shard.waits;
            if let Err(error) = matched {
                tracing::error!(shard, %error, "the replica on this node can't be opened or deleted");
                failed.get_or_insert(error);
            }
        }
        failed.map_or(Ok(()), Err)
    }

    async fn match_group(&self, cluster: &ClusterInfo, shard: GroupId, changed: &mut ChangedReplicas) -> Result<(), quorus_raft::Error> {
        let Some(placement) = cluster.placements.get(&shard) else { return Ok(()) };
        let wanted = cluster.replica_on(shard, self.me).map(|(replica, _)| replica);
        if !recover::take_over(&*self.disk, shard, self.me, wanted)? {
            changed.waits = true;
            return Ok(());
        }
        let stored = self.host.stored_replica(shard)?;
        if stored.is_some() && stored != wanted {
            tracing::info!(shard, replica = stored, "deletes a replica that has left the shard");
            self.host.destroy(shard).await?;
            // Watchers of its runs have to go to another node.
            self.changes.clone().restored(shard);
            changed.deleted.push(shard);
        }
        let Some(replica) = wanted.filter(|_| self.host.group(shard).is_none()) else { return Ok(()) };
        // The log of the group may not have the split yet. So a new replica begins with the shards that it may give away.
        let shards = shard..cluster.shards_of(cluster.splits_off(shard).unwrap_or(shard)).end;
        if stored != wanted {
            if self.waits_for_split(cluster, shard)? {
                changed.waits = true;
                return Ok(());
            }
            if let Err(error @ DiskError::Damaged { .. }) = fitness::read_shards(&*self.disk, shards.clone()).await {
                // The rows of the earlier replica are deleted. But whoever reads rows of the new one also reads the damaged block.
                tracing::warn!(shard, replica, %error, "the new replica is opened once a start of this node has removed the damaged file");
                self.needs_restart.cancel();
                return Ok(());
            }
        }
        let voters = placement.replicas.iter().filter(|(_, info)| !info.learner);
        let members: BTreeMap<u64, u64> = voters.map(|(replica, info)| (*replica, info.node)).collect();
        let is_only_voter = members.keys().eq([&replica]);
        let machine = ShardReplica::new(self.disk.clone(), shard, Box::new(self.changes.clone()));
        let initialize = placement.epoch == FIRST_EPOCH || is_only_voter;
        let config = GroupConfig { group: shard, replica, shard_count: shards.end - shard, members, initialize };
        match self.host.open_even_if_damaged(config, Box::new(machine)).await {
            Ok(group) => changed.opened.push(group),
            // A split may have stored a replica since the checks above.
            Err(quorus_raft::Error::Overlap { .. } | quorus_raft::Error::OtherReplica { .. }) => changed.waits = true,
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// True if the shards of a group are still those of another replica on this node, or will be when that is opened.
    fn waits_for_split(&self, cluster: &ClusterInfo, group: GroupId) -> Result<bool, quorus_raft::Error> {
        let old = cluster.group_of(group - 1);
        if cluster.new_groups.contains(&group) && cluster.replica_on(old, self.me).is_some() && self.host.stored_replica(old)?.is_none() {
            return Ok(true);
        }
        let has_shard = stored_group(&*self.disk.view(), group).map_err(|source| quorus_raft::Error::Disk { group, source })?;
        Ok(has_shard.is_some_and(|other| other != group))
    }

    /// Follows the record in group 0 until `stop` is cancelled. Tells the root actor of replicas that come and go.
    pub fn follow(self, fitness: Fitness, root: ActorRef<NodeMessage>, stop: CancellationToken) {
        let (mut record, mut split_off) = (self.system.watch_cluster(), self.host.split_off());
        let tasks = self.host.tasks().clone();
        let follow = async move {
            loop {
                let cluster = record.borrow_and_update().clone();
                split_off.mark_unchanged();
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
                    Ok(()) => tokio::select! {
                        biased;
                        next = record.changed() => if next.is_err() { break },
                        Ok(()) = split_off.changed() => {}
                        () = tokio::time::sleep(TRY_AGAIN), if changed.waits => {}
                    },
                    Err(_) => tokio::time::sleep(TRY_AGAIN).await,
                }
            }
        };
        tasks.vital(Vital::LocalReplicas, &stop, follow);
    }
}
