//! The record in a data folder of the nodes that were lost, and what a node does about it.
//!
//! The record stays in the folder. It has no effect once group 0 knows none of the lost nodes, because
//! their numbers are not given again.

use std::{sync::Arc, time::Duration};

use quorus_engine::Principal;
use quorus_node_base::{
    folder::{identity, identity::IdentityError},
    tasks::Restartable,
};
use quorus_node_state::{
    formats::Format,
    system::{ClusterInfo, HELD_FOR_RECOVERY, HoldChange, MembersChange, Recovery, SystemCommand, SystemPort, SystemStore},
};
use quorus_raft::disk::{Batch, Disk, Table};
use tokio_util::sync::CancellationToken;

/// The key of the record of lost nodes in the data folder.
const KEY: &str = "recovery";
/// Pause between two checks whether group 0 has recorded the loss.
const LOOK_AGAIN: Duration = Duration::from_millis(200);

/// Reads which nodes were lost when the folder was recovered; `None` if it never was.
///
/// # Errors
/// If the folder can't be read, or is damaged.
pub fn stored(disk: &dyn Disk) -> Result<Option<Recovery>, IdentityError> {
    let Some(text) = identity::text(disk, &identity::key(KEY))? else { return Ok(None) };
    serde_json::from_str(&text).map(Some).map_err(|_| IdentityError::Damaged("the record of its recovery can't be read"))
}

/// Adds the record of lost nodes to a batch.
pub(super) fn put(recovery: &Recovery, batch: &mut Batch) -> serde_json::Result<()> {
    batch.put(Table::Meta, identity::key(KEY), serde_json::to_string(recovery)?);
    Ok(())
}

/// Starts a task that records the lost nodes in group 0. Does nothing if they are already recorded.
pub fn follow(recovery: Recovery, port: SystemPort, system: &SystemStore, stop: &CancellationToken) {
    let done = stop.child_token();
    let state = (recovery, port.clone(), system.clone(), done.clone());
    port.tasks().restartable(Restartable::RecoveryRecord, &done, state, |(recovery, port, system, done)| {
        Box::pin(async move {
            record(recovery, port, system).await;
            done.cancel();
        })
    });
}

async fn record(recovery: &Recovery, port: &SystemPort, system: &SystemStore) {
    if knows_lost(system, recovery).is_none() {
        return;
    }
    tracing::warn!(lost = ?recovery.lost, "this data folder was recovered: the cluster continues without the nodes that are lost for ever");
    while knows_lost(system, recovery).is_some() {
        if let Err(status) = propose_next(recovery, port, system).await {
            tracing::info!(%status, "the loss of the nodes can't be recorded yet; trying again");
        }
        // Another node may lead group 0, and this one applies the change a little later.
        tokio::time::sleep(LOOK_AGAIN).await;
    }
    tracing::info!(lost = ?recovery.lost, "the lost nodes are no members of the cluster any more");
}

/// Proposes the next of the commands that record a recovery.
async fn propose_next(recovery: &Recovery, port: &SystemPort, system: &SystemStore) -> Result<(), tonic::Status> {
    if recovery.holds {
        // A node that starts late must not hold a cluster that was released meanwhile.
        port.read_barrier().await?;
    }
    let Some(cluster) = knows_lost(system, recovery) else { return Ok(()) };
    // The finalizer would wait for the lost nodes. The plan has checked that all others read this format.
    let command = if !cluster.format.is_served() {
        SystemCommand::ActivateFormat(Format::OLDEST_SERVED)
    } else if recovery.holds && cluster.held.is_none() {
        SystemCommand::ChangeHold(HoldChange::Hold { principal: Principal::default(), reason: HELD_FOR_RECOVERY.to_owned() })
    } else {
        SystemCommand::ChangeMembers(MembersChange::Recover(recovery.clone()))
    };
    port.propose(&command).await.map(drop)
}

/// The cluster, if it still has one of the lost nodes.
fn knows_lost(system: &SystemStore, recovery: &Recovery) -> Option<Arc<ClusterInfo>> {
    system.cluster().filter(|cluster| recovery.lost.iter().any(|node| cluster.nodes.contains_key(node)))
}
